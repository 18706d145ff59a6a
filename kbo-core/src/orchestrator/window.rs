//! Supervision of the window, in which only kbo may start containers. What something else starts is stopped again, or the
//! run fails because the data were not at rest.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use futures_util::future::join_all;

use super::looks::Looks;
use super::run::{Halt, Run, StepError};
use crate::ids::NodeName;
use crate::journal::Entry;
use crate::machine::{Operation, Phase};
use crate::plan::Step;
use crate::planted::{self, Planted};
use crate::ports::node::{ContainerNow, NodeError, NodeErrorKind};
use crate::whose::{called, disturbance, last_known};

/// How long a node is asked again after the snapshots. An engine that restarts is back by then.
const LOOK_AGAIN: Duration = Duration::from_secs(30);

/// Containers that others have started while a restore replaced data.
#[derive(Default)]
pub(super) struct StartedByOthers {
    /// A node was started before its data were replaced.
    old: AtomicBool,
    /// A node was started after its data had been replaced.
    restored: AtomicBool,
    /// Held while stopping such nodes, so that they stop one at a time and in the cluster's order.
    stopping: tokio::sync::Mutex<()>,
    /// Changes by others to a container while this run was stopping it.
    early: Mutex<BTreeMap<NodeName, String>>,
    /// How often each container was stopped again.
    stops: Mutex<BTreeMap<NodeName, usize>>,
}

/// How often a container that something else starts is stopped again before the run is undone.
const STOPS: usize = 3;

impl StartedByOthers {
    /// Remembers that something else has started a container while this run was stopping it.
    pub(super) fn was_early(&self, node: &NodeName, before: &ContainerNow, now: &ContainerNow) {
        let mut early = self.early.lock().unwrap_or_else(PoisonError::into_inner);
        early.extend(disturbance(before, now).map(|what| (node.clone(), what)));
    }
}

