//! Storage of a node's leases as a port: on the node's disk, or in memory.

use super::pending_undo::PendingUndo;
use crate::ids::RunId;
use crate::ports::node::NodeError;

/// The name of a lease: run, holder and state.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct LeaseName {
    /// The run for which the node is held.
    pub run: RunId,
    /// The agent that holds it.
    pub holder: String,
    /// What its holder is doing.
    pub state: State,
}

/// What the holder of a lease is doing. It is part of the lease's name, so one rename changes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    /// The holder waits for its client.
    Held,
    /// The holder is undoing the run, or swapping directories. Nobody takes the lease while it lives.
    Undoing,
    /// The holder has just taken it over from another agent.
    Claimed,
    /// Nothing remains to be done. The lease is a note about the container that its holder started.
    Undone,
}

/// The leases of a node, as seen by one agent.
///
/// Only one rename of a lease succeeds, which ensures that a single agent undoes a run. Written data are durable on
/// return, and survive the agent and the node. The lock on a lease ends with the agent that wrote it.
///
/// # Errors
/// All methods fail with the disk's error and the path.
pub trait LeaseStore: Send + Sync {
    /// All leases of this node, in no particular order.
    fn list(&self) -> Result<Vec<LeaseName>, NodeError>;

    /// Creates and locks a lease. Returns false if the node has no place for it yet.
    fn put(&mut self, slip: &LeaseName, pending: &PendingUndo) -> Result<bool, NodeError>;

    /// Appends the new state of a pending undo to a lease that this agent has created.
    fn append(&mut self, slip: &LeaseName, pending: &PendingUndo) -> Result<(), NodeError>;

    /// Renames a lease, whoever holds it. Returns false if it no longer exists. A lock is kept.
    fn rename(&mut self, from: &LeaseName, to: &LeaseName) -> Result<bool, NodeError>;

    /// The last complete entry; `None` if no entry can be read.
    fn read(&self, slip: &LeaseName) -> Result<Option<PendingUndo>, NodeError>;

    /// Whether the lease exists.
    fn is_there(&self, slip: &LeaseName) -> bool;

    /// Whether the agent that created it is alive.
    fn is_locked(&self, slip: &LeaseName) -> bool;

    /// The folder in which a person finds a lease.
    fn folder_of(&self, _slip: &LeaseName) -> Option<String> {
        None
    }

    /// Removes a lease. Succeeds if it no longer exists.
    fn remove(&mut self, slip: &LeaseName) -> Result<(), NodeError>;

    /// Unlocks a lease of this agent without removing it.
    fn leave(&mut self, slip: &LeaseName);

    /// Removes the storage folder if it is empty.
    fn tidy(&mut self);
}
