//! Checks a private key file before libssh2 reads it, since libssh2's errors name neither the file nor the problem.

use std::fs;
use std::io::{ErrorKind, Read};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use kbo_core::ports::node::{NodeError, NodeErrorKind};
use kbo_core::secret::Secret;
use openssl::base64;

/// A private key in text form.
#[derive(Debug)]
pub(super) struct KeyFile {
    pub(super) text: Secret,
    pub(super) encrypted: bool,
}

/// Keys have a few KiB. A longer file is not a key.
const LONGEST: u64 = 256 * 1024;

impl KeyFile {
    pub(super) fn read(path: &Path) -> Result<Self, NodeError> {
        let shown = path.display();
        let refused = |text: String| NodeError::new(NodeErrorKind::Refused, text);
        let mut text = String::new();
        let read = kbo_disk::regular::open(path).and_then(|file| {
            let meta = file.metadata()?;
            file.take(LONGEST).read_to_string(&mut text)?;
            Ok(meta)
        });
        let meta = read.map_err(|error| match error.kind() {
            ErrorKind::NotFound => refused(format!("the SSH key {shown} does not exist")),
            ErrorKind::InvalidData => refused(format!(
                "the SSH key {shown} is not a text file, so ssh cannot use it as a private key"
            )),
            _ => refused(format!("the SSH key {shown} cannot be read: {error}")),
        })?;
        // ssh also rejects keys that others can read. This only applies to our user's own files, since root may use
        // other people's keys.
        if meta.uid() == rustix::process::getuid().as_raw() && meta.mode() & 0o077 != 0 {
            return Err(refused(format!(
                "the SSH key {shown} may be read by others (mode {:04o})",
                meta.mode() & 0o7777
            ))
            .hint(format!("chmod 600 {}", super::quote::quote(&path.to_string_lossy()))));
        }
        let text = kbo_disk::regular::plain(text);
        if !text.contains("-----BEGIN ") {
            let (what, hint) = if text.starts_with("ssh-") || text.starts_with("ecdsa-") {
                ("is a public key", "use the file without .pub")
            } else if text.starts_with("PuTTY-User-Key-File") {
                (
                    "is in PuTTY's format",
                    "convert it: puttygen KEY -O private-openssh -o NEWKEY",
                )
            } else {
                ("contains no private key", "create one: ssh-keygen -t ed25519")
            };
            return Err(refused(format!("the SSH key {shown} {what}")).hint(hint));
        }
        Ok(Self {
            encrypted: is_encrypted(&text),
            text: Secret::new(text),
        })
    }
}

fn is_encrypted(text: &str) -> bool {
    if text.contains("-----BEGIN ENCRYPTED PRIVATE KEY-----") || text.contains("Proc-Type: 4,ENCRYPTED") {
        return true;
    }
    // OpenSSH's own format names the cipher directly after the magic bytes.
    let body: String = text.lines().filter(|line| !line.starts_with("-----")).collect();
    base64::decode_block(&body)
        .ok()
        .and_then(|raw| raw.strip_prefix(b"openssh-key-v1\0".as_slice()).map(<[u8]>::to_vec))
        .is_some_and(|rest| !rest.starts_with(b"\0\0\0\x04none"))
}

/// Whether a key needs a passphrase. `false` for an unreadable file, which fails later when the key is used.
pub fn key_is_encrypted(path: &Path) -> bool {
    KeyFile::read(path).is_ok_and(|key| key.encrypted)
}

/// Reads a passphrase: the first line of a file, without the line ending.
///
/// # Errors
///
/// Fails if the file cannot be read, or if others can read it.
pub fn read_passphrase(path: &Path, what: &str) -> Result<Secret, NodeError> {
    let refused = |text: String| NodeError::new(NodeErrorKind::Refused, text);
    let shown = path.display();
    let text = kbo_disk::regular::read_given(path, LONGEST)
        .map_err(|error| refused(format!("the {what} file {shown} cannot be read: {error}")))?;
    let meta = fs::metadata(path).map_err(|error| refused(format!("the {what} file {shown}: {error}")))?;
    if meta.uid() == rustix::process::getuid().as_raw() && meta.mode() & 0o077 != 0 {
        return Err(refused(format!(
            "the {what} file {shown} may be read by others (mode {:04o})",
            meta.mode() & 0o7777
        ))
        .hint(format!("chmod 600 {}", super::quote::quote(&path.to_string_lossy()))));
    }
    Ok(Secret::new(text.lines().next().unwrap_or_default()))
}
