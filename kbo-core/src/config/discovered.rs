//! What a configuration without kbo.toml knows beside its keys.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use crate::ids::NodeName;
use crate::inventory::{Cluster, Companion};

/// Such a configuration has the directories of every companion whose data a run has ever asked for, so that any command can undo that
/// run or restore its backup. A new run gets all but those that the user has dropped since.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Discovered {
    /// The folder in which kbo remembers the cluster.
    pub folder: PathBuf,
    /// The companions whose data were dropped with `--without-data`, with their services.
    pub unasked: BTreeMap<NodeName, String>,
    /// The companions that do not depend on Kafka. Each takes part in a run only with the data of one of these.
    pub only_with: BTreeMap<NodeName, BTreeSet<NodeName>>,
}

impl Discovered {
    /// The cluster of a run that needs these companions with their data, beside what was asked for.
    pub fn narrow(&self, cluster: &Cluster, needed: &[NodeName]) -> Cluster {
        let is_asked = |name: &NodeName| needed.contains(name) || !self.unasked.contains_key(name);
        let takes_part = |one: &&Companion| {
            needed.contains(&one.name)
                || self
                    .only_with
                    .get(&one.name)
                    .is_none_or(|with| with.iter().any(is_asked))
        };
        let mut companions: Vec<Companion> = cluster.companions().iter().filter(takes_part).cloned().collect();
        for companion in companions.iter_mut().filter(|one| !is_asked(&one.name)) {
            companion.data.clear();
        }
        cluster
            .clone()
            .with_companions(companions)
            .unwrap_or_else(|_| cluster.clone())
    }
}
