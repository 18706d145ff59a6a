//! Data that a restore replaced and that the nodes still keep, collected over the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::ids::{NodeName, RunId};
use crate::inventory::{Cluster, Dataset, Member, Node};
use crate::ports::node::{NodeError, NodeFacts};
use crate::preflight::Finding;
use crate::text::{human, some_of};

/// Precedes the log dir in [`KeptOn::dir`] if only some of its partitions are kept.
pub const PARTITIONS_OF: &str = "partitions of ";

/// The data that one run replaced, on every node that keeps some of them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Kept {
    /// The run that replaced them.
    pub run: RunId,
    /// Start of that run.
    pub since: Timestamp,
    /// Whether the data are removed automatically once all their nodes have been ready. Otherwise the operator asked to
    /// keep them, and removes them.
    pub until_ready: bool,
    /// Total size of the files.
    pub bytes: u64,
    /// Whether no reachable node lacks its part. `kbo previous restore` needs all of them.
    pub complete: bool,
    /// The directories, by node.
    pub dirs: Vec<KeptOn>,
}

/// One kept directory on a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptOn {
    /// The node that keeps the data.
    pub node: NodeName,
    /// The dataset that was replaced.
    pub dataset: Dataset,
    /// Its original path, as configured.
    pub dir: String,
    /// Its current path.
    pub path: String,
    /// Size of its files; 0 if it was empty or did not exist.
    pub bytes: u64,
    /// Whether it has only some partitions of a log dir. They can never take its place.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub partitions_only: bool,
    /// Whether it is the state of a companion's Streams application, and none of the configured directories.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_streams_state: bool,
    /// Whether a companion was started on a mixture of these data and the live ones, which may have damaged both.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub mixed: bool,
}

impl KeptOn {
    /// Whether it is one of the configured directories of this node or companion.
    pub(crate) fn is_data_of(&self, name: &NodeName) -> bool {
        self.node == *name && !self.is_streams_state
    }
}

