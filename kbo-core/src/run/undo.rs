//! The steps that undo an unfinished run, derived from its journal alone. The running process and `kbo recover` share
//! this code.

use std::collections::{BTreeMap, BTreeSet};

use super::journal::{Entry, StepOutcome};
use super::machine::{Operation, Phase};
use crate::ids::NodeName;
use crate::inventory::{Cluster, Companion, Dataset, Member, Node};
use crate::plan::{Plan, Prior, Step, TopicTask, Undo, starts};
use crate::planted::{self, Planted};
use crate::ports::node::StopOutcome;

/// State of a run according to its journal.
#[derive(Debug, Default)]
struct History<'a> {
    plan: Option<&'a Plan>,
    prior: Option<&'a Prior>,
    /// Nodes that this run stopped, or may have stopped.
    stopped: BTreeSet<NodeName>,
    /// Those of them that were running when the run stopped them.
    ran: BTreeSet<NodeName>,
    /// Nodes whose directories are swapped, or may be.
    swapped: Vec<(NodeName, Vec<Dataset>)>,
    /// Nodes that were started on swapped directories or new containers, or may have been.
    started: BTreeSet<NodeName>,
    /// Those of them that have not been stopped since. A companion remembers what it has read.
    exposed: BTreeSet<NodeName>,
    /// Whether single topics have been changed, or may have been, and are not put back yet.
    has_changed_topics: bool,
    /// Nodes that may have a work folder of the run.
    worked_on: BTreeSet<NodeName>,
    /// Nodes whose containers were replaced, or may have been.
    replaced: Vec<NodeName>,
    removal_begun: bool,
    backup_begun: bool,
    committed: bool,
    operational: bool,
    taken_over: bool,
    /// Completed steps.
    finished: Vec<&'a Step>,
    undoing: bool,
    has_failed: bool,
    /// A `kbo stop` that completed all its steps and died before its last journal line. There is nothing to undo.
    is_whole_stop: bool,
    /// Nodes on which the removal of replaced data has begun. The value tells whether the data are kept until the node
    /// is ready.
    cleaned: BTreeMap<NodeName, bool>,
}

/// Nodes that the run stopped, or may have stopped, and that are no longer in kbo.toml: no step will start them.
pub fn forgotten(entries: &[Entry], cluster: &Cluster) -> Vec<NodeName> {
    let history = History::by(entries);
    if history.is_whole_stop {
        return vec![];
    }
    let was_up = |name: &&NodeName| {
        let state = history.prior.and_then(|prior| prior.get(*name));
        state.is_some_and(|state| state.is_up())
    };
    let gone = history.stopped.iter().filter(|name| cluster.member(name).is_none());
    gone.filter(was_up).cloned().collect()
}

/// Companions whose data the undo has to swap back, and for which `cluster` names no directories.
pub(crate) fn unconfigured(entries: &[Entry], cluster: &Cluster) -> Vec<NodeName> {
    let history = History::by(entries);
    let names = history.plan.iter().flat_map(|plan| &plan.companions);
    let has_data = |name: &NodeName| {
        history
            .swapped
            .iter()
            .any(|(node, datasets)| node == name && datasets.contains(&Dataset::Data))
    };
    let is_swapped = |name: &NodeName| !history.operational && has_data(name);
    let lacking = names.filter(|name| is_swapped(name) && !cluster.companion(name).is_some_and(Companion::has_data));
    lacking.cloned().collect()
}

/// Members whose data the undo would have to swap back, and which are no longer in `cluster`.
pub(crate) fn left_swapped(entries: &[Entry], cluster: &Cluster) -> Vec<NodeName> {
    let history = History::by(entries);
    let swapped = history.swapped.iter().map(|(node, _)| node);
    let left = swapped.filter(|name| !history.operational && cluster.member(name).is_none());
    left.cloned().collect()
}

/// Whether all brokers of a restore of whole log dirs have served clients on the restored data, which may have their records.
pub(crate) fn has_served(entries: &[Entry]) -> bool {
    let is_whole = |plan: &Plan| plan.operation == Operation::Restore && plan.topics.is_none();
    let is_proof = |entry: &Entry| matches!(entry, Entry::Intent { step, .. } if *step == TopicTask::Verify.into());
    matches!(entries.first(), Some(Entry::Begin { plan, .. }) if is_whole(plan)) && entries.iter().any(is_proof)
}

impl<'a> History<'a> {
    fn by(entries: &'a [Entry]) -> Self {
        let mut history = History::default();
        for entry in entries {
            let undoing = history.undoing;
            match entry {
                Entry::Begin { plan, prior, .. } => {
                    history.plan = Some(&**plan);
                    history.prior = Some(prior);
                }
                Entry::Intent { step, .. } => history.intend(step, undoing),
                Entry::Done { step, outcome, .. } => {
                    history.finished.push(step);
                    history.done(step, *outcome, undoing);
                }
                Entry::Kept { .. } => history.operational = true,
                Entry::TakenOver { nothing_left, .. } => {
                    history.take_over();
                    if *nothing_left {
                        history.swapped.clear();
                    }
                }
                Entry::UndoStarted { .. } => history.undoing = true,
                Entry::Failed { .. } => history.has_failed = true,
                Entry::StartedAlone {
                    node, on_trial: false, ..
                } => _ = history.exposed.remove(node),
                Entry::Keeping { .. } | Entry::StartedAlone { .. } | Entry::Topic { .. } | Entry::End { .. } => {}
            }
        }
        history
    }

