//! Supervision of the window, in which only kbo may start containers. What something else starts is stopped again, or the
//! run fails because the data were not at rest.
//!
//! - In a backup every node is checked after the last snapshot. If it was started since its stop, the backup fails, whether the node still
//!   runs or not.
//! - In a restore such a node is stopped again before its data are replaced. If nodes with old and with restored data ran at the same time,
//!   the restore is undone.
//! - A broker that was started before its controllers is stopped, and started in its turn. It has not registered yet and ends at once. Left
//!   running, it would give up its search for the controllers after a minute.

mod inspection;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;

use super::run::{Halt, Part, Run, StepError, wrong};
use super::undo::takeover::Looks;
use crate::ids::NodeName;
use crate::inventory::Member;
use crate::plan::Step;
use crate::planted::{self, Planted};
use crate::ports::node::{NodeError, NodeErrorKind};
use crate::run::journal::Entry;
use crate::run::machine::{Operation, Phase};
use crate::run::report::Failure;
use crate::run::stopped_by::{disturbance, last_known};

/// How long a node is asked again after the snapshots. An engine that restarts is back by then.
const LOOK_AGAIN: Duration = Duration::from_secs(30);

/// The part of a run that watches what others do to its containers.
pub(crate) type WindowWatch<'a> = Part<'a, WindowState>;

impl Run<'_> {
    pub(super) fn window(&self) -> WindowWatch<'_> {
        self.part()
    }
}

/// Containers that others have started in the window.
#[derive(Default)]
pub(crate) struct WindowState {
    /// A node was started before its data were replaced.
    old: bool,
    /// A node was started after its data had been replaced.
    restored: bool,
    /// Held while stopping such nodes, so that they stop one at a time and in the cluster's order.
    stopping: Arc<tokio::sync::Mutex<()>>,
    /// Changes by others to a container while this run was stopping it.
    early: BTreeMap<NodeName, String>,
    /// How often each container was stopped again.
    stops: BTreeMap<NodeName, usize>,
    /// Why the last of these stops has failed, if it has.
    failed_stops: BTreeMap<NodeName, Failure>,
}

/// How often a container that something else starts is stopped again before the run is undone.
const STOPS: usize = 3;

