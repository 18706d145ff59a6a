//! The rest between the freezes of two runs, which the second one waits out.
//!
//! The rest of ten seconds is not kept after a run that was killed or interrupted. Nor is it kept between two central machines,
//! because neither knows of the other's last freeze, or after `kbo branch live`, whose backup is in no list.
//! The cluster is then frozen twice in a short time.

use std::time::Duration;

use super::backup::fence::REST;
use super::{Orchestrator, Prepared};
use crate::ids::{BackupId, RunId};
use crate::ports::monitor::{MonitorEvent, Waiting};
use crate::ports::store::Listed;
use crate::run::cancel::Urgency;
use crate::run::machine::Operation;

impl Orchestrator {
    /// How long the cluster still has to rest after the freeze of one of these backups.
    pub fn rest_left(&self, listed: &[Listed]) -> Duration {
        let now = self.clock.now();
        let manifests = listed.iter().flat_map(|backup| &backup.manifest);
        let fences = manifests
            .filter(|its| its.cluster == self.name)
            .filter_map(|its| its.consistency.fence());
        // A time in the future comes from a wrong clock.
        let rested = fences.filter_map(|fence| Duration::try_from(now.duration_since(fence.barrier)).ok());
        REST.saturating_sub(rested.min().unwrap_or(REST))
    }

    /// Waits until an instant backup may begin, and gives it the id of that second.
    pub(super) async fn await_rest(&self, prepared: &mut Prepared) {
        let left = prepared.facts.rests_until.saturating_sub(self.clock.monotonic());
        if prepared.plan.operation == Operation::InstantBackup && !left.is_zero() {
            self.rest_for(left).await;
            let (plan, now) = (&mut prepared.plan, self.clock.now());
            plan.run = RunId::at(now);
            plan.backup = plan.backup.take().map(|(_, kind)| (BackupId::at(now), kind));
        }
    }

    /// An operator who interrupts does not wait.
    pub(super) async fn rest_for(&self, time: Duration) {
        let seconds = time.as_secs().max(1);
        self.monitor.event(MonitorEvent::Waiting(Waiting::Rest { seconds }));
        tokio::select! {
            biased;
            () = self.clock.sleep(time) => {}
            () = self.cancel.reached(Urgency::Gentle) => {}
        }
    }
}
