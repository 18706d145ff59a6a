//! Keeps up a companion that its agent has started on its own.
//!
//! An agent sees nothing of the rest of the stack, and many applications exit if Kafka or their database is not up yet. So it starts
//! the container again until it has been ready for a while. It holds the lease meanwhile: whoever takes that over ends this.
//!
//! An exit with 0 can be an operator's stop, or a program that has given up waiting for Kafka. So a companion that exits with 0 in
//! its first 80 s, before it has passed a test of its readiness, is started once more, even if an operator has stopped it.

use std::time::Duration;

use super::host::Host;
use super::leases::Leases;
use super::pending_undo::PendingUndo;
use super::undo::{UndoLimits, UndoOutcome};
use crate::ports::clock::Clock;
use crate::ports::node::{ContainerNow, ContainerState, FactsRequest, Probe, ProbeRequest, StartedAlone};
use crate::run::job::has_completed;
use crate::run::stopped_by::{Exit, is_started_since};

/// The watch over one container.
pub(super) struct Keeper<'a> {
    pub(super) node: &'a dyn Host,
    pub(super) pending: &'a PendingUndo,
    pub(super) clock: &'a dyn Clock,
    pub(super) limits: &'a UndoLimits,
    /// Whether a client waits for the result, which shortens the watch.
    pub(super) is_awaited: bool,
}

impl Keeper<'_> {
    /// Continues a pending undo that has started a companion. Any other outcome is returned as it is.
    pub(super) async fn keep_up(&self, leases: &mut Leases, outcome: UndoOutcome) -> UndoOutcome {
        let mut alone = match outcome {
            UndoOutcome::Out {
                started: Some(alone), ..
            } if self.node.companion().is_some() => alone,
            other => return other,
        };
        let (clock, limits, run) = (self.clock, self.limits, &self.pending.run);
        // Kafka's Java clients give up after a minute.
        let (steady, within) = match self.is_awaited {
            true => (limits.settle / 2, limits.ready / 5),
            false => (limits.settle * 4, limits.ready),
        };
        let until = clock.monotonic() + within;
        let (mut since, mut ready_for) = (None, Duration::ZERO);
        // A job must not run over and over. It gets one more start, late enough for Kafka to be back.
        let (last_try, mut has_had_last_try) = (clock.monotonic() + steady, false);
        let mut has_passed_its_test = false;
        self.record(leases, &alone);
        let left_down = loop {
            clock.sleep(limits.poll * 4).await;
            let (now, is_late) = (self.node.look().await, clock.monotonic() > until);
            if !leases.is_ours(run) {
                return UndoOutcome::BySomebodyElse;
            }
            // An exit without an error looks like a stop. But many programs end so after they have waited for Kafka in vain.
            let has_been_well = !ready_for.is_zero() && (has_passed_its_test || has_had_last_try);
            match now {
                Ok(now) if now.state.is_up() => {
                    let probe = self.node.probe(&ProbeRequest::default()).await;
                    has_passed_its_test |= probe == Ok(Probe::Ready);
                    // A restart policy may have been quicker than this loop.
                    let is_ready =
                        !is_started_since(&alone.container, &now) && matches!(probe, Ok(Probe::Ready | Probe::Running));
                    since = is_ready.then(|| since.unwrap_or_else(|| clock.monotonic()));
                    ready_for = since.map_or(Duration::ZERO, |since| clock.monotonic().saturating_sub(since));
                    (alone.container, alone.ready) = (now, is_ready && ready_for >= steady);
                }
                Ok(now) if self.is_stopped_by_another(&alone.container, &now, has_been_well).await => {
                    // By this a recovery tells it from a failed start.
                    alone.ready = true;
                    break Some("was stopped by something other than kbo");
                }
                Ok(_) if (has_had_last_try || clock.monotonic() < last_try) && self.has_completed().await => {
                    if has_had_last_try || is_late {
                        break Some("has ended without an error, as a job does");
                    }
                }
                Ok(_) if is_late => break Some("exits whenever it is started"),
                Ok(_) if !ready_for.is_zero() && clock.monotonic() < last_try && self.exit().await == Exit::Quiet => {}
                Ok(_) if !leases.seize(run) => return UndoOutcome::BySomebodyElse,
                Ok(_) => {
                    has_had_last_try = clock.monotonic() >= last_try;
                    let started = self.node.start().await;
                    tracing::warn!(%run, ?started, "the container has exited, and is started again");
                    alone.container = self.node.look().await.unwrap_or(alone.container);
                    (since, ready_for) = (None, Duration::ZERO);
                    self.record(leases, &alone);
                }
                Err(error) => tracing::warn!(%run, %error, "cannot inspect the container"),
            }
            if alone.ready || is_late {
                break None;
            }
        };
        if !leases.seize(run) {
            return UndoOutcome::BySomebodyElse;
        }
        if self.pending.agreed {
            self.record(leases, &alone);
        }
        let container = self.node.container_name();
        UndoOutcome::Out {
            left_down: left_down.map(|what| format!("the container {container} {what}; it stays down")),
            started: Some(alone),
        }
    }

    /// Tells whoever takes the lease over who has started the container, and lets them take it.
    fn record(&self, leases: &mut Leases, alone: &StartedAlone) {
        let run = &self.pending.run;
        let noted = leases.note(run, self.pending.grace, |pending| {
            pending.fired |= !pending.agreed;
            pending.left = Some(alone.container.clone());
            pending.alone = Some(alone.clone());
        });
        if let Err(error) = noted {
            tracing::warn!(%run, %error, "cannot record the container that was started here");
        }
        leases.yield_back(run);
    }

    async fn has_completed(&self) -> bool {
        let facts = self.node.facts(&FactsRequest { datasets: vec![] }).await.ok();
        self.node
            .companion()
            .is_some_and(|one| has_completed(one, facts.as_ref()))
    }

    async fn exit(&self) -> Exit {
        let facts = self.node.facts(&FactsRequest { datasets: vec![] }).await;
        Exit::of(facts.as_ref().ok())
    }

    /// For a container that is down.
    async fn is_stopped_by_another(&self, before: &ContainerNow, now: &ContainerNow, has_been_well: bool) -> bool {
        let both = before.incarnation.as_ref().zip(now.incarnation.as_ref());
        if now.state == ContainerState::Missing || both.is_some_and(|(before, now)| before.container != now.container) {
            return true;
        }
        match self.exit().await {
            Exit::Signal => true,
            Exit::Error => false,
            Exit::Quiet => has_been_well,
        }
    }
}
