//! Groups of nodes that stop and start at the same time, if `order.parallel` allows it.
//!
//! Each group is finished, with all nodes stopped or ready, before the next one begins. A start uses the groups of the
//! stop in reverse order, so the brokers that stopped last start first. One of them may be the only replica in sync for
//! a partition. After a failure or Ctrl-C, the current group finishes before the undo begins.
//!
//! The last combined nodes of a quorum always stop at the same moment. Before the broker part of a combined node stops,
//! it asks the quorum for a controlled shutdown, and without a quorum it keeps trying for five minutes
//! (`BrokerServer.shutdown`; tested with three nodes). So a combined node stops alone as long as enough voters remain.
//! The last ones stop together, so that each gets its answer before another one's controller part is gone. If one is left
//! waiting all the same, its agent ends that wait.
//!
//! All intents of a group are journalled before its first action, followed by the outcome of each node. The plan in the journal contains
//! the groups, so the undo uses them too. A journal without groups is undone one node at a time.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{Plan, Prior, Step, was_up};
use crate::ids::NodeName;
use crate::inventory::{Cluster, Node, Role};
use crate::planted::{self, Planted};
use crate::run::machine::{Operation, Phase};
use crate::text::some_of;

/// Limits for stopping and starting several nodes at the same time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Overlap {
    /// Maximum number of nodes; 1 for one after the other.
    pub nodes: usize,
    /// Racks of the nodes, as far as they are known. Only one node per rack stops or starts at a time.
    pub racks: BTreeMap<NodeName, String>,
    /// Brokers with an unknown rack, because they have no container yet. They stop and start alone.
    pub unread: BTreeSet<NodeName>,
}

impl Default for Overlap {
    fn default() -> Self {
        Self {
            nodes: 1,
            racks: BTreeMap::new(),
            unread: BTreeSet::new(),
        }
    }
}

impl Overlap {
    fn may_share_rack(&self, one: &NodeName, other: &NodeName) -> bool {
        let rack = self.racks.get(one);
        let is_unread = [one, other].iter().any(|node| self.unread.contains(*node));
        is_unread || rack.is_some() && rack == self.racks.get(other)
    }

    /// Groups neighbouring nodes, in as few groups as their order allows.
    fn groups(&self, nodes: &[&Node]) -> Vec<Vec<NodeName>> {
        let mut groups: Vec<Vec<NodeName>> = vec![];
        for node in nodes {
            let takes_it = |group: &&mut Vec<NodeName>| {
                group.len() < self.nodes && !group.iter().any(|other| self.may_share_rack(other, &node.name))
            };
            match groups.last_mut().filter(takes_it) {
                Some(group) => group.push(node.name.clone()),
                None => groups.push(vec![node.name.clone()]),
            }
        }
        groups
    }

    /// Number of groups that the best possible order would give.
    fn fewest_groups(&self, nodes: &[&Node]) -> usize {
        let mut by_rack: BTreeMap<&String, usize> = BTreeMap::new();
        for rack in nodes.iter().filter_map(|node| self.racks.get(&node.name)) {
            *by_rack.entry(rack).or_default() += 1;
        }
        let largest = by_rack.into_values().max().unwrap_or(0);
        nodes.len().div_ceil(self.nodes).max(largest)
    }
}

/// The groups of a plan in start order. Empty if nodes stop and start one at a time.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Groups(Vec<Vec<NodeName>>);

impl Groups {
    /// Whether nodes stop and start one at a time.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Reorders the steps of a start, so that all nodes of a group are started before the first one is waited for.
    pub(crate) fn arranged(&self, mut steps: Vec<Step>) -> Vec<Step> {
        for group in steps.chunk_by_mut(|one, next| self.are_of_one(one, next)) {
            group.sort_by_key(|step| matches!(step, Step::AwaitBroker { .. }));
        }
        steps
    }

    fn are_of_one(&self, one: &Step, other: &Step) -> bool {
        let group = |step: &Step| {
            let node = step.node()?;
            self.0.iter().position(|group| group.contains(node))
        };
        group(one).is_some_and(|of_one| group(other) == Some(of_one))
    }
}

/// Number of running voters that can stop while the others keep a majority.
fn spare_voters(cluster: &Cluster, prior: &Prior) -> usize {
    let nodes = cluster.start_order().iter();
    let voters: Vec<&Node> = nodes.filter(|node| node.role.is_controller()).collect();
    let up = voters.iter().filter(|node| was_up(prior, **node)).count();
    up.saturating_sub(voters.len() / 2 + 1)
}

