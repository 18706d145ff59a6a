//! What the store alone says about a cluster.

use kbo_core::backups::last_run::RunRecord;
use kbo_core::ids::ClusterId;
use kbo_core::ports::control::Control;
use kbo_core::ports::journal::Journal;

use super::{Listed, LockOwner};
use crate::{BackupKind, Cluster, Error};

/// What [`Cluster::store_status`] has read.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct StoreStatus {
    /// As in [`Cluster::overview`].
    pub backups: Vec<Listed>,
    /// The id that selects the cluster's own backups, if it is known.
    pub cluster_id: Option<ClusterId>,
    /// The run that holds the cluster's lock.
    pub running: Option<LockOwner>,
    /// Whether a dead run has to be undone.
    pub died: bool,
    /// The last run of each kind of backup.
    pub runs: Vec<RunRecord>,
}

impl Cluster {
    /// Reads the backups and the runs. It contacts no node.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    #[doc(hidden)]
    pub async fn store_status(&self) -> Result<StoreStatus, Error> {
        let (store, cluster) = (self.store(), self.name());
        let backups = self.overview().await?;
        let cluster_id = self.identity(&backups).await?.id;
        let is_dead = |open: Vec<Box<dyn Journal>>| open.iter().any(|journal| !journal.is_alive());
        let mut died = is_dead(store.open_journals(cluster).await?);
        let running = store.holder(cluster).await?;
        if died && running.is_none() {
            // A run closes its journal before it releases the lock, so it may have ended between the two queries.
            died = is_dead(store.open_journals(cluster).await?);
        }
        let mut runs = vec![];
        for kind in BackupKind::ALL {
            // An unreadable record must not hide everything else.
            let known = store.last_runs(cluster, kind.into()).await.unwrap_or_default();
            runs.extend(known.last);
        }
        Ok(StoreStatus {
            backups,
            cluster_id,
            running,
            died,
            runs,
        })
    }
}
