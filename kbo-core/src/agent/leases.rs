//! The leases that one agent holds on a node, and those that it takes over from other agents.
//!
//! Renaming a lease decides who has the pending undo. An agent renames its own lease before it undoes, and another agent's to
//! take it over; only one rename succeeds.
//!
//! A lease is a journal whose entries each hold the complete [`PendingUndo`]. An entry is durable before the step that it
//! describes. The holder keeps the file locked, which tells a live holder from a dead one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::lease_store::{LeaseName, LeaseStore, State};
use super::pending_undo::PendingUndo;
use crate::ids::RunId;
use crate::planted::{self, Planted};
use crate::ports::clock::Clock;
use crate::ports::node::{LeaseFacts, NodeError, Owner};

/// The duties of this agent.
pub struct Leases {
    pub(super) lease_store: Box<dyn LeaseStore>,
    clock: Arc<dyn Clock>,
    holder: String,
    owner: Option<Owner>,
    pub(super) held: BTreeMap<RunId, Held>,
    /// Runs whose leases this agent has left on the disk, and may take again.
    put_aside: BTreeSet<RunId>,
}

pub(super) struct Held {
    pub(super) pending: PendingUndo,
    /// Its file; `None` if the node has no place for it yet.
    slip: Option<LeaseName>,
}

/// Result of an attempt to take over the leases of other agents.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Taken {
    /// No other live process holds a lease on this node now.
    Done,
    /// An agent is still undoing this run's work. Try again.
    Busy,
    /// A live run of somebody else holds the node.
    ByAnother(Box<PendingUndo>),
}

/// Which of two centres' runs gets the node.
enum Precedence {
    Ours,
    Theirs,
    OursOnceTheyGiveWay,
}

/// The process on whose behalf leases are taken over.
#[derive(Debug, Clone, Default)]
pub struct Claimant {
    /// Its owner record. Runs of other centres are not taken over.
    pub owner: Option<Owner>,
    /// Runs whose leases belong to the claimant.
    pub runs: Vec<RunId>,
}

/// Extra time that the engine may need for a stop beyond the timeout.
pub(super) const STOP_MARGIN: Duration = Duration::from_secs(60);

/// Interval for checking whether another agent's stop has ended.
const LOOK: Duration = Duration::from_millis(100);

impl Leases {
    /// Creates an empty set. `holder` identifies this agent among all agents of the node, dead or alive.
    pub fn new(lease_store: Box<dyn LeaseStore>, holder: String, clock: Arc<dyn Clock>) -> Self {
        Self {
            lease_store,
            clock,
            holder,
            owner: None,
            held: BTreeMap::new(),
            put_aside: BTreeSet::new(),
        }
    }

    /// Sets the owner recorded in leases from now on.
    pub fn set_owner(&mut self, owner: Owner) {
        self.owner = Some(owner);
    }

    /// The current duties, oldest run first.
    pub fn pending_undos(&self) -> Vec<PendingUndo> {
        self.held.values().map(|held| held.pending.clone()).collect()
    }

