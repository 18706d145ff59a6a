//! How each kind of step is undone, and what follows if an undo fails. Both are in one list, so that a new step gets
//! both.

use super::Step;
use crate::ids::NodeName;
use crate::inventory::Dataset;

/// How a step is undone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Undo<'s> {
    /// Nothing to do: the step only inspects or waits, or its result is harmless and stays.
    Nothing,
    /// The node is started again if it was up before the run.
    Start(&'s NodeName),
    /// The node is stopped again, because it may run on data or in a container that will be reverted.
    Stop(&'s NodeName),
    /// The node's own data are swapped back, and the run's work folder is removed.
    SwapBack(&'s NodeName, &'s [Dataset]),
    /// The node's own container is put back.
    TakeBack(&'s NodeName),
    /// The run's work folder is removed.
    Clean(&'s NodeName),
    /// The unfinished backup is removed from the store.
    Abandon,
    /// The replaced data may already be partly removed. The new state stays, and the undo only starts nodes and cleans
    /// up.
    KeepNew,
    /// Removed containers are gone, and the nodes that were stopped for that stay down.
    KeepDown,
    /// Once the nodes are back, the topics are put back as the plan has found them. For all data, swapping back has done that.
    RevertTopics,
}

/// The consequence for the rest of an undo if one of its steps fails permanently.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Failing {
    /// The step is never part of an undo.
    Never,
    /// Something is left over. It is invisible, and the next run sweeps it.
    Leftover,
    /// The undo ends: a cluster with both old and restored nodes must not run.
    EndsUndo,
    /// The node is stopped and stays down. The others have their own data again.
    LeavesNode,
    /// The node is not up, and nothing waits for it.
    NotStarted,
    /// The quorum may be gone. Waiting for the following brokers, one after the other, would be useless.
    Unready,
}

impl Step {
    /// How the step is undone, and what follows if that fails.
    pub fn reversal(&self) -> (Undo<'_>, Failing) {
        match self {
            Step::Stop { node } => (Undo::Start(node), Failing::EndsUndo),
            Step::Start { node } => (Undo::Stop(node), Failing::NotStarted),
            Step::AwaitQuorum | Step::AwaitBroker { .. } => (Undo::Nothing, Failing::Unready),
            Step::ProveClean { .. } | Step::AwaitIsr => (Undo::Nothing, Failing::Never),
            // A frozen node thaws by itself, and the files linked for it are in the work folder.
            Step::Fence => (Undo::Nothing, Failing::Never),
            Step::Snapshot { node, .. }
            | Step::Link { node, .. }
            | Step::Stage { node, .. }
            | Step::StagePartitions { node, .. }
            | Step::Format { node } => (Undo::Clean(node), Failing::Never),
            Step::Archive { .. } => (Undo::Abandon, Failing::Never),
            Step::SetAside { .. } | Step::Topics { .. } => (Undo::RevertTopics, Failing::Never),
            // The backup exists.
            Step::Commit => (Undo::Nothing, Failing::Never),
            Step::Swap { node, datasets, .. } => (Undo::SwapBack(node, datasets), Failing::Never),
            // A new container stays, so that you can see why it does not come up.
            Step::Create { replace: false, .. } => (Undo::Nothing, Failing::Never),
            Step::Create { node, replace: true } => (Undo::TakeBack(node), Failing::Never),
            Step::Remove { .. } => (Undo::KeepDown, Failing::Never),
            Step::Clean { .. } | Step::DropReplaced { .. } => (Undo::KeepNew, Failing::Leftover),
            // These steps only occur in an undo. A later undo repeats them.
            Step::SwapBack { .. } | Step::TakeBack { .. } => (Undo::Nothing, Failing::LeavesNode),
            Step::Abandon => (Undo::Nothing, Failing::Leftover),
        }
    }
}
