//! Parser for known_hosts, which lists the trusted keys of hosts.
//!
//! libssh2 has its own, but it supports neither patterns nor markers. It would treat a `@revoked` key as trusted.

use jiff::Timestamp;
use kbo_core::config::ssh_config::in_list;
use openssl::base64;
use openssl::hash::MessageDigest;
use openssl::pkey::PKey;
use openssl::sign::Signer;
use sha2::{Digest, Sha256};

use super::certificate::{Certificate, is_certificate};

/// A parsed known_hosts file.
#[derive(Debug, Default)]
pub(crate) struct KnownHosts {
    entries: Vec<Entry>,
}

#[derive(Debug)]
struct Entry {
    line: usize,
    marker: Option<String>,
    hosts: String,
    key_type: String,
    key: Vec<u8>,
}

/// The key that a host presents, either plain or extracted from a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ShownKey {
    /// The plain key, as users compare it and as known_hosts contains it.
    pub(crate) key: Vec<u8>,
    certificate: Option<Certificate>,
}

impl ShownKey {
    /// Parses a host key; `None` for an invalid certificate.
    pub(crate) fn read(blob: &[u8]) -> Option<Self> {
        if !is_certificate(&key_type(blob)) {
            return Some(Self {
                key: blob.to_vec(),
                certificate: None,
            });
        }
        let certificate = Certificate::read(blob)?;
        Some(Self {
            key: certificate.key.clone(),
            certificate: Some(certificate),
        })
    }
}

/// The result of looking up a host's key in known_hosts.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The key is listed, or a trusted authority has certified it.
    Known,
    /// The file has a different key of this type for the host, on these lines.
    Changed(Vec<usize>),
    /// The file has no key of this type for the host. Contains the types that it has.
    Unknown(Vec<String>),
    /// The key, or the authority of its certificate, is marked as revoked on this line.
    Revoked(usize),
    /// The key is not listed. The authority on this line is trusted, but the certificate is invalid for the given
    /// reason.
    BadCertificate(usize, String),
}

impl KnownHosts {
    /// Parses the content of a file. Invalid lines are ignored, as in ssh.
    pub(crate) fn parse(text: &str) -> Self {
        let mut entries = Vec::new();
        for (index, line) in text.lines().enumerate() {
            let line = line.trim();
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let mut words = line.split_ascii_whitespace().peekable();
            let marker = words.next_if(|word| word.starts_with('@')).map(str::to_owned);
            let (Some(hosts), Some(key_type), Some(key)) = (words.next(), words.next(), words.next()) else {
                continue;
            };
            let Ok(key) = base64::decode_block(key) else { continue };
            entries.push(Entry {
                line: index + 1,
                marker,
                hosts: hosts.into(),
                key_type: key_type.into(),
                key,
            });
        }
        Self { entries }
    }

    /// The types of the keys known for a host, in the order of the file. These are the types to request.
    pub(crate) fn types(&self, host: &str, port: u16) -> Vec<String> {
        let mut types: Vec<String> = Vec::new();
        for entry in self.trusted(&name(host, port)).chain(self.trusted(&name(host, 22))) {
            if !types.contains(&entry.key_type) {
                types.push(entry.key_type.clone());
            }
        }
        types
    }

    /// Whether a certificate authority is trusted for the host.
    pub(crate) fn has_authority(&self, host: &str, port: u16) -> bool {
        self.marked("@cert-authority", host, port).next().is_some()
    }

    /// Lines with a host certificate where a key is expected. Neither kbo nor ssh can use them.
    pub(crate) fn certificates_for_keys(&self, host: &str, port: u16) -> Vec<usize> {
        let name = name(host, port);
        let entries = self.entries.iter().filter(|entry| entry.marker.is_none());
        entries
            .filter(|entry| is_certificate(&entry.key_type) && in_hosts(&entry.hosts, &name))
            .map(|entry| entry.line)
            .collect()
    }

