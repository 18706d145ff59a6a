//! Restores: their plan, their steps, and what Kafka needs to serve the data.
//!
//! Done means served: after a restore, a run compares the cluster with the backup, holds retention, and moves the producer ids.
//! Files in the right place are not enough: Kafka can drop a log without an error, delete restored records as expired, or issue a producer
//! id twice. The modules `proof`, `holds`, `groups`, `producers` and `coordinators` each see to one such danger, and
//! `amendment` tells Kafka before its start what cannot wait.

mod amendment;
mod bases;
mod companions;
mod coordinators;
mod fitness;
mod foreign;
mod groups;
mod holds;
mod prepare;
mod producers;
mod proof;
mod reuse;
mod serving_plan;
mod steps;
mod streams;
pub(super) mod topics;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
pub use serving_plan::ServingOptions;
pub(super) use streams::streams_of;

use super::Orchestrator;
use super::readiness::is_for_now;
use super::run::{Part, Run, StepError};
use crate::backups::health::Verdict;
use crate::ids::{BackupId, NodeName};
use crate::inventory::Node;
use crate::plan::{PlannedServing, Step, TopicTask};
use crate::planted::{self, Planted};
use crate::ports::data::reuse::Traffic;
use crate::ports::node::{KafkaAnswer, KafkaQuestion, NodeError, NodeErrorKind};
use crate::ports::serving::{FeatureRanges, LogEnd, Recipient, ServingAnswer, ServingRequest};
use crate::preflight::Purpose;
use crate::restore::hold::{Defaults, Hold, Restores, Unproven};
use crate::restore::served::{Expectation, Served};
use crate::run::cancel::Urgency;
use crate::run::machine::{Operation, Phase};
use crate::run::report::chain;
use crate::topics::Holdings;

/// How long a request is repeated for which Kafka is not ready.
const PATIENCE: Duration = Duration::from_secs(15);

/// For so long after a quorum was seen, brokers start without another look at it.
const QUORUM_SEEN: Duration = Duration::from_secs(3);

/// Parses the answer to [`KafkaQuestion::Topics`].
pub type IndexReader = fn(&str) -> Result<Holdings, String>;

/// What a plan knows beside its steps.
#[derive(Debug, Default)]
pub(crate) struct ServingFacts {
    options: ServingOptions,
    settings: ClusterSettings,
    /// For a backup, and for the start after a restore: the holds in force.
    pub(super) holds: Vec<Hold>,
    /// For single topics: whether the cluster has a topic id of the backup.
    pub(super) is_same_history: bool,
    /// Whether the store has an unproven restore.
    has_unproven: bool,
    /// Whether all brokers have served clients on it, which may have changed anything.
    was_in_service: bool,
    /// The backup that is proven.
    backup: Option<BackupId>,
    /// For the restore of a whole backup: what preflight has judged the space by.
    purpose: Option<Purpose>,
}

/// The part of a run that restores data, or proves an earlier restore.
pub(crate) type Restore<'a> = Part<'a, RestoreState>;

impl Run<'_> {
    pub(super) fn restore(&self) -> Restore<'_> {
        self.part()
    }
}

/// What a restore has learnt and done.
#[derive(Debug, Default)]
pub(crate) struct RestoreState {
    /// The archives of the restored backup that nodes have found whole, by name.
    staged: BTreeSet<String>,
    pub(super) traffic: Option<Traffic>,
    /// Whether the store has recorded the run's [base](bases).
    has_base: bool,

    expectation: Option<Expectation>,
    /// Of the data on which Kafka starts.
    settings: ClusterSettings,
    /// The first producer id that the replaced cluster had not issued.
    replaced_producer_id: i64,
    /// Whether a metadata log may have a record of kbo that moves the producer ids.
    has_appended: bool,
    /// Whether a controller has moved the producer ids, or why not.
    skipped: Option<Result<(), String>>,
    pub(super) held: Vec<Hold>,
    pub(super) served: Option<Served>,
    /// Groups that are judged once they have been renewed.
    renewing: Vec<String>,
    /// Whether another look would find out no more.
    is_final: bool,
    /// Whether a topic or a group could not be asked for.
    is_unasked: bool,
    /// Whether a start has found that Kafka does not serve the restore.
    pub(super) is_disproven: bool,
    /// What the proof says of the backup.
    pub(super) verdict: Option<Verdict>,
    /// Whether the proof has failed because Kafka does not know topics. A disk that loses a partition does not cause that.
    pub(super) lacks_topics: bool,
}

