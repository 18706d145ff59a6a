//! Dead runs that have no journal here. Only the nodes know what is left of them, and each undoes its own part.
//!
//! A controller that still runs on data of such a run has to stop for that, and all brokers have to stop before it. So the
//! nodes first only report what is left. If brokers are in the way, a recovery restarts them, and the nodes undo the dead
//! runs in between. That takes several claims, because no node may start on its old data before all have left the restored ones.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::BoxFuture;

use super::Undo;
use super::recovery::Recovered;
use crate::ids::{NodeName, RunId};
use crate::orchestrator::run::Run;
use crate::orchestrator::run::claim::Unanswered;
use crate::orchestrator::{Orchestrator, Prepared};
use crate::plan::{Plan, Prior};
use crate::planted::{self, Planted};
use crate::ports::monitor::MonitorEvent;
use crate::ports::node::{Claim, LeftUndone, NodeError, NodeErrorKind};
use crate::ports::store::StoreError;
use crate::run::machine::Operation;
use crate::run::report::{Outcome, Report};

/// A dead run that had to be undone on a node.
pub type LeftOnNode = (NodeName, LeftUndone);

/// What the nodes have said about dead runs.
#[derive(Default)]
struct Answers {
    /// What dead runs have left, or had left.
    left: Vec<LeftOnNode>,
    /// The nodes that could not be claimed.
    unclaimed: BTreeMap<NodeName, NodeError>,
}

impl Answers {
    /// Whether a live run of another centre holds a node.
    fn is_in_use(&self) -> bool {
        self.unclaimed.values().any(|error| error.kind == NodeErrorKind::Taken)
    }

    /// Adds what nodes had left before and no longer tell of. It is undone only where the node has answered.
    fn since(mut self, earlier: Vec<LeftOnNode>) -> Self {
        for (name, mut left) in earlier {
            if self.left.iter().any(|(node, now)| *node == name && now.run == left.run) {
                continue;
            }
            let failure = self.unclaimed.get(&name);
            left.error = failure.map(|error| format!("the node cannot be asked again: {error}"));
            left.on_trial &= failure.is_some();
            left.with_controllers &= failure.is_some();
            left.is_stuck &= failure.is_some();
            self.left.push((name, left));
        }
        self
    }

    /// Says why nothing more is undone. A restart of the brokers would not help.
    fn held_up_by(mut self, obstacle: &str) -> Self {
        for (_, left) in &mut self.left {
            left.waits_because(obstacle);
            left.on_trial = false;
        }
        self
    }
}

