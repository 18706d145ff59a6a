//! Undoes what a restore of topics has changed in Kafka's metadata. That needs running brokers, so it follows the undo
//! of the nodes.
//!
//! It uses only the journal and the brokers' answers, so it can be repeated. It never deletes a topic that has records of
//! clients: they may have written for hours before a dead run is recovered.
//!
//! Leases cover only the undo of the nodes. What was set aside is therefore outside the work folder, and waits for `kbo recover`.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use super::TopicRestore;
use super::brokers::{Brokers, ends};
use super::ownership::{is_filled, is_untouched};
use crate::ids::NodeName;
use crate::orchestrator::run::{StepError, wrong};
use crate::plan::{FormerTopic, GroupKind, Overlap, Plan, Step, TopicTask};
use crate::planted::{self, Planted};
use crate::ports::node::NodeErrorKind;
use crate::ports::topics::{Admin, Described, PartitionName, Shape, TopicsRequest};
use crate::restore::replaced::commands_for_partitions;
use crate::run::machine::{Event, Phase};
use crate::run::report::chain;
use crate::text::some_of;

/// Whether a later recovery would fail in the same way.
fn is_final(error: &StepError) -> bool {
    matches!(error, StepError::Node(error) if matches!(error.kind, NodeErrorKind::State | NodeErrorKind::Refused))
}

/// A topic with a replica on a broker that is gone cannot be restored in place.
const START_OVER: &str =
    "copy what clients may have written since, delete the topic if it exists, and restore it again";

fn not_back() -> StepError {
    StepError::Other("the deleted partitions are not back yet; they are kept beside the log dirs".to_owned())
}