impl RestoreState {
    /// Adds to the proof, if the run has one. A recovery has none.
    fn amend(&mut self, change: impl FnMut(&mut Served)) {
        self.served.iter_mut().for_each(change);
    }
}

/// The settings of all nodes that have answered.
#[derive(Debug, Clone, Default)]
struct ClusterSettings {
    defaults: Defaults,
    /// `retention.ms` of the topics that have their own; `None` if no node has answered.
    retentions: Option<BTreeMap<String, i64>>,
    next_producer_id: i64,
    /// Where the metadata logs end, as far as that is known.
    log_ends: BTreeMap<NodeName, LogEnd>,
    supported: BTreeMap<NodeName, FeatureRanges>,
    /// The SCRAM users in the latest metadata log.
    users: BTreeMap<String, BTreeMap<String, String>>,
    has_authorizer: bool,
}

impl Orchestrator {
    async fn cluster_settings(&self) -> ClusterSettings {
        let answers = self.on_all(|node, transport| async move {
            match transport.serving(&ServingRequest::Settings).await? {
                ServingAnswer::Settings(settings) => Ok(Some((node, settings))),
                _ => Ok(None),
            }
        });
        let known = answers.await.into_iter().filter_map(|(name, answer)| {
            let answer = answer.inspect_err(|error| tracing::info!("{name}: its retention is unknown: {error}"));
            answer.ok().flatten()
        });
        let known: Vec<_> = known.collect();
        let brokers = known.iter().filter(|(node, _)| node.role.is_broker());
        let all = known.iter().map(|(_, settings)| settings);
        let ends = known
            .iter()
            .filter_map(|(node, one)| Some((node.name.clone(), one.log_end?)));
        let latest = all.clone().max_by_key(|one| one.metadata_end);
        ClusterSettings {
            supported: known
                .iter()
                .map(|(node, one)| (node.name.clone(), one.supported.clone()))
                .collect(),
            users: latest.map(|one| one.users.clone()).unwrap_or_default(),
            has_authorizer: all.clone().any(|one| one.has_authorizer),
            log_ends: ends.collect(),
            defaults: Defaults::of(brokers.map(|(_, settings)| &settings.defaults)),
            next_producer_id: all.clone().map(|one| one.next_producer_id).max().unwrap_or(0),
            retentions: latest.map(|one| one.retentions.clone()),
        }
    }

    /// Sends a request to one node. Whatever may pass is [`ServingAnswer::NotYet`].
    pub(super) async fn ask_node(&self, name: &NodeName, request: &ServingRequest) -> Result<ServingAnswer, NodeError> {
        let named = |text: &dyn std::fmt::Display| format!("{name}: {text}");
        match self.transport(name)?.serving(request).await {
            Ok(ServingAnswer::NotYet(why)) => Ok(ServingAnswer::NotYet(named(&why))),
            Err(error) if is_for_now(error.kind) => Ok(ServingAnswer::NotYet(named(&error))),
            answer => answer.map_err(|error| error.on(name)),
        }
    }

    /// Sends a request to one node after the other, until one answers or all have refused.
    async fn ask_any(&self, nodes: &[&Node], request: &ServingRequest) -> Result<ServingAnswer, NodeError> {
        let from = self.clock.monotonic();
        loop {
            let (mut reason, mut failure) = (
                None,
                NodeError::new(NodeErrorKind::State, "no node runs that can be asked"),
            );
            for node in nodes {
                match self.ask_node(&node.name, request).await {
                    Ok(ServingAnswer::NotYet(why)) => reason = Some(why),
                    Ok(answer) => return Ok(answer),
                    // All nodes have the same ACLs.
                    Err(error) if error.kind == NodeErrorKind::Refused => return Err(error),
                    Err(error) => failure = error,
                }
            }
            let why = reason.ok_or(failure)?;
            if !self.waits(from, PATIENCE).await {
                return Err(NodeError::new(NodeErrorKind::TimedOut, why));
            }
        }
    }

    /// Sleeps before the next attempt. Returns false instead once `patience` has passed since `from`, or the operator is in a hurry.
    async fn waits(&self, from: Duration, patience: Duration) -> bool {
        let goes_on = self.cancel.urgency() < Urgency::Hurry && self.elapsed(from) < patience;
        if goes_on {
            // A broker that has just become ready mostly needs a few milliseconds.
            let poll = self.settings.poll;
            self.clock.sleep((self.elapsed(from) / 2).clamp(poll / 8, poll)).await;
        }
        goes_on
    }

