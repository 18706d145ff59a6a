//! What a node knows about its client, tracked identically at both ends of a connection.

use serde::{Deserialize, Serialize};

use crate::ids::RunId;
use crate::planted::{self, Planted};
use crate::ports::node::{Claim, ClaimReport};

/// State of the client that outlives a connection. Both ends update it by the same rules, so that a new connection
/// continues where the previous one broke.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Standing {
    /// The client's latest claim.
    pub claim: Option<Claim>,
    /// The run that took the node's lease over an earlier connection. If no agent holds the lease any more, it is lost.
    pub bound: Option<RunId>,
}

impl Standing {
    /// The client claims the node. An undo takes over whatever it finds, even a lease that has expired.
    pub fn claims(&mut self, claim: &Claim) {
        if claim.undoing || self.bound != claim.run {
            self.bound = None;
        }
        // A new connection repeats this claim, perhaps when the brokers run again.
        self.claim = Some(Claim {
            returns_data: false,
            ..claim.clone()
        });
    }

    /// The claim was answered. If the node holds a lease for it, the client depends on that lease from now on. This
    /// includes an undo. It relies on what the nodes reported, so it has to ask again if the lease expires once more.
    pub fn is_answered(&mut self, report: &ClaimReport) {
        if let Some(claim) = self.claim.as_ref().filter(|_| report.holds)
            && !(claim.undoing && planted::is(Planted::UndoUnbound))
        {
            self.bound.clone_from(&claim.run);
        }
    }

    /// The run has taken the node's lease.
    pub fn binds(&mut self, run: &RunId) {
        self.bound = Some(run.clone());
    }

    /// The run holds nothing on the node any more.
    pub fn lets_go(&mut self) {
        self.bound = None;
    }
}
