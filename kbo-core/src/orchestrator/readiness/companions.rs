//! Waits for a companion that has been started.

use std::time::Duration;

use super::exits::exited;
use super::{Wait, is_for_now};
use crate::inventory::{Companion, Readiness};
use crate::orchestrator::run::{Run, StepError, wrong};
use crate::planted::{self, Planted};
use crate::ports::monitor::Waiting;
use crate::ports::node::{ContainerNow, ContainerState, NodeError, Probe, ProbeRequest};
use crate::run::cancel::Urgency;
use crate::run::job::has_completed;
use crate::run::stopped_by::{Exit, is_started_since};

/// How long a companion has to stay running if nothing else shows that it is ready.
const STEADY: Duration = Duration::from_secs(2);
/// The same on restored data: those that they have replaced are removed afterwards.
const STEADY_ON_RESTORED: Duration = Duration::from_secs(5);

/// The pauses before a companion that has exited with an error is started again, in seconds. What it needs may be running without being
/// ready, if that has no health check.
const PAUSES: [u64; 3] = [2, 4, 8];

/// A restart policy gets this long, and as many attempts as kbo makes. An engine's first pauses are fractions of a second.
const POLICY_TRIES: Duration = Duration::from_secs(30);

/// The time for one that was unhealthy before the run. A restart may cure it, but the others should not wait long for that.
const UNHEALTHY: Duration = Duration::from_secs(30);

/// What a wait has seen of the container.
#[derive(Default)]
struct Sighting {
    /// The container, and the time since which it has been like this.
    last: Option<(ContainerNow, Duration)>,
    /// Starts since the first, by kbo or by a restart policy.
    restarts: usize,
    /// Those by kbo.
    retries: usize,
}

impl Sighting {
    /// Returns for how long the container has been in its state.
    fn note(&mut self, now: &ContainerNow, at: Duration) -> Duration {
        if let Some((last, _)) = self.last.take_if(|(last, _)| last != now) {
            self.restarts += usize::from(is_started_since(&last, now));
        }
        at.saturating_sub(self.last.get_or_insert_with(|| (now.clone(), at)).1)
    }
}

impl Run<'_> {
    pub(crate) async fn await_companion(&self, companion: &Companion) -> Result<(), StepError> {
        if planted::is(Planted::CompanionUnawaited) {
            return Ok(());
        }
        let (o, name) = (self.o, &companion.name);
        let has_brokers = self.up().iter().any(|node| node.role.is_broker());
        if self.is_restore() && !has_brokers && self.plan.is_unswapped_companion(name) {
            self.warn(format!("{name} is started but not waited for: no broker runs"));
            return Ok(());
        }
        let mut wait = Wait::new(o, |why| Waiting::Companion {
            node: name.clone(),
            why: why.to_string(),
        });
        wait.limit = companion.ready_timeout.unwrap_or(wait.limit);
        let steady = match self.is_undoing() || self.plan.is_unswapped_companion(name) {
            true => STEADY,
            false => STEADY_ON_RESTORED,
        };
        let is_brief =
            self.plan.unhealthy.contains(name) && (self.is_undoing() || self.plan.is_unswapped_companion(name));
        if is_brief {
            wait.limit = wait.limit.min(UNHEALTHY);
        }
        let (steady, mut seen) = (steady.min(wait.limit / 2), Sighting::default());
        let mut has_failed = false;
        // After a second Ctrl-C an undo starts all without waiting.
        while !self.is_undoing() || o.cancel.urgency() < Urgency::Hurry {
            let why = match self.why_unready(companion, &mut seen, steady, wait.lasted()).await {
                Ok(None) => break,
                Ok(Some(why)) => why,
                Err(error) if is_for_now(error.kind) => error.to_string(),
                Err(error) if std::mem::replace(&mut has_failed, true) => return Err(error.into()),
                Err(error) => error.to_string(),
            };
            wait.pause(why.clone().into()).await.map_err(|error| match error {
                StepError::Other(text) if is_brief => wrong(
                    format!("{text}; it was unhealthy before the run too"),
                    format!("see `docker logs {}`", companion.container),
                ),
                StepError::Other(text) => wrong(
                    text,
                    format!(
                        "see `docker logs {}`; in kbo.toml, ready_timeout_seconds gives it longer and ready_port another test; without kbo.toml, the label kbo.companion=false leaves it out",
                        companion.container
                    ),
                ),
                other => other,
            })?;
        }
        Ok(())
    }

    /// Looks once, and starts the container again if that is due. Fails if it has exited for good.
    async fn why_unready(
        &self,
        companion: &Companion,
        seen: &mut Sighting,
        steady: Duration,
        waited: Duration,
    ) -> Result<Option<String>, NodeError> {
        let transport = self.o.transport(&companion.name)?;
        let now = self.window().look(&companion.name).await?;
        let lasted = seen.note(&now, self.o.clock.monotonic());
        if matches!(now.state, ContainerState::Running | ContainerState::Paused) {
            // A database listens before it has recovered its data, and may still fail at that.
            let may_fail = matches!(companion.ready, Readiness::Port(_)) && steady > STEADY && lasted < STEADY;
            let probe = transport.probe(&ProbeRequest::default()).await?;
            if probe == Probe::Running {
                self.harm().state().unprobed.insert(companion.name.clone());
            }
            return Ok(match probe {
                Probe::Ready if !may_fail => None,
                Probe::Ready | Probe::Running | Probe::HasWorked(_) => {
                    (lasted < steady).then(|| "it has only just started".to_owned())
                }
                Probe::NotYet(why) | Probe::Unhealthy(why) => Some(why),
            });
        }
        let pause = PAUSES.get(seen.retries).copied().map(Duration::from_secs);
        let is_due = match now.state {
            ContainerState::Restarting => seen.restarts >= PAUSES.len() && waited > POLICY_TRIES,
            _ => pause.is_none_or(|pause| lasted >= pause),
        };
        if is_due {
            let facts = self.o.log_dirs_now(&companion.name).await.ok();
            if has_completed(companion, facts.as_ref()) {
                // The end of the run names it.
                return Ok(None);
            }
            if now.state != ContainerState::Stopped || pause.is_none() || Exit::of(facts.as_ref()) != Exit::Error {
                return Err(exited(companion.into(), facts));
            }
            tracing::warn!("{} has exited, and is started again", companion.name);
            seen.retries += 1;
            transport.start().await?;
        }
        Ok(Some("its container has exited".to_owned()))
    }
}
