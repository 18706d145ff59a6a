//! Recovery: undoes the runs of dead processes.

use std::collections::BTreeMap;

use futures_util::future::BoxFuture;
use jiff::Timestamp;

use super::bad_journals::{Refusal, entries_of};
use crate::ids::{NodeName, RunId};
use crate::orchestrator::run::Run;
use crate::orchestrator::run::hurry::HURRIED_UNDO;
use crate::orchestrator::{Facts, LeftOnNode, Orchestrator, Prepared, RefusedJournal};
use crate::plan::{Plan, Prior, Step};
use crate::planted::{self, Planted};
use crate::ports::journal::Journal;
use crate::ports::monitor::MonitorEvent;
use crate::ports::node::{CleanRequest, NodeError};
use crate::ports::store::StoreError;
use crate::run::journal::Entry;
use crate::run::machine::{Event, Operation, Phase};
use crate::run::report::{Outcome, Report};

/// Result of a recovery.
#[derive(Debug, Default)]
pub struct Recovered {
    /// Reports of the runs that were undone, oldest first. A restart of brokers that was necessary for others is among
    /// them if something went wrong.
    pub runs: Vec<Report>,
    /// Runs that could not be undone by their journals, and what is known of them.
    pub refused: Vec<RefusedJournal>,
    /// Runs without a journal whose work folders were removed.
    pub swept: Vec<RunId>,
    /// Runs without a journal in this store that nodes had to undo.
    pub undone: Vec<LeftOnNode>,
    /// Nodes that could not be cleaned up, with the error.
    pub unswept: Vec<(NodeName, NodeError)>,
    /// The failure of the store that ended the recovery early. What the other fields tell has been done.
    pub cut_short: Option<StoreError>,
}

impl Recovered {
    /// The nodes may be asked twice. A later answer replaces a failure.
    pub(super) fn note_left(&mut self, left: impl IntoIterator<Item = LeftOnNode>) {
        for (node, left) in left {
            let is_outdated =
                |(other, told): &LeftOnNode| *other == node && told.run == left.run && told.error.is_some();
            self.undone.retain(|told| !is_outdated(told));
            self.undone.push((node, left));
        }
    }

    /// Whether the nodes could undo all runs without a journal.
    pub fn undone_all(&self) -> bool {
        self.undone.iter().all(|(_, undone)| undone.error.is_none())
    }

    /// Results that the operator should look at although the recovery succeeded.
    pub fn attention(&self) -> Vec<String> {
        let of_runs = self.runs.iter().flat_map(|report| report.attention.clone());
        let of_nodes = self.undone.iter().filter_map(|(node, undone)| {
            let left_down = undone.left_down.as_ref()?;
            Some(format!("{node}: {left_down}"))
        });
        let of_journals = self.refused.iter().map(ToString::to_string);
        of_runs.chain(of_nodes).chain(of_journals).collect()
    }

    /// The worst outcome among all runs, nodes and journals.
    pub fn outcome(&self) -> Outcome {
        let needs_person = self.runs.iter().any(|report| report.outcome == Outcome::NeedsPerson)
            || self.refused.iter().any(RefusedJournal::needs_person);
        let whole = self.undone_all() && self.unswept.is_empty() && self.cut_short.is_none();
        match (needs_person, whole) {
            (true, _) => Outcome::NeedsPerson,
            (false, true) if !self.attention().is_empty() => Outcome::Attention,
            (false, true) => Outcome::Done,
            (false, false) => Outcome::Failed,
        }
    }
}

impl Prepared {
    /// A run of a recovery, which has no preflight.
    pub(crate) fn of_dead_run(plan: Plan, prior: Prior, now: Timestamp) -> Self {
        let (findings, facts) = (vec![], Facts::of_dead_run(prior, now));
        Self { plan, findings, facts }
    }
}

/// For an unfinished run: its plan, the states that it had found, and the format of its journal.
fn begun(entries: &[Entry]) -> Option<(Plan, Prior, u32)> {
    let Some(Entry::Begin {
        plan, prior, format, ..
    }) = entries.first()
    else {
        return None;
    };
    let has_ended = matches!(entries.last(), Some(Entry::End { .. }));
    (!has_ended).then(|| (Plan::clone(plan), prior.clone(), *format))
}

