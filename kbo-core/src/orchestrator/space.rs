//! Monitors free space on the nodes while archives are made. Files that Kafka deletes stay on the disk as long as a
//! snapshot links them. The same while a restore unpacks beside the data of a running Kafka.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::{join_all, pending, select_all};

use super::run::{Halt, Run};
use crate::ids::NodeName;
use crate::inventory::Dataset;
use crate::machine::{Operation, Phase};
use crate::plan::{PlannedPhase, Step};
use crate::ports::node::{DirSpace, NodeError, NodeErrorKind};
use crate::report::chain;
use crate::text::human;

/// Longest interval between checks of a node's disks, in seconds.
const BETWEEN_LOOKS: u64 = 10;
/// Bytes per second at which a disk is assumed to fill at worst.
const FILLS_AT: u64 = 500_000_000;
/// Time for streams in progress to end when the run is ending.
const ENDING: Duration = Duration::from_secs(10);

/// The time until the next check: the fullest disk must not fill up in it.
fn pause(free: impl Iterator<Item = u64>) -> Duration {
    Duration::from_secs((free.min().unwrap_or(u64::MAX) / FILLS_AT).clamp(1, BETWEEN_LOOKS))
}

impl Run<'_> {
    /// Makes the archives, unless a node's disk becomes too full to keep its snapshot. In that case all snapshots are
    /// removed at once, starting with that node's, and the undo does the rest.
    pub(super) async fn archive_watched(&self, planned: &PlannedPhase) -> Result<(), Halt> {
        self.share_lock().await;
        self.watched(planned).await
    }

    /// The same for archives or staging: once a disk is too full, the work folders go.
    pub(super) async fn watched(&self, planned: &PlannedPhase) -> Result<(), Halt> {
        let mut archiving = Box::pin(self.side_by_side(planned));
        let (node, error) = tokio::select! {
            biased;
            ended = &mut archiving => return ended,
            breach = self.watch_space() => breach,
        };
        self.fail("watch the free space", Some(&node), &error.into());
        self.failed.store(true, Ordering::Relaxed);
        tokio::select! {
            biased;
            _ = &mut archiving => {}
            () = self.o.clock.expire(ENDING) => {}
        }
        // A stream that cannot end blocks the connection that is needed to remove the snapshot.
        drop(archiving);
        // For a restore, these steps would say that it is kept. Its undo does nothing else anyway.
        if !self.is_restore() {
            self.unpin(&node).await;
        }
        Err(Halt::Failed)
    }

    /// The cluster is running, and nothing more will be stopped or replaced. Backups of configuration need not wait for
    /// hours of archiving.
    async fn share_lock(&self) {
        if let (Some(lock), Operation::ColdBackup | Operation::InstantBackup) =
            (self.lock, self.prepared.plan.operation)
            && let Err(error) = lock.share().await
        {
            tracing::warn!(
                "backups of configuration have to wait until this run ends: {}",
                chain(&error)
            );
        }
    }

    /// Completes when a node's free space is below the floor, otherwise never.
    async fn watch_space(&self) -> (NodeName, NodeError) {
        let steps = self.prepared.plan.steps();
        let nodes = steps.filter_map(|step| match step {
            Step::Snapshot { node, datasets } | Step::Link { node, datasets } if datasets.contains(&Dataset::Data) => {
                Some(node)
            }
            Step::Stage { node, .. } | Step::StagePartitions { node, .. } if self.was_up(node) => Some(node),
            _ => None,
        });
        let nodes: BTreeSet<&NodeName> = nodes.collect();
        let watches: Vec<_> = nodes.into_iter().map(|node| Box::pin(self.watch_node(node))).collect();
        match watches.is_empty() {
            true => pending().await,
            false => select_all(watches).await.0,
        }
    }

    /// Monitors a node's disks while it holds a snapshot. A node that cannot be checked is not considered full. Whether
    /// it still works will show when it is archived.
    async fn watch_node(&self, node: &NodeName) -> (NodeName, NodeError) {
        let mut is_told = false;
        let known = self
            .prepared
            .facts
            .nodes
            .get(node)
            .and_then(|facts| facts.as_ref().ok());
        let known = known.map_or(&[][..], |facts| &facts.dirs);
        let mut next = pause(
            known
                .iter()
                .filter(|dir| dir.dataset == Dataset::Data)
                .map(|dir| dir.free),
        );
        loop {
            self.o.clock.expire(next).await;
            if self.unpinned().contains(node) {
                return pending().await;
            }
            let looked = match self.o.transport(node) {
                Ok(transport) => transport.space(&[Dataset::Data]).await,
                Err(error) => Err(error),
            };
            match looked {
                Ok(dirs) => {
                    is_told = false;
                    next = pause(dirs.iter().map(|dir| dir.free));
                    if let Some(error) = self.breach(node, &dirs) {
                        return (node.clone(), error);
                    }
                }
                Err(_) if is_told => {}
                Err(error) => {
                    is_told = true;
                    self.warn(format!(
                        "{node}: cannot monitor its free space while it is {}: {error}",
                        if self.is_restore() { "staged" } else { "archived" }
                    ));
                }
            }
        }
    }

    fn breach(&self, node: &NodeName, dirs: &[DirSpace]) -> Option<NodeError> {
        if self.is_restore() {
            return self.breach_of_staging(node, dirs);
        }
        let floor = self.o.settings.node_free_floor;
        let short = |dir: &&DirSpace| dir.size > 0 && dir.free < floor.of(dir.size);
        let DirSpace { path, free, size } = dirs.iter().find(short)?;
        let message = format!(
            "{path} on {node} has {free} bytes ({}) free of {}, below the floor of {} bytes ({}): the backup is aborted and its snapshots are removed before Kafka runs out of space",
            human(*free),
            human(*size),
            floor.of(*size),
            human(floor.of(*size)),
        );
        let hint = format!(
            "make room there, or lower limits.node_free_floor (now {floor}): files that Kafka deletes stay on the disk until the archives are complete"
        );
        Some(NodeError::new(NodeErrorKind::NoSpace, message).hint(hint))
    }

    /// A restore may go below the floor as far as its own files take it: it may be what frees the disk. It ends if others have taken half
    /// of what those would have left.
    fn breach_of_staging(&self, node: &NodeName, dirs: &[DirSpace]) -> Option<NodeError> {
        let (plan, facts) = (&self.prepared.plan, &self.prepared.facts);
        let need: u64 = match &plan.topics {
            Some(topics) => topics.staged_on(node).iter().map(|(_, one)| one.bytes).sum(),
            None => facts.source.as_ref()?.archive(node, Dataset::Data)?.raw_size,
        };
        let before = &facts.nodes.get(node)?.as_ref().ok()?.dirs;
        let is_short = |dir: &&DirSpace| {
            let free = before
                .iter()
                .find(|known| known.path == dir.path)
                .map_or(0, |known| known.free);
            dir.free < (free.saturating_sub(need) / 2).min(self.o.settings.node_free_floor.of(dir.size))
        };
        let DirSpace { path, free, .. } = dirs.iter().find(is_short)?;
        let message = format!(
            "{path} on {node} has only {} free now: the restore is aborted and its files are removed before Kafka runs out of space",
            human(*free)
        );
        Some(NodeError::new(NodeErrorKind::NoSpace, message).hint("make room there, and run the command again"))
    }

    /// Removes the snapshot of a node whose archives are durable. If this fails, it is tried again after the commit,
    /// and only then reported.
    pub(super) async fn unpin_archived(&self, step: &Step) {
        if self.step(step).await.is_err()
            && let Some(failure) = self.withdrawn(step)
        {
            tracing::warn!("{failure}");
        }
    }

    /// The cleaning steps that remain after a backup is committed.
    pub(super) fn still_pinned(&self) -> PlannedPhase {
        let unpinned = self.unpinned();
        let is_left = |step: &&Step| {
            matches!(step, Step::Clean { .. }) && step.node().is_some_and(|node| !unpinned.contains(node))
        };
        PlannedPhase {
            phase: Phase::Cleaning,
            steps: self.prepared.plan.steps().filter(is_left).cloned().collect(),
        }
    }

    /// Removes the snapshots, first on the node without space, then on all others at once. Failures are reported, and
    /// the undo tries again.
    async fn unpin(&self, first: &NodeName) {
        let steps = self.prepared.plan.steps();
        let cleans: Vec<&Step> = steps.filter(|step| matches!(step, Step::Clean { .. })).collect();
        for step in cleans.iter().filter(|step| step.node() == Some(first)) {
            let _ = self.step(step).await;
        }
        let others = cleans.iter().filter(|step| step.node() != Some(first));
        join_all(others.map(|step| self.step(step))).await;
    }
}
