//! The steps that only a restore of topics has.

use super::TopicRestore;
use crate::ids::NodeName;
use crate::inventory::Dataset;
use crate::orchestrator::run::{StepError, wrong};
use crate::plan::{PlannedTopic, TopicTask};
use crate::planted::{self, Planted};
use crate::ports::node::CleanRequest;
use crate::ports::serving::ServingRequest;
use crate::ports::topics::{Admin, TopicsRequest};
use crate::run::journal::StepOutcome;

/// With these settings Kafka appends to the segments that are linked already, and begins no others.
const ONE_SEGMENT: [(&str, &str); 2] = [("segment.bytes", "2147483647"), ("segment.ms", "9223372036854775807")];

impl TopicRestore<'_> {
    pub(crate) async fn topic_task(&self, task: TopicTask) -> Result<(), StepError> {
        match task {
            TopicTask::Check => {
                self.brokers
                    .check_obstacles(!self.run.plan.companions.is_empty())
                    .await?;
                for (name, id, ends) in self.brokers.check_unchanged().await? {
                    self.note_topic(name, Some(id), ends).await?;
                }
            }
            TopicTask::Prepare => {
                self.run.restore().skip_producer_ids().await;
                self.run.restore().drain_producer_ids().await?;
                self.note_offsets(|_| true).await?;
                self.prepare_topics().await?;
            }
            TopicTask::Verify => {
                // The brokers serve again. If they have to stop once more, the undo ends the window.
                self.run.close_window();
                self.verify_topics()
                    .await
                    .inspect_err(|_| self.run.results().window = None)?;
                // A consumer that is no member of its group may have committed until its broker stopped.
                self.note_offsets(|topic| !topic.is_created).await?;
                self.run.restore().note_topics_served(self.plan.topics.len());
            }
            TopicTask::Configure => {
                self.look_for_late_records().await;
                self.run.restore().learn_defaults().await;
                // Before a recovery gets here, a topic may have been deleted.
                for (name, now) in &self.brokers.described(None).await? {
                    if let Some(topic) = self.plan.topics.get(name)
                        && self.may_change(name, topic, &now.id).await?
                    {
                        self.configure_restored(name, topic).await?;
                    }
                }
            }
            TopicTask::Commit => self.commit_groups().await,
            // Like all replaced data, they stay if something is not in order.
            TopicTask::DropAside if !self.run.results().attention.is_empty() => {}
            TopicTask::DropAside => self.drop_aside().await?,
            TopicTask::Revert => self.revert_topics().await?,
        }
        Ok(())
    }

    /// Gives a topic the backup's configuration, except for a `retention.ms` that would delete restored records.
    async fn configure_restored(&self, name: &str, topic: &PlannedTopic) -> Result<(), StepError> {
        let restore = self.run.restore();
        let planned = self.run.plan.serving.clone().unwrap_or_default();
        let mut hold = restore.hold_for(name, topic, None);
        if hold.is_none() || planned.lets_expire {
            restore.remember(&planned.earlier).await;
            self.brokers.configure(name, &topic.shape).await?;
            // Neither a broker nor its files may have told the default before it applies.
            let effective = self.brokers.config(Admin::EffectiveConfig(name.to_owned())).await?;
            hold = restore.hold_for(name, topic, Some(&effective));
        }
        let Some(hold) = hold else { return Ok(()) };
        if planned.lets_expire {
            restore.state().amend(|served| served.expiring.push(name.to_owned()));
            return Ok(());
        }
        restore.remember(std::slice::from_ref(&hold)).await;
        let mut shape = topic.shape.clone();
        shape.config.insert("retention.ms".to_owned(), hold.held_ms.to_string());
        self.brokers.configure(name, &shape).await?;
        let now = self.o.clock.now().as_millisecond();
        let age = now.saturating_sub(topic.oldest.unwrap_or(i64::MAX));
        if age > hold.normal_ms {
            let text = format!("{name} has expired records, so its retention is held");
            self.run.attend(text);
        }
        restore.state().held.push(hold);
        Ok(())
    }

    /// Links the segments begun since the topics were set aside: Kafka keeps the files of a deleted topic for a minute.
    /// A node that fails does not keep the others from it.
    pub(super) async fn set_aside_again(&self) -> Result<(), StepError> {
        let mut outcomes = vec![];
        for node in self.plan.setting_aside() {
            outcomes.push(self.set_aside(&node).await);
        }
        outcomes.into_iter().collect()
    }

    /// Stages the partitions that `node` gets from the archive of `from`.
    pub(crate) async fn stage_partitions(&self, node: &NodeName, from: &NodeName) -> Result<StepOutcome, StepError> {
        let plan = self.plan;
        let staged = plan.staged_on(node).into_iter();
        let partitions = staged
            .filter(|(source, _)| source == from)
            .map(|(_, partition)| partition.clone())
            .collect();
        let Some(of) = plan.displaced_by.clone() else {
            return self.run.restore().stage(node, from, Dataset::Data, partitions).await;
        };
        let run = self.run.id().clone();
        self.o
            .transport(node)?
            .serving(&ServingRequest::StageDisplaced { run, of, partitions })
            .await?;
        Ok(StepOutcome::Done)
    }

    /// Links a node's replicas of the topics to delete beside its log dirs.
    pub(crate) async fn set_aside(&self, node: &NodeName) -> Result<(), StepError> {
        if planted::is(Planted::NothingSetAside) {
            return Ok(());
        }
        let topics = self.plan.topics.iter();
        let topics = topics.filter_map(|(name, topic)| Some((name.clone(), topic.deleted()?.id.clone())));
        let request = TopicsRequest::SetAside {
            run: self.run.id().clone(),
            topics: topics.collect(),
        };
        self.o.transport(node)?.topics(&request).await?;
        Ok(())
    }

    async fn drop_aside(&self) -> Result<(), StepError> {
        let run = self.run.id();
        for node in self.plan.holders() {
            if let Err(error) = self.o.transport(&node)?.clean(&CleanRequest::Kept(run.clone())).await {
                self.run.warn(format!(
                    "{node} keeps partitions until `kbo previous discard {run}`: {error}"
                ));
            }
        }
        Ok(())
    }

    async fn prepare_topics(&self) -> Result<(), StepError> {
        for (name, topic) in &self.plan.topics {
            let former = topic.former.as_ref().map(|former| &former.id);
            if let Some(deleted) = topic.deleted() {
                // kbo may die right after the deletion. If a policy refuses this, the undo says what may be missing.
                let shape = deleted.shape.suspended().with(&ONE_SEGMENT);
                let _ = self.brokers.alter(name, &shape).await;
                self.set_aside_again().await?;
            }
            if topic.is_created {
                self.note_topic(name, None, vec![]).await?;
                let requested = self.brokers.create(name, &self.signed(&topic.shape), former).await;
                if former.is_some() {
                    // The wait may outlast the files. Errors count the second time, when the brokers have closed them.
                    let _ = self.set_aside_again().await;
                }
                requested?;
                let created = self.brokers.created(name, &topic.shape, former).await;
                if former.is_some() {
                    self.set_aside_again().await?;
                }
                self.note_topic(name, Some(&created?), vec![]).await?;
            }
            self.brokers.alter(name, &topic.shape.suspended()).await?;
        }
        Ok(())
    }

    async fn verify_topics(&self) -> Result<(), StepError> {
        let described = self.brokers.described(None).await?;
        for (name, topic) in &self.plan.topics {
            let now = described.get(name);
            if !now.is_some_and(|now| self.entries.ends_of(&now.id).is_some() && now.replicas == topic.shape.replicas) {
                let text = format!("somebody else has deleted or reassigned {name} during the restore");
                let hint = "stop whatever manages the topic, and run the command again";
                return Err(wrong(text, hint));
            }
            let (has_grown, trimmed) = self.brokers.verify(name, topic).await?;
            if let Some(trimmed) = trimmed {
                let text = format!("restored records were deleted already: {trimmed}");
                self.run.attend(text);
            }
            if has_grown && self.plan.displaced_by.is_none() {
                self.run.warn(format!(
                    "clients are writing to {name} already, behind the restored records"
                ));
            }
        }
        Ok(())
    }
}