    /// Changes what the store remembers of restores.
    async fn note_restores(&self, change: impl FnOnce(&mut Restores)) -> Result<(), StepError> {
        let before = self.control.restores(&self.name).await?;
        let mut restores = before.clone();
        change(&mut restores);
        if restores != before {
            self.control.note_restores(&self.name, &restores).await?;
        }
        Ok(())
    }
}

/// Those of the nodes that have a part for these requests.
fn having<'a>(nodes: &[&'a Node], recipient: Recipient) -> Vec<&'a Node> {
    let has = |node: &&Node| match recipient {
        Recipient::Controller => node.role.is_controller(),
        Recipient::Broker => node.role.is_broker(),
    };
    nodes.iter().copied().filter(has).collect()
}

impl Restore<'_> {
    /// The plan's part for a whole cluster; `None` if it has none, or restores single topics.
    fn planned_serving(&self) -> Option<&PlannedServing> {
        let plan = self.plan;
        plan.serving.as_ref().filter(|_| plan.topics.is_none())
    }

    fn expectation(&self) -> Expectation {
        self.state().expectation.clone().unwrap_or_default()
    }

    /// Whether the backup's index says that the restored cluster has no topics and no groups.
    pub(super) fn is_empty(&self) -> bool {
        let is_empty = |known: &Expectation| {
            known.is_counted && known.doubt.is_none() && known.topics.is_empty() && known.groups.is_empty()
        };
        self.run.is_restore() && !self.run.is_undoing() && self.state().expectation.as_ref().is_some_and(is_empty)
    }

    /// Performs a task for the whole cluster.
    pub(super) async fn serving_task(&self, task: TopicTask) -> Result<(), StepError> {
        match task {
            TopicTask::Prepare => {
                let from = self.o.clock.monotonic();
                if !planted::is(Planted::HeldTooLate) {
                    self.hold(Recipient::Controller).await;
                }
                if !planted::is(Planted::ProducerIdsStay) {
                    self.skip_producer_ids().await;
                }
                // Both only warn if the controllers are gone, and a broker would then search for them for minutes.
                if self.o.elapsed(from) > QUORUM_SEEN && self.plan.has(&Step::AwaitQuorum) {
                    Box::pin(self.run.perform(&Step::AwaitQuorum)).await?;
                }
            }
            TopicTask::Verify => {
                // The brokers serve, so clients do not wait for this. If they have to stop once more, the undo ends the window.
                self.run.close_window();
                self.hold(Recipient::Broker).await;
                self.drain_producer_ids().await?;
                self.prove().await.inspect_err(|_| self.run.results().window = None)?;
            }
            _ => {
                let dismisses = self.planned_serving().is_some_and(|planned| planned.dismisses);
                if dismisses && !planted::is(Planted::MembersStay) {
                    self.dismiss_members().await;
                }
                if !planted::is(Planted::NothingRenewed) {
                    self.renew_groups().await;
                }
            }
        }
        Ok(())
    }

    /// Tells the store what a return to the replaced data will need.
    pub(super) async fn note_sources(&self) {
        self.note_companions().await;
        if self.plan.serving.is_some() {
            self.note_base().await;
        }
    }

    /// Asks for attention if an application goes on with state that Kafka no longer has.
    pub(super) fn name_stale_state(&self) {
        streams::unreached(self.facts, self.plan)
            .into_iter()
            .for_each(|(_, text)| self.run.attend(text));
    }

    /// Takes what the tasks need from preflight.
    pub(super) fn recall(&self) {
        let (facts, mut serving) = (&self.facts.serving, self.state());
        serving.settings.clone_from(&facts.settings);
        serving.expectation.clone_from(&facts.options.expectation);
    }

    /// Reads the first producer id that the cluster has not issued, at the last moment at which the nodes have it.
    pub(super) async fn read_producer_ids(&self) {
        let next = self.o.cluster_settings().await.next_producer_id;
        self.state().replaced_producer_id = next;
    }

    /// Reads what the tasks need from the swapped data.
    pub(super) async fn read_restored(&self) {
        let Some(planned) = self.planned_serving() else {
            return;
        };
        let settings = self.o.cluster_settings().await;
        let expectation = match &self.facts.serving.options.expectation {
            Some(expectation) => expectation.clone(),
            None => self.expectation_of_files(planned).await,
        };
        let mut serving = self.state();
        (serving.settings, serving.expectation) = (settings, Some(expectation));
    }

    /// What the swapped data hold, for want of an index.
    async fn expectation_of_files(&self, planned: &PlannedServing) -> Expectation {
        let options = &self.facts.serving.options;
        let brokers = self.o.cluster.start_order().iter().filter(|node| node.role.is_broker());
        let read = brokers.map(async |node| match self.o.kafka(node, KafkaQuestion::Topics).await {
            Ok(KafkaAnswer::Topics(index)) => Some((node.name.to_string(), options.read_index?(&index).ok()?)),
            _ => None,
        });
        let nodes = join_all(read).await.into_iter().flatten().collect();
        let mut expectation = Expectation::of_files(planned.taken, nodes, options.unindexed.is_some());
        expectation.recall(&planned.earlier);
        if let Some(why) = &options.unindexed {
            expectation.doubt = Some(why.clone());
            expectation.topics.values_mut().for_each(|topic| topic.times = None);
        }
        expectation
    }

    /// Tells the store whether the next start has something to prove. A restore does that before its point of no return.
    pub(super) async fn note_unproven(&self) {
        let unproven = match self.planned_serving() {
            Some(planned) => self.unproven(planned),
            None if self.plan.operation == Operation::Format && self.facts.serving.has_unproven => None,
            None => return,
        };
        let moved_to = self.producer_ids_moved_to();
        let is_disproven = self.state().is_disproven;
        let noted = self.o.note_restores(|restores| {
            restores.next_producer_id = restores.next_producer_id.max(moved_to);
            // A start keeps the run that has restored.
            let run = restores
                .unproven
                .take()
                .filter(|_| !self.run.is_restore())
                .map(|known| known.run);
            if is_disproven {
                restores.disproven.clone_from(&run);
            }
            restores.unproven = unproven.map(|unproven| Unproven {
                run: run.unwrap_or(unproven.run),
                ..unproven
            });
        });
        if let Err(error) = noted.await {
            self.run.warn(format!(
                "the store cannot record whether this restore is proven, so the next start may not hold retention: {}",
                chain(&error)
            ));
        }
    }

    fn unproven(&self, planned: &PlannedServing) -> Option<Unproven> {
        let producer_floor = self.producer_floor();
        let has_asked = self.plan.has(&TopicTask::Verify.into());
        let are_all_up = self.are_all_brokers_up();
        let mut serving = self.state();
        if !has_asked && self.run.is_restore() {
            serving.served = Some(Served {
                unproven: vec!["no broker runs; the next `kbo start` proves it".to_owned()],
                ..Served::default()
            });
        }
        let is_proven = serving.served.as_ref().is_some_and(|served| served.unproven.is_empty());
        let is_in_service = has_asked && are_all_up || self.facts.serving.was_in_service;
        let is_judged = is_proven || serving.is_final || has_asked && are_all_up && !serving.is_unasked;
        if serving.renewing.is_empty() && is_judged || planted::is(Planted::UnprovenForgotten) {
            return None;
        }
        Some(Unproven {
            run: self.run.id().clone(),
            expectation: serving.expectation.clone()?,
            // The time in which Kafka serves the records counts against them.
            lets_expire: planned.lets_expire || is_in_service && serving.renewing.is_empty(),
            is_in_service,
            backup: self.facts.serving.backup.clone(),
            producer_floor,
        })
    }

    fn are_all_brokers_up(&self) -> bool {
        self.o.cluster.brokers().len() == having(&self.run.up(), Recipient::Broker).len()
    }

    /// After an undo the cluster has its own data again, and nothing of this run is left to prove.
    pub(super) async fn forget_unproven(&self, phase: Phase) {
        if phase != Phase::RolledBack
            || !self.run.is_restore()
            || self.planned_serving().is_none()
            || self.entries.is_kept()
        {
            return;
        }
        let forgotten = self.o.note_restores(|restores| {
            restores.unproven.take_if(|unproven| unproven.run == *self.run.id());
        });
        if let Err(error) = forgotten.await {
            tracing::warn!("the store may still call this restore unproven: {}", chain(&error));
        }
    }
}
