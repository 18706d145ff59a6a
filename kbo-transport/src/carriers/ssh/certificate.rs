//! OpenSSH certificates (PROTOCOL.certkeys): a key, the purpose it is valid for, and the signature of an authority.
//!
//! libssh2 accepts a host certificate and checks only that the host owns the key in it. This module checks who signed
//! it, for which host, and for how long.

use std::path::{Path, PathBuf};

use jiff::Timestamp;
use openssl::base64;
use openssl::bn::BigNum;
use openssl::ec::{EcGroup, EcKey, EcPoint};
use openssl::ecdsa::EcdsaSig;
use openssl::error::ErrorStack;
use openssl::hash::{MessageDigest, hash};
use openssl::nid::Nid;
use openssl::pkey::{Id, PKey, Public};
use openssl::rsa::Rsa;
use openssl::sign::Verifier;

use super::fields::{Fields, string};
use super::known_hosts::{fingerprint, key_type};

/// Suffix of the type name of all certificates.
const ENDING: &str = "-cert-v01@openssh.com";
const FOR_USERS: u32 = 1;
const FOR_HOSTS: u32 = 2;

/// A parsed certificate. None of its fields can be trusted before the signature has been verified.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Certificate {
    /// The certified key, in the format of a plain public key.
    pub(super) key: Vec<u8>,
    /// Public key of the authority.
    pub(super) authority: Vec<u8>,
    purpose: u32,
    principals: Vec<String>,
    valid_after: u64,
    valid_before: u64,
    has_critical_options: bool,
    signature: Vec<u8>,
    signed: Vec<u8>,
}

/// Whether a key type denotes a certificate.
pub(super) fn is_certificate(key_type: &str) -> bool {
    key_type.ends_with(ENDING)
}

impl Certificate {
    pub(super) fn read(blob: &[u8]) -> Option<Self> {
        let mut fields = Fields(blob);
        let plain = fields.text()?.strip_suffix(ENDING)?;
        let _nonce = fields.string()?;
        let (plain, parts) = match plain {
            "ssh-ed25519" => (plain.to_owned(), 1),
            "ssh-rsa" => (plain.to_owned(), 2),
            // Keys on hardware tokens have an additional field for the application.
            "sk-ssh-ed25519" => (format!("{plain}@openssh.com"), 2),
            _ if plain.starts_with("sk-ecdsa-sha2-") => (format!("{plain}@openssh.com"), 3),
            _ if plain.starts_with("ecdsa-sha2-") => (plain.to_owned(), 2),
            _ => return None,
        };
        let mut key = string(plain.as_bytes());
        for _ in 0..parts {
            key.extend(string(fields.string()?));
        }
        let _serial = fields.u64()?;
        let purpose = fields.u32()?;
        let _id = fields.string()?;
        let mut names = Fields(fields.string()?);
        let mut principals = vec![];
        while !names.0.is_empty() {
            principals.push(names.text()?.to_owned());
        }
        let (valid_after, valid_before) = (fields.u64()?, fields.u64()?);
        let has_critical_options = !fields.string()?.is_empty();
        let (_extensions, _reserved) = (fields.string()?, fields.string()?);
        let authority = fields.string()?.to_vec();
        let signed = blob[..blob.len() - fields.0.len()].to_vec();
        let signature = fields.string()?.to_vec();
        fields.0.is_empty().then_some(Self {
            key,
            authority,
            purpose,
            principals,
            valid_after,
            valid_before,
            has_critical_options,
            signature,
            signed,
        })
    }

    /// Why the certificate does not prove the identity of this host; `None` if it does. `now` is in seconds since the
    /// epoch.
    pub(super) fn flaw_for_host(&self, host: &str, now: i64) -> Option<String> {
        let host = host.to_ascii_lowercase();
        let covers = |principal: &String| kbo_core::config::ssh_config::matches(principal, &host);
        if self.purpose != FOR_HOSTS {
            Some("it is a user certificate".to_owned())
        } else if let Some(flaw) = self.flaw_of_time(now) {
            Some(flaw)
        } else if !self.principals.is_empty() && !self.principals.iter().any(covers) {
            Some(format!("it is for {}, not for {host}", self.principals.join(", ")))
        } else if self.has_critical_options {
            Some("it has critical options, which are invalid in a host certificate".to_owned())
        } else if !is_signed(&self.authority, &self.signature, &self.signed).unwrap_or(false) {
            Some("its signature is invalid or of an unsupported type".to_owned())
        } else {
            None
        }
    }

