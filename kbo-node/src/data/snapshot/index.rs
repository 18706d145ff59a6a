//! The index of a snapshot: its entries and where their data are. It is written last: a snapshot without an index does
//! not exist.
//!
//! Format: JSON lines, first the head, then the entries sorted by path.

use std::fs::{File, Metadata};
use std::io::{BufRead, BufReader, BufWriter, Lines, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};

use jiff::Timestamp;
use kbo_core::ids::RunId;
use kbo_core::inventory::Dataset;
use kbo_core::text::counted;
use kbo_disk::error::{At, Error};
use kbo_disk::tree::optional;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::sorter::Sorter;

const FORMAT: u32 = 1;

/// The first line of the index: a snapshot of one directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Head {
    pub(crate) format: u32,
    pub(crate) run: RunId,
    pub(crate) dataset: Dataset,
    /// The path of the directory as configured.
    pub(crate) label: String,
    /// Number of entry lines that follow.
    pub(crate) entries: usize,
}

/// A file, directory or symbolic link at the time of the snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Entry {
    /// Path relative to the directory; empty for the directory itself.
    pub(crate) path: String,
    pub(crate) mode: u32,
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    pub(crate) mtime: Timestamp,
    /// Of the live file, also if it was copied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) inode: Option<Inode>,
    #[serde(flatten)]
    pub(crate) kind: Kind,
}

/// The number of an inode, and its birth in nanoseconds since 1970. Numbers are used again, but no program can set a birth time.
/// The device is left out, because its number may change with every mount.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Inode(u64, u64);

impl Inode {
    /// `None` without a birth time, or with one in whole seconds, which two files of the same number could share.
    pub(crate) fn of(meta: &Metadata) -> Option<Self> {
        let born = meta.created().ok()?.duration_since(std::time::UNIX_EPOCH).ok()?;
        (born.subsec_nanos() > 0).then_some(Self(meta.ino(), born.as_nanos().try_into().ok()?))
    }
}

/// The type of an entry, and where its data are.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "lowercase")]
pub(crate) enum Kind {
    Dir,
    Symlink {
        target: String,
    },
    /// A file: the linked part, if any, followed by the copied part, if any.
    File {
        #[serde(default, skip_serializing_if = "Option::is_none")]
        link: Option<LinkPart>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pack: Option<PackPart>,
        /// Whether the file contains record batches.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        records: bool,
    },
}

/// The part of a file that is a link to the live file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LinkPart {
    /// Name of the link in the snapshot's `links` folder.
    pub(crate) name: String,
    pub(crate) dev: u64,
    pub(crate) ino: u64,
    /// Length of the part that belongs to the snapshot.
    pub(crate) len: u64,
    pub(crate) check: Check,
}

impl LinkPart {
    pub(super) fn new(name: String, meta: &Metadata, len: u64, check: Check) -> Self {
        Self {
            name,
            dev: meta.dev(),
            ino: meta.ino(),
            len,
            check,
        }
    }
}

/// How to check that a linked part has not changed since.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Check {
    /// No check needed: it is a clone that nothing else refers to.
    Private,
    /// The length and the modification time must be unchanged.
    Unmodified { mtime: Timestamp },
    /// The header of the last batch below the recorded length must be unchanged. `at` is its position; the header is in
    /// hexadecimal.
    Tail { at: u64, header: String },
}

/// The part of a file that was copied into a pack.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PackPart {
    /// File name of the pack.
    pub(crate) name: String,
    pub(crate) at: u64,
    pub(crate) len: u64,
    /// Zeros that follow, and are not in the pack: the unused part of a preallocated index.
    #[serde(default)]
    pub(crate) zeros: u64,
}

impl Entry {
    /// Size of the file in bytes.
    pub(crate) fn len(&self) -> u64 {
        match &self.kind {
            Kind::File { link, pack, .. } => {
                link.as_ref().map_or(0, |link| link.len) + pack.as_ref().map_or(0, |pack| pack.len + pack.zeros)
            }
            Kind::Dir | Kind::Symlink { .. } => 0,
        }
    }
}

/// The paths of a snapshot's parts.
#[derive(Debug, Clone)]
pub(crate) struct Layout {
    pub(crate) folder: PathBuf,
}

impl Layout {
    pub(crate) fn new(work: &Path) -> Self {
        Self {
            folder: work.join("snapshot"),
        }
    }

    /// Creates the empty folders, in place of an earlier snapshot.
    pub(super) fn create(work: &Path) -> Result<Self, Error> {
        let layout = Self::new(work);
        optional(std::fs::remove_dir_all(&layout.folder)).at("remove", &layout.folder)?;
        crate::data::work::create_all(&layout.links()).map(|()| layout)
    }

    /// Keeps a complete snapshot until its successor is complete, because the run's journal may count on it.
    pub(super) fn set_aside(&self) -> Result<(), Error> {
        if !self.index().exists() {
            return Ok(());
        }
        self.drop_earlier();
        std::fs::rename(&self.folder, self.earlier()).at("rename", &self.folder)
    }

    /// If this fails, the earlier snapshot goes with the work folder.
    pub(super) fn drop_earlier(&self) {
        std::fs::remove_dir_all(self.earlier()).ok();
    }

