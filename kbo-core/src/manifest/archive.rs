//! Archives in the manifest, and the entries of an archive's file list.

use std::collections::BTreeMap;
use std::fmt;

use jiff::Timestamp;
use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};

use super::{DirRecord, Sha256};
use crate::ids::NodeName;
use crate::inventory::Dataset;

/// One archive: one dataset of one node as `.tar.zst`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(from = "RawArchiveRecord")]
pub struct ArchiveRecord {
    /// File name in the backup's folder.
    pub name: String,
    /// Node that it belongs to.
    pub node: NodeName,
    /// Dataset that it holds.
    pub dataset: Dataset,
    /// Size of the archive file in bytes.
    pub size: u64,
    /// SHA-256 of the archive file, or of what `hashed` names.
    pub sha256: Sha256,
    /// What `sha256` is the hash of.
    #[serde(skip_serializing_if = "Hashed::is_bytes")]
    pub hashed: Hashed,
    /// Total size of the archived files in bytes.
    pub raw_size: u64,
    /// The archived directories. A single one is at the root of the archive, several are in folders `0/`, `1/` …
    pub dirs: Vec<DirRecord>,
    /// Disk space in bytes that each directory needs, see [`on_disk`].
    pub dir_sizes: Vec<u64>,
    /// Number of files, directories and links.
    pub entries: u64,
    /// Position of the file list in the archive; `None` in manifests of format 1, which contain the list themselves.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub list: Option<FileList>,
}

/// What the SHA-256 of an archive is computed from.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Hashed {
    /// The bytes of the archive file, as by `sha256sum`.
    #[default]
    Bytes,
    /// Its entries and the SHA-256 of its chunks, so that a node hashes each byte only once. Such an archive exists only in a repository,
    /// which checks it whenever it is read, and fails the stream before its end.
    Chunks,
}

impl Hashed {
    /// Whether it is [`Hashed::Bytes`].
    pub fn is_bytes(&self) -> bool {
        *self == Self::Bytes
    }
}

/// The file list of an archive. It is the tail of the archive file: one [`FileRecord`] as JSON on each line, in archive
/// order, compressed with zstd.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileList {
    /// Compressed size: the list occupies this many bytes at the end of the archive file.
    pub size: u64,
    /// SHA-256 of the compressed list.
    pub sha256: Sha256,
}

/// One entry of an archive: a file, directory or symbolic link.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileRecord {
    /// Path in the archive; empty for the root of an archive with a single directory.
    pub path: String,
    /// File, directory or symbolic link.
    #[serde(flatten)]
    pub kind: FileKind,
    /// Permission bits (`0o7777`).
    pub mode: u32,
    /// Numeric user id.
    pub uid: u32,
    /// Numeric group id.
    pub gid: u32,
    /// Modification time.
    pub mtime: Timestamp,
}

/// Type of an entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "lowercase")]
pub enum FileKind {
    /// A regular file, with what is needed to verify its content.
    File {
        /// Size in bytes.
        size: u64,
        /// SHA-256 of the content. `None` for a segment of several chunks in an archive of [`Hashed::Chunks`]: each chunk has one.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        sha256: Option<Sha256>,
    },
    /// A directory. Its entries have records of their own.
    Dir,
    /// A symbolic link with a target inside the directory.
    Symlink {
        /// The target, verbatim.
        target: String,
    },
}

impl ArchiveRecord {
    /// The most that its tar can take, if it is what it says. An entry has headers with two paths at most.
    pub fn unpacked_size(&self) -> u64 {
        let overhead = self.entries.saturating_add(1).saturating_mul(10 << 10);
        self.raw_size.saturating_add(overhead)
    }

    /// File name of an archive: `<node>.<dataset>.tar.zst`.
    pub fn file_name(node: &NodeName, dataset: Dataset) -> String {
        format!("{node}.{dataset}.tar.zst")
    }

    /// The SHA-256 that whoever reads the archive's bytes has to find. `None` if its store checks it instead: see [`Hashed::Chunks`].
    pub fn sha256_of_bytes(&self) -> Option<Sha256> {
        self.hashed.is_bytes().then_some(self.sha256)
    }
}

/// Disk space for a file of `size` bytes: rounded up to whole blocks of 4 KiB.
pub fn on_disk(size: u64) -> u64 {
    const BLOCK: u64 = 4096;
    size.next_multiple_of(BLOCK)
}

/// An [`ArchiveRecord`] as serialised, in format 1 or 2.
#[derive(Deserialize)]
struct RawArchiveRecord {
    name: String,
    node: NodeName,
    dataset: Dataset,
    size: u64,
    sha256: Sha256,
    #[serde(default)]
    hashed: Hashed,
    raw_size: u64,
    dirs: Vec<DirRecord>,
    #[serde(default)]
    dir_sizes: Vec<u64>,
    #[serde(default)]
    entries: u64,
    list: Option<FileList>,
    /// Only in format 1: every entry.
    files: Option<Summed>,
}