    /// Why a server will probably reject the certificate for this user. Servers may have their own rules for
    /// principals.
    pub(super) fn flaw_for_user(&self, user: &str, now: i64) -> Option<String> {
        if self.purpose != FOR_USERS {
            return Some("it is a host certificate".to_owned());
        }
        self.flaw_of_time(now).or_else(|| match self.principals.as_slice() {
            [] => Some("it names no user (ssh-keygen -n)".to_owned()),
            names if names.iter().any(|name| name == user) => None,
            names => Some(format!("it is for {}, not for {user}", names.join(", "))),
        })
    }

    fn flaw_of_time(&self, now: i64) -> Option<String> {
        let now = u64::try_from(now).unwrap_or(0);
        let shown = |seconds: u64| {
            let time = i64::try_from(seconds)
                .ok()
                .and_then(|seconds| Timestamp::from_second(seconds).ok());
            time.map_or_else(|| "an unknown time".to_owned(), |time| time.to_string())
        };
        if now >= self.valid_before {
            Some(format!("it expired at {}", shown(self.valid_before)))
        } else if now < self.valid_after {
            Some(format!("it is not valid before {}", shown(self.valid_after)))
        } else {
            None
        }
    }
}

/// Whether the authority made this signature; `None` if the key or the signature cannot be parsed.
fn is_signed(authority: &[u8], signature: &[u8], signed: &[u8]) -> Option<bool> {
    let (mut key, mut signature) = (Fields(authority), Fields(signature));
    let (kind, algorithm) = (key.text()?, signature.text()?);
    let signature = signature.string()?;
    let verified = match (kind, algorithm) {
        ("ssh-ed25519", "ssh-ed25519") => {
            let public = PKey::public_key_from_raw_bytes(key.string()?, Id::ED25519).ok()?;
            Verifier::new_without_digest(&public).and_then(|mut verifier| verifier.verify_oneshot(signature, signed))
        }
        ("ssh-rsa", "rsa-sha2-256" | "rsa-sha2-512") => {
            let digest = match algorithm {
                "rsa-sha2-256" => MessageDigest::sha256(),
                _ => MessageDigest::sha512(),
            };
            let public = rsa(key.string()?, key.string()?).ok()?;
            Verifier::new(digest, &public).and_then(|mut verifier| verifier.verify_oneshot(signature, signed))
        }
        _ if kind == algorithm => {
            let (curve, digest) = match kind {
                "ecdsa-sha2-nistp256" => (Nid::X9_62_PRIME256V1, MessageDigest::sha256()),
                "ecdsa-sha2-nistp384" => (Nid::SECP384R1, MessageDigest::sha384()),
                "ecdsa-sha2-nistp521" => (Nid::SECP521R1, MessageDigest::sha512()),
                _ => return None,
            };
            let (_curve, point) = (key.string()?, key.string()?);
            let mut numbers = Fields(signature);
            ecdsa(
                curve,
                point,
                (numbers.string()?, numbers.string()?),
                &hash(digest, signed).ok()?,
            )
        }
        // This includes SHA-1.
        _ => return None,
    };
    verified.ok()
}

fn rsa(e: &[u8], n: &[u8]) -> Result<PKey<Public>, ErrorStack> {
    PKey::from_rsa(Rsa::from_public_components(
        BigNum::from_slice(n)?,
        BigNum::from_slice(e)?,
    )?)
}

fn ecdsa(curve: Nid, point: &[u8], (r, s): (&[u8], &[u8]), digest: &[u8]) -> Result<bool, ErrorStack> {
    let group = EcGroup::from_curve_name(curve)?;
    let mut context = openssl::bn::BigNumContext::new()?;
    let point = EcPoint::from_bytes(&group, point, &mut context)?;
    let key = EcKey::from_public_key(&group, &point)?;
    EcdsaSig::from_private_components(BigNum::from_slice(r)?, BigNum::from_slice(s)?)?.verify(digest, &key)
}

/// A user certificate from a file.
#[derive(Debug, Clone)]
pub(super) struct UserCertificate {
    pub(super) path: PathBuf,
    /// The line that libssh2 accepts instead of a public key.
    pub(super) line: String,
    pub(super) certificate: Certificate,
}

impl UserCertificate {
    /// Reads a certificate; `None` if there is no such file or it contains none.
    pub(super) fn read(path: &Path) -> Option<Self> {
        let text = kbo_disk::regular::read_to_string(path, 1 << 16).ok()?;
        let line = text.lines().next()?.trim().to_owned();
        let blob = base64::decode_block(line.split_whitespace().nth(1)?).ok()?;
        let certificate = Certificate::read(&blob)?;
        Some(Self {
            path: path.to_owned(),
            line,
            certificate,
        })
    }

