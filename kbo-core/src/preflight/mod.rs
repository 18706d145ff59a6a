//! Preflight: finds everything that speaks against a run, all at once and before anything is changed.

mod degraded;
mod identity;
mod instant;
mod kafka;
mod keepers;
mod kept;
mod locks;
mod log_dirs;
mod members;
mod nodes;
mod owners;
mod space;
mod start_ids;
mod topics;

pub use degraded::Degraded;
pub(crate) use degraded::{broken_partitions, is_leaderless};
pub(crate) use keepers::{kept_by_another, lost_with_container};
pub(crate) use locks::{Unlocked, other_directory};
pub(crate) use log_dirs::{in_anonymous_volumes, in_tmpfs_volumes};
pub(crate) use members::retired_partitions;
pub(crate) use nodes::{CLOCK_SKEW, COPY_RATE};
pub(crate) use start_ids::replacement_cannot_start;
pub(crate) use topics::Topics;

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use serde::Serialize;

use crate::floor::FreeFloor;
use crate::ids::{ClusterId, NodeName, RunId};
use crate::inventory::{Cluster, Dataset, Node};
use crate::machine::Mode;
use crate::manifest::NodeRecord;
use crate::ports::node::{BrokerState, Cause, DirFacts, NodeError, NodeFacts, Owner, PartitionState};
use crate::ports::store::Space;

/// Whether a finding refuses the run. Ordered from the least to the most severe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// For information.
    Note,
    /// Worth a look, but the run continues.
    Warning,
    /// The run is refused.
    Refusal,
}

/// What a finding is about, for callers that react to it. Its message may change between versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum FindingKind {
    /// The node's container, or a network of it, does not exist.
    NoContainer,
    /// The node's container is stopped, and the run does not start it.
    StaysDown,
    /// The node has another cluster id than its peers, kbo.toml or the backup.
    OtherCluster,
    /// Nothing but people reacts to it.
    Other,
}

/// A result of preflight.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Finding {
    /// Whether it refuses the run.
    pub severity: Severity,
    /// The node concerned; `None` for the cluster or the store.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeName>,
    /// The problem.
    pub message: String,
    /// How to solve it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
    /// Whether it ends when the clients of a topic stop.
    #[serde(skip)]
    pub is_of_clients: bool,
    /// What it is about. `--json` does not show it.
    #[serde(skip)]
    pub kind: FindingKind,
}

impl Finding {
    fn new(severity: Severity, message: impl Into<String>) -> Self {
        Self {
            severity,
            node: None,
            message: message.into(),
            hint: None,
            is_of_clients: false,
            kind: FindingKind::Other,
        }
    }

    /// A reason to refuse the run.
    pub fn refusal(message: impl Into<String>) -> Self {
        Self::new(Severity::Refusal, message)
    }

    /// A problem that does not prevent the run.
    pub fn warning(message: impl Into<String>) -> Self {
        Self::new(Severity::Warning, message)
    }

    /// Something worth knowing before the run.
    pub fn note(message: impl Into<String>) -> Self {
        Self::new(Severity::Note, message)
    }

    /// Names the node concerned.
    #[must_use]
    pub fn on(mut self, node: &NodeName) -> Self {
        self.node = Some(node.clone());
        self
    }

    /// Adds what to do about it.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    pub(crate) fn of_kind(self, kind: FindingKind) -> Self {
        Self { kind, ..self }
    }

    /// The refusal because a request to a node has failed.
    pub(crate) fn of_error(node: &NodeName, error: &NodeError) -> Self {
        // These are the engine's words. It has no code for a missing network.
        let lacks_network = error.message.contains("network") && error.message.contains("not found");
        let mut finding = Self::refusal(&error.message).on(node);
        finding.hint.clone_from(&error.hint);
        if lacks_network || error.cause == Some(Cause::NoContainer) {
            finding.kind = FindingKind::NoContainer;
        }
        finding
    }

    /// Marks it as one that ends when the clients of a topic stop.
    #[must_use]
    pub(crate) fn of_clients(mut self) -> Self {
        self.is_of_clients = true;
        self
    }

    /// The finding with its severity: `refused: b1: its disk is full`.
    pub fn weighed(&self) -> String {
        let weight = match self.severity {
            Severity::Note => "note",
            Severity::Warning => "warning",
            Severity::Refusal => "refused",
        };
        format!("{weight}: {self}")
    }
}

impl std::fmt::Display for Finding {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if let Some(node) = &self.node {
            write!(f, "{node}: ")?;
        }
        f.write_str(&self.message)?;
        match &self.hint {
            Some(hint) => write!(f, " ({hint})"),
            None => Ok(()),
        }
    }
}

/// The purpose of the run, on which the checks depend.
#[derive(Debug, Clone, PartialEq)]
pub enum Purpose {
    /// A backup of these datasets.
    Backup {
        /// Datasets to back up.
        datasets: Vec<Dataset>,
        /// How consistent data are obtained; `None` for a backup of configuration alone, which is possible at any time.
        mode: Option<Mode>,
    },
    /// A restore of these datasets.
    Restore {
        /// Datasets to replace.
        datasets: Vec<Dataset>,
        /// Bytes to stage for each directory of a node's dataset; `None` for a directory that the backup does not hold.
        need: BTreeMap<(NodeName, Dataset), Vec<Option<u64>>>,
        /// Cluster id of the backup.
        cluster_id: Option<ClusterId>,
        /// Whether the backup may be of another cluster.
        other_cluster: bool,
        /// The nodes at the time of the backup.
        nodes: Vec<NodeRecord>,
        /// Whether the stopped nodes are started again. If so, they must be able to start.
        starts: bool,
    },
    /// A start, stop or restart.
    Power,
    /// Creation or removal of containers, any of which may be missing.
    Containers,
    /// Formatting of log dirs.
    Format,
    /// A check without a run, as by `kbo status`.
    Look,
}

