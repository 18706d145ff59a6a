//! The port to the store that holds the backups.

use async_trait::async_trait;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::backups::health::{Health, Verdict};
use crate::flaw::Defect;
use crate::ids::{BackupId, BackupName, ClusterName};
use crate::inventory::Dataset;
use crate::manifest::{BackupKind, FileRecord, Manifest, Sha256};
#[cfg(doc)]
use crate::ports::control::Control;
pub use crate::ports::control::{LockOwner, StoreLock};
use crate::ports::data::reuse::Selection;
use crate::ports::stream::{ByteSink, ByteSource, StreamError};
use crate::ports::whole::{self, Depth, ExportSink, VerifyProgress, VerifyReport};
use crate::text::human;

/// A store of backups.
///
/// # Contract
///
/// Every implementation passes `kbo_testing::conformance::store`.
///
/// - **Commit.** A backup exists once its manifest is durable. The manifest is written last. Until then no listing
///   shows the backup, and `sweep` may remove it.
/// - **Live runs are recognised.** `sweep` leaves backups that a live run is writing.
/// - **Durability.** When `commit` returns, the backup survives a power failure.
/// - **One run at a time.** The caller of `begin`, `pin`, `unpin`, `remove` or `sweep` holds the cluster's lock
///   ([`Control::lock`]).
#[async_trait]
pub trait BackupStore: Send + Sync {
    /// Free and total bytes where the backups are; `None` for a store without a limit, such as a bucket.
    async fn space(&self) -> Result<Option<Space>, StoreError>;

    /// Begins a backup.
    ///
    /// # Errors
    /// [`StoreError::Taken`] if a backup with this id exists, of any cluster or kind.
    async fn begin(&self, id: &BackupId, kind: BackupKind) -> Result<Box<dyn BackupWriter>, StoreError>;

    /// All committed backups, oldest first. If a manifest cannot be read, the backup is listed with the reason.
    async fn list(&self) -> Result<Vec<Listed>, StoreError>;

    /// The same with [abridged](Manifest::abridged) manifests, which stays quick with thousands of backups. A store may answer from a
    /// cache for files that have not changed.
    async fn overview(&self) -> Result<Vec<Listed>, StoreError> {
        Ok(self.list().await?.into_iter().map(Listed::abridged).collect())
    }

    /// Reads the manifest of a committed backup.
    async fn manifest(&self, id: &BackupId) -> Result<Manifest, StoreError>;

    /// Opens an archive of a committed backup for reading.
    async fn open(&self, id: &BackupId, archive: &str) -> Result<Box<dyn ByteSource>, StoreError>;

    /// Opens an archive for a node to stage. A store that keeps archives in chunks sends these as they are stored,
    /// which is less than the archive, and the node puts them together.
    async fn open_for_node(&self, id: &BackupId, archive: &str) -> Result<Box<dyn ByteSource>, StoreError> {
        self.open(id, archive).await
    }

    /// Opens a part of an archive; `None` if the store can only send all of it.
    async fn open_selection(
        &self,
        _id: &BackupId,
        _archive: &str,
        _selection: Selection,
    ) -> Result<Option<Box<dyn ByteSource>>, StoreError> {
        Ok(None)
    }

    /// The entries of an archive, without reading it; `None` if the store cannot tell them.
    async fn archive_files(&self, _id: &BackupId, _archive: &str) -> Result<Option<Vec<FileRecord>>, StoreError> {
        Ok(None)
    }

    /// Pins a backup, or replaces its pin with one that has a reason or a name. Returns whether it was not pinned before.
    async fn pin(&self, id: &BackupId, pin: &Pin) -> Result<bool, StoreError>;

    /// Unpins a backup. Returns whether it was pinned.
    async fn unpin(&self, id: &BackupId) -> Result<bool, StoreError>;

    /// Deletes a committed backup. The deletion has two steps, so that a crash in between does not bring the backup
    /// back. Once begun, no listing shows it, and `sweep` completes the deletion.
    ///
    /// # Errors
    /// [`StoreError::Format`] if it is pinned, [`StoreError::InUse`] while another process reads it.
    async fn remove(&self, id: &BackupId) -> Result<(), StoreError>;

    /// Removes the unfinished backups of dead runs, and returns their ids.
    async fn sweep(&self) -> Result<Vec<BackupId>, StoreError>;

    /// Reads a committed backup back to its last byte. No removal takes it away meanwhile. Dropping the future ends it.
    ///
    /// # Errors
    /// The backup is not there, or its manifest cannot be used; [`StoreError::Unsupported`] for a depth that the store cannot reach. Damage
    /// of anything else is in the report.
    async fn verify(&self, id: &BackupId, depth: Depth, progress: &VerifyProgress) -> Result<VerifyReport, StoreError> {
        whole::verify(self, id, depth, progress).await
    }