    /// Reads the certificate beside a private key (`FILE-cert.pub`).
    pub(super) fn beside(key: &Path) -> Option<Self> {
        let mut name = key.as_os_str().to_owned();
        name.push("-cert.pub");
        Self::read(Path::new(&name))
    }

    /// The authority's key type and fingerprint, for messages.
    pub(super) fn authority(&self) -> String {
        let key = &self.certificate.authority;
        format!("{} {}", key_type(key), fingerprint(key))
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// Creates a certificate with `ssh-keygen`. `key` and `authority` are key types.
    fn signed(dir: &Path, authority: &str, key: &str, options: &[&str]) -> Certificate {
        let made = |kind: &str, name: &str| {
            let path = dir.join(name);
            let run = Command::new("ssh-keygen")
                .args(["-q", "-t", kind, "-N", "", "-f"])
                .arg(&path)
                .output();
            assert!(run.unwrap().status.success());
            path
        };
        let names = (format!("ca-{authority}-{key}"), format!("{authority}-{key}"));
        let (authority, key) = (made(authority, &names.0), made(key, &names.1));
        let mut sign = Command::new("ssh-keygen");
        sign.args(["-q", "-I", "id", "-s"])
            .arg(authority)
            .args(options)
            .arg(key.with_extension("pub"));
        assert!(sign.output().unwrap().status.success());
        UserCertificate::beside(&key).unwrap().certificate
    }

    #[test]
    #[cfg_attr(not(feature = "thorough"), ignore = "needs ssh-keygen")]
    fn certificates_of_every_kind_are_verified_and_damaged_ones_are_not() {
        let dir = tempfile::tempdir().unwrap();
        let now = Timestamp::now().as_second();
        for (authority, key) in [("ed25519", "rsa"), ("rsa", "ecdsa"), ("ecdsa", "ed25519")] {
            let certificate = signed(dir.path(), authority, key, &["-h", "-n", "*.example.org,10.0.0.1"]);
            let flaw = |host: &str| certificate.flaw_for_host(host, now);
            assert_eq!(flaw("N1.example.org"), None, "{authority}");
            assert_eq!(flaw("10.0.0.1"), None);
            assert!(flaw("example.com").unwrap().contains("not for example.com"));
            let public = std::fs::read_to_string(dir.path().join(format!("{authority}-{key}.pub"))).unwrap();
            let blob = base64::decode_block(public.split(' ').nth(1).unwrap()).unwrap();
            assert_eq!(certificate.key, blob);
            let mut damaged = certificate.clone();
            *damaged.signed.last_mut().unwrap() ^= 1;
            assert!(damaged.flaw_for_host("10.0.0.1", now).unwrap().contains("signature"));
        }
    }

    #[test]
    #[cfg_attr(not(feature = "thorough"), ignore = "needs ssh-keygen")]
    fn times_purposes_and_names_are_looked_at() {
        let dir = tempfile::tempdir().unwrap();
        let now = Timestamp::now().as_second();
        let host = signed(dir.path(), "ed25519", "ecdsa", &["-h", "-V", "-2d:-1d"]);
        assert!(host.flaw_for_host("h", now).unwrap().contains("expired"));
        assert_eq!(
            host.flaw_for_host("h", now - 36 * 3600),
            None,
            "without a name it is good for every host"
        );
        assert!(host.flaw_for_user("root", now).unwrap().contains("host certificate"));
        let user = signed(dir.path(), "ecdsa", "rsa", &["-n", "ops,root"]);
        assert_eq!(user.flaw_for_user("root", now), None);
        assert!(user.flaw_for_user("x", now).unwrap().contains("ops, root, not for x"));
        assert!(user.flaw_for_host("h", now).unwrap().contains("user certificate"));
    }

    #[test]
    fn no_length_leads_beyond_the_end() {
        let dir = tempfile::tempdir().unwrap();
        signed(dir.path(), "ed25519", "ed25519", &["-n", "root"]);
        let text = std::fs::read_to_string(dir.path().join("ed25519-ed25519-cert.pub")).unwrap();
        let blob = base64::decode_block(text.split(' ').nth(1).unwrap()).unwrap();
        assert!(Certificate::read(&blob).is_some());
        for end in 0..blob.len() {
            assert_eq!(Certificate::read(&blob[..end]), None);
        }
        for at in 0..blob.len() {
            let mut damaged = blob.clone();
            damaged[at] = 0xff;
            let _ = Certificate::read(&damaged);
        }
    }
}
