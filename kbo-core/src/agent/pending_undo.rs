//! What a node has to undo on its own when its caller vanishes.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::ids::RunId;
use crate::inventory::Dataset;
use crate::planted::{self, Planted};
use crate::ports::node::{ContainerNow, Owner, StartedAlone, Turn};

/// The work that a node owes to one run. It is the content of a lease.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingUndo {
    /// The run whose changes on this node are undone if its client disappears.
    pub run: RunId,
    /// Whether to start the container again, because it was running before the run stopped it.
    pub start: bool,
    /// Whether a stop is in progress. Whoever takes over waits until it ends.
    pub stopping: bool,
    /// Datasets to swap back.
    pub swapped: Vec<Dataset>,
    /// How long to wait for a vanished caller before the undo.
    pub grace: Duration,
    /// Addresses (`host:port`) of the controllers that must be up before a broker starts; empty for a controller.
    pub wait_for: Vec<String>,
    /// Owner of the run; `None` in leases of kbo 0.1.0.
    #[serde(default)]
    pub owner: Option<Owner>,
    /// Whether the node has agreed to keep the swapped data. It does not know whether all other nodes have agreed.
    #[serde(default)]
    pub agreed: bool,
    /// Maximum duration of the stop in progress.
    #[serde(default = "usual_stop")]
    pub stop_within: Duration,
    /// The container as kbo last left it, to detect a start by somebody else. `None` in leases of kbo 0.1.0.
    #[serde(default)]
    pub left: Option<ContainerNow>,
    /// Whether an agent has begun to undo the run without its client. The run has then lost the lease, and whoever
    /// takes over can only complete the undo.
    #[serde(default)]
    pub fired: bool,
    /// The container that an agent has started under this lease, without its client.
    #[serde(default)]
    pub alone: Option<StartedAlone>,
    /// Whether the run has just claimed the node and is still checking for a simultaneous claim by another centre.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub claiming: bool,
    /// How it comes back.
    #[serde(default, skip_serializing_if = "Turn::is_default")]
    pub turn: Turn,
    /// In a restore that replaces the metadata: the addresses of all controllers, if this node could reach those that ran.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub voters: Vec<String>,
    /// Whether the node may have its old data while a controller still has the restored ones: an agent has begun to swap back without
    /// its client, or the client has lost a controller. A start by a client ends that.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub taken_back: bool,
}

/// Default for leases of kbo 0.1.0, which lack this value.
fn usual_stop() -> Duration {
    Duration::from_secs(600)
}

impl PendingUndo {
    /// The pending undo of a run that has changed nothing yet except for its work folder.
    pub fn new(run: RunId, grace: Duration) -> Self {
        Self {
            run,
            start: false,
            stopping: false,
            swapped: Vec::new(),
            grace,
            wait_for: Vec::new(),
            owner: None,
            agreed: false,
            stop_within: usual_stop(),
            left: None,
            fired: false,
            alone: None,
            claiming: false,
            turn: Turn::default(),
            voters: Vec::new(),
            taken_back: false,
        }
    }

    /// Adds what another agent owed to the same run.
    pub(super) fn inherit(&mut self, other: Self) {
        // Each field is named, so that a new one cannot be forgotten.
        let Self {
            run: _,
            claiming: _,
            start,
            stopping,
            swapped,
            grace,
            wait_for,
            owner,
            agreed,
            stop_within,
            left,
            fired,
            alone,
            turn,
            voters,
            taken_back,
        } = other;
        self.start |= start;
        if stopping && !planted::is(Planted::StopOfTheDeadForgotten) {
            (self.stopping, self.stop_within) = (true, stop_within);
        }
        self.agreed |= agreed;
        self.fired |= fired;
        self.taken_back |= taken_back;
        self.swapped.extend(swapped);
        self.swapped.sort();
        self.swapped.dedup();
        if self.wait_for.is_empty() {
            self.wait_for = wait_for;
        }
        if self.voters.is_empty() {
            self.voters = voters;
        }
        if self.turn.is_default() {
            self.turn = turn;
        }
        self.grace = self.grace.max(grace);
        self.left = self.left.take().or(left);
        self.alone = self.alone.take().or(alone);
        self.owner = owner.or(self.owner.take());
    }

    /// A controller may return on restored data at any time, so only a client may start Kafka, whatever data it has by then.
    pub(super) fn lose_voters(&mut self) {
        self.voters.clear();
        self.taken_back |= self.turn.with_controllers && self.start;
    }

    /// Whether the undo has yet to swap data back.
    pub(super) fn has_data_to_return(&self) -> bool {
        !self.agreed && !self.swapped.is_empty()
    }

    /// Whether the container has to stop for the undo, because it has data of the run or may have read them.
    pub(super) fn is_on_trial(&self) -> bool {
        !self.agreed && (!self.swapped.is_empty() || self.turn.on_trial && self.start)
    }

    /// Whether there is more to undo than a work folder.
    ///
    /// While the container has to be started again, or runs on data that may be swapped back, the run's window is open.
    pub fn is_grave(&self) -> bool {
        self.start || self.stopping || !self.swapped.is_empty()
    }
}
