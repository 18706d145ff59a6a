//! Findings about a cluster that is already degraded. A backup would take it down for nothing, unless the operator
//! accepts its state.

use std::collections::BTreeSet;

use super::log_dirs::{data, is_down};
use super::members::node_id;
use super::{Input, Judge, Severity};
use crate::ids::NodeName;
use crate::inventory::Node;
use crate::ports::node::{BrokerState, NodeFacts, PartitionState, Presence};
use crate::run::machine::Mode;
use crate::text::{counted, some_of};

/// Parts of a cluster that were degraded before the run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Degraded {
    /// Partitions without a leader, or with a replica on a dead broker or an offline log dir. Sorted.
    pub partitions: Vec<String>,
    /// Brokers that are down and did not stop cleanly.
    pub dead: BTreeSet<NodeName>,
    /// Brokers that are running with an offline log dir.
    pub offline: BTreeSet<NodeName>,
    /// Brokers whose container is running but which are not part of the cluster: they are starting, hanging or crashing
    /// repeatedly.
    pub fenced: BTreeSet<NodeName>,
}

impl Degraded {
    /// Whether nothing is degraded.
    pub fn is_empty(&self) -> bool {
        self.partitions.is_empty() && self.dead.is_empty() && self.offline.is_empty() && self.fenced.is_empty()
    }
}

impl Judge<'_> {
    /// Refuses the backup, since every outage for it would be for nothing. Warns instead if the operator accepts the
    /// state.
    pub(super) fn degraded(&mut self) {
        if !self.backs_up_data() {
            return;
        }
        let accepted = self.input.allow_degraded;
        let severity = if accepted { Severity::Warning } else { Severity::Refusal };
        let hint = |mend: &str| match accepted {
            true => None,
            false => Some(format!(
                "{mend}; --allow-degraded backs up the cluster in its present state"
            )),
        };
        let broken = broken_partitions(self.input);
        let Self { input, .. } = self;
        for node in input.cluster.start_order() {
            if broken.dead.contains(&node.name) {
                let message = format!(
                    "{} is down, and its Kafka did not stop cleanly (no .kafka_cleanshutdown)",
                    node.called()
                );
                let mend = format!("start it and let it recover: kbo start {}", node.name);
                match self.mode() == Some(Mode::Instant) {
                    // Its files are like those of the frozen brokers, and there is no outage to be had for nothing.
                    true => self.warn(Some(node), message).advise(mend),
                    false => self.find(severity, Some(node), message).hint = hint(&mend),
                }
            }
            if broken.fenced.contains(&node.name) {
                let message = format!(
                    "{} is running, but its broker is not in the cluster: it is starting, hanging or crashing repeatedly",
                    node.called()
                );
                let mend = format!(
                    "see {}; wait until it has joined, repair it, or stop it: {}",
                    node.logs(),
                    node.runner.stop_command(&node.container)
                );
                self.find(severity, Some(node), message).hint = hint(&mend);
            }
            if broken.offline.contains(&node.name) {
                let message = "its Kafka runs with a log dir offline".to_owned();
                let mend =
                    "see the broker's log for the directory and the error, repair the disk, and restart the broker";
                self.find(severity, Some(node), message).hint = hint(mend);
            }
        }
        let partitions = self.input.partitions.unwrap_or_default();
        let leaderless: Vec<String> = partitions
            .iter()
            .filter(|partition| is_leaderless(partition, self.input.retired))
            .map(ToString::to_string)
            .collect();
        if !leaderless.is_empty() {
            let message = format!(
                "{} no leader: {}",
                counted(leaderless.len(), "partition has|partitions have"),
                some_of(&leaderless)
            );
            self.find(severity, None, message).hint = hint("bring back the brokers that hold them");
        }
    }
}

/// Determines which parts of the cluster are degraded.
pub(crate) fn broken_partitions(input: &Input<'_>) -> Degraded {
    let mut broken = Degraded::default();
    let partitions = input.partitions.unwrap_or_default();
    let mut names = BTreeSet::new();
    for node in input.cluster.brokers() {
        let Some(Ok(facts)) = input.facts.get(&node.name) else {
            continue;
        };
        let id = node_id(node, Some(facts));
        let lacks = |partition: &&PartitionState| {
            id.is_some_and(|id| partition.replicas.contains(&id) && !partition.isr.contains(&id))
        };
        if is_down(facts) {
            if is_unclean(facts) {
                broken.dead.insert(node.name.clone());
                names.extend(partitions.iter().filter(lacks));
            }
            continue;
        }
        if id.is_some_and(|id| is_fenced(input, id)) {
            broken.fenced.insert(node.name.clone());
            names.extend(partitions.iter().filter(lacks));
            continue;
        }
        let Some(id) = id.filter(|id| is_alive(input, node, *id)) else {
            continue;
        };
        let offline: Vec<&PartitionState> = partitions
            .iter()
            .filter(|partition| partition.offline.contains(&id))
            .collect();
        if !offline.is_empty() {
            broken.offline.insert(node.name.clone());
            names.extend(offline);
        }
    }
    names.extend(
        partitions
            .iter()
            .filter(|partition| is_leaderless(partition, input.retired)),
    );
    broken.partitions = names.into_iter().map(ToString::to_string).collect();
    broken
}

/// Whether an expected broker is not among those that are alive.
fn is_fenced(input: &Input<'_>, id: i32) -> bool {
    let is_alive = |broker: &BrokerState| broker.id == id && !broker.fenced;
    input.brokers.is_some_and(|brokers| !brokers.iter().any(is_alive))
}

/// If the broker of a replica is not alive, the replica is offline whatever the state of its disks.
fn is_alive(input: &Input<'_>, node: &Node, id: i32) -> bool {
    match input.brokers {
        Some(brokers) => brokers.iter().any(|broker| broker.id == id && !broker.fenced),
        None => !input.unasked.contains_key(&node.name),
    }
}

/// Whether Kafka stopped without leaving a marker in a log dir with partitions. A separate `metadata.log.dir` never has
/// one.
fn is_unclean(facts: &NodeFacts) -> bool {
    data(facts)
        .filter(|dir| dir.presence == Presence::Filled)
        .any(|dir| !dir.clean_marker && (dir.has_partitions || !dir.has_metadata_log))
}

/// Whether the partition has no leader although not all its brokers are retired.
pub(crate) fn is_leaderless(partition: &PartitionState, retired: &BTreeSet<i32>) -> bool {
    let candidates = if partition.isr.is_empty() {
        &partition.replicas
    } else {
        &partition.isr
    };
    partition.leader < 0 && !candidates.iter().all(|id| retired.contains(id))
}
