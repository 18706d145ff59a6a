//! Ownership of a node: the claim of a run, and what the node reports about other claims.

use std::time::Duration;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::ids::RunId;
use crate::inventory::Dataset;
use crate::ports::facts::ContainerNow;

/// The kbo process that works on a node. It is recorded in the node's lease for anyone who finds the lease.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Owner {
    /// Id of its store; empty if unknown.
    pub store: String,
    /// Name of the cluster in its kbo.toml.
    pub cluster: String,
    /// Host on which it runs.
    pub host: String,
    /// User under which it runs.
    pub user: String,
    /// Its process id.
    pub pid: u32,
    /// Time at which it started.
    pub since: Timestamp,
    /// Its task, such as `backup` or `restore of 20261122T030000Z`.
    pub purpose: String,
}

impl Owner {
    /// Whether both are runs of the same cluster and store. The store's lock keeps these apart.
    pub fn is_of_the_same_centre(&self, other: &Self) -> bool {
        !self.store.is_empty() && self.store == other.store && self.cluster == other.cluster
    }

    /// Whether both are known to be runs of different stores, or of different clusters in one store.
    pub fn is_of_another_centre(&self, other: &Self) -> bool {
        // The part after the dot depends on the store's folder and changes when the store is moved.
        let drawn = |owner: &Self| owner.store.split('.').next().unwrap_or_default().to_owned();
        let is_known = !self.store.is_empty() && !other.store.is_empty();
        is_known && (drawn(self) != drawn(other) || self.cluster != other.cluster)
    }
}

/// Maximum number of characters shown of an owner.
const LONGEST: usize = 300;

impl std::fmt::Display for Owner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self {
            user,
            host,
            pid,
            since,
            purpose,
            cluster,
            ..
        } = self;
        let text = format!("{purpose} of cluster {cluster} by {user}@{host} (pid {pid}) since {since:.0}");
        // A lease is a file on a node that may contain anything. Print one line without control characters.
        for c in text.chars().filter(|c| !c.is_control()).take(LONGEST) {
            write!(f, "{c}")?;
        }
        Ok(())
    }
}

/// A claim to a node, by a run or by a process that cleans up after dead runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// The run that works on the node from now on; `None` to undo dead runs only.
    pub run: Option<RunId>,
    /// The process that makes the claim.
    pub owner: Owner,
    /// Runs whose open journals the owner has. They are undone according to their journals, not by the node alone.
    pub known: Vec<RunId>,
    /// Whether the run is being undone. Then the node may already have undone its part, and its agreement to keep
    /// restored data is revoked.
    pub undoing: bool,
    /// How long the node waits for a vanished kbo. The agent's own grace period is the minimum.
    #[serde(default)]
    pub grace: Duration,
    /// Whether the node only reports what dead runs have left there, and does not undo it yet.
    #[serde(default)]
    pub leaves_dead: bool,
    /// With `leaves_dead`: whether the node first stops and swaps back what runs on data of dead runs. It starts nothing.
    #[serde(default)]
    pub returns_data: bool,
    /// If the run replaces the metadata of all controllers: how many of them are running. Otherwise 0.
    /// An undo sends 0 if one of them is out of reach. The node then does not start on its own after it has swapped back.
    #[serde(default)]
    pub running_voters: usize,
}

/// The answer to a claim.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClaimReport {
    /// Dead runs that had to be undone on this node, and the result.
    pub undone: Vec<LeftUndone>,
    /// Containers that the node's agent has started on its own, for the run of the claim and for those that it knows.
    #[serde(default)]
    pub started: Vec<StartedAlone>,
    /// Whether an agent had already begun to undo this run when the claim took over its lease.
    #[serde(default)]
    pub fired: bool,
    /// Whether the run now has a lease on the node.
    #[serde(default)]
    pub holds: bool,
}

/// A container that the agent started on its own when the lease expired.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartedAlone {
    /// The run that had stopped the container.
    pub run: RunId,
    /// The container after the start.
    pub container: ContainerNow,
    /// Whether the agent has seen Kafka ready since.
    pub ready: bool,
    /// Whether it was started on data that the run had put in place and the node had agreed to keep.
    pub on_trial: bool,
}

/// A dead run that had to be undone on a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeftUndone {
    /// The run that the lease was taken for.
    pub run: RunId,
    /// Its owner, if recorded in the lease.
    pub owner: Option<Owner>,
    /// Why it could not be undone. It remains to be done.
    pub error: Option<String>,
    /// What somebody else did to the container. For this reason it is not started.
    #[serde(default)]
    pub left_down: Option<String>,
    /// Whether the container still runs on data of that run. It has to stop for the undo.
    #[serde(default)]
    pub on_trial: bool,
    /// Whether the run has replaced the controllers' metadata too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) with_controllers: bool,
    /// Whether Kafka may still run on the run's log dirs, because the try to swap them back has failed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_stuck: bool,
}

impl LeftUndone {
    /// The error of a node that has not tried the undo.
    pub(crate) const ONLY_ASKED: &str = "the node was only asked what is left";

    /// Whether no run may begin before a recovery has succeeded. Its claim would make this node undo the restore without the others.
    pub fn needs_recovery(&self) -> bool {
        self.on_trial || self.with_controllers || self.is_stuck
    }

    /// Says why the node is not asked for the undo. If it has tried and failed, that cause stays.
    pub(crate) fn waits_because(&mut self, why: &str) {
        if self.error.as_ref().is_none_or(|error| error == Self::ONLY_ASKED) {
            self.error = Some(why.to_owned());
        }
    }
}

/// What a node holds for a run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Held {
    /// Datasets whose directories are swapped for the run's.
    pub swapped: Vec<Dataset>,
}

/// A lease found on a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseFacts {
    /// The run that the lease was taken for.
    pub run: RunId,
    /// Owner of the run; `None` for a lease of kbo 0.1.0.
    pub owner: Option<Owner>,
    /// Whether its agent is alive: connected, within its grace period, or undoing.
    pub is_alive: bool,
    /// Whether the node is stopped for the run, or runs on data that may still be swapped back.
    pub window_open: bool,
}

impl LeaseFacts {
    /// The run and its owner, for messages.
    pub fn holder(&self) -> String {
        holder(&self.run, self.owner.as_ref())
    }
}

/// A run and its owner, for messages.
pub fn holder(run: &RunId, owner: Option<&Owner>) -> String {
    match owner {
        Some(owner) => format!("run {run}: {owner}"),
        None => format!("run {run} of an older version of kbo"),
    }
}

impl std::fmt::Display for LeftUndone {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let whose = holder(&self.run, self.owner.as_ref());
        match (&self.error, &self.left_down) {
            (None, Some(others)) => write!(f, "a dead run was undone ({whose}), but {others}"),
            (None, None) => write!(f, "a dead run was undone ({whose})"),
            (Some(error), _) => write!(f, "a dead run cannot be undone yet ({whose}): {error}"),
        }
    }
}
