//! The port to a node's container: inspects, stops, starts, creates, replaces and removes it.

use std::time::Duration;

use async_trait::async_trait;
use serde::{Deserialize, Serialize};

use crate::container::{Body, Difference};
use crate::ids::RunId;
use crate::ports::facts::{ContainerNow, ContainerState};
use crate::ports::node::{Named, NodeError};

/// The container that a node's Kafka, or a companion, runs in; or the service that takes its place.
///
/// # Contract
///
/// Every implementation passes `kbo_testing::conformance::container`.
///
/// - **Honest reports.** `stop` and `start` say what they found: what kbo did not stop, it does not start.
/// - **systemd.** If a systemd unit of the node runs the container, that unit is stopped and started instead.
/// - **Services** are neither created nor removed. One that is down has no incarnation once systemd has forgotten its last start.
/// - **Pods** are neither created nor removed either. A start only releases a pod, which counts as restarting until its successor runs,
///   and has no incarnation until that exists.
#[async_trait]
pub trait NodeContainer: Named {
    /// Inspects the container: its state, and whether somebody has started it since an earlier look.
    async fn look(&self) -> Result<ContainerNow, NodeError>;

    /// Current state of the container.
    async fn state(&self) -> Result<ContainerState, NodeError> {
        Ok(self.look().await?.state)
    }

    /// Stops the container. The engine kills it if Kafka has not ended by the timeout. Takes the lease if one is
    /// requested.
    async fn stop(&self, request: &StopRequest) -> Result<StopOutcome, NodeError>;

    /// Starts the container. Returns once the engine has started it, before Kafka is ready.
    async fn start(&self) -> Result<StartOutcome, NodeError>;

    /// Compares, creates, replaces or removes the container.
    async fn container(&self, request: &ContainerRequest) -> Result<ContainerReport, NodeError>;

    /// Tests once whether a companion is ready, by its [`Readiness`](crate::inventory::Readiness). Not being ready is no error.
    async fn probe(&self, request: &ProbeRequest) -> Result<Probe, NodeError>;
}

/// Asks whether a companion is ready. Its host knows how to find out.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProbeRequest {
    /// Asks for [`Probe::HasWorked`] instead. A host that cannot tell gives any other answer.
    #[serde(default)]
    pub asks_for_work: bool,
}

/// The answer to a [`ProbeRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Probe {
    /// Its health check or command has passed, or its port is open.
    Ready,
    /// It runs, and has none of these.
    Running,
    /// It is down or not ready, for this reason.
    NotYet(String),
    /// The same, although it has had the time to start.
    Unhealthy(String),
    /// The processor time that it has used since its start.
    HasWorked(Duration),
}

/// How to stop a container, and for which run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StopRequest {
    /// The run that stops the container.
    pub run: RunId,
    /// Time for Kafka to stop before the engine kills it.
    pub timeout: Duration,
    /// The lease to take. `None` for stops that are meant to last.
    pub lease: Option<Lease>,
    /// Whether the quorum is gone, or ends with this stop. The node then times its signal, and does not let its broker wait long for
    /// the quorum's permission.
    #[serde(default)]
    pub may_lack_quorum: bool,
}

/// Parameters of the lease under which the node undoes its part on its own.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    /// How long to wait for a vanished caller before the undo.
    pub grace: Duration,
    /// How it comes back.
    #[serde(default, skip_serializing_if = "Turn::is_default")]
    pub turn: Turn,
}

/// When an agent starts its container alone. That of a companion keeps the order of the stack, of which it sees nothing else.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Turn {
    /// How long it waits after the grace period, so that Kafka and the companions before it come first.
    pub delay: Duration,
    /// Whether the run starts it before its point of no return. It may then remember what Kafka loses again, and is restarted.
    pub on_trial: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) precaution: Option<Precaution>,
    /// Whether the run exchanges the log dirs of all controllers, which then have to go back before this node starts.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) with_controllers: bool,
}

/// What has to exist before a node is started that may wipe its data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Precaution {
    /// For a node that is not in doubt, and so starts even if this fails.
    SpareSnapshot,
    Snapshot,
    /// An agent cannot make one, so it leaves the node down.
    Backup,
}

impl Turn {
    /// A run that cleans up before it has started such a node may have seen it wipe.
    pub(crate) fn withhold(&mut self) {
        self.precaution = self.precaution.and(Some(Precaution::Backup));
    }

    /// A run swaps or starts a node only once it has made the backup.
    pub(crate) fn note_backup(&mut self) {
        self.precaution.take_if(|needed| *needed == Precaution::Backup);
    }

    pub(crate) fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// What a stop found.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StopOutcome {
    /// The container was running and has been stopped.
    Stopped,
    /// It did not run.
    AlreadyStopped,
}

/// What a start found.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StartOutcome {
    /// It was not running, and the engine has started it.
    Started,
    /// It ran already.
    AlreadyRunning,
}

/// A request about the container.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ContainerRequest {
    /// Compare the container with this definition.
    Compare(Body),
    /// Create the container if there is none. An existing one is left unchanged.
    Create(Body),
    /// Set the stopped container aside and create this one. `TakeBack` undoes this, `DropReplaced` makes it final.
    Replace {
        /// The run on whose behalf the container is replaced.
        run: RunId,
        /// Definition of the new container.
        body: Body,
    },
    /// Undo the run's `Replace`: remove the new container and put the previous one back.
    TakeBack(RunId),
    /// Remove the container that the run's `Replace` has set aside.
    DropReplaced(RunId),
    /// Remove the container, which must be stopped. Volumes and directories stay.
    Remove,
}

/// The answer to a [`ContainerRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ContainerReport {
    /// Comparison: there is no such container.
    Missing {
        /// Whether the engine already has the image.
        has_image: bool,
    },
    /// Comparison: the differences; empty if there are none.
    Differs(Vec<Difference>),
    /// Something was changed.
    Changed,
    /// No change was necessary.
    Unchanged,
}
