//! The steps that only a restore of topics has.

use std::collections::BTreeMap;

use super::brokers::{Brokers, wrong};
use crate::ids::NodeName;
use crate::inventory::Dataset;
use crate::journal::StepOutcome;
use crate::orchestrator::run::{Run, StepError};
use crate::plan::{PlannedTopic, TopicTask};
use crate::ports::node::CleanRequest;
use crate::ports::topics::{Admin, TopicsRequest};
use crate::report::chain;

/// Whether these settings are known to delete a segment of this age, in milliseconds.
fn expires(config: &BTreeMap<String, String>, age: i64) -> bool {
    let deletes = config
        .get("cleanup.policy")
        .is_none_or(|policy| policy.contains("delete"));
    let retention = config.get("retention.ms").and_then(|ms| ms.trim().parse::<i64>().ok());
    deletes && retention.is_some_and(|ms| (0..age).contains(&ms))
}

impl Run<'_> {
    pub(super) fn brokers(&self) -> Result<Brokers<'_>, StepError> {
        let plan = self.prepared.plan.topics.as_ref();
        Ok(Brokers {
            o: self.o,
            plan: plan.ok_or_else(|| StepError::Other("the plan restores no topics".to_owned()))?,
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
                for (name, id, ends) in brokers.check_unchanged().await? {
                    self.note_topic(name, Some(id), ends).await?;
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
                for (name, now) in &brokers.described(None).await? {
                    if let Some(topic) = brokers.plan.topics.get(name)
                        && self.may_change(&brokers, name, topic, &now.id).await?
                    {
                        self.configure_restored(&brokers, name, topic).await?;
                    }
                }
            }
            TopicTask::Commit => {
                for (group, offsets) in &brokers.plan.groups {
                    if let Err(error) = brokers.commit(group, offsets, true).await {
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

    /// Gives a topic the backup's configuration, except for a `retention.ms` that would delete restored records.
    async fn configure_restored(
        &self,
        brokers: &Brokers<'_>,
        name: &str,
        topic: &PlannedTopic,
    ) -> Result<(), StepError> {
        let now = self.o.clock.now().as_millisecond();
        let age = topic.oldest.map_or(0, |oldest| now.saturating_sub(oldest));
        let would_expire = |mut defaults: BTreeMap<String, String>| {
            defaults.extend(topic.shape.config.clone());
            expires(&defaults, age)
        };
        if !brokers.defaults().await.into_iter().any(would_expire) {
            brokers.configure(name, &topic.shape).await?;
            // Whoever may not read a broker's configuration learns its default only once that applies.
            if !would_expire(brokers.config(Admin::EffectiveConfig(name.to_owned())).await?) {
                return Ok(());
            }
        }
        self.attend(format!("{name} has expired records, so it gets retention.ms=-1; check its first offsets, and set its retention with kafka-configs.sh"));
        let mut shape = topic.shape.clone();
        shape.config.insert("retention.ms".to_owned(), "-1".to_owned());
        brokers.configure(name, &shape).await
    }

    /// Links the segments begun since the topics were set aside: Kafka keeps the files of a deleted topic for a minute.
    /// A node that fails does not keep the others from it.
    pub(super) async fn set_aside_again(&self, brokers: &Brokers<'_>) -> Result<(), StepError> {
        let mut outcomes = vec![];
        for node in brokers.plan.setting_aside() {
            outcomes.push(self.set_aside(&node).await);
        }
        outcomes.into_iter().collect()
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
            if topic.is_created {
                self.note_topic(name, None, vec![]).await?;
                let requested = brokers.create(name, &topic.shape, former).await;
                if former.is_some() {
                    // The wait may outlast the files. Errors count the second time, when the brokers have closed them.
                    let _ = self.set_aside_again(brokers).await;
                }
                requested?;
                let created = brokers.created(name, &topic.shape, former).await;
                if former.is_some() {
                    self.set_aside_again(brokers).await?;
                }
                self.note_topic(name, Some(&created?), vec![]).await?;
            }
            brokers.alter(name, &topic.shape.suspended()).await?;
        }
        Ok(())
    }

    async fn verify_topics(&self, brokers: &Brokers<'_>) -> Result<(), StepError> {
        let described = brokers.described(None).await?;
        for (name, topic) in &brokers.plan.topics {
            let now = described.get(name);
            if !now.is_some_and(|now| self.ends_of(&now.id).is_some() && now.replicas == topic.shape.replicas) {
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
