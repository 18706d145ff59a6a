//! A group coordinator can hang after a start, also after a clean stop (docs/restores.md).

use std::time::Duration;

use futures_util::future::join_all;

use super::Restore;
use crate::ids::NodeName;
use crate::ports::topics::{Admin, TopicsAnswer, TopicsRequest};

/// How long a broker's coordinators are waited for. It takes 5 s to notice one that hangs.
const PATIENCE: Duration = Duration::from_secs(30);

impl Restore<'_> {
    /// Waits until the group coordinators answer, once the run has started brokers.
    pub(crate) async fn wake_coordinators(&self) {
        if self.run.is_undoing() || self.o.cancel.is_asked() {
            return;
        }
        let brokers = self.run.up().into_iter().filter(|node| node.role.is_broker());
        let woken = brokers.map(async |node| {
            self.wake(&node.name)
                .await
                .map_err(|why| format!("{}: {why}", node.name))
        });
        // Mostly they fail for the same reason.
        if let Some(why) = join_all(woken).await.into_iter().find_map(Result::err) {
            self.run.warn(format!(
                "it is unknown whether the group coordinators work ({why}); if a consumer gets no offsets, restart the broker that coordinates its group"
            ));
        }
    }

    async fn wake(&self, node: &NodeName) -> Result<(), String> {
        let (request, from) = (TopicsRequest::Admin(Admin::WakeCoordinators), self.o.clock.monotonic());
        let transport = self.o.transport(node).map_err(|error| error.to_string())?;
        // Kafka starts on an instant backup as after a crash, where this is most likely.
        let is_as_crashed = self.plan.topics.is_none()
            && (self.facts.source.as_ref()).is_some_and(|backup| !backup.consistency.is_cold());
        loop {
            let why = match transport.topics(&request).await {
                Ok(TopicsAnswer::NotYet(why)) => why,
                Ok(_) => return Ok(()),
                Err(error) if is_as_crashed => return Err(error.to_string()),
                // Such as for lack of ACLs, which nothing else in this run may need.
                Err(error) => {
                    tracing::info!("{node}: its group coordinators are not checked: {error}");
                    return Ok(());
                }
            };
            let waited = self.o.elapsed(from);
            if waited >= PATIENCE || self.o.cancel.is_asked() {
                return Err(why);
            }
            self.o.clock.sleep(self.o.settings.poll).await;
        }
    }
}
