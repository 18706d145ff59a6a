//! Changes that others make to the containers during a run: an engine that restarts and applies restart policies, a
//! systemd unit, an operator.
//!
//! A container that somebody else has stopped stays down. The parent module deals with those that somebody else has started.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;

use super::WindowWatch;
use crate::ids::NodeName;
use crate::orchestrator::run::{Halt, StepError, wrong};
use crate::orchestrator::{Orchestrator, Prepared};
use crate::plan::Step;
use crate::planted::{self, Planted};
use crate::ports::node::{ContainerNow, ContainerState, NodeError, NodeErrorKind, Probe, ProbeRequest, StopOutcome};
use crate::preflight::Finding;
use crate::run::journal::StepOutcome;
use crate::run::machine::Operation;
use crate::run::stopped_by::{RECREATE, StoppedBy, disturbance, is_started_since, stopped_by_before_start};
use crate::text::some_of;

/// Deadline for an inspection that only provides information.
const BRIEFLY: Duration = Duration::from_secs(10);

impl Orchestrator {
    /// Changes to the containers since the plan was made, such as while the operator was asked or a hook ran. Only for
    /// plans that stop nodes and start them again. Empty if the plan is still valid.
    pub async fn moved(&self, prepared: &Prepared) -> Vec<Finding> {
        let is_both = !matches!(
            prepared.plan.operation,
            Operation::HotBackup | Operation::Start | Operation::Stop | Operation::Remove
        );
        if !is_both {
            return vec![];
        }
        let plan = &prepared.plan;
        // A restore would not stop a companion that has come up since.
        let asked = self.nodes_and(|one| plan.operation == Operation::Restore || plan.companions.contains(&one.name));
        let looked = self.on_each(asked, |_, transport| async move { transport.look().await });
        let mut moved = vec![];
        for (name, now) in looked.await {
            // If a node does not answer now, the first step that needs it reports the error.
            let (Ok(now), Some(before)) = (now, prepared.facts.prior.get(&name)) else {
                continue;
            };
            let is_another = match (prepared.facts.container(&name), &now.incarnation) {
                (Some(before), Some(now)) => before.id != now.container,
                _ => false,
            };
            let what = if before.is_up() != now.state.is_up() {
                format!("was {before} when the plan was made and is {} now", now.state)
            } else if is_another {
                "was replaced after the plan was made".to_owned()
            } else {
                continue;
            };
            let text = format!("{} {what}: the plan is outdated", self.cluster.called(&name));
            let finding = Finding::refusal(text).on(&name);
            moved.push(finding.hint("run the command again for a new plan"));
        }
        moved.sort_by(|one, other| one.node.cmp(&other.node));
        moved
    }

    /// See [`Plan::unhealthy`](crate::plan::Plan::unhealthy).
    pub(crate) async fn unhealthy(&self, Prepared { plan, facts, .. }: &Prepared) -> BTreeSet<NodeName> {
        // The run may be the cure: if Kafka does not serve, or if it only restarts companions.
        if facts.partitions.is_none() || plan.steps().all(|step| plan.companion_of(step).is_some()) {
            return BTreeSet::new();
        }
        let restarted = plan
            .companions
            .iter()
            .filter(|name| plan.stops(name) && plan.starts(name));
        let asked = restarted.map(|name| (name.clone(), ())).collect();
        let probes = self.on_each(asked, |(), transport| async move {
            transport.probe(&ProbeRequest::default()).await
        });
        let probes = probes.await.into_iter();
        probes
            .filter_map(|(name, probe)| matches!(probe, Ok(Probe::Unhealthy(_))).then_some(name))
            .collect()
    }
}

