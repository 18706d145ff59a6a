//! Reads and writes the files in `certs.output`, which set.json describes.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;

use jiff::Timestamp;
use kbo_certs::Host;
use kbo_core::flaw::Invalid;
use kbo_core::manifest::Sha256;
use serde::{Deserialize, Serialize};
use sha2::Digest;
use zeroize::Zeroizing;

use crate::files::atomic::{self, Staged};

/// The content of files, by their relative paths.
pub(super) type Files = BTreeMap<String, Zeroizing<Vec<u8>>>;

/// The contents of set.json. It contains no secrets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SetManifest {
    /// Serial number of the certificate.
    pub(super) serial: String,
    /// SHA-256 of the certificate.
    pub(super) fingerprint: String,
    pub(super) not_before: Timestamp,
    pub(super) not_after: Timestamp,
    pub(super) names: Vec<String>,
    /// Whether the set was found by a name that its owner chose freely, as with certbot, so that it need not be a
    /// domain.
    #[serde(default)]
    pub(super) has_free_name: bool,
    /// Whether PKCS12 files use the legacy encryption for old Java versions.
    pub(super) legacy: bool,
    /// The hosts it was created for.
    pub(super) hosts: Vec<ManifestHost>,
    /// SHA-256 of each file, by its path within the directory.
    pub(super) files: BTreeMap<String, Sha256>,
}

/// A host that the set was created for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ManifestHost {
    pub(super) node: String,
    pub(super) host: String,
}

impl From<&Host> for ManifestHost {
    fn from(host: &Host) -> Self {
        Self {
            node: host.node.clone(),
            host: host.host.clone(),
        }
    }
}

/// Name of the file that describes a set.
pub(super) const NAME: &str = "set.json";

impl SetManifest {
    /// Whether both describe the same files. The hosts are ignored, since they depend on which nodes answered.
    pub(super) fn is_of(&self, other: &Self) -> bool {
        (&self.fingerprint, self.legacy, &self.files) == (&other.fingerprint, other.legacy, &other.files)
    }

    /// Reads set.json. `None` if it is missing or cannot be parsed.
    pub(super) fn read(folder: &Path) -> Option<Self> {
        serde_json::from_slice(&read_bounded(&folder.join(NAME)).ok()?).ok()
    }
}

/// Reads a file of at most 1 MiB, which is more than any store needs.
pub(super) fn read_bounded(path: &Path) -> io::Result<Zeroizing<Vec<u8>>> {
    const MOST: u64 = 1 << 20;
    // Opening or reading something other than a file could block forever.
    let nonblock = i32::try_from(rustix::fs::OFlags::NONBLOCK.bits()).map_err(io::Error::other)?;
    let file = File::options().read(true).custom_flags(nonblock).open(path)?;
    let length = file.metadata().and_then(|there| match there.is_file() {
        true => Ok(there.len().min(MOST)),
        false => Err(io::Error::other("it is not a regular file")),
    })?;
    // Reserves room for the whole file, because a growing buffer leaves copies of secrets in memory.
    let room = usize::try_from(length).map_err(io::Error::other)? + 32;
    let mut bytes = Zeroizing::new(Vec::with_capacity(room));
    file.take(MOST + 1).read_to_end(&mut bytes)?;
    match bytes.len() as u64 > MOST {
        true => Err(io::Error::other("it is larger than 1 MiB")),
        false => Ok(bytes),
    }
}

pub(super) fn digest(bytes: &[u8]) -> Sha256 {
    Sha256(sha2::Sha256::digest(bytes).into())
}

/// Writes the files of a set, readable by their owner only. All are written to temporary files first and then
/// renamed. set.json comes last and marks the set as complete. Files of the previous set that are not in the new one
/// are removed, since they contain keys.
pub(super) fn put(folder: &Path, files: &Files, set: &SetManifest, before: Option<&SetManifest>) -> io::Result<()> {
    let named = |path: &Path, error: io::Error| io::Error::new(error.kind(), format!("{}: {error}", path.display()));
    let mut document = serde_json::to_vec_pretty(set)?;
    document.push(b'\n');
    let mut staged = vec![];
    let bytes = files.iter().map(|(path, bytes)| (path.as_str(), bytes.as_slice()));
    for (path, bytes) in bytes.chain([(NAME, document.as_slice())]) {
        let path = folder.join(path);
        let above = path.parent().unwrap_or(folder);
        atomic::make_folder(above, 0o700, None)?;
        if path.is_dir() {
            return Err(named(&path, io::Error::from(io::ErrorKind::IsADirectory)));
        }
        staged.push((Staged::write(&path, bytes, 0o600)?, path));
    }
    for (file, path) in staged {
        file.replace().map_err(|error| named(&path, error))?;
    }
    let old = before.into_iter().flat_map(|before| before.files.keys());
    for path in old.filter(|path| !set.files.contains_key(*path) && is_ours(path)) {
        let path = folder.join(path);
        match fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(named(&path, error)),
            _ => {}
        }
        // The directory of a node is removed with its last file.
        if let Some(above) = path.parent().filter(|above| *above != folder) {
            let _ = fs::remove_dir(above);
        }
    }
    Ok(())
}

/// Whether a path in set.json is one that kbo writes: a store, or one in the directory of a node.
fn is_ours(path: &str) -> bool {
    let parts: Vec<&str> = path.split('/').collect();
    let is_store = |name: &str| name.starts_with("keystore.") || name.starts_with("truststore.");
    matches!(&parts[..], [name] | [_, name] if is_store(name))
        && !parts.iter().any(|part| matches!(*part, "" | "." | ".."))
}

/// Whether only the owner has any access to a file.
pub(super) fn is_for_owner_alone(path: &Path) -> bool {
    fs::symlink_metadata(path).is_ok_and(|there| there.is_file() && there.mode() & 0o077 == 0)
}

/// Checks that the directory is safe for the set: whoever can write there chooses the keys of all nodes.
pub(super) fn usable(folder: &Path) -> Result<(), Invalid> {
    let Ok(there) = fs::metadata(folder) else { return Ok(()) };
    let refuse = |why: &str| Err(format!("{} {why}", folder.display()).into());
    if !there.is_dir() {
        return refuse("is not a directory");
    }
    if there.mode() & 0o002 != 0 {
        return refuse("is writable by everybody: run chmod o-w on it, or use another directory for certs.output");
    }
    Ok(())
}
