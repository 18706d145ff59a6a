//! Requests to the running brokers, repeated until one of them answers.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;

use crate::ids::NodeName;
use crate::orchestrator::Orchestrator;
use crate::orchestrator::readiness::is_for_now;
use crate::orchestrator::run::{StepError, wrong};
use crate::plan::PlannedTopics;
use crate::ports::topics::{Admin, Described, Extent, LiveGroup, Shape, TopicsAnswer, TopicsRequest};
use crate::run::cancel::Urgency;
use crate::topics::Committed;

/// The brokers of a plan.
pub(super) struct Brokers<'a> {
    pub(super) o: &'a Orchestrator,
    pub(super) plan: &'a PlannedTopics,
    /// How long one answer is waited for.
    pub(super) patience: Duration,
}

/// Where the partitions end on their leaders, in order, by the result of [`Brokers::extents`].
pub(crate) fn ends(extents: Vec<(NodeName, Extent)>) -> Vec<i64> {
    let led = extents.into_iter().filter(|(_, extent)| extent.readable.is_some());
    let ends: BTreeMap<i32, i64> = led.map(|(_, extent)| (extent.name.number, extent.end)).collect();
    ends.into_values().collect()
}

fn unexpected<T>(answer: &TopicsAnswer) -> Result<T, StepError> {
    Err(StepError::Other(format!("unexpected answer {answer:?}")))
}

impl<'a> Brokers<'a> {
    pub(crate) fn new(o: &'a Orchestrator, plan: &'a PlannedTopics, patience: Duration) -> Self {
        Self { o, plan, patience }
    }

    /// Sleeps before the next attempt, or fails with the reason once the time since `from` is up.
    pub(crate) async fn pause(&self, from: Duration, why: &str) -> Result<(), StepError> {
        if self.o.cancel.urgency() >= Urgency::Hurry {
            return Err(StepError::Interrupted(format!("interrupted while waiting: {why}")));
        }
        if self.o.elapsed(from) >= self.patience {
            return Err(StepError::Other(format!("waited {} s: {why}", self.patience.as_secs())));
        }
        tracing::debug!("waiting: {why}");
        self.o.clock.sleep(self.o.settings.poll).await;
        Ok(())
    }

    /// The brokers of the plan that kbo.toml still names. One that is gone for good may be removed before a recovery.
    pub(super) fn configured(&self) -> impl Iterator<Item = &NodeName> {
        (self.plan.brokers.keys()).filter(|name| self.o.cluster.node(name).is_some())
    }

    /// Asks one node, or all in turn.
    async fn ask(&self, only: Option<&NodeName>, admin: Admin) -> Result<TopicsAnswer, StepError> {
        let (request, from) = (TopicsRequest::Admin(admin), self.o.clock.monotonic());
        loop {
            let mut reasons = vec![];
            for node in only.map_or_else(|| self.configured().collect(), |only| vec![only]) {
                match self.o.transport(node)?.topics(&request).await {
                    Ok(TopicsAnswer::NotYet(why)) => reasons.push(format!("{node}: {why}")),
                    Ok(answer) => return Ok(answer),
                    Err(error) if is_for_now(error.kind) => {
                        reasons.push(format!("{node}: {error}"));
                    }
                    Err(error) => return Err(error.on(node).into()),
                }
            }
            self.pause(from, &reasons.join("; ")).await?;
        }
    }

    /// Makes a change through any broker.
    pub(super) async fn change(&self, admin: Admin) -> Result<(), StepError> {
        self.ask(None, admin).await.map(drop)
    }

    /// Those of the plan's topics that exist, as one broker knows them, or any.
    pub(super) async fn described(&self, by: Option<&NodeName>) -> Result<BTreeMap<String, Described>, StepError> {
        match self.ask(by, Admin::Describe(self.plan.names())).await? {
            TopicsAnswer::Topics(topics) => Ok(topics),
            other => unexpected(&other),
        }
    }

    /// The offsets of all replicas of a topic, once each partition has a leader that tells its own.
    pub(super) async fn extents(
        &self,
        topic: &str,
        replicas: &[Vec<i32>],
    ) -> Result<Vec<(NodeName, Extent)>, StepError> {
        let from = self.o.clock.monotonic();
        loop {
            let asked = self
                .plan
                .spread(topic, replicas)
                .into_iter()
                .map(|(node, partitions)| async move {
                    let answer = self.ask(Some(&node), Admin::Offsets(partitions)).await;
                    (node, answer)
                });
            let mut all = vec![];
            for (node, answer) in join_all(asked).await {
                match answer? {
                    TopicsAnswer::Offsets(extents) => {
                        all.extend(extents.into_iter().map(|extent| (node.clone(), extent)))
                    }
                    other => return unexpected(&other),
                }
            }
            let is_led = |number: &i32| {
                all.iter()
                    .any(|(_, one)| one.name.number == *number && one.readable.is_some())
            };
            match (0..).take(replicas.len()).find(|number| !is_led(number)) {
                None => return Ok(all),
                Some(number) => self.pause(from, &format!("{topic}-{number} has no leader")).await?,
            }
        }
    }