    /// Checks the key that a host has presented.
    pub(crate) fn judge(&self, host: &str, port: u16, shown: &ShownKey) -> Verdict {
        let authority = shown.certificate.as_ref().map(|certificate| &certificate.authority);
        let is_revoked = |entry: &&Entry| {
            Some(&entry.key) == authority || ShownKey::read(&entry.key).is_some_and(|revoked| revoked.key == shown.key)
        };
        if let Some(entry) = self.marked("@revoked", host, port).find(is_revoked) {
            return Verdict::Revoked(entry.line);
        }
        let (wanted, usual) = (name(host, port), name(host, 22));
        // Like ssh, accept a key that is known for the host's default port on its other ports. A mismatch there does
        // not count.
        let mut known = self.trusted(&wanted).chain(self.trusted(&usual));
        if known.any(|entry| entry.key == shown.key) {
            return Verdict::Known;
        }
        let mut flaw = None;
        if let Some(certificate) = &shown.certificate {
            let mut authorities = self.marked("@cert-authority", host, port);
            if let Some(entry) = authorities.find(|entry| entry.key == certificate.authority) {
                match certificate.flaw_for_host(host, Timestamp::now().as_second()) {
                    None => return Verdict::Known,
                    Some(why) => flaw = Some(Verdict::BadCertificate(entry.line, why)),
                }
            }
        }
        let kind = key_type(&shown.key);
        let same: Vec<usize> = self
            .trusted(&wanted)
            .filter(|entry| entry.key_type == kind)
            .map(|entry| entry.line)
            .collect();
        if !same.is_empty() {
            return Verdict::Changed(same);
        }
        let others = || self.trusted(&wanted).map(|entry| entry.key_type.clone()).collect();
        flaw.unwrap_or_else(|| Verdict::Unknown(others()))
    }

    fn trusted(&self, name: &str) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(move |entry| {
            entry.marker.is_none() && !is_certificate(&entry.key_type) && in_hosts(&entry.hosts, name)
        })
    }

    /// Entries with this marker, for the host on this port or on the default port.
    fn marked(&self, marker: &str, host: &str, port: u16) -> impl Iterator<Item = &Entry> {
        let names = [name(host, port), name(host, 22)];
        self.entries.iter().filter(move |entry| {
            entry.marker.as_deref() == Some(marker) && names.iter().any(|name| in_hosts(&entry.hosts, name))
        })
    }
}

/// The name of a host in the syntax of known_hosts.
pub(crate) fn name(host: &str, port: u16) -> String {
    let host = host.to_ascii_lowercase();
    if port == 22 { host } else { format!("[{host}]:{port}") }
}

/// The type of a raw key, which is its first field.
pub(crate) fn key_type(key: &[u8]) -> String {
    let length = key.first_chunk::<4>().map_or(0, |b| u32::from_be_bytes(*b) as usize);
    key.get(4..)
        .and_then(|rest| rest.get(..length))
        .map_or_else(String::new, |t| String::from_utf8_lossy(t).into_owned())
}

/// The SHA-256 fingerprint, in the format of the ssh tools.
pub(crate) fn fingerprint(key: &[u8]) -> String {
    format!(
        "SHA256:{}",
        base64::encode_block(&Sha256::digest(key)).trim_end_matches('=')
    )
}

/// Names of the signature algorithms that request a key of this type.
pub(crate) fn algorithms(key_type: &str) -> Vec<&str> {
    match key_type {
        "ssh-rsa" => vec!["rsa-sha2-512", "rsa-sha2-256", "ssh-rsa"],
        other => vec![other],
    }
}

/// Whether the hosts field of an entry matches a name. The field is hashed, or a list of patterns that may include
/// negated ones.
fn in_hosts(hosts: &str, name: &str) -> bool {
    match hosts.strip_prefix("|1|") {
        Some(hashed) => hash_matches(hashed, name).unwrap_or(false),
        None => in_list(hosts, name),
    }
}