impl Run<'_> {
    /// Before a phase: stops containers that others have started and that would interfere.
    pub(super) async fn before(&self, phase: Phase) {
        let Some(planned) = self.prepared.plan.phase(phase) else {
            return;
        };
        match phase {
            Phase::Swapping if self.is_restore() => {
                self.stop_what_runs(&planned.steps).await;
            }
            Phase::Starting => {
                self.undo_the_dead().await;
                self.put_in_order(&planned.steps, None).await;
            }
            _ => {}
        }
    }

    /// After a phase: fails if containers that others have started invalidate its result.
    pub(super) async fn after(&self, phase: Phase) -> Result<(), Halt> {
        let operation = self.prepared.plan.operation;
        let looks = match phase {
            Phase::Snapshotting => operation == Operation::ColdBackup,
            // Nodes with old and with restored data may have been in contact.
            Phase::Swapping => operation == Operation::Restore && self.ran.old.load(Ordering::Relaxed),
            _ => false,
        };
        let Some(planned) = self.prepared.plan.phase(phase).filter(|_| looks) else {
            return Ok(());
        };
        if phase == Phase::Swapping && self.ran.restored.load(Ordering::Relaxed) {
            let text = "something other than kbo started nodes with old and with restored data side by side: the restored data may be damaged";
            let error = NodeError::new(NodeErrorKind::State, text).hint(WHO);
            self.fail("keep every node down for the swaps", None, &error.into());
            return Err(Halt::Failed);
        }
        let nodes: BTreeSet<&NodeName> = planned.steps.iter().filter_map(Step::node).collect();
        let looked = nodes
            .into_iter()
            .map(|name| async move { (name, self.disturbed(name).await) });
        let mut ended = Ok(());
        for (name, looked) in join_all(looked).await {
            let error = match looked {
                Ok(None) => continue,
                Ok(Some(_)) if phase == Phase::Snapshotting && planted::is(Planted::VoidSnapshotKept) => continue,
                Ok(Some(what)) if phase == Phase::Snapshotting => void(name, &what),
                Ok(Some(what)) => {
                    let text = format!(
                        "{} {what} on restored data while other nodes still ran on old data: the restored data may be damaged",
                        called(name)
                    );
                    NodeError::new(NodeErrorKind::State, text).hint(WHO)
                }
                Err(error) => error,
            };
            let step = match phase {
                Phase::Snapshotting => "check every node after the snapshots",
                _ => "check every node after the swaps",
            };
            self.fail(step, Some(name), &error.into());
            ended = Err(Halt::Failed);
        }
        ended
    }

    /// What somebody else has done to the container since this run last inspected it.
    async fn disturbed(&self, name: &NodeName) -> Result<Option<String>, NodeError> {
        let transport = self.o.transport(name)?;
        let now = self.o.persistently(LOOK_AGAIN, || transport.look()).await?;
        let known = self.o.cluster.node(name);
        let known = known.and_then(|node| last_known(&self.results().entries, node));
        let known = known.or_else(|| self.seen().get(name).cloned());
        let early = self.ran.early.lock().unwrap_or_else(PoisonError::into_inner);
        Ok(early
            .get(name)
            .cloned()
            .or_else(|| known.and_then(|known| disturbance(&known, &now))))
    }

    /// Replaces the error of a proof or a snapshot if the cause is that something else has started the container.
    pub(super) async fn unless_started_by_another<T>(
        &self,
        name: &NodeName,
        came_to: Result<T, StepError>,
    ) -> Result<T, StepError> {
        let is_of_state =
            |error: &StepError| matches!(error, StepError::Node(error) if error.kind == NodeErrorKind::State);
        match came_to {
            Err(error) if is_of_state(&error) && self.prepared.plan.operation == Operation::ColdBackup => {
                match self.disturbed(name).await {
                    Ok(Some(what)) => Err(void(name, &what).into()),
                    Ok(None) | Err(_) => Err(error),
                }
            }
            came_to => came_to,
        }
    }

    /// Performs an operation for which the container must be stopped. If something else has started it, it is stopped
    /// again.
    pub(super) async fn at_rest_again<T, Fut>(
        &self,
        step: &Step,
        name: &NodeName,
        deed: impl Fn() -> Fut,
    ) -> Result<T, StepError>
    where
        Fut: Future<Output = Result<T, NodeError>>,
    {
        loop {
            if self.needs_a_stop(step, name).await {
                let stopped = match step {
                    Step::Swap { .. } => {
                        let planned = self.prepared.plan.phase(Phase::Swapping);
                        self.stop_what_runs(planned.map_or(&[], |planned| &planned.steps)).await
                    }
                    _ => self.stop_again(name, "before its data were changed").await,
                };
                if !stopped && self.needs_a_stop(step, name).await {
                    let text = format!(
                        "{} was stopped {STOPS} times, but something else keeps starting it",
                        called(name)
                    );
                    return Err(NodeError::new(NodeErrorKind::State, text).hint(WHO).into());
                }
                continue;
            }
            match deed().await {
                Err(error) if error.kind == NodeErrorKind::State && self.needs_a_stop(step, name).await => {}
                done => return Ok(done?),
            }
        }
    }

    /// Stops all nodes with data that are being replaced and that something else has started, brokers before
    /// controllers. Returns whether all of them are down.
    async fn stop_what_runs(&self, swaps: &[Step]) -> bool {
        let _one_at_a_time = self.ran.stopping.lock().await;
        let nodes: Vec<&NodeName> = self
            .o
            .cluster
            .stop_order()
            .map(|node| &node.name)
            .filter(|name| {
                let swap = |step: &Step| matches!(step, Step::Swap { node, .. } if node == *name);
                swaps.iter().any(swap) && self.was_up(name)
            })
            .collect();
        // Check again after each stop: an engine starts its containers one after the other, and all brokers must stop
        // before the first controller.
        loop {
            let up = join_all(nodes.iter().map(|name| self.is_up_now(name))).await;
            let mut up = nodes.iter().zip(up).filter_map(|(name, is_up)| is_up.then_some(*name));
            let Some(name) = up.next() else { return true };
            for name in up.chain([name]) {
                let ran = match self.is_on_trial(name).await {
                    true => &self.ran.restored,
                    false => &self.ran.old,
                };
                ran.store(true, Ordering::Relaxed);
            }
            if !self.stop_again(name, "before its data were replaced").await {
                return false;
            }
        }
    }

    /// Whether the container is running and must be stopped for the step. A container that was down before the run is
    /// not this run's to stop, unless it runs on data that will be swapped back.
    async fn needs_a_stop(&self, step: &Step, name: &NodeName) -> bool {
        let may_be = match step {
            Step::SwapBack { .. } => true,
            _ => self.was_up(name),
        };
        may_be && self.is_up_now(name).await && (!matches!(step, Step::SwapBack { .. }) || self.is_on_trial(name).await)
    }

    /// Whether the node's data are swapped for those of this run.
    async fn is_on_trial(&self, name: &NodeName) -> bool {
        let Ok(transport) = self.o.transport(name) else {
            return false;
        };
        let held = transport.holds(self.id()).await;
        held.is_ok_and(|held| !held.swapped.is_empty())
    }

    /// Whether the container is running; false if it cannot be inspected.
    async fn is_up_now(&self, name: &NodeName) -> bool {
        self.look(name).await.is_ok_and(|now| now.state.is_up())
    }

    pub(super) fn was_up(&self, name: &NodeName) -> bool {
        self.prepared.facts.prior.get(name).is_some_and(|state| state.is_up())
    }

    /// Stops a container that something else has started. Returns false if this was done too often. If the stop fails,
    /// the step that needs it reports the error.
    async fn stop_again(&self, name: &NodeName, when: &str) -> bool {
        let tries = {
            let mut stops = self.ran.stops.lock().unwrap_or_else(PoisonError::into_inner);
            let tries = stops.entry(name.clone()).or_default();
            *tries += 1;
            *tries
        };
        if tries > STOPS {
            return false;
        }
        let container = called(name);
        self.warn(match self.is_undoing() {
            // The start may have been kbo's own, by an agent or an undo that could not record it.
            true => format!("{container} is running and is stopped again {when}"),
            false => {
                format!("{container} was started by something other than kbo in the window and is stopped again {when}")
            }
        });
        let stop = Step::Stop { node: name.clone() };
        if Box::pin(self.step(&stop)).await.is_err() {
            if let Some(failure) = self.withdrawn(&stop) {
                self.warn(failure.to_string());
            }
            self.silent().remove(name);
        }
        true
    }

    /// Stops brokers that something else has started before their controllers are up; they are started again in their
    /// turn. Other running containers are left alone: controllers, and brokers with a quorum.
    pub(super) async fn put_in_order(&self, steps: &[Step], looks: Option<Looks>) {
        if !self.controllers_are_stopped() {
            return;
        }
        let is_started = |name: &NodeName| {
            let start = |step: &Step| matches!(step, Step::Start { node } if node == name);
            steps.iter().any(start)
        };
        let controllers = self.o.cluster.start_order().iter();
        let controllers: Vec<&NodeName> = controllers
            .filter(|node| node.role.is_controller())
            .map(|node| &node.name)
            .collect();
        let stopped_brokers: Vec<&NodeName> = self
            .o
            .cluster
            .stop_order()
            .filter(|node| !node.role.is_controller() && is_started(&node.name) && self.has_stopped(&node.name))
            .map(|node| &node.name)
            .collect();
        if stopped_brokers.is_empty() || !controllers.iter().any(|name| is_started(name)) {
            return;
        }
        let looks = match looks {
            Some(looks) => looks,
            None => self.look_at(controllers.iter().chain(&stopped_brokers).copied()).await,
        };
        // A controller that does not answer may be running. Brokers are not stopped in that case.
        let is_known = controllers.iter().all(|name| looks.of(name).is_some());
        let running = controllers.iter().filter(|name| looks.is_up(name)).count();
        if !is_known || running > controllers.len() / 2 {
            return;
        }
        for name in stopped_brokers.into_iter().filter(|name| looks.is_up(name)) {
            let _ = self.stop_again(name, "until its controllers are there").await;
        }
    }

    /// Whether this run has stopped controllers and has not seen a quorum since.
    fn controllers_are_stopped(&self) -> bool {
        let mut stopped = false;
        for entry in &self.results().entries {
            match entry {
                Entry::Intent {
                    step: Step::Stop { node },
                    ..
                } => {
                    let node = self.o.cluster.node(node);
                    stopped |= node.is_some_and(|node| node.role.is_controller());
                }
                Entry::Done {
                    step: Step::AwaitQuorum,
                    ..
                } => stopped = false,
                _ => {}
            }
        }
        stopped
    }

    /// Adds to the undo's steps a stop for each node that something else has started on data that will be swapped back.
    /// Its brokers must not outlive the controllers, and no such node may run beside nodes that have their own data
    /// back.
    pub(super) async fn stop_what_is_on_trial(&self, steps: Vec<Step>, looks: &Looks) -> Vec<Step> {
        let named = steps.iter().map(|step| async move {
            match step {
                Step::Stop { node } => Some(node),
                Step::SwapBack { node, .. } if looks.is_up(node) && self.is_on_trial(node).await => Some(node),
                _ => None,
            }
        });
        let stops: BTreeSet<&NodeName> = join_all(named).await.into_iter().flatten().collect();
        let ordered = self.o.cluster.stop_order().filter(|node| stops.contains(&node.name));
        let ordered = ordered.map(|node| Step::Stop {
            node: node.name.clone(),
        });
        let others = steps.iter().filter(|step| !matches!(step, Step::Stop { .. }));
        ordered.chain(others.cloned()).collect()
    }
}

/// Hint for finding out who did it.
const WHO: &str = "the cause may be a restart policy, a systemd unit, another tool or a person: see `docker events` and `journalctl -u docker` on the node, then run the command again";

fn void(name: &NodeName, what: &str) -> NodeError {
    let text = format!("{} {what} in the window: its snapshot is void", called(name));
    NodeError::new(NodeErrorKind::State, text).hint(WHO)
}
