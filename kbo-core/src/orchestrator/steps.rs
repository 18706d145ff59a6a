//! Performs the steps of a plan through the ports.

use std::collections::BTreeSet;
use std::time::Duration;

use super::gated::{GatedSink, GatedSource, blame};
use super::readiness::Expected;
use super::run::{Run, StepError};
use crate::cancel::Urgency;
use crate::ids::NodeName;
use crate::inventory::{Dataset, Node};
use crate::journal::StepOutcome;
use crate::machine::Operation;
use crate::manifest::ArchiveRecord;
use crate::plan::Step;
use crate::planted::{self, Planted};
use crate::ports::monitor::{MonitorEvent, Waiting};
use crate::ports::node::{
    ArchiveRequest, CleanRequest, CleanStopProof, ContainerRequest, Lease, NodeError, NodeErrorKind, SnapshotRequest,
    StageRequest, StartOutcome, StopRequest, SwapRequest,
};
use crate::ports::topics::StagedPartition;
use crate::text::some_of;

/// How long a failing start is retried before the run is undone.
const START_AGAIN: Duration = Duration::from_secs(30);
/// Pause between these attempts.
const PAUSE: Duration = Duration::from_secs(2);

impl Run<'_> {
    pub(super) async fn perform(&self, step: &Step) -> Result<StepOutcome, StepError> {
        match step {
            Step::Stop { node } => self.stop(node).await,
            Step::Start { node } => Ok(StepOutcome::Start(self.start(node).await?)),
            Step::AwaitQuorum => self.await_quorum().await.map(done),
            Step::AwaitBroker { node } => self.await_broker(node).await.map(done),
            Step::AwaitIsr => self.await_isr().await,
            Step::ProveClean { node } => {
                let proven = self.prove_clean(node).await;
                self.unless_started_by_another(node, proven).await
            }
            Step::Snapshot { node, datasets } => self.snapshot(node, datasets).await.map(done),
            Step::Link { .. } => self.link(step).await,
            Step::Fence => self.fence().await,
            Step::Archive { node, dataset } => self.archive(node, *dataset).await,
            Step::Commit => self.commit().await,
            Step::Stage { node, dataset } => self.stage(node, node, *dataset, vec![]).await,
            Step::StagePartitions { node, from } => self.stage_partitions(node, from).await,
            Step::SetAside { node } => self.set_aside(node).await.map(done),
            Step::Topics { task } if self.prepared.plan.topics.is_none() => {
                Box::pin(self.serving_task(*task)).await.map(done)
            }
            Step::Topics { task } => Box::pin(self.topic_task(*task)).await.map(done),
            Step::Swap { .. } | Step::SwapBack { .. } => self.swap(step).await,
            Step::Clean {
                node,
                keep_previous,
                until_ready,
            } => self.clean(node, *keep_previous, *until_ready).await.map(done),
            Step::Create { node, replace } => self.create(node, *replace).await.map(done),
            Step::TakeBack { node } => {
                let request = ContainerRequest::TakeBack(self.id().clone());
                self.ask_container(node, &request).await.map(done)
            }
            Step::DropReplaced { node } => {
                let request = ContainerRequest::DropReplaced(self.id().clone());
                self.ask_container(node, &request).await.map(done)
            }
            Step::Remove { node } => self.ask_container(node, &ContainerRequest::Remove).await.map(done),
            Step::Format { node } => self.format(node).await.map(done),
            Step::Abandon => self.abandon().await.map(done),
        }
    }

    async fn stop(&self, node: &NodeName) -> Result<StepOutcome, StepError> {
        let request = StopRequest {
            run: self.id().clone(),
            timeout: self.o.settings.stop_timeout,
            lease: self.lease(),
        };
        Ok(StepOutcome::Stop(self.o.transport(node)?.stop(&request).await?))
    }

    async fn await_quorum(&self) -> Result<(), StepError> {
        if planted::is(Planted::NoWaitForQuorum) {
            return Ok(());
        }
        let away = self.away().clone();
        let up = self.up_with_away();
        self.o.await_quorum(&up, &away, self.is_undoing()).await?;
        Box::pin(self.prove_controllers_dirs()).await
    }

    async fn await_broker(&self, node: &NodeName) -> Result<(), StepError> {
        if self.is_accepted_fenced(node) {
            tracing::warn!("not waiting for {node}: it was not part of the cluster before either");
            return Ok(());
        }
        self.o.await_broker(node, self.is_undoing()).await?;
        Box::pin(self.prove_dirs(node)).await
    }

    async fn snapshot(&self, node: &NodeName, datasets: &[Dataset]) -> Result<(), StepError> {
        let request = SnapshotRequest {
            run: self.id().clone(),
            datasets: datasets.to_vec(),
        };
        let taken = self.o.transport(node)?.snapshot(&request).await;
        let report = self
            .unless_started_by_another(node, taken.map_err(StepError::from))
            .await?;
        for warning in &report.warnings {
            self.warn(format!("{node}: {warning}"));
        }
        self.results().snapshots.insert(node.clone(), report);
        Ok(())
    }

    /// Swaps a node's data, or swaps them back.
    async fn swap(&self, step: &Step) -> Result<StepOutcome, StepError> {
        let (Step::Swap { node, datasets, .. } | Step::SwapBack { node, datasets }) = step else {
            return Ok(StepOutcome::Done);
        };
        let previous_of = match step {
            Step::Swap { previous_of, .. } => previous_of.clone(),
            _ => None,
        };
        let request = SwapRequest {
            run: self.id().clone(),
            datasets: datasets.clone(),
            previous_of,
        };
        let transport = self.o.transport(node)?;
        let swapped = match step {
            Step::Swap { .. } => self.at_rest_again(step, node, || transport.swap(&request)).await?,
            _ => self.at_rest_again(step, node, || transport.swap_back(&request)).await?,
        };
        Ok(StepOutcome::Swap(swapped))
    }

    async fn clean(&self, node: &NodeName, keep_previous: bool, until_ready: bool) -> Result<(), StepError> {
        let run = self.id().clone();
        let request = match (keep_previous, until_ready) {
            _ if planted::is(Planted::ReplacedGoAtOnce) => CleanRequest::Run(run),
            (true, _) => CleanRequest::RunKeepingPrevious(run),
            (false, true) => CleanRequest::RunKeepingUntilReady(run),
            (false, false) => CleanRequest::Run(run),
        };
        self.o.transport(node)?.clean(&request).await?;
        self.unpinned().insert(node.clone());
        Ok(())
    }

    /// Removes the unfinished backup.
    async fn abandon(&self) -> Result<(), StepError> {
        match &self.writer {
            _ if planted::is(Planted::UnfinishedStay) => {}
            Some(writer) => writer.abandon().await?,
            None => drop(self.o.store.sweep().await?),
        }
        Ok(())
    }

    /// Starts a container. The start is retried for a while: an engine that is restarting is no reason to undo a run
    /// whose data are in place. An undo has its own retries.
    async fn start(&self, name: &NodeName) -> Result<StartOutcome, StepError> {
        let transport = self.o.transport(name)?;
        let from = self.o.clock.monotonic();
        self.is_ours_to_start(name).await?;
        loop {
            let error = match transport.start().await {
                Ok(outcome) => return Ok(outcome),
                Err(error) => error,
            };
            let is_over = self.o.clock.monotonic().saturating_sub(from) >= START_AGAIN;
            if self.is_undoing() || is_over || !error.kind.may_pass() || self.o.cancel.is_asked() {
                return Err(error.into());
            }
            self.o.monitor.event(MonitorEvent::Waiting(Waiting::Start {
                node: name.clone(),
                why: error.to_string(),
            }));
            self.o.clock.sleep(PAUSE).await;
        }
    }

    /// A stop that is meant to last takes no lease.
    pub(super) fn lease(&self) -> Option<Lease> {
        let lasting = matches!(self.prepared.plan.operation, Operation::Stop | Operation::Remove);
        (!lasting).then_some(Lease {
            grace: self.o.settings.lease_grace,
        })
    }

    async fn await_isr(&self) -> Result<StepOutcome, StepError> {
        let up = self.up();
        let expected = match (&self.prepared.facts.partitions, self.prepared.plan.operation) {
            (Some(before), Operation::ColdBackup | Operation::Restart | Operation::RollingRestart) => {
                Expected::AsBefore(before)
            }
            _ => Expected::On(self.node_ids(&up)),
        };
        let short = self.o.await_isr(&up, expected).await;
        Box::pin(self.wake_coordinators()).await;
        if !short.is_empty() && !self.is_undoing() && self.o.cancel.urgency() >= Urgency::Hurry {
            // Nobody waited for the result, so it says nothing about the state that the run left behind.
            let text = format!(
                "interrupted while waiting for {} partitions: {}",
                short.len(),
                some_of(&short)
            );
            // It is unknown whether the restore has made this worse, so the replaced data stay.
            match self.prepared.plan.operation {
                Operation::Restore => self.attend(text),
                _ => self.warn(text),
            }
        } else if !short.is_empty() {
            let limit = self.o.settings.isr_timeout.as_secs();
            let text = format!(
                "after {limit} s {} partitions are degraded: {}",
                short.len(),
                some_of(&short)
            );
            // The next node of a rolling restart may hold the last replica in sync.
            if self.prepared.plan.operation == Operation::RollingRestart && !self.is_undoing() {
                return Err(StepError::Other(text));
            }
            // After an undo this is part of the failure. Otherwise the cluster is worse than before the run.
            if self.is_undoing() {
                self.warn(text);
            } else {
                self.attend(text);
            }
        }
        Ok(StepOutcome::Done)
    }

    /// Expected `node.id` of these nodes after the run: from the restored backup if there is one, else from kbo.toml or
    /// `meta.properties`.
    pub(super) fn node_ids(&self, nodes: &[&Node]) -> BTreeSet<i32> {
        let from_facts = |name: &NodeName| {
            let facts = self.prepared.facts.nodes.get(name)?.as_ref().ok()?;
            facts.dirs.iter().find_map(|dir| dir.meta.as_ref()?.node_id)
        };
        let from_backup = |name: &NodeName| {
            if let Some(topics) = &self.prepared.plan.topics {
                return topics.brokers.get(name).copied();
            }
            let source = self.prepared.facts.source.as_ref()?;
            source.nodes.iter().find(|node| &node.name == name)?.node_id
        };
        nodes
            .iter()
            .filter_map(|node| {
                from_backup(&node.name)
                    .or(node.node_id)
                    .or_else(|| from_facts(&node.name))
            })
            .collect()
    }

    /// Whether the node's container was running without its broker being part of the cluster, and the operator has
    /// accepted this.
    pub(super) fn is_accepted_fenced(&self, name: &NodeName) -> bool {
        self.prepared.plan.fenced.contains(name)
    }

    /// Whether the lack of proof was known before the stop and accepted. Either the broker was dead, or one of its log
    /// dirs was offline while the others prove a clean stop.
    pub(super) fn is_degraded(&self, name: &NodeName, proof: &CleanStopProof) -> bool {
        let degraded = &self.prepared.facts.degraded;
        let epochs: BTreeSet<i64> = proof.dirs.iter().filter_map(|dir| dir.broker_epoch).collect();
        let others_are_clean = proof.dirs.iter().any(|dir| dir.marker) && epochs.len() <= 1;
        self.o.settings.allow_degraded
            && !proof.clean
            && (degraded.dead.contains(name)
                || degraded.fenced.contains(name)
                || (degraded.offline.contains(name) && others_are_clean))
    }

    async fn prove_clean(&self, name: &NodeName) -> Result<StepOutcome, StepError> {
        let proof = self.o.transport(name)?.prove_clean().await?;
        if let Some(dir) = proof.dirs.iter().find(|dir| dir.locked) {
            let message = format!(
                "a process still holds Kafka's lock on {}: the container is not Kafka's only one",
                dir.path
            );
            return Err(NodeError::new(NodeErrorKind::State, message)
                .hint("find it with `fuser -v` on the .lock file")
                .into());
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
            let message = format!("{name} did not stop cleanly: no proof of a clean shutdown for {what}");
            if self.is_degraded(name, &proof) {
                let known = format!("{message}; it was degraded before the backup");
                self.warn(known.clone());
                let mut results = self.results();
                results.caveats.push(known);
                results.accepted.insert(name.clone());
                results.proofs.insert(name.clone(), proof);
                return Ok(StepOutcome::Done);
            }
            if !self.o.settings.allow_unclean {
                let container = self.o.cluster.node(name).map_or(name.as_str(), |node| &node.container);
                let hint = format!(
                    "`docker logs {container}` shows why: after an error of a disk, make room or repair it; if the shutdown was cut short, raise engine.stop_timeout_seconds; or accept it with --allow-unclean"
                );
                return Err(NodeError::new(NodeErrorKind::State, message).hint(hint).into());
            }
            self.warn(message.clone());
            self.results().caveats.push(message);
        }
        self.results().proofs.insert(name.clone(), proof);
        Ok(StepOutcome::Done)
    }

    async fn archive(&self, node: &NodeName, dataset: Dataset) -> Result<StepOutcome, StepError> {
        let name = ArchiveRecord::file_name(node, dataset);
        let file = self.writer()?.create(&name).await?;
        let mut sink = GatedSink {
            file,
            gate: self.gate(),
            error: None,
        };
        let settings = &self.o.settings;
        let request = ArchiveRequest {
            run: self.prepared.plan.run.clone(),
            dataset,
            level: settings.level,
            threads: settings.threads,
        };
        let sent = self.o.transport(node)?.archive(&request, &mut sink).await;
        let mut report = blame(sent, sink.error)?;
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
        let mut results = self.results();
        for damage in std::mem::take(&mut report.damage) {
            let text = format!("{node}: {damage}");
            results.caveats.push(text.clone());
            results.damage.push(text);
        }
        results
            .caveats
            .extend(report.caveats.iter().map(|caveat| format!("{node}: {caveat}")));
        if let Some(holders) = report.holders.take()
            && results.holders.as_ref().is_none_or(|known| known.end < holders.end)
        {
            results.holders = Some(holders);
        }
        results.archives.push(report.record(node.clone(), dataset));
        Ok(StepOutcome::Done)
    }

    /// Stages the archive of `from` on `node`: these partitions, or all of it if there are none.
    pub(super) async fn stage(
        &self,
        node: &NodeName,
        from: &NodeName,
        dataset: Dataset,
        partitions: Vec<StagedPartition>,
    ) -> Result<StepOutcome, StepError> {
        let manifest = self
            .prepared
            .facts
            .source
            .as_ref()
            .ok_or_else(|| StepError::Other("no backup is being restored".to_owned()))?;
        let archive = manifest
            .archive(from, dataset)
            .ok_or_else(|| StepError::Other(format!("the backup holds no {dataset} of {from}")))?;
        let changes = self.prepared.facts.changes.get(&(node.clone(), dataset));
        let request = StageRequest {
            run: self.prepared.plan.run.clone(),
            dataset,
            sha256: archive.sha256,
            hashed: archive.hashed,
            dirs: archive.dirs.clone(),
            raw_size: archive.raw_size,
            partitions,
            changes: changes.cloned().unwrap_or_default(),
        };
        let staging = async {
            let file = self.o.store.open_for_node(&manifest.id, &archive.name).await?;
            let mut source = GatedSource {
                file,
                gate: self.gate(),
                error: None,
            };
            let staged = self.o.transport(node)?.stage(&request, &mut source).await;
            blame(staged, source.error)
        };
        let staged = staging.await;
        self.note_staging(manifest, archive, staged.as_ref().err()).await;
        staged.map(|_| StepOutcome::Done)
    }
}

fn done((): ()) -> StepOutcome {
    StepOutcome::Done
}
