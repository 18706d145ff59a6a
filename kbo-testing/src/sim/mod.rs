//! A simulation of the whole system: kbo's orchestrator on its centre, the real agent code on in-memory nodes,
//! connections that break, and time that moves when everybody waits. A seed determines everything, so each seed always
//! plays in the same way.
//!
//! ```text
//! Scenario::played(seed) -> play: act by act, a centre's task over Link -> Wire -> Agent<FakeHost> -> FakeCluster
//!                             faults occur at operations; the invariants are checked after each act and at the end
//! ```
//!
//! A fault is tied to the number or the kind of an operation, or to the clock. Sometimes a second central machine joins with a store of its own.
//! `RemoteNode` is not simulated: `Link` follows the same rules when a connection breaks.
//!
//! What must hold (`invariants.rs`, and `kbo-testing/src/violations.rs` at the moment of each action):
//!
//! 1. Controllers stop after brokers and start before them; no broker starts without a quorum. A node's own agent, acting alone, is
//!    not bound by the order. In a run without faults, no more nodes stop or start at once than were asked for, and never two of one
//!    rack.
//! 2. What people stopped is not started, and what others did is reported. Events of the last five seconds are exempt, because nobody
//!    can know them yet.
//! 3. Data in use is not touched. No node starts while others run on different data. Replaced data is removed only once the restored
//!    cluster has come up.
//! 4. An existing backup contains, byte for byte, what the cluster contained. If a node was started in the window, there is no
//!    backup. The newest good backup of each kind is never deleted, nor is a pinned one.
//! 5. After a successful restore every node has the backup's data, after a successful `kbo previous restore` the replaced data, and
//!    after a format empty log dirs. Any other run leaves the data as it was. If a run died, the data is old or new, never a mixture.
//!    New key stores are on all nodes or on none, or the nodes that differ are named.
//! 6. After a run every node is as people want it, or kbo names it. With exit code 4 it names every node that is down and should be
//!    up. If only the central machine and the connections failed, the leases alone bring the nodes back within an hour, unless
//!    Kafka has truncated a shared segment.
//! 7. Once all faults are over, `kbo recover` repairs what is left, `kbo start` starts everything, and the next backup succeeds. kbo
//!    leaves nothing behind: no lease, no work folder, no open journal, no unfinished backup.
//! 8. Every command ends within four hours of simulated time. Without faults, the window is no longer than its nodes take to stop and
//!    to boot, plus five seconds for each (`sim/window.rs`).
//! 9. An instant backup has files of one instant at which all nodes were frozen. No node is frozen for longer than a second, whatever
//!    has died. An instant backup stops and starts nothing, and a container that somebody has paused stays paused.
//! 10. A node has one undoer. An agent without a client stops, swaps back and starts only under a lease that it has seized, and nobody
//!     else does any of that meanwhile. Without faults no run loses a lease, even to another centre's run of the same name.
//! 11. A restore that Kafka does not serve is never called served. Without faults it is undone, holds precede the brokers, the producer ids
//!     move on, old offsets get a new period, and a start proves a restore onto stopped nodes (`sim/served.rs`).
//! 12. The restore of a topic loses no acknowledged record but those that it has found. Each is in the topic, or kbo has named
//!     `kbo previous restore`, and that brings it back. Settings and offsets are the backup's or those found, or kbo says so (`sim/topic.rs`).
//! 13. Rules 2 to 10 hold for companions as for nodes. None runs on with what it has read before Kafka's data were exchanged, unless
//!     kbo names it or its own agent has started it. A backup stops none without data. Without faults they stop last to first, each starts
//!     once Kafka and those before it are ready, and those with data are ready before replaced data go (`kbo-testing/src/companions.rs`).
//!     None then starts on a restored cluster with its Streams state, or beside the members of the backup. An undo brings that state back.
//! 14. A start that wipes the data is called that. If a backup had all its snapshots, it exists or the nodes keep them (`sim/wipe.rs`).
//!
//! Rules 2 and 7 have exceptions, and with two central machines also 1 and 3: docs/limits.md has them, and the rare ones
//! stand at the heads of kbo-core's modules.
//!
//! Three more concern the real machine. After a killed `kbo stop`, only `kbo start` can start a service that systemd has unloaded
//! meanwhile. A helper container that a killed kbo has created but not started stays until a later command removes it. After a power
//! cut, a repository's lock from before the reboot is honoured until it is at least 7½ minutes old.

#[cfg(feature = "planted")]
mod aimed;
mod centre;
mod deploying;
mod draws;
mod executor;
mod invariants;
mod lease_store;
mod line;
mod link;
mod play;
mod reuse;
mod scenario;
#[cfg(feature = "planted")]
mod search;
mod served;
mod stack;
mod stage;
mod topic;
mod window;
mod wipe;

pub(crate) use lease_store::Seat;
pub use play::{Played, breaks, play, shrink};
pub use scenario::{Act, Beside, Fault, FaultKind, Job, Scenario, StoreFault, When, Who};
#[cfg(feature = "planted")]
pub use search::{FailingSeed, recorded_seed, search};
pub use topic::{Mishap, SingleTopic};
