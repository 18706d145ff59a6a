//! Executes a plan, from the first phase to the last, according to the state machine.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};

use super::outcome::{refused, report, unstarted};
use crate::backups::rotation::Rotation;
use crate::ids::{NodeName, RunId};
use crate::inventory::Member;
use crate::orchestrator::run::Run;
use crate::orchestrator::run::hurry::{HURRIED_END, HURRIED_STEP, HURRIED_UNDO};
use crate::orchestrator::{Orchestrator, Prepared};
use crate::plan::Plan;
use crate::planted::{self, Planted};
use crate::ports::journal::Journal;
use crate::ports::monitor::MonitorEvent;
use crate::ports::node::CleanRequest;
use crate::ports::store::{BackupWriter, StoreError, StoreLock};
use crate::ports::stream::StreamError;
use crate::preflight::refuses;
use crate::run::cancel::Urgency;
use crate::run::journal::Entry;
use crate::run::machine::{Event, Operation, Phase, next_in};
use crate::run::report::{Cited, Failure, Outcome, PhaseTime, Report, chain};
use crate::run::stopped_by::is_not_back;

impl Orchestrator {
    /// Does what the plan says, under the lock of the cluster's runs. It is shared once the run only makes archives.
    ///
    /// Never returns before the cluster is whole again, or the report says what is not.
    pub fn execute<'a>(&'a self, prepared: Prepared, lock: &'a dyn StoreLock) -> BoxFuture<'a, Report> {
        self.execute_under(prepared, Some(lock), self)
    }

    /// The same. Without `lock`, the caller holds it and does not share it. `freezing` makes the instant backup that the plan may
    /// ask for.
    pub fn execute_under<'a>(
        &'a self,
        mut prepared: Prepared,
        lock: Option<&'a dyn StoreLock>,
        freezing: &'a Self,
    ) -> BoxFuture<'a, Report> {
        Box::pin(async move {
            if refuses(&prepared.findings) {
                return refused(prepared);
            }
            if let Some(refusal) = Box::pin(self.lacks_room_to_save(&prepared.plan)).await {
                prepared.findings.insert(0, refusal);
                return refused(prepared);
            }
            Box::pin(self.await_rest(&mut prepared)).await;
            prepared.plan.unhealthy = Box::pin(self.unhealthy(&prepared)).await;
            if self.cancel.is_asked() {
                return unstarted(prepared, Outcome::Interrupted, INTERRUPTED, None);
            }
            let moved = self.moved(&prepared).await;
            if !moved.is_empty() {
                prepared.findings.extend(moved);
                return refused(prepared);
            }
            let asked = self.clock.monotonic();
            if prepared.plan.saves_ahead()
                && let Err(backup) = Box::pin(self.save_ahead(&mut prepared, freezing)).await
            {
                return unsaved(prepared, *backup);
            }
            let (journal, writer) = match self.begin(&mut prepared.plan).await {
                Ok(begun) => begun,
                Err(error) => return unbegun(prepared, &error),
            };
            // An interrupted run stops nothing, and needs no baseline.
            prepared.plan.baseline = tokio::select! {
                biased;
                baseline = Box::pin(self.baseline(&prepared)) => baseline,
                () = self.cancel.reached(Urgency::Gentle) => None,
            };
            if self.elapsed(asked) > LONG_WAIT {
                // Somebody else's lock was waited for. The containers may have changed meanwhile.
                let moved = self.moved(&prepared).await;
                if !moved.is_empty() {
                    give_up(&*journal, writer.as_deref()).await;
                    prepared.findings.extend(moved);
                    return refused(prepared);
                }
            }
            let mut run = Run::new(self, prepared, journal, vec![], writer);
            run.lock = lock;
            run.drive().await
        })
    }

    /// Creates the run's journal and the folder of its backup. If the store cannot be written, this fails before
    /// anything is stopped. Runs and backups are named after the second in which they begin; if that name is taken, the
    /// next second is used.
    pub(crate) async fn begin(
        &self,
        plan: &mut Plan,
    ) -> Result<(Box<dyn Journal>, Option<Arc<dyn BackupWriter>>), StoreError> {
        for _ in 0..SECONDS_TRIED {
            let writer: Option<Arc<dyn BackupWriter>> = match &plan.backup {
                Some((id, kind)) if plan.operation.makes_backup() => match self.store.begin(id, *kind).await {
                    Ok(writer) => Some(writer.into()),
                    Err(StoreError::Taken(_)) => {
                        plan.a_second_later();
                        continue;
                    }
                    Err(error) => return Err(error),
                },
                _ => None,
            };
            let error = match self.control.begin_journal(&self.name, &plan.run).await {
                Ok(journal) => return Ok((journal, writer)),
                Err(error) => error,
            };
            if let Some(writer) = writer {
                writer.abandon().await?;
            }
            match error {
                StoreError::Taken(_) => plan.a_second_later(),
                error => return Err(error),
            }
        }
        Err(StoreError::Taken(plan.run.to_string()))
    }
}