impl TopicRestore<'_> {
    /// Completes an undo that has brought the nodes back.
    pub(crate) async fn undo_topics(&self) -> Event {
        let plan = self.plan;
        let is_kept = self.entries.is_kept();
        if is_kept && !self.entries.has_done(TopicTask::Commit) {
            self.commit_late().await;
        }
        let task = if is_kept {
            TopicTask::Configure
        } else {
            TopicTask::Revert
        };
        let was_done = self.entries.has_done(task);
        let is_due = self.entries.has_begun(|step| *step == TopicTask::Prepare.into()) && !was_done;
        let has_failed = is_due && self.run.step(&task.into()).await.is_err();
        if has_failed {
            // The brokers may have been stopped to put partitions back.
            let are_back = is_kept || self.run.undo().undo_nodes().await == Event::UndoDone;
            // An open journal would keep `kbo start` from starting what others have stopped.
            let (states, _) = self.o.states().await;
            let is_down = |name: &NodeName| states.get(name).is_some_and(|state| !state.is_up());
            if !are_back || self.run.absences().left_alone.is_empty() && !plan.brokers.keys().any(is_down) {
                return Event::UndoFailed;
            }
            let text = format!("{} may be empty or without retention", some_of(&plan.names()));
            self.leave_to_a_person(&wrong(text, "run `kbo start`, then the restore again"));
        }
        if !is_kept && (was_done || has_failed) {
            // What an earlier undo has found is unknown here.
            self.look_for_lacking_records().await;
        }
        // If the journal lacks this undo, the next one does it again and needs what was set aside.
        let is_back =
            !is_kept && !self.run.undo().state().beyond_recovery && !self.run.unwritten.load(Ordering::Relaxed);
        let sets_aside = |step: &Step| matches!(step, Step::SetAside { .. }) || *step == TopicTask::Prepare.into();
        if is_back && self.entries.has_begun(sets_aside) {
            // What stays is reported.
            let _ = self.run.step(&TopicTask::DropAside.into()).await;
        }
        Event::UndoDone
    }

    /// Ends the run with a failure that no recovery would mend.
    fn leave_to_a_person(&self, error: &StepError) {
        self.run.fail(&TopicTask::Revert.to_string(), None, error);
        self.run.undo().state().beyond_recovery = true;
    }

    pub(super) async fn revert_topics(&self) -> Result<(), StepError> {
        let is_linked = self.entries.has_done(TopicTask::Prepare);
        if !is_linked {
            // It may be too late for this, which is reported below.
            let _ = self.set_aside_again().await;
        }
        let described = self.brokers.described(None).await?;
        let (mut emptied, mut filled, mut in_place) = (vec![], vec![], vec![]);
        for (name, topic) in &self.plan.topics {
            let now = described.get(name);
            if let Some((former, now)) = topic.former.as_ref().zip(now)
                && now.id == former.id
            {
                in_place.push((name, former));
                continue;
            }
            if let Some((former, now)) = topic.deleted().zip(now)
                && is_filled(&self.entries.all(), &now.id)
            {
                // An earlier undo was killed after that, and clients may have used the topic since.
                filled.push((name, former));
                continue;
            }
            match self.revert_topic(name, now).await {
                Ok(former) => emptied.extend(former.map(|former| (name, former))),
                Err(error) if is_final(&error) => self.leave_to_a_person(&error),
                Err(error) => return Err(error),
            }
        }
        if !emptied.is_empty() {
            self.put_back(&emptied).await?;
        }
        // Before retention and compaction go on, which remove records for good reasons.
        self.look_for_lacking_records().await;
        for &(name, former) in in_place.iter().chain(&emptied).chain(&filled) {
            self.compare_ends(name, former).await;
        }
        for (name, former) in in_place
            .into_iter()
            .filter(|_| !planted::is(Planted::RetentionStaysOff))
        {
            match self.brokers.configure(name, &former.shape).await {
                Err(error) if is_final(&error) => self.leave_to_a_person(&error),
                configured => configured?,
            }
        }
        for &(name, former) in emptied.iter().chain(&filled) {
            // What a consumer has committed while the topic was empty does not fit its records.
            let overwrites = filled.iter().all(|(other, _)| *other != name);
            self.brokers.configure(name, &former.shape).await?;
            self.put_groups_back(name, overwrites).await;
            self.run.warn(format!("{name} is back under a new topic id, with the records that were set aside and the groups' offsets from before its deletion"));
            if !is_linked {
                self.run.attend(format!("{name} may lack the records written just before its deletion; `kbo status` shows what was set aside"));
            }
        }
        Ok(())
    }

    /// Gives groups the offsets that Kafka has deleted with a topic.
    async fn put_groups_back(&self, name: &str, overwrites: bool) {
        let Some(former) = self.last_seen().topics.remove(name).and_then(|topic| topic.former) else {
            return;
        };
        for kind in GroupKind::ALL {
            for (group, offsets) in former.offsets(kind) {
                let offsets = Vec::from_iter(offsets.iter().filter(|one| one.offset >= 0).cloned());
                if !offsets.is_empty()
                    && let Err(error) = self.set_offsets(kind, group, &offsets, overwrites).await
                {
                    let (group, why) = (kind.name(group), chain(&error));
                    self.run
                        .attend(format!("the {group} has lost its offsets in {name}: {why}"));
                }
            }
        }
    }

    /// A node has no copy of a log that was cut if its disk was full, or if kbo 0.2 has swapped it back.
    async fn compare_ends(&self, name: &str, former: &FormerTopic) {
        let now = Brokers::new(self.o, self.plan, super::PREFLIGHT)
            .extents(name, &former.shape.replicas)
            .await
            .map(ends)
            .unwrap_or_default();
        let then = self.entries.ends_of(&former.id).unwrap_or_default();
        if let Some((number, (now, then))) = now.iter().zip(&then).enumerate().find(|(_, (now, then))| now < then) {
            self.run.attend(format!(
                "{name}-{number} ends at offset {now} instead of {then}; `kbo status` shows what is kept; move a group that has read further back with kafka-consumer-groups.sh, or it may skip new records"
            ));
        }
    }

    /// Reverts one topic. If the run had deleted it, it is created again and returned, to get its records back.
    async fn revert_topic(&self, name: &str, now: Option<&Described>) -> Result<Option<&FormerTopic>, StepError> {
        let Some(topic) = self.plan.topics.get(name) else {
            return Ok(None);
        };
        if let Some(now) = now
            && !self.may_change(name, topic, &now.id).await?
        {
            return Ok(None);
        }
        let today = now.map(|now| &now.replicas);
        if let Some(former) = topic.deleted()
            && let Some((holder, why)) = self.out_of_reach(name, [Some(&former.shape.replicas), today])
        {
            // Its empty replica could become the leader, and the others would cut off what was put back.
            if now.is_some() {
                self.brokers.configure(name, &former.shape).await?;
            }
            let text = format!(
                "{name} was deleted, and kbo puts back neither its records nor its groups' offsets: {holder} had a replica, and {why}"
            );
            let commands = commands_for_partitions(self.run.id());
            return Err(wrong(
                text,
                format!("{START_OVER}; as far as other brokers have kept them, {commands}"),
            ));
        }
        if topic.former.is_none()
            && today == Some(&topic.shape.replicas)
            && let Some((holder, why)) = self.out_of_reach(name, [today])
        {
            self.brokers.configure(name, &topic.shape).await?;
            let text = format!("{name} was created for the restore, and stays: {holder} has a replica, and {why}");
            return Err(wrong(text, START_OVER));
        }
        let may_go = async |now: &Described| {
            let found = ends(self.brokers.extents(name, &now.replicas).await?);
            let noted = self.entries.ends_of(&now.id).unwrap_or_default();
            Ok::<_, StepError>(is_untouched(&found, &noted))
        };
        match (&topic.former, now) {
            (Some(former), Some(now)) if topic.is_created && !may_go(now).await? => {
                self.brokers.configure(name, &former.shape).await?;
                let text = format!(
                    "{name} was deleted and created again, and has records of clients now; kbo puts back neither its groups' offsets nor the records that it had"
                );
                let commands = commands_for_partitions(self.run.id());
                let hint = format!("{commands}; stop the topic's clients before another restore");
                return Err(wrong(text, hint));
            }
            (Some(former), _) if topic.is_created => {
                let replacing = now.map(|now| &now.id);
                self.note_topic(name, None, vec![]).await?;
                let signed = self.signed(&former.shape);
                self.deleting(name, now, self.brokers.create(name, &signed, replacing))
                    .await?;
                let id = self.brokers.created(name, &former.shape, replacing).await?;
                self.note_topic(name, Some(&id), self.entries.ends_of(&former.id).unwrap_or_default())
                    .await?;
                return Ok(Some(former));
            }
            (None, Some(now)) if now.replicas == topic.shape.replicas => match may_go(now).await? {
                true => {
                    // The next topic of this name must not inherit the suspended retention, see `Brokers::configure`.
                    self.brokers.alter(name, &Shape::default()).await?;
                    self.deleting(name, Some(now), self.brokers.change(Admin::Delete(now.id.clone())))
                        .await?;
                }
                false => {
                    self.brokers.configure(name, &topic.shape).await?;
                    self.run.attend(format!(
                        "{name} was created for the restore, and stays because clients have written to it"
                    ));
                }
            },
            // It was never created, or is somebody else's.
            _ => {}
        }
        Ok(None)
    }

    /// A node among these replicas that cannot take part in the undo, and why.
    fn out_of_reach<'r>(
        &self,
        name: &str,
        replicas: impl IntoIterator<Item = Option<&'r Vec<Vec<i32>>>>,
    ) -> Option<(NodeName, &'static str)> {
        let mut holders =
            (replicas.into_iter().flatten()).flat_map(|replicas| self.plan.spread(name, replicas).into_keys());
        holders.find_map(|holder| match self.o.cluster.node(&holder) {
            None => Some((holder, "is no longer in kbo.toml")),
            Some(_) if self.run.undo().is_unasked(&holder) => Some((holder, "cannot tell what it has swapped")),
            Some(_) => None,
        })
    }

    /// Sends a request that deletes the topic, if there is one. A client may write to it at the last moment.
    async fn deleting(
        &self,
        name: &str,
        topic: Option<&Described>,
        request: impl Future<Output = Result<(), StepError>>,
    ) -> Result<(), StepError> {
        let Some(topic) = topic else { return request.await };
        self.keep_topic(name, topic).await?;
        let requested = request.await;
        self.keep_topic(name, topic).await.and(requested)
    }

    /// Swaps what was set aside into the topics that were created again, in a window of its own. Its steps are in the
    /// journal and in the leases like those of the run, and are undone in the same way.
    async fn put_back(&self, topics: &[(&String, &FormerTopic)]) -> Result<(), StepError> {
        let mut held: BTreeMap<NodeName, Vec<(PartitionName, i64)>> = BTreeMap::new();
        for (name, former) in topics {
            let with_start = |partition: PartitionName| {
                let start = usize::try_from(partition.number)
                    .ok()
                    .and_then(|at| former.starts.get(at));
                (partition, start.copied().unwrap_or(0))
            };
            for (node, partitions) in self.plan.spread(name, &former.shape.replicas) {
                held.entry(node)
                    .or_default()
                    .extend(partitions.into_iter().map(with_start));
            }
        }
        let (run, cluster, prior) = (self.run.id(), &self.o.cluster, &self.run.facts.prior);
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
        Box::pin(self.run.perform(&Step::AwaitIsr)).await?;
        self.none_is_stopped_by_another(plan.steps()).await?;
        let mut created = self.brokers.described(None).await?;
        created.retain(|name, _| topics.iter().any(|(emptied, _)| *emptied == name));
        for planned in &plan.phases {
            // Clients may have written to the empty topics until their brokers stopped.
            for (name, topic) in created.iter().filter(|_| planned.phase == Phase::Swapping) {
                self.keep_topic(name, topic).await?;
            }
            for part in plan.parts(&planned.steps).collect::<Vec<_>>() {
                self.none_is_stopped_by_another(part).await?;
                self.run.window().guard_stops(part).await.map_err(|_| not_back())?;
                Box::pin(self.run.together(part)).await.map_err(|_| not_back())?;
            }
            if planned.phase == Phase::Starting {
                self.run.close_window();
            }
        }
        Ok(())
    }

    /// The second window starts every node that it stops, so it must not take over one that is down for another reason.
    async fn none_is_stopped_by_another(&self, steps: impl IntoIterator<Item = &Step>) -> Result<(), StepError> {
        for step in Vec::from_iter(steps) {
            let (Step::Stop { node } | Step::Start { node }) = step else {
                continue;
            };
            let undo = self.run.undo();
            // The journal knows nothing of a node that the run has never stopped.
            if undo.is_stopped_by_another(node).await?
                || matches!(step, Step::Stop { .. }) && !undo.look_once(node).await?.state.is_up()
            {
                return Err(not_back());
            }
        }
        Ok(())
    }
}
