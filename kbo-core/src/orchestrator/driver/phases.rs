//! Executes the phases of a run. Steps run in order or side by side, and each is journalled before and after.

use std::sync::atomic::Ordering;

use futures_util::future::{BoxFuture, join_all};
use futures_util::{StreamExt, stream};

use crate::ids::NodeName;
use crate::orchestrator::run::{Halt, Run, StepError};
use crate::plan::{Manner, PlannedPhase, Section, Step};
use crate::planted::{self, Planted};
use crate::ports::monitor::MonitorEvent;
use crate::run::journal::{Entry, StepOutcome};
use crate::run::machine::{Event, Operation, Phase};
use crate::run::report::chain;

impl Run<'_> {
    /// Performs a phase as the runbook has it.
    pub(super) async fn phase(&self, phase: Phase) -> Event {
        let Some(section) = Section::of(self.plan.operation, phase) else {
            return Event::PhaseDone;
        };
        let steps = self.plan.phase(phase).map_or(&[][..], |planned| &planned.steps);
        let performed = async {
            self.checks(section.before, steps).await?;
            if let Some(planned) = self.plan.phase(phase) {
                self.steps(planned, section).await?;
            }
            self.checks(section.after, steps).await
        };
        let Err(halt) = performed.await else {
            return Event::PhaseDone;
        };
        match self.checks(section.on_failure, steps).await.err().unwrap_or(halt) {
            Halt::Interrupted => Event::Interrupted,
            Halt::Failed => Event::StepFailed,
        }
    }

    async fn steps(&self, planned: &PlannedPhase, section: &Section) -> Result<(), Halt> {
        let manner = section.manner;
        match manner {
            Manner::Watched => self.watched(self.side_by_side(planned, manner)).await,
            Manner::Unpinning => self.side_by_side(&self.backup().still_pinned(), manner).await,
            _ if planned.is_parallel() => self.side_by_side(planned, manner).await,
            _ => self.one_by_one(planned, section).await,
        }
    }

    /// Runs the steps in the plan's order, one at a time except within a group.
    async fn one_by_one(&self, planned: &PlannedPhase, section: &Section) -> Result<(), Halt> {
        let mut may_have_producers = planned.phase == Phase::Stopping;
        for part in self.plan.parts(&planned.steps).collect::<Vec<_>>() {
            if may_have_producers && self.plan.companion_of(&part[0]).is_none() {
                Box::pin(self.harm().await_silence()).await?;
                may_have_producers = false;
            }
            self.unless_interrupted(planned.phase)?;
            if part.iter().any(|step| self.stops_controller(step)) {
                self.checks(section.guards, part).await?;
            }
            for step in part {
                if let Step::Start { node } = step {
                    Box::pin(self.harm().clear_start(node)).await?;
                }
            }
            match self.plan.companion_started_by(&part[0]) {
                Some(name) => Box::pin(self.start_companion(&part[0], name)).await?,
                None => self.together(part).await?,
            }
            if part == [Step::AwaitIsr] {
                self.checks(section.turns, part).await?;
            }
        }
        self.unless_interrupted(planned.phase)
    }

    /// Performs steps that start at the same moment. All intents are in the journal before the first action.
    pub(crate) async fn together(&self, steps: &[Step]) -> Result<(), Halt> {
        for (number, step) in steps.iter().enumerate() {
            if let Err(halt) = self.intend(step).await {
                // None of these steps has begun.
                steps[..number]
                    .iter()
                    .for_each(|step| self.entries().withdraw_intent(step));
                return Err(halt);
            }
        }
        let ended = join_all(steps.iter().map(|step| self.carry_out(step))).await;
        worst(ended)
    }

    /// Works on several nodes at the same time, up to a limit. Each node's own steps run in order.
    async fn side_by_side(&self, planned: &PlannedPhase, manner: Manner) -> Result<(), Halt> {
        let mut by_node: Vec<(Option<&NodeName>, Vec<&Step>)> = vec![];
        for step in &planned.steps {
            match by_node.iter_mut().find(|(node, _)| *node == step.node()) {
                Some((_, steps)) => steps.push(step),
                None => by_node.push((step.node(), vec![step])),
            }
        }
        let sequences = by_node.into_iter().map(|(_, steps)| async move {
            for step in steps {
                self.unless_interrupted(planned.phase)?;
                if self.failed.load(Ordering::Relaxed) {
                    return Ok(());
                }
                match (manner, step) {
                    // The archives count only once they are committed.
                    (Manner::Watched, Step::Clean { .. }) if self.harm().has_wiped() => {}
                    (Manner::Watched, Step::Clean { .. }) => self.backup().unpin_archived(step).await,
                    (Manner::Sweeping | Manner::Unpinning, _) => {
                        self.sweep_step(&self.replaced().as_it_turned_out(step)).await;
                    }
                    _ => self
                        .step(step)
                        .await
                        .inspect_err(|_| self.failed.store(true, Ordering::Relaxed))?,
                }
            }
            Ok(())
        });
        let limit = self.o.settings.parallel_nodes.max(1);
        let sequences: Vec<_> = sequences.collect();
        worst(stream::iter(sequences).buffer_unordered(limit).collect().await)
    }

    /// An interruption does not undo a committed backup, nor a restored cluster that serves clients again: anything
    /// written since would be lost.
    fn unless_interrupted(&self, phase: Phase) -> Result<(), Halt> {
        let is_past_return = match phase {
            Phase::Cleaning => true,
            Phase::Committing | Phase::Starting => self.backup().state().committed,
            Phase::Settling => {
                self.is_restore() || self.plan.operation == Operation::Create || self.backup().state().committed
            }
            _ => false,
        };
        if self.o.cancel.urgency() >= self.interruption() && !is_past_return {
            self.results().interrupted = true;
            return Err(Halt::Interrupted);
        }
        Ok(())
    }

    /// A cleaning step at the end of a run. It is tried twice. If it still fails, a warning is enough, since the next
    /// run cleans up.
    pub(crate) async fn sweep_step(&self, step: &Step) {
        let mark = self.results().failures.len();
        if self.step(step).await.is_ok() || self.step(step).await.is_ok() {
            self.results().failures.truncate(mark);
            return;
        }
        let failures = self.results().failures.split_off(mark);
        if let Some(failure) = failures.last() {
            self.warn(failure.to_string());
        }
    }

    /// Performs one step: records the intent, acts, records the result.
    pub(crate) async fn step(&self, step: &Step) -> Result<(), Halt> {
        self.intend(step).await?;
        self.carry_out(step).await
    }

    /// The same for a step whose action the caller has.
    pub(crate) async fn step_by(
        &self,
        step: &Step,
        action: BoxFuture<'_, Result<StepOutcome, StepError>>,
    ) -> Result<(), Halt> {
        self.intend(step).await?;
        self.record(step, action).await
    }

    /// Whether the step must not run if the journal cannot be written. Cleaning is repeatable, so it is better to do it
    /// without a record, for example when the store is full. The same goes for an undo, see `journal`.
    fn needs_record(&self, step: &Step) -> bool {
        !matches!(step, Step::Clean { .. }) && !self.entries().is_kept()
    }

    pub(crate) async fn intend(&self, step: &Step) -> Result<(), Halt> {
        if planted::is(Planted::NoIntents) {
            return Ok(());
        }
        let intent = Entry::Intent {
            at: self.o.clock.now(),
            step: step.clone(),
            container: self.window().found_by(step).await,
        };
        if let Err(error) = self.journal(intent).await {
            if self.needs_record(step) {
                self.entries().withdraw_intent(step);
                return Err(self.fail(&step.to_string(), step.node(), &error.into()));
            }
            tracing::warn!("the journal cannot be written: {}", chain(&error));
        }
        if matches!(step, Step::Stop { .. }) && self.plan.companion_of(step).is_none() {
            let now = (self.o.clock.now(), self.o.clock.monotonic());
            self.results().first_stop.get_or_insert(now);
        }
        Ok(())
    }

    pub(crate) async fn carry_out(&self, step: &Step) -> Result<(), Halt> {
        self.record(step, Box::pin(self.perform(step))).await
    }

    async fn record(
        &self,
        step: &Step,
        action: impl Future<Output = Result<StepOutcome, StepError>>,
    ) -> Result<(), Halt> {
        let text = step.to_string();
        let from = self.o.clock.monotonic();
        let needs_record = self.needs_record(step);
        self.o.monitor.event(MonitorEvent::StepStarted { step: step.clone() });
        let result = match action.await {
            Err(error) => Err(Box::pin(self.window().removal_behind(step, &error))
                .await
                .unwrap_or(error)),
            done => done,
        };
        let seconds = self.o.elapsed(from).as_secs_f64();
        self.o.monitor.event(MonitorEvent::StepFinished {
            step: step.clone(),
            seconds,
            error: result.as_ref().err().map(ToString::to_string),
        });
        let at = self.o.clock.now();
        match result {
            Ok(outcome) => {
                let done = self
                    .journal(Entry::Done {
                        at,
                        step: step.clone(),
                        outcome,
                        container: self.window().left_by(step).await,
                    })
                    .await;
                if let Some(error) = self.window().was_stopped_before(step, outcome) {
                    return Err(self.fail(&text, step.node(), &error));
                }
                match done {
                    // The backup is committed, even if the journal cannot record it.
                    Err(error) if matches!(step, Step::Commit) => {
                        self.warn(format!("the journal cannot be written: {}", chain(&error)));
                        Ok(())
                    }
                    Err(error) if needs_record => Err(self.fail(&text, step.node(), &error.into())),
                    Err(_) | Ok(()) => Ok(()),
                }
            }
            Err(error) => {
                // The step's own error matters more than a journal that cannot be written.
                let entry = Entry::Failed {
                    at,
                    step: step.clone(),
                    error: chain(&error),
                };
                self.journal_or_log(entry).await;
                let interrupted = error.is_interruption() && self.o.cancel.is_asked();
                if interrupted {
                    self.results().interrupted = true;
                    return Err(Halt::Interrupted);
                }
                // The step was cut short because another node failed. That is not a failure of this one.
                if !(error.is_interruption() && self.failed.load(Ordering::Relaxed)) {
                    self.fail(&text, step.node(), &error);
                }
                Err(Halt::Failed)
            }
        }
    }
}

/// A failure takes precedence over the interruptions that it caused on other nodes.
fn worst(results: Vec<Result<(), Halt>>) -> Result<(), Halt> {
    if results.contains(&Err(Halt::Failed)) {
        return Err(Halt::Failed);
    }
    results.into_iter().collect()
}
