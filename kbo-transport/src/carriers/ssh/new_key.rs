//! Creates the SSH key pair of this machine if necessary, and reads public keys in the format of authorized_keys.

use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use kbo_core::ports::node::{NodeError, NodeErrorKind};
use kbo_core::secret::Secret;
use openssl::base64;
use openssl::pkey::PKey;

use super::fields::{Fields, string};
use super::key_file::KeyFile;
use super::known_hosts::{fingerprint, key_type};

const MAGIC: &[u8] = b"openssh-key-v1\0";

/// The public half of an SSH key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PublicKey {
    /// The key as a line of authorized_keys.
    pub line: String,
    /// `SHA256:` and the digest in Base64, as `ssh-keygen -l` shows it.
    pub fingerprint: String,
}

impl PublicKey {
    fn of(blob: &[u8], comment: &str) -> Self {
        let line = format!("{} {} {comment}", key_type(blob), base64::encode_block(blob));
        Self {
            line: line.trim_end().to_owned(),
            fingerprint: fingerprint(blob),
        }
    }
}

/// Creates an Ed25519 key pair: the private key at `path`, the public key beside it. Never overwrites a file.
///
/// # Errors
/// Fails if one of the files already exists, or if the directory is not writable.
pub fn make(path: &Path, comment: &str) -> Result<PublicKey, NodeError> {
    let failed = |what: &str, error: &dyn std::fmt::Display| {
        let text = format!("cannot create an SSH key at {}: {what}: {error}", path.display());
        NodeError::new(NodeErrorKind::Io, text)
    };
    let public_path = beside(path);
    if public_path.exists() {
        return Err(
            failed("there is a public key without its private key", &public_path.display())
                .hint("move it away, or choose another path"),
        );
    }
    if let Some(folder) = path.parent().filter(|folder| !folder.as_os_str().is_empty()) {
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(folder)
            .map_err(|error| failed("cannot create its directory", &error))?;
    }
    let pair = PKey::generate_ed25519().map_err(|error| failed("no randomness", &error))?;
    let public = pair.raw_public_key().map_err(|error| failed("openssl", &error))?;
    let secret = pair.raw_private_key().map_err(|error| failed("openssl", &error))?;
    let mut check = [0; 4];
    openssl::rand::rand_bytes(&mut check).map_err(|error| failed("no randomness", &error))?;
    let blob = [string(b"ssh-ed25519"), string(&public)].concat();
    let text = private_text(&blob, &secret, &public, check, comment);
    let public = PublicKey::of(&blob, comment);
    write(&public_path, 0o644, &format!("{}\n", public.line)).map_err(|error| failed("public key", &error))?;
    if let Err(error) = write(path, 0o600, text.expose()) {
        let _ = fs::remove_file(&public_path);
        return Err(failed("private key", &error));
    }
    Ok(public)
}

/// Reads the public key that belongs to the private key at `path`, from the private key or from the file beside it.
///
/// # Errors
/// Fails if there is no such key, or if its public key is in neither file.
pub fn public_half(path: &Path) -> Result<PublicKey, NodeError> {
    let key = KeyFile::read(path)?;
    let written = kbo_disk::regular::read_to_string(&beside(path), 1 << 16).ok();
    let words: Vec<&str> = written
        .as_deref()
        .map(|text| text.split_whitespace().collect())
        .unwrap_or_default();
    let comment = words.get(2..).unwrap_or_default().join(" ");
    if let Some(blob) = blob_of(key.text.expose()) {
        return Ok(PublicKey::of(&blob, &comment));
    }
    let beside = words.get(1).and_then(|word| base64::decode_block(word).ok());
    match beside.filter(|blob| words.first().is_some_and(|kind| **kind == key_type(blob))) {
        Some(blob) => Ok(PublicKey::of(&blob, &comment)),
        None => {
            let shown = super::quote::quote(&path.to_string_lossy());
            let text = format!("the public key of the SSH key {} is not available", path.display());
            Err(NodeError::new(NodeErrorKind::Refused, text).hint(format!(
                "create it beside the key: ssh-keygen -y -f {shown} > {shown}.pub"
            )))
        }
    }
}

