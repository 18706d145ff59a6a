//! Where the files of a repository are: in a directory, or in a bucket.

pub(crate) mod append_only;
#[cfg_attr(not(feature = "s3"), path = "backend/no_bucket.rs")]
mod bucket;
mod directory;
pub(crate) mod remembered;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

pub use bucket::{Bucket, access_key};
pub use directory::Directory;
use kbo_core::config::repository::Repository as Settings;
use kbo_core::manifest::Sha256;
use kbo_core::run::report::Requests;

/// Limit for files that are read as a whole, in bytes. Packs may have 128 MiB, index files more.
const LONGEST: u64 = 1 << 30;

/// The kinds of files in a repository.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// The configuration. There is only one, and its name is empty.
    Config,
    /// A password's key file.
    Key,
    /// The lock of one running process, in `locks/`.
    Lock,
    /// A snapshot, which is a backup.
    Snapshot,
    /// A part of the index.
    Index,
    /// A pack of chunks and directories.
    Pack,
}

impl Kind {
    fn folder(self) -> &'static str {
        match self {
            Kind::Config => "",
            Kind::Key => "keys",
            Kind::Lock => "locks",
            Kind::Snapshot => "snapshots",
            Kind::Index => "index",
            Kind::Pack => "data",
        }
    }

    /// Where a file is, below the root of the repository.
    fn place(self, name: &str) -> String {
        match self {
            Kind::Config => "config".to_owned(),
            Kind::Pack => format!("data/{}/{name}", name.get(..2).unwrap_or("00")),
            _ => format!("{}/{name}", self.folder()),
        }
    }
}

/// A file in a listing.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Entry {
    /// Its name without the folder that holds it.
    pub name: String,
    /// Its size in bytes.
    pub size: u64,
    /// When it was last modified.
    pub modified: SystemTime,
    /// Changes with its content, even if size and time stay: a hash of its ctime, or of its `ETag`.
    pub version: u64,
}

impl Entry {
    pub(crate) fn new(name: String, size: u64, modified: SystemTime, version: &impl std::hash::Hash) -> Self {
        Self {
            name,
            size,
            modified,
            version: crate::catalog::cache::stamp(version),
        }
    }
}

/// Stores files by kind and name. Writes are atomic, and survive a power failure once [`Backend::write`] has returned.
pub trait Backend: Send + Sync {
    /// The folder or the address of the bucket, for people and for what has to know the disk.
    fn root(&self) -> &Path;

    /// The path of a file, for messages.
    fn path(&self, kind: Kind, name: &str) -> PathBuf {
        self.root().join(kind.place(name))
    }

    /// Lists all files of a kind.
    ///
    /// # Errors
    /// Fails if they cannot be listed.
    fn list(&self, kind: Kind) -> io::Result<Vec<Entry>>;

    /// Reads a whole file.
    ///
    /// # Errors
    /// Fails if it cannot be read.
    fn read(&self, kind: Kind, name: &str) -> io::Result<Vec<u8>>;

    /// Reads exactly this part of a file.
    ///
    /// # Errors
    /// Fails if it cannot be read or is too short.
    fn read_at(&self, kind: Kind, name: &str, at: u64, length: usize) -> io::Result<Vec<u8>>;

    /// The same for a reader that reads ahead by itself: nothing else is fetched.
    ///
    /// # Errors
    /// As for [`Backend::read_at`].
    fn read_only_at(&self, kind: Kind, name: &str, at: u64, length: usize) -> io::Result<Vec<u8>> {
        self.read_at(kind, name, at, length)
    }

    /// Writes a file.
    ///
    /// # Errors
    /// Fails if it cannot be written. It does not exist then.
    fn write(&self, kind: Kind, name: &str, bytes: &[u8]) -> io::Result<()>;

    /// Writes a pack, without a second copy of it in memory.
    ///
    /// # Errors
    /// As for [`Backend::write`].
    fn write_pack(&self, name: &str, bytes: Vec<u8>) -> io::Result<()> {
        self.write(Kind::Pack, name, &bytes)
    }

    /// Removes a file. Succeeds if there is none. Only a pack may come back after a power failure.
    ///
    /// # Errors
    /// Fails if it cannot be removed.
    fn remove(&self, kind: Kind, name: &str) -> io::Result<()>;

    /// Whether nothing but locks is removed there.
    fn is_append_only(&self) -> bool {
        false
    }

    /// Whether it is on a disk of this machine. Elsewhere every access costs time and money: packs are not listed, and directories
    /// are not read again, only to make sure that they are still there.
    fn is_near(&self) -> bool {
        true
    }

    /// What the server itself knows of a file, without sending it. `None` if there is no server.
    ///
    /// # Errors
    /// The file is not there, or the server does not answer.
    fn vouched(&self, _kind: Kind, _name: &str) -> io::Result<Option<RemoteChecksum>> {
        Ok(None)
    }

    /// Whether a server has said, when it last listed or vouched for a pack, that it is in an archive class and cannot be read.
    fn is_archived(&self, _pack: &str) -> bool {
        false
    }

    /// Removes unfinished files of dead writers. No other writer may be active.
    fn tidy(&self) {}

    /// The requests so far; `None` where they cost nothing.
    fn requests(&self) -> Option<Requests> {
        None
    }
}

/// What a server knows of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RemoteChecksum {
    /// Its size in bytes.
    pub size: u64,
    /// The checksum that the server compared with the content when it received it. Others than kbo may have sent none.
    pub sha256: Option<Sha256>,
}

/// The files of a configuration's repository. Nothing is touched yet.
pub(crate) fn of(settings: &Settings) -> Arc<dyn Backend> {
    match &settings.bucket {
        Some(bucket) => Arc::new(Bucket::new(bucket)),
        None => Arc::new(Directory::new(&settings.path)),
    }
}
