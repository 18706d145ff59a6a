//! Backups: their plan, their steps, the manifest, and the rotation that follows.
//!
//! Each node's snapshot is removed as soon as its archives have arrived; nothing needs it later, because the archives contain their lists of
//! files. In a repository they are durable only with the commit. If that fails, so does the backup.

pub(super) mod fence;
mod manifest;
mod prepare;
mod safety;
mod steps;
mod upkeep;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::run::{Part, Run};
use crate::ids::NodeName;
use crate::inventory::Dataset;
use crate::manifest::{ArchiveRecord, FenceProof};
use crate::ports::node::{ArchiveReport, CleanStopProof, Holders, SnapshotReport};
use crate::ports::store::BackupWriter;
use crate::run::report::NodeReport;

/// The part of a run that makes a backup.
pub(crate) type Backup<'a> = Part<'a, BackupState>;

impl Run<'_> {
    pub(super) fn backup(&self) -> Backup<'_> {
        self.part()
    }
}

/// What the steps of a backup have collected for its manifest and its report.
#[derive(Default)]
pub(crate) struct BackupState {
    proofs: BTreeMap<NodeName, CleanStopProof>,
    /// Nodes without proof of a clean stop that were degraded before the backup, as accepted by the operator.
    accepted: BTreeSet<NodeName>,
    /// Companions that were killed instead of ending by themselves.
    killed: BTreeSet<NodeName>,
    /// Whether kbo has given up because a companion's changes do not fit into the freeze.
    pub(super) is_refused: bool,
    /// Whether all snapshots are taken, and no node has run meanwhile.
    pub(super) are_snapshots_proven: bool,
    snapshots: BTreeMap<NodeName, SnapshotReport>,
    archives: Vec<ArchiveRecord>,
    /// Bytes that each node has read for them.
    read: BTreeMap<NodeName, u64>,
    /// The brokers that hold the cluster's data, according to the longest metadata log in the archives.
    holders: Option<Holders>,
    pub(super) damage: Vec<String>,
    caveats: Vec<String>,
    /// Proof that all nodes were frozen at the same instant.
    pub(super) fence: Option<FenceProof>,
    /// When the latest freeze ended, proven or not, by the monotonic clock.
    last_thaw: Option<Duration>,
    /// Partitions that were degraded during the proven freeze, besides those that preflight knew of.
    degraded: Vec<String>,
    pub(super) committed: bool,
    /// The backup that is written, if it is not that of the run's plan.
    writer: Option<Arc<dyn BackupWriter>>,
    /// Whether such a backup has taken the id of the planned one, whose writer must no longer touch it.
    is_superseded: bool,
    /// Nodes that hold nothing of the run any more.
    pub(super) unpinned: BTreeSet<NodeName>,
}

impl BackupState {
    /// Whether there is a backup, of data without damage.
    fn is_sound(&self) -> bool {
        self.committed && self.damage.is_empty()
    }

    fn add_archive(&mut self, node: &NodeName, dataset: Dataset, mut report: ArchiveReport) {
        let named = |text: &String| format!("{node}: {text}");
        let damage = std::mem::take(&mut report.damage);
        self.damage.extend(damage.iter().map(named));
        self.caveats.extend(damage.iter().chain(&report.caveats).map(named));
        if let Some(holders) = report.holders.take()
            && self.holders.as_ref().is_none_or(|known| known.end < holders.end)
        {
            self.holders = Some(holders);
        }
        let read = self.read.entry(node.clone()).or_default();
        *read = read.saturating_add(report.read_size);
        self.archives.push(report.record(node.clone(), dataset));
    }

    pub(super) fn node_report(&self, name: &NodeName) -> NodeReport {
        let archives = || self.archives.iter().filter(|archive| archive.node == *name);
        NodeReport {
            node: name.clone(),
            linked_files: self.snapshots.get(name).map(|snapshot| snapshot.linked_files),
            copied_files: self.snapshots.get(name).map(|snapshot| snapshot.copied_files),
            raw_bytes: archives().map(|archive| archive.raw_size).sum(),
            read_bytes: self.read.get(name).copied().unwrap_or_default(),
            stored_bytes: archives().map(|archive| archive.size).sum(),
        }
    }

    /// The nodes without proof of a clean stop. One that was degraded before, and accepted as such, does not count.
    pub(super) fn unclean(&self) -> Vec<NodeName> {
        let is_unclean = |name: &&NodeName| !self.proofs[*name].clean && !self.accepted.contains(*name);
        self.proofs.keys().filter(is_unclean).cloned().collect()
    }
}
