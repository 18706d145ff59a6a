//! The client side of the locks, the journals and the notes.

use async_trait::async_trait;
use kbo_core::backups::last_run::{LastRuns, RunKind, RunRecord};
use kbo_core::backups::lineage::Acceptance;
use kbo_core::ids::{ClusterId, ClusterName, RunId};
use kbo_core::ports::control::{Control, LockOwner, StoreLock};
use kbo_core::ports::journal::Journal;
use kbo_core::ports::store::StoreError;
use kbo_core::restore::hold::Restores;

use super::client::ProcessStore;
use super::handles::{ProcessJournal, ProcessLock};
use super::wire::{Call, JournalReply, LockReply};

impl ProcessStore {
    /// The results of the last restores. The kind of each is that of what it restored.
    ///
    /// # Errors
    /// Fails if they cannot be read.
    pub async fn last_restores(&self, cluster: &ClusterName) -> Result<LastRuns, StoreError> {
        let cluster = cluster.clone();
        self.call(Call::LastRestores { cluster }).await
    }

    /// Records the result of a restore, apart from those of the backups of its kind.
    ///
    /// # Errors
    /// Fails if it cannot be written.
    pub async fn note_restore(&self, run: &RunRecord) -> Result<(), StoreError> {
        let run = Box::new(run.clone());
        self.call(Call::NoteRestore { run }).await
    }

    async fn take_lock(
        &self,
        cluster: &ClusterName,
        purpose: &str,
        may_be_beside: bool,
    ) -> Result<Box<dyn StoreLock>, StoreError> {
        let call = Call::Lock {
            cluster: cluster.clone(),
            purpose: purpose.to_owned(),
            may_be_beside,
        };
        let connection = self.connection().await?;
        let taken: LockReply = connection.call(call).await?;
        Ok(Box::new(ProcessLock::new(connection, taken)))
    }
}

#[async_trait]
impl Control for ProcessStore {
    async fn lock(&self, cluster: &ClusterName, purpose: &str) -> Result<Box<dyn StoreLock>, StoreError> {
        self.take_lock(cluster, purpose, false).await
    }

    async fn lock_beside(&self, cluster: &ClusterName, purpose: &str) -> Result<Box<dyn StoreLock>, StoreError> {
        self.take_lock(cluster, purpose, true).await
    }

    async fn id(&self) -> Result<Option<String>, StoreError> {
        self.call(Call::Id).await
    }

    async fn holder(&self, cluster: &ClusterName) -> Result<Option<LockOwner>, StoreError> {
        let cluster = cluster.clone();
        self.call(Call::Holder { cluster }).await
    }

    async fn adopted_id(&self, cluster: &ClusterName) -> Result<Option<ClusterId>, StoreError> {
        let cluster = cluster.clone();
        self.call(Call::AdoptedId { cluster }).await
    }

    async fn adopt(&self, cluster: &ClusterName, id: &ClusterId) -> Result<(), StoreError> {
        let (cluster, id) = (cluster.clone(), id.clone());
        self.call(Call::Adopt { cluster, id }).await
    }

    async fn restores(&self, cluster: &ClusterName) -> Result<Restores, StoreError> {
        let cluster = cluster.clone();
        self.call(Call::Restores { cluster }).await
    }

    async fn note_restores(&self, cluster: &ClusterName, restores: &Restores) -> Result<(), StoreError> {
        let (cluster, restores) = (cluster.clone(), Box::new(restores.clone()));
        self.call(Call::NoteRestores { cluster, restores }).await
    }

    async fn acceptance(&self, cluster: &ClusterName) -> Result<Acceptance, StoreError> {
        let cluster = cluster.clone();
        self.call(Call::Acceptance { cluster }).await
    }

    async fn accept(&self, cluster: &ClusterName, id: &ClusterId, acceptance: Acceptance) -> Result<(), StoreError> {
        let (cluster, id) = (cluster.clone(), id.clone());
        self.call(Call::Accept {
            cluster,
            id,
            acceptance,
        })
        .await
    }

    async fn open_journals(&self, cluster: &ClusterName) -> Result<Vec<Box<dyn Journal>>, StoreError> {
        let cluster = cluster.clone();
        let connection = self.connection().await?;
        let open: Vec<JournalReply> = connection.call(Call::OpenJournals { cluster }).await?;
        let journal = |opened| Box::new(ProcessJournal::new(connection, opened)) as Box<dyn Journal>;
        Ok(open.into_iter().map(journal).collect())
    }

    async fn begin_journal(&self, cluster: &ClusterName, run: &RunId) -> Result<Box<dyn Journal>, StoreError> {
        let (cluster, run) = (cluster.clone(), run.clone());
        let connection = self.connection().await?;
        let begun: JournalReply = connection.call(Call::BeginJournal { cluster, run }).await?;
        Ok(Box::new(ProcessJournal::new(connection, begun)))
    }

    async fn last_runs(&self, cluster: &ClusterName, kind: RunKind) -> Result<LastRuns, StoreError> {
        let cluster = cluster.clone();
        self.call(Call::LastRuns { cluster, kind }).await
    }

    async fn note_run(&self, run: &RunRecord) -> Result<LastRuns, StoreError> {
        let run = Box::new(run.clone());
        self.call(Call::NoteRun { run }).await
    }
}
