//! The store's control directory `.kbo`: locks, journals and records of the runs on a cluster.

use async_trait::async_trait;
use kbo_core::backups::last_run::{LastRuns, RunKind, RunRecord};
use kbo_core::backups::lineage::Acceptance;
use kbo_core::ids::{ClusterId, ClusterName, RunId};
use kbo_core::ports::control::{Control, LockOwner, StoreLock};
use kbo_core::ports::journal::Journal;
use kbo_core::ports::store::StoreError;
use kbo_core::restore::hold::Restores;

use super::durable::blocking;
use super::{DirStore, identity, journal, last, lock, restores};

#[async_trait]
impl Control for DirStore {
    async fn lock(&self, cluster: &ClusterName, purpose: &str) -> Result<Box<dyn StoreLock>, StoreError> {
        let (layout, cluster) = (self.layout.clone(), cluster.clone());
        let owner = lock::this_process(purpose, self.on_behalf_of);
        blocking(move || Ok(Box::new(lock::take(&layout, &cluster, &owner)?) as Box<dyn StoreLock>)).await
    }

    async fn lock_beside(&self, cluster: &ClusterName, purpose: &str) -> Result<Box<dyn StoreLock>, StoreError> {
        let (layout, cluster) = (self.layout.clone(), cluster.clone());
        let owner = lock::this_process(purpose, self.on_behalf_of);
        blocking(move || Ok(Box::new(lock::take_beside(&layout, &cluster, &owner)?) as Box<dyn StoreLock>)).await
    }

    async fn id(&self) -> Result<Option<String>, StoreError> {
        let layout = self.layout.clone();
        blocking(move || layout.id()).await
    }

    async fn holder(&self, cluster: &ClusterName) -> Result<Option<LockOwner>, StoreError> {
        let (path, beside) = (self.layout.cluster_lock(cluster), self.layout.changes_lock(cluster));
        blocking(move || match lock::holder(&path)? {
            Some(owner) => Ok(Some(owner)),
            None => lock::holder(&beside),
        })
        .await
    }

    async fn adopted_id(&self, cluster: &ClusterName) -> Result<Option<ClusterId>, StoreError> {
        let (layout, cluster) = (self.layout.clone(), cluster.clone());
        blocking(move || identity::read(&layout, &cluster)).await
    }

    async fn adopt(&self, cluster: &ClusterName, id: &ClusterId) -> Result<(), StoreError> {
        let (layout, cluster, id) = (self.layout.clone(), cluster.clone(), id.clone());
        blocking(move || identity::write(&layout, &cluster, &id, None)).await
    }

    async fn acceptance(&self, cluster: &ClusterName) -> Result<Acceptance, StoreError> {
        let (layout, cluster) = (self.layout.clone(), cluster.clone());
        blocking(move || identity::acceptance(&layout, &cluster)).await
    }

    async fn accept(&self, cluster: &ClusterName, id: &ClusterId, acceptance: Acceptance) -> Result<(), StoreError> {
        let (layout, cluster, id) = (self.layout.clone(), cluster.clone(), id.clone());
        blocking(move || identity::write(&layout, &cluster, &id, Some(acceptance))).await
    }

    async fn restores(&self, cluster: &ClusterName) -> Result<Restores, StoreError> {
        let path = restores::path(&self.layout, cluster);
        blocking(move || restores::read(&path)).await
    }

    async fn note_restores(&self, cluster: &ClusterName, noted: &Restores) -> Result<(), StoreError> {
        let (layout, cluster, noted) = (self.layout.clone(), cluster.clone(), noted.clone());
        blocking(move || restores::write(&layout, &cluster, &noted)).await
    }

    async fn open_journals(&self, cluster: &ClusterName) -> Result<Vec<Box<dyn Journal>>, StoreError> {
        let (layout, cluster) = (self.layout.clone(), cluster.clone());
        blocking(move || {
            let open = journal::open_all(&layout, &cluster)?;
            Ok(open
                .into_iter()
                .map(|journal| Box::new(journal) as Box<dyn Journal>)
                .collect())
        })
        .await
    }

    async fn begin_journal(&self, cluster: &ClusterName, run: &RunId) -> Result<Box<dyn Journal>, StoreError> {
        let (layout, cluster, run) = (self.layout.clone(), cluster.clone(), run.clone());
        blocking(move || Ok(Box::new(journal::begin(&layout, &cluster, &run)?) as Box<dyn Journal>)).await
    }

    async fn last_runs(&self, cluster: &ClusterName, kind: RunKind) -> Result<LastRuns, StoreError> {
        let (layout, cluster) = (self.layout.clone(), cluster.clone());
        blocking(move || last::read(&layout, &cluster, kind.as_str())).await
    }

    async fn note_run(&self, run: &RunRecord) -> Result<LastRuns, StoreError> {
        let (layout, run) = (self.layout.clone(), run.clone());
        blocking(move || last::note(&layout, run.kind.as_str(), &run)).await
    }
}

impl DirStore {
    pub(super) async fn last_restores(&self, cluster: ClusterName) -> Result<LastRuns, StoreError> {
        let layout = self.layout.clone();
        blocking(move || last::read(&layout, &cluster, last::RESTORES)).await
    }

    pub(super) async fn note_restore(&self, run: RunRecord) -> Result<(), StoreError> {
        let layout = self.layout.clone();
        blocking(move || last::note(&layout, last::RESTORES, &run).map(drop)).await
    }
}
