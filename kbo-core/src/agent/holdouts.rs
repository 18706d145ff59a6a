//! The controllers beside which a node must not start on the data that its agent has swapped back.
//!
//! A controller that still runs on restored data can win the next election, and the others then truncate their old metadata to match its
//! own. Brokers drop the topics that it does not know. Agents cannot ask each other, but no node swaps back without a stop. So a controller
//! that has accepted connections ever since the client was lost still has the restored data.
//!
//! This misses a controller whose address the agent cannot reach, and one that returns on restored data after it was seen down.

use std::convert::Infallible;
use std::time::Duration;

use tokio::sync::Mutex;

use super::host::Host;
use super::undo::UndoLimits;
use crate::ports::clock::Clock;

/// Their addresses; `None` until the first look.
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
        grace: Duration,
        limits: &UndoLimits,
        clock: &dyn Clock,
    ) -> Infallible {
        // Until then, a controller that comes up was started by the run. Later it may be one that has swapped back before this node.
        let booted = clock.monotonic() + limits.settle.max(grace / 2);
        let (mut unseen, mut running) = (node.voters().await, vec![]);
        while !unseen.is_empty() || !running.is_empty() {
            running = node.reachable(&[running.as_slice(), &unseen].concat()).await;
            unseen.retain(|voter| !running.contains(voter) && clock.monotonic() < booted);
            *self.0.lock().await = Some(running.clone());
            clock.sleep(limits.poll).await;
        }
        *self.0.lock().await = Some(vec![]);
        std::future::pending().await
    }
}