impl Kept {
    /// Everything that the nodes of `cluster` report as kept, oldest run first.
    pub fn of<'a>(cluster: &Cluster, facts: impl IntoIterator<Item = (&'a NodeName, &'a NodeFacts)>) -> Vec<Self> {
        let mut kept: BTreeMap<(RunId, bool), Vec<KeptOn>> = BTreeMap::new();
        let mut told = BTreeSet::new();
        for (node, facts) in facts {
            let Ok(dirs) = &facts.kept else { continue };
            told.insert(node);
            for dir in dirs {
                let on = KeptOn {
                    node: node.clone(),
                    dataset: dir.dataset,
                    dir: dir.dir.clone(),
                    path: dir.path.clone(),
                    bytes: dir.bytes,
                    partitions_only: dir.partitions_only,
                    is_streams_state: dir.is_streams_state,
                    mixed: dir.damage.is_some() && cluster.companion(node).is_some(),
                };
                kept.entry((dir.run.clone(), dir.until_ready)).or_default().push(on);
            }
        }
        let of_run = |run: &RunId| -> Vec<KeptOn> {
            let parts = kept.iter().filter(|((of, _), _)| of == run);
            parts.flat_map(|(_, dirs)| dirs.clone()).collect()
        };
        let is_complete = |run: &RunId| {
            let all = of_every_node(cluster, of_run(run));
            let nodes = cluster.members().filter(|node| told.contains(node.name()));
            nodes.flat_map(|node| unkept(node, &all)).next().is_none()
        };
        let gathered = kept.iter().map(|((run, until_ready), dirs)| Self {
            since: run.time(),
            bytes: dirs.iter().map(|dir| dir.bytes).sum(),
            complete: is_complete(run) && !dirs.iter().any(|dir| dir.mixed),
            run: run.clone(),
            until_ready: *until_ready,
            dirs: dirs.clone(),
        });
        gathered.collect()
    }

    /// Nodes that were reached but could not tell what they keep.
    pub fn unknown<'a>(
        facts: impl IntoIterator<Item = (&'a NodeName, &'a NodeFacts)>,
    ) -> Vec<(&'a NodeName, &'a NodeError)> {
        let unknown = |(node, facts): (&'a NodeName, &'a NodeFacts)| Some((node, facts.kept.as_ref().err()?));
        facts.into_iter().filter_map(unknown).collect()
    }

    /// The nodes that keep some of the data.
    pub fn nodes(&self) -> BTreeSet<&NodeName> {
        self.dirs.iter().map(|dir| &dir.node).collect()
    }

    /// One line for each directory: node, path and size.
    pub fn lines(&self) -> Vec<String> {
        let line = |dir: &KeptOn| match dir.bytes {
            _ if dir.mixed => format!("{}: {} (these and its live data may be damaged)", dir.node, dir.path),
            0 => format!("{}: {} (empty: there was nothing to replace)", dir.node, dir.path),
            bytes => format!("{}: {} ({})", dir.node, dir.path, human(bytes)),
        };
        self.dirs.iter().map(line).collect()
    }

    /// Whether a node keeps single partitions.
    pub(crate) fn has_partitions(&self) -> bool {
        self.dirs.iter().any(|kept| kept.partitions_only)
    }

    /// A warning for each companion that has run on a mixture.
    pub(crate) fn mixtures(&self) -> Vec<Finding> {
        let names = BTreeSet::from_iter(self.dirs.iter().filter(|dir| dir.mixed).map(|dir| &dir.node));
        let text =
            |name| format!("the data of {name} may be damaged: it was started when only a part of them was replaced");
        let hint = format!(
            "check them, or restore a backup; then `kbo previous discard {}` ends this warning",
            self.run
        );
        names
            .into_iter()
            .map(|name| Finding::warning(text(name)).on(name).hint(hint.clone()))
            .collect()
    }

    /// Commands that restore the data, where possible, and remove them.
    pub fn commands(&self) -> String {
        let run = &self.run;
        match self.complete {
            true => format!("`kbo previous restore {run}` brings it back, `kbo previous discard {run}` removes it"),
            false if self.has_partitions() && self.dirs.iter().any(|dir| !dir.partitions_only) => {
                format!(
                    "copy what you need of the whole directories by hand; {}",
                    commands_for_partitions(run)
                )
            }
            false if self.has_partitions() => commands_for_partitions(run),
            false if self.dirs.iter().any(|dir| dir.mixed) => {
                format!("copy what you need by hand; `kbo previous discard {run}` removes it")
            }
            false => format!(
                "kbo cannot bring it back because some nodes no longer keep their part; copy it by hand, or remove it with `kbo previous discard {run}`"
            ),
        }
    }
}

pub(crate) fn commands_for_partitions(run: &RunId) -> String {
    format!(
        "`kbo previous restore {run}` puts the records that the topics lack into new topics, `kbo previous discard {run}` removes the files"
    )
}

/// The kept directories of the datasets that a restore replaces everywhere or nowhere.
pub(crate) fn of_every_node(cluster: &Cluster, mut kept: Vec<KeptOn>) -> Vec<KeptOn> {
    kept.retain(|dir| !cluster.keeps_config || dir.dataset == Dataset::Data);
    kept
}

/// Directories of the node that are not kept, among the datasets that are kept on any node.
pub fn lacking(node: &Node, kept: &[KeptOn]) -> Vec<String> {
    unkept(node.into(), kept)
}

/// The same for a node or a companion. A companion that keeps nothing may have had no part in the restore.
pub(crate) fn unkept(node: Member<'_>, kept: &[KeptOn]) -> Vec<String> {
    if node.role().is_none() && kept.iter().all(|dir| !dir.is_data_of(node.name())) {
        return vec![];
    }
    let datasets: BTreeSet<Dataset> = kept.iter().map(|dir| dir.dataset).collect();
    let dirs = datasets.iter().flat_map(|dataset| node.dirs(*dataset));
    dirs.filter(|dir| !kept.iter().any(|kept| kept.node == *node.name() && kept.dir == *dir))
        .collect()
}

impl fmt::Display for Kept {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nodes: Vec<String> = self.nodes().iter().map(ToString::to_string).collect();
        let (run, size, nodes) = (&self.run, human(self.bytes), some_of(&nodes));
        write!(f, "data replaced by run {run} ({size} on {nodes})")
    }
}
