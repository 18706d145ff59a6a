//! Whether a stop is harmless, for runs that stop Kafka although nobody has asked for that.
//!
//! A stopping broker can acknowledge records that its followers no longer fetch, and drops them if another broker leads afterwards. That
//! cannot happen with `acks=all`. No file shows a producer's `acks`, but a batch with a producer id was written with `acks=all`. All
//! other batches are *anonymous*.
//!
//! Nor does a batch show who has written it. So where companions stop first, the run decides after their stop: it goes on once a minute
//! has passed without an anonymous batch, and is refused as soon as another one arrives.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::Harm;
use crate::ids::NodeName;
use crate::orchestrator::run::{Halt, StepError, wrong};
use crate::orchestrator::{Facts, Orchestrator, Prepared};
use crate::plan::{Plan, Step};
use crate::ports::kafka::RECENT;
use crate::ports::monitor::{MonitorEvent, Waiting};
use crate::ports::node::{KafkaAnswer, KafkaQuestion, NodeError};
use crate::ports::topics::PartitionName;
use crate::preflight::{Finding, FindingKind, Severity, Topics, in_doubt};
use crate::text::some_of;

/// Time between two looks. The first one lets the last requests of the companions reach the logs.
const PAUSE: Duration = Duration::from_secs(1);

/// The partitions at risk, each with the offset of its last anonymous batch.
type Writes = BTreeMap<PartitionName, i64>;

impl Orchestrator {
    /// Refuses a run unless its stops are harmless. `way_out` says how the operator asks for them all the same.
    pub async fn demand_harmless_stop(&self, prepared: &mut Prepared, way_out: &str) {
        let Prepared { plan, findings, facts } = prepared;
        let stopped = facts.reached().filter(|(name, _)| plan.stops(name));
        for (name, facts) in stopped.filter(|_| !self.settings.trusts_restarts) {
            let is_doubt =
                |one: &&mut Finding| one.kind == FindingKind::DoubtfulRestart && one.node.as_ref() == Some(name);
            let hint = format!("{way_out}; if you know that the start is harmless, add --trust-restart");
            // The warning goes on to say how the run would keep the records safe.
            let mut text = facts.doubt().map(in_doubt);
            for finding in findings.iter_mut().filter(is_doubt) {
                (finding.severity, finding.hint) = (Severity::Refusal, Some(hint.clone()));
                finding.message = text.take().unwrap_or_else(|| finding.message.clone());
            }
            if let Some(doubt) = facts.doubt().filter(|_| self.cluster.node(name).is_none()) {
                let refusal = Finding::refusal(format!("it would restart, and {doubt}")).on(name);
                findings.push(refusal.hint(hint).of_kind(FindingKind::DoubtfulRestart));
            }
        }
        if self.cluster.brokers().len() > 1 && !self.stopped_brokers(plan).is_empty() {
            plan.safeguard.spares_producers = Some(way_out.to_owned());
            let finding = match self.anonymous_writes(plan, facts).await {
                Ok(writes) if writes.is_empty() => None,
                Ok(writes) if stops_companions(plan) => Some(Finding::warning(risk(&writes)).hint(
                    "kbo stops the companions first, waits up to a minute, and refuses if such records still arrive",
                )),
                Ok(writes) => Some(Finding::refusal(risk(&writes)).hint(remedy(way_out)).of_clients()),
                Err(error) => Some(Finding::refusal(unknown(&error)).hint(way_out)),
            };
            let lagging = at_risk_of_election(facts)
                .map(|text| Finding::refusal(text).hint(format!("wait until they are in sync; {way_out}")));
            let found = finding.into_iter().chain(lagging);
            findings.extend(found.map(|finding| finding.of_kind(FindingKind::LossyStop)));
        }
        findings.sort_by_key(|finding| std::cmp::Reverse(finding.severity));
    }

    fn stopped_brokers(&self, plan: &Plan) -> Vec<NodeName> {
        let names = self.cluster.brokers().into_iter().map(|node| node.name.clone());
        names.filter(|name| plan.stops(name)).collect()
    }