    /// A run that has done its work reports success even if its last lines cannot be written, so it must not be reverted. This
    /// is decided when the run is first taken over: the lines of an interrupted recovery do not change it.
    fn take_over(&mut self) {
        self.taken_over = true;
        let Some(plan) = self.plan.filter(|_| !self.undoing && !self.has_failed) else {
            return;
        };
        let work = plan
            .phases
            .iter()
            .filter(|planned| !matches!(planned.phase, Phase::Settling | Phase::Cleaning));
        if work
            .flat_map(|planned| &planned.steps)
            .all(|step| self.finished.contains(&step))
        {
            self.is_whole_stop = plan.operation == Operation::Stop && !planted::is(Planted::StopUndoneAfterAll);
            self.operational |= plan.operation == Operation::Create;
        }
    }

    fn intend(&mut self, step: &Step, undoing: bool) {
        match step.reversal().0 {
            Undo::Nothing | Undo::RevertTopics => {}
            Undo::Start(node) => _ = self.stopped.insert(node.clone()),
            Undo::Stop(node) if !self.swapped.is_empty() || !self.replaced.is_empty() => {
                self.started.insert(node.clone());
                self.exposed.extend((!undoing).then(|| node.clone()));
            }
            Undo::Stop(_) => {}
            Undo::SwapBack(node, datasets) => {
                self.worked_on.insert(node.clone());
                self.swapped.push((node.clone(), datasets.to_vec()));
            }
            Undo::TakeBack(node) => self.replaced.push(node.clone()),
            Undo::Clean(node) => _ = self.worked_on.insert(node.clone()),
            Undo::Abandon => self.backup_begun = true,
            // An undo sweeps, too.
            Undo::KeepNew if undoing => {}
            Undo::KeepNew => self.operational = true,
            Undo::KeepDown => self.removal_begun = true,
        }
        match step {
            Step::Clean { node, until_ready, .. } if !undoing => _ = self.cleaned.insert(node.clone(), *until_ready),
            Step::Topics {
                task: TopicTask::Prepare,
            } => self.has_changed_topics = self.plan.is_some_and(|plan| plan.topics.is_some()),
            // The run was recorded as kept too late: the swap has been reverted.
            Step::SwapBack { .. } => self.operational = false,
            _ => {}
        }
    }

    fn done(&mut self, step: &Step, outcome: StepOutcome, undoing: bool) {
        match (step, outcome) {
            (Step::Stop { node }, StepOutcome::Stop(StopOutcome::Stopped)) => {
                self.ran.insert(node.clone());
                self.exposed.remove(node);
            }
            (Step::Stop { node }, StepOutcome::Stop(StopOutcome::AlreadyStopped))
                if !undoing && !self.ran.contains(node) && !planted::is(Planted::StartedThoughDownBefore) =>
            {
                self.stopped.remove(node);
            }
            (Step::TakeBack { node } | Step::DropReplaced { node }, _) => {
                self.replaced.retain(|replaced| replaced != node)
            }
            (Step::SwapBack { node, .. }, _) => self.swapped.retain(|(swapped, _)| swapped != node),
            (Step::Commit, _) => self.committed = true,
            (
                Step::Topics {
                    task: TopicTask::Revert,
                },
                _,
            ) => self.has_changed_topics = false,
            (Step::Stop { node }, _) => _ = self.exposed.remove(node),
            _ => {}
        }
    }

    /// Whether more than the state of Streams applications is swapped. That state alone goes back while Kafka runs.
    fn has_swapped_data(&self) -> bool {
        let is_only_state = |name| self.plan.is_some_and(|plan| plan.is_unswapped_companion(name));
        self.swapped.iter().any(|(name, _)| !is_only_state(name))
    }

    /// The stops with which an undo begins, and the starts of companions that follow those of the nodes.
    fn companions(&self, cluster: &Cluster, prior: &Prior) -> (Vec<Step>, Vec<Step>) {
        let was_up = |name: &NodeName| prior.get(name).is_some_and(|state| state.is_up());
        let names = cluster.companions().iter().map(|companion| &companion.name);
        let names = names.filter(|name| self.stopped.contains(*name) && was_up(name));
        // After a takeover their agents may have started any of them.
        let are_all_concerned = self.has_swapped_data() || self.has_changed_topics;
        let is_concerned = |name: &NodeName| are_all_concerned || self.swapped.iter().any(|(node, _)| node == name);
        let is_exposed = |name: &NodeName| self.exposed.contains(name) || self.taken_over && is_concerned(name);
        let must_stop = |name: &&NodeName| !self.operational && is_exposed(name);
        let stops = names.clone().rev().filter(must_stop).map(Step::stop);
        (stops.collect(), names.map(Step::start).collect())
    }
}

