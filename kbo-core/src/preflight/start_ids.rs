//! Findings about containers that certainly do not start on the data that they are about to get: their cluster id or node id
//! differs. The start scripts of Apache's and Confluent's images format at every start, and end the container if the data have
//! other ids than its variables.

use super::{Finding, Judge, Purpose, Severity};
use crate::container::{Difference, pairs, wanted_variable, words};
use crate::ids::ClusterId;
use crate::inventory::{Dataset, Node};
use crate::ports::node::{ContainerFacts, LogDirLock, MetaProperties, NodeFacts};

const APACHE: &str = "/etc/kafka/docker/run";
const CONFLUENT: &str = "/etc/confluent/docker/run";

/// The entrypoint of Apache's base image, which only runs its arguments.
const ENTRYPOINT: &str = "/__cacert_entrypoint.sh";

/// What Apache's script takes if `CLUSTER_ID` is not set.
const DEFAULT_ID: &str = "5L6g3nShT-eMCtK--X86sw";

/// The ids on which a container's start script insists.
#[derive(Debug, PartialEq, Eq)]
struct ScriptIds {
    cluster: Option<String>,
    node: Option<i32>,
}

impl ScriptIds {
    /// The ids of a container once `changes` are made to it. `None` unless its command is just one of these scripts: any other may
    /// set the variables itself.
    fn of(container: &ContainerFacts, changes: &[Difference]) -> Option<Self> {
        // A pod has variables that its definition does not show.
        let config = container.definition["Pod"]
            .is_null()
            .then_some(&container.definition["Config"])?;
        let change = |what: &str| changes.iter().find(|change| change.what == what);
        let repository = |image: &str| image.rsplit_once(':').map_or(image, |(name, _)| name).to_owned();
        if change("image").is_some_and(|image| repository(&image.wanted) != repository(&image.actual)) {
            return None;
        }
        let part = |what, key: &str| change(what).map_or_else(|| words(&config[key]), |change| change.wanted.clone());
        let line = format!("{} {}", part("entrypoint", "Entrypoint"), part("command", "Cmd"));
        let script = line.trim().trim_start_matches(ENTRYPOINT).trim();
        let is_replaced = container
            .mounts
            .iter()
            .any(|mount| script.starts_with(&mount.destination));
        if ![APACHE, CONFLUENT].contains(&script) || is_replaced {
            return None;
        }
        let present = pairs(&config["Env"]);
        let variable = |name: &str| {
            let value = wanted_variable(changes, name).or_else(|| present.get(name).map(String::as_str));
            value.filter(|value| !value.is_empty())
        };
        let cluster = variable("CLUSTER_ID").or((script == APACHE).then_some(DEFAULT_ID));
        Some(Self {
            cluster: cluster.map(str::to_owned),
            node: variable("KAFKA_NODE_ID").and_then(|id| id.trim().parse().ok()),
        })
    }
}

impl Judge<'_> {
    /// Checks the container against the backup that is restored.
    pub(super) fn starts_on_the_backup(&mut self, node: &Node, facts: &NodeFacts) {
        let Purpose::Restore {
            datasets,
            cluster_id,
            nodes,
            ..
        } = self.input.purpose
        else {
            return;
        };
        let (true, Ok(Some(container))) = (datasets.contains(&Dataset::Data), &facts.container) else {
            return;
        };
        let record = nodes.iter().find(|record| record.name == node.name);
        let node_id = record.and_then(|record| record.node_id);
        let by_script = script_ids(container, facts, &[]).and_then(|ids| mismatch(&ids, cluster_id.as_ref(), node_id));
        let keeps_config = node.config.is_none() || !datasets.contains(&Dataset::Config);
        let by_config = || {
            let setup = facts.kafka.as_ref()?.as_ref().ok().filter(|_| keeps_config)?;
            // Kafka has run with this id, so the configuration that was read is the real one.
            let own = setup
                .node_id
                .filter(|id| meta(facts).and_then(|meta| meta.node_id) == Some(*id))?;
            let other = node_id.filter(|id| *id != own)?;
            Some((format!("node.id={own}"), format!("node.id={other}")))
        };
        let Some((has, needs)) = by_script.or_else(by_config) else {
            return;
        };
        // A node that is down stays down, and its container can be changed after the restore.
        let severity = if container.state.is_up() {
            Severity::Refusal
        } else {
            Severity::Warning
        };
        let text = format!("its container has {has}, and does not start on the backup, which needs {needs}");
        let hint = format!(
            "back up what it holds now, since a new container may not have it; run `kbo stop`, set {needs}, recreate the container without starting it (`docker compose up --no-start`, or `kbo run --recreate --no-start`), restore, and run `kbo start`"
        );
        self.find(severity, Some(node), text).advise(hint);
    }
}

/// The finding if the container that differs from the present one by `changes` does not start on the node's data.
pub(crate) fn replacement_cannot_start(
    node: &Node,
    facts: &NodeFacts,
    changes: &[Difference],
    is_started: bool,
) -> Option<Finding> {
    let (container, meta) = (facts.container.as_ref().ok()?.as_ref()?, meta(facts)?);
    let ids = script_ids(container, facts, changes)?;
    let (has, needs) = mismatch(&ids, meta.cluster_id.as_ref(), meta.node_id)?;
    let text = format!("its new container has {has}, and does not start on the node's data, which need {needs}");
    let finding = if is_started {
        Finding::refusal(text).hint(format!(
            "set {needs} in its definition; if other data are to be restored, run `kbo stop`, repeat this with --no-start, and restore with --other-cluster"
        ))
    } else {
        Finding::warning(text).hint("restore the data that belong to it before `kbo start`")
    };
    Some(finding.on(&node.name))
}

fn meta(facts: &NodeFacts) -> Option<&MetaProperties> {
    facts.log_dirs.iter().find_map(|dir| dir.meta.as_ref())
}

/// `None` also if the container runs on data that its variables should have kept it from: somebody has changed the script.
fn script_ids(container: &ContainerFacts, facts: &NodeFacts, changes: &[Difference]) -> Option<ScriptIds> {
    let runs = facts.log_dirs.iter().any(|dir| dir.lock == LogDirLock::Held);
    let present = ScriptIds::of(container, &[]).zip(meta(facts));
    let differs = present.is_some_and(|(ids, meta)| mismatch(&ids, meta.cluster_id.as_ref(), meta.node_id).is_some());
    ScriptIds::of(container, changes).filter(|_| !(runs && differs))
}

/// The variables as they are, and as data with these ids need them; `None` if they fit.
fn mismatch(ids: &ScriptIds, cluster: Option<&ClusterId>, node: Option<i32>) -> Option<(String, String)> {
    let pairs = [
        ("CLUSTER_ID", ids.cluster.clone(), cluster.map(ToString::to_string)),
        (
            "KAFKA_NODE_ID",
            ids.node.map(|id| id.to_string()),
            node.map(|id| id.to_string()),
        ),
    ];
    let differing = pairs.into_iter().filter_map(|(name, has, needs)| {
        let (has, needs) = has.zip(needs).filter(|(has, needs)| has != needs)?;
        Some((format!("{name}={has}"), format!("{name}={needs}")))
    });
    differing.reduce(|one, other| {
        (
            format!("{} and {}", one.0, other.0),
            format!("{} and {}", one.1, other.1),
        )
    })
}