/// Everything that the checks are based on.
#[derive(Debug)]
pub struct Input<'a> {
    /// The nodes and their order.
    pub cluster: &'a Cluster,
    /// The configured cluster id.
    pub cluster_id: Option<&'a ClusterId>,
    /// The purpose of the run.
    pub purpose: &'a Purpose,
    /// Facts of each node, or the error that prevented them.
    pub facts: &'a BTreeMap<NodeName, Result<NodeFacts, NodeError>>,
    /// Time by the centre's clock when the facts were collected.
    pub now: Timestamp,
    /// Whether the metadata quorum is operational, with the reason if not; `None` if no controller is running.
    pub quorum: Option<&'a Result<(), String>>,
    /// All partitions, if a broker reported them.
    pub partitions: Option<&'a [PartitionState]>,
    /// The registered brokers, if a broker reported them.
    pub brokers: Option<&'a [BrokerState]>,
    /// The voters as (`node.id`, whether it keeps up), if the leader reported them.
    pub voters: Option<&'a [(i32, bool)]>,
    /// `node.id` of nodes that are gone for good.
    pub retired: &'a BTreeSet<i32>,
    /// Whether the operator accepts a backup of a degraded cluster.
    pub allow_degraded: bool,
    /// Running brokers whose Kafka cannot be queried, with the error. Unless it is `Unreachable`, another attempt will
    /// not help.
    pub unasked: &'a BTreeMap<NodeName, NodeError>,
    /// Size and free space of the store; `None` if it has none, or does not report them.
    pub store: Option<Space>,
    /// Whether it is a repository, to which a backup adds only what is new.
    pub deduplicates: bool,
    /// Stored bytes per raw byte by dataset, from the last backup of the same kind.
    pub ratios: &'a BTreeMap<Dataset, f64>,
    /// Cluster id of the store's backups of this name.
    pub adopted_id: Option<&'a ClusterId>,
    /// Percentage of free space below which to warn.
    pub warn_free_percent: u8,
    /// Free space that every node must retain while archives are made.
    pub node_free_floor: FreeFloor,
    /// The process that asks.
    pub asker: &'a Owner,
    /// Runs with an open journal in the store of that process.
    pub known: &'a [RunId],
}

/// Performs all checks that apply to the purpose. The most severe findings come first.
pub fn judge(input: &Input<'_>) -> Vec<Finding> {
    let mut judge = Judge {
        input,
        findings: vec![],
    };
    for node in input.cluster.start_order() {
        match input.facts.get(&node.name) {
            Some(Ok(facts)) => judge.node(node, facts),
            Some(Err(error)) => judge.findings.push(Finding::of_error(&node.name, error)),
            None => judge.refuse(Some(node), "was not examined".to_owned(), None),
        }
    }
    // Log dirs that will be formatted have no identity yet, or lose it.
    if !matches!(input.purpose, Purpose::Format) {
        judge.identities();
    }
    judge.startable();
    judge.members();
    judge.degraded();
    judge.kafka();
    judge.instant();
    judge.kept();
    judge.node_space();
    judge.store_space();
    judge
        .findings
        .sort_by_key(|finding| std::cmp::Reverse(finding.severity));
    judge.findings
}

/// Whether any finding refuses the run.
pub fn refuses(findings: &[Finding]) -> bool {
    findings.iter().any(|finding| finding.severity == Severity::Refusal)
}

struct Judge<'a> {
    input: &'a Input<'a>,
    findings: Vec<Finding>,
}

impl Judge<'_> {
    fn find(&mut self, severity: Severity, node: Option<&Node>, message: String, hint: Option<String>) {
        self.findings.push(Finding {
            node: node.map(|node| node.name.clone()),
            hint,
            ..Finding::new(severity, message)
        });
    }

    fn refuse(&mut self, node: Option<&Node>, message: String, hint: Option<String>) {
        self.find(Severity::Refusal, node, message, hint);
    }

    fn warn(&mut self, node: Option<&Node>, message: String, hint: Option<String>) {
        self.find(Severity::Warning, node, message, hint);
    }

    fn note(&mut self, node: Option<&Node>, message: String) {
        self.find(Severity::Note, node, message, None);
    }

    /// Whether the run backs up data. Such a backup must include all data of the cluster.
    fn backs_up_data(&self) -> bool {
        self.mode().is_some()
    }

    /// How a backup obtains consistent data.
    fn mode(&self) -> Option<Mode> {
        match self.input.purpose {
            Purpose::Backup { mode, .. } => *mode,
            _ => None,
        }
    }

    /// Whether the run reads or replaces the directory, instead of only checking its identity.
    fn concerns(&self, dir: &DirFacts) -> bool {
        match self.input.purpose {
            Purpose::Backup { datasets, .. } | Purpose::Restore { datasets, .. } => datasets.contains(&dir.dataset),
            Purpose::Power | Purpose::Containers | Purpose::Format | Purpose::Look => true,
        }
    }
}
