//! The port to one node: the sum of small ones, what they have in common, and how they fail.

use serde::{Deserialize, Serialize};

use crate::ids::{NodeName, RunId};
pub use crate::manifest::{CleanDir, CleanStopProof};
pub use crate::ports::container::{
    ContainerReport, ContainerRequest, Lease, NodeContainer, Probe, ProbeRequest, StartOutcome, StopOutcome,
    StopRequest, Turn,
};
pub use crate::ports::data::{
    ArchiveReport, ArchiveRequest, CleanReport, CleanRequest, FormatReport, FormatRequest, Holders, NodeData,
    Replication, SnapshotReport, SnapshotRequest, StageReport, StageRequest, SwapOutcome, SwapRequest,
};
pub use crate::ports::facts::{
    ContainerFacts, ContainerNow, ContainerState, DirFacts, DirSpace, EngineFacts, EngineMount, FactsRequest, FileId,
    Incarnation, KafkaDir, KafkaSetup, KeptDir, LinkProbe, LogDirFacts, LogDirLock, MetaProperties, Mount, NodeFacts,
    Presence, Storage, TopicSettings, TopicSetup, UnitFacts,
};
pub use crate::ports::fence::{Fence, FenceReport, FenceRequest, Thawed};
pub use crate::ports::files::{FilesReport, FilesRequest, NewFile, NodeFiles, PlacedFile, RollbackOrigin};
pub use crate::ports::kafka::{
    BrokerState, Delay, KafkaAnswer, KafkaQuestion, NodeKafka, PartitionState, QuorumSetup, QuorumState,
};
pub use crate::ports::lease::NodeLease;
pub use crate::ports::listener::{ListenerFacts, Shown};
pub use crate::ports::owner::{Claim, ClaimReport, Held, LeaseFacts, LeftUndone, Owner, StartedAlone};
pub use crate::ports::topics::{TopicsAnswer, TopicsRequest};

/// What every port of a node has.
pub trait Named: Send + Sync {
    /// The `name` of its `[[node]]` in kbo.toml.
    fn name(&self) -> &NodeName;
}

/// A node as a run uses it: the sum of the small ports.
///
/// # Contract
///
/// Each port has its own contract, and a suite in `kbo_testing::conformance`. All of them also guarantee:
///
/// - **Idempotence.** Every operation can be repeated after any outcome and leads to the requested state. Stopping a
///   stopped container returns [`StopOutcome::AlreadyStopped`], and removing something that does not exist succeeds.
/// - **Honest reports.** An operation says what it found, so that an undo reverses only what was done.
/// - **Cancellation.** Dropping a future abandons the operation: the node may still finish it.
///
/// A node without a lease, such as the one that an agent works on ([`Host`](crate::agent::Host)), is not a transport:
/// it would not be restored if its caller disappeared.
pub trait NodeTransport: NodeData + NodeContainer + NodeKafka + NodeFiles + Fence + NodeLease {}

impl<T: NodeData + NodeContainer + NodeKafka + NodeFiles + Fence + NodeLease> NodeTransport for T {}

/// An operation on a node failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct NodeError {
    /// Kind of failure, on which the caller's reaction depends.
    pub kind: NodeErrorKind,
    /// What failed, where (path, container, address) and why, in one sentence.
    pub message: String,
    /// What to do next.
    pub hint: Option<String>,
    /// The exact cause, if a caller reacts to it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<Cause>,
}

/// Causes of a [`NodeError`] that its kind does not tell apart.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Cause {
    /// The passphrase does not decrypt the SSH key. Another one may.
    WrongPassphrase,
    /// The node is reached through its container, which does not exist.
    NoContainer,
    /// The changes of a companion's files cannot be copied within the freeze.
    TooManyChanges,
    /// The socket that a helper container has got does not lead to its engine.
    NoWayToEngine,
    /// The host has shown a key that is revoked, or that differs from its known one.
    DistrustedHostKey,
    /// Kafka's listener has only SASL mechanisms with which kbo cannot log in.
    UnsupportedMechanism,
    /// Kafka's listener wants a password or a certificate, and kbo has none.
    NoCredentials,
    /// kbo gets no token for OAUTHBEARER, or one that Kafka refuses.
    NoValidToken,
    /// The broker lacks a request, or has it only in versions that kbo lacks.
    UnsupportedRequest,
    /// The SSH server has rejected the login.
    LoginRefused,
    /// The engine lacks a network that the container needs.
    NoNetwork,
    /// Another container or process has the name or the address.
    InUse,
    /// The engine has given the port to another container.
    PortAllocated,
    /// The engine cannot set or lift the limit of processes.
    NoPidsController,
    /// Kubernetes has an object of that name.
    AlreadyExists,
    /// The namespace is being deleted.
    NamespaceTerminating,
}

/// Kinds of failure on a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeErrorKind {
    /// The node could not be reached, or the connection broke.
    Unreachable,
    /// The node was reached, but the host key or the login was rejected, or the login lacks a permission.
    Refused,
    /// The request cannot be met as it is: a name or a port is taken, or a setting is not possible.
    Declined,
    /// The agent could not be installed or started, or uses another protocol version.
    Agent,
    /// The container engine reported an error.
    Engine,
    /// A file operation failed.
    Io,
    /// The disk is full.
    NoSpace,
    /// The node is not in the state that the operation requires.
    State,
    /// The node has undone its part of the run, or somebody else has taken the node. The run must not continue.
    LeaseLost,
    /// A live run of somebody else holds the node.
    Taken,
    /// Data do not match their checksum or format.
    Damaged,
    /// The deadline has passed: the node's container engine or one of its disks hangs.
    TimedOut,
    /// The caller cancelled the operation.
    Interrupted,
}

impl NodeErrorKind {
    /// Whether the failure may resolve itself, as when a node reboots or an engine restarts.
    pub fn may_pass(self) -> bool {
        matches!(
            self,
            NodeErrorKind::Unreachable
                | NodeErrorKind::Refused
                | NodeErrorKind::Agent
                | NodeErrorKind::Engine
                | NodeErrorKind::TimedOut
        )
    }
}

impl NodeError {
    /// Creates an error without a hint.
    pub fn new(kind: NodeErrorKind, message: impl Into<String>) -> Self {
        Self {
            kind,
            message: message.into(),
            hint: None,
            cause: None,
        }
    }

    /// The error of a run that has lost its lease on `node`.
    pub fn lease_lost(node: &NodeName, run: &RunId) -> Self {
        let text = format!(
            "{node} is no longer held for run {run}: it did not hear from kbo during the grace period, and returns to its previous state"
        );
        Self::new(NodeErrorKind::LeaseLost, text)
            .hint("was kbo or the network paused? limits.lease_grace_seconds sets how long a node waits")
    }

    /// The error of a node that somebody else's live run holds.
    pub fn taken(node: &NodeName, run: &RunId, owner: Option<&Owner>) -> Self {
        let text = format!("{node} belongs to a living {}", crate::ports::owner::holder(run, owner));
        Self::new(NodeErrorKind::Taken, text).hint("wait until that run ends, or stop it on the machine where it runs")
    }

    /// Sets the exact cause.
    #[must_use]
    pub fn caused_by(mut self, cause: impl Into<Option<Cause>>) -> Self {
        self.cause = cause.into();
        self
    }

    /// Sets what to do next, replacing any earlier hint.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }
}
