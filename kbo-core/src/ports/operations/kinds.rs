//! The types in which the table of operations is written.

use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::ids::RunId;
use crate::ports::decorator::Answer;
use crate::ports::node::{Fence, NodeContainer, NodeData, NodeFiles, NodeKafka};

/// How long an operation may take, and the words that complete "did not answer when asked to".
pub type Deadline = (Limit, &'static str);

/// How long an operation may take.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Limit {
    /// The configured time for requests that move no data.
    Patience,
    /// That time and this one.
    PatiencePlus(Duration),
    /// Twice their sum.
    TwicePatiencePlus(Duration),
    /// That time, and what linking or copying the node's files takes according to its last facts.
    Linking,
    /// This time, whatever is configured.
    Fixed(Duration),
}

/// What the agent requires of the node's lease before it performs an [`Extension`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum LeaseRule<'a> {
    /// The client has not lost a lease that it had.
    Check,
    /// Nobody else holds the node. The run's lease is taken over from other agents.
    Own(&'a RunId),
    /// The same, and the run gets a lease, because it uses its work folder.
    Take(&'a RunId),
    /// Like `Check`, unless the node has its own data. A start may have removed the lease with them, and the run has to see that.
    Read,
}

/// The request of an `extension` row, with what the row declares. Only the table implements this.
#[doc(hidden)]
pub trait Extension: Clone + Send + Sync + Serialize + DeserializeOwned + 'static {
    type Reply: Send + Serialize + DeserializeOwned + 'static;
    /// The name of its method, and its key on the wire.
    const NAME: &'static str;
    const REPEATABLE: bool;

    fn lease(&self) -> LeaseRule<'_>;

    /// Calls its method of `node`.
    fn perform<'a, N>(&'a self, node: &'a N) -> Answer<'a, Self::Reply>
    where
        N: NodeData + NodeContainer + NodeKafka + NodeFiles + Fence;
}

/// An operation that a client can request.
// Written out because the order of its variants is released, and is not that of the table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[expect(
    missing_docs,
    reason = "they are the operations of a node's ports, where they are explained"
)]
pub enum Operation {
    Facts,
    Space,
    Claim,
    Holds,
    Agree,
    EndLease,
    Look,
    Stop,
    Start,
    Kafka,
    ProveClean,
    Snapshot,
    Fence,
    Archive,
    Stage,
    Swap,
    SwapBack,
    Clean,
    Container,
    QuorumSetup,
    Format,
    Files,
    Listeners,
    Topics,
}
