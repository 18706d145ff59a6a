//! A group coordinator can hang after a start that follows a crash, or a clean stop under load.
//!
//! Kafka's `CoordinatorRuntime` listens to the high watermark only once it has loaded, and so can miss its last advance. Until the next
//! write it then serves outdated offsets, or none. So kbo asks each coordinator to delete a group that does not exist. If that hangs, kbo
//! wakes it with a write: it commits an offset for a group `kbo-wake-N`, and deletes that group again.

use std::time::Duration;

use futures_util::future::join_all;

use super::Restore;
use crate::ids::NodeName;
use crate::ports::topics::{Admin, TopicsAnswer, TopicsRequest};

/// How long a broker's coordinators are waited for. It takes 5 s to notice one that hangs.
const PATIENCE: Duration = Duration::from_secs(30);
/// How much longer the answer to the last request may take. A silent node must not hold up a run for its whole timeout.
const LAST_ANSWER: Duration = Duration::from_secs(10);

impl Restore<'_> {
    /// Waits until the group coordinators answer, once the run has started brokers.
    pub(crate) async fn wake_coordinators(&self) {
        if self.run.is_undoing() || self.o.cancel.is_asked() {
            return;
        }
        // A broker that was no part of the cluster, and that the run has not waited for, would not answer.
        let is_awaited = |name: &NodeName| self.plan.starts(name) && !self.plan.fenced.contains(name);
        let mut brokers = self.run.up();
        brokers.retain(|node| node.role.is_broker());
        brokers.retain(|node| !self.facts.degraded.fenced.contains(&node.name) || is_awaited(&node.name));
        let woken = brokers.into_iter().map(async |node| {
            let woken = self.o.within(PATIENCE + LAST_ANSWER, self.wake(&node.name)).await;
            let woken = woken.unwrap_or_else(|| Err("no answer".to_owned()));
            woken.map_err(|why| format!("{}: {why}", node.name))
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
        let mut told = None;
        loop {
            let why = match transport.topics(&request).await {
                Ok(TopicsAnswer::NotYet(why)) => why,
                Ok(_) => return Ok(()),
                // After a crash this is most likely.
                Err(error) if self.is_as_crashed() => return Err(error.to_string()),
                // Such as for lack of ACLs, which nothing else in this run may need.
                Err(error) => {
                    tracing::info!("{node}: its group coordinators are not checked: {error}");
                    return Ok(());
                }
            };
            if told.as_ref() != Some(&why) {
                tracing::info!("{node}: waiting for its group coordinators: {why}");
                told = Some(why.clone());
            }
            // They may only be loading, which is no reason for a warning.
            if self.o.cancel.is_asked() {
                return Ok(());
            }
            if self.o.elapsed(from) >= PATIENCE {
                return Err(why);
            }
            self.o.clock.sleep(self.o.settings.poll).await;
        }
    }
}
