//! Findings about membership: registered brokers and voters of the quorum that are not in kbo.toml.
//!
//! With Kafka before 4.0, there is no warning about such a broker if it is down and has no replicas. It has no records, so the
//! backup is complete without it.

use std::collections::{BTreeMap, BTreeSet};

use super::{Input, Judge, Severity};
use crate::inventory::Node;
use crate::ports::node::{NodeFacts, PartitionState};
use crate::text::some_of;

impl Judge<'_> {
    /// A backup holds the nodes in kbo.toml, so the cluster must not have any others.
    pub(super) fn members(&mut self) {
        if !self.backs_up_data() {
            return;
        }
        // A node with an unknown id may be the missing one. It is refused for another reason.
        let Some(known) = known(self.input) else { return };
        self.brokers(&known);
        self.voters(&known);
        self.members_by_files(&known);
    }

    /// What no running Kafka has told is in the newest copy of the metadata log, or for a static quorum in the configuration.
    fn members_by_files(&mut self, known: &BTreeMap<i32, &Node>) {
        let input = self.input;
        let nodes = || input.facts.values().flatten();
        let log = nodes()
            .flat_map(|facts| facts.topics.iter().flatten())
            .max_by_key(|log| log.end);
        let mut voters: BTreeSet<&i32> = log.iter().flat_map(|log| &log.voters).collect();
        if voters.is_empty() {
            voters.extend(
                nodes()
                    .flat_map(|facts| facts.kafka.iter().flatten())
                    .flat_map(|setup| &setup.voters),
            );
        }
        let mut check = |id: i32, severity: Severity, text: String| {
            if !known.contains_key(&id) && !input.retired.contains(&id) {
                let hint = format!(
                    "add a [[node]] with node_id = {id} to kbo.toml; if it is gone for good, set retired = [{id}] under [cluster]"
                );
                self.find(severity, None, text).advise(hint);
            }
        };
        for &id in voters.into_iter().filter(|_| input.voters.is_none()) {
            check(
                id,
                Severity::Refusal,
                format!("the voter {id} of the quorum is not in kbo.toml"),
            );
        }
        let is_untold = input.brokers.is_none() && input.partitions.is_none();
        for &(id, holds) in log.iter().flat_map(|log| &log.brokers).filter(|_| is_untold) {
            let (severity, held) = if holds {
                (Severity::Refusal, "replicas")
            } else {
                (Severity::Warning, "no replica")
            };
            check(
                id,
                severity,
                format!("the broker {id} is registered, holds {held} and is not in kbo.toml"),
            );
        }
    }

    fn brokers(&mut self, known: &BTreeMap<i32, &Node>) {
        let registered = self.input.brokers.unwrap_or_default();
        let held = held_by(self.input.partitions.unwrap_or_default());
        let ids: BTreeSet<i32> = registered
            .iter()
            .map(|broker| broker.id)
            .chain(held.keys().copied())
            .collect();
        let server = registered.iter().find(|broker| !broker.fenced);
        let server = server.map_or_else(|| "HOST:PORT".to_owned(), |broker| broker.address.clone());
        for id in ids {
            if known.get(&id).is_some_and(|node| node.role.is_broker()) {
                continue;
            }
            let broker = registered.iter().find(|broker| broker.id == id);
            let at = broker
                .map(|broker| format!(" ({})", broker.address))
                .unwrap_or_default();
            let is_alive = broker.is_some_and(|broker| !broker.fenced);
            let is_retired = self.input.retired.contains(&id);
            let holds = held.get(&id).map(Vec::as_slice).unwrap_or_default();
            if is_alive {
                let retired = if is_retired { ", though retired names it" } else { "" };
                let text = format!(
                    "the broker {id}{at} is registered and alive{retired}, but not in kbo.toml: its data would not be backed up"
                );
                let hint = format!("add a [[node]] with role = \"broker\" and node_id = {id} to kbo.toml");
                self.refuse(None, text).advise(hint);
            } else if holds.is_empty() && broker.is_some() {
                let text =
                    format!("the broker {id}{at} is registered but fenced, holds no replica and is not in kbo.toml");
                let hint = format!(
                    "if it is gone for good: kafka-cluster.sh unregister --bootstrap-server {server} --id {id}"
                );
                self.warn(None, text).advise(hint);
            } else if is_retired {
                let text = format!("the retired broker {id} still holds replicas of {}", some_of(holds));
                self.note(None, text);
            } else {
                let text = format!(
                    "the broker {id}{at} is not alive and not in kbo.toml, but holds replicas of {}",
                    some_of(holds)
                );
                let hint = format!(
                    "add it to kbo.toml; if it is gone for good, move its replicas away (kafka-reassign-partitions.sh), or set retired = [{id}] under [cluster]"
                );
                self.refuse(None, text).advise(hint);
            }
        }
    }

    fn voters(&mut self, known: &BTreeMap<i32, &Node>) {
        for &(id, keeps_up) in self.input.voters.unwrap_or_default() {
            if known.get(&id).is_some_and(|node| node.role.is_controller()) {
                continue;
            }
            let is_retired = self.input.retired.contains(&id);
            let (severity, state) = match (keeps_up, is_retired) {
                (true, _) => (Severity::Refusal, "is alive but not in kbo.toml"),
                (false, false) => (Severity::Refusal, "does not keep up and is not in kbo.toml"),
                (false, true) => (Severity::Note, "is retired"),
            };
            let hint = if keeps_up {
                format!("add a [[node]] with role = \"controller\" and node_id = {id} to kbo.toml")
            } else {
                format!(
                    "add it to kbo.toml; if it is gone for good, remove it from the quorum (kafka-metadata-quorum.sh remove-controller, or controller.quorum.voters), or set retired = [{id}] under [cluster]"
                )
            };
            let hint = (severity != Severity::Note).then_some(hint);
            self.find(severity, None, format!("the voter {id} of the quorum {state}"))
                .hint = hint;
        }
    }
}

/// The nodes by `node.id`; `None` if an id is unknown.
fn known<'a>(input: &'a Input<'_>) -> Option<BTreeMap<i32, &'a Node>> {
    let nodes = input.cluster.start_order().iter();
    nodes
        .map(|node| {
            let facts = input.facts.get(&node.name).and_then(|facts| facts.as_ref().ok());
            Some((node_id(node, facts)?, node))
        })
        .collect()
}

/// The `node.id` of a node: from its log dirs, else from its Kafka configuration, else from kbo.toml.
pub(super) fn node_id(node: &Node, facts: Option<&NodeFacts>) -> Option<i32> {
    let of_dirs = || facts?.dirs.iter().find_map(|dir| dir.meta.as_ref()?.node_id);
    let of_setup = || facts?.kafka.as_ref()?.as_ref().ok()?.node_id;
    of_dirs().or_else(of_setup).or(node.node_id)
}

/// The partitions of which each `node.id` holds a replica.
fn held_by(partitions: &[PartitionState]) -> BTreeMap<i32, Vec<String>> {
    let mut held: BTreeMap<i32, Vec<String>> = BTreeMap::new();
    for partition in partitions {
        for id in &partition.replicas {
            held.entry(*id).or_default().push(partition.to_string());
        }
    }
    held
}

/// Caveats about retired brokers that are still listed as replicas.
pub(crate) fn retired_partitions(partitions: &[PartitionState], retired: &BTreeSet<i32>) -> Vec<String> {
    let held = held_by(partitions);
    let of = |id: &i32| {
        Some(format!(
            "the retired broker {id} is a replica of {}",
            held.get(id)?.join(", ")
        ))
    };
    retired.iter().filter_map(of).collect()
}
