//! The start scripts of Apache's and Confluent's images. They format at every start, and end the container if the data have
//! other ids than its variables.

use super::Difference;
use super::difference::{pairs, wanted_variable, words};
use crate::ports::node::ContainerFacts;

const APACHE: &str = "/etc/kafka/docker/run";
const CONFLUENT: &str = "/etc/confluent/docker/run";

/// The entrypoint of Apache's base image, which only runs its arguments.
const ENTRYPOINT: &str = "/__cacert_entrypoint.sh";

/// What Apache's script takes if `CLUSTER_ID` is not set.
const DEFAULT_ID: &str = "5L6g3nShT-eMCtK--X86sw";

/// The ids on which a container's start script insists.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ScriptIds {
    pub(crate) cluster: Option<String>,
    pub(crate) node: Option<i32>,
}

impl ScriptIds {
    /// The ids of a container once `changes` are made to it. `None` unless its command is just one of these scripts: any other may
    /// set the variables itself.
    pub(crate) fn of(container: &ContainerFacts, changes: &[Difference]) -> Option<Self> {
        let config = &container.definition["Config"];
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
