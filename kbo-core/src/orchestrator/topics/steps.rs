//! The steps that only a restore of topics has.

use super::brokers::{Brokers, wrong};
use crate::ids::NodeName;
use crate::inventory::Dataset;
use crate::journal::StepOutcome;
use crate::orchestrator::run::{Run, StepError};
use crate::plan::TopicTask;
use crate::ports::node::CleanRequest;
use crate::ports::topics::TopicsRequest;
use crate::report::chain;

impl Run<'_> {
    pub(super) fn brokers(&self) -> Result<Brokers<'_>, StepError> {
        let plan = self.prepared.plan.topics.as_ref();
        Ok(Brokers {
            o: self.o,
            plan: plan.ok_or_else(|| StepError::Said("the plan restores no topics".to_owned()))?,
            patience: self.o.settings.ready_timeout,
        })
    }

    pub(in crate::orchestrator) async fn topic_task(&self, task: TopicTask) -> Result<(), StepError> {
        let brokers = self.brokers()?;
        match task {
            TopicTask::Check => {
                if let Some(finding) = brokers.obstacles().await?.into_iter().next() {
                    return Err(wrong(finding.message, &finding.hint.unwrap_or_default()));
                }
            }
            TopicTask::Prepare => self.prepare_topics(&brokers).await?,
            TopicTask::Verify => {
                // The brokers serve again. If they have to stop once more, the undo ends the window.
                self.close_window();
                self.verify_topics(&brokers)
                    .await
                    .inspect_err(|_| self.results().window = None)?;
            }
            TopicTask::Configure => {
                // Before a recovery gets here, a topic may have been deleted.
                for name in brokers.described(None).await?.keys() {
                    if let Some(topic) = brokers.plan.topics.get(name) {
                        brokers.configure(name, &topic.shape).await?;
                    }
                }
            }
            TopicTask::Commit => {
                for (group, offsets) in &brokers.plan.groups {
                    if let Err(error) = brokers.commit(group, offsets).await {
                        self.tell_uncommitted(group, &chain(&error));
                    }
                }
            }
            // Like all replaced data, they stay if something is not in order.
            TopicTask::DropAside if !self.results().attention.is_empty() => {}
            TopicTask::DropAside => self.drop_aside(&brokers).await?,
            TopicTask::Revert => self.revert_topics(&brokers).await?,
        }
        Ok(())
    }

    pub(super) fn tell_uncommitted(&self, group: &str, why: &str) {
        self.attend(format!(
            "the offsets of the group {group} are not restored: {why}; set them with kafka-consumer-groups.sh, as `kbo topics --groups` shows them"
        ));
    }

    /// Stages the partitions that `node` gets from the archive of `from`.
    pub(in crate::orchestrator) async fn stage_partitions(
        &self,
        node: &NodeName,
        from: &NodeName,
    ) -> Result<StepOutcome, StepError> {
        let staged = self.brokers()?.plan.staged_on(node).into_iter();
        let partitions = staged
            .filter(|(source, _)| source == from)
            .map(|(_, partition)| partition.clone());
        self.stage(node, from, Dataset::Data, partitions.collect()).await
    }

    /// Links a node's replicas of the topics to delete beside its log dirs.
    pub(in crate::orchestrator) async fn set_aside(&self, node: &NodeName) -> Result<(), StepError> {
        let topics = self.brokers()?.plan.topics.iter();
        let topics = topics.filter_map(|(name, topic)| Some((name.clone(), topic.deleted()?.id.clone())));
        let request = TopicsRequest::SetAside {
            run: self.id().clone(),
            topics: topics.collect(),
        };
        self.o.transport(node)?.topics(&request).await?;
        Ok(())
    }

    async fn drop_aside(&self, brokers: &Brokers<'_>) -> Result<(), StepError> {
        let run = self.id();
        for node in brokers.plan.setting_aside() {
            if let Err(error) = self.o.transport(&node)?.clean(&CleanRequest::Kept(run.clone())).await {
                self.warn(format!(
                    "{node} keeps partitions until `kbo previous discard {run}`: {error}"
                ));
            }
        }
        Ok(())
    }

    async fn prepare_topics(&self, brokers: &Brokers<'_>) -> Result<(), StepError> {
        for (name, topic) in &brokers.plan.topics {
            let former = topic.former.as_ref().map(|former| &former.id);
            let mut id = former.cloned();
            if topic.is_created {
                let created = brokers.create(name, &topic.shape, former).await;
                // Kafka keeps the files of a deleted topic for a minute, with the segments begun since they were linked.
                for node in brokers.plan.setting_aside().iter().filter(|_| former.is_some()) {
                    self.set_aside(node).await?;
                }
                id = Some(created?);
            }
            brokers.alter(name, &topic.shape.suspended()).await?;
            self.results().topic_ids.extend(id.map(|id| (name.clone(), id)));
        }
        Ok(())
    }

    async fn verify_topics(&self, brokers: &Brokers<'_>) -> Result<(), StepError> {
        let (described, ids) = (brokers.described(None).await?, self.results().topic_ids.clone());
        for (name, topic) in &brokers.plan.topics {
            let now = described.get(name);
            if !now.is_some_and(|now| ids.get(name) == Some(&now.id) && now.replicas == topic.shape.replicas) {
                let text = format!("somebody else has deleted or reassigned {name} during the restore");
                return Err(wrong(
                    text,
                    "stop whatever manages the topic, and run the command again",
                ));
            }
            if brokers.verify(name, topic).await? {
                self.warn(format!(
                    "clients are writing to {name} already, behind the restored records"
                ));
            }
        }
        Ok(())
    }
}