impl WindowWatch<'_> {
    /// The container before a step stops it or puts the old one in its place, for the journal.
    pub(crate) async fn found_by(&self, step: &Step) -> Option<ContainerNow> {
        let (Step::Stop { node } | Step::TakeBack { node }) = step else {
            return None;
        };
        let known = self.run.seen().get(node).cloned();
        match self.look_briefly(node).await {
            // If the container is already down, the earlier state tells who stopped it.
            Ok(now) if matches!(step, Step::Stop { .. }) => now.state.is_up().then_some(now),
            Ok(now) => Some(now),
            Err(_) => known,
        }
    }

    /// The container after a step that changes it, to find out later who did what. `None` if it cannot be inspected.
    pub(crate) async fn left_by(&self, step: &Step) -> Option<ContainerNow> {
        let (Step::Stop { node } | Step::Start { node } | Step::Create { node, .. } | Step::TakeBack { node }) = step
        else {
            return None;
        };
        let before = self.run.seen().get(node).cloned();
        let looked = self.look_briefly(node).await;
        let looked = looked.inspect_err(|error| tracing::warn!("{node}: cannot inspect it: {error}"));
        let now = looked.ok()?;
        // The container was started again while it was being stopped. This run has stopped it in the end, but it was
        // not at rest.
        if let Some(before) = before
            && matches!(step, Step::Stop { .. })
            && before.state.is_up()
            && is_started_since(&before, &now)
        {
            let what = disturbance(&before, &now);
            self.state().early.extend(what.map(|what| (node.clone(), what)));
        }
        Some(now)
    }

    /// Inspects the container of a node that has just answered. The deadline is short, since the cluster may be down
    /// meanwhile.
    pub(crate) async fn look_briefly(&self, node: &NodeName) -> Result<ContainerNow, NodeError> {
        self.look_within(BRIEFLY, node).await.ok_or_else(|| {
            let text = format!("{node} did not report its state within {} s", BRIEFLY.as_secs());
            NodeError::new(NodeErrorKind::TimedOut, text)
        })?
    }

    /// `None` if the node does not answer in time.
    pub(crate) async fn look_within(
        &self,
        limit: Duration,
        node: &NodeName,
    ) -> Option<Result<ContainerNow, NodeError>> {
        self.o
            .while_awake(limit, || self.o.within(limit, self.look(node)))
            .await
    }

    /// Inspects a node's container and remembers the result.
    pub(crate) async fn look(&self, node: &NodeName) -> Result<ContainerNow, NodeError> {
        let now = self.o.transport(node)?.look().await?;
        self.run.seen().insert(node.clone(), now.clone());
        Ok(now)
    }

    /// The error if something else has stopped the container since preflight. Applies to runs that start again what
    /// they stop.
    pub(crate) fn was_stopped_before(&self, step: &Step, outcome: StepOutcome) -> Option<StepError> {
        let starts_again = matches!(
            self.plan.operation,
            Operation::ColdBackup | Operation::Restore | Operation::Restart | Operation::RollingRestart
        );
        let is_planned = self.plan.has(step);
        let (Step::Stop { node }, StepOutcome::Stop(StopOutcome::AlreadyStopped)) = (step, outcome) else {
            return None;
        };
        // The run does not depend on such a companion. It stays down, and is named at the end.
        let may_end = self.o.cluster.companion(node).is_some_and(|one| !one.has_data());
        if self.run.is_undoing() || may_end || !starts_again || !is_planned || self.entries.has_stopped(node) {
            return None;
        }
        let text = format!(
            "{} was stopped by something other than kbo after preflight; it stays down",
            self.o.cluster.called(node)
        );
        let hint = "find out who stopped it, start it if it should run, and run the command again";
        Some(wrong(text, hint))
    }

    /// Before a controller stops: checks that no node stopped by this run has started again on its own. Nodes do that
    /// if kbo was suspended for longer than their grace period.
    pub(crate) async fn all_stay_down(&self) -> Result<(), Halt> {
        if planted::is(Planted::BrokersBackUnnoticed) {
            return Ok(());
        }
        let nodes = self.o.cluster.members().rev();
        let stopped = nodes.filter(|node| self.entries.has_stopped(node.name()));
        let looks = stopped.map(|node| async move {
            let look = match self.run.is_undoing() || node.role().is_none() {
                // Do not keep the other nodes down because of one that hangs.
                true => self.look_briefly(node.name()).await,
                false => self.run.undo().look_once(node.name()).await,
            };
            (node.name(), look)
        });
        let mut ended = Ok(());
        for (name, look) in join_all(looks).await {
            // A node that is unreachable, or was started by somebody else, is dealt with later. It does not affect the
            // order.
            if let Err(error) = look.map_err(StepError::from)
                && matches!(&error, StepError::Node(error) if error.kind == NodeErrorKind::LeaseLost)
            {
                ended = Err(self.run.fail("keep every node down", Some(name), &error));
            }
        }
        ended
    }

    /// [`Self::all_stay_down`] before steps of an undo, if they stop a controller. A plan has that check among its guards.
    pub(crate) async fn guard_stops(&self, part: &[Step]) -> Result<(), Halt> {
        if part.iter().any(|step| self.run.stops_controller(step)) {
            self.all_stay_down().await?;
        }
        Ok(())
    }

    /// Before a controller stops in a stop or restart of the whole cluster. Such a run claims only the nodes that are up, so
    /// another central machine may have started one of the others.
    pub(crate) async fn no_broker_has_come_up(&self) -> Result<(), Halt> {
        let (plan, facts) = (self.plan, self.facts);
        let (up, down): (Vec<&NodeName>, Vec<&NodeName>) =
            facts.prior.keys().partition(|name| facts.prior[*name].is_up());
        let is_whole = up
            .into_iter()
            .filter(|name| self.o.cluster.companion(name).is_none())
            .all(|name| plan.steps().any(|step| step.node() == Some(name)));
        if !is_whole {
            return Ok(());
        }
        for name in down {
            let is_broker = self.o.cluster.node(name).is_some_and(|node| !node.role.is_controller());
            if is_broker && self.look_briefly(name).await.is_ok_and(|now| now.state.is_up()) {
                let text = format!(
                    "{} was started after the plan was made, and needs the controllers",
                    self.o.cluster.called(name)
                );
                let error = NodeError::new(NodeErrorKind::State, text).hint("run the command again for a new plan");
                return Err(self.run.fail("stop the controllers", Some(name), &error.into()));
            }
        }
        Ok(())
    }

    /// Before a rolling restart stops a controller: the others must answer themselves. The leader would vouch for one that has died
    /// since preflight.
    pub(crate) async fn quorum_survives(&self, stop: &Step) -> Result<(), Halt> {
        let mut others = self.run.up();
        others.retain(|node| node.role.is_controller() && Some(&node.name) != stop.node());
        let answers = join_all(others.iter().map(|node| self.o.answers(node))).await;
        let silent = others.iter().zip(answers).filter(|(_, answers)| !answers);
        let silent: Vec<String> = silent.map(|(node, _)| node.name.to_string()).collect();
        // If all that were up answer, preflight has judged this stop, or was overridden.
        if silent.is_empty() || others.len() - silent.len() >= self.o.cluster.majority() {
            return Ok(());
        }
        let text = format!(
            "the quorum would be lost, because there is no answer from {}",
            some_of(&silent)
        );
        let hint = "find the cause with `kbo check`, start what is down with `kbo start`, and run the command again";
        Err(self.run.fail(&stop.to_string(), stop.node(), &wrong(text, hint)))
    }

    /// The better explanation of a failed step, if its container has gone since preflight. The node would blame kbo.toml.
    pub(crate) async fn removal_behind(&self, step: &Step, error: &StepError) -> Option<StepError> {
        let (Step::Stop { node: name }
        | Step::Start { node: name }
        | Step::AwaitBroker { node: name }
        | Step::Link { node: name, .. }) = step
        else {
            return None;
        };
        let is_of_state = matches!(error, StepError::Node(error) if error.kind == NodeErrorKind::State);
        let is_own = matches!(self.plan.operation, Operation::Create | Operation::Remove);
        if !is_of_state || is_own || *self.facts.prior.get(name)? == ContainerState::Missing {
            return None;
        }
        let text = format!(
            "{} was removed by something other than kbo",
            self.o.cluster.called(name)
        );
        (self.look_briefly(name).await.ok()?.state == ContainerState::Missing).then(|| wrong(text, RECREATE))
    }

    /// Checked before a planned start: if somebody else has started and stopped the container since this run stopped
    /// it, it is not started. Nor is it while its node does not answer, because that is unknown then.
    pub(crate) async fn is_ours_to_start(&self, name: &NodeName) -> Result<(), NodeError> {
        if self.run.is_undoing() || !self.entries.has_stopped(name) {
            return Ok(());
        }
        let now = match self.run.undo().look_once(name).await {
            Err(error) if error.kind.may_pass() => return Err(error),
            // The start itself says what else is wrong with the node.
            now => now.ok().filter(|now| !now.state.is_up()),
        };
        let judged = (self.o.cluster.member(name).zip(now))
            .map(|(node, now)| stopped_by_before_start(&self.entries.all(), node, &now));
        let Some(StoppedBy::Theirs(what)) = judged else {
            return Ok(());
        };
        let text = format!(
            "{} {what} since this run stopped it; it stays down",
            self.o.cluster.called(name)
        );
        Err(NodeError::new(NodeErrorKind::State, text).hint("find out what does that, then run the command again"))
    }
}
