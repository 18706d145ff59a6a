//! The plan of a run as data. `--dry-run` prints it, the journal records it, and the run executes it unchanged.
//!
//! `runbook.rs` has the phases of every operation in order, with their checks. The other modules select the nodes and make the other
//! decisions.
//!
//! A run may do less than its plan: before it removes something it checks again, and keeps whatever has changed since. It never does
//! more to nodes or backups, except for its undo. The plan does not list the upkeep of the store: its creation, upgrade and permissions.

mod checks;
mod companions;
mod containers;
mod groups;
mod instant;
mod leftovers;
mod made;
mod restore;
mod reversal;
mod runbook;
mod safeguard;
mod serving;
mod shown;
mod step;
mod topics;
mod work;

use std::collections::{BTreeMap, BTreeSet};

pub(crate) use checks::Check;
pub use containers::Creation;
pub use groups::{Groups, Overlap};
use jiff::{SignedDuration, Timestamp};
pub use leftovers::Leftovers;
pub use made::{PlannedContainer, PlannedFormat};
pub use restore::Previous;
pub use reversal::{Failing, Undo};
pub(crate) use runbook::{Manner, Section};
use safeguard::Safeguard;
pub(crate) use safeguard::Saving;
use serde::{Deserialize, Serialize};
pub use serving::PlannedServing;
pub use step::Step;
pub(crate) use topics::{Choice, GroupKind, Offsets, offset_of, positions, set_offset};
pub use topics::{FormerTopic, PlannedTopic, PlannedTopics, TopicTask};
use work::Work;
pub(crate) use work::starts;

use crate::backups::rotation::PlannedRotation;
use crate::ids::{BackupId, NodeName, RunId};
use crate::inventory::{Cluster, Companion, Dataset, Member};
use crate::manifest::BackupKind;
use crate::ports::node::{ContainerState, NodeFacts};
use crate::restore::replaced::Kept;
use crate::restore::served::Baseline;
pub use crate::run::machine::Mode;
use crate::run::machine::{Operation, Phase};

/// One phase with its steps.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedPhase {
    /// The state of the run during these steps.
    pub phase: Phase,
    /// Its steps. They run in order, or side by side if [`PlannedPhase::is_parallel`].
    pub steps: Vec<Step>,
}

impl PlannedPhase {
    /// Whether different nodes work at the same time. Each node's own steps always run in order.
    pub fn is_parallel(&self) -> bool {
        !matches!(
            self.phase,
            Phase::Stopping
                | Phase::Starting
                | Phase::Settling
                | Phase::Committing
                | Phase::Undoing
                | Phase::Rolling
                | Phase::Removing
        )
    }
}

/// The plan of a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// Names the run's journal, leases and work folders.
    pub run: RunId,
    /// What the run does, which decides its phases.
    pub operation: Operation,
    /// The backup that is made or restored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<(BackupId, BackupKind)>,
    /// Introductory lines, such as the kind and age of the backup to restore.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub about: Vec<String>,
    /// What dead runs have left, which is undone or removed before the first phase.
    #[serde(default, skip_serializing_if = "Leftovers::is_empty")]
    pub leftovers: Leftovers,
    /// The phases in order.
    pub phases: Vec<PlannedPhase>,
    /// The companions that have steps, in start order. The start of one includes the wait until it is ready.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub companions: Vec<NodeName>,
    /// The directories of Streams applications that a restore sets aside, by companion. Each companion has a swap, if need be of nothing else.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub streams: Streams,
    /// Notes for the operator.
    #[serde(default)]
    pub notes: Vec<String>,
    /// Nodes that stop and start at the same time.
    #[serde(default, skip_serializing_if = "Groups::is_empty")]
    pub groups: Groups,
    /// The last voters of a quorum, which stop at the same moment if there are no groups. They start one after the
    /// other.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub last_voters: BTreeSet<NodeName>,
    /// The settings of the containers that the run creates.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub containers: BTreeMap<NodeName, PlannedContainer>,
    /// Parameters for formatting log dirs.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub formats: BTreeMap<NodeName, PlannedFormat>,
    /// Whether replaced data are removed at once, even if the nodes do not become ready. The operator asked for this.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub discard_previous: bool,
    /// What earlier restores replaced, and this run removes once all of its nodes have proven ready.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub discards: Vec<Kept>,
    /// The rotation at the end of a backup. It deletes no backup that is not named here.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rotation: Option<PlannedRotation>,
    /// For a backup: brokers whose container is running but which are not part of the cluster. They were accepted in
    /// this state, so neither the run nor its undo waits for them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub fenced: BTreeSet<NodeName>,
    /// Companions that are unhealthy when the run begins. Unless they get restored data, they are waited for only briefly.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unhealthy: BTreeSet<NodeName>,
    /// For a restore of single topics: what happens to them. Its swaps exchange partitions instead of log dirs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topics: Option<PlannedTopics>,
    /// For a restore of data, and for the start after an unproven one: the holds, and what else Kafka needs to serve it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub serving: Option<PlannedServing>,
    /// What the cluster holds when a run begins that stops or starts nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) baseline: Option<Box<Baseline>>,
    #[serde(default, skip_serializing_if = "Safeguard::is_idle")]
    pub(crate) safeguard: Safeguard,
}

