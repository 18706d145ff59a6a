//! Performs the steps of a plan through the ports.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::ids::NodeName;
use crate::inventory::{Companion, Node};
use crate::orchestrator::readiness::Expected;
use crate::orchestrator::run::{Run, StepError};
use crate::plan::Step;
use crate::planted::{self, Planted};
use crate::ports::monitor::{MonitorEvent, Waiting};
use crate::ports::node::{
    CleanRequest, ContainerRequest, ContainerState, NodeError, NodeErrorKind, StartOutcome, StopOutcome, StopRequest,
};
use crate::run::cancel::Urgency;
use crate::run::journal::StepOutcome;
use crate::run::machine::Operation;
use crate::text::{counted, some_of};

/// How long a failing start is retried before the run is undone.
const START_AGAIN: Duration = Duration::from_secs(30);
/// Pause between these attempts.
const PAUSE: Duration = Duration::from_secs(2);

impl Run<'_> {
    pub(crate) async fn perform(&self, step: &Step) -> Result<StepOutcome, StepError> {
        match step {
            Step::Stop { node } => {
                let outcome = self.stop(node).await?;
                Box::pin(self.tell_a_kill(node, outcome)).await;
                Ok(outcome)
            }
            Step::Start { node } => {
                let outcome = self.start(node).await?;
                if let Some(companion) = self.o.cluster.companion(node) {
                    Box::pin(self.await_companion(companion)).await?;
                }
                Ok(StepOutcome::Start(outcome))
            }
            Step::AwaitQuorum => self.await_quorum().await.map(done),
            Step::AwaitBroker { node } => self.await_broker(node).await.map(done),
            Step::AwaitIsr => self.await_isr().await,
            Step::ProveClean { node } => {
                let proven = self.backup().prove_clean(node).await;
                self.window().unless_started_by_another(node, proven).await
            }
            Step::Snapshot { node, datasets } => self.backup().snapshot(node, datasets).await.map(done),
            Step::Link { .. } => self.backup().link(step).await,
            Step::Fence => self.backup().fence().await,
            Step::Archive { node, dataset } => self.backup().archive(node, *dataset).await,
            Step::Commit => self.backup().commit().await,
            Step::Stage { node, dataset } => self.restore().stage(node, node, *dataset, vec![]).await,
            Step::StagePartitions { node, from } => self.topics()?.stage_partitions(node, from).await,
            Step::SetAside { node } => self.topics()?.set_aside(node).await.map(done),
            Step::Topics { task } if self.plan.topics.is_none() => {
                Box::pin(self.restore().serving_task(*task)).await.map(done)
            }
            Step::Topics { task } => Box::pin(self.topics()?.topic_task(*task)).await.map(done),
            Step::Swap { .. } | Step::SwapBack { .. } => self.restore().swap(step).await,
            Step::Clean {
                node,
                keep_previous,
                until_ready,
            } => {
                let clean = || self.clean(node, *keep_previous, *until_ready);
                self.restore().repairing(node, clean).await.map(done)
            }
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
            Step::Abandon => self.backup().abandon().await.map(done),
        }
    }

    /// A backup has its own proof, and a restore replaces the data. Engines do not tell of a kill.
    async fn tell_a_kill(&self, node: &NodeName, outcome: StepOutcome) {
        let is_power = matches!(
            self.plan.operation,
            Operation::Stop | Operation::Restart | Operation::RollingRestart
        );
        if is_power
            && outcome == StepOutcome::Stop(StopOutcome::Stopped)
            && !self.o.cluster.runner(node).is_container()
            && let Ok(transport) = self.o.transport(node)
            && transport.prove_clean().await.is_ok_and(|proof| proof.killed)
        {
            self.warn(format!(
                "{node} did not stop cleanly: systemd ended its service with SIGKILL; raise TimeoutStopSec= of the unit and engine.stop_timeout_seconds"
            ));
        }
    }

    async fn stop(&self, node: &NodeName) -> Result<StepOutcome, StepError> {
        let timeout = self.o.cluster.companion(node).map(Companion::time_to_stop);
        // Only an undo stops such a node. With a lease, its agent could start it on the data with which it was down.
        let is_revived = self.is_restore() && self.plan.starts(node) && !self.facts.was_up(node);
        let request = StopRequest {
            run: self.id().clone(),
            timeout: timeout.unwrap_or(self.o.settings.stop_timeout),
            lease: self.lease(node).filter(|_| !is_revived),
            may_lack_quorum: self.may_lack_quorum(node),
        };
        let outcome = self.o.transport(node)?.stop(&request).await?;
        if outcome == StopOutcome::Stopped {
            self.undo().state().unleased.remove(node);
        }
        Ok(StepOutcome::Stop(outcome))
    }

    /// Whether the node is a broker that cannot count on a quorum until it has stopped.
    fn may_lack_quorum(&self, name: &NodeName) -> bool {
        let cluster = &self.o.cluster;
        // The only controller outlasts its own broker.
        let needs_others = |node: &Node| node.role.is_broker() && cluster.controllers() != [node];
        let stays = |other: &Node| {
            let seen = self.seen().get(&other.name).map(|now| now.state);
            let state = seen.or_else(|| self.facts.prior.get(&other.name).copied());
            other.name != *name && state == Some(ContainerState::Running)
        };
        let was_lost = matches!(self.facts.quorum, Some(Err(_))) && self.plan.operation != Operation::RollingRestart;
        cluster.node(name).is_some_and(needs_others) && (was_lost || !cluster.has_majority(stays))
    }

    async fn await_quorum(&self) -> Result<(), StepError> {
        if planted::is(Planted::NoWaitForQuorum) {
            return Ok(());
        }
        let away = self.absences().away.clone();
        let up = self.up_with_away();
        let (found_up, undoing) = (self.found_up(), self.is_undoing());
        self.o.await_quorum(&up, &away, &found_up, undoing).await?;
        // A leader that has kept running reports the offsets that the others had before their stop, as if they were up.
        let stops_all = self.plan.operation.makes_backup() || self.plan.operation == Operation::Restore;
        let is_started = |node: &&Node| self.entries().has_begun(|step| *step == Step::start(&node.name));
        let mut controllers = self.up();
        controllers.retain(|node| (undoing || !stops_all) && !node.role.is_broker() && is_started(node));
        for Node { name, .. } in controllers {
            match Box::pin(self.o.await_node(name, found_up.contains(name), undoing)).await {
                Err(StepError::Interrupted(_)) if undoing => break,
                waited => waited?,
            }
        }
        Box::pin(self.prove_controllers_dirs()).await
    }

    async fn await_broker(&self, node: &NodeName) -> Result<(), StepError> {
        if self.plan.fenced.contains(node) {
            tracing::warn!("not waiting for {node}: it was not part of the cluster before either");
            return Ok(());
        }
        let was_found_up = self.found_up().contains(node);
        self.o.await_node(node, was_found_up, self.is_undoing()).await?;
        Box::pin(self.prove_dirs(node)).await
    }

    /// Those that the run has to start, but were up before it and are not stopped by it.
    fn found_up(&self) -> BTreeSet<NodeName> {
        let is_found = |name: &&NodeName| self.facts.was_up(name) && self.plan.starts(name) && !self.plan.stops(name);
        self.facts.prior.keys().filter(is_found).cloned().collect()
    }

    async fn clean(&self, node: &NodeName, keep_previous: bool, until_ready: bool) -> Result<(), StepError> {
        Box::pin(self.harm().await_scripts(node)).await?;
        let run = self.id().clone();
        let request = match (keep_previous, until_ready) {
            _ if planted::is(Planted::ReplacedGoAtOnce) => CleanRequest::Run(run),
            (true, _) => CleanRequest::RunKeepingPrevious(run),
            (false, true) => CleanRequest::RunKeepingUntilReady(run),
            (false, false) => CleanRequest::Run(run),
        };
        match self.o.transport(node)?.clean(&request).await {
            // The start has removed the work folder with the lease.
            Err(error) if error.kind == NodeErrorKind::LeaseLost && self.harm().has_wiped() => {}
            cleaned => drop(cleaned?),
        }
        self.backup().state().unpinned.insert(node.clone());
        Ok(())
    }

    /// Starts a container. The start is retried for a while: an engine that is restarting is no reason to undo a run
    /// whose data are in place. An undo has its own retries.
    async fn start(&self, name: &NodeName) -> Result<StartOutcome, StepError> {
        let transport = self.o.transport(name)?;
        let mut failing_since = None;
        while let Err(error) = self.window().is_ours_to_start(name).await {
            // One look that hangs takes longer than all retries.
            let from = *failing_since.get_or_insert_with(|| self.o.clock.monotonic());
            if !self.pause_before_start(name, from, &error).await {
                self.entries().withdraw_intent(&Step::start(name));
                return Err(error.into());
            }
        }
        let from = self.o.clock.monotonic();
        // A node gets its second attempt from the undo.
        let mut has_spare = self.plan.companions.contains(name);
        loop {
            let error = match transport.start().await {
                Ok(outcome) => return Ok(outcome),
                Err(error) => error,
            };
            if std::mem::take(&mut has_spare) && !error.kind.may_pass() {
                continue;
            }
            if !self.pause_before_start(name, from, &error).await {
                return Err(error.into());
            }
        }
    }

    /// Waits for the next attempt of a start. Returns false if there is none.
    async fn pause_before_start(&self, name: &NodeName, from: Duration, error: &NodeError) -> bool {
        let is_over = self.o.elapsed(from) >= START_AGAIN;
        if self.is_undoing() || is_over || !error.kind.may_pass() || self.o.cancel.is_asked() {
            return false;
        }
        self.o.monitor.event(MonitorEvent::Waiting(Waiting::Start {
            node: name.clone(),
            why: error.to_string(),
        }));
        self.o.clock.sleep(PAUSE).await;
        true
    }

    async fn await_isr(&self) -> Result<StepOutcome, StepError> {
        let up = self.up();
        // Partitions that a start has wiped would be waited for in vain.
        let has_reformats = self.harm().has_reformats();
        let before = self.facts.partitions.as_ref().filter(|_| !has_reformats);
        let expected = match (before, self.plan.operation) {
            (Some(before), Operation::ColdBackup | Operation::Restart | Operation::RollingRestart) => {
                Expected::AsBefore(before)
            }
            _ => Expected::On(self.node_ids(&up)),
        };
        let short = self
            .o
            .await_isr(&up, expected, has_reformats || self.restore().is_empty())
            .await;
        Box::pin(self.restore().wake_coordinators()).await;
        if !short.is_empty() && !self.is_undoing() && self.o.cancel.urgency() >= Urgency::Hurry {
            // Nobody waited for the result, so it says nothing about the state that the run left behind.
            let text = format!(
                "interrupted while waiting for {}: {}",
                counted(short.len(), "partition"),
                some_of(&short)
            );
            // It is unknown whether the restore has made this worse, so the replaced data stay.
            match self.plan.operation {
                Operation::Restore => self.attend(text),
                _ => self.warn(text),
            }
        } else if !short.is_empty() {
            let limit = self.o.settings.isr_timeout.as_secs();
            let text = format!(
                "after {limit} s {} degraded: {}",
                counted(short.len(), "partition is|partitions are"),
                some_of(&short)
            );
            // The next node of a rolling restart may hold the last replica in sync.
            if self.plan.operation == Operation::RollingRestart && !self.is_undoing() {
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
}

fn done((): ()) -> StepOutcome {
    StepOutcome::Done
}