    /// Exports all files of a committed backup to a file or another store. Every byte is checked against the manifest.
    ///
    /// # Errors
    /// The backup is not there or damaged, or cannot be taken. What was handed out so far is of no use then.
    async fn export(&self, id: &BackupId, to: &mut dyn ExportSink) -> Result<Manifest, StoreError> {
        whole::export(self, id, to).await
    }

    /// Records what a check has found in a backup, for all later listings ([`Listed::health`]). This needs no lock of the cluster. By
    /// default nothing is recorded.
    ///
    /// # Errors
    /// The backup is not there, or its record cannot be written.
    async fn note(&self, _id: &BackupId, _verdict: &Verdict) -> Result<(), StoreError> {
        Ok(())
    }

    /// If this store combines several: the one that has the copies in `place`.
    fn part(&self, _place: Place) -> Option<&dyn BackupStore> {
        None
    }
}

/// Space of a filesystem, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Space {
    /// Bytes available to the current user.
    pub free: u64,
    /// Size of the filesystem.
    pub size: u64,
}

/// A backup in a listing.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Listed {
    /// The id, which is known even if the manifest cannot be read.
    pub id: BackupId,
    /// Its kind, according to its folder.
    pub kind: BackupKind,
    /// Whether it is pinned, so that no rotation deletes it.
    pub pinned: bool,
    /// Reason and origin of the pin, if recorded.
    pub pin: Option<Pin>,
    /// Its manifest, or the reason why it cannot be read.
    pub manifest: Result<Manifest, Defect>,
    /// Why it cannot be restored: by the names and sizes of the archives, or by its `health`. This does not replace a verification.
    pub missing: Option<String>,
    /// Which store has it, if the central machine has several.
    #[serde(default)]
    pub place: Place,
    /// What checks have found wrong with this copy.
    #[serde(default)]
    pub health: Health,
    /// If the other store has a worse copy of it: that store, and what is wrong there.
    #[serde(default)]
    pub worse_copy: Option<(Place, String)>,
}

/// Which store of the central machine holds a backup.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Place {
    /// The store of archives.
    #[default]
    Store,
    /// The repository. `added` is what the backup added to it, in bytes, where that is known.
    Repository {
        /// Bytes that were not there before.
        added: Option<u64>,
    },
    /// Both: it was copied.
    Both {
        /// Bytes that it added to the repository, if known.
        added: Option<u64>,
    },
}

impl Place {
    /// For each of the two stores, whether a place includes it.
    pub(crate) const STORES: [fn(Place) -> bool; 2] = [
        |place| !matches!(place, Place::Repository { .. }),
        |place| place != Place::Store,
    ];

    /// Its name in messages.
    pub fn as_str(self) -> &'static str {
        match self {
            Place::Store => "store",
            Place::Repository { .. } => "repository",
            Place::Both { .. } => "store, repository",
        }
    }
}

impl Listed {
    /// The name in its pin.
    pub fn name(&self) -> Option<&BackupName> {
        self.pin.as_ref()?.name.as_ref()
    }

    /// What is wrong with the copy; `None` if nothing is known. Flaws of the source data are in the manifest instead.
    pub fn damage(&self) -> Option<String> {
        let of_files = self
            .manifest
            .as_ref()
            .err()
            .map(|why| &why.0)
            .or(self.missing.as_ref())
            .cloned();
        of_files.or_else(|| self.health.faults().first().map(ToString::to_string))
    }

    /// Bytes that it takes: those of its archives, or what it has added to a repository.
    pub fn stored_bytes(&self) -> Option<u64> {
        match self.place {
            Place::Repository { added } | Place::Both { added } => added,
            Place::Store => Some(self.manifest.as_ref().ok()?.stored_bytes()),
        }
    }

    /// Stored bytes per raw byte of a dataset; `None` if the backup lacks it, or the sizes are unknown.
    pub fn ratio(&self, dataset: Dataset) -> Option<f64> {
        let manifest = self.manifest.as_ref().ok()?;
        let of_dataset = manifest.ratio(dataset)?;
        match self.place {
            Place::Store => Some(of_dataset),
            Place::Repository { added } | Place::Both { added } => {
                #[expect(clippy::cast_precision_loss, reason = "an estimate")]
                let ratio = added? as f64 / manifest.raw_bytes().max(1) as f64;
                Some(ratio)
            }
        }
    }
}

