//! Carries out the plan's safeguard. Every start of a run and of its undo passes [`Harm::clear_start`].
//!
//! A run that starts only some nodes in doubt is preceded by an instant backup. A cold backup of the whole cluster takes its place only if
//! an instant one is impossible, no copy on the nodes would be safe, and the plan allows it. Either lacks what is written between it and
//! the stop.

use std::time::Duration;

use super::Harm;
use crate::ids::{BackupId, NodeName};
use crate::orchestrator::run::{Halt, StepError, wrong};
use crate::plan::Step;
use crate::planted::{self, Planted};
use crate::ports::container::Precaution;
use crate::ports::monitor::MonitorEvent;
use crate::ports::node::LogDirLock;
use crate::ports::store::Pin;
use crate::run::cancel::Urgency;
use crate::run::hazard::Suspicion;
use crate::run::journal::{Entry, StepOutcome};
use crate::run::machine::Phase;
use crate::run::report::chain;

/// How long start scripts are waited for, before a snapshot is left to the next run.
const SCRIPTS: Duration = Duration::from_secs(45);

impl Harm<'_> {
    /// The backup with the records from before the run's starts. One of the window is named after its run.
    pub(crate) fn saved_in(&self) -> Option<BackupId> {
        let is_committed = self.plan.safeguard.saves_in_window() && self.entries.has_finished(&Step::Commit);
        let own = is_committed.then(|| BackupId::at(self.run.id().time()));
        own.or_else(|| self.plan.safeguard.backup.clone())
    }

    pub(crate) async fn save(&self) -> Result<(), Halt> {
        Box::pin(self.run.backup().save_at_rest(BackupId::at(self.run.id().time()))).await
    }

    /// Before an undo: if it has to start a node whose records are not saved yet, completes the stops and saves them. A failure
    /// leaves that node down.
    pub(crate) async fn save_late(&self) {
        if !self.run.must_save() || self.o.cancel.urgency() >= Urgency::Hurry {
            return;
        }
        // The run may have died between its commit and the line about that.
        if self.o.store.manifest(&BackupId::at(self.run.id().time())).await.is_ok() {
            let committed = std::future::ready(Ok(StepOutcome::Done));
            let _ = self.run.step_by(&Step::Commit, Box::pin(committed)).await;
            return;
        }
        let names = Vec::from_iter(self.o.cluster.start_order().iter().map(|node| &node.name));
        let looks = self.run.undo().look_at(names.clone()).await;
        let is_waiting =
            |name: &NodeName| !looks.is_up(name) && self.entries.has_begun(|step| *step == Step::stop(name));
        if !self.plan.safeguard.exposed.iter().any(is_waiting) || names.iter().any(|name| looks.of(name).is_none()) {
            return;
        }
        let is_left = |step: &&Step| matches!(step, Step::Stop { node } if looks.is_up(node));
        let stops = Vec::from_iter(self.plan.steps().filter(is_left).cloned());
        for part in Vec::from_iter(self.plan.parts(&stops)) {
            if self.run.window().guard_stops(part).await.is_err() || self.run.together(part).await.is_err() {
                return;
            }
        }
        let _ = self.save().await;
        self.o.monitor.event(MonitorEvent::Phase(Phase::Undoing));
    }

    /// Takes the snapshot that a node needs before its start. Fails if the start would risk the only copy of its records.
    pub(crate) async fn clear_start(&self, name: &NodeName) -> Result<(), Halt> {
        self.take_precaution(name).await?;
        let read = Box::pin(self.read_new_container(name)).await;
        read.map_err(|error| self.run.fail(&Step::start(name).to_string(), Some(name), &error))
    }

    async fn take_precaution(&self, name: &NodeName) -> Result<(), Halt> {
        let precaution = self.plan.safeguard.precaution(name);
        let is_replaced = self.plan.replaces_log_dirs() && (!self.run.is_undoing() || self.entries.is_kept());
        let snapshot = Step::snapshot_of_data(name);
        if precaution.is_none() || is_replaced || planted::is(Planted::StartUnguarded) {
            return Ok(());
        }
        let is_safe = if precaution == Some(Precaution::Backup) {
            !self.run.must_save()
        } else {
            self.has_snapshot(name)
        };
        if is_safe || self.run.undo().look_at([name]).await.is_up(name) {
            return Ok(());
        }
        // The snapshot of a node that has crashed is a copy of all its records.
        if Box::pin(self.are_snapshots_needless()).await {
            return Ok(());
        }
        if precaution != Some(Precaution::Backup) {
            if Box::pin(self.run.step(&snapshot)).await.is_ok() {
                return Ok(());
            }
            let is_doubted = precaution == Some(Precaution::Snapshot) && !self.o.settings.trusts_restarts;
            if !is_doubted || self.saved_in().is_some() {
                self.run
                    .withdrawn(&snapshot)
                    .into_iter()
                    .for_each(|failure| self.run.warn(failure.to_string()));
                return Ok(());
            }
        }
        let text = "it stays down, because its start may wipe records that could not be saved".to_owned();
        let hint = "once the cause is gone, `kbo start` saves them and starts it; with --trust-restart, a start or a restore does without saving them";
        Err(self
            .run
            .fail(&Step::start(name).to_string(), Some(name), &wrong(text, hint)))
    }

    /// Whether the node has a snapshot that is newer than its last stop.
    pub(super) fn has_snapshot(&self, name: &NodeName) -> bool {
        let last = self.entries.all().iter().rev().find_map(|entry| match entry {
            Entry::Done { step, .. } if step.node() == Some(name) => match step {
                Step::Snapshot { .. } => Some(true),
                Step::Stop { .. } | Step::Clean { .. } => Some(false),
                _ => None,
            },
            _ => None,
        });
        last == Some(true)
    }

    /// Before a snapshot goes, its node looks for a wipe. The start scripts have done their work once Kafka has locked a log dir.
    pub(crate) async fn await_scripts(&self, name: &NodeName) -> Result<(), StepError> {
        let is_archived = |step: &Step| matches!(step, Step::Archive { .. }) && !self.run.is_undoing();
        if !self.plan.safeguard.snapshots.contains(name)
            || !self.has_snapshot(name)
            || self.entries.has_begun(is_archived)
        {
            return Ok(());
        }
        let from = self.o.clock.monotonic();
        loop {
            let facts = self.o.log_dirs_now(name).await?;
            let is_up = facts.container?.is_some_and(|container| container.state.is_up());
            if !is_up || facts.log_dirs.iter().any(|dir| dir.lock != LogDirLock::Free) {
                return Ok(());
            }
            if self.o.elapsed(from) > SCRIPTS || self.o.cancel.urgency() >= Urgency::Hurry {
                let text = "Kafka has not started yet, so its snapshot stays".to_owned();
                return Err(wrong(
                    text,
                    "`kbo recover` removes it, or keeps it if the start has wiped the data",
                ));
            }
            self.o.clock.sleep(self.o.settings.poll).await;
        }
    }

    /// At the end of a run: removes the snapshots and the backup of the safeguard, unless they may be needed.
    pub(crate) async fn stand_down(&self, phase: Phase) {
        let safeguard = &self.plan.safeguard;
        let (is_harmed, mut has_cleaned) = (self.has_wiped() || self.state().is_short, false);
        let is_guarded = safeguard.saving.is_some() || !safeguard.snapshots.is_empty();
        for node in self
            .o
            .cluster
            .start_order()
            .iter()
            .filter(|_| is_guarded && phase != Phase::Stuck)
        {
            let name = &node.name;
            let has_begun = self.entries.has_begun(|step| *step == Step::snapshot_of_data(name));
            let is_clean = |step: &Step| matches!(step, Step::Clean { node, .. } if node == name);
            if has_begun && !self.entries.has_begun(is_clean) {
                let clean = Step::Clean {
                    node: name.clone(),
                    keep_previous: is_harmed && !self.entries.has_finished(&Step::Commit),
                    until_ready: false,
                };
                self.run.sweep_step(&clean).await;
                has_cleaned = true;
            }
        }
        if has_cleaned
            && !self.has_wiped()
            && let Some(kept) = self.own_kept().await
        {
            self.run.attend(format!(
                "the start has removed records, so the data from before it are kept: {}",
                kept.commands()
            ));
        }
        let Some(id) = self.saved_in() else { return };
        let is_for_safety = self
            .o
            .store
            .manifest(&id)
            .await
            .is_ok_and(|manifest| manifest.is_for_safety());
        if !is_for_safety {
            return;
        }
        if self.has_wiped() {
            let pin = Pin {
                reason: Some("it has records that a start has wiped".to_owned()),
                since: self.o.clock.now(),
                by: None,
                name: None,
            };
            if let Err(error) = self.o.store.pin(&id, &pin).await {
                self.run.warn(format!("backup {id} is not pinned: {}", chain(&error)));
            }
        } else if !self.has_proof(phase).await {
            self.run.warn(format!(
                "backup {id} stays: it has the records from before this command"
            ));
        } else if let Err(error) = self.o.store.remove(&id).await {
            self.run
                .warn(format!("backup {id} is no longer needed, but stays: {}", chain(&error)));
        }
    }

    /// Whether the nodes are seen to have the records that they should have.
    async fn has_proof(&self, phase: Phase) -> bool {
        let is_calm = self.run.results().attention.is_empty() && self.state().doubt.is_none();
        if !is_calm || phase == Phase::Stuck {
            return false;
        }
        if phase == Phase::Done && self.plan.replaces_log_dirs() {
            let is_proven = self
                .run
                .restore()
                .state()
                .served
                .as_ref()
                .is_some_and(|served| served.unproven.is_empty());
            // The next start could reach the data that the operator has asked to keep.
            return is_proven && !self.plan.keeps_previous();
        }
        // A script may wait for any time before it deletes a topic.
        let doubted = self.plan.safeguard.doubted.iter();
        let mut doubts = doubted.filter_map(|name| self.facts.node(name)?.doubt());
        if doubts.any(|doubt| doubt.suspicion == Suspicion::Deletion) {
            return false;
        }
        if self.state().has_seen_records {
            return true;
        }
        for name in &self.plan.safeguard.doubted {
            if phase != Phase::Done
                || !self
                    .o
                    .log_dirs_now(name)
                    .await
                    .is_ok_and(|facts| facts.doubt().is_none())
            {
                return false;
            }
        }
        true
    }
}
