//! The agent of a node. It serves a client, holds a lease for the client's run, and undoes the node's part if the
//! client vanishes.
//!
//! Everything outside is behind ports: the node ([`Host`]), the storage of leases ([`LeaseStore`]) and the clock.
//! `kbo-node` serves the agent over a pair of byte streams on a real node. The simulation in `kbo-testing` runs
//! the same code on nodes in memory.
//!
//! The lease exists before there is anything to undo, and also in runs that never have
//! anything to undo. That way other central machines see the run, and a kbo that was suspended for too long loses all its nodes,
//! not only those that it had stopped. Whoever renames the lease file first does the undo, so `kbo recover` and the agent never
//! both do it. An agent also keeps its lease to itself while it swaps: a rename on a disk that hangs takes effect whenever the disk
//! answers, so nobody may undo the run before that. Whoever takes over a lease during a stop waits until the container is down, because
//! the engine completes the stop even if the agent is dead.
//!
//! A connection belongs to a run: its first frame carries the run's claim, and a new connection takes over that run's lease before
//! anything else. Once its lease is gone, a run can only be undone on that node (`LeaseLost`). The undo takes over the remaining
//! leases and is bound by them in the same way: if one expires again, the undo claims all nodes again and continues from the state
//! in which they are. An idle connection that breaks is re-established within seconds, before the grace period is over
//! (`agent/keep_alive.rs` of kbo-transport).
//!
//! A node belongs to one central machine at a time: nothing is changed while a living agent holds it for another store (`Taken`).
//! A lease names its container and log dir, so it is found whatever another kbo.toml calls the node.
//! If two arrive at the same moment, each first writes a lease that is only `claiming`, and looks again: the one that began first
//! stays. A run claims its first node alone and then the others, so that one of the two gets them all. What dead agents had to
//! undo is on the node's disk. The first run that claims the node does it, unless that run's journal is available and knows
//! better. If a controller has to stop for that while brokers run, a recovery restarts the brokers, and the nodes undo the dead run
//! while no broker runs (`orchestrator/undo/dead_runs.rs`). An agent that has started a container on its own leaves a note about it beside
//! the data, until its run has been undone from its journal.

mod companion;
mod dead;
mod holdouts;
mod host;
mod lease_store;
mod leases;
mod notes;
mod pending_undo;
mod power;
mod session;
mod standing;
mod swaps;
mod undo;

pub use host::Host;
pub use lease_store::{LeaseName, LeaseStore, State};
pub use leases::{Claimant, Leases, Taken};
pub use pending_undo::PendingUndo;
pub use session::{Agent, AgentTimes};
pub use standing::Standing;
pub use undo::UndoLimits;

pub use crate::ports::operations::Operation;
