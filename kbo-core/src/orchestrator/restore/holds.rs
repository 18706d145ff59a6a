//! Extends the retention of restored topics, and sets it back.

use std::collections::BTreeMap;

use futures_util::future::join_all;

use super::{Restore, having};
use crate::inventory::Node;
use crate::orchestrator::Orchestrator;
use crate::plan::PlannedTopic;
use crate::ports::node::NodeErrorKind;
use crate::ports::serving::{Recipient, ServingAnswer, ServingRequest};
use crate::ports::store::StoreError;
use crate::ports::topics::{Admin, TopicsAnswer, TopicsRequest};
use crate::restore::hold::{Aging, Defaults, Hold, Restores, in_force};
use crate::restore::served::ExpectedTopic;
use crate::run::report::chain;
use crate::text::some_of;

/// Topics in one request. A controller writes at most 10,000 records for one.
pub(super) const AT_ONCE: usize = 1000;

impl Orchestrator {
    /// What restores have left: the holds that are in force, and a restore that is unproven. If no node answers, these are the holds that
    /// were made last.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    pub async fn restores(&self) -> Result<Restores, StoreError> {
        let mut restores = self.control.restores(&self.name).await?;
        if !restores.holds.is_empty() {
            let last = restores.holds.iter().map(|hold| (hold.topic.clone(), hold.held_ms));
            let retentions = self.cluster_settings().await.retentions;
            let retentions = retentions.unwrap_or_else(|| last.collect());
            restores.holds = in_force(&restores.holds, |topic| retentions.get(topic).copied());
        }
        Ok(restores)
    }

    /// Records a hold that is about to be made outside a run, so that it can be released.
    ///
    /// # Errors
    /// Fails if the store cannot be read or written.
    pub async fn remember_hold(&self, hold: &Hold) -> Result<(), StoreError> {
        let mut restores = self.control.restores(&self.name).await?;
        restores.remember(std::slice::from_ref(hold));
        self.control.note_restores(&self.name, &restores).await
    }

    /// Gives topics their original retention again. The caller must hold the lock. Returns the topics for which this failed, each with the
    /// reason.
    pub async fn release(&self, holds: &[Hold]) -> BTreeMap<String, String> {
        let (states, _) = self.states().await;
        let is_up = |node: &&Node| states.get(&node.name).is_some_and(|state| state.is_up());
        let up: Vec<&Node> = self.cluster.start_order().iter().filter(is_up).collect();
        let mut failed = self
            .retain(&up, Recipient::Broker, holds, |hold| hold.original_ms)
            .await;
        if !failed.is_empty() {
            let left: Vec<Hold> = (holds.iter().filter(|hold| failed.contains_key(&hold.topic)).cloned()).collect();
            let again = self
                .retain(&up, Recipient::Controller, &left, |hold| hold.original_ms)
                .await;
            failed.retain(|topic, _| again.contains_key(topic));
        }
        let noted = self.note_restores(|restores| {
            (restores.holds).retain(|hold| !holds.contains(hold) || failed.contains_key(&hold.topic));
            (restores.released).retain(|earlier| holds.iter().all(|hold| hold.topic != earlier.topic));
            restores.released.extend_from_slice(holds);
            // The next start must not hold them again.
            if let Some(unproven) = &mut restores.unproven {
                let topics = unproven.expectation.topics.iter_mut();
                let released = topics.filter(|(name, _)| holds.iter().any(|hold| hold.topic == **name));
                released.for_each(|(_, topic)| topic.retention_ms = Some(-1));
            }
        });
        if let Err(error) = noted.await {
            tracing::warn!("the store still remembers the holds: {}", chain(&error));
        }
        failed
    }

    /// Sets `retention.ms` of the topics. Returns those for which this failed, each with the reason.
    async fn retain(
        &self,
        up: &[&Node],
        at: Recipient,
        holds: &[Hold],
        value: fn(&Hold) -> Option<i64>,
    ) -> BTreeMap<String, String> {
        let mut failed = BTreeMap::new();
        for some in holds.chunks(AT_ONCE) {
            let request = ServingRequest::Retain {
                at,
                values: some.iter().map(|hold| (hold.topic.clone(), value(hold))).collect(),
                dry_run: false,
            };
            let why = match self.ask_any(&having(up, at), &request).await {
                Ok(ServingAnswer::Retained(refused)) => {
                    failed.extend(refused);
                    continue;
                }
                Ok(other) => format!("unexpected answer {other:?}"),
                Err(error) => error.to_string(),
            };
            failed.extend(some.iter().map(|hold| (hold.topic.clone(), why.clone())));
        }
        failed
    }

    /// Why the first of the nodes that answers a dry run does not allow it.
    pub(super) async fn refusal_of(&self, nodes: &[&Node], request: &ServingRequest) -> Option<String> {
        for node in nodes {
            match self.ask_node(&node.name, request).await {
                Ok(ServingAnswer::NotYet(_)) => {}
                Ok(ServingAnswer::Retained(refused)) => return refused.into_values().next(),
                Ok(_) => return None,
                Err(error) if error.kind == NodeErrorKind::Refused => return Some(error.to_string()),
                Err(_) => {}
            }
        }
        None
    }
}

