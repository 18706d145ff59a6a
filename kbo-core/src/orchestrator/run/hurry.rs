//! What a second Ctrl-C cuts short.

use std::time::Duration;

use super::Run;
use crate::run::cancel::Urgency;
use crate::run::machine::Event;

/// After a second Ctrl-C: how long the current step, the undo and the end of the run may still take.
pub(crate) const HURRIED_STEP: Duration = Duration::from_secs(1);
pub(crate) const HURRIED_UNDO: Duration = Duration::from_secs(5);
pub(crate) const HURRIED_END: Duration = Duration::from_secs(2);

impl Run<'_> {
    /// Runs `work`, but abandons it `patience` after the operator has interrupted twice.
    pub(crate) async fn unless_hurried(&self, work: impl Future<Output = Event>, patience: Duration) -> Event {
        let cancel = &self.o.cancel;
        tokio::select! {
            biased;
            event = work => return event,
            () = async {
                cancel.reached(Urgency::Hurry).await;
                self.o.clock.expire(patience).await;
            } => {}
        }
        if !self.is_undoing() {
            self.results().interrupted = true;
            return Event::Interrupted;
        }
        let grace = self.o.settings.lease_grace.as_secs();
        let hint =
            format!("run `kbo recover`; without it, each node undoes what it safely can {grace} s after kbo is gone");
        let message = "aborted because kbo was interrupted twice".to_owned();
        self.add_failure("undo the run", None, message, Some(hint));
        Event::UndoFailed
    }
}
