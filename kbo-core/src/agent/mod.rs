//! The agent of a node. It serves a client, holds a lease for the client's run, and undoes the node's part if the
//! client vanishes.
//!
//! Everything outside is behind ports: the node ([`Host`]), the storage of leases ([`Shelf`]) and the clock.
//! `kbo-transport` serves the agent over a pair of byte streams on a real node. The simulation in `kbo-testing` runs
//! the same code on nodes in memory.

mod dead;
mod duty;
mod host;
mod leases;
mod notes;
mod power;
mod session;
mod shelf;
mod standing;
mod undo;

pub use crate::ports::operations::Operation;
pub use duty::Duty;
pub use host::Host;
pub use leases::{Claimant, Leases, Taken};
pub use session::{Agent, AgentTimes};
pub use shelf::{LeaseName, Shelf, State};
pub use standing::Standing;
pub use undo::UndoLimits;
