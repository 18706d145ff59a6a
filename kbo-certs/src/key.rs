//! Reads private keys in PKCS1, SEC1 and PKCS8, encrypted or not, and converts them to the form used in stores.
//!
//! That form is PKCS8 version 1 without attributes: Java before 17 reads nothing else.

pub(crate) mod forms;
mod numbers;

use kbo_core::secret::Secret;
use openssl::pkey::{Id, PKey};
use pkcs1::RsaPrivateKeyRef;
use pkcs8::der::asn1::{Null, ObjectIdentifier, OctetStringRef};
use pkcs8::der::{AnyRef, Decode as _, Encode as _};
use pkcs8::pkcs5::pbes2::Kdf;
use pkcs8::pkcs5::{self, EncryptionScheme};
use pkcs8::spki::AlgorithmIdentifier;
use pkcs8::{EncryptedPrivateKeyInfoRef, PrivateKeyInfoRef, SecretDocument};
use sec1::{EcParameters, EcPrivateKey};
use zeroize::Zeroizing;

use crate::certificate::Parsed;
use crate::pem::Block;
use crate::public_key::{self, Algorithm, PublicKey};
use crate::store::PrivateKey;

/// Maximum number of PBKDF2 iterations. These take a few seconds; more would be an attack.
const MOST_ITERATIONS: u32 = 10_000_000;
/// Memory limit for scrypt. The usual parameters need much less (16 MiB in OpenSSL).
const MOST_SCRYPT_MEMORY: u64 = 256 << 20;
/// Maximum parallelism of scrypt. OpenSSL uses 1.
const MOST_SCRYPT_LANES: u16 = 16;

/// A private key with its public half.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Key {
    private: PrivateKey,
    public: PublicKey,
}

/// Why a private key could not be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// The key is encrypted, and no passphrase was given.
    #[error("the private key is encrypted: a passphrase is required")]
    PassphraseNeeded,
    /// A passphrase was given, but the key cannot be decrypted with it.
    #[error("the passphrase does not open the private key")]
    WrongPassphrase,
    /// The key type is not supported.
    #[error("{0} is not supported")]
    Unsupported(String),
    /// The format is not supported, but the key can be converted.
    #[error("{what} is not supported: convert it with `{way}`")]
    OtherForm {
        /// The unsupported format.
        what: String,
        /// The command that converts the key.
        way: &'static str,
    },
    /// Decrypting the key would take too much time or memory.
    #[error("the parameters of the private key's encryption are excessive: {0}")]
    TooCostly(String),
    /// The key is damaged.
    #[error("the private key is damaged: {0}")]
    Malformed(String),
}

impl Key {
    /// Reads the key in a PEM block; `None` if the block is not a private key.
    pub fn from_pem(block: &Block, passphrase: Option<&Secret>) -> Option<Result<Self, KeyError>> {
        let der = &block.data;
        let plain: fn(&[u8]) -> Result<Self, KeyError> = match block.label.as_str() {
            "PRIVATE KEY" => Self::from_pkcs8,
            "RSA PRIVATE KEY" => Self::from_pkcs1,
            "EC PRIVATE KEY" => Self::from_sec1,
            "ENCRYPTED PRIVATE KEY" => return Some(Self::from_encrypted_pkcs8(der, passphrase)),
            // The public half precedes the encrypted part in plain text. ssh-keygen before 9.6 silently leaves such a key
            // unconverted.
            "OPENSSH PRIVATE KEY" if der.windows(11).any(|part| part == b"ssh-ed25519") => {
                return Some(Err(KeyError::Unsupported(
                    "an Ed25519 key in OpenSSH's own format (request a certificate for a P-256 key)".to_owned(),
                )));
            }
            "OPENSSH PRIVATE KEY" => {
                return Some(Err(KeyError::OtherForm {
                    what: "OpenSSH's own private key format".to_owned(),
                    way: "ssh-keygen -p -m PKCS8 -f KEY",
                }));
            }
            // DSA and others.
            other if other.ends_with("PRIVATE KEY") => {
                return Some(Err(KeyError::Unsupported(format!("a private key of type {other}"))));
            }
            _ => return None,
        };
        if block
            .headers
            .iter()
            .any(|(name, value)| name == "Proc-Type" && value.contains("ENCRYPTED"))
        {
            return Some(crate::traditional::decrypt(block, passphrase).and_then(|der| {
                // One wrong passphrase in 256 produces padding that looks valid.
                plain(&der).map_err(|error| match error {
                    KeyError::Malformed(_) => KeyError::WrongPassphrase,
                    other => other,
                })
            }));
        }
        Some(plain(der))
    }

