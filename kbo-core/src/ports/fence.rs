//! The port for instant backups. It freezes all Kafka processes at the same instant, so that the nodes' disks hold one
//! consistent state of the cluster.

use std::time::Duration;

use async_trait::async_trait;
use serde::{Deserialize, Serialize};

use crate::ids::RunId;
use crate::inventory::Dataset;
#[cfg(doc)]
use crate::ports::node::NodeErrorKind;
use crate::ports::node::{Named, NodeError, SnapshotReport};

/// A node that can be frozen for an instant.
///
/// # Contract
///
/// Every implementation passes `kbo_testing::conformance::fence`.
///
/// The requests of one fence come in the order of [`FenceRequest`]. After a failed fence the next attempt starts with
/// the first.
///
/// - **Nothing stays frozen.** Before the container is frozen, a switch is armed that thaws it after the limit. It
///   works whatever happens to the caller, the connection or the agent. Cleaning up after a run thaws the container,
///   too.
/// - **The caller provides the barrier.** Once every thread of the container is frozen, a node reports this, and stays
///   frozen until told to thaw. There is an instant at which nothing ran anywhere only if all nodes had reported before
///   the first one was told to thaw.
/// - **Honest reports.** [`Thawed::held`] is true only if the container was frozen without interruption until the thaw
///   request arrived.
/// - **Foreign pauses are respected.** A container that somebody else has paused is neither frozen nor thawed.
/// - **A container that is down** has its files captured by the first request. Every later request checks that it is
///   still down.
#[async_trait]
pub trait Fence: Named {
    /// Performs one step of a fence.
    ///
    /// # Errors
    /// [`NodeErrorKind::State`] if the container cannot be frozen or the request is out of order.
    /// [`NodeErrorKind::TimedOut`] if some thread was still running after the limit. After an error the container runs.
    async fn fence(&self, request: &FenceRequest) -> Result<FenceReport, NodeError>;
}

/// A step of a fence.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FenceRequest {
    /// While Kafka runs: link and copy everything, so that little is left to do while it is frozen.
    Link {
        /// The run whose work folder receives the files.
        run: RunId,
        /// Datasets to capture.
        datasets: Vec<Dataset>,
        /// Time after which a frozen node thaws by itself. For a companion, zero says that no freeze follows: its files are only
        /// copied, so that the snapshot after its stop has little to do.
        limit: Duration,
    },
    /// Freeze the container and capture the data that have changed since the first step.
    Freeze {
        /// The run that makes the instant backup.
        run: RunId,
    },
    /// Thaw the container.
    Thaw {
        /// The run that makes the instant backup.
        run: RunId,
    },
    /// Makes a snapshot of what was taken, as `NodeData::snapshot` leaves one.
    Keep {
        /// The run that makes the instant backup.
        run: RunId,
    },
}

impl FenceRequest {
    /// The run that makes the instant backup.
    pub fn run(&self) -> &RunId {
        match self {
            FenceRequest::Link { run, .. }
            | FenceRequest::Freeze { run }
            | FenceRequest::Thaw { run }
            | FenceRequest::Keep { run } => run,
        }
    }

    /// Name of the step for logs and errors.
    pub fn name(&self) -> &'static str {
        match self {
            FenceRequest::Link { .. } => "link",
            FenceRequest::Freeze { .. } => "freeze",
            FenceRequest::Thaw { .. } => "thaw",
            FenceRequest::Keep { .. } => "keep",
        }
    }
}

/// The answer to a [`FenceRequest`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[expect(clippy::large_enum_variant, reason = "a box would change a released variant")]
pub enum FenceReport {
    /// Answer to [`FenceRequest::Link`].
    Linked,
    /// Answer to [`FenceRequest::Freeze`]: all threads are frozen, and the changes are captured.
    Frozen,
    /// Answer to [`FenceRequest::Thaw`].
    Thawed(Thawed),
    /// Answer to [`FenceRequest::Keep`].
    Kept(SnapshotReport),
}

/// How a freeze ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Thawed {
    /// Whether the container was frozen, or down, until it was told to thaw. If false, the node thawed by itself or
    /// somebody else thawed it.
    pub held: bool,
    /// Time from the request to freeze until the thaw, by the node's monotonic clock; `None` for a container that was
    /// down.
    pub frozen: Option<Duration>,
}
