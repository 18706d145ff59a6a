//! The port to a node's lease: whose the node is, and what it does by itself when its caller is gone.

use async_trait::async_trait;

use crate::ids::RunId;
#[cfg(doc)]
use crate::ports::node::NodeErrorKind;
use crate::ports::node::{Named, NodeError};
use crate::ports::owner::{Claim, ClaimReport, Held};

/// A node that belongs to one run at a time, and undoes its part if that run disappears.
///
/// # Contract
///
/// Every implementation passes `kbo_testing::conformance::lease`, in which callers disappear.
///
/// - **The lease.** After `claim`, a node whose caller disappears without `release` undoes its part once a grace period
///   is over: it swaps directories back, starts the container that was stopped, and removes the work folder. The lease
///   belongs to the run that `claim` or the first request names, on any connection. After the node has undone its part,
///   or another run has taken the node, every operation for that run fails with [`NodeErrorKind::LeaseLost`], until a
///   `claim` declares that the run is being undone. If the node has started its container alone, every `claim` that
///   names or knows the run reports it ([`ClaimReport::started`]), until the run's work folder is removed.
/// - **One owner.** While a living run of another store holds the node, no port changes anything:
///   [`NodeErrorKind::Taken`].
/// - **Keeping.** `holds` reports what is swapped for a run, `agree` makes the node keep it if its caller vanishes, and
///   `end_lease` ends the lease. No node may revert on its own what the whole cluster keeps, so all nodes agree before the
///   first lease ends.
#[async_trait]
pub trait NodeLease: Named {
    /// Claims the node for a run, before the run changes anything. First undoes what other centres' dead runs left, and
    /// reports it.
    ///
    /// # Errors
    /// [`NodeErrorKind::Taken`] if a live run of another centre holds the node. The claim is remembered all the same,
    /// and sent with every later connection.
    async fn claim(&self, claim: &Claim) -> Result<ClaimReport, NodeError>;

    /// Reports what the node holds for a run whose lease is still valid.
    async fn holds(&self, run: &RunId) -> Result<Held, NodeError>;

    /// The node agrees, durably, to keep the data that were swapped for the run. If its caller vanishes now, it swaps
    /// nothing back. Its lease then waits for somebody who knows what the other nodes do.
    async fn agree(&self, run: &RunId) -> Result<(), NodeError>;

    /// Ends the run's lease. From here on the node undoes nothing on its own, and only the run's journal can be used to
    /// undo it. The connection stays open. It is no error if the lease is already gone.
    async fn end_lease(&self, run: &RunId) -> Result<(), NodeError>;

    /// Releases the lease and closes the connection properly. Later calls may reconnect.
    async fn release(&self) -> Result<(), NodeError>;
}
