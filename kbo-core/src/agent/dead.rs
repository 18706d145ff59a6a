//! What dead runs have left on a node. The next run that claims the node undoes it, or only reports it.

use super::companion::Keeper;
use super::host::Host;
use super::pending_undo::PendingUndo;
use super::session::Agent;
use super::undo::{self, Occasion, UndoOutcome};
use crate::inventory::Dataset;
use crate::planted::{self, Planted};
use crate::ports::node::{LeftUndone, NodeError, NodeErrorKind};
use crate::ports::owner::holder;

impl<H: Host> Agent<H> {
    /// What dead runs have left here to be undone.
    ///
    /// # Errors
    /// Fails if the leases cannot be read.
    pub(super) async fn tell_dead(&self) -> Result<Vec<LeftUndone>, NodeError> {
        let dead = self.leases.dead(&self.claimant(None))?;
        if dead.is_empty() {
            return Ok(vec![]);
        }
        // If the engine does not answer, the container may be running.
        let now = self.glance().await;
        let is_up = now.as_ref().is_none_or(|now| now.state.is_up());
        let remedy = if now.is_some() {
            "stop it by hand"
        } else {
            "bring its engine back"
        };
        let told = dead.into_iter().map(|(_, pending)| {
            let mut failure = self.given_up.get(&pending.run).cloned();
            let has_logs = pending.has_data_to_return() && pending.swapped.contains(&Dataset::Data);
            let is_stuck = is_up && has_logs && self.node.companion().is_none() && failure.is_some();
            if is_stuck && let Some(why) = &mut failure {
                *why += &format!(
                    "; Kafka may still run on the data of that run: {remedy}, or switch the node off and remove it from kbo.toml; then run \
                     `kbo recover` again"
                );
            }
            LeftUndone {
                is_stuck,
                on_trial: is_up && !pending.swapped.is_empty() && !pending.agreed && failure.is_none(),
                with_controllers: undo::awaits_controllers(&self.node, &pending) && failure.is_none(),
                run: pending.run,
                owner: pending.owner,
                error: failure.or_else(|| Some(LeftUndone::ONLY_ASKED.to_owned())),
                left_down: None,
            }
        });
        Ok(told.collect())
    }

    /// Whether a dead run has to be undone together with the controllers.
    ///
    /// # Errors
    /// Fails if the leases cannot be read.
    pub(super) fn has_dead_restore(&self) -> Result<bool, NodeError> {
        let dead = self.leases.dead(&self.claimant(None))?;
        Ok(dead
            .iter()
            .any(|(_, pending)| undo::awaits_controllers(&self.node, pending)))
    }

    /// Keeps runs off the data of a dead restore whose swap back has failed. The other nodes may have their old data by now, and
    /// a later try would discard what Kafka has written here meanwhile.
    ///
    /// # Errors
    /// Fails if there are such data, or if the leases cannot be read.
    pub(super) fn refuse_data_of_the_dead(&self) -> Result<(), NodeError> {
        for (slip, pending) in self.leases.dead(&self.claimant(None))? {
            let (run, failure) = (&pending.run, self.given_up.get(&pending.run));
            // A full disk may have kept the try out of the lease.
            if !pending.has_data_to_return() || !pending.taken_back && failure.is_none() {
                continue;
            }
            let text = format!(
                "the node still has the data of an unfinished restore ({}): {}",
                holder(run, pending.owner.as_ref()),
                failure.map_or("its undo has not ended", String::as_str)
            );
            let folder = self.leases.lease_store.folder_of(&slip);
            let here = folder.map_or_else(String::new, |folder| format!(" (here in {folder})"));
            let hint = format!(
                "remove the cause and run `kbo recover`. If that is impossible, delete the files `lease-{run}-*` on all nodes{here}, and \
                 restore a backup before anything starts Kafka"
            );
            return Err(NodeError::new(NodeErrorKind::State, text).hint(hint));
        }
        Ok(())
    }