    /// Puts the earlier snapshot back, if there is one. The copies of a failed one may have filled the disk that Kafka starts on.
    pub(super) fn give_up(&self) {
        std::fs::remove_dir_all(&self.folder).ok();
        std::fs::rename(self.earlier(), &self.folder).ok();
    }

    fn earlier(&self) -> PathBuf {
        self.folder.with_extension("earlier")
    }

    pub(crate) fn links(&self) -> PathBuf {
        self.folder.join("links")
    }

    /// An empty file that asks the archive to seal the segments.
    pub(crate) fn seals(&self) -> PathBuf {
        self.folder.join("seals")
    }

    /// An empty file that says that an archive has been made of the snapshot.
    pub(super) fn archived(&self) -> PathBuf {
        self.folder.join("archived")
    }

    pub(crate) fn index(&self) -> PathBuf {
        self.folder.join("index.jsonl")
    }
}

/// Writes and syncs the index. From then on the snapshot exists.
pub(super) fn write(layout: &Layout, run: &RunId, dataset: Dataset, label: &str, entries: Sorter) -> Result<(), Error> {
    let path = layout.index();
    let temporary = layout.folder.join("index.tmp");
    let head = Head {
        format: FORMAT,
        run: run.clone(),
        dataset,
        label: label.to_owned(),
        entries: entries.count,
    };
    let lines = |file: &mut File| {
        let mut out = BufWriter::with_capacity(1 << 18, file);
        serde_json::to_writer(&mut out, &head)?;
        entries.for_each(|entry| {
            out.write_all(b"\n")?;
            Ok(serde_json::to_writer(&mut out, &entry)?)
        })?;
        out.flush()
    };
    kbo_disk::atomic::write(&path, &temporary, 0o666, lines).at("write", &path)?;
    crate::data::work::sync_dir(&layout.folder)
}

/// Reads the index of a snapshot. Entries are read one by one, since there may be a million.
///
/// # Errors
/// [`Error::State`] if there is no snapshot, [`Error::Damaged`] if the index is damaged.
pub(crate) fn read(layout: &Layout) -> Result<(Head, Entries), Error> {
    let path = layout.index();
    let file = match kbo_disk::regular::open(&path) {
        Ok(file) => file,
        Err(error) if kbo_disk::tree::is_gone(&error) => {
            return Err(Error::state(format!(
                "there is no snapshot in {}",
                layout.folder.display()
            )));
        }
        Err(error) => return Err(error).at("open", &path),
    };
    let owner = file.metadata().at("access", &path)?.uid();
    let mut entries = Entries {
        is_foreign: !crate::data::work::is_trusted(owner),
        lines: BufReader::with_capacity(1 << 18, file).lines(),
        path,
        left: 0,
    };
    let head: Head = match entries.line()? {
        Some(head) => head,
        None => return Err(entries.damaged("it is empty")),
    };
    if head.format != FORMAT {
        let why = format!(
            "format {} is not supported: this version of kbo reads format {FORMAT}",
            head.format
        );
        return Err(entries.damaged(&why));
    }
    entries.left = head.entries;
    Ok((head, entries))
}

/// The entries of an index, in order.
pub(crate) struct Entries {
    path: PathBuf,
    lines: Lines<BufReader<File>>,
    left: usize,
    /// Whether a start has given the index to another user, who may have changed it.
    is_foreign: bool,
}

impl Entries {
    fn line<T: DeserializeOwned>(&mut self) -> Result<Option<T>, Error> {
        let Some(line) = self.lines.next().transpose().at("read", &self.path)? else {
            return Ok(None);
        };
        let read = serde_json::from_str(&line);
        read.map(Some).map_err(|error| self.damaged(&error.to_string()))
    }

    /// Keeps an entry from leading out of its folders, and from giving another user's file the rights of its owner.
    fn confined(&self, mut entry: Entry) -> Result<Entry, Error> {
        let mut is_inside = Path::new(&entry.path)
            .components()
            .all(|part| matches!(part, Component::Normal(_)));
        if let Kind::File { link, pack, .. } = &entry.kind {
            let mut names = link
                .iter()
                .map(|link| &link.name)
                .chain(pack.iter().map(|pack| &pack.name));
            is_inside &= names.all(|name| !name.contains('/'));
            if self.is_foreign {
                entry.mode &= !0o6000;
            }
        }
        if is_inside {
            Ok(entry)
        } else {
            Err(self.damaged(&format!("{:?} leads out of the snapshot", entry.path)))
        }
    }

    fn damaged(&self, why: &str) -> Error {
        Error::Damaged(format!(
            "the snapshot's index {} is damaged: {why}",
            self.path.display()
        ))
    }
}

impl Iterator for Entries {
    type Item = Result<Entry, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        match (self.line(), self.left) {
            (Ok(None), 0) => None,
            (Ok(None), left) => {
                self.left = 0;
                let entries = counted(left, "entry is|entries are");
                Some(Err(self.damaged(&format!("{entries} missing"))))
            }
            (Ok(Some(_)), 0) => Some(Err(self.damaged("it has too many entries"))),
            (entry, left) => {
                self.left = left - 1;
                entry.transpose().map(|entry| self.confined(entry?))
            }
        }
    }
}