impl Plan {
    /// Steps of this run, or of its undo, in parts that follow each other; those of one part are taken at once.
    pub fn parts<'s>(&self, steps: &'s [Step]) -> impl Iterator<Item = &'s [Step]> {
        steps.chunk_by(move |one, next| match (one, next) {
            (Step::Stop { node: of_one }, Step::Stop { node: of_next }) => {
                let are_last = [of_one, of_next].iter().all(|node| self.last_voters.contains(*node));
                are_last || self.groups.are_of_one(one, next)
            }
            (Step::Start { .. }, Step::Start { .. }) | (Step::AwaitBroker { .. }, Step::AwaitBroker { .. }) => {
                self.groups.are_of_one(one, next)
            }
            _ => false,
        })
    }

    /// Whether brokers start at the same time.
    pub(crate) fn overlaps_starts(&self) -> bool {
        let is_overlap = |part: &[Step]| part.len() > 1 && matches!(part[0], Step::AwaitBroker { .. });
        let starting = self.phase(Phase::Starting);
        starting.is_some_and(|planned| self.parts(&planned.steps).any(is_overlap))
    }

    /// Decides which nodes stop and start at the same time: the groups that `overlap` allows, and always the last
    /// voters of a quorum. A rolling restart takes one node at a time.
    pub fn overlapping(&mut self, overlap: &Overlap, cluster: &Cluster, prior: &Prior) {
        match self.operation {
            Operation::RollingRestart if overlap.nodes > 1 => self
                .notes
                .push("a rolling restart always takes one node at a time, regardless of `parallel`".to_owned()),
            _ if overlap.nodes > 1 => self.group(overlap, cluster, prior),
            _ => {}
        }
        if self.groups.is_empty() && !planted::is(Planted::LastVotersOneByOne) {
            self.last_voters = self.last_to_stop(cluster, prior);
        }
    }

    /// The combined nodes that stop at the same moment. Stopped ones are included: somebody may start them during the
    /// run, which then has to stop them.
    pub(crate) fn last_to_stop(&self, cluster: &Cluster, prior: &Prior) -> BTreeSet<NodeName> {
        let needs_rest = |step: &Step| matches!(step, Step::Stop { .. } | Step::Swap { .. });
        if self.operation == Operation::RollingRestart || !self.steps().any(needs_rest) {
            return BTreeSet::new();
        }
        let combined = cluster.stop_order().filter(|node| node.role == Role::Combined);
        let (up, down): (Vec<&Node>, Vec<&Node>) = combined.partition(|node| was_up(prior, *node));
        let stopping = up.into_iter().filter(|node| self.stops(&node.name));
        let last = stopping.skip(spare_voters(cluster, prior)).chain(down);
        let last: BTreeSet<NodeName> = last.map(|node| node.name.clone()).collect();
        match last.len() {
            1 => BTreeSet::new(),
            _ => last,
        }
    }

    /// Puts the nodes that stop and start into groups.
    fn group(&mut self, overlap: &Overlap, cluster: &Cluster, prior: &Prior) {
        let nodes = cluster.select(|node| self.stops(&node.name) || self.starts(&node.name));
        let spare = spare_voters(cluster, prior);
        let (mut groups, mut is_held_up) = (vec![], false);
        for alike in nodes.chunk_by(|one, next| one.role == next.role) {
            // Alone, one of the last voters would look for a quorum for minutes.
            let stopping = alike.iter().enumerate().filter(|(_, node)| self.stops(&node.name));
            let last: Vec<usize> = match alike[0].role {
                Role::Combined => stopping.rev().skip(spare).map(|(at, _)| at).collect(),
                Role::Controller | Role::Broker => vec![],
            };
            let (together, others) = alike.split_at(last.first().map_or(0, |at| at + 1));
            if !together.is_empty() {
                groups.push(together.iter().map(|node| node.name.clone()).collect());
            }
            let of_others = overlap.groups(others);
            is_held_up |= of_others.len() > overlap.fewest_groups(others);
            groups.extend(of_others);
        }
        let unread = nodes.iter().filter(|node| overlap.unread.contains(&node.name));
        let unread: Vec<String> = unread.map(|node| node.name.to_string()).collect();
        if !unread.is_empty() {
            self.notes.push(format!(
                "one at a time: {}, because the rack of a broker without a container is unknown; set `rack` for the node",
                some_of(&unread)
            ));
        } else if is_held_up {
            self.notes.push(format!(
                "often fewer than {} nodes stop or start at once, because neighbours in the start order share a rack; alternate the racks in order.startup",
                overlap.nodes
            ));
        }
        self.groups = Groups(groups);
        for planned in &mut self.phases {
            planned.steps = self.groups.arranged(std::mem::take(&mut planned.steps));
        }
    }
}

#[cfg(test)]
mod tests;