    /// Stops and swaps back what is on trial for dead runs. The rest of their undo stays in their leases.
    ///
    /// # Errors
    /// Fails if the leases cannot be read. Other failures are [told](Self::tell_dead).
    pub(super) async fn return_data_of_the_dead(&mut self) -> Result<(), NodeError> {
        for (slip, pending) in self.leases.dead(&self.claimant(None))? {
            if !pending.is_on_trial() || planted::is(Planted::DeadAreLeft) {
                continue;
            }
            let adopted = match self.leases.adopt(&slip).await {
                Ok(true) => self
                    .leases
                    .pending_undos()
                    .into_iter()
                    .find(|held| held.run == pending.run),
                Ok(false) => None,
                Err(error) => {
                    let why = format!("cannot take over its lease: {error}");
                    self.given_up.insert(pending.run, why);
                    None
                }
            };
            let Some(mut pending) = adopted else { continue };
            self.await_inherited_stop().await;
            match undo::return_data(
                &self.node,
                &mut self.leases,
                &mut pending,
                &self.times.undo,
                &*self.clock,
            )
            .await
            {
                Ok(()) => {
                    // Only the client knows whether all nodes have got this far, so no heir of this agent may start Kafka.
                    if let Err(error) = self.leases.note(&pending.run, pending.grace, PendingUndo::lose_voters) {
                        tracing::warn!(run = %pending.run, %error, "cannot record that the node waits for a client");
                    }
                    self.leases.put_aside(&pending.run);
                    self.given_up.remove(&pending.run);
                }
                Err(UndoOutcome::Failed(why)) => {
                    self.leases.abandon(&pending.run);
                    self.given_up.insert(pending.run, why);
                }
                Err(_) => self.leases.abandon(&pending.run),
            }
        }
        Ok(())
    }

    /// Undoes what dead runs have left here.
    ///
    /// # Errors
    /// Fails if a lease cannot be read or written. A run that cannot be undone is part of the result.
    pub(super) async fn undo_dead(&mut self) -> Result<Vec<LeftUndone>, NodeError> {
        if planted::is(Planted::DeadAreLeft) {
            return Ok(vec![]);
        }
        let adopted = self.leases.adopt_dead(&self.claimant(None)).await?;
        self.await_inherited_stop().await;
        // A recovery that asks again must not take silence for success. A run has been told once.
        let is_for_a_run = self.standing.claim.as_ref().is_some_and(|claim| claim.run.is_some());
        let mut undone = if is_for_a_run { vec![] } else { self.tell_dead().await? };
        for pending in self
            .leases
            .pending_undos()
            .into_iter()
            .filter(|pending| adopted.contains(&pending.run))
        {
            tracing::warn!(run = %pending.run, ?pending, "undoing a dead run");
            let (occasion, limits) = (Occasion::Claim, &self.times.undo);
            let carried = undo::carry_out(&self.node, &mut self.leases, &pending, occasion, limits, &*self.clock).await;
            let keeper = Keeper {
                node: &self.node,
                pending: &pending,
                clock: &*self.clock,
                limits: &self.times.undo,
                is_awaited: true,
            };
            let (error, left_down) = match keeper.keep_up(&mut self.leases, carried).await {
                UndoOutcome::Out { left_down, .. } => {
                    self.leases.drop_run(&pending.run);
                    (None, left_down)
                }
                // Whoever asks has no journal of that run, and could never end it.
                UndoOutcome::Withheld => {
                    self.leases.drop_run(&pending.run);
                    let text = "it stays down, because its start may wipe its data; `kbo start` saves them first";
                    (None, Some(text.to_owned()))
                }
                UndoOutcome::BySomebodyElse => {
                    self.leases.abandon(&pending.run);
                    continue;
                }
                UndoOutcome::Failed(why) => {
                    self.leases.abandon(&pending.run);
                    self.given_up.insert(pending.run.clone(), why.clone());
                    (Some(why), None)
                }
            };
            undone.push(LeftUndone {
                run: pending.run,
                owner: pending.owner,
                error,
                left_down,
                on_trial: false,
                with_controllers: false,
                is_stuck: false,
            });
        }
        Ok(undone)
    }
}
