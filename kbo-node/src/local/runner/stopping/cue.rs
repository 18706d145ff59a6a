//! The moment at which Kafka gets its signal to stop.
//!
//! The last voters need their signals within 50 ms: a broker asks for the permission to stop at once and after that time, and then only
//! at its next heartbeat, when the others have taken the quorum with them. Their requests arrive together, but each agent takes its own
//! time to write the lease and to find Kafka.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

/// Time from the request to the signal, in which every agent gets ready.
const LEAD: Duration = Duration::from_millis(500);

/// Its clones share the moment. Until it is set, that moment has passed.
#[derive(Clone, Default)]
pub(crate) struct Cue(Arc<Mutex<Option<Instant>>>);

impl Cue {
    /// The request has just arrived.
    pub(in crate::local) fn set(&self) {
        *self.0.lock() = Some(Instant::now() + LEAD);
    }

    pub(in crate::local) async fn reached(&self) {
        self.passed_by(Duration::ZERO).await;
    }

    pub(in crate::local) async fn passed_by(&self, time: Duration) {
        let moment = *self.0.lock();
        if let Some(moment) = moment {
            sleep_until(moment + time).await;
        }
    }
}