/// Why and when a backup was pinned.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pin {
    /// Reason given by the operator.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Time of the pin.
    pub since: Timestamp,
    /// User who pinned it, if known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
    /// The name that it gives the backup. Of several pins of a cluster with one name, the latest counts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<BackupName>,
}

/// A backup being written.
#[async_trait]
pub trait BackupWriter: Send + Sync {
    /// Creates an archive file. Several can be written at the same time.
    async fn create(&self, archive: &str) -> Result<Box<dyn ArchiveWriter>, StoreError>;

    /// Commits the backup: writes SHA256SUMS, then the manifest, and makes both durable.
    async fn commit(&self, manifest: &Manifest) -> Result<(), StoreError>;

    /// Removes everything written so far. After a commit that failed halfway, the manifest goes first.
    async fn abandon(&self) -> Result<(), StoreError>;
}

/// An archive file being written.
#[async_trait]
pub trait ArchiveWriter: ByteSink {
    /// Makes the file durable and returns its size and checksum.
    async fn finish(self: Box<Self>) -> Result<Stored, StoreError>;
}

/// An archive file as received by the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stored {
    /// Size in bytes.
    pub size: u64,
    /// SHA-256 of the content.
    pub sha256: Sha256,
}

/// An error of the store.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// Another live process holds the lock.
    #[error("another run holds the lock of cluster {cluster}: {}", owner.described())]
    Locked {
        /// Cluster that is locked.
        cluster: ClusterName,
        /// Process that holds the lock.
        owner: Box<LockOwner>,
    },
    /// The lock is held by a process of a run that has ended. It waits for the disk and cannot be killed before the
    /// disk answers.
    #[error("the lock of cluster {cluster} is still held by process {pid} of a run that has ended ({} since {}): it waits for the store's disk and ends as soon as the disk answers; check the disk (findmnt, dmesg, fsfreeze --unfreeze)", owner.purpose, owner.since)]
    Waits {
        /// Cluster that is locked.
        cluster: ClusterName,
        /// Owner of the lock before the run ended.
        owner: Box<LockOwner>,
        /// Pid of the remaining process.
        pid: u32,
    },
    /// Others work on the repository, and keep this process out or have to be done first.
    #[error("the repository {path} is locked{} by {by} since {since}", if *exclusive { " exclusively" } else { "" })]
    RepositoryLocked {
        /// Where the repository is.
        path: String,
        /// Whether the lock excludes all others.
        exclusive: bool,
        /// Their program, process and machine.
        by: String,
        /// When they last confirmed the lock.
        since: Timestamp,
    },
    /// The store's disk hangs. The process that used it was abandoned, together with all operations in progress.
    #[error("the disk of the store {store} hangs: no answer within {seconds} s to: {action}")]
    Unresponsive {
        /// Path of the store.
        store: String,
        /// The operation that got no answer.
        action: String,
        /// Timeout in seconds.
        seconds: u64,
    },
    /// The store has no such backup.
    #[error("there is no backup {0} in the store")]
    NoSuchBackup(BackupId),
    /// Another process, such as an export or a verification, reads the backup.
    #[error("backup {0} is being read by another process")]
    InUse(BackupId),
    /// A run or backup with this id exists. Ids are seconds, so the next one is probably free.
    #[error("{0} already exists")]
    Taken(String),
    /// The store is of a later format, or cannot do what it is asked.
    #[error("{path}: {why}")]
    Unsupported {
        /// Path of the file.
        path: String,
        /// Its format, and what to do.
        why: String,
    },
    /// The file is damaged, or the directory is not a store.
    #[error("{path}: {why}")]
    Format {
        /// Path of the file.
        path: String,
        /// What is wrong with it.
        why: String,
    },
    /// The disk is full.
    #[error("no space left while writing {path}")]
    NoSpace {
        /// Path of the file.
        path: String,
    },
    /// There is too little space, which was noticed before anything was written.
    #[error("not enough space: {} needed, {path} has {} free", human(*need), human(*free))]
    DoesNotFit {
        /// Path on the filesystem in question.
        path: String,
        /// Bytes needed.
        need: u64,
        /// Bytes free.
        free: u64,
    },
    /// A file operation failed.
    #[error("cannot {action} {path}")]
    Io {
        /// The failed operation, such as `write`.
        action: &'static str,
        /// Path of the file or folder.
        path: String,
        /// The I/O error that made the action fail.
        #[source]
        source: std::io::Error,
    },
    /// A stream to or from the store failed.
    #[error(transparent)]
    Stream(#[from] StreamError),
}
