//! Whether this cluster can run on the metadata log of a backup: its feature levels, its voters and its users.

use futures_util::future::join_all;

use super::ClusterSettings;
use crate::ids::NodeName;
use crate::inventory::{Dataset, Node};
use crate::orchestrator::{Orchestrator, Prepared};
use crate::plan::{Plan, Step};
use crate::ports::serving::{FeatureRanges, ServingAnswer, ServingRequest};
use crate::preflight::Finding;
use crate::text::{quoted, some_of};
use crate::topics::Metadata;

impl Orchestrator {
    pub(super) async fn fitness(&self, prepared: &Prepared, backup: &Metadata, now: &ClusterSettings) -> Vec<Finding> {
        let nodes = self.cluster.start_order();
        let voters = join_all(nodes.iter().map(|node| self.foreign_voter(prepared, node, backup))).await;
        let mut findings = Vec::from_iter(voters.into_iter().flatten());
        for node in nodes {
            let supported = now.supported.get(&node.name).filter(|ranges| !ranges.is_empty());
            findings.extend(supported.and_then(|ranges| unsupported(prepared, node, backup, ranges)));
            findings.extend(without_voters(prepared, node, backup));
        }
        findings.extend(newer_passwords(backup, now));
        findings
    }

    /// The nodes of a dynamic quorum call its voters at the addresses in the metadata log, whatever their settings say.
    async fn foreign_voter(&self, prepared: &Prepared, node: &Node, backup: &Metadata) -> Option<Finding> {
        let records = &prepared.facts.source.as_ref()?.nodes;
        let id = records.iter().find(|record| record.name == node.name)?.node_id?;
        let own = backup.voters.iter().filter(|voter| voter.0 == id);
        let addresses = Vec::from_iter(own.map(|(_, host, port)| (host.clone(), *port)));
        let (host, port) = addresses.first()?.clone();
        // A node that is the whole cluster elects itself, and then corrects its address.
        if records.len() == 1 && addresses.len() == backup.voters.len() {
            return None;
        }
        let fact = format!("the backup's quorum is dynamic, and has this voter at {host}:{port}");
        let hint = "restore where the controllers have the backup's addresses (in Kubernetes: the same namespace and release name), or write its topics into this cluster with `kbo replay`";
        Some(self.misplaced(&node.name, addresses, &fact).await?.hint(hint))
    }

    /// The same for a static quorum whose settings come back. They bring the controller's port with them, so only the host counts.
    pub(super) async fn foreign_setting(&self, node: &NodeName, hosts: &[String]) -> Option<Finding> {
        let fact = format!(
            "controller.quorum.voters in the backup's configuration has this voter at {}",
            hosts.first()?
        );
        let addresses = Vec::from_iter(hosts.iter().map(|host| (host.clone(), ServingRequest::ANY_PORT)));
        let hint = "keep the present configuration with `--only data`; or run `kbo stop`, restore, and correct the setting before `kbo start`";
        Some(self.misplaced(node, addresses, &fact).await?.hint(hint))
    }

    async fn misplaced(&self, node: &NodeName, addresses: Vec<(String, u16)>, fact: &str) -> Option<Finding> {
        let harm = "the restored nodes would call that address, and join any cluster with this id that answers there";
        let finding = match self.ask_node(node, &ServingRequest::Locate(addresses)).await {
            Ok(ServingAnswer::Here) => return None,
            Ok(ServingAnswer::Elsewhere(Some(now))) => Finding::refusal(format!("{fact}, but it is at {now}: {harm}")),
            _ => Finding::warning(format!(
                "{fact}, and kbo cannot tell whether that leads to this node: {harm}"
            )),
        };
        Some(finding.on(node))
    }
}

impl Plan {
    /// The nodes that get the configuration of a backup.
    fn reconfigured(&self) -> impl Iterator<Item = &NodeName> {
        self.steps().filter_map(|step| match step {
            Step::Swap { node, datasets, .. } if datasets.contains(&Dataset::Config) => Some(node),
            _ => None,
        })
    }

