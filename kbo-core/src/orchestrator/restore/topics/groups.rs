//! Gives groups their offsets in restored topics, after the point of no return.

use super::TopicRestore;
use super::brokers::Brokers;
use crate::orchestrator::run::StepError;
use crate::plan::{GroupKind, TopicTask, positions};
use crate::ports::serving::ServingRequest;
use crate::run::report::chain;
use crate::topics::Committed;

impl TopicRestore<'_> {
    /// A group that fails does not keep the others from their offsets.
    pub(super) async fn commit_groups(&self) {
        let (restore, seen) = (self.run.restore(), self.last_seen());
        let (mut count, mut restored) = (0, vec![]);
        for kind in GroupKind::ALL {
            for (group, offsets) in seen.due(kind) {
                if let Err(error) = self.set_offsets(kind, &group, &offsets, true).await {
                    self.tell_unset(kind, &group, &offsets, &chain(&error));
                    continue;
                }
                count += 1;
                if kind == GroupKind::Consumer && self.plan.groups.contains_key(&group) {
                    restored.push(group);
                }
            }
        }
        // A classic group that has long been empty would lose them at Kafka's next check.
        restore.renew(restored, &Default::default()).await;
        restore.state().amend(|served| served.groups += count);
    }

    /// Sees to the groups of a run that has ended between its point of no return and their commit. Their consumers may have been running since.
    pub(super) async fn commit_late(&self) {
        let seen = self.last_seen();
        let due = GroupKind::ALL.map(|kind| (kind, seen.due(kind)));
        if due.iter().all(|(_, groups)| groups.is_empty()) {
            return;
        }
        let brokers = Brokers::new(self.o, self.plan, super::PREFLIGHT);
        let are_unmoved = brokers.are_groups_unmoved(&seen).await.unwrap_or(false);
        if !are_unmoved || self.run.step(&TopicTask::Commit.into()).await.is_err() {
            for (kind, groups) in due {
                for (group, offsets) in groups {
                    self.tell_unset(kind, &group, &offsets, "the run ended before");
                }
            }
        }
    }

    /// Sets a group's offsets and reads them back. Unless it `overwrites`, a consumer group keeps those that it has.
    pub(super) async fn set_offsets(
        &self,
        kind: GroupKind,
        group: &str,
        offsets: &[Committed],
        overwrites: bool,
    ) -> Result<(), StepError> {
        if kind == GroupKind::Consumer {
            return self.brokers.commit(group, offsets, overwrites).await;
        }
        let brokers = self.o.cluster.select(|node| self.plan.brokers.contains_key(&node.name));
        let (group, offsets) = (group.to_owned(), offsets.to_vec());
        let request = ServingRequest::StartShares { group, offsets };
        self.o.ask_any(&brokers, &request).await?;
        Ok(())
    }

    fn tell_unset(&self, kind: GroupKind, group: &str, offsets: &[Committed], why: &str) {
        let tool = match kind {
            GroupKind::Consumer => "kafka-consumer-groups.sh",
            GroupKind::Share => "kafka-share-groups.sh",
        };
        self.run.attend(format!(
            "the offsets of the {} are not restored: {why}; set them with {tool}, to {}, or it may skip new records",
            kind.name(group),
            positions(offsets)
        ));
    }
}