    /// Asks the brokers that the plan stops. A partition that preflight has not seen counts as replicated.
    async fn anonymous_writes(&self, plan: &Plan, facts: &Facts) -> Result<Writes, NodeError> {
        let brokers = self.stopped_brokers(plan).into_iter().map(|name| (name, ()));
        let answers = self.on_each(brokers.collect(), |(), transport| async move {
            transport.kafka(KafkaQuestion::AnonymousWrites).await
        });
        let mut writes = Writes::new();
        for (name, answer) in answers.await {
            if let KafkaAnswer::AnonymousWrites(found) = answer.map_err(|error| error.on(&name))? {
                for (partition, offset) in found {
                    let last = writes.entry(partition).or_insert(offset);
                    *last = offset.max(*last);
                }
            }
        }
        for sole in facts.partitions.iter().flatten().filter(|one| one.replicas.len() == 1) {
            writes.remove(&PartitionName::new(&sole.topic, sole.partition));
        }
        // Their records are replaced anyway.
        let restored = plan.topics.as_ref();
        writes.retain(|partition, _| restored.is_none_or(|restored| !restored.topics.contains_key(&partition.topic)));
        Ok(writes)
    }
}

impl Harm<'_> {
    /// Comes between the stops of the companions and all that is done to Kafka. It looks even if preflight has found no such producer,
    /// because staging may take hours.
    pub(crate) async fn await_silence(&self) -> Result<(), Halt> {
        let Some(way_out) = &self.plan.safeguard.spares_producers else {
            return Ok(());
        };
        self.silence(way_out).await.map_err(|error| {
            self.state().is_refused = true;
            self.run.fail("check the producers", None, &error)
        })
    }

    async fn silence(&self, way_out: &str) -> Result<(), StepError> {
        let look = || async {
            let writes = self.o.anonymous_writes(self.plan, self.facts).await;
            writes.map_err(|error| wrong(unknown(&error), way_out))
        };
        let mut writes = look().await?;
        if !writes.is_empty() && stops_companions(self.plan) {
            let topics = topics(&writes);
            self.o.monitor.event(MonitorEvent::Waiting(Waiting::Silence { topics }));
            self.o.clock.sleep(PAUSE).await;
            let (from, of_companions) = (self.o.clock.monotonic(), look().await?);
            loop {
                self.o.clock.sleep(PAUSE).await;
                writes = look().await?;
                let is_over = writes.is_empty() || self.o.elapsed(from) > RECENT || self.o.cancel.is_asked();
                writes.retain(|partition, offset| of_companions.get(partition).is_none_or(|known| *offset > *known));
                if is_over || !writes.is_empty() {
                    break;
                }
            }
        }
        if writes.is_empty() {
            return Ok(());
        }
        Err(wrong(risk(&writes), remedy(way_out)))
    }
}

/// Once the replicas in sync have stopped, an unclean election makes one that lags the leader. Then even `acks=all` loses records.
fn at_risk_of_election(facts: &Facts) -> Option<String> {
    let topics = Topics::of(&facts.nodes);
    let partitions = facts.partitions.iter().flatten();
    let lagging = partitions.filter(|one| one.isr.len() < one.replicas.len() && topics.elects_uncleanly(one));
    let names = Vec::from_iter(lagging.map(ToString::to_string));
    (!names.is_empty()).then(|| {
        format!(
            "a stop could lose records of {}: replicas are out of sync, and unclean.leader.election.enable may make one of them the leader",
            some_of(&names)
        )
    })
}

fn stops_companions(plan: &Plan) -> bool {
    plan.steps()
        .any(|step| matches!(step, Step::Stop { .. }) && plan.companion_of(step).is_some())
}

fn topics(writes: &Writes) -> Vec<String> {
    let topics = BTreeSet::from_iter(writes.keys().map(|partition| &partition.topic));
    topics.into_iter().cloned().collect()
}

fn risk(writes: &Writes) -> String {
    format!(
        "a stop could lose records of {}: some have arrived without a producer id in the last minute, and kbo cannot see whether their producer uses acks=all",
        some_of(&topics(writes))
    )
}

fn unknown(error: &NodeError) -> String {
    format!("cannot tell whether a stop would lose what producers write: {error}")
}

fn remedy(way_out: &str) -> String {
    format!("stop these producers, and wait a minute; {way_out}")
}
