//! PKCS12 (RFC 7292), as read by Java and OpenSSL.
//!
//! The p12-keystore crate provides the containers and the cryptography. This module follows Java's interpretation: which
//! bag is an entry, what its alias is, and which certificates form a key's chain.

mod shape;

use std::collections::BTreeSet;

use kbo_core::secret::Secret;
use p12_keystore::error::Error;
use p12_keystore::{
    CertificateBag, EncryptionAlgorithm, KeyStore, KeyStoreEntry, MacAlgorithm, Pkcs12Archive, PrivateKeyChain,
};

use crate::store::{Certificate, Content, Entry, PrivateKey, Store, StoreError, rules};

/// Maximum size of a store in bytes. It limits the work that a malicious store can cause.
const LARGEST: usize = 4 << 20;
/// Maximum number of keys. Together with the maximum length of a chain, it limits the search for issuers.
const MOST_KEYS: usize = 1000;
const LONGEST_CHAIN: usize = 32;

/// Codec for PKCS12.
#[derive(Debug, Clone, Copy)]
pub struct Pkcs12;

/// The algorithms that protect a PKCS12 store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Profile {
    /// PBES2 with AES-256 and HMAC-SHA256, 10,000 iterations, like keytool. Readable by Java 8u301, 11.0.12 and later,
    /// and by OpenSSL 1.1 and later.
    #[default]
    Modern,
    /// 3DES and HMAC-SHA1, the only algorithms that older Java versions support.
    Legacy,
}

impl Pkcs12 {
    /// Reads a store of either profile.
    ///
    /// Returns the entries that Java would see: keys, and certificates with Java's own attribute for trusted ones.
    /// Aliases are in lower case, and keys come first.
    ///
    /// Some stores are refused:
    ///
    /// - stores without a checksum, since changes could not be detected;
    /// - stores with more than ten million iterations in total, or a million in one place, before any is computed;
    /// - stores larger than 4 MiB, with more than a thousand keys, or with a chain of more than 32 certificates.
    ///
    /// The total covers what is readable without the password: the checksum, the safes, and the keys and secrets in
    /// unencrypted safes. Inside an encrypted safe, only the limit per place applies. But nothing is decrypted before the
    /// checksum has been verified, which only somebody who knows the password can create.
    ///
    /// # Errors
    /// Fails if the password is wrong or the bytes are not a PKCS12 store.
    pub fn read(bytes: &[u8], password: &Secret) -> Result<Store, StoreError> {
        Self::decode(bytes, password, true)
    }

    /// Reads a store that has neither a password nor a checksum, as Java's own `cacerts`.
    ///
    /// # Errors
    /// As for [`Self::read`].
    pub fn read_unprotected(bytes: &[u8]) -> Result<Store, StoreError> {
        Self::decode(bytes, &Secret::new(""), false)
    }

    fn decode(bytes: &[u8], password: &Secret, needs_checksum: bool) -> Result<Store, StoreError> {
        if bytes.len() > LARGEST {
            return Err(malformed(format!("the store is larger than {LARGEST} bytes")));
        }
        if password.expose().chars().any(beyond_bmp) {
            let what = "a password with a character beyond U+FFFF in PKCS12";
            return Err(StoreError::Unsupported(what.to_owned()));
        }
        shape::look(bytes, needs_checksum)?;
        let archive = Pkcs12Archive::from_pkcs12(bytes, password.expose()).map_err(|error| meaning(&error))?;
        if archive.keys.len() > MOST_KEYS {
            return Err(StoreError::Unsupported(format!(
                "a PKCS12 store with more than {MOST_KEYS} keys"
            )));
        }
        let mut entries = Vec::new();
        for (at, bag) in archive.keys.iter().enumerate() {
            let id = bag.local_key_id.as_ref().map(AsRef::<[u8]>::as_ref);
            let leaf = archive
                .certs
                .iter()
                .find(|cert| id.is_some() && cert.local_key_id.as_deref() == id);
            let alias = named(bag.friendly_name.as_deref()).unwrap_or_else(|| (at + 1).to_string());
            let Some(leaf) = leaf else {
                return Err(StoreError::Unsupported(format!(
                    "a key without its certificate ({alias})"
                )));
            };
            let Some(chain) = chain(leaf, &archive.certs) else {
                return Err(StoreError::Unsupported(format!(
                    "a chain of more than {LONGEST_CHAIN} certificates ({alias})"
                )));
            };
            entries.push(Entry {
                alias,
                created_ms: id.and_then(shape::time).unwrap_or(0),
                content: Content::Key {
                    key: PrivateKey::from_pkcs8(bag.key.as_der()),
                    chain,
                },
            });
        }
        let trusted = archive
            .certs
            .iter()
            .filter(|cert| cert.trusted && cert.local_key_id.is_none());
        for (at, bag) in trusted.enumerate() {
            entries.push(Entry {
                alias: named(bag.friendly_name.as_deref()).unwrap_or_else(|| format!("trusted-{}", at + 1)),
                created_ms: 0,
                content: Content::Trusted(Certificate(bag.cert.as_der().to_vec())),
            });
        }
        if entries.is_empty() && !archive.certs.is_empty() {
            let what = "a store whose certificates are not marked as trusted (as written by `openssl pkcs12 -nokeys`), which Java would treat as empty,";
            return Err(StoreError::Unsupported(what.to_owned()));
        }
        Ok(Store { entries })
    }

