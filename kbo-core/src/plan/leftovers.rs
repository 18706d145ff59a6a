//! What dead runs have left behind, and what a new run does about it first.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::ids::{NodeName, RunId};

/// What dead runs have left behind.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leftovers {
    /// Runs that died, with the nodes that they left stopped or on their data. These are undone first.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub adopted: BTreeMap<RunId, BTreeSet<NodeName>>,
    /// Runs whose work folders are removed, with the nodes that have them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub swept: BTreeMap<RunId, BTreeSet<NodeName>>,
    /// Whether unfinished backups of dead runs are removed from the store.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unfinished: bool,
}

impl Leftovers {
    /// Whether there is nothing to clean up.
    pub fn is_empty(&self) -> bool {
        self.adopted.is_empty() && self.swept.is_empty() && !self.unfinished
    }

    /// The nodes whose work folders are removed.
    pub(crate) fn swept_nodes(&self) -> BTreeSet<&NodeName> {
        self.swept.values().flatten().collect()
    }

    /// One line for each cleanup.
    pub(super) fn lines(&self) -> Vec<String> {
        let on = |nodes: &BTreeSet<NodeName>| {
            let nodes: Vec<&str> = nodes.iter().map(NodeName::as_str).collect();
            match nodes.is_empty() {
                true => String::new(),
                false => format!(" on {}", super::shown::listed(&nodes)),
            }
        };
        let adopted = self.adopted.iter();
        let adopted = adopted.map(|(run, nodes)| format!("clean up after the dead run {run}{}", on(nodes)));
        let swept = self.swept.iter();
        let swept = swept.map(|(run, nodes)| format!("remove the work folder of run {run}{}", on(nodes)));
        let unfinished = self
            .unfinished
            .then(|| "remove unfinished backups from the store, if there are any".to_owned());
        adopted.chain(swept).chain(unfinished).collect()
    }
}
