//! Public keys in a normalised form, to compare a private key with a certificate.

use std::fmt;

use openssl::bn::BigNumContext;
use openssl::ec::{EcGroup, EcPoint, PointConversionForm};
use openssl::error::ErrorStack;
use openssl::nid::Nid;
use pkcs1::RsaPublicKeyRef;
use x509_parser::public_key::PublicKey as Found;
use x509_parser::x509::SubjectPublicKeyInfo;

use crate::key::forms;

/// rsaEncryption.
pub(crate) const RSA: &str = "1.2.840.113549.1.1.1";
/// RSASSA-PSS.
pub(crate) const RSA_PSS: &str = "1.2.840.113549.1.1.10";
/// id-ecPublicKey.
pub(crate) const EC: &str = "1.2.840.10045.2.1";
/// Ed25519.
pub(crate) const ED25519: &str = "1.3.101.112";
/// secp256r1.
pub(crate) const P256: &str = "1.2.840.10045.3.1.7";
/// secp384r1.
pub(crate) const P384: &str = "1.3.132.0.34";
/// secp521r1.
pub(crate) const P521: &str = "1.3.132.0.35";

/// Algorithm and size of a key.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Algorithm {
    /// RSA with this many bits.
    Rsa(usize),
    /// ECDSA on NIST P-256.
    P256,
    /// ECDSA on NIST P-384.
    P384,
    /// ECDSA on NIST P-521.
    P521,
    /// EdDSA on Curve25519.
    Ed25519,
    /// Any other algorithm, as an object identifier.
    Other(String),
}

impl Algorithm {
    /// Whether Java verifies signatures made with such a key. Java 16 removed all other curves, and RSA keys below 1024
    /// bits are disabled (`jdk.certpath.disabledAlgorithms`).
    pub(crate) fn is_taken_by_java(&self) -> bool {
        match self {
            Self::Rsa(bits) => *bits >= 1024,
            Self::Other(oid) => !forms::is_curve(oid),
            _ => true,
        }
    }
}

impl fmt::Display for Algorithm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Rsa(bits) => write!(f, "RSA {bits}"),
            Self::P256 => f.write_str("EC P-256"),
            Self::P384 => f.write_str("EC P-384"),
            Self::P521 => f.write_str("EC P-521"),
            Self::Ed25519 => f.write_str("Ed25519"),
            Self::Other(oid) => f.write_str(oid),
        }
    }
}

/// A public key that can be compared with others.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct PublicKey(Form);

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Form {
    /// Modulus and exponent without leading zeros.
    Rsa {
        modulus: Vec<u8>,
        exponent: Vec<u8>,
    },
    /// The curve and its point, uncompressed if the curve is known.
    Ec {
        curve: String,
        point: Vec<u8>,
    },
    Other {
        oid: String,
        bytes: Vec<u8>,
    },
}

impl PublicKey {
    pub(crate) fn rsa(modulus: &[u8], exponent: &[u8]) -> Self {
        Self(Form::Rsa {
            modulus: trimmed(modulus).to_vec(),
            exponent: trimmed(exponent).to_vec(),
        })
    }

    pub(crate) fn ec(curve: &str, point: &[u8]) -> Self {
        let uncompressed = group(curve).and_then(|group| uncompressed(&group, point).ok());
        Self(Form::Ec {
            curve: curve.to_owned(),
            point: uncompressed.unwrap_or_else(|| point.to_vec()),
        })
    }

    pub(crate) fn other(oid: &str, bytes: &[u8]) -> Self {
        Self(Form::Other {
            oid: oid.to_owned(),
            bytes: bytes.to_vec(),
        })
    }

    pub(crate) fn of_certificate(info: &SubjectPublicKeyInfo<'_>) -> Self {
        let oid = info.algorithm.algorithm.to_id_string();
        let bytes = &*info.subject_public_key.data;
        match info.parsed() {
            Ok(Found::RSA(key)) => Self::rsa(key.modulus, key.exponent),
            Ok(Found::EC(_)) => {
                let curve = info.algorithm.parameters.as_ref().and_then(|found| found.as_oid().ok());
                Self::ec(&curve.map(|curve| curve.to_id_string()).unwrap_or_default(), bytes)
            }
            // x509-parser does not parse RSASSA-PSS keys, but their encoding is that of RSA.
            _ if oid == RSA_PSS => match RsaPublicKeyRef::try_from(bytes) {
                Ok(key) => Self::rsa(key.modulus.as_bytes(), key.public_exponent.as_bytes()),
                Err(_) => Self::other(&oid, bytes),
            },
            _ => Self::other(&oid, bytes),
        }
    }

    /// Its algorithm and size.
    pub fn algorithm(&self) -> Algorithm {
        match &self.0 {
            Form::Rsa { modulus, .. } => {
                let spare = modulus.first().map_or(0, |first| first.leading_zeros() as usize);
                Algorithm::Rsa(modulus.len() * 8 - spare)
            }
            Form::Ec { curve, .. } => match curve.as_str() {
                P256 => Algorithm::P256,
                P384 => Algorithm::P384,
                P521 => Algorithm::P521,
                other => Algorithm::Other(other.to_owned()),
            },
            Form::Other { oid, .. } if oid == ED25519 => Algorithm::Ed25519,
            Form::Other { oid, .. } => Algorithm::Other(oid.clone()),
        }
    }
}

/// The curve, if Java supports it in TLS.
pub(crate) fn group(curve: &str) -> Option<EcGroup> {
    let nid = match curve {
        P256 => Nid::X9_62_PRIME256V1,
        P384 => Nid::SECP384R1,
        P521 => Nid::SECP521R1,
        _ => return None,
    };
    EcGroup::from_curve_name(nid).ok()
}

fn uncompressed(group: &EcGroup, point: &[u8]) -> Result<Vec<u8>, ErrorStack> {
    let mut context = BigNumContext::new()?;
    let point = EcPoint::from_bytes(group, point, &mut context)?;
    point.to_bytes(group, PointConversionForm::UNCOMPRESSED, &mut context)
}

fn trimmed(number: &[u8]) -> &[u8] {
    let zeros = number.iter().take_while(|byte| **byte == 0).count();
    &number[zeros..]
}
