//! The client's state between two calls: the connection, and the claims to renew on the next one.

use kbo_core::agent::Standing;
use kbo_core::ids::RunId;

use super::connection::Connection;
use super::proto::Request;

/// The state between two calls.
#[derive(Default)]
pub(super) struct Slot {
    pub(super) connection: Option<Connection>,
    /// The run for which an agent may hold a lease, on this connection or on a broken one.
    pub(super) leased: Option<RunId>,
    /// The claims that the next connection renews.
    pub(super) standing: Standing,
    /// The node has reported to a new connection that the run has lost the lease. Reconnecting is useless until the
    /// next claim.
    pub(super) is_refused: bool,
}

impl Slot {
    /// Updates the expected lease before a connection is opened for the request.
    pub(super) fn before(&mut self, request: &Request) {
        match request {
            Request::Claim(claim) => {
                self.is_refused = false;
                self.standing.claims(claim);
            }
            // The lease must be gone afterwards, whether it existed or not.
            Request::EndLease(_) => self.standing.lets_go(),
            _ => {}
        }
    }

    /// Records that the request is being sent. The lease counts as taken even if the answer gets lost.
    pub(super) fn sending(&mut self, takes_lease: Option<&RunId>) {
        if let Some(run) = takes_lease {
            self.leased = Some(run.clone());
            self.standing.binds(run);
        }
    }
}