/// Returns the public key in the SSH wire format. Also works if the private key is encrypted, or only in an ssh-agent.
pub(super) fn known_half(path: &Path) -> Option<Vec<u8>> {
    let text = kbo_disk::regular::read_to_string(path, 1 << 18).ok();
    let of_line = |text: &str| {
        let mut words = text.split_whitespace();
        let (kind, blob) = (words.next()?, base64::decode_block(words.next()?).ok()?);
        (kind == key_type(&blob)).then_some(blob)
    };
    let inside = text.as_deref().and_then(|text| blob_of(text).or_else(|| of_line(text)));
    inside.or_else(|| of_line(&kbo_disk::regular::read_to_string(&beside(path), 1 << 16).ok()?))
}

/// Extracts the public key from OpenSSH's private key format, which contains it unencrypted.
fn blob_of(text: &str) -> Option<Vec<u8>> {
    let body = text.split("-----BEGIN OPENSSH PRIVATE KEY-----").nth(1)?;
    let body = body.split("-----END").next()?;
    let body: String = body.split_whitespace().collect();
    let bytes = base64::decode_block(&body).ok()?;
    let mut fields = Fields(bytes.strip_prefix(MAGIC)?);
    // Cipher, key derivation and its options, followed by the number of keys.
    for _ in 0..3 {
        fields.string()?;
    }
    fields.u32()?;
    let blob = fields.string()?;
    (!key_type(blob).is_empty()).then(|| blob.to_vec())
}

/// Renders an unencrypted private key in OpenSSH's format (PROTOCOL.key).
fn private_text(blob: &[u8], secret: &[u8], public: &[u8], check: [u8; 4], comment: &str) -> Secret {
    let pair = string(&[secret, public].concat());
    let mut inner = [&check[..], &check, blob, &pair, &string(comment.as_bytes())].concat();
    for pad in 1u8.. {
        if inner.len().is_multiple_of(8) {
            break;
        }
        inner.push(pad);
    }
    let head = [
        MAGIC,
        &string(b"none"),
        &string(b"none"),
        &string(b""),
        &1u32.to_be_bytes(),
    ]
    .concat();
    let all = base64::encode_block(&[head, string(blob), string(&inner)].concat());
    let mut text = String::from("-----BEGIN OPENSSH PRIVATE KEY-----\n");
    let mut rest = all.as_str();
    while !rest.is_empty() {
        let (line, more) = rest.split_at(rest.len().min(70));
        text.push_str(line);
        text.push('\n');
        rest = more;
    }
    text.push_str("-----END OPENSSH PRIVATE KEY-----\n");
    Secret::new(text)
}

/// Creates a file and syncs it to disk. Fails if the file exists.
fn write(path: &Path, mode: u32, text: &str) -> io::Result<()> {
    let mut file = OpenOptions::new().write(true).create_new(true).mode(mode).open(path)?;
    let written = file.write_all(text.as_bytes()).and_then(|()| file.sync_all());
    if written
        .as_ref()
        .is_err_and(|error| error.kind() != ErrorKind::AlreadyExists)
    {
        let _ = fs::remove_file(path);
    }
    written
}

fn beside(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".pub");
    PathBuf::from(name)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_key_is_made_once_for_its_owner_alone_and_its_public_half_is_known_without_the_file_beside_it() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("ssh/id");
        let made = make(&path, "kbo@here").unwrap();
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!((mode(&path), mode(path.parent().unwrap())), (0o600, 0o700));
        assert_eq!(public_half(&path).unwrap(), made);
        let before = fs::read(&path).unwrap();
        assert!(make(&path, "again").is_err());
        fs::remove_file(beside(&path)).unwrap();
        assert!(make(&path, "again").is_err());
        assert_eq!(fs::read(&path).unwrap(), before);
        assert_eq!(public_half(&path).unwrap().fingerprint, made.fingerprint);
    }

    #[test]
    fn damaged_keys_have_no_public_half_and_do_no_harm() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("id");
        make(&path, "kbo").unwrap();
        let text = fs::read_to_string(&path).unwrap();
        for end in 0..text.len() {
            let _ = blob_of(&text[..end]);
        }
        assert!(blob_of("-----BEGIN RSA PRIVATE KEY-----").is_none());
    }
}