impl WindowWatch<'_> {
    /// Before the swaps: stops containers that others have started.
    pub(super) async fn bring_to_rest(&self, swaps: &[Step]) {
        // Whatever it has read since is about to be replaced.
        for name in self.plan.companions.iter().rev() {
            let is_due = self.plan.is_unswapped_companion(name) && self.plan.stops(name);
            if is_due && self.look_briefly(name).await.is_ok_and(|now| now.state.is_up()) {
                let _ = self.stop_again(name, "before Kafka's data are replaced").await;
            }
        }
        let _ = self.stop_what_runs(swaps).await;
    }

    /// After the snapshots: fails if a node was started since its stop.
    pub(super) async fn snapshots_were_at_rest(&self, snapshots: &[Step]) -> Result<(), Halt> {
        let void =
            |name: &NodeName, what: &str| (!planted::is(Planted::VoidSnapshotKept)).then(|| self.void(name, what));
        self.undisturbed(snapshots, "check every node after the snapshots", void)
            .await
    }

    /// After the swaps: fails if nodes with old and with restored data may have been in contact.
    pub(super) async fn data_were_apart(&self, swaps: &[Step]) -> Result<(), Halt> {
        if !self.state().old {
            return Ok(());
        }
        if self.state().restored {
            let text = "something other than kbo started nodes with old and with restored data side by side: the restored data may be damaged";
            let first = self.o.cluster.start_order().first();
            let runner = first.map(|node| node.runner).unwrap_or_default();
            let error = NodeError::new(NodeErrorKind::State, text).hint(runner.who_started());
            return Err(self.run.fail("keep every node down for the swaps", None, &error.into()));
        }
        let damaged = |name: &NodeName, what: &str| {
            let text = format!(
                "{} {what} on restored data while other nodes still ran on old data: the restored data may be damaged",
                self.o.cluster.called(name)
            );
            Some(NodeError::new(NodeErrorKind::State, text).hint(self.o.cluster.runner(name).who_started()))
        };
        self.undisturbed(swaps, "check every node after the swaps", damaged)
            .await
    }

    /// Fails for each node of `steps` that does not answer, or that somebody else has started. `harm` says what that means.
    async fn undisturbed(
        &self,
        steps: &[Step],
        check: &str,
        harm: impl Fn(&NodeName, &str) -> Option<NodeError>,
    ) -> Result<(), Halt> {
        let nodes: BTreeSet<&NodeName> = steps.iter().filter_map(Step::node).collect();
        let looked = nodes
            .into_iter()
            .map(|name| async move { (name, self.disturbed(name).await) });
        let mut ended = Ok(());
        for (name, looked) in join_all(looked).await {
            if let Some(error) = looked.map_or_else(Some, |what| harm(name, &what?)) {
                ended = Err(self.run.fail(check, Some(name), &error.into()));
            }
        }
        ended
    }

    /// What somebody else has done to the container since this run last inspected it.
    async fn disturbed(&self, name: &NodeName) -> Result<Option<String>, NodeError> {
        let transport = self.o.transport(name)?;
        let now = self.o.persistently(LOOK_AGAIN, || transport.look()).await?;
        let known = self.o.cluster.member(name);
        let known = known.and_then(|node| last_known(&self.entries.all(), node));
        let known = known.or_else(|| self.run.seen().get(name).cloned());
        let early = self.state().early.get(name).cloned();
        Ok(early.or_else(|| known.and_then(|known| disturbance(&known, &now))))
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
            Err(error) if is_of_state(&error) && self.plan.operation == Operation::ColdBackup => {
                match self.disturbed(name).await {
                    Ok(Some(what)) => Err(self.void(name, &what).into()),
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
                        let planned = self.plan.phase(Phase::Swapping);
                        self.stop_what_runs(planned.map_or(&[], |planned| &planned.steps)).await
                    }
                    _ => self.stop_again(name, "before its data were changed").await,
                };
                if let Err(error) = stopped
                    && self.needs_a_stop(step, name).await
                {
                    return Err(error);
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
    /// controllers. Fails if one of them does not stay down.
    async fn stop_what_runs(&self, swaps: &[Step]) -> Result<(), StepError> {
        let stopping = Arc::clone(&self.state().stopping);
        let _one_at_a_time = stopping.lock().await;
        let mut nodes: Vec<&NodeName> = self.o.cluster.members().rev().map(Member::name).collect();
        nodes.retain(|name| {
            let swap = |step: &Step| matches!(step, Step::Swap { node, .. } if node == *name);
            swaps.iter().any(swap) && self.facts.was_up(name)
        });
        // Check again after each stop: an engine starts its containers one after the other, and all brokers must stop
        // before the first controller.
        loop {
            let up = join_all(nodes.iter().map(|name| self.is_up_now(name))).await;
            let mut up = nodes.iter().zip(up).filter_map(|(name, is_up)| is_up.then_some(*name));
            let Some(name) = up.next() else { return Ok(()) };
            for name in up.chain([name]) {
                if self.is_on_trial(name).await {
                    self.state().restored = true;
                } else {
                    self.state().old = true;
                }
            }
            self.stop_again(name, "before its data were replaced").await?;
        }
    }

    /// Whether the container is running and must be stopped for the step. A container that was down before the run is
    /// not this run's to stop, unless it runs on data that will be swapped back.
    async fn needs_a_stop(&self, step: &Step, name: &NodeName) -> bool {
        let may_be = match step {
            Step::SwapBack { .. } => true,
            _ => self.facts.was_up(name),
        };
        may_be && self.is_up_now(name).await && (!matches!(step, Step::SwapBack { .. }) || self.is_on_trial(name).await)
    }

    /// Whether the node's data are swapped for those of this run.
    async fn is_on_trial(&self, name: &NodeName) -> bool {
        let Ok(transport) = self.o.transport(name) else {
            return false;
        };
        let held = transport.holds(self.run.id()).await;
        held.is_ok_and(|held| !held.swapped.is_empty())
    }

    /// Whether the container is running; false if it cannot be inspected.
    async fn is_up_now(&self, name: &NodeName) -> bool {
        self.look(name).await.is_ok_and(|now| now.state.is_up())
    }

    /// Stops a container that something else has started. Fails only if this was tried too often, so the caller has to
    /// check whether the container is down.
    async fn stop_again(&self, name: &NodeName, when: &str) -> Result<(), StepError> {
        *self.state().stops.entry(name.clone()).or_default() += 1;
        if self.state().stops[name] > STOPS {
            return Err(self.restless(name));
        }
        self.state().failed_stops.remove(name);
        let container = self.o.cluster.called(name);
        self.run.warn(match self.run.is_undoing() {
            // The start may have been kbo's own, by an agent or an undo that could not record it.
            true => format!("{container} is running and is stopped again {when}"),
            false => {
                format!("{container} was started by something other than kbo in the window and is stopped again {when}")
            }
        });
        let stop = Step::stop(name);
        if Box::pin(self.run.step(&stop)).await.is_err() {
            if let Some(failure) = self.run.withdrawn(&stop) {
                self.run.warn(failure.to_string());
                self.state().failed_stops.insert(name.clone(), failure);
            }
            self.run.absences().silent.remove(name);
        }
        Ok(())
    }

    /// Says why a container still runs after all its stops.
    fn restless(&self, name: &NodeName) -> StepError {
        let container = self.o.cluster.called(name);
        let who_started = self.o.cluster.runner(name).who_started();
        let failure = self.state().failed_stops.get(name).cloned();
        match failure {
            Some(failure) => wrong(
                format!("{container} is running and cannot be stopped: {}", failure.message),
                failure.hint.as_deref().unwrap_or(who_started),
            ),
            None => wrong(
                format!("{container} was stopped {STOPS} times, but something else keeps starting it"),
                who_started,
            ),
        }
    }

    /// Stops brokers that something else has started before their controllers are up; they are started again in their
    /// turn. Other running containers are left alone: controllers, and brokers with a quorum.
    pub(super) async fn put_in_order(&self, steps: &[Step], looks: Option<Looks>) {
        if !self.controllers_are_stopped() {
            return;
        }
        let is_started = |name: &NodeName| steps.contains(&Step::start(name));
        let cluster = &self.o.cluster;
        let controllers: Vec<&NodeName> = cluster.controllers().into_iter().map(|node| &node.name).collect();
        let brokers = cluster.stop_order().filter(|node| !node.role.is_controller());
        let mut stopped_brokers: Vec<&NodeName> = brokers.map(|node| &node.name).collect();
        stopped_brokers.retain(|name| is_started(name) && self.entries.has_stopped(name));
        if stopped_brokers.is_empty() || !controllers.iter().any(|name| is_started(name)) {
            return;
        }
        let looks = match looks {
            Some(looks) => looks,
            None => {
                self.run
                    .undo()
                    .look_at(controllers.iter().chain(&stopped_brokers).copied())
                    .await
            }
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
        for entry in self.entries.all().iter() {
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
        let swaps_back = steps.iter().any(|step| matches!(step, Step::SwapBack { .. }));
        let named = steps.iter().map(|step| async move {
            match step {
                Step::Stop { node } => Some(node),
                Step::Start { node } if swaps_back && looks.is_up(node) => self.plan.companion_of(step),
                Step::SwapBack { node, .. } if looks.is_up(node) && self.is_on_trial(node).await => Some(node),
                // Its machine may start it at any time, and it would overwrite the metadata of the others.
                Step::SwapBack { node, .. } if looks.of(node).is_none() && self.run.is_replaced_voter(node) => {
                    Some(node)
                }
                _ => None,
            }
        });
        let mut stops: BTreeSet<&NodeName> = join_all(named).await.into_iter().flatten().collect();
        let running = || self.o.cluster.stop_order().filter(|node| looks.is_up(&node.name));
        let stops_a_controller = running().any(|node| node.role.is_controller() && stops.contains(&node.name));
        if stops_a_controller && !planted::is(Planted::UndoneAloneUnknown) {
            // A broker's agent may have brought it back on its own data, without the journal's knowledge.
            let brokers = running()
                .filter(|node| !node.role.is_controller())
                .map(|node| &node.name);
            stops.extend(brokers.filter(|name| steps.contains(&Step::start(name))));
        }
        if planted::is(Planted::UndoneBehindCompanions) {
            stops.retain(|name| !self.plan.is_unswapped_companion(name));
        }
        let ordered = self.o.cluster.members().rev().map(Member::name);
        let ordered = ordered.filter(|name| stops.contains(name)).map(Step::stop);
        let others = steps.iter().filter(|step| !matches!(step, Step::Stop { .. }));
        ordered.chain(others.cloned()).collect()
    }

    fn void(&self, name: &NodeName, what: &str) -> NodeError {
        let text = format!(
            "{} {what} in the window: its snapshot is void",
            self.o.cluster.called(name)
        );
        NodeError::new(NodeErrorKind::State, text).hint(self.o.cluster.runner(name).who_started())
    }
}