    /// Writes a store. Its keys have the store's own password, as Java expects.
    ///
    /// Two writes differ only in salts, initialisation vectors and what is derived from them.
    ///
    /// # Errors
    /// Fails on aliases that Java would consider equal, and on passwords with characters other than printable ASCII,
    /// which Java rejects.
    pub fn write(store: &Store, password: &Secret, profile: Profile) -> Result<Vec<u8>, StoreError> {
        rules::long_enough(password)?;
        if !password.expose().chars().all(|c| (' '..='~').contains(&c)) {
            let why =
                "the password contains characters other than printable ASCII: Java cannot open a PKCS12 store with it";
            return Err(StoreError::Unwritable(why.to_owned()));
        }
        let mut keystore = KeyStore::new();
        let mut ids = BTreeSet::new();
        for (entry, alias) in store.entries.iter().zip(rules::aliases(store)?) {
            if alias.chars().any(beyond_bmp) {
                let why = format!("the alias {alias} contains a character that PKCS12 cannot represent");
                return Err(StoreError::Unwritable(why));
            }
            let of = |error: &Error| StoreError::Unwritable(format!("{alias}: {error}"));
            let certificate =
                |der: &Certificate| p12_keystore::Certificate::from_der(&der.0).map_err(|error| of(&error));
            let content = match &entry.content {
                Content::Key { key, chain } => {
                    if chain.len() > LONGEST_CHAIN {
                        let why = format!("the chain of {alias} has more than {LONGEST_CHAIN} certificates");
                        return Err(StoreError::Unwritable(why));
                    }
                    // With duplicate ids, Java would combine a key with the certificate of another.
                    let mut time = entry.created_ms;
                    while !ids.insert(time) {
                        time = time.wrapping_add(1);
                    }
                    let certificates = chain.iter().map(certificate).collect::<Result<Vec<_>, _>>()?;
                    let key = p12_keystore::PrivateKey::from_der(key.pkcs8()).map_err(|error| of(&error))?;
                    let chain = PrivateKeyChain::new(format!("Time {time}"), key, certificates);
                    KeyStoreEntry::PrivateKeyChain(chain)
                }
                Content::Trusted(trusted) => KeyStoreEntry::Certificate(certificate(trusted)?),
            };
            keystore.add_entry(&alias, content);
        }
        let writer = keystore.writer(password.expose());
        let writer = match profile {
            Profile::Modern => writer,
            Profile::Legacy => writer
                .encryption_algorithm(EncryptionAlgorithm::PbeWithShaAnd3KeyTripleDesCbc)
                .mac_algorithm(MacAlgorithm::HmacSha1),
        };
        writer
            .write()
            .map_err(|error| StoreError::Unwritable(format!("the store cannot be encoded: {error}")))
    }
}

/// Converts an alias as Java does.
fn named(friendly_name: Option<&str>) -> Option<String> {
    friendly_name.map(str::to_lowercase)
}

/// Whether a character does not fit the format's two-byte texts.
fn beyond_bmp(c: char) -> bool {
    u32::from(c) > 0xFFFF
}

/// The leaf and its issuers, found as Java does: by name, among all certificates of the store, up to a self-signed one.
/// `None` if the chain is too long.
fn chain(leaf: &CertificateBag, all: &[CertificateBag]) -> Option<Vec<Certificate>> {
    let mut chain = vec![&leaf.cert];
    while let Some(last) = chain.last().filter(|last| last.issuer() != last.subject()) {
        let issuer = |cert: &&CertificateBag| cert.cert.subject() == last.issuer() && !chain.contains(&&cert.cert);
        let Some(next) = all.iter().find(issuer) else { break };
        if chain.len() == LONGEST_CHAIN {
            return None;
        }
        chain.push(&next.cert);
    }
    Some(chain.iter().map(|cert| Certificate(cert.as_der().to_vec())).collect())
}

fn malformed(why: impl Into<String>) -> StoreError {
    StoreError::Malformed {
        format: "PKCS12",
        why: why.into(),
    }
}

/// Converts an error of the library.
fn meaning(error: &Error) -> StoreError {
    match error {
        Error::MacError(_) | Error::UnpadError | Error::Pkcs5Error(_) => StoreError::WrongPassword,
        Error::UnsupportedEncryptionScheme | Error::UnsupportedMacAlgorithm => StoreError::Unsupported(
            "an algorithm of this PKCS12 store (PBMAC1, or anything but 3DES, RC2 and AES)".to_owned(),
        ),
        Error::UnsupportedContentType | Error::UnsupportedCertificateType => StoreError::Unsupported(
            "a PKCS12 store that is signed, or contains certificates other than X.509,".to_owned(),
        ),
        Error::InvalidVersion => StoreError::Unsupported("this version of PKCS12".to_owned()),
        Error::InvalidParameters => malformed("it requires more than a million iterations, or has invalid parameters"),
        other => malformed(other.to_string()),
    }
}