impl Orchestrator {
    /// Makes the nodes undo dead runs that have no journal in this store. An example is a run of another store that is
    /// gone, on a node that lost power during it. The caller must hold the lock and have recovered the runs with
    /// journals.
    ///
    /// Nodes that are unreachable are skipped, and while somebody else uses one, nothing is undone. Preflight reports both.
    /// A restore is not undone without an answer from each controller.
    /// If a controller would have to stop while brokers run, nothing is undone. The result then has nodes
    /// [on trial](LeftUndone::on_trial), and needs a [recovery](Self::recover).
    pub fn settle(&self) -> BoxFuture<'_, Vec<LeftOnNode>> {
        Box::pin(async move { self.settle_but(&[]).await.left })
    }

    /// The same, also for `unsound` runs: their journals are damaged, so only the nodes know what is left to undo.
    async fn settle_but(&self, unsound: &[RunId]) -> Answers {
        let claim = self.asks_of_the_dead(unsound).await;
        let mut answers = self.claim_of_the_dead(&claim).await;
        if let Some(obstacle) = self.obstacle(&answers).await {
            return answers.held_up_by(&obstacle);
        }
        let left = &mut answers.left;
        if left.is_empty() {
            return answers;
        }
        let is_controller = |name: &NodeName| self.is_controller(name);
        let stops_controller = left.iter().any(|(name, left)| left.on_trial && is_controller(name))
            && !planted::is(Planted::ControllersStopForTheDead);
        let states = match stops_controller {
            true => Some(self.states().await.0),
            false => None,
        };
        if let Some(states) = states.filter(|states| self.running_brokers(states) != Some(vec![])) {
            let brokers = self.cluster.select(|node| !node.role.is_controller()).into_iter();
            let silent: Vec<&str> = brokers
                .filter(|node| !states.contains_key(&node.name))
                .map(|node| node.name.as_str())
                .collect();
            let mut text =
                "a controller runs on the data of that run, and all brokers have to stop before it".to_owned();
            if !silent.is_empty() {
                text += &format!(
                    "; no answer from {}: bring it back, or remove it from kbo.toml",
                    silent.join(", ")
                );
            }
            for (_, left) in left {
                left.waits_because(&text);
            }
            return answers;
        }
        self.undo_on_nodes(&claim, answers.left).await
    }

    /// Makes all nodes swap back, and then start, unless one of them may still run on the data of a dead run. `claim` only asks.
    async fn undo_on_nodes(&self, claim: &Claim, left: Vec<LeftOnNode>) -> Answers {
        let mut answers = Answers {
            left,
            ..Answers::default()
        };
        // Controllers come first. If one of them is stuck, a recovery can still start the brokers on the data that they had.
        for only_controllers in [true, false] {
            let is_due = |name: &NodeName| !only_controllers || self.is_controller(name);
            let returns = |name: &NodeName| Claim {
                returns_data: is_due(name),
                ..claim.clone()
            };
            answers = self.claim_each(returns).await.since(answers.left);
            let mut due = answers.left.iter().filter(|(name, _)| is_due(name));
            let obstacle = match due.find(|(_, left)| left.on_trial || left.is_stuck) {
                Some((name, _)) => Some(format!("{name} may still run on the data of that run")),
                None => self.obstacle(&answers).await,
            };
            if let Some(obstacle) = obstacle {
                return answers.held_up_by(&obstacle);
            }
        }
        let starts = Claim {
            leaves_dead: false,
            ..claim.clone()
        };
        let later = self.claim_of_the_dead(&starts).await;
        // A node that has answered has told what it undid, unless the swap back was all.
        (answers.left).retain(|(name, left)| later.unclaimed.contains_key(name) || left.error.is_none());
        later.since(answers.left)
    }

    fn is_controller(&self, name: &NodeName) -> bool {
        self.cluster.node(name).is_some_and(|node| node.role.is_controller())
    }

    /// Why no node may undo anything now.
    async fn obstacle(&self, answers: &Answers) -> Option<String> {
        if answers.is_in_use() {
            // A run whose agent was killed on one node looks dead there, and may have swapped data on the others.
            return Some("a run of another machine is using the cluster; try again when it has ended".to_owned());
        }
        if !answers.left.iter().any(|(_, left)| left.with_controllers) {
            return None;
        }
        // An agent answers a claim even if its engine hangs, but it could not stop its container.
        let (_, stateless) = self.states().await;
        let mut silent = answers.unclaimed.keys().chain(stateless.iter().map(|(name, _)| name));
        let silent = silent.find(|name| self.is_controller(name))?;
        Some(format!(
            "the controller {silent} does not answer, and may still run on the data of that run: bring it back, or switch it off and \
             remove or replace it in kbo.toml"
        ))
    }

    /// [`Self::settle_but`] for a recovery, which restarts brokers that are in the way. The report of that restart is added unless all
    /// went well. Returns whether a live run of another centre holds a node.
    ///
    /// With `others`, runs of this store still need their leases on the nodes. A restart would end them, so there is none.
    pub(super) async fn settle_in_order(
        &self,
        unsound: &[RunId],
        others: bool,
        recovered: &mut Recovered,
    ) -> Result<bool, StoreError> {
        let answers = self.settle_but(unsound).await;
        let (is_in_use, left) = (answers.is_in_use(), answers.left);
        if others || !left.iter().any(|(_, left)| left.on_trial) {
            recovered.note_left(left);
            return Ok(is_in_use);
        }
        let (prior, _) = self.states().await;
        let brokers = self.running_brokers(&prior).unwrap_or_default();
        if brokers.is_empty() {
            recovered.note_left(left);
            return Ok(is_in_use);
        }
        let report = self.settle_without(&brokers, prior, unsound).await?;
        let answers = self.settle_but(unsound).await.since(left);
        let is_in_use = answers.is_in_use();
        recovered.note_left(answers.left);
        recovered
            .runs
            .extend(Some(report).filter(|report| report.outcome != Outcome::Done));
        Ok(is_in_use)
    }

    /// Restarts the brokers. Before they start again, the nodes undo the dead runs.
    async fn settle_without(
        &self,
        brokers: &[NodeName],
        prior: Prior,
        unsound: &[RunId],
    ) -> Result<Report, StoreError> {
        self.monitor.event(MonitorEvent::Warning {
            message: "the brokers are restarted: a controller runs on data of a dead run and has to stop".to_owned(),
            attention: false,
        });
        let now = self.clock.now();
        let mut plan = Plan::power(RunId::at(now), Operation::Restart, brokers, &self.cluster, &prior);
        let (journal, _) = self.begin(&mut plan).await?;
        let claim = Claim {
            run: Some(plan.run.clone()),
            grace: self.settings.lease_grace,
            ..self.asks_of_the_dead(unsound).await
        };
        let run = Run::new(self, Prepared::of_dead_run(plan, prior, now), journal, vec![], None);
        run.claimed.get_or_init(|| claim);
        Ok(run.drive().await)
    }

    /// The brokers that are running; `None` if one of them did not answer.
    fn running_brokers(&self, states: &Prior) -> Option<Vec<NodeName>> {
        let brokers = self.cluster.select(|node| !node.role.is_controller()).into_iter();
        let known: Option<Vec<_>> = brokers
            .map(|node| Some((&node.name, states.get(&node.name)?)))
            .collect();
        let running = known?.into_iter().filter(|(_, state)| state.is_up());
        Some(running.map(|(name, _)| name.clone()).collect())
    }

    /// The claim of a process that asks what dead runs have left.
    async fn asks_of_the_dead(&self, unsound: &[RunId]) -> Claim {
        let owner = self.owner_for("recover".to_owned()).await;
        let mut known = self.known_runs().await;
        known.retain(|run| !unsound.contains(run));
        Claim {
            run: None,
            owner,
            known,
            undoing: false,
            grace: Duration::ZERO,
            leaves_dead: true,
            returns_data: false,
            running_voters: 0,
        }
    }

    /// Claims all nodes.
    async fn claim_of_the_dead(&self, claim: &Claim) -> Answers {
        self.claim_each(|_| claim.clone()).await
    }

    async fn claim_each(&self, claim_of: impl Fn(&NodeName) -> Claim) -> Answers {
        let waiting = Unanswered::default();
        let reports = self.on_members(|name, transport| {
            let claim = claim_of(&name);
            waiting.during(name, async move { transport.claim(&claim).await })
        });
        let mut answers = Answers::default();
        for (name, report) in self.telling(&waiting, reports).await {
            match report {
                Ok(report) => (answers.left).extend(report.undone.into_iter().map(|undone| (name.clone(), undone))),
                Err(error) => {
                    tracing::warn!("{name}: {error}");
                    answers.unclaimed.insert(name, error);
                }
            }
        }
        answers
    }
}

impl Undo<'_> {
    /// If the run has left dead runs alone so far: makes the nodes undo them. Called when all nodes of this run are
    /// stopped.
    pub(crate) async fn undo_the_dead(&self) {
        let Some(claim) = self.run.claimed.get().filter(|claim| claim.leaves_dead) else {
            return;
        };
        // A controller may have fallen silent while the brokers stopped. The recovery reports that when it asks again.
        let answers = self.o.claim_of_the_dead(claim).await;
        if self.o.obstacle(&answers).await.is_some() {
            return;
        }
        for (name, mut undone) in self.o.undo_on_nodes(claim, answers.left).await.left {
            // What this run has stopped, it starts itself.
            if self.run.plan.steps().any(|step| step.node() == Some(&name)) {
                undone.left_down = None;
            }
            if undone.left_down.is_some() || undone.is_stuck {
                self.run.attend(format!("{name}: {undone}"));
            } else {
                self.run.tell_undone(&name, &undone);
            }
        }
    }
}