const INTERRUPTED: &str = "interrupted before anything was touched";

/// After a longer wait for the store, the containers are looked at again.
const LONG_WAIT: Duration = Duration::from_secs(60);

/// The report of a run whose journal or backup could not be begun.
fn unbegun(prepared: Prepared, error: &StoreError) -> Report {
    let (outcome, verdict) = match error {
        StoreError::RepositoryLocked { .. } => (Outcome::Locked, "the repository is locked; nothing was touched"),
        StoreError::Stream(StreamError::Interrupted) => {
            return unstarted(prepared, Outcome::Interrupted, INTERRUPTED, None);
        }
        _ => (Outcome::Failed, "the store cannot be written; nothing was touched"),
    };
    let failure = Failure::new("begin the journal and the backup", None, chain(error), None);
    unstarted(prepared, outcome, verdict, Some(failure))
}

/// The report of a run that has not begun, because of the backup that had to come first.
fn unsaved(mut prepared: Prepared, backup: Report) -> Report {
    let outcome = if backup.outcome.is_done() {
        Outcome::Failed
    } else {
        backup.outcome
    };
    let way_out = match backup.id {
        None => {
            "; after a `kbo backup --cold`, or if you know that the start is harmless, --trust-restart does without that backup"
        }
        Some(_) => "",
    };
    let framed = |verdict: &str| format!("not begun, because kbo backs the records up first: {verdict}{way_out}");
    prepared.findings.splice(..0, backup.findings);
    Report {
        failures: backup.failures,
        not_back: backup.not_back,
        cited: backup.cited.map(|cited| Cited {
            verdict: framed(&cited.verdict),
            ..cited
        }),
        ..unstarted(prepared, outcome, &framed(&backup.verdict), None)
    }
}

/// Ends a journal and a backup to which nothing was written. What stays is removed by the next sweep.
async fn give_up(journal: &dyn Journal, writer: Option<&dyn BackupWriter>) {
    if let Some(writer) = writer
        && let Err(error) = writer.abandon().await
    {
        tracing::warn!("cannot remove the unfinished backup: {}", chain(&error));
    }
    if let Err(error) = journal.close().await {
        tracing::warn!("the journal of the run stays open: {}", chain(&error));
    }
}

/// How many consecutive seconds to try for an unused id. No operator starts that many runs at once.
const SECONDS_TRIED: u32 = 60;

