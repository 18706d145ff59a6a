//! What a run does about companions that do not come up, or end by themselves.

use futures_util::future::join_all;

use super::{Halt, Run};
use crate::ids::NodeName;
use crate::machine::Operation;
use crate::plan::Step;

impl Run<'_> {
    /// Performs the planned start of a companion. Unless a restore depends on it, its failure is reported and the run goes on.
    pub(super) async fn start_companion(&self, step: &Step, name: &NodeName) -> Result<(), Halt> {
        if self.plan.stops(name) && !self.entries().has_stopped(name) {
            // It was down when its turn to stop came.
            return Ok(());
        }
        if self.results().window.is_none() {
            self.close_window();
        }
        self.intend(step).await?;
        let started = self.carry_out(step).await;
        // If its host does not answer, the undo keeps trying.
        if started != Err(Halt::Failed)
            || self.plan.starts_on_trial(name)
            || self.window().look_briefly(name).await.is_err()
        {
            return started;
        }
        self.results().named_down.insert(name.clone());
        if self.plan.operation != Operation::Start
            && let Some(failure) = self.withdrawn(step)
        {
            self.attend(format!("{failure}; `kbo restart {name}` tries again"));
        }
        Ok(())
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
            should_run && !self.results().named_down.contains(name) && !self.undo().state().left_alone.contains(name)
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
                Ok(now) if now.state.is_up() => continue,
                Ok(_) => self.attend(format!(
                    "{name} has ended during this run and is down: see `docker logs {container}`; `kbo start {name}` starts it"
                )),
                Err(error) => self.warn(format!("cannot tell whether {name} still runs: {error}")),
            }
            self.results().named_down.insert(name.clone());
        }
    }
}
