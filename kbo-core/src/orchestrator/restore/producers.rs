//! Keeps Kafka from issuing a producer id twice. A partition that knows the id takes the new producer's records for repetitions: it
//! acknowledges them, and drops them.
//!
//! A restore takes Kafka's counter back, so kbo moves it past the highest id that the backup, the replaced cluster or an earlier restore
//! has used. It asks the controller for blocks of ids, or failing that the brokers for single ids. A restore of topics does so only where
//! it is needed, as after a reformat, and is refused if it cannot.
//!
//! A reset with a long way to go, a restore that starts no node, and every whole restore under an authorizer instead
//! [write the new value](super::amendment) into the restored metadata log. If that has no effect, kbo asks for every block.

use futures_util::future::join_all;

use super::{Restore, having};
use crate::inventory::Node;
use crate::orchestrator::run::{StepError, wrong};
use crate::orchestrator::{Orchestrator, Prepared};
use crate::plan::{Plan, PlannedServing};
use crate::planted::{self, Planted};
use crate::ports::serving::{Recipient, ServingAnswer, ServingRequest};
use crate::preflight::Finding;

/// How far the counter is moved past the highest id that is known. A cluster that was wiped has issued ids that nobody knows any more: a
/// block of 1,000 for every start of a broker.
const MARGIN: i64 = 50 * BLOCK;
const BLOCK: i64 = 1000;

/// A reset that has to move the counter further than this does not ask Kafka for each block.
const FAR: i64 = MARGIN + 20 * BLOCK;

const REPLAY: &str = "`kbo replay` writes the records with new producer ids; or give kbo's principal CLUSTER_ACTION or IDEMPOTENT_WRITE on the cluster";

fn collision(why: &str) -> String {
    format!(
        "the restored records have producer ids that this cluster will issue again, and Kafka would drop the records of those producers; kbo cannot skip these ids ({why})"
    )
}

impl Orchestrator {
    /// Single topics bring their producers into a cluster whose counter may be lower than the backup's.
    pub(super) async fn plan_producer_ids(&self, prepared: &mut Prepared, planned: &mut PlannedServing) {
        let facts = &prepared.facts.serving;
        let today = facts.settings.next_producer_id;
        let topics = facts.options.expectation.iter().flat_map(|known| known.topics.values());
        let then = facts.options.next_producer_id;
        let highest = topics
            .filter_map(|topic| topic.producer.or(then.map(|next| next - 1)))
            .max();
        let highest = highest.unwrap_or(-1);
        let floor = then.unwrap_or(0).max(highest.saturating_add(1));
        if floor == 0 || facts.is_same_history && today >= floor {
            return;
        }
        let up = self.running(prepared);
        let brokers = having(&up, Recipient::Broker);
        planned.producer_floor = Some(floor.max(today));
        planned.ids_collide = highest >= 0 && (today <= highest || !restarts_all(&prepared.plan, &brokers));
        if today > 0 && highest >= 0 {
            let text = "the cluster has issued producer ids that the restored records may have too, and Kafka would drop what such a producer writes to them";
            let hint = "restart the producers after the restore, and give transactional ones a new transactional.id";
            prepared.findings.push(Finding::warning(text).hint(hint));
        }
        let check = |at| ServingRequest::SkipProducerIds { at, floor: 0 };
        let controllers = having(&up, Recipient::Controller);
        if planned.ids_collide
            && self
                .refusal_of(&controllers, &check(Recipient::Controller))
                .await
                .is_some()
            && let Some(why) = self.refusal_of(&brokers, &check(Recipient::Broker)).await
        {
            prepared.findings.push(Finding::refusal(collision(&why)).hint(REPLAY));
        }
    }
}

