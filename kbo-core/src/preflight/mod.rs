//! Preflight: finds everything that speaks against a run, all at once and before anything is changed.

mod companions;
mod coverage;
mod degraded;
mod hazards;
mod identity;
mod instant;
mod kafka;
mod locks;
mod log_dirs;
mod members;
mod mounted;
mod nodes;
mod owners;
mod pods;
mod replaced;
mod services;
mod space;
mod start_ids;
mod supervisors;
mod topics;

use std::collections::{BTreeMap, BTreeSet};

pub(crate) use companions::Stack;
pub use degraded::Degraded;
pub(crate) use degraded::{broken_partitions, is_leaderless};
pub(crate) use hazards::{doubted_in, harmed_by, in_doubt, wiped_by_its_start};
use jiff::Timestamp;
pub(crate) use kafka::refuse_blind_restart;
pub(crate) use locks::{Unlocked, other_directory};
pub(crate) use log_dirs::{in_tmpfs_volumes, orphaned_by_removal};
pub(crate) use members::retired_partitions;
pub use mounted::copied_once;
pub(crate) use mounted::{mounted_at, source};
pub(crate) use nodes::{CLOCK_SKEW, COPY_RATE};
pub(crate) use pods::{formats_itself, successors};
pub(crate) use services::{has_no_container, hindered};
pub(crate) use space::space_with_links;
pub(crate) use start_ids::replacement_cannot_start;
pub(crate) use supervisors::{lost_with_container, supervised_by_another};
pub(crate) use topics::Topics;

use crate::ids::{ClusterId, NodeName, RunId};
use crate::inventory::{Cluster, Dataset, Member, Node};
use crate::manifest::NodeRecord;
use crate::ports::node::{BrokerState, Cause, DirFacts, NodeError, NodeFacts, Owner, PartitionState};
use crate::ports::store::Space;
pub use crate::run::finding::{Finding, FindingKind, Severity};
use crate::run::floor::FreeFloor;
use crate::run::machine::Mode;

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
    /// Facts of each node and companion, or the error that prevented them.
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
            None => _ = judge.refuse(Some(node), "was not examined"),
        }
    }
    judge.companions();
    // Log dirs that will be formatted have no identity yet, or lose it.
    if !matches!(input.purpose, Purpose::Format) {
        judge.identities();
        judge.reinstalled();
    }
    judge.startable();
    judge.members();
    judge.degraded();
    judge.kafka();
    judge.instant();
    judge.replaced();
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

impl Finding {
    /// The refusal because a request to a node has failed.
    pub(crate) fn of_error(node: &NodeName, error: &NodeError) -> Self {
        let mut finding = Self::refusal(&error.message).on(node);
        finding.hint.clone_from(&error.hint);
        if matches!(error.cause, Some(Cause::NoContainer | Cause::NoNetwork)) {
            finding.kind = FindingKind::NoContainer;
        }
        finding
    }

    /// [`Finding::hint`] for a finding that is in the list already.
    fn advise(&mut self, hint: impl Into<String>) {
        self.hint = Some(hint.into());
    }
}

/// What a finding is about; `None` for the cluster or the store.
trait Subject {
    fn named(self) -> Option<NodeName>;
}

impl Subject for Option<&Node> {
    fn named(self) -> Option<NodeName> {
        self.map(|node| node.name.clone())
    }
}

impl Subject for Member<'_> {
    fn named(self) -> Option<NodeName> {
        Some(self.name().clone())
    }
}

impl Judge<'_> {
    fn find(&mut self, severity: Severity, node: impl Subject, message: impl Into<String>) -> &mut Finding {
        let at = self.findings.len();
        self.findings.push(Finding::new(severity, message));
        self.findings[at].node = node.named();
        &mut self.findings[at]
    }

    fn refuse(&mut self, node: impl Subject, message: impl Into<String>) -> &mut Finding {
        self.find(Severity::Refusal, node, message)
    }

    fn warn(&mut self, node: impl Subject, message: impl Into<String>) -> &mut Finding {
        self.find(Severity::Warning, node, message)
    }

    fn note(&mut self, node: impl Subject, message: impl Into<String>) {
        self.find(Severity::Note, node, message);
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ports::node::NodeErrorKind;

    #[test]
    fn a_missing_container_is_known_by_its_cause_which_only_the_error_serialises() {
        let node = "b1".parse().unwrap();
        let plain = NodeError::new(NodeErrorKind::State, "there is no container b1");
        let missing = plain.clone().caused_by(Cause::NoContainer);
        let findings = [&plain, &missing].map(|error| Finding::of_error(&node, error));
        assert_eq!(
            [findings[0].kind, findings[1].kind],
            [FindingKind::Other, FindingKind::NoContainer]
        );
        assert_eq!(serde_json::json!(findings[0]), serde_json::json!(findings[1]));
        assert_eq!(serde_json::json!(plain).get("cause"), None);
        assert_eq!(serde_json::from_value(serde_json::json!(missing)).ok(), Some(missing));
    }
}