    /// Reads a DER key in any supported format; `None` if the bytes are not a key.
    pub fn from_der(der: &[u8], passphrase: Option<&Secret>) -> Option<Result<Self, KeyError>> {
        if PrivateKeyInfoRef::try_from(der).is_ok() {
            Some(Self::from_pkcs8(der))
        } else if forms::is_encrypted(der) {
            Some(Self::from_encrypted_pkcs8(der, passphrase))
        } else if RsaPrivateKeyRef::try_from(der).is_ok() {
            Some(Self::from_pkcs1(der))
        } else if EcPrivateKey::try_from(der).is_ok() || forms::has_explicit_curve(der) {
            Some(Self::from_sec1(der))
        } else {
            None
        }
    }

    /// Reads a PKCS8 PrivateKeyInfo.
    ///
    /// # Errors
    /// Fails if the bytes are not PKCS8, or the key is not RSA, P-256, P-384, P-521 or Ed25519.
    pub fn from_pkcs8(der: &[u8]) -> Result<Self, KeyError> {
        let info = PrivateKeyInfoRef::try_from(der).map_err(malformed)?;
        let oid = info.algorithm.oid.to_string();
        let inner = info.private_key.as_bytes();
        match oid.as_str() {
            public_key::RSA | public_key::RSA_PSS => {
                let public = rsa(inner)?;
                Self::of(info.algorithm, inner, public)
            }
            public_key::EC => {
                let curve = info.algorithm.parameters_oid().map_err(|_| forms::explicit_curve())?;
                Self::ec(inner, Some(curve))
            }
            public_key::ED25519 => {
                let seed = <&OctetStringRef>::from_der(inner).map_err(malformed)?;
                let pair = PKey::private_key_from_raw_bytes(seed.as_bytes(), Id::ED25519).map_err(malformed)?;
                let public = PublicKey::other(public_key::ED25519, &pair.raw_public_key().map_err(malformed)?);
                Self::of(info.algorithm, inner, public)
            }
            other => Err(KeyError::Unsupported(format!(
                "a private key of the algorithm {} (use RSA, P-256, P-384 or P-521)",
                forms::name(other)
            ))),
        }
    }

    /// Reads a PKCS8 EncryptedPrivateKeyInfo: PBES2 with PBKDF2 or scrypt.
    ///
    /// # Errors
    /// Fails if the passphrase is missing or wrong, or as [`Key::from_pkcs8`] does.
    pub fn from_encrypted_pkcs8(der: &[u8], passphrase: Option<&Secret>) -> Result<Self, KeyError> {
        let info = EncryptedPrivateKeyInfoRef::try_from(der).map_err(|error| {
            if forms::is_encrypted(der) {
                forms::encryption("the private key's encryption", der)
            } else {
                malformed(error)
            }
        })?;
        affordable(&info.encryption_algorithm, der)?;
        let passphrase = passphrase.ok_or(KeyError::PassphraseNeeded)?;
        let plain = info
            .encryption_algorithm
            .decrypt(passphrase.expose(), info.encrypted_data.as_bytes());
        let plain = Zeroizing::new(plain.map_err(|error| match error {
            pkcs5::Error::DecryptFailed => KeyError::WrongPassphrase,
            _ => forms::encryption("the private key's encryption", der),
        })?);
        Self::from_pkcs8(&plain).map_err(|error| match error {
            KeyError::Malformed(_) => KeyError::WrongPassphrase,
            other => other,
        })
    }

    /// Reads a PKCS1 RSAPrivateKey.
    ///
    /// # Errors
    /// Fails if the bytes are not an RSA key.
    pub fn from_pkcs1(der: &[u8]) -> Result<Self, KeyError> {
        let public = rsa(der)?;
        let oid = ObjectIdentifier::new_unwrap(public_key::RSA);
        Self::of(
            AlgorithmIdentifier {
                oid,
                parameters: Some(AnyRef::from(Null)),
            },
            der,
            public,
        )
    }

    /// Reads a SEC1 ECPrivateKey.
    ///
    /// # Errors
    /// Fails if the bytes are not an EC key, or the curve is not P-256, P-384 or P-521.
    pub fn from_sec1(der: &[u8]) -> Result<Self, KeyError> {
        Self::ec(der, None)
    }

    fn ec(der: &[u8], curve: Option<ObjectIdentifier>) -> Result<Self, KeyError> {
        let found = EcPrivateKey::try_from(der).map_err(|error| {
            if forms::has_explicit_curve(der) {
                forms::explicit_curve()
            } else {
                malformed(error)
            }
        })?;
        let named = found.parameters.map(|EcParameters::NamedCurve(curve)| curve);
        let Some(curve) = curve.or(named) else {
            return Err(KeyError::Malformed("the curve is missing".to_owned()));
        };
        let name = curve.to_string();
        let Some(group) = public_key::group(&name) else {
            return Err(KeyError::Unsupported(format!(
                "a private key on the curve {} (use RSA, P-256, P-384 or P-521)",
                forms::name(&name)
            )));
        };
        let size = group.degree().div_ceil(8) as usize;
        // Some tools omit leading zeros, others add one too many.
        let zeros = found.private_key.iter().take_while(|byte| **byte == 0).count();
        let digits = &found.private_key[zeros..];
        let mut scalar = Zeroizing::new(vec![0; size]);
        let Some(from) = size.checked_sub(digits.len()) else {
            return Err(KeyError::Malformed(
                "its private value is too large for the curve".to_owned(),
            ));
        };
        scalar[from..].copy_from_slice(digits);
        let point = numbers::point(&group, &scalar)
            .ok()
            .flatten()
            .ok_or_else(|| KeyError::Malformed("its private value is invalid for the curve".to_owned()))?;
        let public = PublicKey::ec(&name, &point);
        if found
            .public_key
            .is_some_and(|with| PublicKey::ec(&name, with) != public)
        {
            return Err(KeyError::Malformed("its public key does not match".to_owned()));
        }
        let inner = EcPrivateKey {
            private_key: &scalar,
            parameters: None,
            public_key: Some(&point),
        };
        let inner = SecretDocument::try_from(inner).map_err(malformed)?;
        let oid = ObjectIdentifier::new_unwrap(public_key::EC);
        Self::of(
            AlgorithmIdentifier {
                oid,
                parameters: Some(AnyRef::from(&curve)),
            },
            inner.as_bytes(),
            public,
        )
    }

