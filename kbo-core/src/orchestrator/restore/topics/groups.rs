//! Gives groups their offsets in restored topics, after the point of no return.

use super::TopicRestore;
use crate::plan::positions;
use crate::ports::serving::ServingRequest;
use crate::report::chain;

impl TopicRestore<'_> {
    /// A group that fails does not keep the others from their offsets.
    pub(super) async fn commit_groups(&self) {
        let (restore, mut committed) = (self.run.restore(), vec![]);
        for (group, offsets) in &self.plan.groups {
            match self.brokers.commit(group, offsets, true).await {
                Ok(()) => committed.push(group.clone()),
                Err(error) => self.tell_uncommitted(group, &chain(&error)),
            }
        }
        let mut count = committed.len();
        // A classic group that has long been empty would lose them at Kafka's next check.
        restore.renew(committed, &Default::default()).await;
        let brokers = self.o.cluster.select(|node| self.plan.brokers.contains_key(&node.name));
        for (name, offsets) in &self.plan.shares {
            let (group, offsets) = (name.clone(), offsets.clone());
            match self
                .o
                .ask_any(&brokers, &ServingRequest::StartShares { group, offsets })
                .await
            {
                Ok(_) => count += 1,
                Err(error) => self.tell_unstarted(name, &chain(&error)),
            }
        }
        restore.state().amend(|served| served.groups += count);
    }

    pub(super) fn tell_uncommitted(&self, group: &str, why: &str) {
        let how = match self.plan.rewinds() {
            true => format!("to {}, or it may skip new records", self.plan.positions(group)),
            false => "as `kbo topics --groups` shows them".to_owned(),
        };
        self.run.attend(format!(
            "the offsets of the group {group} are not restored: {why}; set them with kafka-consumer-groups.sh, {how}"
        ));
    }

    pub(super) fn tell_unstarted(&self, group: &str, why: &str) {
        let offsets = positions(self.plan.shares.get(group).map_or(&[], Vec::as_slice));
        self.run.attend(format!(
            "the share group {group} is not back at {offsets}: {why}; it skips the restored records unless you reset it with kafka-share-groups.sh"
        ));
    }
}
