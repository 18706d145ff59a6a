//! Monitors free space on the nodes while archives are made. Files that Kafka deletes stay on the disk as long as a
//! snapshot links them. The same while a restore unpacks beside the data of a running Kafka.
//!
//! The checks use a connection of their own, because the other one is busy with an archive. Below `limits.node_free_floor` the run is
//! undone like any other.
//!
//! A filesystem that cannot be checked does not count as full. Staging may go below the floor as far as its own files take it, because a
//! restore may be what frees the disk.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::{pending, select_all};

use super::run::{Halt, Run};
use crate::ids::NodeName;
use crate::inventory::Dataset;
use crate::plan::Step;
use crate::ports::node::{DirFacts, DirSpace, FactsRequest, NodeError, NodeErrorKind};
use crate::ports::store::Space;
use crate::run::machine::{Operation, Phase};
use crate::run::report::chain;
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
    /// Makes archives, or stages them. Once a disk is too full, the work folders go.
    pub(crate) async fn watched(&self, streams: impl Future<Output = Result<(), Halt>>) -> Result<(), Halt> {
        let mut archiving = Box::pin(streams);
        let (node, error) = tokio::select! {
            biased;
            ended = &mut archiving => return ended,
            breach = self.watch_space() => breach,
        };
        self.fail("watch the free space", Some(&node), &error.into());
        self.failed.store(true, Ordering::Relaxed);
        self.o.within(ENDING, &mut archiving).await;
        // A stream that cannot end blocks the connection that is needed to remove the snapshot.
        drop(archiving);
        // For a restore, these steps would say that it is kept. Its undo does nothing else anyway.
        if !self.is_restore() && !self.harm().has_wiped() {
            self.backup().unpin(&node).await;
        }
        Err(Halt::Failed)
    }

    /// Completes when a node's free space is below the floor, otherwise never.
    async fn watch_space(&self) -> (NodeName, NodeError) {
        let steps = self.plan.steps();
        let nodes = steps.filter_map(|step| match step {
            Step::Snapshot { node, datasets } | Step::Link { node, datasets } if datasets.contains(&Dataset::Data) => {
                Some(node)
            }
            Step::Stage { node, .. } | Step::StagePartitions { node, .. } if self.facts.was_up(node) => Some(node),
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
        let known = self.facts.node(node).map_or(&[][..], |facts| &facts.dirs);
        let is_data = |dir: &&DirFacts| dir.dataset == Dataset::Data;
        let mut next = pause(known.iter().filter(is_data).map(|dir| dir.free));
        loop {
            self.o.clock.expire(next).await;
            if self.backup().state().unpinned.contains(node) {
                return pending().await;
            }
            let looked = async { self.o.transport(node)?.space(&[Dataset::Data]).await };
            match looked.await {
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
        let (plan, facts) = (&self.plan, &self.facts);
        let need: u64 = match &plan.topics {
            Some(topics) => topics.bytes_on(node),
            None => facts.source.as_ref()?.archive(node, Dataset::Data)?.raw_size,
        };
        let before = &facts.node(node)?.dirs;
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

    /// Checked after the run as well as before, since the run itself needs space.
    pub(super) async fn warn_of_space_in_the_store(&self) {
        let operation = self.plan.operation;
        if !operation.makes_backup() && operation != Operation::Restore {
            return;
        }
        match self.o.store.space().await {
            Ok(Some(space)) => self.warn_if_low("the store", space, "kbo rotate, or make room"),
            Ok(None) => {}
            Err(error) => tracing::warn!("cannot determine the free space of the store: {}", chain(&error)),
        }
    }

    /// Checks the nodes on which a restore has replaced data, since the replaced data may still be there. Called before
    /// the leases are released.
    pub(super) async fn warn_of_space_on_nodes(&self, phase: Phase) {
        if phase != Phase::Done || self.plan.operation != Operation::Restore {
            return;
        }
        let looks = self.o.on_members(|name, transport| {
            let datasets = self.plan.swapped_datasets(&name);
            async move {
                match datasets.is_empty() {
                    true => Ok(vec![]),
                    false => Ok(transport.facts(&FactsRequest { datasets }).await?.dirs),
                }
            }
        });
        for (name, dirs) in looks.await {
            match dirs {
                Ok(dirs) => self.warn_of_space_on(&name, &dirs),
                Err(error) => tracing::warn!("{name}: cannot determine its free space: {error}"),
            }
        }
    }

    fn warn_of_space_on(&self, name: &NodeName, dirs: &[DirFacts]) {
        let mut seen = BTreeSet::new();
        // Warn once per filesystem, and not about directories that could not be examined.
        let known = |dir: &&DirFacts| dir.error.is_none() && dir.size > 0;
        for dir in dirs.iter().filter(known).filter(|dir| seen.insert(dir.device)) {
            let (free, size) = (dir.free, dir.size);
            self.warn_if_low(
                &format!("{name}: {}", dir.path),
                Space { free, size },
                "make room there",
            );
        }
    }

    fn warn_if_low(&self, place: &str, space: Space, remedy: &str) {
        let percent = self.o.settings.warn_free_percent;
        if u128::from(space.free) * 100 < u128::from(space.size) * u128::from(percent) {
            let (free, size) = (human(space.free), human(space.size));
            self.warn(format!(
                "{place}: {free} free of {size}, less than {percent} % ({remedy})"
            ));
        }
    }
}