impl Orchestrator {
    /// Undoes all runs of this cluster that died with an open journal, then removes leftovers. The caller must hold the
    /// lock, or the place beside it. In the second case the run that makes archives is alive, and everything that
    /// belongs to it is left alone.
    ///
    /// A journal that cannot be used is set aside, and what is left to do is reported. One of a later kbo stays open.
    ///
    /// # Errors
    /// Fails if the store does before there is anything to report. A later failure is [part of the result](Recovered::cut_short):
    /// once a journal is closed, only that result tells which nodes its run has left down.
    pub fn recover(&self) -> BoxFuture<'_, Result<Recovered, StoreError>> {
        Box::pin(async move {
            let mut recovered = Recovered::default();
            if let Err(error) = self.recover_into(&mut recovered).await {
                let has_news =
                    !(recovered.runs.is_empty() && recovered.undone.is_empty() && recovered.refused.is_empty());
                if !has_news || planted::is(Planted::RecoveryUnreported) {
                    return Err(error);
                }
                recovered.cut_short = Some(error);
            }
            Ok(recovered)
        })
    }

    async fn recover_into(&self, recovered: &mut Recovered) -> Result<(), StoreError> {
        let (mut sound, mut unsound) = (vec![], vec![]);
        // Replaced data of a run that cannot be undone yet may be the only good data of its cluster.
        // The folders of a live run hold what it is archiving.
        let mut kept = vec![];
        for journal in self.control.open_journals(&self.name).await? {
            if journal.is_alive() {
                kept.push(journal.run().clone());
                continue;
            }
            let entries = match entries_of(&*journal).await? {
                Ok(entries) => entries,
                Err(Refusal::LaterKbo(why)) => {
                    kept.push(journal.run().clone());
                    recovered
                        .refused
                        .push(RefusedJournal::of_a_later_kbo(journal.run(), why));
                    continue;
                }
                Err(Refusal::Unsound(why)) => {
                    unsound.push((journal, why));
                    continue;
                }
            };
            let Some(begun) = begun(&entries) else {
                // It died before its first entry was durable and has changed nothing, or it has ended but could not
                // close its journal.
                journal.close().await?;
                continue;
            };
            sound.push((journal, begun, entries));
        }
        let unsound_runs: Vec<RunId> = unsound.iter().map(|(journal, _)| journal.run().clone()).collect();
        // The nodes first undo what no journal can: an undo below takes over all other leases of this store's runs.
        if !unsound.is_empty() {
            self.settle_in_order(&unsound_runs, !kept.is_empty(), recovered).await?;
        }
        for (journal, begun, entries) in sound {
            let (report, end) = self.undo_dead(journal, begun, entries).await;
            if end == Phase::Stuck {
                kept.push(report.run.clone());
            }
            recovered.runs.push(report);
        }
        let is_in_use = self.settle_in_order(&unsound_runs, !kept.is_empty(), recovered).await?;
        // The work folder of a live run looks like an orphan on a node whose agent was killed.
        match is_in_use {
            true => self.monitor.event(MonitorEvent::Warning {
                message: "a run of another machine is using the cluster, so no work folders are removed".to_owned(),
                attention: false,
            }),
            false => (recovered.swept, recovered.unswept) = self.sweep(&kept).await,
        }
        if kept.is_empty() && !is_in_use {
            Box::pin(self.release_bases()).await;
        }
        if !planted::is(Planted::UnfinishedStay) {
            self.store.sweep().await?;
        }
        // Last, so that a recovery that is cut short finds these journals again and reports them.
        for (journal, why) in unsound {
            recovered.refused.push(self.set_aside(&*journal, why).await?);
        }
        Ok(())
    }

    /// Undoes a dead run as its journal tells it. Gives the phase in which that ended, too.
    async fn undo_dead(
        &self,
        journal: Box<dyn Journal>,
        (mut plan, prior, format): (Plan, Prior, u32),
        entries: Vec<Entry>,
    ) -> (Report, Phase) {
        self.monitor.event(MonitorEvent::Phase(Phase::Undoing));
        if format < 2 && plan.groups.is_empty() {
            plan.last_voters = plan.last_to_stop(&self.cluster, &prior);
        }
        let prepared = Prepared::of_dead_run(plan, prior, self.clock.now());
        let run = Run::new(self, prepared, journal, entries, None);
        if !run.undo().may_leave_removed().await {
            // All leases stay with their agents, which undo the whole stack.
            return (run.finish(Phase::Stuck).await, Phase::Stuck);
        }
        // First of all, for then no node undoes anything more by itself.
        run.undo().claim_for_undo().await;
        Box::pin(run.undo().note_unrecorded_swaps()).await;
        let swapped = run.entries().has_begun(|step| matches!(step, Step::Swap { .. }));
        run.undo().take_over(swapped).await;
        Box::pin(run.harm().judge_dead_restore()).await;
        let end = match run.unless_hurried(run.undo().execute(), HURRIED_UNDO).await {
            Event::UndoDone => Phase::RolledBack,
            _ => Phase::Stuck,
        };
        (run.finish(end).await, end)
    }

    /// Whether there is a journal of a dead run.
    ///
    /// # Errors
    /// Fails if the journals cannot be read.
    pub async fn needs_recovery(&self) -> Result<bool, StoreError> {
        let open = self.control.open_journals(&self.name).await?;
        Ok(open.iter().any(|journal| !journal.is_alive()) && !planted::is(Planted::DeadRunsForgotten))
    }

    /// Whether one of the unfinished runs is a restore.
    ///
    /// # Errors
    /// Fails if the journals cannot be read.
    pub async fn is_half_restored(&self) -> Result<bool, StoreError> {
        for journal in self.control.open_journals(&self.name).await? {
            // A journal that cannot be checked may be one.
            let is_restore = entries_of(&*journal).await?.map_or(true, |entries| {
                let begin = entries.first();
                matches!(begin, Some(Entry::Begin { plan, .. }) if plan.operation == Operation::Restore)
            });
            if is_restore {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Removes the work folders of all runs except those in `keep` from all nodes.
    async fn sweep(&self, keep: &[RunId]) -> (Vec<RunId>, Vec<(NodeName, NodeError)>) {
        if planted::is(Planted::NothingSwept) {
            return (vec![], vec![]);
        }
        let request = &CleanRequest::Orphans { keep: keep.to_vec() };
        let results = self.on_members(|_, transport| async move { transport.clean(request).await });
        let mut swept: Vec<RunId> = vec![];
        let mut unswept = vec![];
        for (name, result) in results.await {
            match result {
                Ok(report) => swept.extend(report.removed),
                // It has no work folders.
                Err(_) if self.cluster.companion(&name).is_some_and(|one| !one.has_data()) => {}
                Err(error) => unswept.push((name, error)),
            }
        }
        swept.sort();
        swept.dedup();
        (swept, unswept)
    }

    /// The nodes that a dead run has frozen and not thawed, with that run. Their engines call them running.
    pub async fn left_frozen(&self) -> BTreeMap<NodeName, RunId> {
        let looks = self.brief_facts().await.into_iter();
        looks
            .filter_map(|(name, facts)| Some((name, facts.ok()?.left_frozen()?.clone())))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ports::node::LeftUndone;

    fn left(node: &str, error: Option<&str>) -> LeftOnNode {
        let left = LeftUndone {
            run: "20261122T030000Z".parse().unwrap(),
            owner: None,
            error: error.map(str::to_owned),
            left_down: None,
            on_trial: false,
            with_controllers: false,
            is_stuck: false,
        };
        (node.parse().unwrap(), left)
    }

    #[test]
    fn the_reason_for_a_wait_does_not_replace_the_cause_of_a_failure() {
        for (before, after) in [(LeftUndone::ONLY_ASKED, "in use"), ("no space", "no space")] {
            let (_, mut left) = left("b1", Some(before));
            left.waits_because("in use");
            assert_eq!(left.error.as_deref(), Some(after));
        }
    }

    #[test]
    fn a_later_answer_of_a_node_replaces_its_failure_and_no_other() {
        let mut recovered = Recovered::default();
        recovered.note_left([left("b1", Some("on trial")), left("b2", Some("no space"))]);
        recovered.note_left([left("b1", None)]);
        assert_eq!(recovered.undone, [left("b2", Some("no space")), left("b1", None)]);
        assert!(!recovered.undone_all());
        recovered.note_left([left("b2", None)]);
        assert!(recovered.undone_all());
    }
}
