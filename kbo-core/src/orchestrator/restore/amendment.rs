//! Writes into the restored metadata log what Kafka must know from its first moment, whoever starts it: the retention holds, that the
//! brokers of an instant backup are gone, and sometimes the counter of producer ids.
//!
//! The records go to the controllers whose log is the latest of all nodes, and to those that can catch up with it. If these are a majority,
//! no other can be elected. Otherwise the run asks the running Kafka for holds and ids, and the brokers wait until their old sessions have
//! ended. A run that cannot fall back on that fails. The records are part of the restored data, so swapping back undoes them.

use futures_util::future::join_all;

use super::Restore;
use crate::ids::NodeName;
use crate::orchestrator::run::{StepError, wrong};
use crate::plan::TopicTask;
use crate::planted::{self, Planted};
use crate::ports::serving::{Amendment, Batches, LogEnd, ServingAnswer, ServingRequest};
use crate::text::some_of;

impl Restore<'_> {
    /// Amends the metadata, if no node has run since the ends of the logs were read.
    pub(crate) async fn amend_metadata(&self) -> Result<(), StepError> {
        let mut nodes = self.o.cluster.start_order().iter();
        let is_at_rest = self.run.is_restore() || nodes.all(|node| !self.facts.was_up(&node.name));
        let Some(planned) = self.planned_serving().filter(|_| is_at_rest) else {
            return Ok(());
        };
        let (is_clone, starts_kafka) = (
            self.facts.serving.options.starts_later,
            self.plan.has(&TopicTask::Prepare.into()),
        );
        let is_left_to_others = self.run.is_restore() && !starts_kafka && !is_clone;
        let lets_expire = planned.lets_expire || planted::is(Planted::HeldTooLate);
        let holds = if lets_expire { vec![] } else { self.due_holds() };
        self.remember(&[&self.expectation().holds[..], &holds].concat()).await;
        let amendment = Amendment {
            fences: self.is_as_crashed(),
            retentions: holds.iter().map(|hold| (hold.topic.clone(), hold.held_ms)).collect(),
            next_producer_id: self.producer_ids_to_append(is_left_to_others),
        };
        if amendment == Amendment::default() {
            return Ok(());
        }
        match self.amend_majority(&amendment).await {
            Ok(()) => self.state().held.extend(holds),
            Err(why) if is_clone && amendment.fences => {
                let text = format!(
                    "kbo cannot fence the original's brokers in the restored metadata ({why}), and the clone would fetch records from them"
                );
                return Err(wrong(text, "take another backup, and clone that"));
            }
            Err(why) if is_left_to_others && !holds.is_empty() => {
                let topics = Vec::from_iter(amendment.retentions.into_keys());
                let text = format!(
                    "kbo cannot write the retention holds into the restored metadata ({why}), and Kafka would delete records of {} after its start",
                    some_of(&topics)
                );
                let hint =
                    "start the nodes first, and restore while they run; or add --let-expire, and lose these records";
                return Err(wrong(text, hint));
            }
            Err(why) => tracing::info!("the restored metadata are not amended: {why}"),
        }
        Ok(())
    }

    /// Whether the run restores an instant backup, on which Kafka starts as after a crash.
    pub(super) fn is_as_crashed(&self) -> bool {
        let source = self.facts.source.as_ref();
        self.plan.topics.is_none() && source.is_some_and(|backup| !backup.consistency.is_cold())
    }

    /// Fails with the reason unless a majority of the controllers has the records.
    async fn amend_majority(&self, amendment: &Amendment) -> Result<(), String> {
        let ends = self.state().settings.log_ends.clone();
        let cluster = &self.o.cluster;
        if let Some(node) = cluster.start_order().iter().find(|node| !ends.contains_key(&node.name)) {
            return Err(format!("{}: it is unknown where its metadata log ends", node.name));
        }
        let latest = ends.values().max();
        let controllers = cluster.controllers();
        let controllers = Vec::from_iter(controllers.iter().filter_map(|node| ends.get_key_value(&node.name)));
        let source = controllers.iter().find(|(_, end)| Some(*end) == latest);
        let &(source, &latest) = source.ok_or("a broker has a later metadata log than every controller")?;
        // All reads come first, because an amendment locks the log dir.
        let (mut requests, mut failure) = (vec![], String::new());
        for &(name, &end) in &controllers {
            let amendment = amendment.clone();
            match self.missing(source, end, latest).await {
                Ok(missing) => requests.push((
                    name,
                    ServingRequest::Amend {
                        end,
                        missing,
                        amendment,
                    },
                )),
                Err(why) => failure = why,
            }
        }
        self.state().has_appended |= amendment.next_producer_id.is_some();
        let answers = join_all(requests.iter().map(|(name, request)| self.ask_once(name, request))).await;
        let mut done = vec![];
        for ((name, _), answer) in requests.iter().zip(answers) {
            match answer {
                Ok(_) => done.push(*name),
                Err(why) => failure = why,
            }
        }
        if cluster.has_majority(|node| done.contains(&&node.name)) {
            Ok(())
        } else {
            Err(failure)
        }
    }

    /// What a log that ends at `end` lacks of the `latest` one, which `source` has.
    async fn missing(&self, source: &NodeName, end: LogEnd, latest: LogEnd) -> Result<Batches, String> {
        if end == latest {
            return Ok(Batches::default());
        }
        match self
            .ask_once(source, &ServingRequest::MetadataBetween(end, latest))
            .await?
        {
            ServingAnswer::Batches(missing) => Ok(missing),
            other => Err(format!("unexpected answer {other:?}")),
        }
    }

    async fn ask_once(&self, name: &NodeName, request: &ServingRequest) -> Result<ServingAnswer, String> {
        match self.o.ask_node(name, request).await {
            Ok(ServingAnswer::NotYet(why)) => Err(why),
            answer => answer.map_err(|error| error.to_string()),
        }
    }
}
