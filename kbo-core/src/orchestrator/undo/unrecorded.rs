//! Swaps that the journal lacks. The undo of a restore of topics swaps the deleted partitions in again, and goes on if the journal cannot be
//! written. If it dies then, only the nodes know of those swaps. A recovery asks them, so that it swaps back instead of sweeping.

use futures_util::future::join_all;

use super::Undo;
use crate::ids::NodeName;
use crate::journal::Entry;
use crate::plan::{Step, TopicTask};
use crate::ports::node::{Held, NodeError};
use crate::undo::undo_steps;

impl Undo<'_> {
    /// Asks the nodes that may have such a swap. Those that do not answer are [asked later](Self::ask_again).
    pub(super) async fn note_unrecorded_swaps(&self) {
        let has_deleted = self.entries.has_begun(|step| *step == TopicTask::Prepare.into());
        if let Some(topics) = self
            .plan
            .topics
            .as_ref()
            .filter(|_| has_deleted && !self.entries.is_kept())
        {
            let mut nodes = topics.setting_aside();
            nodes.retain(|name| self.o.cluster.node(name).is_some() && self.facts.prior.contains_key(name));
            self.ask_for_swaps(nodes).await;
        }
    }

    /// Asks all nodes that have not answered yet. Returns whether one has a swap that the journal lacked.
    pub(super) async fn ask_again(&self) -> bool {
        let nodes: Vec<NodeName> = self.state().unasked.keys().cloned().collect();
        self.ask_for_swaps(nodes).await
    }

    /// Reports the nodes that have not answered yet. Returns whether there are any.
    pub(super) fn tell_unasked(&self) -> bool {
        let unasked = self.state().unasked.clone();
        for (name, error) in &unasked {
            let hint = format!("run `kbo recover` once {name} answers");
            (self.run).add_failure(
                "ask for swapped partitions",
                Some(name),
                error.message.clone(),
                Some(hint),
            );
        }
        !unasked.is_empty()
    }

    async fn ask_for_swaps(&self, nodes: impl IntoIterator<Item = NodeName>) -> bool {
        let asked = nodes.into_iter().map(|name| async move {
            let held = self.held_on(&name).await;
            (name, held)
        });
        let mut has_found = false;
        for (name, held) in join_all(asked.collect::<Vec<_>>()).await {
            match held {
                Ok(held) => {
                    self.state().unasked.remove(&name);
                    has_found |= self.note_swap(name, held).await;
                }
                Err(error) => {
                    self.note_silent(&name, &error);
                    self.state().unasked.insert(name, error);
                }
            }
        }
        has_found
    }

    async fn held_on(&self, name: &NodeName) -> Result<Held, NodeError> {
        self.in_time(name, self.o.transport(name)?.holds(self.run.id())).await
    }

    /// Returns whether the node has a swap that the journal lacked.
    async fn note_swap(&self, node: NodeName, held: Held) -> bool {
        let is_known = |step: &Step| matches!(step, Step::SwapBack { .. }) && step.node() == Some(&node);
        if held.swapped.is_empty() || undo_steps(&self.entries.all(), &self.o.cluster).iter().any(is_known) {
            return false;
        }
        let stop = Step::stop(&node);
        let swap = Step::Swap {
            node,
            datasets: held.swapped,
            previous_of: None,
        };
        for step in [stop, swap] {
            let (at, container) = (self.o.clock.now(), None);
            self.run.journal_or_log(Entry::Intent { at, step, container }).await;
        }
        true
    }
}
