//! The archives of the fakes. Their encoding does not matter, as long as their hashes are correct.

use sha2::Digest;

use kbo_core::manifest::{DirRecord, FileList, Sha256, on_disk};
use kbo_core::ports::node::{NodeError, NodeErrorKind};

use super::state::{Files, Image};

/// Kafka's marker for a clean shutdown.
pub(super) const MARKER: &str = ".kafka_cleanshutdown";

/// The SHA-256 of `bytes`.
pub fn sha256(bytes: &[u8]) -> Sha256 {
    Sha256(sha2::Sha256::digest(bytes).into())
}

/// The content of an archive as pairs of path and content. Each byte is stored as one character.
pub(super) type Entries = Vec<(String, String)>;

/// A packed dataset.
pub(super) struct Packed {
    pub(super) bytes: Vec<u8>,
    pub(super) raw_size: u64,
    pub(super) dirs: Vec<DirRecord>,
    pub(super) dir_sizes: Vec<u64>,
    pub(super) entries: u64,
    /// Always empty, because these archives have no list.
    pub(super) list: FileList,
}

pub(super) fn pack(paths: &[String], images: &[Image]) -> Result<Packed, NodeError> {
    let mut entries: Vec<(String, Vec<u8>)> = vec![];
    let (mut dirs, mut dir_sizes) = (vec![], vec![]);
    for (index, (path, image)) in paths.iter().zip(images).enumerate() {
        let prefix = if images.len() == 1 {
            String::new()
        } else {
            format!("{index}/")
        };
        entries.extend(
            image
                .files
                .iter()
                .map(|(path, bytes)| (format!("{prefix}{path}"), bytes.clone())),
        );
        if image.clean {
            entries.push((
                format!("{prefix}{MARKER}"),
                br#"{"version":0,"brokerEpoch":7}"#.to_vec(),
            ));
        }
        dirs.push(DirRecord {
            name: None,
            path: path.clone(),
            prefix,
        });
        dir_sizes.push(image.files.values().map(|bytes| on_disk(bytes.len() as u64)).sum());
    }
    let text = |bytes: &[u8]| bytes.iter().copied().map(char::from).collect();
    let packed: Entries = entries
        .iter()
        .map(|(path, bytes)| (path.clone(), text(bytes)))
        .collect();
    let failed = |error: serde_json::Error| NodeError::new(NodeErrorKind::Io, error.to_string());
    Ok(Packed {
        bytes: serde_json::to_vec(&packed).map_err(failed)?,
        raw_size: entries.iter().map(|(_, bytes)| bytes.len() as u64).sum(),
        dirs,
        dir_sizes,
        entries: entries.len() as u64,
        list: FileList {
            size: 0,
            sha256: sha256(&[]),
        },
    })
}

/// Unpacks an archive whose hash has been verified.
pub(super) fn unpack(bytes: &[u8], dirs: &[DirRecord]) -> Result<Vec<Image>, NodeError> {
    let damaged = |message: String| NodeError::new(NodeErrorKind::Damaged, message);
    let entries: Entries = serde_json::from_slice(bytes).map_err(|error| damaged(format!("no archive: {error}")))?;
    let mut images: Vec<Image> = dirs.iter().map(|_| Image::default()).collect();
    for (path, content) in entries {
        let content: Vec<u8> = content.chars().filter_map(|one| u8::try_from(one).ok()).collect();
        let place = dirs.iter().position(|dir| path.starts_with(&dir.prefix));
        let Some(index) = place else {
            return Err(damaged(format!("{path} belongs to no directory")));
        };
        let inner = path[dirs[index].prefix.len()..].to_owned();
        if inner == MARKER {
            images[index].clean = true;
        } else {
            images[index].files.insert(inner, content);
        }
    }
    Ok(images)
}

/// Total size of all files in bytes.
pub(super) fn size_of(files: &Files) -> u64 {
    files.values().map(|bytes| bytes.len() as u64).sum()
}