    /// Those of them that it starts on that configuration.
    pub fn started_on_new_settings(&self) -> Vec<NodeName> {
        self.reconfigured().filter(|node| self.starts(node)).cloned().collect()
    }
}

/// A node that is down, or does not come up, may have got another Kafka or other settings than those that it last ran with.
fn refusal_if_running(prepared: &Prepared, node: &Node, text: String) -> Finding {
    if prepared.facts.was_up(&node.name) && prepared.facts.partitions.is_some() {
        Finding::refusal(text).on(&node.name)
    } else {
        Finding::warning(format!("unless it has been changed since it last ran, {text}")).on(&node.name)
    }
}

fn unsupported(prepared: &Prepared, node: &Node, backup: &Metadata, supported: &FeatureRanges) -> Option<Finding> {
    let enabled = backup.features.iter().filter(|(_, level)| **level > 0);
    let lacking = Vec::from_iter(enabled.filter_map(|(name, level)| match supported.get(name) {
        Some((lowest, highest)) if (lowest..=highest).contains(&level) => None,
        Some((lowest, highest)) => Some(format!("{name} {level} (it supports {lowest} to {highest})")),
        None => Some(format!("{name} {level} (it lacks that feature)")),
    }));
    lacking.first()?;
    let records = &prepared.facts.source.as_ref()?.nodes;
    let record = records.iter().find(|record| record.name == node.name)?;
    let image = record
        .container
        .as_ref()
        .and_then(|container| container["Config"]["Image"].as_str());
    let then = String::from_iter(
        record
            .kafka_version
            .as_deref()
            .or(image)
            .map(|which| format!(" ({which})")),
    );
    let text = format!(
        "its Kafka does not start on the feature levels of the backup: {}",
        lacking.join(", ")
    );
    let hint = format!(
        "give it the Kafka that the backup was made with{then}, or write the backup's topics into this cluster with `kbo replay`"
    );
    Some(refusal_if_running(prepared, node, text).hint(hint))
}

/// The metadata log of a static quorum has no voters, and the settings of a dynamic one have none either.
fn without_voters(prepared: &Prepared, node: &Node, backup: &Metadata) -> Option<Finding> {
    let facts = prepared.facts.node(&node.name).filter(|_| node.role.is_controller())?;
    let (setup, log) = (
        facts.kafka.as_ref()?.as_ref().ok()?,
        facts.topics.as_ref()?.as_ref().ok()?,
    );
    let gets_settings = prepared.plan.reconfigured().any(|name| *name == node.name);
    (backup.voters.is_empty() && setup.voters.is_empty() && !log.voters.is_empty() && !gets_settings).then(|| {
        let text = "it has no controller.quorum.voters, which the static quorum of the backup needs".to_owned();
        refusal_if_running(prepared, node, text)
            .hint("set controller.quorum.voters on all nodes, as at the time of the backup")
    })
}

/// Each setting of a password draws a new salt, so kbo cannot tell whether the password itself is another.
fn newer_passwords(backup: &Metadata, now: &ClusterSettings) -> Option<Finding> {
    let newer = Vec::from_iter(
        now.users
            .iter()
            .filter(|(name, salts)| backup.users.get(*name) != Some(*salts)),
    );
    let (user, salts) = newer.first()?;
    let text = format!(
        "the SCRAM passwords of {} were set after the backup: the restore brings back the backup's users and passwords, and other passwords no longer work",
        some_of(&Vec::from_iter(newer.iter().map(|(name, _)| (*name).clone())))
    );
    Some(Finding::warning(text).hint(format!(
        "give the clients the old passwords, or afterwards run for each user and mechanism `kafka-configs.sh --bootstrap-server HOST:PORT --command-config LOGIN.properties --alter --entity-type users --entity-name {} --add-config '{}=[password=PASSWORD]'`",
        quoted(user),
        salts.keys().next()?
    )))
}
