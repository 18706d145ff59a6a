//! Cancellation by the operator: the first request undoes the run and ends it, the second does so in a hurry.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use tokio::sync::Notify;

/// How soon a cancelled run has to end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Urgency {
    /// No request.
    None,
    /// First request: finish the current step, undo the run, leave the cluster as it was found.
    Gentle,
    /// Second request: the same, without optional waits.
    Hurry,
}

/// A shared flag whose urgency only rises. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct Cancel(Arc<Flag>);

#[derive(Debug, Default)]
struct Flag {
    asked: AtomicU8,
    risen: Notify,
}

impl Cancel {
    /// Raises the urgency by one level.
    pub fn ask(&self) {
        let once_more = |asked: u8| Some(asked.saturating_add(1));
        let _ = self.0.asked.try_update(Ordering::AcqRel, Ordering::Acquire, once_more);
        self.0.risen.notify_waiters();
    }

    /// The highest urgency that has been requested so far.
    pub fn urgency(&self) -> Urgency {
        match self.0.asked.load(Ordering::Acquire) {
            0 => Urgency::None,
            1 => Urgency::Gentle,
            _ => Urgency::Hurry,
        }
    }

    /// Whether cancellation was requested.
    pub fn is_asked(&self) -> bool {
        self.urgency() > Urgency::None
    }

    /// Waits until the urgency is at least `urgency`. Safe to drop.
    pub async fn reached(&self, urgency: Urgency) {
        loop {
            let mut risen = pin!(self.0.risen.notified());
            // Register before reading the flag, so that no request is missed in between.
            risen.as_mut().enable();
            if self.urgency() >= urgency {
                return;
            }
            risen.await;
        }
    }
}