impl From<RawArchiveRecord> for ArchiveRecord {
    fn from(document: RawArchiveRecord) -> Self {
        let (entries, dir_sizes) = match &document.files {
            None => (document.entries, document.dir_sizes),
            Some(files) => (
                files.entries,
                document.dirs.iter().map(|dir| files.below(&dir.prefix)).collect(),
            ),
        };
        Self {
            name: document.name,
            node: document.node,
            dataset: document.dataset,
            size: document.size,
            sha256: document.sha256,
            hashed: document.hashed,
            raw_size: document.raw_size,
            dirs: document.dirs,
            dir_sizes,
            entries,
            list: document.list,
        }
    }
}

/// Totals of a file list in format 1. They are computed while reading, since the list may have a million entries.
#[derive(Default)]
struct Summed {
    entries: u64,
    on_disk: u64,
    /// Bytes by number of the folder, in an archive of several directories.
    by_number: BTreeMap<u16, u64>,
}

impl Summed {
    fn below(&self, prefix: &str) -> u64 {
        match prefix.trim_end_matches('/') {
            "" => self.on_disk,
            number => number
                .parse()
                .ok()
                .and_then(|number: u16| self.by_number.get(&number).copied())
                .unwrap_or_default(),
        }
    }
}

impl<'de> Deserialize<'de> for Summed {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        /// The fields of an entry that matter for the totals.
        #[derive(Deserialize)]
        struct Entry {
            path: String,
            #[serde(default)]
            size: u64,
        }

        struct Entries;

        impl<'de> Visitor<'de> for Entries {
            type Value = Summed;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a list of files")
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut entries: A) -> Result<Summed, A::Error> {
                let mut summed = Summed::default();
                while let Some(Entry { path, size }) = entries.next_element()? {
                    let size = on_disk(size.min(u64::MAX >> 1));
                    summed.entries += 1;
                    summed.on_disk = summed.on_disk.saturating_add(size);
                    if let Some(number) = path.split('/').next().and_then(|folder| folder.parse().ok()) {
                        let sum = summed.by_number.entry(number).or_default();
                        *sum = sum.saturating_add(size);
                    }
                }
                Ok(summed)
            }
        }

        deserializer.deserialize_seq(Entries)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(dirs: &str, rest: &str) -> ArchiveRecord {
        let sha256 = "0".repeat(64);
        let text = format!(
            r#"{{"name": "b1.data.tar.zst", "node": "b1", "dataset": "data", "size": 9, "sha256": "{sha256}", "raw_size": 5,
                "dirs": {dirs}, {rest}}}"#
        );
        serde_json::from_str(&text).unwrap()
    }

    const FILES: &str = r#""files": [
        {"path": "0", "type": "dir", "mode": 493, "uid": 0, "gid": 0, "mtime": "2026-11-22T03:00:00Z"},
        {"path": "0/a", "type": "file", "size": 4097, "sha256": "-", "mode": 420, "uid": 0, "gid": 0, "mtime": "2026-11-22T03:00:00Z"},
        {"path": "1", "type": "dir", "mode": 493, "uid": 0, "gid": 0, "mtime": "2026-11-22T03:00:00Z"},
        {"path": "1/b", "type": "file", "size": 1, "sha256": "-", "mode": 420, "uid": 0, "gid": 0, "mtime": "2026-11-22T03:00:00Z"}]"#;

    #[test]
    fn the_lists_of_format_1_are_summed_up_by_directory() {
        let two = r#"[{"path": "/a", "prefix": "0/"}, {"path": "/b", "prefix": "1/"}]"#;
        let record = read(two, FILES);
        assert_eq!((record.entries, record.list), (4, None));
        assert_eq!(record.dir_sizes, [8192, 4096]);
        let one = read(r#"[{"path": "/a", "prefix": ""}]"#, FILES);
        assert_eq!(one.dir_sizes, [12288]);
    }

    #[test]
    fn what_was_read_in_either_format_is_the_same_after_it_was_written() {
        let sha256 = "1".repeat(64);
        let list = format!(r#""dir_sizes": [4096], "entries": 2, "list": {{"size": 7, "sha256": "{sha256}"}}"#);
        for rest in [FILES, &list] {
            let record = read(r#"[{"path": "/a", "prefix": ""}]"#, rest);
            let written = serde_json::to_string(&record).unwrap();
            assert_eq!(serde_json::from_str::<ArchiveRecord>(&written).unwrap(), record);
        }
    }
}