    fn of(algorithm: AlgorithmIdentifier<AnyRef<'_>>, inner: &[u8], public: PublicKey) -> Result<Self, KeyError> {
        let inner = OctetStringRef::new(inner).map_err(malformed)?;
        let info = PrivateKeyInfoRef::new(algorithm, inner);
        let mut der = Zeroizing::new(Vec::with_capacity(
            usize::try_from(info.encoded_len().map_err(malformed)?).unwrap_or(0),
        ));
        info.encode_to_vec(&mut der).map_err(malformed)?;
        // Taken, not copied: what is left behind is empty.
        Ok(Self {
            private: PrivateKey::from_pkcs8(std::mem::take(&mut *der)),
            public,
        })
    }

    /// Labels the key with the same algorithm as its certificate. Plain RSA and RSASSA-PSS keys are mathematically the
    /// same, and a key file may have the other label. Java would then find no way to sign, or would not load the key at
    /// all.
    pub(crate) fn named_as(self, certificate: &Parsed) -> Self {
        if !matches!(self.algorithm(), Algorithm::Rsa(_)) || self.public != *certificate.public_key() {
            return self;
        }
        let (oid, parameters) = match certificate.is_pss() {
            true => (public_key::RSA_PSS, None),
            false => (public_key::RSA, Some(AnyRef::from(Null))),
        };
        let oid = ObjectIdentifier::new_unwrap(oid);
        let renamed = match PrivateKeyInfoRef::try_from(self.private.pkcs8()) {
            Ok(info) if info.algorithm.oid != oid => {
                let inner = info.private_key.as_bytes();
                Self::of(AlgorithmIdentifier { oid, parameters }, inner, self.public.clone()).ok()
            }
            _ => None,
        };
        renamed.unwrap_or(self)
    }

    /// The private key in the form used in stores.
    pub fn private(&self) -> &PrivateKey {
        &self.private
    }

    /// The public half of the key.
    pub fn public(&self) -> &PublicKey {
        &self.public
    }

    /// Its algorithm and size.
    pub fn algorithm(&self) -> Algorithm {
        self.public.algorithm()
    }
}

/// Returns the public half of a PKCS1 key after checking that its numbers match.
fn rsa(der: &[u8]) -> Result<PublicKey, KeyError> {
    let found = RsaPrivateKeyRef::try_from(der).map_err(malformed)?;
    if !numbers::belong_together(&found).unwrap_or(false) {
        return Err(KeyError::Malformed("its numbers do not match".to_owned()));
    }
    Ok(PublicKey::rsa(
        found.modulus.as_bytes(),
        found.public_exponent.as_bytes(),
    ))
}

/// Refuses parameters that only an attacker would use.
fn affordable(scheme: &EncryptionScheme, der: &[u8]) -> Result<(), KeyError> {
    let Some(parameters) = scheme.pbes2() else {
        return Err(forms::encryption("the private key's old encryption (PBES1)", der));
    };
    match &parameters.kdf {
        Kdf::Pbkdf2(of) if of.iteration_count > MOST_ITERATIONS => Err(KeyError::TooCostly(format!(
            "{} iterations of PBKDF2",
            of.iteration_count
        ))),
        Kdf::Pbkdf2(_) => Ok(()),
        Kdf::Scrypt(of) => {
            let memory = u64::from(of.block_size)
                .saturating_mul(128)
                .saturating_mul(of.cost_parameter);
            if memory > MOST_SCRYPT_MEMORY || of.parallelization > MOST_SCRYPT_LANES {
                let lanes = of.parallelization;
                return Err(KeyError::TooCostly(format!(
                    "scrypt with {memory} bytes of memory and parallelism {lanes}"
                )));
            }
            Ok(())
        }
        _ => Err(forms::encryption("the private key's encryption", der)),
    }
}

fn malformed(error: impl std::fmt::Display) -> KeyError {
    KeyError::Malformed(error.to_string())
}