/// Directories in the containers of companions.
pub(crate) type Streams = BTreeMap<NodeName, BTreeSet<String>>;

/// State of every container before the run. Nodes that were down are neither stopped nor started.
pub type Prior = BTreeMap<NodeName, ContainerState>;

/// Extracts the state of the containers from the facts.
pub fn prior_of(facts: &BTreeMap<NodeName, NodeFacts>) -> Prior {
    facts
        .iter()
        .map(|(name, facts)| {
            let state = match &facts.container {
                Ok(Some(container)) => container.state,
                // The container's unit has removed it and is about to create it again.
                Ok(None) if facts.unit.as_ref().is_some_and(|unit| unit.active) => ContainerState::Restarting,
                Ok(None) | Err(_) => ContainerState::Missing,
            };
            (name.clone(), state)
        })
        .collect()
}

fn was_up<'a>(prior: &Prior, member: impl Into<Member<'a>>) -> bool {
    prior.get(member.into().name()).is_some_and(|state| state.is_up())
}

/// Whether a start has to see to it. One that keeps restarting is up, but the start must not end before it is ready.
fn needs_start<'a>(prior: &Prior, member: impl Into<Member<'a>>) -> bool {
    let state = prior.get(member.into().name());
    !matches!(state, Some(ContainerState::Running | ContainerState::Paused))
}

/// The datasets of a node that belong to a backup of `kind`.
fn datasets_of(node: Member<'_>, kind: BackupKind) -> Vec<Dataset> {
    kind.datasets()
        .iter()
        .copied()
        .filter(|dataset| !node.dirs(*dataset).is_empty())
        .collect()
}

impl Plan {
    /// A plan of these phases, and nothing beside them.
    pub fn new(run: RunId, operation: Operation, phases: Vec<PlannedPhase>) -> Self {
        Self {
            run,
            operation,
            backup: None,
            about: vec![],
            leftovers: Leftovers::default(),
            phases,
            companions: vec![],
            streams: Streams::new(),
            notes: vec![],
            groups: Groups::default(),
            last_voters: BTreeSet::new(),
            containers: BTreeMap::new(),
            formats: BTreeMap::new(),
            discard_previous: false,
            discards: vec![],
            rotation: None,
            fenced: BTreeSet::new(),
            unhealthy: BTreeSet::new(),
            topics: None,
            serving: None,
            baseline: None,
            safeguard: Safeguard::default(),
        }
    }

    /// Moves the plan to the id of the next second, because its own is taken.
    pub fn a_second_later(&mut self) {
        let next = |at: Timestamp| at.saturating_add(SignedDuration::from_secs(1)).unwrap_or(at);
        self.run = RunId::at(next(self.run.time()));
        if let (Some((id, _)), true) = (&mut self.backup, self.operation.makes_backup()) {
            *id = BackupId::at(next(id.time()));
        }
    }

    /// Plans a backup. A backup of configuration alone stops nothing.
    pub fn backup(run: RunId, id: BackupId, kind: BackupKind, cluster: &Cluster, prior: &Prior) -> Self {
        let operation = match kind {
            BackupKind::Config => Operation::HotBackup,
            BackupKind::Cluster | BackupKind::Data => Operation::ColdBackup,
        };
        let up = work::nodes(cluster, |node| was_up(prior, node));
        let work = Work {
            read: work::datasets(cluster, |node| datasets_of(node, kind)),
            started: up.clone(),
            stopped: up,
            ..Work::new(operation, cluster)
        };
        let work = work.restarting(prior, Companion::has_data);
        Self {
            backup: Some((id, kind)),
            ..Self::of(run, &work)
        }
    }

