//! How a run keeps the records safe from a start that kbo cannot call harmless.
//!
//! Where the start cannot reach kbo's files, a snapshot is enough. It takes milliseconds, so it is taken even if the doubt has ended.
//! Otherwise a doubt sends the records to the store first: in the window if all nodes are down in it, and else before the run.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::shown::listed;
use super::{Plan, Step};
use crate::ids::{BackupId, NodeName};
use crate::inventory::Dataset;
use crate::ports::container::Precaution;
use crate::ports::node::NodeFacts;
use crate::run::machine::{Operation, Phase};

/// The phases of a cold backup that is complete before any node starts.
const SAVED_FIRST: [Phase; 9] = [
    Phase::Preflight,
    Phase::Stopping,
    Phase::Proving,
    Phase::Snapshotting,
    Phase::Archiving,
    Phase::Committing,
    Phase::Starting,
    Phase::Settling,
    Phase::Cleaning,
];

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Safeguard {
    /// The nodes whose start kbo doubts.
    pub(crate) doubted: BTreeSet<NodeName>,
    /// Those of them for which a snapshot is not enough.
    pub(crate) exposed: BTreeSet<NodeName>,
    /// The nodes that get a snapshot before they start on their own data.
    pub(crate) snapshots: BTreeSet<NodeName>,
    pub(crate) saving: Option<Saving>,
    /// Whether the backup before the run may be a cold one. A restart of some nodes does not ask for a stop of the others.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) may_stop_all: bool,
    /// The backup that was made before the run.
    pub(crate) backup: Option<BackupId>,
    /// Set if the run is refused where its stops could lose what producers write. It says how to get past that refusal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) spares_producers: Option<String>,
}

/// When the records go to the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Saving {
    InWindow,
    Ahead,
}

impl Safeguard {
    pub(super) fn is_idle(&self) -> bool {
        *self == Self::default()
    }

    pub(crate) fn saves_in_window(&self) -> bool {
        self.saving == Some(Saving::InWindow)
    }

    pub(crate) fn precaution(&self, name: &NodeName) -> Option<Precaution> {
        if self.saves_in_window() && self.exposed.contains(name) {
            return Some(Precaution::Backup);
        }
        let is_needed = self.doubted.contains(name) && self.backup.is_none();
        self.snapshots.contains(name).then_some(if is_needed {
            Precaution::Snapshot
        } else {
            Precaution::SpareSnapshot
        })
    }
}

fn is_up(facts: &NodeFacts) -> bool {
    matches!(&facts.container, Ok(Some(container)) if container.state.is_up())
}

