//! The content of a keystore or truststore, independent of its format.

use std::fmt;

use zeroize::Zeroizing;

/// A keystore or truststore: entries with their aliases.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Store {
    /// The entries, in the order of the file.
    pub entries: Vec<Entry>,
}

/// An entry of a store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// Its alias. Java ignores the case of aliases, so they are written in lower case.
    pub alias: String,
    /// Creation time in milliseconds since 1970. PKCS12 does not store it for trusted certificates, where it is read as
    /// 0.
    pub created_ms: u64,
    /// The key or certificate.
    pub content: Content,
}

/// The content of an entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Content {
    /// A private key with its certificate chain, the leaf first.
    Key {
        /// The key that belongs to the first certificate of the chain.
        key: PrivateKey,
        /// The leaf, then each issuer.
        chain: Vec<Certificate>,
    },
    /// A certificate without a key, as in a truststore.
    Trusted(Certificate),
}

/// A certificate in DER. The bytes have not been checked.
#[derive(Clone, PartialEq, Eq)]
pub struct Certificate(pub Vec<u8>);

/// A private key as PKCS8 PrivateKeyInfo in DER (RFC 5958). Wiped when dropped.
#[derive(Clone, PartialEq, Eq)]
pub struct PrivateKey(Zeroizing<Vec<u8>>);

impl PrivateKey {
    /// Wraps a PKCS8 key in DER.
    pub fn from_pkcs8(der: impl Into<Vec<u8>>) -> Self {
        Self(Zeroizing::new(der.into()))
    }

    pub(crate) fn wrap(der: Zeroizing<Vec<u8>>) -> Self {
        Self(der)
    }

    /// The bytes of the key. Only the code that writes stores should need them.
    pub fn pkcs8(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Debug for Certificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Certificate({} bytes)", self.0.len())
    }
}

impl fmt::Debug for PrivateKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PrivateKey([redacted])")
    }
}

/// Why a store could not be read or written.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// The password is wrong or the bytes were changed. The checksum depends on the password, so these cannot be told
    /// apart.
    #[error("the password is wrong, or the store has been altered")]
    WrongPassword,
    /// The bytes are not a store of this format.
    #[error("not a valid {format} store: {why}")]
    Malformed {
        /// The expected format.
        format: &'static str,
        /// What is wrong, and where.
        why: String,
    },
    /// The store is valid but contains something that is not supported.
    #[error("{0} is not supported")]
    Unsupported(String),
    /// The store cannot be written.
    #[error("{0}")]
    Unwritable(String),
}

/// Java's rules that apply to both formats.
pub(crate) mod rules {
    use kbo_core::secret::Secret;

    use super::{Content, Store, StoreError};

    /// Minimum length of a password in keytool.
    const SHORTEST_PASSWORD: usize = 6;

    /// The aliases of the entries, in order, as Java will see them: in lower case.
    ///
    /// # Errors
    /// Fails if an alias is empty, if Java would consider two of them equal, or if a key has no certificate.
    pub(crate) fn aliases(store: &Store) -> Result<Vec<String>, StoreError> {
        let mut aliases: Vec<String> = Vec::with_capacity(store.entries.len());
        for entry in &store.entries {
            let alias = entry.alias.to_lowercase();
            if alias.is_empty() {
                return Err(StoreError::Unwritable("an entry has no alias".to_owned()));
            }
            if aliases.contains(&alias) {
                let why = format!("two entries have the alias {alias}: Java ignores the case");
                return Err(StoreError::Unwritable(why));
            }
            if let Content::Key { chain, .. } = &entry.content
                && chain.is_empty()
            {
                return Err(StoreError::Unwritable(format!("the key {alias} has no certificate")));
            }
            aliases.push(alias);
        }
        Ok(aliases)
    }

    /// # Errors
    /// Fails if keytool would reject the password.
    pub(crate) fn long_enough(password: &Secret) -> Result<(), StoreError> {
        if password.expose().chars().count() < SHORTEST_PASSWORD {
            let why = format!("the password has fewer than {SHORTEST_PASSWORD} characters: keytool would reject it");
            return Err(StoreError::Unwritable(why));
        }
        Ok(())
    }
}
