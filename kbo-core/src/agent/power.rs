//! Stopping and starting the node's container, with a record in the lease of what the run has stopped and how it left
//! it.
//!
//! An agent records a stop before it requests it. If the agent dies between the two, whoever takes over its lease waits for the whole
//! stop timeout, for a stop that was never requested. Only a pod shows that, and cuts the wait short.

use super::host::Host;
use super::leases::STOP_MARGIN;
use super::pending_undo::PendingUndo;
use super::session::Agent;
use crate::planted::{self, Planted};
use crate::ports::node::{ContainerNow, ContainerState, NodeError, StartOutcome, StopOutcome, StopRequest};
use crate::run::stopped_by::is_started_since;

impl<H: Host> Agent<H> {
    /// [`NodeContainer::stop`](crate::ports::node::NodeContainer::stop).
    ///
    /// # Errors
    /// Fails if the lease is lost or the node reports an error.
    pub async fn stop(&mut self, request: &StopRequest) -> Result<StopOutcome, NodeError> {
        if request.may_lack_quorum {
            self.node.expect_stop();
        }
        self.own(Some(&request.run)).await?;
        let Some(lease) = &request.lease else {
            // A stop that is meant to last overrides the restart that a vanished run would have required.
            self.leases.note_all(|pending| pending.start = false)?;
            return self.stop_for_good(request).await;
        };
        let before = self.node.look().await?;
        let is_up = before.state.is_up();
        let was_to_start = self
            .leases
            .pending_undos()
            .iter()
            .any(|pending| pending.run == request.run && pending.start);
        let noted = |pending: &mut PendingUndo| {
            pending.start |= is_up && !planted::is(Planted::StopTakesNoLease);
            if is_up {
                pending.left = Some(before);
            }
            pending.stopping = is_up;
            pending.stop_within = request.timeout;
            pending.grace = lease.grace;
            pending.turn = lease.turn;
        };
        self.bind(&request.run, lease.grace, noted).await?;
        // Look up the controllers while they still run, and during the stop, so that it does not prolong the window.
        let (outcome, controllers) = tokio::join!(self.node.stop(request), async {
            let all = self.node.controllers().await;
            self.node.reachable(&all).await
        });
        let left = match outcome {
            Ok(StopOutcome::Stopped) => self.left().await,
            _ => None,
        };
        self.leases.note(&request.run, lease.grace, |pending| {
            pending.stopping = false;
            // The container had just ended, by itself or stopped by somebody else. kbo starts only what it has stopped.
            pending.start &= was_to_start || outcome != Ok(StopOutcome::AlreadyStopped);
            if left.is_some() {
                pending.left = left;
            }
            // A repeated stop may find some of them down already. After the swap it may find some that only run for the restore.
            if !was_to_start || pending.swapped.is_empty() {
                pending.wait_for.extend(controllers);
            }
            pending.wait_for.sort();
            pending.wait_for.dedup();
        })?;
        outcome
    }

    /// The container after a stop or a start. If it is gone already, that is not how kbo has left it.
    async fn left(&self) -> Option<ContainerNow> {
        let now = self.node.look().await.ok();
        now.filter(|now| now.state != ContainerState::Missing)
    }

    /// A stop after which the agent starts nothing. The run may still be undone, so its lease tells that the stop is under way.
    async fn stop_for_good(&mut self, request: &StopRequest) -> Result<StopOutcome, NodeError> {
        let before = self.glance().await;
        self.note_if_possible(|pending| {
            (pending.stopping, pending.stop_within) = (true, request.timeout);
            pending.left.clone_from(&before);
        });
        let outcome = self.node.stop(request).await;
        self.note_if_possible(|pending| pending.stopping = false);
        outcome
    }

    /// Waits for a stop that came with a lease of a dead agent. The engine completes it all the same. Until then the container
    /// looks as if it needed no start.
    pub(super) async fn await_inherited_stop(&mut self) {
        let Some(pending) = self.leases.pending_undos().into_iter().find(|pending| pending.stopping) else {
            return;
        };
        let requested_by = self.clock.monotonic() + STOP_MARGIN;
        let until = requested_by + pending.stop_within;
        let is_over = |now: ContainerNow| {
            !now.state.is_up() || pending.left.as_ref().is_some_and(|left| is_started_since(left, &now))
        };
        while !self.glance().await.is_some_and(is_over) && self.clock.monotonic() < until {
            if self.clock.monotonic() > requested_by && !self.node.may_be_stopping().await {
                break;
            }
            self.clock.sleep(self.times.undo.poll).await;
        }
        self.note_if_possible(|pending| pending.stopping = false);
    }

    /// For notes about a stop without which the run can go on, if the disk is full.
    fn note_if_possible(&mut self, change: impl Fn(&mut PendingUndo)) {
        if let Err(error) = self.leases.note_all(change) {
            tracing::warn!(%error, "cannot record whether the container is being stopped");
        }
    }

    /// [`NodeContainer::start`](crate::ports::node::NodeContainer::start).
    ///
    /// # Errors
    /// Fails if the lease is lost or the node reports an error.
    pub async fn start(&mut self) -> Result<StartOutcome, NodeError> {
        self.own(None).await?;
        self.refuse_data_of_the_dead()?;
        let outcome = self.node.start().await?;
        let left = self.left().await;
        let is_undoing = self.standing.claim.as_ref().is_some_and(|claim| claim.undoing);
        // If the container stops after this, somebody else has stopped it, and that is not undone. Swapped data may
        // still be reverted: if the client vanishes now, the container has to run again on the previous data.
        self.leases.note_all(|pending| {
            pending.turn.on_trial &= !is_undoing;
            pending.taken_back = false;
            pending.turn.note_backup();
            pending.start &= !pending.swapped.is_empty() || pending.turn.on_trial;
            if left.is_some() {
                pending.left.clone_from(&left);
            }
        })?;
        Ok(outcome)
    }
}