impl Restore<'_> {
    /// The holds that the restored topics need by now, and that this run has not made.
    pub(super) fn due_holds(&self) -> Vec<Hold> {
        let (expectation, settings) = (self.expectation(), self.state().settings.clone());
        let aging = expectation.aging(self.o.clock.now(), settings.defaults);
        // Somebody may have changed a topic since the restore. A hold is extended by the time that the nodes have been down.
        let is_as_restored = |name: &String| {
            let restored = expectation.topics.get(name).and_then(|topic| topic.retention_ms);
            self.run.is_restore()
                || self.facts.serving.holds.iter().any(|hold| hold.topic == *name)
                || (settings.retentions.as_ref()).is_none_or(|now| now.get(name).copied() == restored)
        };
        let mut holds = expectation.needed(&aging);
        let held = self.state().held.clone();
        holds.retain(|hold| is_as_restored(&hold.topic) && held.iter().all(|made| made.topic != hold.topic));
        holds
    }

    /// Asks Kafka for the holds that are not in the restored metadata. At the controllers that is in time, unless they are brokers too. The
    /// brokers are the second chance, and know their defaults for certain.
    pub(super) async fn hold(&self, at: Recipient) {
        if self.planned_serving().is_none_or(|planned| planned.lets_expire) {
            // The restored settings may have holds of their own.
            return self.remember(&self.expectation().holds).await;
        }
        if at == Recipient::Broker {
            self.learn_defaults().await;
        }
        let (expectation, mut holds) = (self.expectation(), self.due_holds());
        self.remember(&[&expectation.holds[..], &holds].concat()).await;
        let failed = self
            .o
            .retain(&self.run.up(), at, &holds, |hold| Some(hold.held_ms))
            .await;
        holds.retain(|hold| !failed.contains_key(&hold.topic));
        self.state().held.extend(holds);
        if let (Recipient::Broker, Some(why)) = (at, failed.values().next()) {
            let aging = expectation.aging(self.o.clock.now(), self.state().settings.defaults);
            let topics = failed.keys().filter_map(|name| expectation.topics.get_key_value(name));
            let losses: Vec<String> = topics.map(|(name, topic)| aging.loss(name, topic)).collect();
            self.run.attend(format!(
                "kbo cannot hold retention ({why}): {}; raise retention.ms with kafka-configs.sh at once, or read the records with `kbo cat`",
                some_of(&losses)
            ));
        }
    }

    /// Asks the running brokers for their defaults. If one does not tell, those from the files stay.
    pub(super) async fn learn_defaults(&self) {
        let brokers = having(&self.run.up(), Recipient::Broker);
        let asked = brokers.iter().map(async |node| {
            let request = TopicsRequest::Admin(Admin::Defaults(self.run.node_ids(&[node]).pop_first()?));
            match self.o.transport(&node.name).ok()?.topics(&request).await {
                Ok(TopicsAnswer::Config(defaults)) => Some(defaults),
                _ => None,
            }
        });
        let told: Option<Vec<_>> = join_all(asked).await.into_iter().collect();
        if let Some(told) = told.filter(|told| !told.is_empty()) {
            self.state().settings.defaults = Defaults::of(&told);
        }
    }

    /// Records holds before they are made: nothing else knows the original values.
    pub(super) async fn remember(&self, holds: &[Hold]) {
        if holds.is_empty() {
            return;
        }
        if let Err(error) = self.o.note_restores(|restores| restores.remember(holds)).await {
            let holds: Vec<String> = holds.iter().map(Hold::to_string).collect();
            self.run.attend(format!(
                "the store cannot record these holds, so set them back with kafka-configs.sh ({}): {}",
                chain(&error),
                some_of(&holds)
            ));
        }
    }

    /// The hold that a single topic needs: by the brokers' defaults, or by the settings that are `effective` for it.
    pub(super) fn hold_for(
        &self,
        name: &str,
        topic: &PlannedTopic,
        effective: Option<&BTreeMap<String, String>>,
    ) -> Option<Hold> {
        let plan = self.plan;
        // The plan of kbo 0.2 has no part for this.
        let taken = plan.backup.as_ref()?.0.time();
        let aging = Aging {
            taken,
            now: self.o.clock.now(),
            defaults: effective.map_or(self.state().settings.defaults, |settings| Defaults::of([settings])),
            earlier: plan.serving.as_ref().map_or(&[], |planned| &planned.earlier),
        };
        let oldest = topic.oldest.unwrap_or(taken.as_millisecond());
        let bytes = topic.partitions.iter().map(|(_, partition)| partition.bytes).sum();
        let expected = ExpectedTopic::new(&topic.shape.config, Some((oldest, oldest)), bytes);
        let mut cuts = topic.partitions.iter().filter_map(|(_, partition)| partition.cut);
        if cuts.any(|cut| !cut.is_empty()) {
            aging.hold_for_a_period(name, &expected)
        } else {
            aging.hold(name, &expected)
        }
    }
}
