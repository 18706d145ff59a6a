//! Plans that replace data: the restore of a backup, and the return to data that a restore has replaced.

use std::collections::BTreeSet;

use super::work::{self, Replaced, Work};
use super::{Plan, Prior, Streams, was_up};
use crate::ids::{NodeName, RunId};
use crate::inventory::{Cluster, Dataset, Member, Node};
use crate::manifest::Manifest;
use crate::ports::node::ContainerState;
use crate::run::machine::Operation;

/// What happens to the data that a restore replaces.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub enum Previous {
    /// Remove them once their node has been ready on the restored data. Keep them where it was not.
    #[default]
    UntilReady,
    /// Keep them until the operator removes them.
    Keep,
    /// Remove them at the end of the run, even if the nodes are not ready.
    Discard,
}

impl Plan {
    /// Plans a restore of `datasets` from a backup, which also sets the state of Streams applications aside.
    pub(crate) fn restore(
        run: RunId,
        manifest: &Manifest,
        datasets: &[Dataset],
        previous: Previous,
        cluster: &Cluster,
        prior: &Prior,
        streams: Streams,
    ) -> Self {
        let held = |node: Member<'_>| -> Vec<Dataset> {
            let datasets = datasets.iter().copied();
            datasets
                .filter(|dataset| manifest.archive(node.name(), *dataset).is_some())
                .filter(|dataset| node.role().is_some() || !node.dirs(*dataset).is_empty())
                .collect()
        };
        let revived = Self::revived(datasets, cluster, prior);
        let starts = |node: Member<'_>| was_up(prior, node) || revived.contains(node.name());
        let replaced = |node: Member<'_>| match previous {
            Previous::Keep => Replaced::Kept,
            Previous::UntilReady if !starts(node) && !held(node).is_empty() => Replaced::KeptUntilReady,
            Previous::UntilReady | Previous::Discard => Replaced::Deleted,
        };
        let nodes = cluster
            .members()
            .filter(|node| node.role().is_some() || !held(*node).is_empty());
        let work = Work {
            staged: work::datasets(cluster, held),
            swapped: work::datasets(cluster, held),
            cleaned: nodes.map(|node| (node.name().clone(), replaced(node))).collect(),
            started: work::members(cluster, starts),
            stopped: work::members(cluster, |node| was_up(prior, node)),
            ..Work::new(Operation::Restore, cluster)
        };
        Self {
            backup: Some((manifest.id.clone(), manifest.kind)),
            discard_previous: previous == Previous::Discard,
            ..Self::of(run, &work.setting_aside(streams))
        }
    }

    /// The stopped nodes that a restore starts, because the running ones could not come back without them.
    ///
    /// Every node must be known, and get the backup's data. On their own data, voters that have lost their disks would outvote the
    /// one that still has the metadata.
    pub(crate) fn revived(datasets: &[Dataset], cluster: &Cluster, prior: &Prior) -> BTreeSet<NodeName> {
        let (nodes, is_up) = (cluster.start_order(), |node: &Node| was_up(prior, node));
        let is_stopped = |node: &Node| prior.get(&node.name) == Some(&ContainerState::Stopped);
        let is_due = datasets.contains(&Dataset::Data)
            && nodes.iter().all(|node| is_up(node) || is_stopped(node))
            && nodes.iter().any(is_up)
            && !cluster.has_majority(is_up);
        work::nodes(cluster, |node| is_due && is_stopped(node))
    }

    /// Plans the return to the data that run `of` replaced and every node still keeps. If `restart` is set, running
    /// nodes are started again.
    pub fn go_back(
        run: RunId,
        of: &RunId,
        datasets: &[Dataset],
        restart: bool,
        cluster: &Cluster,
        prior: &Prior,
    ) -> Self {
        Self::go_back_where(
            run,
            of,
            |_, dataset| datasets.contains(&dataset),
            restart,
            cluster,
            prior,
            Streams::new(),
        )
    }

    /// The same for datasets that differ from node to node.
    pub(crate) fn go_back_where(
        run: RunId,
        of: &RunId,
        returns: impl Fn(Member<'_>, Dataset) -> bool,
        restart: bool,
        cluster: &Cluster,
        prior: &Prior,
        streams: Streams,
    ) -> Self {
        let held = |node: Member<'_>| -> Vec<Dataset> {
            let datasets = [Dataset::Config, Dataset::Data].into_iter();
            datasets
                .filter(|dataset| returns(node, *dataset) && !node.dirs(*dataset).is_empty())
                .collect()
        };
        let replaced = |node: Member<'_>| match restart && was_up(prior, node) {
            true => Replaced::Deleted,
            false => Replaced::KeptUntilReady,
        };
        let nodes = cluster
            .members()
            .filter(|node| node.role().is_some() || !held(*node).is_empty());
        let work = Work {
            stopped: work::members(cluster, |node| was_up(prior, node)),
            started: work::members(cluster, |node| restart && was_up(prior, node)),
            swapped: work::datasets(cluster, held),
            previous_of: Some(of.clone()),
            cleaned: nodes.map(|node| (node.name().clone(), replaced(node))).collect(),
            ..Work::new(Operation::Restore, cluster)
        };
        Self::of(run, &work.setting_aside(streams))
    }

    /// What happens to replaced data; `None` unless the run is a restore.
    pub fn previous(&self) -> Option<Previous> {
        (self.operation == Operation::Restore).then(|| match (self.discard_previous, self.keeps_previous()) {
            (true, _) => Previous::Discard,
            (false, true) => Previous::Keep,
            (false, false) => Previous::UntilReady,
        })
    }
}
