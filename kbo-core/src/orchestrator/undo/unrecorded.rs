//! Swaps that the journal lacks. The undo of a restore of topics swaps the deleted partitions in again, and goes on if the journal cannot be
//! written. If it dies then, only the nodes know of those swaps. A recovery asks them, so that it swaps back instead of sweeping.

use futures_util::future::join_all;

use super::Undo;
use crate::ids::NodeName;
use crate::inventory::Dataset;
use crate::plan::{PlannedTopics, Step, TopicTask};
use crate::ports::node::{Held, NodeError, NodeErrorKind};
use crate::run::journal::Entry;
use crate::run::undo::undo_steps;

/// Whether a node that has failed so may tell a later recovery.
fn may_tell(error: &NodeError) -> bool {
    use NodeErrorKind::{Damaged, Io, State};
    !matches!(error.kind, Damaged | Io | State)
}

impl Undo<'_> {
    /// Asks the nodes that may have such a swap. Those that do not answer are [asked again](Self::ask_for_swaps) later.
    pub(super) async fn note_unrecorded_swaps(&self) {
        let has_deleted = self.entries.has_begun(|step| *step == TopicTask::Prepare.into());
        let is_open = has_deleted && !self.entries.is_kept() && !self.entries.has_done(TopicTask::Revert);
        let holders = self.plan.topics.iter().flat_map(PlannedTopics::setting_aside);
        for name in holders.filter(|name| is_open && self.o.cluster.node(name).is_some()) {
            let error = NodeError::new(NodeErrorKind::TimedOut, "it has not been asked yet");
            self.state().unasked.insert(name, error);
        }
        self.ask_for_swaps().await;
    }

    /// Asks all nodes that have not told yet. Returns whether one has a swap that the journal lacked.
    pub(super) async fn ask_for_swaps(&self) -> bool {
        let nodes: Vec<NodeName> = self.state().unasked.keys().cloned().collect();
        let asked = nodes.iter().map(|name| self.held_on(name));
        let mut has_found = false;
        for (name, held) in nodes.iter().zip(join_all(asked.collect::<Vec<_>>()).await) {
            // Steps run side by side, and another one may have had the answer first.
            if self.state().unasked.remove(name).is_none() {
                continue;
            }
            match held {
                Ok(held) => has_found |= self.note_swap(name.clone(), held).await,
                Err(error) => {
                    self.note_silent(name, &error);
                    self.state().unasked.insert(name.clone(), error);
                }
            }
        }
        has_found
    }

    /// Reports the nodes that have not told. Returns whether a later recovery should wait for one of them. If none will ever tell, what was
    /// set aside stays, and the journal may close: an open one would refuse the restore that mends the node.
    pub(super) fn tell_unasked(&self) -> bool {
        let unasked = self.state().unasked.clone();
        for (name, error) in &unasked {
            let hint = match may_tell(error) {
                true => Some(format!(
                    "run `kbo recover` once {name} answers; if it is gone for good, remove it from kbo.toml"
                )),
                false => error.hint.clone(),
            };
            let step = "ask for swapped partitions";
            self.run.add_failure(step, Some(name), error.message.clone(), hint);
        }
        let may_answer = unasked.values().any(may_tell);
        self.state().beyond_recovery |= !unasked.is_empty() && !may_answer;
        may_answer
    }

    /// Whether a node may have a swap that it has not told of.
    pub(crate) fn is_unasked(&self, name: &NodeName) -> bool {
        self.state().unasked.contains_key(name)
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
        self.run.absences().lost = true;
        let stop = Step::stop(&node);
        let mut datasets = held.swapped;
        if datasets.contains(&Dataset::Data) {
            datasets.retain(|dataset| *dataset != Dataset::StreamsState);
        }
        let swap = Step::Swap {
            node,
            datasets,
            previous_of: None,
        };
        for step in [stop, swap] {
            let (at, container) = (self.o.clock.now(), None);
            self.run.journal_or_log(Entry::Intent { at, step, container }).await;
        }
        true
    }
}
