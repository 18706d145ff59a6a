//! Changes that others make to the containers during a run: an engine that restarts and applies restart policies, a
//! systemd unit, an operator.
//!
//! A container that somebody else has stopped stays down. `window.rs` deals with those that somebody else has started.

use std::time::Duration;

use super::looks::Looks;
use super::run::{Halt, Run, StepError};
use super::{Orchestrator, Prepared};
use crate::ids::NodeName;
use crate::journal::{Entry, StepOutcome};
use crate::machine::Operation;
use crate::plan::Step;
use crate::ports::node::{ContainerNow, NodeError, NodeErrorKind, StopOutcome};
use crate::preflight::Finding;
use crate::whose::{Whose, called, is_started_since, is_stop_in_doubt, whose, whose_before_start};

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
        let looked = self.on_all(|_, transport| async move { transport.look().await });
        let mut moved = vec![];
        for (name, now) in looked.await {
            // If a node does not answer now, the first step that needs it reports the error.
            let (Ok(now), Some(before)) = (now, prepared.facts.prior.get(&name)) else {
                continue;
            };
            let container = prepared.facts.nodes.get(&name).and_then(|facts| facts.as_ref().ok());
            let container = container.and_then(|facts| facts.container.as_ref().ok()?.as_ref());
            let is_another = match (container, &now.incarnation) {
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
            let text = format!("{} {what}: the plan is outdated", called(&name));
            let finding = Finding::refusal(text).on(&name);
            moved.push(finding.hint("run the command again for a new plan"));
        }
        moved.sort_by(|one, other| one.node.cmp(&other.node));
        moved
    }
}