impl Plan {
    /// Decides on the safeguard. `nodes` has every node of Kafka, with its facts if it was reached.
    pub(crate) fn guard(&mut self, nodes: &[(&NodeName, Option<&NodeFacts>)], is_trusted: bool) {
        let is_down_once = |name: &NodeName, facts: &NodeFacts| self.stops(name) || !is_up(facts);
        let reached = || nodes.iter().filter_map(|(name, facts)| Some((*name, (*facts)?)));
        let mut dirs = reached()
            .flat_map(|(_, facts)| &facts.dirs)
            .filter(|dir| dir.dataset == Dataset::Data);
        if self.replaces_log_dirs() && !dirs.any(|dir| dir.has_records || dir.error.is_some()) {
            return;
        }
        let started = reached().filter(|(name, facts)| self.starts(name) && is_down_once(name, facts));
        let started = Vec::from_iter(started.filter(|(_, facts)| facts.is_formatted()));
        let has_own_copy = self.operation.makes_backup() || self.replaces_log_dirs();
        let mut safeguard = Safeguard::default();
        for (name, facts) in &started {
            let Some(risk) = &facts.start_risk else { continue };
            // What records have survived in the old container says nothing about a new one.
            let is_doubted = (facts.doubt().is_some() || self.containers.contains_key(*name)) && !is_trusted;
            // A restore of topics changes the log dirs before the stop. A layer goes with the container that has to be mended.
            let is_exposed = risk.is_exposed || self.topics.is_some();
            let is_transient = !has_own_copy && facts.unmounted().next().is_some();
            if is_doubted {
                safeguard.doubted.insert((*name).clone());
                safeguard
                    .exposed
                    .extend((is_exposed || is_transient).then(|| (*name).clone()));
            }
            // A node that is found down may have crashed, and then its snapshot is a copy.
            if !is_exposed && (is_doubted || self.stops(name)) {
                // Only the snapshots of all nodes make a cluster.
                safeguard
                    .snapshots
                    .extend(started.iter().map(|(name, _)| (*name).clone()));
            }
        }
        // The scripts of a container that does not exist yet cannot be read.
        let is_left_to_unit = |facts: &NodeFacts| matches!(facts.container, Ok(None)) && facts.unit.is_some();
        let is_unread = !self.containers.is_empty() || started.iter().any(|(_, facts)| is_left_to_unit(facts));
        if !is_trusted && is_unread {
            safeguard
                .snapshots
                .extend(started.iter().map(|(name, _)| (*name).clone()));
        }
        let is_whole = self.operation != Operation::RollingRestart
            && self.topics.is_none()
            && nodes
                .iter()
                .all(|(name, facts)| facts.is_some_and(|facts| is_down_once(name, facts)));
        if is_whole && !safeguard.exposed.is_empty() {
            safeguard.saving = Some(Saving::InWindow);
        } else if !is_whole && !has_own_copy && !safeguard.doubted.is_empty() {
            safeguard.saving = Some(Saving::Ahead);
            // In doubt, a restore of topics runs only if the operator has accepted the harm of a restart.
            safeguard.may_stop_all = nodes.len() == 1 || self.topics.is_some();
        }
        self.safeguard = safeguard;
        if self.archives_in_window() {
            self.archive_first();
        }
    }

    /// Whether preflight has seen nothing to doubt, so that the snapshots are due only if a new container raises a doubt.
    pub(crate) fn guards_only_new_containers(&self) -> bool {
        !self.containers.is_empty() && self.safeguard.doubted.is_empty()
    }

    /// What a printed plan has beside its phases.
    pub(super) fn safeguard_lines(&self) -> impl Iterator<Item = String> {
        let safeguard = &self.safeguard;
        let fallback = if safeguard.exposed.is_empty() {
            "if that is possible"
        } else if safeguard.may_stop_all {
            "or else a cold one of the whole cluster"
        } else {
            "or else refuse"
        };
        let ahead =
            (safeguard.saving == Some(Saving::Ahead)).then(|| format!("first make an instant backup, {fallback}"));
        let condition = if self.guards_only_new_containers() {
            "if a start turns out to be in doubt, "
        } else {
            ""
        };
        let names = listed(&Vec::from_iter(safeguard.snapshots.iter().map(NodeName::as_str)));
        let snapshots = (!names.is_empty())
            .then(|| format!("{condition}keep a copy of the data on {names} until the start is over"));
        let silence = "before Kafka stops, check that no replicated topic gets records without a producer id";
        let silence = safeguard.spares_producers.as_ref().map(|_| silence.to_owned());
        ahead.into_iter().chain(silence).chain(snapshots)
    }

    /// For the start of data that are only a copy of a backup.
    pub fn waive_safeguard(&mut self) {
        self.safeguard = Safeguard::default();
    }

    fn archives_in_window(&self) -> bool {
        self.operation == Operation::ColdBackup && self.safeguard.saves_in_window()
    }

    fn archive_first(&mut self) {
        self.phases
            .sort_by_key(|planned| SAVED_FIRST.iter().position(|phase| *phase == planned.phase));
        let mut cleans = vec![];
        for planned in &mut self.phases {
            cleans.extend(planned.steps.extract_if(.., |step| matches!(step, Step::Clean { .. })));
        }
        if let Some(last) = self.phases.last_mut() {
            last.steps = cleans;
        }
    }

    /// The phases of a successful run, in order.
    pub(crate) fn course(&self) -> &'static [Phase] {
        if self.archives_in_window() {
            &SAVED_FIRST
        } else {
            self.operation.phases()
        }
    }
}
