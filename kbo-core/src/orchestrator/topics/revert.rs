//! Undoes what a restore of topics has changed in Kafka's metadata. That needs running brokers, so it follows the undo
//! of the nodes.
//!
//! It uses only the journal and the brokers' answers, so it can be repeated. It never deletes a topic that has records of
//! clients: they may have written for hours before a dead run is recovered.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use super::brokers::{Brokers, ends, wrong};
use super::known::is_untouched;
use crate::ids::NodeName;
use crate::journal::Entry;
use crate::kept::commands_for_partitions;
use crate::machine::{Event, Phase};
use crate::orchestrator::run::{Run, StepError};
use crate::plan::{FormerTopic, Overlap, Plan, Step, TopicTask};
use crate::planted::{self, Mistake};
use crate::ports::node::NodeErrorKind;
use crate::ports::topics::{Admin, Described, PartitionName, Shape, TopicsRequest};
use crate::report::chain;
use crate::text::some_of;

/// Whether a later recovery would fail in the same way.
fn is_final(error: &StepError) -> bool {
    matches!(error, StepError::Node(error) if matches!(error.kind, NodeErrorKind::State | NodeErrorKind::Refused))
}

impl Run<'_> {
    /// Completes an undo that has brought the nodes back.
    pub(in crate::orchestrator) async fn undo_topics(&self) -> Event {
        let Some(plan) = &self.prepared.plan.topics else {
            return Event::UndoDone;
        };
        let is_kept = self.is_kept();
        if is_kept && !self.has_done(TopicTask::Commit) {
            // Its consumers may have been running since.
            plan.groups
                .keys()
                .for_each(|group| self.tell_uncommitted(group, "the run ended before"));
        }
        let task = if is_kept {
            TopicTask::Configure
        } else {
            TopicTask::Revert
        };
        let was_done = self.has_done(task);
        let is_due = self.has_begun(|step| *step == TopicTask::Prepare.into()) && !was_done;
        let has_failed = is_due && self.step(&task.into()).await.is_err();
        if has_failed {
            // The brokers may have been stopped to put partitions back.
            let are_back = is_kept || self.undo_nodes().await == Event::UndoDone;
            // An open journal would keep `kbo start` from starting what others have stopped.
            let (states, _) = self.o.states().await;
            let is_down = |name: &NodeName| states.get(name).is_some_and(|state| !state.is_up());
            if !are_back || self.left_alone().is_empty() && !plan.brokers.keys().any(is_down) {
                return Event::UndoFailed;
            }
            let text = format!("{} may be empty or without retention", some_of(&plan.names()));
            self.leave_to_a_person(&wrong(text, "run `kbo start`, then the restore again"));
        }
        if let Some(brokers) = self.brokers().ok().filter(|_| !is_kept && (was_done || has_failed)) {
            // What an earlier undo has found is unknown here.
            self.look_for_lacking_records(&brokers).await;
        }
        // If the journal lacks this undo, the next one does it again and needs what was set aside.
        let is_back = !is_kept && !self.results().beyond_recovery && !self.unwritten.load(Ordering::Relaxed);
        if is_back && self.has_begun(|step| matches!(step, Step::SetAside { .. }) || *step == TopicTask::Prepare.into())
        {
            // What stays is reported.
            let _ = self.step(&TopicTask::DropAside.into()).await;
        }
        Event::UndoDone
    }

    pub(in crate::orchestrator) fn has_begun(&self, is_it: impl Fn(&Step) -> bool) -> bool {
        let is_intent = |entry: &Entry| matches!(entry, Entry::Intent { step, .. } if is_it(step));
        self.results().entries.iter().any(is_intent)
    }

    fn has_done(&self, task: TopicTask) -> bool {
        let is_done = |entry: &Entry| matches!(entry, Entry::Done { step, .. } if *step == task.into());
        self.results().entries.iter().any(is_done)
    }

    /// Ends the run with a failure that no recovery would mend.
    fn leave_to_a_person(&self, error: &StepError) {
        self.fail(&TopicTask::Revert.to_string(), None, error);
        self.results().beyond_recovery = true;
    }

    pub(super) async fn revert_topics(&self, brokers: &Brokers<'_>) -> Result<(), StepError> {
        let is_linked = self.has_done(TopicTask::Prepare);
        if !is_linked {
            // It may be too late for this, which is reported below.
            let _ = self.set_aside_again(brokers).await;
        }
        let described = brokers.described(None).await?;
        let (mut emptied, mut filled, mut in_place) = (vec![], vec![], vec![]);
        for (name, topic) in &brokers.plan.topics {
            let now = described.get(name);
            if let Some((former, now)) = topic.former.as_ref().zip(now)
                && now.id == former.id
            {
                in_place.push((name, former));
                continue;
            }
            if let Some((former, now)) = topic.deleted().zip(now)
                && self.has_filled(&now.id)
            {
                // An earlier undo was killed after that, and clients may have used the topic since.
                filled.push((name, former));
                continue;
            }
            match self.revert_topic(brokers, name, now).await {
                Ok(former) => emptied.extend(former.map(|former| (name, former))),
                Err(error) if is_final(&error) => self.leave_to_a_person(&error),
                Err(error) => return Err(error),
            }
        }
        if !emptied.is_empty() {
            self.put_back(brokers, &emptied).await?;
        }
        // Before retention and compaction go on, which remove records for good reasons.
        self.look_for_lacking_records(brokers).await;
        for &(name, former) in in_place.iter().chain(&emptied).chain(&filled) {
            self.compare_ends(brokers, name, former).await;
        }
        for (name, former) in in_place
            .into_iter()
            .filter(|_| !planted::is(Mistake::RetentionStaysOff))
        {
            match brokers.configure(name, &former.shape).await {
                Err(error) if is_final(&error) => self.leave_to_a_person(&error),
                configured => configured?,
            }
        }
        for &(name, former) in emptied.iter().chain(&filled) {
            // What a consumer has committed while the topic was empty does not fit its records.
            let overwrites = filled.iter().all(|(other, _)| *other != name);
            brokers.configure(name, &former.shape).await?;
            for (group, offsets) in &former.groups {
                if let Err(error) = brokers.commit(group, offsets, overwrites).await {
                    self.attend(format!(
                        "the group {group} has lost its offsets in {name}: {}",
                        chain(&error)
                    ));
                }
            }
            self.warn(format!("{name} is back under a new topic id, with the records that were set aside and the groups' offsets from the start of the run"));
            if !is_linked {
                self.attend(format!("{name} may lack the records written just before its deletion; `kbo status` shows what was set aside"));
            }
        }
        Ok(())
    }

    /// A node has no copy of a log that was cut if its disk was full, or if kbo 0.2 has swapped it back.
    async fn compare_ends(&self, brokers: &Brokers<'_>, name: &str, former: &FormerTopic) {
        let brokers = Brokers {
            patience: super::PREFLIGHT,
            ..*brokers
        };
        let now = brokers
            .extents(name, &former.shape.replicas)
            .await
            .map(ends)
            .unwrap_or_default();
        let then = self.ends_of(&former.id).unwrap_or_default();
        if let Some((number, (now, then))) = now.iter().zip(&then).enumerate().find(|(_, (now, then))| now < then) {
            self.attend(format!(
                "{name}-{number} ends at offset {now} instead of {then}; `kbo status` shows what is kept"
            ));
        }
    }

    /// Reverts one topic. If the run had deleted it, it is created again and returned, to get its records back.
    async fn revert_topic<'p>(
        &self,
        brokers: &Brokers<'p>,
        name: &str,
        now: Option<&Described>,
    ) -> Result<Option<&'p FormerTopic>, StepError> {
        let Some(topic) = brokers.plan.topics.get(name) else {
            return Ok(None);
        };
        if let Some(now) = now
            && !self.may_change(brokers, name, topic, &now.id).await?
        {
            return Ok(None);
        }
        let may_go = async |now: &Described| {
            let found = ends(brokers.extents(name, &now.replicas).await?);
            Ok::<_, StepError>(is_untouched(&found, &self.ends_of(&now.id).unwrap_or_default()))
        };
        match (&topic.former, now) {
            (Some(former), Some(now)) if topic.is_created && !may_go(now).await? => {
                brokers.configure(name, &former.shape).await?;
                let text = format!(
                    "{name} was deleted and created again, and has records of clients now; kbo puts back neither its groups' offsets nor the records that it had"
                );
                return Err(wrong(
                    text,
                    &format!(
                        "{}; stop the topic's clients before another restore",
                        commands_for_partitions(self.id())
                    ),
                ));
            }
            (Some(former), _) if topic.is_created => {
                let replacing = now.map(|now| &now.id);
                self.note_topic(name, None, vec![]).await?;
                let signed = self.signed(&former.shape);
                self.deleting(brokers, name, now, brokers.create(name, &signed, replacing))
                    .await?;
                let id = brokers.created(name, &former.shape, replacing).await?;
                self.note_topic(name, Some(&id), self.ends_of(&former.id).unwrap_or_default())
                    .await?;
                return Ok(Some(former));
            }
            (None, Some(now)) if now.replicas == topic.shape.replicas => match may_go(now).await? {
                true => {
                    // The next topic of this name must not inherit the suspended retention, see `Brokers::configure`.
                    brokers.alter(name, &Shape::default()).await?;
                    self.deleting(brokers, name, Some(now), brokers.change(Admin::Delete(now.id.clone())))
                        .await?;
                }
                false => {
                    brokers.configure(name, &topic.shape).await?;
                    self.attend(format!(
                        "{name} was created for the restore, and stays because clients have written to it"
                    ));
                }
            },
            // It was never created, or is somebody else's.
            _ => {}
        }
        Ok(None)
    }

    /// Sends a request that deletes the topic, if there is one. A client may write to it at the last moment.
    async fn deleting(
        &self,
        brokers: &Brokers<'_>,
        name: &str,
        topic: Option<&Described>,
        request: impl Future<Output = Result<(), StepError>>,
    ) -> Result<(), StepError> {
        let Some(topic) = topic else { return request.await };
        self.keep_topic(brokers, name, topic).await?;
        let requested = request.await;
        self.keep_topic(brokers, name, topic).await.and(requested)
    }

    /// Swaps what was set aside into the topics that were created again, in a window of its own. Its steps are in the
    /// journal and in the leases like those of the run, and are undone in the same way.
    async fn put_back(&self, brokers: &Brokers<'_>, topics: &[(&String, &FormerTopic)]) -> Result<(), StepError> {
        let mut held: BTreeMap<NodeName, Vec<(PartitionName, i64)>> = BTreeMap::new();
        for (name, former) in topics {
            let with_start = |partition: PartitionName| {
                let start = usize::try_from(partition.number)
                    .ok()
                    .and_then(|at| former.starts.get(at));
                (partition, start.copied().unwrap_or(0))
            };
            for (node, partitions) in brokers.plan.spread(name, &former.shape.replicas) {
                held.entry(node)
                    .or_default()
                    .extend(partitions.into_iter().map(with_start));
            }
        }
        let (run, cluster, prior) = (self.id(), &self.o.cluster, &self.prepared.facts.prior);
        let mut plan = Plan::swap_partitions(run.clone(), &held.keys().cloned().collect(), cluster, prior);
        plan.overlapping(&Overlap::default(), cluster, prior);
        for (node, partitions) in held {
            let request = TopicsRequest::StageAside {
                run: run.clone(),
                partitions,
            };
            self.o.transport(&node)?.topics(&request).await?;
        }
        // The brokers have just been started. Other topics need their replicas in sync before they stop again.
        Box::pin(self.perform(&Step::AwaitIsr)).await?;
        let mut created = brokers.described(None).await?;
        created.retain(|name, _| topics.iter().any(|(emptied, _)| *emptied == name));
        for planned in &plan.phases {
            // Clients may have written to the empty topics until their brokers stopped.
            for (name, topic) in created.iter().filter(|_| planned.phase == Phase::Swapping) {
                self.keep_topic(brokers, name, topic).await?;
            }
            for part in plan.parts(&planned.steps).collect::<Vec<_>>() {
                let failed = |_| {
                    StepError::Other(
                        "the deleted partitions are not back yet; they are kept beside the log dirs".to_owned(),
                    )
                };
                Box::pin(self.together(part)).await.map_err(failed)?;
            }
            if planned.phase == Phase::Starting {
                self.close_window();
            }
        }
        Ok(())
    }
}