impl Restore<'_> {
    /// The lowest id that neither the restored data nor the replaced cluster have seen.
    pub(super) fn producer_floor(&self) -> i64 {
        let planned = self.plan.serving.as_ref();
        let planned = planned.and_then(|planned| planned.producer_floor).unwrap_or(0);
        let serving = self.state();
        let restored = if self.run.is_restore() {
            serving.settings.next_producer_id
        } else {
            0
        };
        planned.max(serving.replaced_producer_id).max(restored)
    }

    /// Where the counter is moved. Each reset has to move it all the way from the backup's, so their margins must not add up. If the replaced
    /// cluster still has the last one, it was not wiped, and only the blocks that its brokers took during the stop are unknown.
    fn producer_target(&self) -> i64 {
        let floor = self.producer_floor();
        let serving = self.state();
        let has_margin =
            serving.replaced_producer_id >= floor.max(serving.settings.next_producer_id.saturating_add(MARGIN));
        floor.saturating_add(match has_margin && self.facts.serving.options.trusts_verified {
            true => self.o.cluster.brokers().iter().map(|_| BLOCK).sum(),
            false => MARGIN,
        })
    }

    pub(super) fn producer_ids_moved_to(&self) -> Option<i64> {
        let has_moved = self.state().skipped == Some(Ok(()));
        has_moved.then(|| self.producer_target())
    }

    /// The counter that the restored metadata get before a controller starts, if any. A reset needs that because the way from the backup's
    /// grows with every reset, and any run if an authorizer may forbid the requests, or if the start `is_left_to_others`.
    /// [`Self::skip_producer_ids`] asks for one more block, and so sees what Kafka has made of it, and does whatever is left.
    pub(super) fn producer_ids_to_append(&self, is_left_to_others: bool) -> Option<i64> {
        if self.producer_floor() == 0 || planted::is(Planted::ProducerIdsStay) {
            return None;
        }
        let has_authorizer = self.facts.serving.settings.has_authorizer || self.state().settings.has_authorizer;
        let least = if has_authorizer || is_left_to_others {
            0
        } else if self.facts.serving.options.trusts_verified {
            FAR
        } else {
            return None;
        };
        let next = self.producer_target();
        (next.saturating_sub(self.state().settings.next_producer_id) > least).then_some(next)
    }

    /// Moves the cluster's counter at the active controller.
    pub(super) async fn skip_producer_ids(&self) {
        let floor = self.producer_floor();
        if floor == 0 || (self.plan.serving.as_ref()).is_none_or(|planned| planned.producer_floor.is_none()) {
            return;
        }
        let beyond = if self.state().has_appended { BLOCK } else { 0 };
        let (at, floor) = (Recipient::Controller, self.producer_target().saturating_add(beyond));
        let request = ServingRequest::SkipProducerIds { at, floor };
        let skipped = self.o.ask_any(&having(&self.run.up(), at), &request).await;
        self.state().skipped = Some(skipped.map(drop).map_err(|error| error.to_string()));
    }

    /// Whether the counter has moved in the metadata log of every running broker. A ready broker has only records that the quorum has kept.
    async fn have_brokers_skipped(&self) -> bool {
        let (brokers, target) = (having(&self.run.up(), Recipient::Broker), self.producer_target());
        let asked = brokers
            .iter()
            .map(|node| self.o.ask_node(&node.name, &ServingRequest::Settings));
        let answers = join_all(asked).await;
        answers
            .iter()
            .all(|answer| matches!(answer, Ok(ServingAnswer::Settings(own)) if own.next_producer_id >= target))
    }

    /// Makes every broker use up the ids below the floor. That also moves the counter, slowly, if no controller did.
    pub(super) async fn drain_producer_ids(&self) -> Result<(), StepError> {
        let (floor, is_whole) = (self.producer_floor(), self.planned_serving().is_some());
        let (skipped, next) = {
            let serving = self.state();
            (serving.skipped.clone(), serving.settings.next_producer_id)
        };
        // Brokers that have just started get their ids from the counter, so there are no others to fear.
        let Some(skipped) = skipped.filter(|skipped| !is_whole || next < floor || skipped.is_err()) else {
            return Ok(());
        };
        if is_whole && skipped.is_err() && self.have_brokers_skipped().await {
            self.state().skipped = Some(Ok(()));
            return Ok(());
        }
        let at = Recipient::Broker;
        let (brokers, request) = (
            having(&self.run.up(), at),
            ServingRequest::SkipProducerIds { at, floor },
        );
        let drained = brokers.iter().map(async |node| self.o.ask_any(&[node], &request).await);
        let drained = join_all(drained).await;
        let was_late = |answer: &Result<_, _>| matches!(answer, Ok(ServingAnswer::Skipped(first)) if *first < floor);
        let failure = drained.iter().find_map(|answer| answer.as_ref().err());
        let collides = (self.plan.serving.as_ref()).is_some_and(|planned| planned.ids_collide);
        let has_authorizer = self.state().settings.has_authorizer;
        let why = match (failure, &skipped) {
            (Some(error), Err(_)) if collides => {
                let text = collision(&error.to_string());
                return Err(wrong(text, REPLAY));
            }
            // Brokers that have to be asked for each id give the old ones to producers meanwhile.
            (_, Err(error)) if is_whole && (failure.is_some() || has_authorizer) => {
                self.run.attend(format!(
                    "Kafka may issue producer ids again, because kbo cannot move them on ({error}); restart the producers that ran before the restore, or Kafka may acknowledge records and drop them"
                ));
                return Ok(());
            }
            (None, Err(error)) if is_whole => {
                format!("kbo cannot move them well past those that it knows of ({error})")
            }
            (Some(error), Ok(())) if !is_whole && collides && !restarts_all(self.plan, &brokers) => {
                self.run.attend(format!(
                    "a broker keeps issuing producer ids of the restored records ({error}); run `kbo restart` and then restart the producers, or Kafka may acknowledge records and drop them"
                ));
                return Ok(());
            }
            _ if is_whole && drained.iter().any(was_late) => {
                "a broker may have begun before kbo moved them on".to_owned()
            }
            _ => return Ok(()),
        };
        self.run.attend(format!(
            "producer ids may be issued twice, because {why}: restart the producers, or Kafka may drop their records"
        ));
        Ok(())
    }
}

/// Whether the plan restarts all these brokers. One that keeps running keeps its block of ids.
fn restarts_all(plan: &Plan, brokers: &[&Node]) -> bool {
    brokers.iter().all(|broker| plan.stops(&broker.name))
}
