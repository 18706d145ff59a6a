//! Waits for the cluster of a rehearsal.

use std::collections::BTreeMap;
use std::time::Instant;

use kbo_core::ports::node::{KafkaAnswer, KafkaQuestion, NodeError, NodeErrorKind};
use kbo_kafka::client::Client;
use kbo_kafka::client::admin::Broker;

use super::{Inquiry, PAUSE, Progress};
use crate::drill::logs;
use crate::drill::setup::Member;

impl Inquiry {
    /// Waits until every broker serves, every voter follows, and every partition has a leader and all replicas in sync. Returns why that
    /// has not happened.
    pub(super) fn operational(
        &self,
        brokers: &BTreeMap<i32, Client>,
        progress: Progress<'_>,
    ) -> Result<Vec<String>, NodeError> {
        let (mut deadline, mut fewest, mut loaded) = (Instant::now() + self.ready_timeout, usize::MAX, 0);
        loop {
            let ended = self.ended()?;
            if !ended.is_empty() {
                return Ok(ended);
            }
            let looked = self.look(brokers);
            match &looked {
                Ok(lacking) if lacking.is_empty() => return Ok(vec![]),
                Ok(lacking) if lacking.len() < fewest => {
                    (deadline, fewest) = (Instant::now() + self.patience, lacking.len())
                }
                _ => {}
            }
            if Instant::now() > deadline {
                // After an instant backup the brokers recover every partition, here all on one disk.
                let before = std::mem::replace(
                    &mut loaded,
                    self.members
                        .iter()
                        .map(|member| logs::of_nodes::loaded(&member.name))
                        .sum(),
                );
                if looked.is_ok() || loaded == before {
                    return self.given_up(looked);
                }
                deadline = Instant::now() + self.patience;
            }
            progress(0);
            std::thread::sleep(PAUSE);
        }
    }

    /// What the cluster lacks, or why a broker does not serve.
    fn look(&self, brokers: &BTreeMap<i32, Client>) -> Result<Vec<String>, String> {
        let mut most = vec![];
        for (id, broker) in brokers {
            let view = broker.ask(Broker::partitions);
            let view = view.map_err(|error| format!("{}: it does not serve: {error}", self.judge.name(*id)))?;
            most = std::cmp::max_by_key(most, self.judge.lacking(&view), Vec::len);
        }
        if let Some(broker) = brokers.values().next() {
            match broker.ask(|broker| broker.answer(KafkaQuestion::Quorum)) {
                Ok(KafkaAnswer::Quorum(quorum)) => most.extend(self.judge.lagging(&quorum)),
                Ok(other) => return Err(format!("the quorum does not answer: it answers {other:?}")),
                Err(error) => return Err(format!("the quorum does not answer: {error}")),
            }
        }
        Ok(most)
    }

    fn given_up(&self, looked: Result<Vec<String>, String>) -> Result<Vec<String>, NodeError> {
        let said = |member: &Member| Some(format!("{}: {}", member.name, logs::of_nodes::errors(&member.name)?));
        let errors: Vec<String> = self.members.iter().filter_map(said).collect();
        match looked {
            Ok(lacking) => Ok([lacking, errors].concat()),
            Err(why) if errors.is_empty() => {
                let text = format!("the cluster is not up in time, and no node has logged an error: {why}");
                let hint = "on a slow machine, raise kafka.ready_timeout_seconds; --keep leaves the nodes' logs";
                Err(NodeError::new(NodeErrorKind::TimedOut, text).hint(hint))
            }
            Err(why) => Ok([errors, vec![why]].concat()),
        }
    }
}
