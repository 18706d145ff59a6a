//! Plans for containers (rolling restart, creation, removal) and for formatting log dirs.

use super::work::{self, Replaced, Work};
use super::{Plan, Prior, needs_start, was_up};
use crate::ids::{NodeName, RunId};
use crate::inventory::{Cluster, Dataset, Node};
use crate::ports::node::ContainerState;
use crate::run::machine::Operation;

/// How a run creates a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Creation {
    /// There was no container.
    New,
    /// It replaces an existing container.
    Replacement,
}

impl Plan {
    /// Plans a rolling restart of the nodes in `chosen`, or of all if it is empty, as far as they are running. Each
    /// node must be ready and every ISR complete before the next one stops.
    pub fn rolling(run: RunId, chosen: &[NodeName], cluster: &Cluster, prior: &Prior) -> Self {
        let work = Work {
            rolled: work::nodes(cluster, |node| is_chosen(node, chosen) && was_up(prior, node)),
            ..Work::new(Operation::RollingRestart, cluster)
        };
        Self::of(run, &work)
    }

    /// Plans the creation of containers, and the start of stopped or restarting nodes selected by `started`.
    pub fn create(
        run: RunId,
        creation: impl Fn(&NodeName) -> Option<Creation>,
        started: impl Fn(&NodeName) -> bool,
        cluster: &Cluster,
        prior: &Prior,
    ) -> Self {
        let is_replaced = |node: &Node| creation(&node.name) == Some(Creation::Replacement);
        let created = |node: &Node| Some((node.name.clone(), creation(&node.name)? == Creation::Replacement));
        let work = Work {
            stopped: work::nodes(cluster, |node| is_replaced(node) && was_up(prior, node)),
            created: cluster.start_order().iter().filter_map(created).collect(),
            started: work::nodes(cluster, |node| {
                // A node that was running before its container was replaced is started again.
                is_replaced(node) && was_up(prior, node) || needs_start(prior, node) && started(&node.name)
            }),
            unready: work::nodes(cluster, |node| was_up(prior, node) && !is_replaced(node)),
            ..Work::new(Operation::Create, cluster)
        };
        Self::of(run, &work)
    }

    /// Plans to stop the nodes in `chosen`, or all if it is empty, and to remove their containers.
    pub fn remove(run: RunId, chosen: &[NodeName], cluster: &Cluster, prior: &Prior) -> Self {
        let exists = |node: &Node| prior.get(&node.name) != Some(&ContainerState::Missing);
        let work = Work {
            stopped: work::nodes(cluster, |node| is_chosen(node, chosen) && was_up(prior, node)),
            removed: work::nodes(cluster, |node| is_chosen(node, chosen) && exists(node)),
            ..Work::new(Operation::Remove, cluster)
        };
        Self::of(run, &work)
    }

    /// Plans to format the log dirs of the nodes in `chosen`, or of all if it is empty. They are formatted beside the
    /// live ones and then swapped in.
    pub fn format(run: RunId, chosen: &[NodeName], cluster: &Cluster) -> Self {
        let formatted = work::nodes(cluster, |node| is_chosen(node, chosen));
        let nodes = || formatted.iter().cloned();
        let work = Work {
            swapped: nodes().map(|node| (node, vec![Dataset::Data])).collect(),
            cleaned: nodes().map(|node| (node, Replaced::Deleted)).collect(),
            formatted: formatted.clone(),
            ..Work::new(Operation::Format, cluster)
        };
        Self::of(run, &work)
    }
}

fn is_chosen(node: &Node, chosen: &[NodeName]) -> bool {
    chosen.is_empty() || chosen.contains(&node.name)
}
