//! What a store has to provide so that a separate process can serve it ([`super::process`]).

use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use kbo_core::ids::BackupId;
use kbo_core::manifest::{BackupKind, FileRecord, Manifest};
use kbo_core::ports::store::{BackupStore, BackupWriter, StoreError};
use kbo_core::run::report::Requests;
use serde::{Deserialize, Serialize};

use super::DirStore;

/// A store with a two-step commit.
#[async_trait]
pub trait Served: BackupStore {
    /// Like [`BackupStore::begin`].
    async fn begin_served(&self, id: &BackupId, kind: BackupKind) -> Result<Arc<dyn ServedWriter>, StoreError>;

    /// The directory of a committed backup.
    async fn folder(&self, id: &BackupId) -> Result<PathBuf, StoreError>;

    /// The file list of an archive of a committed backup.
    async fn files(&self, id: &BackupId, archive: &str) -> Result<Vec<FileRecord>, StoreError>;

    /// The requests that it has sent so far; `None` if it is on a disk.
    fn requests(&self) -> Option<Requests> {
        None
    }

    /// Frees the space of deleted backups, if deleting them does not.
    async fn prune(&self) -> Result<Pruned, StoreError> {
        Ok(Pruned::default())
    }

    /// The same after a rotation has `removed` so many backups. `None` if it is left to a later one.
    async fn tidy(&self, _removed: usize) -> Result<Option<Pruned>, StoreError> {
        self.prune().await.map(Some)
    }
}

/// The two steps of a commit. If the process is given up between them, there is no backup.
#[async_trait]
pub trait ServedWriter: BackupWriter {
    /// Makes the whole backup durable. It does not exist yet.
    async fn publish(&self, manifest: &Manifest) -> Result<(), StoreError>;

    /// Makes it exist, by a single rename or deletion.
    async fn confirm(&self) -> Result<(), StoreError>;
}

/// Result of [`Served::prune`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pruned {
    /// Number of deleted files.
    pub files: u64,
    /// Their size in bytes.
    pub bytes: u64,
}

#[async_trait]
impl Served for DirStore {
    async fn begin_served(&self, id: &BackupId, kind: BackupKind) -> Result<Arc<dyn ServedWriter>, StoreError> {
        Ok(Arc::new(self.begin_here(id, kind).await?))
    }

    async fn folder(&self, id: &BackupId) -> Result<PathBuf, StoreError> {
        DirStore::folder(self, id).await
    }

    async fn files(&self, id: &BackupId, archive: &str) -> Result<Vec<FileRecord>, StoreError> {
        DirStore::files(self, id, archive).await
    }
}