    /// Plans a start, stop or restart of the nodes and companions in `chosen`, or of all if it is empty.
    pub fn power(run: RunId, operation: Operation, chosen: &[NodeName], cluster: &Cluster, prior: &Prior) -> Self {
        let is_chosen = |node: Member<'_>| chosen.is_empty() || chosen.contains(node.name());
        let is_started = |node: Member<'_>| match operation {
            // A companion that is gone or out of reach does not keep Kafka down. A unit may remove its container at every stop.
            Operation::Start if node.role().is_none() && chosen.is_empty() => match prior.get(node.name()) {
                Some(ContainerState::Missing) => node.unit().is_some(),
                state => matches!(state, Some(ContainerState::Stopped | ContainerState::Restarting)),
            },
            Operation::Start => needs_start(prior, node),
            // Nodes that were down stay down, unless they were chosen by name.
            Operation::Restart => was_up(prior, node) || !chosen.is_empty(),
            _ => false,
        };
        let work = Work {
            stopped: work::members(cluster, |node| is_chosen(node) && was_up(prior, node)),
            started: work::members(cluster, |node| is_chosen(node) && is_started(node)),
            unready: work::nodes(cluster, |node| operation == Operation::Start && was_up(prior, node)),
            ..Work::new(operation, cluster)
        };
        Self::of(run, &work)
    }

    /// All steps in order.
    pub fn steps(&self) -> impl Iterator<Item = &Step> {
        self.phases.iter().flat_map(|phase| &phase.steps)
    }

    /// The phase with its steps, if the plan has it.
    pub fn phase(&self, phase: Phase) -> Option<&PlannedPhase> {
        self.phases.iter().find(|planned| planned.phase == phase)
    }

    /// Whether the data that a restore replaces are kept beside the new ones.
    pub fn keeps_previous(&self) -> bool {
        let keeps = |step: &Step| matches!(step, Step::Clean { keep_previous, .. } if *keep_previous);
        self.steps().any(keeps)
    }

    /// The run whose replaced data this plan restores.
    pub fn previous_of(&self) -> Option<&RunId> {
        self.steps().find_map(|step| match step {
            Step::Swap { previous_of, .. } => previous_of.as_ref(),
            _ => None,
        })
    }

    /// Whether the run restores the data of a whole cluster, and sees to it that Kafka serves them.
    pub(crate) fn restores_cluster(&self) -> bool {
        self.operation == Operation::Restore && self.serving.is_some() && self.topics.is_none()
    }

    pub(crate) fn has(&self, step: &Step) -> bool {
        self.steps().any(|planned| planned == step)
    }

    pub(crate) fn starts(&self, node: &NodeName) -> bool {
        self.has(&Step::start(node))
    }

    pub(crate) fn stops(&self, node: &NodeName) -> bool {
        self.has(&Step::stop(node))
    }

    /// The datasets that the plan replaces on a node. The Streams state is only set aside.
    pub(crate) fn swapped_datasets(&self, name: &NodeName) -> Vec<Dataset> {
        let of_node = |step: &Step| match step {
            Step::Swap { node, datasets, .. } if node == name => Some(datasets.clone()),
            _ => None,
        };
        let swapped = self.steps().filter_map(of_node).flatten();
        swapped.filter(|dataset| *dataset != Dataset::StreamsState).collect()
    }

    /// Whether the plan replaces anything on a node or companion, be it only Streams state.
    pub(crate) fn swaps(&self, name: &NodeName) -> bool {
        self.streams.contains_key(name) || !self.swapped_datasets(name).is_empty()
    }

    /// The nodes of Kafka that the plan starts.
    pub(crate) fn started_nodes(&self) -> impl Iterator<Item = &NodeName> {
        let starts = self.steps().filter(|step| matches!(step, Step::Start { .. }));
        starts
            .filter_map(Step::node)
            .filter(|name| !self.companions.contains(name))
    }

    /// Whether the plan puts other data in the place of whole log dirs.
    pub(crate) fn replaces_log_dirs(&self) -> bool {
        let is_it = |step: &Step| matches!(step, Step::Swap { datasets, .. } if datasets.contains(&Dataset::Data));
        self.topics.is_none()
            && self
                .steps()
                .any(|step| is_it(step) && self.companion_of(step).is_none())
    }

    /// Whether a backup is made before the run, which may have to freeze the nodes.
    pub fn saves_ahead(&self) -> bool {
        self.safeguard.saving == Some(Saving::Ahead)
    }

    /// Whether the plan stops any node.
    pub fn stops_anything(&self) -> bool {
        self.steps().any(|step| matches!(step, Step::Stop { .. }))
    }
}

#[cfg(test)]
mod tests;