    /// Changes a run's pending undo, taking the lease first if necessary. Durable on return.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn note(
        &mut self,
        run: &RunId,
        grace: Duration,
        change: impl FnOnce(&mut PendingUndo),
    ) -> Result<(), NodeError> {
        let mut pending = match self.held.get(run) {
            Some(held) => held.pending.clone(),
            None => PendingUndo {
                owner: self.owner.clone(),
                ..PendingUndo::new(run.clone(), grace)
            },
        };
        let before = pending.clone();
        change(&mut pending);
        match self.held.get(run).and_then(|held| held.slip.clone()) {
            None => {
                // While a machine is restored from nothing, there may be no place for a lease. Staging creates it, and
                // the next call uses it.
                let slip = self.slip(run, State::Held);
                let slip = self.lease_store.put(&slip, &pending)?.then_some(slip);
                self.held.insert(run.clone(), Held { pending, slip });
            }
            Some(slip) if pending != before => {
                self.lease_store.append(&slip, &pending)?;
                if let Some(held) = self.held.get_mut(run) {
                    held.pending = pending;
                }
            }
            Some(_) => {}
        }
        Ok(())
    }

    /// Changes all duties held.
    ///
    /// # Errors
    /// Fails if a file cannot be written.
    pub fn note_all(&mut self, change: impl Fn(&mut PendingUndo)) -> Result<(), NodeError> {
        for pending in self.pending_undos() {
            self.note(&pending.run, pending.grace, &change)?;
        }
        Ok(())
    }

    /// Takes over the leases of the claimant's runs, with their duties, from other agents of this node. Leases of other
    /// dead runs are left to [`Leases::adopt_dead`].
    ///
    /// # Errors
    /// Fails if a file cannot be read or written.
    pub async fn take(&mut self, claimant: &Claimant) -> Result<Taken, NodeError> {
        for found in self.others()? {
            if self.has_abandoned(&found) {
                continue;
            }
            let is_alive = self.lease_store.is_locked(&found);
            if claimant.runs.contains(&found.run) && !self.is_of_another_centre(claimant, &found) {
                if found.state == State::Undoing && is_alive {
                    return Ok(Taken::Busy);
                }
                // Its holder may have seized it since the listing.
                if !self.take_over(&found).await?
                    && self.lease_store.is_there(&LeaseName {
                        state: State::Undoing,
                        ..found
                    })
                {
                    return Ok(Taken::Busy);
                }
                continue;
            }
            if !is_alive {
                continue;
            }
            // The lease has been removed meanwhile.
            let Ok(Some(pending)) = self.lease_store.read(&found) else {
                continue;
            };
            let same = match (&claimant.owner, &pending.owner) {
                (Some(ours), Some(theirs)) => ours.is_of_the_same_centre(theirs),
                _ => false,
            };
            if !same {
                match self.precedence(&pending) {
                    Precedence::Ours => continue,
                    Precedence::Theirs => return Ok(Taken::ByAnother(Box::new(pending))),
                    Precedence::OursOnceTheyGiveWay => return Ok(Taken::Busy),
                }
            }
            // Another run of the same store does not conflict if it has not stopped this node, or has started it again.
            if pending.is_grave() {
                return Ok(Taken::Busy);
            }
        }
        Ok(Taken::Done)
    }

    /// Decides between this run and a live run of another centre with a lease on the node. If both claim the node at
    /// the same moment, each sees the other's lease after writing its own. The one that started first wins.
    fn precedence(&self, theirs: &PendingUndo) -> Precedence {
        if !theirs.claiming {
            return Precedence::Theirs;
        }
        let ours = || self.held.values().map(|held| &held.pending);
        if ours().any(|pending| !pending.claiming) {
            return Precedence::Ours;
        }
        let rank = |pending: &PendingUndo| {
            let owner = pending.owner.clone()?;
            Some((owner.since, owner.store, owner.host, owner.pid))
        };
        match ours().map(rank).min() {
            Some(ours) if ours < rank(theirs) => Precedence::OursOnceTheyGiveWay,
            _ => Precedence::Theirs,
        }
    }

    /// Whether a run belongs to another centre although it has the same id: two schedules may start in the same second.
    fn is_of_another_centre(&self, claimant: &Claimant, found: &LeaseName) -> bool {
        let pending = self.lease_store.read(found).ok().flatten();
        let theirs = pending.and_then(|pending| pending.owner);
        let owners = claimant.owner.as_ref().zip(theirs.as_ref());
        owners.is_some_and(|(ours, theirs)| ours.is_of_another_centre(theirs)) && !planted::is(Planted::RunsByName)
    }

    /// What dead agents have left to undo for runs that are not the claimant's.
    ///
    /// # Errors
    /// Fails if the folder cannot be read.
    pub(super) fn dead(&self, claimant: &Claimant) -> Result<Vec<(LeaseName, PendingUndo)>, NodeError> {
        let others = self.others()?.into_iter();
        let dead = others.filter(|found| !claimant.runs.contains(&found.run) && !self.lease_store.is_locked(found));
        let left = dead.filter_map(|found| Some((self.lease_store.read(&found).ok()??, found)));
        Ok(left
            .filter(|(pending, _)| pending.is_grave())
            .map(|(pending, found)| (found, pending))
            .collect())
    }

    /// Takes over these duties, and returns their runs.
    ///
    /// # Errors
    /// Fails if a file cannot be read or written.
    pub async fn adopt_dead(&mut self, claimant: &Claimant) -> Result<Vec<RunId>, NodeError> {
        let mut adopted = Vec::new();
        for (found, _) in self.dead(claimant)? {
            if self.adopt(&found).await? {
                adopted.push(found.run);
            }
        }
        Ok(adopted)
    }

    /// Takes over one of the [dead](Self::dead) duties, unless this agent has abandoned it or another one is faster.
    ///
    /// # Errors
    /// Fails if a file cannot be read or written.
    pub(super) async fn adopt(&mut self, found: &LeaseName) -> Result<bool, NodeError> {
        Ok(!self.has_abandoned(found) && self.take_over(found).await?)
    }

    /// Returns whether there was a pending undo to take over.
    async fn take_over(&mut self, found: &LeaseName) -> Result<bool, NodeError> {
        let mine = self.slip(&found.run, State::Claimed);
        if !self.lease_store.rename(found, &mine)? {
            return Ok(false);
        }
        tracing::info!(run = %found.run, from = %found.holder, "taking over the lease of another agent");
        // The previous holder may still be stopping the container, and an earlier start would be lost. The engine ends
        // the stop after its timeout.
        let begun = self.clock.monotonic();
        let pending = loop {
            let pending = self.lease_store.read(&mine)?;
            match pending {
                Some(pending)
                    if pending.stopping
                        && self.lease_store.is_locked(&mine)
                        && self.clock.monotonic() - begun < pending.stop_within + STOP_MARGIN =>
                {
                    self.clock.sleep(LOOK).await;
                }
                pending => break pending,
            }
        };
        let was_there = pending.is_some();
        if let Some(pending) = pending {
            let noted = self.note(&found.run, pending.grace, |ours| ours.inherit(pending));
            if let Err(error) = noted {
                // If the disk is full, the lease stays with its previous holder. Otherwise nobody would undo the run.
                let _ = self.lease_store.rename(&mine, found);
                return Err(error);
            }
        } else {
            tracing::warn!(run = %mine.run, "cannot read the lease; there is nothing to take over");
        }
        self.lease_store.remove(&mine)?;
        Ok(was_there)
    }

    /// Leases that other agents have on this node.
    ///
    /// # Errors
    /// Fails if the folder cannot be read.
    pub fn facts(&self) -> Result<Vec<LeaseFacts>, NodeError> {
        let mut facts = Vec::new();
        for found in self.others()? {
            let is_alive = self.lease_store.is_locked(&found);
            if let Ok(Some(pending)) = self.lease_store.read(&found) {
                facts.push(LeaseFacts {
                    run: found.run,
                    window_open: pending.is_grave(),
                    is_alive,
                    owner: pending.owner,
                });
            }
        }
        Ok(facts)
    }

    /// Leaves a run's lease on the disk for the next agent. This one goes on telling of it, and never takes it again: another try
    /// would hold up the run that it serves.
    pub fn abandon(&mut self, run: &RunId) {
        self.put_aside.remove(run);
        if let Some(Held { slip: Some(slip), .. }) = self.held.remove(run) {
            self.lease_store.leave(&slip);
        }
    }

    /// Leaves a run's lease on the disk like that of a dead agent. This one may take it again.
    pub(super) fn put_aside(&mut self, run: &RunId) {
        self.abandon(run);
        self.put_aside.insert(run.clone());
    }

    /// Whether this agent has [abandoned](Self::abandon) one of the [other](Self::others) leases.
    fn has_abandoned(&self, found: &LeaseName) -> bool {
        found.holder == self.holder && !self.put_aside.contains(&found.run)
    }

    /// Runs of other agents that are alive, or that left a container or data to restore. Their work folders are not orphans.
    /// Removes leases of dead agents that had nothing but a work folder.
    ///
    /// # Errors
    /// Fails if the folder cannot be read.
    pub fn runs_of_others(&mut self) -> Result<Vec<RunId>, NodeError> {
        let mut runs = Vec::new();
        for found in self.others()? {
            let pending = self.lease_store.read(&found);
            let may_be_grave = pending.map_or(true, |pending| pending.is_some_and(|pending| pending.is_grave()));
            if self.lease_store.is_locked(&found) || may_be_grave {
                runs.push(found.run);
            } else {
                let _ = self.lease_store.remove(&found);
            }
        }
        Ok(runs)
    }

    /// Whether this agent still holds the lease of a run.
    pub fn is_ours(&self, run: &RunId) -> bool {
        match self.held.get(run) {
            Some(Held { slip: Some(slip), .. }) => self.lease_store.is_there(slip),
            Some(_) => true,
            None => false,
        }
    }

    /// Whether another agent has seized the lease of a run, and is still at work under it.
    pub(super) fn is_seized_by_another(&self, run: &RunId) -> bool {
        let is_it =
            |found: &LeaseName| found.run == *run && found.state == State::Undoing && self.lease_store.is_locked(found);
        self.others().is_ok_and(|others| others.iter().any(is_it))
    }

    /// Whether the lease is on disk, where the next agent finds it.
    pub fn is_lasting(&self, run: &RunId) -> bool {
        self.held.get(run).is_some_and(|held| held.slip.is_some())
    }

    /// Whether another agent had begun to undo the run before this one took over.
    pub fn has_fired(&self, run: &RunId) -> bool {
        self.held.get(run).is_some_and(|held| held.pending.fired)
    }

    /// Claims a pending undo exclusively, so that nobody takes it over while it is carried out. Returns false if somebody
    /// already has.
    pub fn seize(&mut self, run: &RunId) -> bool {
        self.move_to(run, State::Undoing) || planted::is(Planted::TwoUndoers)
    }

    /// Allows others to take over a seized pending undo again.
    pub fn yield_back(&mut self, run: &RunId) -> bool {
        self.move_to(run, State::Held)
    }

    pub(super) fn move_to(&mut self, run: &RunId, state: State) -> bool {
        let to = self.slip(run, state);
        match self.held.get_mut(run) {
            Some(Held { slip: Some(slip), .. }) => {
                let moved = self.lease_store.rename(slip, &to).unwrap_or(false);
                if moved {
                    *slip = to;
                }
                moved
            }
            Some(_) => true,
            None => false,
        }
    }

    /// Releases the lease of a run.
    pub fn drop_run(&mut self, run: &RunId) {
        self.put_aside.remove(run);
        if let Some(Held { slip: Some(slip), .. }) = self.held.remove(run) {
            if let Err(error) = self.lease_store.remove(&slip) {
                tracing::warn!(%run, %error, "cannot remove the lease");
            }
            self.lease_store.leave(&slip);
        }
        self.lease_store.tidy();
    }

    /// Releases all leases.
    pub fn drop_all(&mut self) {
        for pending in self.pending_undos() {
            self.drop_run(&pending.run);
        }
    }

    fn slip(&self, run: &RunId, state: State) -> LeaseName {
        LeaseName {
            run: run.clone(),
            holder: self.holder.clone(),
            state,
        }
    }

    /// The leases that this agent does not hold, also those that it has [abandoned](Self::abandon).
    fn others(&self) -> Result<Vec<LeaseName>, NodeError> {
        let is_held = |slip: &LeaseName| slip.holder == self.holder && self.held.contains_key(&slip.run);
        let mut slips = self.lease_store.list()?;
        slips.retain(|slip| !is_held(slip) && slip.state != State::Undone);
        Ok(slips)
    }
}
