//! No topic setting locks producers out cleanly. So a restore of topics keeps every log that it or its undo takes away, and removes it
//! only once it has shown that no acknowledged record goes with it. Whatever needs attention keeps them all.
//!
//! After an undo, a broker may truncate its log to match the leader's. So each node first duplicates its replicated partitions, and keeps
//! the duplicates until the replicas are in sync.

use std::collections::BTreeSet;

use super::TopicRestore;
use super::brokers::ends;
use crate::ids::{NodeName, RunId};
use crate::orchestrator::Orchestrator;
use crate::orchestrator::run::StepError;
use crate::plan::Step;
use crate::planted::{self, Planted};
use crate::ports::serving::{DisplacedReplica, ServingAnswer, ServingRequest};
use crate::ports::topics::Described;
use crate::restore::replaced::commands_for_partitions;
use crate::run::report::chain;
use crate::text::some_of;

/// The value for this replica's partition, or 0.
fn of_partition(values: &[i64], replica: &DisplacedReplica) -> i64 {
    let at = usize::try_from(replica.name.number).ok();
    at.and_then(|at| values.get(at)).copied().unwrap_or(0)
}

impl Orchestrator {
    pub(crate) async fn displaced_on(
        &self,
        node: &NodeName,
        run: &RunId,
        compares: bool,
    ) -> Result<Vec<DisplacedReplica>, StepError> {
        let run = run.clone();
        match self
            .transport(node)?
            .serving(&ServingRequest::Displaced { run, compares })
            .await
        {
            Ok(ServingAnswer::Displaced(replicas)) => Ok(replicas),
            Ok(other) => Err(StepError::Other(format!("unexpected answer {other:?}"))),
            Err(error) => Err(StepError::Other(format!("{node}: {error}"))),
        }
    }
}

impl TopicRestore<'_> {
    /// Links the segments of a topic that the undo deletes or replaces. What clients append to them afterwards is kept too.
    pub(super) async fn keep_topic(&self, name: &str, topic: &Described) -> Result<(), StepError> {
        if planted::is(Planted::UndoKeepsNoTopic) {
            return Ok(());
        }
        let request = ServingRequest::Keep {
            run: self.run.id().clone(),
            topics: [(name.to_owned(), topic.id.clone())].into(),
        };
        for node in self.plan.spread(name, &topic.replicas).keys() {
            self.o.transport(node)?.serving(&request).await?;
        }
        Ok(())
    }

    async fn displaced(&self, compares: bool) -> Result<Vec<(NodeName, DisplacedReplica)>, StepError> {
        let mut all = vec![];
        for node in self.plan.holders() {
            let replicas = self.o.displaced_on(&node, self.run.id(), compares).await?;
            all.extend(replicas.into_iter().map(|replica| (node.clone(), replica)));
        }
        Ok(all)
    }

    /// After a restore: asks for attention if it has replaced records that were written after its last check.
    pub(super) async fn look_for_late_records(&self) {
        let late = |(_, replica): (NodeName, DisplacedReplica)| {
            let topic = self.plan.topics.get(&replica.name.topic)?;
            let former = topic
                .former
                .as_ref()
                .filter(|_| replica.is_deleted || !topic.is_created);
            let checked = former
                .and_then(|former| self.entries.ends_of(&former.id))
                .unwrap_or_default();
            let checked = of_partition(&checked, &replica);
            (replica.end > checked).then(|| format!("{} from offset {checked}", replica.name))
        };
        if !planted::is(Planted::LateRecordsDropped) {
            let found = self.displaced(false).await;
            let found = found.map(|all| all.into_iter().filter_map(late).collect());
            self.tell_displaced("records that clients wrote during the restore", found);
        }
    }

    /// After an undo: asks for attention unless the topics have every record that was displaced.
    pub(super) async fn look_for_lacking_records(&self) {
        if !planted::is(Planted::DisplacedUncompared) {
            self.tell_displaced("records that the undo has displaced", self.lacking().await);
        }
    }

    async fn lacking(&self) -> Result<BTreeSet<String>, StepError> {
        if self.displaced(false).await?.is_empty() {
            return Ok(BTreeSet::new());
        }
        // A follower cuts its log before it joins the ISR.
        Box::pin(self.run.perform(&Step::AwaitIsr)).await?;
        let described = self.brokers.described(None).await?;
        let displaced = self.displaced(true).await?;
        let lacking = displaced.iter().filter_map(|(node, replica)| {
            let topic = self.plan.topics.get(&replica.name.topic);
            let former = topic.and_then(|topic| topic.deleted());
            let start = former
                .filter(|_| replica.is_deleted)
                .map_or(0, |former| of_partition(&former.starts, replica));
            let from = replica.lacking.as_ref().filter(|lacking| lacking.end > start)?.start;
            Some(format!(
                "{} from offset {from} ({node}: {})",
                replica.name, replica.folder
            ))
        });
        let lacking: BTreeSet<String> = lacking.collect();
        for (name, topic) in described.iter().filter(|_| lacking.is_empty()) {
            let unsettled = || Err(StepError::Other(format!("the replicas of {name} are not in sync")));
            if !topic.is_whole {
                return unsettled();
            }
            // After a crash of all nodes, the ISR is whole for some seconds whatever the replicas have.
            let ends = ends(self.brokers.extents(name, &topic.replicas).await?);
            if displaced
                .iter()
                .any(|(_, one)| one.name.topic == *name && one.end > of_partition(&ends, one))
            {
                return unsettled();
            }
        }
        Ok(lacking)
    }

    fn tell_displaced(&self, what: &str, found: Result<BTreeSet<String>, StepError>) {
        let commands = commands_for_partitions(self.run.id());
        match found {
            Ok(found) if found.is_empty() => {}
            Ok(found) => self.run.attend(format!(
                "the topics lack {what}, which are kept beside the log dirs: {}; {commands}",
                some_of(&Vec::from_iter(found))
            )),
            Err(error) => self.run.attend(format!(
                "kbo cannot tell whether the topics lack {what} ({}); {commands}",
                chain(&error)
            )),
        }
    }
}
