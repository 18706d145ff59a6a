//! Creates keystores and truststores from a set, as bytes.

use kbo_core::secret::Secret;
use zeroize::Zeroizing;

use crate::check::{Expectation, Report, check};
use crate::jks::Jks;
use crate::pem;
use crate::pkcs12::{Pkcs12, Profile};
use crate::set::WildcardSet;
use crate::store::{Content, Entry, Store, StoreError};

/// The stores to create.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Recipe {
    /// Alias of the key.
    pub alias: String,
    /// Password of the keystore and of the key in it. Not used for PEM.
    pub password: Secret,
    /// Password of the truststore. Not used for PEM.
    pub truststore_password: Secret,
    /// The formats in which the stores are created.
    pub formats: Vec<Format>,
}

/// Format of a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// PKCS12 (`ssl.keystore.type=PKCS12`).
    Pkcs12(Profile),
    /// Java's own format (`JKS`).
    Jks,
    /// PEM (`PEM`, Kafka 2.7 and later): one file with the unencrypted key and its chain, another with the trusted
    /// certificates.
    Pem,
}

impl Format {
    /// The file extension without the dot: `p12`, `jks` or `pem`.
    pub fn extension(self) -> &'static str {
        match self {
            Self::Pkcs12(_) => "p12",
            Self::Jks => "jks",
            Self::Pem => "pem",
        }
    }
}

/// A keystore or a truststore in memory, ready to be written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MadeFile {
    /// File name: `keystore` or `truststore` with the extension of the format.
    pub name: String,
    /// The whole file. It is wiped from memory when dropped.
    pub bytes: Zeroizing<Vec<u8>>,
    /// Whether it contains a private key.
    pub is_secret: bool,
}

/// Why no stores were created.
#[derive(Debug, thiserror::Error)]
pub enum MakeError {
    /// The set has errors.
    #[error("the set cannot be used: {}", reasons(.0))]
    Refused(Box<Report>),
    /// A store could not be written.
    #[error("cannot create {name}")]
    Store {
        /// File name of the store.
        name: String,
        /// Why the store could not be encoded.
        #[source]
        source: StoreError,
    },
}

/// Creates the stores of a set, unless [`check()`] finds errors. With `expired_too`, expired certificates are allowed.
///
/// The same set and recipe always produce the same stores, apart from salts: the time of each entry is the start of the
/// certificate's validity.
///
/// # Errors
/// Fails if the set has errors, or if a format does not allow the password or the alias.
pub fn make(
    set: &WildcardSet,
    expected: &Expectation,
    recipe: &Recipe,
    expired_too: bool,
) -> Result<Vec<MadeFile>, MakeError> {
    let expected = Expectation {
        pem: recipe.formats.contains(&Format::Pem),
        ..expected.clone()
    };
    let report = check(set, &expected);
    let refused = !(report.is_good() || expired_too && report.is_only_expired());
    let Some(key) = set.key().filter(|_| !refused) else {
        return Err(MakeError::Refused(Box::new(report)));
    };
    let created_ms = u64::try_from(set.leaf().facts().not_before.as_millisecond()).unwrap_or(0);
    let chain = set.served().iter().map(|one| one.certificate().clone()).collect();
    let content = Content::Key {
        key: key.private().clone(),
        chain,
    };
    let keys = Store {
        entries: vec![Entry {
            alias: recipe.alias.clone(),
            created_ms,
            content,
        }],
    };
    let trusted = trusted(set, created_ms);
    let mut made = vec![];
    for format in &recipe.formats {
        for (stem, store, password) in [
            ("keystore", &keys, &recipe.password),
            ("truststore", &trusted, &recipe.truststore_password),
        ] {
            let name = format!("{stem}.{}", format.extension());
            let bytes = match format {
                Format::Pkcs12(profile) => Pkcs12::write(store, password, *profile).map(Zeroizing::new),
                Format::Jks => Jks::write(store, password, None).map(Zeroizing::new),
                Format::Pem => Ok(as_pem(store)),
            };
            let bytes = bytes.map_err(|source| MakeError::Store {
                name: name.clone(),
                source,
            })?;
            made.push(MadeFile {
                name,
                bytes,
                is_secret: stem == "keystore",
            });
        }
    }
    Ok(made)
}

/// Creates the entries for the anchors, named `ca`, `ca-2` and so on.
fn trusted(set: &WildcardSet, created_ms: u64) -> Store {
    let alias = |at: usize| {
        if at == 0 {
            "ca".to_owned()
        } else {
            format!("ca-{}", at + 1)
        }
    };
    let entries = set.anchors().into_iter().enumerate().map(|(at, anchor)| Entry {
        alias: alias(at),
        created_ms,
        content: Content::Trusted(anchor.certificate().clone()),
    });
    Store {
        entries: entries.collect(),
    }
}

/// Writes a store in Kafka's PEM format: the key in PKCS8 followed by its chain, or certificates only. It has neither
/// extra text nor aliases.
///
/// The key is not encrypted. An encrypted one requires `ssl.key.password`, and the supported algorithms depend on the
/// Java version.
fn as_pem(store: &Store) -> Zeroizing<Vec<u8>> {
    let mut blocks = vec![];
    for entry in &store.entries {
        match &entry.content {
            Content::Key { key, chain } => {
                blocks.push(pem::encode("PRIVATE KEY", key.pkcs8()));
                blocks.extend(chain.iter().map(|one| pem::encode("CERTIFICATE", &one.0)));
            }
            Content::Trusted(one) => blocks.push(pem::encode("CERTIFICATE", &one.0)),
        }
    }
    let mut bytes = Zeroizing::new(Vec::with_capacity(blocks.iter().map(|block| block.len()).sum()));
    blocks
        .iter()
        .for_each(|block| bytes.extend_from_slice(block.as_bytes()));
    bytes
}

fn reasons(report: &Report) -> String {
    let reasons: Vec<String> = report
        .errors()
        .map(|finding| match &finding.remedy {
            Some(remedy) => format!("{} ({remedy})", finding.text),
            None => finding.text.clone(),
        })
        .collect();
    if reasons.is_empty() {
        "there is no private key".to_owned()
    } else {
        reasons.join("; ")
    }
}
