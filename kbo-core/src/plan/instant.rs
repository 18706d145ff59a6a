//! Plans an instant backup: nothing is stopped, and all nodes are frozen for a moment.

use super::Plan;
use super::work::{self, Work};
use crate::ids::{BackupId, RunId};
use crate::inventory::Cluster;
use crate::manifest::BackupKind;
use crate::run::machine::Operation;

impl Plan {
    /// Plans an instant backup of a `kind` that includes data.
    pub fn instant(run: RunId, id: BackupId, kind: BackupKind, cluster: &Cluster) -> Self {
        let work = Work {
            read: work::datasets(cluster, |node| super::datasets_of(node, kind)),
            ..Work::new(Operation::InstantBackup, cluster)
        };
        Self {
            backup: Some((id, kind)),
            ..Self::of(run, &work)
        }
    }
}