impl Run<'_> {
    /// For a stop: the container before it is stopped, for the journal.
    pub(super) async fn to_be_stopped(&self, step: &Step) -> Option<ContainerNow> {
        let Step::Stop { node } = step else { return None };
        let known = self.seen().get(node).cloned();
        match self.look_briefly(node).await {
            // If the container is already down, the earlier state tells who stopped it.
            Ok(now) => now.state.is_up().then_some(now),
            Err(_) => known,
        }
    }

    /// The container after a step that changes it, to find out later who did what. `None` if it cannot be inspected.
    pub(super) async fn left_by(&self, step: &Step) -> Option<ContainerNow> {
        let (Step::Stop { node } | Step::Start { node } | Step::Create { node, .. } | Step::TakeBack { node }) = step
        else {
            return None;
        };
        let before = self.seen().get(node).cloned();
        let looked = self.look_briefly(node).await;
        let looked = looked.inspect_err(|error| tracing::warn!("{node}: cannot inspect its container: {error}"));
        let now = looked.ok()?;
        // The container was started again while it was being stopped. This run has stopped it in the end, but it was
        // not at rest.
        if let Some(before) = before
            && matches!(step, Step::Stop { .. })
            && before.state.is_up()
            && is_started_since(&before, &now)
        {
            self.ran.was_early(node, &before, &now);
        }
        Some(now)
    }

    /// Inspects the container of a node that has just answered. The deadline is short, since the cluster may be down
    /// meanwhile.
    pub(super) async fn look_briefly(&self, node: &NodeName) -> Result<ContainerNow, NodeError> {
        tokio::select! {
            biased;
            now = self.look(node) => now,
            () = self.o.clock.expire(BRIEFLY) => {
                let text = format!("{node} did not report its container's state within {} s", BRIEFLY.as_secs());
                Err(NodeError::new(NodeErrorKind::TimedOut, text))
            }
        }
    }

    /// Inspects a node's container and remembers the result.
    pub(super) async fn look(&self, node: &NodeName) -> Result<ContainerNow, NodeError> {
        let now = self.o.transport(node)?.look().await?;
        self.seen().insert(node.clone(), now.clone());
        Ok(now)
    }

    /// The error if something else has stopped the container since preflight. Applies to runs that start again what
    /// they stop.
    pub(super) fn was_stopped_before(&self, step: &Step, outcome: StepOutcome) -> Option<StepError> {
        let starts_again = matches!(
            self.prepared.plan.operation,
            Operation::ColdBackup | Operation::Restore | Operation::Restart | Operation::RollingRestart
        );
        let is_planned = self.prepared.plan.steps().any(|planned| planned == step);
        let (Step::Stop { node }, StepOutcome::Stop(StopOutcome::AlreadyStopped)) = (step, outcome) else {
            return None;
        };
        if self.is_undoing() || !starts_again || !is_planned || self.has_stopped(node) {
            return None;
        }
        let text = format!(
            "{} was stopped by something other than kbo after preflight; it stays down",
            called(node)
        );
        Some(
            NodeError::new(NodeErrorKind::State, text)
                .hint("find out who stopped it, start it if it should run, and run the command again")
                .into(),
        )
    }

    /// Before a controller stops in a stop or restart of the whole cluster. Such a run claims only the nodes that are up, so
    /// another central machine may have started one of the others.
    pub(super) async fn no_broker_has_come_up(&self) -> Result<(), Halt> {
        let Prepared { plan, facts, .. } = &self.prepared;
        let (up, down): (Vec<&NodeName>, Vec<&NodeName>) =
            facts.prior.keys().partition(|name| facts.prior[*name].is_up());
        let is_whole = up
            .into_iter()
            .all(|name| plan.steps().any(|step| step.node() == Some(name)));
        if !is_whole || !matches!(plan.operation, Operation::Stop | Operation::Restart) {
            return Ok(());
        }
        for name in down {
            let is_broker = self.o.cluster.node(name).is_some_and(|node| !node.role.is_controller());
            if is_broker && self.look_briefly(name).await.is_ok_and(|now| now.state.is_up()) {
                let text = format!(
                    "{} was started after the plan was made, and needs the controllers",
                    called(name)
                );
                let error = NodeError::new(NodeErrorKind::State, text).hint("run the command again for a new plan");
                self.fail("stop the controllers", Some(name), &error.into());
                return Err(Halt::Failed);
            }
        }
        Ok(())
    }

    /// Whether this run found the container running and stopped it.
    pub(super) fn has_stopped(&self, node: &NodeName) -> bool {
        let is_stop = |entry: &Entry| {
            matches!(entry, Entry::Done {
                step: Step::Stop { node: stopped },
                outcome: StepOutcome::Stop(StopOutcome::Stopped),
                ..
            } if stopped == node)
        };
        self.results().entries.iter().any(is_stop)
    }

    /// Who stopped the container. One that is running counts as ours.
    pub(super) async fn whose(&self, name: &NodeName) -> Result<Whose, NodeError> {
        let now = self.look_once(name).await?;
        let Some(node) = self.o.cluster.node(name).filter(|_| !now.state.is_up()) else {
            return Ok(Whose::Ours);
        };
        let whose = whose(&self.results().entries, node, &now);
        // An agent that stops a container keeps the lease until it has started it again.
        let is_unleased = self.results().unleased.contains(name) && self.lease().is_some();
        if whose == Whose::Ours && is_unleased && self.is_stop_in_doubt(name, &now) {
            let doubt = "is down, and neither the journal nor the node has a record of who stopped it";
            return Ok(Whose::OursPerhaps(doubt.to_owned()));
        }
        Ok(whose)
    }

    /// See [`is_stop_in_doubt`].
    pub(super) fn is_stop_in_doubt(&self, name: &NodeName, now: &ContainerNow) -> bool {
        let node = self.o.cluster.node(name);
        node.is_some_and(|node| is_stop_in_doubt(&self.results().entries, node, now))
    }

    /// Checked before a planned start: if somebody else has started and stopped the container since this run stopped
    /// it, it is not started.
    pub(super) async fn is_ours_to_start(&self, name: &NodeName) -> Result<(), NodeError> {
        if self.is_undoing() || !self.has_stopped(name) {
            return Ok(());
        }
        // The start itself says what is wrong with a node that does not answer.
        let now = self.look_once(name).await.ok().filter(|now| !now.state.is_up());
        let judged = (self.o.cluster.node(name).zip(now))
            .map(|(node, now)| whose_before_start(&self.results().entries, node, &now));
        let Some(Whose::Theirs(what)) = judged else {
            return Ok(());
        };
        self.withdraw_intent(&Step::Start { node: name.clone() });
        let text = format!("{} {what} since this run stopped it; it stays down", called(name));
        Err(NodeError::new(NodeErrorKind::State, text).hint("find out what does that, then run the command again"))
    }

    /// Checked before a start in an undo. If somebody else has stopped the container, this is reported once.
    ///
    /// # Errors
    /// Fails if the container cannot be inspected.
    pub(super) async fn is_stopped_by_another(&self, name: &NodeName) -> Result<bool, NodeError> {
        if self.left_alone().contains(name) {
            return Ok(true);
        }
        Ok(match self.whose(name).await? {
            Whose::Theirs(what) => {
                self.left_alone().insert(name.clone());
                self.attend(format!(
                    "{} {what} since run {} stopped it: it stays down; `kbo start {name}` starts it",
                    called(name),
                    self.id()
                ));
                true
            }
            Whose::OursPerhaps(what) => {
                self.attend(format!("{} {what}; kbo starts it anyway", called(name)));
                false
            }
            Whose::Ours => false,
        })
    }

    /// Finds the nodes that are down, or that the undo stops, although it does not have to start them: something else has
    /// stopped them, during the run or before it. They do not count towards a quorum.
    pub(super) fn leave_what_others_stopped(&self, steps: &[Step], looks: &Looks) {
        for node in self.up_with_away() {
            let is_started = |step: &Step| matches!(step, Step::Start { node: started } if *started == node.name);
            if steps.is_empty() || steps.iter().any(is_started) {
                continue;
            }
            if looks.of(&node.name).is_some_and(|now| !now.state.is_up()) {
                self.left_alone().insert(node.name.clone());
                let text = format!(
                    "{} is down, but this run has not stopped it: it stays down",
                    called(&node.name)
                );
                self.attend(text);
            } else if !self.was_up(&node.name)
                && steps.contains(&Step::Stop {
                    node: node.name.clone(),
                })
            {
                self.left_alone().insert(node.name.clone());
            }
        }
    }
}
