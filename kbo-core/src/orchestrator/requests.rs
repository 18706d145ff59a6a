//! How the orchestrator asks nodes: one or all, with a deadline or with retries.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};

use super::Orchestrator;
use crate::ids::NodeName;
use crate::inventory::{Companion, Member, Node};
use crate::plan::Prior;
use crate::ports::node::{
    FactsRequest, KafkaAnswer, KafkaQuestion, NodeError, NodeErrorKind, NodeFacts, NodeTransport,
};
use crate::run::cancel::Urgency;

/// First pause before a node is asked again. It grows up to [`LONGEST_PAUSE`].
pub(super) const FIRST_PAUSE: Duration = Duration::from_secs(1);

const LONGEST_PAUSE: Duration = Duration::from_secs(15);

/// A process that notices a deadline this much too late was suspended.
const OVERSLEPT: Duration = Duration::from_secs(10);

impl Orchestrator {
    /// The transport of a node.
    pub(super) fn transport(&self, name: &NodeName) -> Result<Arc<dyn NodeTransport>, NodeError> {
        let missing = || {
            NodeError::new(
                NodeErrorKind::State,
                format!("{name} is not among the configured nodes"),
            )
        };
        self.nodes.get(name).cloned().ok_or_else(missing)
    }

    /// Runs an operation on every node, with limited concurrency, and collects the results.
    pub(super) async fn on_all<T, F, Fut>(&self, operation: F) -> Vec<(NodeName, Result<T, NodeError>)>
    where
        F: Fn(Node, Arc<dyn NodeTransport>) -> Fut,
        Fut: Future<Output = Result<T, NodeError>>,
    {
        let nodes = self.cluster.start_order().iter();
        let nodes = nodes.map(|node| (node.name.clone(), node.clone())).collect();
        self.on_each(nodes, operation).await
    }

    /// The same on every node and companion.
    pub(super) async fn on_members<T, F, Fut>(&self, operation: F) -> Vec<(NodeName, Result<T, NodeError>)>
    where
        F: Fn(NodeName, Arc<dyn NodeTransport>) -> Fut,
        Fut: Future<Output = Result<T, NodeError>>,
    {
        self.on_each(self.nodes_and(|_| true), operation).await
    }

    /// All nodes and the companions that match, for [`Self::on_each`].
    pub(super) fn nodes_and(&self, matches: impl Fn(&Companion) -> bool) -> Vec<(NodeName, NodeName)> {
        let names = self.cluster.members().map(Member::name);
        let names = names.filter(|name| self.cluster.companion(name).is_none_or(&matches));
        names.map(|name| (name.clone(), name.clone())).collect()
    }

    /// The same on those that are named, each with its argument.
    pub(super) async fn on_each<A, T, F, Fut>(
        &self,
        named: Vec<(NodeName, A)>,
        operation: F,
    ) -> Vec<(NodeName, Result<T, NodeError>)>
    where
        F: Fn(A, Arc<dyn NodeTransport>) -> Fut,
        Fut: Future<Output = Result<T, NodeError>>,
    {
        let operation = &operation;
        let work = named.into_iter().map(|(name, argument)| async move {
            let answer = async { operation(argument, self.transport(&name)?).await }.await;
            (name, answer)
        });
        // Requests cost the centre little. Send them to all nodes at once, so that a slow node does not delay the
        // others.
        // A closure over references that is held across an await keeps the compiler from proving `Send`.
        let work: Vec<_> = work.collect();
        stream::iter(work).buffer_unordered(64).collect().await
    }

    /// Repeats `attempt` until it succeeds, fails permanently, or `within` has passed.
    pub(super) async fn persistently<T, Fut>(&self, within: Duration, attempt: impl Fn() -> Fut) -> Result<T, NodeError>
    where
        Fut: Future<Output = Result<T, NodeError>>,
    {
        let from = self.clock.monotonic();
        let mut pause = FIRST_PAUSE;
        loop {
            let error = match attempt().await {
                Ok(value) => return Ok(value),
                Err(error) => error,
            };
            let is_final = matches!(error.kind, NodeErrorKind::LeaseLost | NodeErrorKind::Taken);
            let hurry = self.cancel.urgency() >= Urgency::Hurry;
            let spent = self.elapsed(from) + pause;
            if is_final || hurry || spent > within {
                return Err(error);
            }
            tracing::warn!("trying again in {} s: {error}", pause.as_secs());
            self.clock.sleep(pause).await;
            pause = (pause * 2).min(LONGEST_PAUSE);
        }
    }

    /// Facts without a look at the files in the directories.
    pub(super) async fn log_dirs_now(&self, name: &NodeName) -> Result<NodeFacts, NodeError> {
        self.transport(name)?.facts(&FactsRequest { datasets: vec![] }).await
    }

    /// Current state of all containers, those of companions too.
    pub async fn states(&self) -> (Prior, Vec<(NodeName, NodeError)>) {
        let mut states = Prior::new();
        let mut errors = vec![];
        for (name, state) in self
            .on_members(|_, transport| async move { transport.state().await })
            .await
        {
            match state {
                Ok(state) => drop(states.insert(name, state)),
                Err(error) => errors.push((name, error)),
            }
        }
        (states, errors)
    }

    /// [`Self::log_dirs_now`] of every node, and of the companions with data.
    pub(super) async fn brief_facts(&self) -> Vec<(NodeName, Result<NodeFacts, NodeError>)> {
        self.on_each(self.nodes_and(Companion::has_data), |name, _| async move {
            self.log_dirs_now(&name).await
        })
        .await
    }

    pub(super) async fn kafka(&self, node: &Node, question: KafkaQuestion) -> Result<KafkaAnswer, NodeError> {
        self.transport(&node.name)?.kafka(question).await
    }

    /// The result of `work`; `None` if it is abandoned after `limit`.
    pub(super) async fn within<T>(&self, limit: Duration, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            result = work => Some(result),
            () = self.clock.expire(limit) => None,
        }
    }

    /// The result of `ask`, which may be repeated and takes at most `limit`. Only a process that was suspended outlasts that. Its answers
    /// are lost or outdated, and the nodes may have gone on alone, so it asks again.
    pub(super) async fn while_awake<F: Future>(&self, limit: Duration, ask: impl Fn() -> F) -> F::Output {
        let from = self.clock.monotonic();
        let answer = ask().await;
        if self.elapsed(from) <= limit + OVERSLEPT {
            return answer;
        }
        drop(answer);
        ask().await
    }

    /// The time that has passed since a reading of the monotonic clock.
    pub(super) fn elapsed(&self, since: Duration) -> Duration {
        self.clock.monotonic().saturating_sub(since)
    }
}

impl NodeError {
    /// The same with the node in its message, for a step that names none.
    pub(super) fn on(mut self, node: &NodeName) -> Self {
        self.message = format!("{node}: {self}");
        self
    }
}
