//! The controllers beside which a node must not start on the data that its agent has swapped back.
//!
//! A controller that still runs on restored data can win the next election, and the others then truncate their old metadata to match its
//! own. Brokers drop the topics that it does not know. Agents cannot ask each other, but none swaps back without a stop and a pause. So a
//! controller that has accepted connections ever since the grace period is taken to have the restored data.
//!
//! If kbo itself has swapped that controller back, the node stays down needlessly. A controller that returns on restored data only after
//! the grace period is missed.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use futures_util::stream::{self, FuturesUnordered, StreamExt};
use tokio::sync::Mutex;

use super::host::Host;
use super::pending_undo::PendingUndo;
use super::undo::UndoLimits;
use crate::ports::clock::Clock;

/// Their addresses; `None` while they are unknown.
pub(super) struct Holdouts(Mutex<Option<Vec<String>>>);

impl Holdouts {
    pub(super) fn unknown() -> Self {
        Self(Mutex::new(None))
    }

    pub(super) fn none() -> Self {
        Self(Mutex::new(Some(vec![])))
    }

    pub(super) async fn now(&self) -> Option<Vec<String>> {
        self.0.lock().await.clone()
    }

    /// Has to run beside the whole undo, because the others may stop and start again during any of its steps.
    pub(super) async fn watch(
        &self,
        node: &dyn Host,
        pending: &PendingUndo,
        limits: &UndoLimits,
        clock: &dyn Clock,
    ) -> Infallible {
        // If the client was lost because this node has no network, kbo is alive and keeps the controllers as they are.
        while node.may_be_cut_off_from(&pending.voters).await {
            clock.sleep(limits.poll).await;
        }
        // Until then, a controller that comes up counts. Later it may be one that has swapped back at the same time as this node.
        let booted = clock.monotonic() + limits.settle.max(pending.grace);
        let mut watched = pending.voters.clone();
        let stopped = node.left_stopped(&watched).await;
        watched.retain(|voter| !stopped.contains(voter));
        if watched.is_empty() && !stopped.is_empty() {
            *self.0.lock().await = Some(vec![]);
        }
        let mut last_seen = BTreeMap::<String, Duration>::new();
        while !watched.is_empty() {
            let now = clock.monotonic();
            last_seen.extend(node.reachable(&watched).await.into_iter().map(|voter| (voter, now)));
            last_seen.retain(|_, seen| now < *seen + limits.settle / 2);
            watched.retain(|voter| now < booted || last_seen.contains_key(voter));
            *self.0.lock().await = Some(last_seen.keys().cloned().collect());
            clock.sleep(limits.poll).await;
        }
        std::future::pending().await
    }
}

/// The addresses to watch later. There are none unless as many controllers answer as are `running`: the others would always look stopped.
pub(super) async fn observable_voters(node: &dyn Host, running: usize) -> Vec<String> {
    let voters = node.voters().await;
    let tries: FuturesUnordered<_> = voters.chunks(1).map(|voter| node.reachable(voter)).collect();
    // The name of a stopped controller may take seconds to fail, so this does not wait for more answers than it needs.
    let reached = tries.flat_map(stream::iter).take(running).count().await;
    if reached < running {
        tracing::warn!(
            ?voters,
            reached,
            running,
            "some controllers are out of reach; if kbo dies, this node waits for `kbo recover`"
        );
        return vec![];
    }
    voters
}