    /// The answer to [`Admin::Config`] or [`Admin::EffectiveConfig`].
    pub(super) async fn config(&self, admin: Admin) -> Result<BTreeMap<String, String>, StepError> {
        match self.ask(None, admin).await? {
            TopicsAnswer::Config(config) => Ok(config),
            other => unexpected(&other),
        }
    }

    /// The groups of all coordinators.
    pub(super) async fn groups(&self) -> Result<Vec<LiveGroup>, StepError> {
        let mut all = vec![];
        for node in self.configured() {
            match self.ask(Some(node), Admin::Groups).await? {
                TopicsAnswer::Groups(groups) => all.extend(groups),
                other => return unexpected(&other),
            }
        }
        Ok(all)
    }

    /// Gives a topic the configuration of `shape`, and makes sure that no running broker has further settings for it.
    ///
    /// A broker that reads the creation and the deletion of a topic in one go, as at its start, applies the settings of
    /// that topic to the next one of its name (seen with 4.1.1). The controller does not have them, so it removes them
    /// only after they have been set.
    pub(super) async fn configure(&self, topic: &str, shape: &Shape) -> Result<(), StepError> {
        self.alter(topic, shape).await?;
        let (request, suspended) = (TopicsRequest::Admin(Admin::Config(topic.to_owned())), shape.suspended());
        let (from, mut removed) = (self.o.clock.monotonic(), shape.clone());
        for node in self.configured() {
            while let Ok(TopicsAnswer::Config(mut further)) = self.o.transport(node)?.topics(&request).await {
                further.retain(|key, _| !shape.config.contains_key(key));
                let Some(key) = further.keys().next() else { break };
                let why = format!("{node} still has {key} for {topic}");
                // These are gone as soon as the broker has caught up.
                further.retain(|key, _| !suspended.config.contains_key(key) && !removed.config.contains_key(key));
                if !further.is_empty() {
                    removed.config.extend(further);
                    self.alter(topic, &removed).await?;
                    self.alter(topic, shape).await?;
                }
                self.pause(from, &why).await?;
            }
        }
        Ok(())
    }

    /// Tells the controller the configuration of a topic.
    pub(super) async fn alter(&self, topic: &str, shape: &Shape) -> Result<(), StepError> {
        let (topic, config) = (topic.to_owned(), shape.config.clone());
        self.change(Admin::Configure {
            topic,
            config,
            dry_run: false,
        })
        .await
    }

    /// Commits a group's offsets and reads them back. Unless it `overwrites`, only where the group has none.
    pub(crate) async fn commit(&self, group: &str, offsets: &[Committed], overwrites: bool) -> Result<(), StepError> {
        let (group, offsets) = (group.to_owned(), offsets.to_vec());
        self.change(Admin::Commit {
            group,
            offsets,
            overwrites,
        })
        .await
    }

    /// Creates a topic with suspended retention. It replaces the one with the id `replaced`.
    pub(crate) async fn create(&self, topic: &str, shape: &Shape, replaced: Option<&String>) -> Result<(), StepError> {
        let request = Admin::Create {
            topic: topic.to_owned(),
            shape: shape.suspended(),
            replacing: replaced.cloned(),
            dry_run: false,
        };
        self.change(request).await
    }

    /// The id of a topic after [`Self::create`], once every replica has its directory.
    pub(super) async fn created(
        &self,
        topic: &str,
        shape: &Shape,
        replaced: Option<&String>,
    ) -> Result<String, StepError> {
        let (from, mut id) = (self.o.clock.monotonic(), String::new());
        for node in self.plan.spread(topic, &shape.replicas).keys() {
            let new = loop {
                match self.described(Some(node)).await?.remove(topic) {
                    Some(new) if Some(&new.id) != replaced => break new,
                    _ => {
                        self.pause(from, &format!("{node} does not know the new topic {topic}"))
                            .await?
                    }
                }
            };
            if new.replicas != shape.replicas {
                let text = format!("somebody else has created {topic} at the same moment");
                return Err(wrong(text, "stop the clients of the topic, and run the command again"));
            }
            id = new.id;
        }
        self.extents(topic, &shape.replicas).await?;
        Ok(id)
    }
}
