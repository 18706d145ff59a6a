//! The store from which a copy is restored.

use std::sync::Arc;

use async_trait::async_trait;
use kbo_core::backups::health::{Check, Verdict};
use kbo_core::ids::BackupId;
use kbo_core::manifest::{BackupKind, Manifest};
use kbo_core::ports::store::{BackupStore, BackupWriter, Listed, Pin, Space, StoreError};
use kbo_core::ports::stream::ByteSource;

/// The copy's own store, with one backup that it borrows from the original's. That one is only read: the copy's runs
/// do not hold its lock.
pub(super) struct Borrowing {
    pub(super) own: Arc<dyn BackupStore>,
    pub(super) lender: Arc<dyn BackupStore>,
    /// The manifest as the copy sees it.
    pub(super) manifest: Manifest,
}

impl Borrowing {
    fn holder(&self, id: &BackupId) -> &dyn BackupStore {
        match *id == self.manifest.id {
            true => &*self.lender,
            false => &*self.own,
        }
    }
}

#[async_trait]
impl BackupStore for Borrowing {
    async fn manifest(&self, id: &BackupId) -> Result<Manifest, StoreError> {
        match *id == self.manifest.id {
            true => Ok(self.manifest.clone()),
            false => self.own.manifest(id).await,
        }
    }

    async fn open(&self, id: &BackupId, archive: &str) -> Result<Box<dyn ByteSource>, StoreError> {
        self.holder(id).open(id, archive).await
    }

    async fn open_for_node(&self, id: &BackupId, archive: &str) -> Result<Box<dyn ByteSource>, StoreError> {
        self.holder(id).open_for_node(id, archive).await
    }

    async fn note(&self, id: &BackupId, verdict: &Verdict) -> Result<(), StoreError> {
        // A copy does not read the archives of companions, so it cannot clear the backup of damage.
        let clears = verdict.check == Check::Bytes && verdict.finding.is_none() && *id == self.manifest.id;
        if clears && !self.lender.manifest(id).await?.companions.is_empty() {
            return Ok(());
        }
        self.holder(id).note(id, verdict).await
    }

    async fn space(&self) -> Result<Option<Space>, StoreError> {
        self.own.space().await
    }

    async fn begin(&self, id: &BackupId, kind: BackupKind) -> Result<Box<dyn BackupWriter>, StoreError> {
        self.own.begin(id, kind).await
    }

    async fn list(&self) -> Result<Vec<Listed>, StoreError> {
        self.own.list().await
    }

    async fn overview(&self) -> Result<Vec<Listed>, StoreError> {
        self.own.overview().await
    }

    async fn pin(&self, id: &BackupId, pin: &Pin) -> Result<bool, StoreError> {
        self.own.pin(id, pin).await
    }

    async fn unpin(&self, id: &BackupId) -> Result<bool, StoreError> {
        self.own.unpin(id).await
    }

    async fn remove(&self, id: &BackupId) -> Result<(), StoreError> {
        self.own.remove(id).await
    }

    async fn sweep(&self) -> Result<Vec<BackupId>, StoreError> {
        self.own.sweep().await
    }
}
