//! What a run does about companions that do not come up, or end by themselves.

use futures_util::future::join_all;

use super::run::{Halt, Run, wrong};
use crate::ids::NodeName;
use crate::inventory::Companion;
use crate::plan::Step;
use crate::ports::node::{Cause, ContainerNow, ContainerState};
use crate::run::job::has_completed;
use crate::run::machine::Operation;
use crate::run::stopped_by::{is_started_since, last_known};

impl Run<'_> {
    /// Performs the planned start of a companion. Unless it runs on restored data, its failure is reported and the run goes on.
    pub(super) async fn start_companion(&self, step: &Step, name: &NodeName) -> Result<(), Halt> {
        if self.plan.stops(name) && !self.entries().has_stopped(name) {
            // It was down when its turn to stop came.
            return Ok(());
        }
        if self.results().window.is_none() {
            self.close_window();
        }
        Box::pin(self.harm().note_ends()).await;
        self.intend(step).await?;
        let started = self.carry_out(step).await;
        // If its host does not answer, the undo keeps trying.
        if started != Err(Halt::Failed)
            || self.runs_on_restored(name)
            || self.window().look_briefly(name).await.is_err()
        {
            return started;
        }
        self.results().named_down.insert(name.clone());
        if self.plan.operation != Operation::Start
            && let Some(failure) = self.withdrawn(step)
        {
            let text = format!("{failure}; `kbo restart {name}` tries again");
            self.results().failed_starts.push(text.clone());
            self.attend(text);
        }
        Ok(())
    }

    /// For a restore that fails while it starts. The undo stops and starts all once more, ends the window, and reports how that went.
    pub(super) fn forget_starts(&self) {
        let results = &mut *self.results();
        results.window = None;
        results.named_down.clear();
        results.attention.retain(|text| !results.failed_starts.contains(text));
    }

    /// Before the point of no return: fails unless each companion is seen to run on its restored data since it was ready.
    pub(super) async fn confirm_companions(&self) -> Result<(), Halt> {
        for companion in self.o.cluster.companions() {
            let name = &companion.name;
            if !self.runs_on_restored(name) {
                continue;
            }
            let (window, within) = (self.window(), self.o.settings.lease_grace);
            let error = match self.o.persistently(within, || window.look_briefly(name)).await {
                Ok(now) if !self.has_ended(companion, &now) => continue,
                Ok(_) => wrong(
                    format!("{name} has ended on its restored data since it was ready"),
                    format!("see `docker logs {}`", companion.container),
                ),
                Err(error) => error.into(),
            };
            return Err(self.fail("keep the new data", Some(name), &error));
        }
        Ok(())
    }

    fn runs_on_restored(&self, name: &NodeName) -> bool {
        self.plan.starts_on_trial(name) && !self.plan.is_unswapped_companion(name) && !self.is_undoing()
    }

    /// Whether the process that this run has started is gone, even if a restart policy has started another.
    fn has_ended(&self, companion: &Companion, now: &ContainerNow) -> bool {
        let started = last_known(&self.entries().all(), companion.into());
        now.state != ContainerState::Running || started.is_some_and(|started| is_started_since(&started, now))
    }

    /// A start of all that is down goes on without companions that are out of reach, but it is no plain success.
    pub(super) fn name_companions_unreached(&self) {
        let (plan, prior) = (&self.plan, &self.facts.prior);
        let is_whole = prior
            .iter()
            .all(|(name, state)| *state != ContainerState::Stopped || plan.starts(name));
        if !is_whole {
            return;
        }
        for (name, facts) in &self.facts.companions {
            let container = facts.as_ref().and_then(|facts| facts.container.as_ref());
            if container.is_err_and(|error| error.cause != Some(Cause::NoContainer)) {
                self.attend(format!(
                    "{name} was not reached and may be down; run `kbo start {name}` once it answers"
                ));
            }
        }
    }

    /// Names each companion once that should be running and is down. An application may exit while Kafka or its database is away.
    pub(super) async fn name_companions_down(&self) {
        let plan = &self.plan;
        let disturbs = |step: &Step| matches!(step, Step::Stop { .. } | Step::Start { .. } | Step::Fence);
        if !self.entries().has_begun(disturbs) {
            return;
        }
        let is_due = |name: &NodeName| {
            let should_run = match self.is_undoing() {
                true => self.facts.was_up(name) && plan.operation != Operation::Stop,
                false => plan.starts(name) || self.facts.was_up(name) && !plan.stops(name),
            };
            should_run && !self.results().named_down.contains(name) && !self.absences().left_alone.contains(name)
        };
        let due: Vec<_> = self
            .o
            .cluster
            .companions()
            .iter()
            .filter(|one| is_due(&one.name))
            .collect();
        let window = self.window();
        let looks = join_all(due.iter().map(|one| window.look_briefly(&one.name))).await;
        for (companion, look) in due.into_iter().zip(looks) {
            let (name, container) = (&companion.name, &companion.container);
            match look {
                Ok(now) if now.state.is_up() => {
                    let restarts = now.state == ContainerState::Restarting && plan.starts(name);
                    if !(restarts || self.runs_on_restored(name) && self.has_ended(companion, &now)) {
                        continue;
                    }
                    self.attend(format!("{name} has ended since it was ready, and restarts: see `docker logs {container}`"));
                }
                // Nothing was away for it. It may be a job that is done.
                Ok(_) if plan.operation == Operation::InstantBackup && !plan.companions.contains(name) => {
                    self.warn(format!("{name} has ended during this run"));
                }
                // One that ran on while Kafka was away may have given up, whatever its exit code.
                Ok(_) if plan.starts(name) && has_completed(companion, self.o.log_dirs_now(name).await.ok().as_ref()) => {
                    self.warn(format!(
                        "{name} has ended without an error, as a job does, and stays down, also in later runs; `docker start {container}` runs it again"
                    ));
                }
                Ok(_) => self.attend(format!(
                    "{name} has ended during this run and is down: see `docker logs {container}`; `kbo start {name}` starts it"
                )),
                Err(error) => self.warn(format!("cannot tell whether {name} still runs: {error}")),
            }
            self.results().named_down.insert(name.clone());
        }
    }
}
