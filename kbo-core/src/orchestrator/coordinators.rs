//! Kafka starts on an instant backup as after a crash, and a group coordinator can hang then (docs/instant.md).

use futures_util::future::join_all;

use super::run::Run;
use crate::cancel::Urgency;
use crate::ids::NodeName;
use crate::machine::Operation;
use crate::ports::topics::{Admin, TopicsAnswer, TopicsRequest};

impl Run<'_> {
    /// After a restore of an instant backup, waits until the group coordinators answer. The partitions must have their ISRs.
    pub(super) async fn wake_coordinators(&self) {
        let (plan, source) = (&self.prepared.plan, self.prepared.facts.source.as_ref());
        let is_instant = source.is_some_and(|backup| !backup.consistency.is_cold());
        if plan.operation != Operation::Restore || plan.topics.is_some() || !is_instant || self.is_undoing() {
            return;
        }
        let brokers = self.up().into_iter().filter(|node| node.role.is_broker());
        let woken = brokers.map(async |node| {
            self.wake(&node.name)
                .await
                .map_err(|why| format!("{}: {why}", node.name))
        });
        // Mostly they fail for the same reason.
        if let Some(why) = join_all(woken).await.into_iter().find_map(Result::err) {
            self.warn(format!(
                "it is unknown whether the group coordinators work ({why}); if a consumer gets no offsets, restart the broker that coordinates its group"
            ));
        }
    }

    async fn wake(&self, node: &NodeName) -> Result<(), String> {
        let (request, from) = (TopicsRequest::Admin(Admin::WakeCoordinators), self.o.clock.monotonic());
        let transport = self.o.transport(node).map_err(|error| error.to_string())?;
        loop {
            let answer = transport.topics(&request).await.map_err(|error| error.to_string())?;
            let TopicsAnswer::NotYet(why) = answer else {
                return Ok(());
            };
            let waited = self.o.clock.monotonic().saturating_sub(from);
            if waited >= self.o.settings.isr_timeout || self.o.cancel.urgency() >= Urgency::Hurry {
                return Err(why);
            }
            self.o.clock.sleep(self.o.settings.poll).await;
        }
    }
}