impl Run<'_> {
    /// Drives the run through all its phases.
    pub(crate) async fn drive(self) -> Report {
        let operation = self.plan.operation;
        let plan = Box::new(self.plan.clone());
        self.o.monitor.event(MonitorEvent::Begun(plan));
        let mut phase = self.advance(operation, Phase::Idle, Event::Begin);
        let mut event = self.unless_hurried(self.claim_nodes(), HURRIED_STEP).await;
        loop {
            phase = self.advance(operation, phase, event);
            event = match phase {
                Phase::Done | Phase::RolledBack | Phase::Refused | Phase::Stuck => break,
                Phase::Undoing => {
                    self.timed(phase, self.unless_hurried(self.undo().execute(), HURRIED_UNDO))
                        .await
                }
                _ => {
                    self.timed(phase, self.unless_hurried(self.phase(phase), HURRIED_STEP))
                        .await
                }
            };
        }
        // If some nodes do not know that restored data are kept, the operator has to act.
        if phase == Phase::Done && !self.replaced().is_known_to_all().await {
            phase = Phase::Stuck;
        }
        if phase == Phase::Done {
            self.name_those_left_down();
        }
        self.finish(phase).await
    }

    /// Only `stop` and `remove` are asked to leave nodes down. If another plan does, success is not all there is to say.
    fn name_those_left_down(&self) {
        let plan = &self.plan;
        if matches!(plan.operation, Operation::Stop | Operation::Remove) {
            return;
        }
        for name in self.o.cluster.members().map(Member::name) {
            if self.entries().has_stopped(name) && !plan.starts(name) {
                self.attend(format!("{name} was stopped and stays down until `kbo start`"));
            }
        }
    }

    /// Writes the first journal entry, claims the nodes and removes leftovers of earlier runs.
    async fn claim_nodes(&self) -> Event {
        let (plan, facts) = (&self.plan, &self.facts);
        let begin = Entry::begin(
            self.o.clock.now(),
            &self.o.kbo_version,
            plan.clone(),
            facts.prior.clone(),
        );
        if let Err(error) = self.journal(begin).await {
            self.fail("begin the journal", None, &error.into());
            return Event::StepFailed;
        }
        if self.claim().await.is_err() {
            return Event::StepFailed;
        }
        self.sweep_leftovers().await;
        Event::PhaseDone
    }

    fn advance(&self, operation: Operation, phase: Phase, event: Event) -> Phase {
        match next_in(self.plan.course(), operation, phase, event) {
            Ok(phase) => phase,
            Err(illegal) => {
                // This is a bug in kbo. An undo harms nobody, and if that fails too, the operator is called.
                tracing::error!("{illegal}");
                self.add_failure("the state machine", None, illegal.to_string(), None);
                if phase == Phase::Undoing {
                    Phase::Stuck
                } else {
                    Phase::Undoing
                }
            }
        }
    }

    async fn timed(&self, phase: Phase, work: impl Future<Output = Event>) -> Event {
        self.o.monitor.event(MonitorEvent::Phase(phase));
        let from = self.o.clock.monotonic();
        let event = work.await;
        let seconds = self.o.elapsed(from).as_secs_f64();
        self.results().phases.push(PhaseTime { phase, seconds });
        if phase == Phase::Starting && event == Event::PhaseDone && self.results().window.is_none() {
            self.close_window();
        }
        event
    }

    /// Removes what the plan has found of dead runs.
    async fn sweep_leftovers(&self) {
        let leftovers = &self.plan.leftovers;
        if !leftovers.unfinished {
            return;
        }
        // The work folders of an unfinished run may hold the only good data of its cluster.
        let keep: Vec<RunId> = match self.o.control.open_journals(&self.o.name).await {
            Ok(open) => {
                let open = open.iter().map(|journal| journal.run().clone());
                open.chain([self.plan.run.clone()]).collect()
            }
            Err(error) => {
                self.warn(format!(
                    "leftovers of earlier runs stay because the journals cannot be read: {}",
                    chain(&error)
                ));
                return;
            }
        };
        for name in leftovers.swept_nodes() {
            let Ok(transport) = self.o.transport(name) else {
                continue;
            };
            if let Err(error) = transport.clean(&CleanRequest::Orphans { keep: keep.clone() }).await {
                self.warn(format!("{name}: cannot remove work folders of earlier runs: {error}"));
            }
        }
        if planted::is(Planted::UnfinishedStay) {
            return;
        }
        if let Err(error) = self.o.store.sweep().await {
            self.warn(format!("cannot remove unfinished backups: {}", chain(&error)));
        }
    }

    /// Releases the leases, closes the journal and makes the report. After a second Ctrl-C only what takes no time is
    /// done.
    pub(crate) async fn finish(self, phase: Phase) -> Report {
        let hurried = async {
            self.o.cancel.reached(Urgency::Hurry).await;
            self.o.clock.expire(HURRIED_END).await;
        };
        let rotation = tokio::select! {
            biased;
            rotation = self.end(phase) => rotation,
            () = hurried => {
                // If the last journal entry is missing, the next run would undo a completed one.
                if phase != Phase::Stuck {
                    self.o.within(HURRIED_STEP, self.close_journal(phase)).await;
                }
                self.warn("the end of the run was cut short because kbo was interrupted twice; the nodes release their leases themselves".to_owned());
                None
            }
        };
        self.o.monitor.event(MonitorEvent::Ended);
        let not_back = self.not_back();
        self.results().not_back = not_back;
        let kept = self.entries().is_kept();
        let (plan, findings, facts) = (self.plan, self.findings, self.facts);
        Report {
            rotation,
            ..report(Prepared { plan, findings, facts }, &self.states, kept, phase)
        }
    }

    /// The nodes that the run has stopped and has not seen ready since, and those that it has last seen down. The journal
    /// does not know of a stop by a node's own agent.
    fn not_back(&self) -> Vec<NodeName> {
        let is_lost =
            |name: &NodeName| self.facts.was_up(name) && self.seen().get(name).is_some_and(|now| !now.state.is_up());
        let nodes = self.o.cluster.members();
        nodes
            .filter(|node| is_not_back(&self.entries().all(), *node) || is_lost(node.name()))
            .filter(|_| !planted::is(Planted::DownUnnamed))
            .map(|node| node.name().clone())
            .collect()
    }

    async fn close_journal(&self, phase: Phase) {
        if planted::is(Planted::JournalLeftOpen) {
            return;
        }
        let end = Entry::End {
            at: self.o.clock.now(),
            phase,
        };
        self.journal_or_log(end).await;
        if let Err(error) = self.journal.close().await {
            self.warn(format!("the journal cannot be closed: {}", chain(&error)));
        }
    }

    async fn end(&self, phase: Phase) -> Option<Rotation> {
        if phase == Phase::Stuck {
            Box::pin(self.undo().tell_of_lost_controllers()).await;
        }
        Box::pin(self.name_companions_down()).await;
        self.backup().abandon_unfinished().await;
        Box::pin(self.harm().stand_down(phase)).await;
        Box::pin(self.harm().tell_wipe()).await;
        self.replaced().discard_or_keep(phase).await;
        if phase != Phase::Stuck {
            Box::pin(self.restore().release_bases()).await;
        }
        self.restore().forget_unproven(phase).await;
        self.warn_of_space_on_nodes(phase).await;
        if phase == Phase::Stuck {
            // Keep the journal open for `kbo recover`, and keep the leases. Nodes that this run could not start again
            // undo their part once this process is gone.
        } else {
            let released = self.o.nodes.iter().map(|(name, transport)| async move {
                if let Err(error) = transport.release().await {
                    tracing::warn!("{name}: {error}");
                }
            });
            join_all(released).await;
            self.close_journal(phase).await;
        }
        Box::pin(self.restore().note_restored_data()).await;
        self.backup().note_cluster_id().await;
        self.restore().note_proof().await;
        let rotation = self.backup().rotate(phase).await;
        self.warn_of_space_in_the_store().await;
        if phase == Phase::RolledBack {
            self.backup().rest_after_failure().await;
        }
        rotation
    }
}
