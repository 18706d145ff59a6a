//! The store of archives, accessed by this process.

use std::io::Read;
use std::path::Path;

use kbo_archive::store::{DirStore, Transfer, import, verify_store};
use kbo_core::manifest::Manifest;
use kbo_core::ports::control::Control;
use kbo_core::ports::store::{Pin, StoreError};

/// The store of archives, for reading or writing whole backups. This process accesses the disk, so a disk that hangs
/// blocks it. [`Cluster::local_store`](crate::Cluster::local_store) returns it.
///
/// It lacks the backups in the repository, and records no results. [`Backups`](super::Backups) does both.
#[derive(Debug, Clone)]
pub(crate) struct LocalStore(pub(crate) DirStore);

impl LocalStore {
    /// Its locks, journals and records.
    pub(crate) fn control(&self) -> &dyn Control {
        &self.0
    }

    /// The same store, readable even if its own record is damaged, so that further damage can be reported.
    #[must_use]
    pub(crate) fn even_if_damaged(&self) -> Self {
        Self(self.0.even_if_damaged())
    }

    /// Its directory, `storage.cold`.
    pub(crate) fn root(&self) -> &Path {
        self.0.root()
    }

    /// Whether the directory contains a store, even an unreadable one. The first lock or backup creates it.
    pub(crate) fn is_there(&self) -> bool {
        self.0.is_there()
    }

    /// Verifies the parts of the store outside the backups. Returns a line for each fault.
    ///
    /// # Errors
    /// Fails if a folder of the store cannot be read.
    pub(crate) async fn verify(&self) -> Result<Vec<String>, StoreError> {
        verify_store(&self.0).await
    }

    /// Imports a backup from an exported file. With `pin` it is pinned from the moment at which it is visible.
    ///
    /// # Errors
    /// [`StoreError::Taken`] if the store has a backup with this id; [`StoreError::Format`] if the file is not an intact
    /// export. After an error, nothing is left in the store.
    pub(crate) async fn import(
        &self,
        from: Box<dyn Read + Send>,
        pin: Option<&Pin>,
        transfer: &Transfer,
    ) -> Result<Manifest, StoreError> {
        import(&self.0, from, pin, transfer).await
    }
}
