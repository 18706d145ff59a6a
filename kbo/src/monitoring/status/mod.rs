//! The state of a cluster now: its nodes, its last and next backup, and what needs attention.

pub(crate) mod health;
mod store;

use std::collections::BTreeMap;
use std::fmt;

use jiff::Timestamp;
use kbo_core::backups::retention::Condition;
use kbo_core::container::PodRecord;
use kbo_core::ids::{NodeName, RunId};
use kbo_core::inventory::Member;
pub use kbo_core::orchestrator::condition;
use kbo_core::ports::node::FactsRequest;
pub use kbo_core::ports::node::{Cause, ContainerState, NodeError};
pub use kbo_core::ports::store::{Listed, LockOwner};
use kbo_core::restore::hold::Hold;
use kbo_core::restore::replaced::Kept;
use kbo_core::text::{ago, counted};
use serde::{Serialize, Serializer};

use super::schedule::{NextBackup, ScheduleStatus, Schedules, from_the_future};
use crate::catalog::{BackupSummary, RehearsalRecord, SecondStatus};
use crate::event::OrWarn;
use crate::{Cluster, Error, Event, Outcome};

/// What [`Cluster::status`] has found.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Status {
    /// Its name in kbo.toml.
    pub cluster: String,
    /// In start order.
    pub nodes: Vec<NodeStatus>,
    /// In start order.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub companions: Vec<NodeStatus>,
    /// The last good backup.
    pub last_backup: Option<BackupSummary>,
    /// Counted from the moment whose data it holds.
    pub last_backup_age_seconds: Option<i64>,
    /// Whether a scheduled backup is overdue; null without a schedule.
    pub late: Option<bool>,
    /// The next scheduled backup; null if there is none, or if only systemd knows its time.
    pub next_backup: Option<NextBackup>,
    /// The last rehearsal that has judged a backup, whichever that was.
    pub last_rehearsal: Option<RehearsalRecord>,
    /// The second repository, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub second: Option<SecondStatus>,
    /// Whether a dead run has left something for [`Cluster::recover`].
    pub needs_recovery: bool,
    /// Data that restores have replaced and the nodes still keep.
    pub kept: Vec<Kept>,
    /// Topics whose retention a restore has extended.
    pub holds: Vec<Hold>,
    /// The run of a restore that Kafka has not been seen to serve.
    pub unproven_restore: Option<RunId>,
    /// Sorted by name.
    pub schedules: Vec<ScheduleStatus>,
    /// How many backups after the last good one are not good.
    #[serde(skip)]
    pub bad_newer: usize,
    /// The most important first.
    #[serde(skip)]
    pub warnings: Vec<String>,
    /// The moment that ages refer to.
    #[serde(skip)]
    pub now: Timestamp,
}

/// What a node or a companion has answered.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct NodeStatus {
    /// Its name in kbo.toml.
    pub node: NodeName,
    /// As in kbo.toml, or `companion`.
    pub role: String,
    /// Absent if it did not answer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state: Option<NodeState>,
    /// Why it did not answer, with a hint.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// The role of a node, or `companion`.
pub fn role_of(member: Member<'_>) -> String {
    member
        .role()
        .map_or_else(|| "companion".to_owned(), |role| role.to_string())
}

/// Whether a node runs.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum NodeState {
    /// As its engine reports it.
    Container(ContainerState),
    /// A dead run has frozen it and not thawed it.
    Frozen,
}

impl fmt::Display for NodeState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Container(state) => state.fmt(f),
            Self::Frozen => f.write_str("frozen"),
        }
    }
}

