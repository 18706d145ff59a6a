//! A simulation of the whole system: kbo's orchestrator on its centre, the real agent code on in-memory nodes,
//! connections that break, and time that moves when everybody waits. A seed determines everything, so each seed always
//! plays in the same way.
//!
//! ```text
//! Scenario::played(seed) -> play: act by act, a centre's task over Link -> Wire -> Agent<FakeHost> -> FakeCluster
//!                             faults occur at operations; the invariants are checked after each act and at the end
//! ```
//!
//! docs/ARCHITECTURE.md lists the invariants, and `invariants.rs` checks them.

#[cfg(feature = "planted")]
mod aimed;
mod centre;
mod deploying;
mod executor;
mod invariants;
mod line;
mod link;
mod play;
mod scenario;
#[cfg(feature = "planted")]
mod search;
mod served;
mod shelf;
mod stage;
mod topic;
mod window;

pub use play::{Played, breaks, play, shrink};
pub use scenario::{Act, Beside, Fault, FaultKind, Job, Scenario, StoreFault, When, Who};
#[cfg(feature = "planted")]
pub use search::{FailingSeed, recorded_seed, search};
pub(crate) use shelf::Seat;
pub use topic::{Mishap, SingleTopic};
