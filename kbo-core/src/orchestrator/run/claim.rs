//! Ownership of the nodes: a run claims them before it changes anything.
//!
//! Claims do not settle two races between two central machines. If an agent is killed and the second machine claims its node before
//! the first has connected again, the first machine's run can fail; if that run has no agent left on any node, the second machine
//! undoes it. And if one machine starts a broker just as the other stops a controller, having found that broker down, the controller
//! stops while the broker runs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;

use super::{Halt, Run, Shared};
use crate::ids::NodeName;
use crate::orchestrator::Orchestrator;
use crate::orchestrator::requests::FIRST_PAUSE;
use crate::plan::Plan;
use crate::ports::monitor::{MonitorEvent, Waiting};
use crate::ports::node::{Claim, LeftUndone, NodeTransport, Owner};
use crate::run::machine::Operation;
use crate::run::report::chain;

/// Interval between messages about the nodes that have not answered a claim yet.
const SAY_EVERY: Duration = Duration::from_secs(10);

impl Orchestrator {
    /// This process, as the nodes see it.
    pub(crate) async fn owner_for(&self, purpose: String) -> Owner {
        let centre = self.control.id().await;
        let centre = centre.inspect_err(|error| tracing::warn!("this centre's id is unknown: {}", chain(error)));
        Owner {
            store: centre.ok().flatten().unwrap_or_default(),
            cluster: self.name.to_string(),
            since: self.clock.now(),
            purpose,
            ..self.owner.clone()
        }
    }

    /// While `work` is running, regularly reports which nodes have not answered, and what may delay them.
    pub(crate) async fn telling<T>(&self, waiting: &Unanswered, work: impl Future<Output = T>) -> T {
        let mut work = std::pin::pin!(work);
        loop {
            if let Some(done) = self.within(SAY_EVERY, &mut work).await {
                return done;
            }
            let nodes = waiting.0.lock().clone();
            for node in nodes {
                self.monitor.event(MonitorEvent::Waiting(Waiting::Claim { node }));
            }
        }
    }
}

/// Nodes that have not answered yet.
#[derive(Default)]
pub(crate) struct Unanswered(Shared<BTreeSet<NodeName>>);

impl Unanswered {
    pub(crate) async fn during<T>(&self, name: NodeName, answer: impl Future<Output = T>) -> T {
        self.0.lock().insert(name.clone());
        let answer = answer.await;
        self.0.lock().remove(&name);
        answer
    }
}

impl Run<'_> {
    /// The nodes for which the plan has steps.
    fn concerned(&self) -> BTreeMap<NodeName, Arc<dyn NodeTransport>> {
        let named: BTreeSet<&NodeName> = self.plan.steps().filter_map(|step| step.node()).collect();
        let nodes = self.o.nodes.iter().filter(|(name, _)| named.contains(name));
        nodes.map(|(name, node)| (name.clone(), Arc::clone(node))).collect()
    }

    /// Asks those that pass the point of no return. A companion that starts after it needs its lease until then.
    pub(crate) async fn on_concerned<T, Fut>(
        &self,
        ask: impl Fn(NodeName, Arc<dyn NodeTransport>) -> Fut,
    ) -> Vec<(NodeName, T)>
    where
        Fut: Future<Output = T>,
    {
        self.on_claimed(|plan, name| !plan.starts_late(name), ask).await
    }

    /// Asks those that have steps in the plan and match.
    pub(crate) async fn on_claimed<T, Fut>(
        &self,
        matches: impl Fn(&Plan, &NodeName) -> bool,
        ask: impl Fn(NodeName, Arc<dyn NodeTransport>) -> Fut,
    ) -> Vec<(NodeName, T)>
    where
        Fut: Future<Output = T>,
    {
        let mut nodes = self.concerned();
        nodes.retain(|name, _| matches(&self.plan, name));
        let asked = nodes.into_iter().map(|(name, node)| {
            let answer = ask(name.clone(), node);
            async move { (name, answer.await) }
        });
        join_all(asked).await
    }

    /// The store is asked only once, before anything is stopped, since it may hang during the window.
    pub(crate) async fn claim_of(&self, undoing: bool) -> Claim {
        if let Some(claim) = self.claimed.get() {
            return Claim {
                undoing,
                ..claim.clone()
            };
        }
        let mut known = self.o.known_runs().await;
        if !known.contains(self.id()) {
            known.push(self.id().clone());
        }
        let claim = Claim {
            run: Some(self.id().clone()),
            owner: self.o.owner_for(purpose(&self.plan)).await,
            known,
            undoing,
            grace: self.o.settings.lease_grace,
            leaves_dead: false,
            returns_data: false,
            running_voters: self.voters_to_watch(),
        };
        self.claimed.get_or_init(|| claim).clone()
    }

    /// Claims all nodes of the run before anything is changed. The run ends here if a node is in use by somebody else
    /// or does not answer.
    pub(crate) async fn claim(&self) -> Result<(), Halt> {
        let mut nodes = self.concerned();
        // If two centres start at the same moment, one should get all nodes instead of each getting some. The first
        // node decides.
        let first = nodes.pop_first().into_iter().collect();
        self.claim_all(first).await?;
        self.claim_all(nodes).await
    }

    async fn claim_all(&self, nodes: BTreeMap<NodeName, Arc<dyn NodeTransport>>) -> Result<(), Halt> {
        let claim = self.claim_of(false).await;
        let within = self.o.settings.poll;
        let waiting = Unanswered::default();
        let claims = join_all(nodes.into_iter().map(|(name, node)| {
            let (claim, waiting) = (&claim, &waiting);
            async move {
                let claimed = self.o.persistently(within.max(FIRST_PAUSE * 2), || node.claim(claim));
                let claimed = waiting.during(name.clone(), claimed).await;
                (name, claimed)
            }
        }));
        let mut ended = Ok(());
        for (name, report) in self.o.telling(&waiting, claims).await {
            match report {
                Ok(report) => report.undone.iter().for_each(|undone| self.tell_undone(&name, undone)),
                Err(error) => ended = Err(self.fail("claim the node", Some(&name), &error.into())),
            }
        }
        ended
    }

    pub(crate) fn tell_undone(&self, name: &NodeName, undone: &LeftUndone) {
        self.warn(format!("{name}: {undone}"));
    }
}

/// Short description of a run.
pub(crate) fn purpose(plan: &Plan) -> String {
    let name = match plan.operation {
        Operation::ColdBackup | Operation::HotBackup | Operation::InstantBackup => "backup",
        Operation::Restore => match (&plan.backup, plan.previous_of()) {
            (Some((id, _)), _) => return format!("restore of {id}"),
            (None, Some(run)) => return format!("return to the data replaced by run {run}"),
            (None, None) => "restore",
        },
        Operation::Stop => "stop",
        Operation::Start => "start",
        Operation::Restart => "restart",
        Operation::RollingRestart => "rolling restart",
        Operation::Create => "run",
        Operation::Remove => "remove",
        Operation::Format => "format",
    };
    name.to_owned()
}