fn hash_matches(hashed: &str, name: &str) -> Option<bool> {
    let (salt, digest) = hashed.split_once('|')?;
    let key = PKey::hmac(&base64::decode_block(salt).ok()?).ok()?;
    let mut signer = Signer::new(MessageDigest::sha1(), &key).ok()?;
    let made = signer.sign_oneshot_to_vec(name.as_bytes()).ok()?;
    Some(made == base64::decode_block(digest).ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ED: &str = "AAAAC3NzaC1lZDI1NTE5AAAAIJj8vn3GyqX3rQmWQeZUkB6Mrr5oVKLcxKBWvO5k3r1A";
    const OTHER: &str = "AAAAC3NzaC1lZDI1NTE5AAAAIJj8vn3GyqX3rQmWQeZUkB6Mrr5oVKLcxKBWvO5k3r1B";

    fn raw(key: &str) -> ShownKey {
        ShownKey::read(&base64::decode_block(key).unwrap()).unwrap()
    }

    fn judged(file: &str, host: &str, port: u16, key: &str) -> Verdict {
        KnownHosts::parse(file).judge(host, port, &raw(key))
    }

    #[test]
    fn a_plain_entry_is_found_by_name_and_port() {
        let file = format!("# comment\n\nnode1,10.0.0.1 ssh-ed25519 {ED} remark\n[node2]:2222 ssh-ed25519 {ED}\n");
        assert_eq!(judged(&file, "node1", 22, ED), Verdict::Known);
        assert_eq!(judged(&file, "NODE1", 22, ED), Verdict::Known);
        assert_eq!(judged(&file, "10.0.0.1", 22, ED), Verdict::Known);
        assert_eq!(judged(&file, "node2", 2222, ED), Verdict::Known);
        assert_eq!(judged(&file, "node2", 22, ED), Verdict::Unknown(vec![]));
        assert_eq!(judged(&file, "node1", 22, OTHER), Verdict::Changed(vec![3]));
        assert_eq!(
            judged(&file, "node1", 2222, ED),
            Verdict::Known,
            "a key for the default port is accepted"
        );
        assert_eq!(
            judged(&file, "node1", 2222, OTHER),
            Verdict::Unknown(vec![]),
            "but a different one is no change"
        );
    }

    #[test]
    fn hashed_entries_as_ssh_keygen_makes_them() {
        // The HMAC-SHA1 of "example.org" with the salt as key, calculated with `openssl dgst -sha1 -mac HMAC`.
        let key = PKey::hmac(b"0123456789abcdefghij").unwrap();
        let digest = Signer::new(MessageDigest::sha1(), &key)
            .unwrap()
            .sign_oneshot_to_vec(b"[example.org]:2200")
            .unwrap();
        let (salt, digest) = (
            base64::encode_block(b"0123456789abcdefghij"),
            base64::encode_block(&digest),
        );
        let file = format!("|1|{salt}|{digest} ssh-ed25519 {ED}\n");
        assert_eq!(judged(&file, "example.org", 2200, ED), Verdict::Known);
        assert_eq!(judged(&file, "example.org", 22, ED), Verdict::Unknown(vec![]));
    }

    #[test]
    fn a_revoked_key_is_refused_even_where_it_is_also_trusted() {
        let file = format!("node1 ssh-ed25519 {ED}\n@revoked * ssh-ed25519 {ED}\n");
        assert_eq!(judged(&file, "node1", 22, ED), Verdict::Revoked(2));
    }

    #[test]
    fn a_certificate_authority_is_no_host_key() {
        let file = format!("@cert-authority * ssh-ed25519 {ED}\n");
        assert_eq!(judged(&file, "node1", 22, ED), Verdict::Unknown(vec![]));
        let known = KnownHosts::parse(&file);
        assert!(known.has_authority("node1", 2222) && known.types("node1", 22).is_empty());
    }

    #[test]
    fn patterns_and_their_denial() {
        let file = format!("*.example.org,!bad.example.org ssh-ed25519 {ED}\n");
        assert_eq!(judged(&file, "n1.example.org", 22, ED), Verdict::Known);
        assert_eq!(judged(&file, "bad.example.org", 22, ED), Verdict::Unknown(vec![]));
    }

    #[test]
    fn another_type_of_key_is_unknown_and_not_changed() {
        let file = format!("node1 ssh-rsa {}\n", base64::encode_block(b"\0\0\0\x07ssh-rsa123"));
        let known = KnownHosts::parse(&file);
        assert_eq!(
            known.judge("node1", 22, &raw(ED)),
            Verdict::Unknown(vec!["ssh-rsa".into()])
        );
        assert_eq!(known.types("node1", 22), ["ssh-rsa"]);
        assert_eq!(key_type(&raw(ED).key), "ssh-ed25519");
    }

    #[test]
    fn a_damaged_file_trusts_nobody() {
        assert_eq!(
            judged(
                "node1\nnode1 ssh-ed25519\nnode1 ssh-ed25519 ???\n@revoked\n",
                "node1",
                22,
                ED
            ),
            Verdict::Unknown(vec![])
        );
        assert_eq!(key_type(b"\xff\xff\xff\xffx"), "");
    }
}