impl Serialize for NodeState {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl Cluster {
    /// Asks the nodes, the stores and the scheduler. It changes nothing and takes no lock.
    ///
    /// # Errors
    /// Fails if the store cannot be read. Whatever else does not answer is part of the status.
    pub async fn status(&self, schedules: &Schedules) -> Result<Status, Error> {
        let (mut nodes, kept, mut warnings) = nodes(self).await;
        let listed = self.overview().await?;
        let identity = self.identity(&listed).await?;
        let is_frozen = nodes.iter().any(|node| node.state == Some(NodeState::Frozen));
        let companions = nodes.split_off(self.config().cluster.start_order().len());
        let needs_recovery = self.needs_recovery().await? || is_frozen;
        let now = Timestamp::now();
        let scheduled = schedules.status_with(self, Some(&listed)).await;
        let mut misdated = from_the_future(&listed, self.name(), now);
        misdated.retain(|text| !scheduled.warnings.contains(text));
        warnings.extend(misdated.iter().chain(&scheduled.warnings).cloned());
        let rehearsals = self.catalog().rehearsals(&mut warnings).await;
        // They come first, because the verdict has room for one warning.
        warnings.splice(
            ..0,
            health::of_content(&listed, &identity, now).chain(rehearsals.alarm(now)),
        );
        let second = second(self, now, &mut warnings).await;
        let what = "it is unknown whether restores have left holds";
        let restores = self.restores().await.or_warn(&mut warnings, what).unwrap_or_default();
        warnings.extend(Hold::overdue(&restores.holds, now));
        warnings.extend(health::of_bytes(&listed, &identity));
        // A backup that cannot be relied on must not pass for the last one.
        let ours = || kbo_core::backups::health::ours(&listed, &identity);
        let is_good = |backup: &&Listed| identity.owns(backup) && condition(backup) == Condition::Good;
        let last = ours().find(is_good);
        let created = last.and_then(|good| Some(good.manifest.as_ref().ok()?.created));
        Ok(Status {
            cluster: self.name().to_string(),
            nodes,
            companions,
            last_backup: last.map(|backup| BackupSummary::of(backup, &identity, &rehearsals)),
            last_backup_age_seconds: created.map(|created| now.duration_since(created).as_secs()),
            late: scheduled.is_late(),
            next_backup: scheduled.next(),
            last_rehearsal: rehearsals.last(),
            second,
            needs_recovery,
            kept,
            holds: restores.holds,
            unproven_restore: restores.unproven.map(|unproven| unproven.run),
            schedules: scheduled.schedules,
            bad_newer: ours().take_while(|backup| !is_good(backup)).count(),
            warnings,
            now,
        })
    }

    /// The state of one container, without waiting for other nodes. `None` if there is no such node.
    #[doc(hidden)]
    pub async fn node_state(&self, node: &NodeName) -> Option<Result<ContainerState, NodeError>> {
        Some(self.0.orchestrator.nodes.get(node)?.state().await)
    }
}

/// Announces a query. Dropping it announces the end, so that an interrupt ends it too.
struct Query<'a>(&'a Cluster);

impl<'a> Query<'a> {
    fn begin(cluster: &'a Cluster, title: String) -> Self {
        cluster.tell(Event::Query(Some(title)));
        Self(cluster)
    }
}

impl Drop for Query<'_> {
    fn drop(&mut self) {
        self.0.tell(Event::Query(None));
    }
}

/// Asks the second repository, if there is one.
pub(crate) async fn second(cluster: &Cluster, now: Timestamp, warnings: &mut Vec<String>) -> Option<SecondStatus> {
    cluster.config().storage.copy_target()?;
    let _query = Query::begin(cluster, "asking the second repository".to_owned());
    cluster.catalog().second_status(now, warnings).await
}

/// The states of the nodes and then the companions, what they keep of restores, and a warning for each of which the latter is not known.
async fn nodes(cluster: &Cluster) -> (Vec<NodeStatus>, Vec<Kept>, Vec<String>) {
    let _query = Query::begin(
        cluster,
        format!(
            "asking {}",
            counted(cluster.config().cluster.start_order().len(), "node")
        ),
    );
    let ((states, errors), frozen, (kept, unknown)) =
        tokio::join!(cluster.0.orchestrator.states(), cluster.left_frozen(), cluster.kept());
    let errors = BTreeMap::from_iter(errors);
    let nodes = cluster.config().cluster.members().map(|member| NodeStatus {
        node: member.name().clone(),
        role: role_of(member),
        state: match frozen.get(member.name()) {
            Some(_) => Some(NodeState::Frozen),
            None => states.get(member.name()).cloned().map(NodeState::Container),
        },
        error: errors.get(member.name()).map(|error| match &error.hint {
            Some(hint) => format!("{error} ({hint})"),
            None => error.to_string(),
        }),
    });
    // Nodes that did not answer at all are already reported.
    let unseen = unknown
        .iter()
        .filter(|(name, _)| !errors.contains_key(name))
        .map(|(name, error)| format!("it is unknown whether {name} keeps data that a restore replaced: {error}"));
    let mut warnings = Vec::from_iter(unseen);
    for (name, _) in cluster.config().pods() {
        warnings.extend(held(cluster, name, states.get(name)).await);
    }
    (nodes.collect(), kept, warnings)
}