/// The steps that return the cluster to its state before the run; empty if there is nothing to undo.
///
/// Companions and nodes that run on restored data are stopped first, brokers before controllers, and their data swapped back. Then the
/// controllers start, then the brokers and the companions, each until it is ready. Work folders and an unfinished backup are removed last.
///
/// A `start` or `stop` is undone only as far as it took nodes down. Containers that replaced others are reverted; other
/// new containers stay, so that a failed start can be examined. A removal of containers that has begun is not undone.
pub fn undo_steps(entries: &[Entry], cluster: &Cluster) -> Vec<Step> {
    let history = History::by(entries);
    let (Some(plan), Some(prior)) = (history.plan, history.prior) else {
        return vec![];
    };
    if history.is_whole_stop {
        return vec![];
    }
    let (mut steps, companions) = history.companions(cluster, prior);

    // Once the cluster is up on restored data, the restore is complete except for cleaning, and is not reverted.
    let replaces_data = matches!(plan.operation, Operation::Restore | Operation::Format);
    let take_back = replaces_data && !history.operational && !history.swapped.is_empty();
    let put_back = !history.operational && !history.replaced.is_empty();
    if take_back || put_back {
        // After a takeover any node may be running: its agent may have started it when the lease expired.
        let may_be_up = |node: &Node| {
            let was_up = prior.get(&node.name).is_some_and(|state| state.is_up());
            // A restore of topics leaves the other nodes running.
            let is_concerned = plan.topics.is_none() || history.stopped.contains(&node.name);
            history.started.contains(&node.name) || history.taken_over && was_up && is_concerned
        };
        let are_all_new = take_back && history.has_swapped_data();
        let is_on_new = |node: &Node| may_be_up(node) && (are_all_new || history.replaced.contains(&node.name));
        // All brokers stop before the first controller, including those that already have their previous container
        // back.
        let mut nodes = cluster.start_order().iter();
        let stops_controller = nodes.any(|node| node.role.is_controller() && is_on_new(node));
        let started = cluster.stop_order().filter(|node| {
            let is_before = stops_controller && !node.role.is_controller() && history.stopped.contains(&node.name);
            is_on_new(node) || is_before && may_be_up(node)
        });
        steps.extend(started.map(|node| Step::stop(&node.name)));
        let swapped = history
            .swapped
            .iter()
            // A recovery reports members that are no longer in kbo.toml, and goes on without them.
            .filter(|(node, _)| cluster.member(node).is_some())
            .map(|(node, datasets)| (node.clone(), datasets.clone()));
        if !planted::is(Planted::NothingSwappedBack) {
            steps.extend(swapped.map(|(node, datasets)| Step::SwapBack { node, datasets }));
        }
        steps.extend(
            history
                .replaced
                .iter()
                .map(|node| Step::TakeBack { node: node.clone() }),
        );
    }
    if history.removal_begun {
        return steps;
    }

    // Start only what was running before the run. An intent without an outcome does not tell whether the node was.
    let started = starts(cluster, |node| {
        let was_up = prior.get(&node.name).is_some_and(|state| state.is_up());
        history.stopped.contains(&node.name) && (was_up || planted::is(Planted::StartedThoughDownBefore))
    });
    steps.extend(plan.groups.arranged(started));
    if !planted::is(Planted::CompanionsLeftDown) {
        steps.extend(companions);
    }

    // The new containers work, so the replaced ones are no longer needed. They would block the next replacement.
    if history.operational {
        steps.extend(
            history
                .replaced
                .iter()
                .map(|node| Step::DropReplaced { node: node.clone() }),
        );
    }
    let worked_on = cluster
        .members()
        .map(Member::name)
        .filter(|name| history.worked_on.contains(*name));
    // Replaced data that the operator asked to keep stay, unless they have been swapped back.
    // So do restored data that are swapped back after they have served clients.
    let keep_previous = if history.operational {
        plan.keeps_previous()
    } else {
        has_served(entries)
    };
    // A restore that ended before it checked the whole cluster proves nothing about the data, so the replaced data
    // stay. The operator agreed to lose what a format replaces.
    let is_kept =
        history.operational && plan.operation == Operation::Restore && !plan.discard_previous && !keep_previous;
    let until_ready = |name: &NodeName| is_kept && history.cleaned.get(name).copied().unwrap_or(true);
    steps.extend(worked_on.map(|node| Step::Clean {
        node: node.clone(),
        keep_previous,
        until_ready: until_ready(node),
    }));
    if history.backup_begun && !history.committed {
        steps.push(Step::Abandon);
    }
    steps
}

#[cfg(test)]
mod tests;
