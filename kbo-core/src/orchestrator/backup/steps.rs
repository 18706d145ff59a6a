//! The steps of a backup on a node: proof of the stop, snapshot, archives, and the removal of the snapshot.
//!
//! A node's snapshot is removed before the backup is committed. If a repository loses a chunk between the two, the chunk cannot be
//! fetched again: the backup fails, and has to be repeated.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::join_all;

use super::Backup;
use crate::ids::NodeName;
use crate::inventory::Dataset;
use crate::manifest::{ArchiveRecord, owner_of_mounted};
use crate::orchestrator::run::{StepError, wrong};
use crate::plan::{PlannedPhase, Step};
use crate::planted::{self, Planted};
use crate::ports::data::reuse::{CompareMode, ReuseRequest};
use crate::ports::node::{ArchiveRequest, CleanStopProof, ContainerState, NodeError, NodeErrorKind, SnapshotRequest};
use crate::ports::store::{BackupWriter, StoreError};
use crate::ports::stream::Query;
use crate::run::journal::StepOutcome;
use crate::run::machine::{Operation, Phase};
use crate::run::report::chain;
use crate::run::stopped_by::KILLED;
use crate::text::some_of;

impl Backup<'_> {
    pub(crate) async fn prove_clean(&self, name: &NodeName) -> Result<StepOutcome, StepError> {
        let mut proof = self.o.transport(name)?.prove_clean().await?;
        // What was down before the run has been judged by preflight.
        proof.killed &= self.facts.prior.get(name) == Some(&ContainerState::Running);
        proof.clean &= !proof.killed;
        if let Some(dir) = proof.dirs.iter().find(|dir| dir.locked) {
            let message = format!(
                "a process still holds Kafka's lock on {}: the {} is not Kafka's only one",
                dir.path,
                self.o.cluster.runner(name)
            );
            return Err(wrong(message, "find it with `fuser -v` on the .lock file"));
        }
        if !proof.clean {
            let dirs: Vec<String> = proof
                .dirs
                .iter()
                .filter(|dir| !dir.marker)
                .map(|dir| dir.path.clone())
                .collect();
            let what = if dirs.is_empty() {
                "its log dirs have different broker epochs".to_owned()
            } else {
                some_of(&dirs)
            };
            let (why, limit) = match proof.killed {
                true => (
                    "systemd ended its service with SIGKILL".to_owned(),
                    "TimeoutStopSec= of the unit and engine.stop_timeout_seconds",
                ),
                false => (
                    format!("no proof of a clean shutdown for {what}"),
                    "engine.stop_timeout_seconds",
                ),
            };
            let message = format!("{name} did not stop cleanly: {why}");
            if self.is_degraded(name, &proof) {
                let known = format!("{message}; it was degraded before the backup");
                self.run.warn(known.clone());
                let mut state = self.state();
                state.caveats.push(known);
                state.accepted.insert(name.clone());
                state.proofs.insert(name.clone(), proof);
                return Ok(StepOutcome::Done);
            }
            if !self.o.settings.allow_unclean {
                let logs = self.o.cluster.logs(name);
                let hint = format!(
                    "{logs} shows why: after an error of a disk, make room or repair it; if the shutdown was cut short, raise {limit}; or accept it with --allow-unclean"
                );
                return Err(wrong(message, hint));
            }
            self.run.warn(message.clone());
            self.state().caveats.push(message);
        }
        self.state().proofs.insert(name.clone(), proof);
        Ok(StepOutcome::Done)
    }

    /// Whether the lack of proof was known before the stop and accepted. Either the broker was dead, or one of its log
    /// dirs was offline while the others prove a clean stop.
    pub(super) fn is_degraded(&self, name: &NodeName, proof: &CleanStopProof) -> bool {
        let degraded = &self.facts.degraded;
        let epochs: BTreeSet<i64> = proof.dirs.iter().filter_map(|dir| dir.broker_epoch).collect();
        let others_are_clean = proof.dirs.iter().any(|dir| dir.marker) && epochs.len() <= 1;
        self.o.settings.allow_degraded
            && !proof.clean
            && (degraded.dead.contains(name)
                || degraded.fenced.contains(name)
                || (degraded.offline.contains(name) && others_are_clean))
    }

    pub(crate) async fn snapshot(&self, node: &NodeName, datasets: &[Dataset]) -> Result<(), StepError> {
        let request = SnapshotRequest {
            run: self.run.id().clone(),
            datasets: datasets.to_vec(),
        };
        let taken = self.o.transport(node)?.snapshot(&request).await;
        let taken = taken.map_err(StepError::from);
        let report = self.run.window().unless_started_by_another(node, taken).await?;
        for warning in &report.warnings {
            self.run.warn(format!("{node}: {warning}"));
        }
        self.state().snapshots.insert(node.clone(), report);
        match self.o.cluster.companion(node) {
            Some(_) => self.note_kill(node).await,
            None => Ok(()),
        }
    }

    /// A companion leaves no proof of a clean stop. All that kbo can tell is whether it was killed.
    async fn note_kill(&self, name: &NodeName) -> Result<(), StepError> {
        let container = self.o.log_dirs_now(name).await?.container?;
        if container.and_then(|container| container.exit_code) == Some(KILLED) {
            let text = format!("{name} was killed before it had stopped: its data are what a power cut leaves");
            self.run.warn(format!(
                "{text}; check its stop signal, or raise its stop_timeout_seconds in kbo.toml"
            ));
            let mut state = self.state();
            state.caveats.push(text);
            state.killed.insert(name.clone());
        }
        Ok(())
    }

    /// The cluster is running, and nothing more will be stopped or replaced. Backups of configuration need not wait for
    /// hours of archiving.
    pub(crate) async fn share_lock(&self) {
        if let Some(lock) = self.run.lock
            && let Err(error) = lock.share().await
        {
            tracing::warn!(
                "backups of configuration have to wait until this run ends: {}",
                chain(&error)
            );
        }
    }

    pub(crate) async fn archive(&self, node: &NodeName, dataset: Dataset) -> Result<StepOutcome, StepError> {
        self.store_archive(node, dataset, vec![]).await?;
        if let (Some(own), Some((_, kind))) = (self.o.cluster.node(node), &self.plan.backup)
            && let Some((after, paths)) = self.o.single_files(own, self.facts, *kind)
            && after == dataset
            && self.plan.operation.makes_backup()
        {
            Box::pin(self.store_archive(node, dataset, paths)).await?;
        }
        Ok(StepOutcome::Done)
    }

    /// Archives the snapshot of a dataset, or else the `mounted_files`.
    async fn store_archive(
        &self,
        node: &NodeName,
        dataset: Dataset,
        mounted_files: Vec<String>,
    ) -> Result<(), StepError> {
        let owner = owner_of_mounted(node).filter(|_| !mounted_files.is_empty());
        let (owner, filed_as) = owner.map_or_else(|| (node.clone(), dataset), |owner| (owner, Dataset::Config));
        let name = ArchiveRecord::file_name(&owner, filed_as);
        let file = self.writer()?.create(&name).await?;
        let mut sink = self.run.gate(file);
        let settings = &self.o.settings;
        if settings.reads_all {
            sink.file.ask(Query::WithholdNotes).await.map_err(StoreError::from)?;
        }
        if settings.is_seed && filed_as == Dataset::Data && self.o.cluster.node(node).is_some() {
            let request = ReuseRequest::new(self.plan.run.clone(), vec![], CompareMode::Seal);
            self.o.transport(node)?.reuse(&request).await?;
        }
        let request = ArchiveRequest {
            run: self.plan.run.clone(),
            dataset,
            level: settings.level,
            threads: settings.threads,
            mounted_files,
            is_salvage: self.facts.occasion.is_some(),
        };
        let sent = self.o.transport(node)?.archive(&request, &mut sink).await;
        let report = sink.blame(sent)?;
        let stored = sink.file.finish().await?;
        if (stored.size, stored.sha256) != (report.size, report.sha256) {
            let message = format!(
                "{name}: {node} sent {} bytes with SHA-256 {}, the store received {} with {}",
                report.size, report.sha256, stored.size, stored.sha256
            );
            return Err(NodeError::new(NodeErrorKind::Damaged, message)
                .hint("run the backup again")
                .into());
        }
        self.state().add_archive(&owner, filed_as, report);
        Ok(())
    }

    pub(super) fn writer(&self) -> Result<Arc<dyn BackupWriter>, StepError> {
        let own = self.state().writer.clone();
        own.or_else(|| self.planned_writer())
            .ok_or_else(|| StepError::Other("the plan makes no backup".to_owned()))
    }

    fn planned_writer(&self) -> Option<Arc<dyn BackupWriter>> {
        self.run.writer.clone().filter(|_| !self.state().is_superseded)
    }

    /// Removes the snapshot of a node whose archives are durable. If this fails, it is tried again after the commit,
    /// and only then reported.
    pub(crate) async fn unpin_archived(&self, step: &Step) {
        if self.run.step(step).await.is_err()
            && let Some(failure) = self.run.withdrawn(step)
        {
            tracing::warn!("{failure}");
        }
    }

    /// The cleaning steps that remain after a backup is committed.
    pub(crate) fn still_pinned(&self) -> PlannedPhase {
        let unpinned = &self.state().unpinned;
        let is_left = |step: &&Step| {
            matches!(step, Step::Clean { .. }) && step.node().is_some_and(|node| !unpinned.contains(node))
        };
        PlannedPhase {
            phase: Phase::Cleaning,
            steps: self.plan.steps().filter(is_left).cloned().collect(),
        }
    }

    /// Removes the snapshots, first on the node without space, then on all others at once. Failures are reported, and
    /// the undo tries again.
    pub(crate) async fn unpin(&self, first: &NodeName) {
        let steps = self.plan.steps();
        let cleans: Vec<&Step> = steps.filter(|step| matches!(step, Step::Clean { .. })).collect();
        for step in cleans.iter().filter(|step| step.node() == Some(first)) {
            let _ = self.run.step(step).await;
        }
        let others = cleans.iter().filter(|step| step.node() != Some(first));
        join_all(others.map(|step| self.run.step(step))).await;
    }

    /// Whether the journal has all snapshots of a cold backup, and no commit.
    pub(crate) fn has_unsaved_snapshots(&self) -> bool {
        let is_done = |step: &Step| self.entries.has_finished(step);
        let mut snapshots = self.plan.steps().filter(|step| matches!(step, Step::Snapshot { .. }));
        self.plan.operation == Operation::ColdBackup && snapshots.all(is_done) && !is_done(&Step::Commit)
    }

    /// Makes the backup of a run whose cluster has not come back, unless its archives have failed before. A recovery
    /// cannot: what the manifest needs has died with the run.
    pub(crate) async fn rescue(&self) {
        let is_saving = |step: &Step| matches!(step, Step::Archive { .. } | Step::Commit);
        if !self.state().are_snapshots_proven || self.entries.has_begun(is_saving) {
            return;
        }
        self.run.results().must_finish = true;
        for step in self.plan.steps().filter(|step| is_saving(step)).collect::<Vec<_>>() {
            if self.run.step(step).await.is_err() {
                let why = self.run.withdrawn(step).map(|failure| format!(": {failure}"));
                self.run.warn(format!(
                    "the snapshots could not be made a backup{}",
                    why.unwrap_or_default()
                ));
                return;
            }
        }
    }

    /// Removes the unfinished backup.
    pub(crate) async fn abandon(&self) -> Result<(), StepError> {
        match self.planned_writer() {
            _ if planted::is(Planted::UnfinishedStay) => {}
            Some(writer) => writer.abandon().await?,
            None => drop(self.o.store.sweep().await?),
        }
        Ok(())
    }

    /// Removes a backup without archives, which the undo does not know about.
    pub(crate) async fn abandon_unfinished(&self) {
        let committed = self.state().committed;
        if let (Some(writer), false) = (self.planned_writer(), committed || planted::is(Planted::UnfinishedStay))
            && let Err(error) = writer.abandon().await
        {
            tracing::warn!(
                "the unfinished backup stays until the next run removes it: {}",
                chain(&error)
            );
        }
    }
}