/// The warning for a pod that is down under kbo's finalizer.
async fn held(cluster: &Cluster, name: &NodeName, state: Option<&ContainerState>) -> Option<String> {
    state.filter(|state| **state == ContainerState::Stopped)?;
    let facts = cluster
        .nodes()
        .get(name)?
        .facts(&FactsRequest { datasets: vec![] })
        .await
        .ok()?;
    let until = match facts.leases.iter().find(|lease| lease.is_alive) {
        Some(lease) => format!("until the run {} ends or is undone", lease.run),
        None => "until you run `kbo recover`, and then `kbo start`".to_owned(),
    };
    PodRecord::of(&facts.container.ok()??.definition)?
        .held
        .then(|| format!("kbo's finalizer holds the pod of {name} down, {until}"))
}

impl Status {
    /// [`Outcome::Failed`] if a node or a companion does not answer, or a run has died, else [`Outcome::Done`].
    pub fn outcome(&self) -> Outcome {
        let has_failed = self.needs_recovery
            || self
                .nodes
                .iter()
                .chain(&self.companions)
                .any(|node| node.error.is_some());
        if has_failed { Outcome::Failed } else { Outcome::Done }
    }

    /// The id and the age of the last good backup, for a person.
    #[doc(hidden)]
    pub fn last_good(&self) -> Option<String> {
        let good = self.last_backup.as_ref()?;
        Some(format!("{}, {}", good.id, ago(good.created?, self.now)))
    }

    /// The time until `at`, for a person.
    #[doc(hidden)]
    pub fn until(&self, at: Timestamp) -> String {
        match at.duration_since(self.now).as_secs() {
            ..120 => "within 2 min".to_owned(),
            _ => ago(at, self.now),
        }
    }

    /// All of it in a sentence.
    pub fn verdict(&self) -> String {
        let is_up = |node: &&NodeStatus| node.state == Some(NodeState::Container(ContainerState::Running));
        let (up, all) = (self.nodes.iter().filter(is_up).count(), self.nodes.len());
        let companions = match (self.companions.iter().filter(is_up).count(), self.companions.len()) {
            (_, 0) => String::new(),
            (up, all) => format!("; {up} of {}", counted(all, "companion runs|companions run")),
        };
        let last = match (self.last_good(), self.bad_newer) {
            (None, 0) => "no backup yet".to_owned(),
            (None, bad) => format!(
                "NO GOOD BACKUP, {} NOT GOOD (see `kbo list`)",
                counted(bad, "THAT IS|THAT ARE")
            ),
            (Some(good), 0) => format!("last good backup {good}"),
            (Some(good), bad) => format!("last good backup {good}, {bad} NEWER NOT GOOD (see `kbo list`)"),
        };
        let next = match (&self.next_backup, self.late) {
            (Some(next), _) => format!("next backup {}", self.until(next.at)),
            (None, Some(_)) => "next backup: only systemd knows when".to_owned(),
            (None, None) => "no schedule".to_owned(),
        };
        let recovery = match self.needs_recovery {
            true => "; A RUN DIED: run `kbo recover`",
            false => "",
        };
        let warned = match self.warnings.as_slice() {
            [] => String::new(),
            [one] => format!("; WARNING: {one}"),
            [first, more @ ..] => format!("; WARNING: {first}; and {} more", more.len()),
        };
        let second = self
            .second
            .as_ref()
            .map_or_else(String::new, |second| format!("; {}", second.summary()));
        let nodes = counted(all, "node runs|nodes run");
        format!("{up} of {nodes}{companions}; {last}; {next}{second}{recovery}{warned}")
    }
}
