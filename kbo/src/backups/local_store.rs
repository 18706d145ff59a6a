//! The store of archives, accessed by this process.

use std::io::Read;
use std::path::Path;
use std::sync::Arc;

use kbo_archive::store::{DirStore, Transfer, import, verify_store};
use kbo_core::manifest::Manifest;
use kbo_core::ports::control::Control;
use kbo_core::ports::store::{BackupStore, Pin, StoreError};

/// The store of archives, for reading or writing whole backups. This process accesses the disk, so a disk that hangs
/// blocks it. [`Cluster::local_store`](crate::Cluster::local_store) returns it.
///
/// It lacks the backups in the repository, and records no results. [`Backups`](super::Backups) does both.
///
/// ```no_run
/// # async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
/// let store = cluster.local_store();
/// println!("{} backups", store.backups().list().await?.len());
/// for finding in store.verify().await? {
///     println!("{finding}");
/// }
/// # Ok(()) }
/// ```
#[derive(Debug, Clone)]
pub struct LocalStore(pub(crate) DirStore);

impl LocalStore {
    /// Its backups, without those in a repository.
    pub fn backups(&self) -> Arc<dyn BackupStore> {
        Arc::new(self.0.clone())
    }

    /// Its locks, journals and records.
    pub fn control(&self) -> &dyn Control {
        &self.0
    }

    /// The same store, readable even if its own record is damaged, so that further damage can be reported.
    #[must_use]
    pub fn even_if_damaged(&self) -> Self {
        Self(self.0.even_if_damaged())
    }

    /// Its directory, `storage.cold`.
    pub fn root(&self) -> &Path {
        self.0.root()
    }

    /// Whether the directory contains a store, even an unreadable one. The first lock or backup creates it.
    pub fn is_there(&self) -> bool {
        self.0.is_there()
    }

    /// Verifies the parts of the store outside the backups. Returns a line for each fault.
    ///
    /// # Errors
    /// Fails if a folder of the store cannot be read.
    pub async fn verify(&self) -> Result<Vec<String>, StoreError> {
        verify_store(&self.0).await
    }

    /// Imports a backup from an exported file. With `pin` it is pinned from the moment at which it is visible.
    ///
    /// ```no_run
    /// # async fn example(cluster: kbo::Cluster) -> Result<(), Box<dyn std::error::Error>> {
    /// let file = Box::new(std::fs::File::open("backup.tar")?);
    /// let manifest = cluster.local_store().import(file, None, &Default::default()).await?;
    /// println!("imported {}", manifest.id);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`StoreError::Taken`] if the store has a backup with this id; [`StoreError::Format`] if the file is not an intact
    /// export. After an error, nothing is left in the store.
    pub async fn import(
        &self,
        from: Box<dyn Read + Send>,
        pin: Option<&Pin>,
        transfer: &Transfer,
    ) -> Result<Manifest, StoreError> {
        import(&self.0, from, pin, transfer).await
    }
}
