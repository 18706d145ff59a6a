//! Findings about nodes that are pods.
//!
//! After a new installation, only the cluster id must be set to that of the backup. Bitnami's Secret also has the directory id of each
//! controller (`controller-0-id` and so on), with which it formats an empty claim. A restore does not need those, so they are not checked.

use serde_json::json;

use super::{Finding, FindingKind, Judge, Purpose};
use crate::container::{IdSource, PodRecord};
use crate::ids::ClusterId;
use crate::inventory::{Dataset, Node, Runner};
use crate::plan::Plan;
use crate::ports::node::{LogDirLock, NodeFacts};
use crate::run::machine::Operation;
use crate::text::quoted;

/// The refusal of a plan that would leave a pod down.
pub(super) fn left_down(plan: &Plan, node: &Node) -> Option<Finding> {
    let text = "is a pod, which kbo holds down only for the time of a run: a lasting hold would block its updates, and the deletion of its namespace";
    let hint = "`kbo restart` works; to keep it down, scale its StatefulSet yourself, after checking that its persistentVolumeClaimRetentionPolicy does not delete the claims";
    // A removal has a refusal of its own.
    let stays_down = plan.stops(&node.name) && !plan.starts(&node.name) && plan.operation != Operation::Remove;
    (node.runner == Runner::Pod && stays_down).then(|| Finding::refusal(text).on(&node.name).hint(hint))
}

/// The refusal to format a pod's log dirs.
pub(crate) fn formats_itself(node: &Node) -> Option<Finding> {
    let finding = Finding::refusal("is a pod, whose own start script formats an empty claim");
    let hint = "to begin without data, delete the claims and the pods of all nodes with kubectl";
    (node.runner == Runner::Pod).then(|| finding.on(&node.name).hint(hint))
}

fn record(facts: &NodeFacts) -> Option<PodRecord> {
    PodRecord::of(&facts.container.as_ref().ok()?.as_ref()?.definition)
}

/// What keeps the pods that a plan stops from coming back as they were. `nodes` are in the order of their starts.
pub(crate) fn successors<'a>(
    plan: &Plan,
    nodes: &[Node],
    facts: impl Fn(&Node) -> Option<&'a NodeFacts>,
) -> Vec<Finding> {
    let pods = Vec::from_iter(nodes.iter().filter_map(|node| Some((node, record(facts(node)?)?))));
    // Other data may be just what a failing Kafka needs.
    let may_cure = plan.operation == Operation::Restore && plan.topics.is_none();
    let mut findings = vec![];
    for (place, (node, pod)) in pods.iter().enumerate().filter(|(_, (node, _))| plan.stops(&node.name)) {
        let is_awaited = |other: &Node| pod.follows.contains(&other.container);
        let refusal = |other: &Node, why: &str| {
            let text = format!(
                "its StatefulSet (`OrderedReady`) would create it again only when {} is ready, {why}",
                other.name
            );
            Finding::refusal(text).on(&node.name)
        };
        if let Some((other, _)) = pods
            .iter()
            .find(|(other, pod)| is_awaited(other) && pod.stuck && !(may_cure && pod.kafka_fails))
        {
            findings.push(refusal(other, "which it is not").hint("repair that pod first"));
        }
        let mut later = pods.iter().skip(place).filter(|_| !node.role.is_controller());
        if let Some((other, _)) = later.find(|(other, _)| is_awaited(other) && plan.stops(&other.name)) {
            findings.push(
                refusal(other, "which kbo starts later").hint("list the nodes in kbo.toml in the order of their pods"),
            );
        }
        if pod.outdated {
            let text = "its StatefulSet has an update waiting, which the new pod gets, and which no undo takes back";
            findings.push(
                Finding::warning(text)
                    .on(&node.name)
                    .of_kind(super::FindingKind::DoubtfulRestart),
            );
        }
    }
    findings
}

/// The source of the cluster id with which the node starts next, and the options with which kubectl finds it.
fn id_source(facts: &NodeFacts) -> Option<(IdSource, String)> {
    let pod = record(facts)?;
    let context = String::from_iter(pod.context.map(|name| format!(" --context {}", quoted(&name))));
    Some((pod.cluster_id?, format!("--namespace {}{context}", pod.namespace)))
}

impl Judge<'_> {
    /// A new installation may have drawn another cluster id. Its pods would not start on the backup, or format their next empty claim
    /// for another cluster.
    pub(super) fn reinstalled(&mut self) {
        let Purpose::Restore {
            datasets,
            cluster_id: Some(id),
            ..
        } = self.input.purpose
        else {
            return;
        };
        let nodes = || self.input.facts.values().flatten();
        // Where the data have the backup's id, the restore changes nothing about it.
        let has_it = |facts: &NodeFacts| {
            facts
                .log_dirs
                .iter()
                .any(|dir| dir.meta.as_ref().and_then(|meta| meta.cluster_id.as_ref()) == Some(id))
        };
        // But a new installation may have found the old claims, and fail on them for its other id, or be about to.
        let fails = |facts: &NodeFacts| {
            let is_unused = facts.log_dirs.iter().all(|dir| dir.lock == LogDirLock::Free);
            record(facts).is_some_and(|pod| pod.kafka_fails || is_unused)
        };
        let mut sources = Vec::from_iter(
            nodes()
                .filter(|facts| !has_it(facts) || fails(facts))
                .filter_map(id_source),
        );
        if sources.is_empty() && nodes().any(|facts| !has_it(facts) && record(facts).is_some()) {
            let hint = format!(
                "kbo has not found where the pods get their cluster id: set it to {id} in your chart, then repeat this command with --other-cluster"
            );
            let refusals = self
                .findings
                .iter_mut()
                .filter(|finding| finding.kind == FindingKind::OtherCluster);
            refusals.for_each(|finding| finding.hint = Some(hint.clone()));
        }
        if sources.is_empty() || !datasets.contains(&Dataset::Data) {
            return;
        }
        // Whoever gives an empty installation the id of a backup means it for that backup.
        if !nodes().flat_map(|facts| &facts.dirs).any(|dir| dir.has_records)
            && self.input.cluster_id.is_none_or(|named| named == id)
        {
            self.findings
                .retain(|finding| finding.kind != FindingKind::OtherCluster);
        }
        sources.dedup();
        let others = sources.iter().filter(|(source, _)| source.value != id.as_str());
        self.findings
            .extend(others.map(|(source, options)| other_id(source, options, id)));
    }
}

fn other_id(IdSource { kind, name, key, value }: &IdSource, options: &str, id: &ClusterId) -> Finding {
    let patch = |field: &str| {
        let patch = quoted(&json!({ field: { key: id } }).to_string());
        (
            format!("key {key}"),
            format!("patch {} {name} -p {patch}", kind.to_lowercase()),
        )
    };
    let (place, command) = match kind.as_str() {
        "Secret" => patch("stringData"),
        "ConfigMap" => patch("data"),
        _ if key.is_empty() => ("command".to_owned(), format!("edit statefulset {name}")),
        _ => (
            format!("variable {key}"),
            format!("set env statefulset/{name} {}", quoted(&format!("{key}={id}"))),
        ),
    };
    // kbo recognises an id in a command only while the data have it too.
    let flag = if key.is_empty() { " with --other-cluster" } else { "" };
    Finding::refusal(format!(
        "the {place} of the {kind} {name} has the cluster id {value}, and the backup needs {id}"
    ))
    .hint(format!(
        "set it with `kubectl {options} {command}` (as a user with more rights than kbo's Role), and in your chart's values too; then repeat this command{flag}"
    ))
}
