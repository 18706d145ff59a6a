//! The entries of a run's journal.

pub mod order;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::machine::Phase;
use crate::ids::NodeName;
use crate::plan::{Plan, Prior, Step};
use crate::ports::node::{ContainerNow, StartOutcome, StopOutcome, SwapOutcome};

/// The version of the format that this kbo writes without companions. It reads all before it; the first line says which one a journal has.
///
/// 1: kbo 0.1.0, whose first line has no version. 2: the plan holds all that the run decides.
pub const FORMAT: u32 = 2;

/// The format of a run with companions, which is otherwise the same. kbo 0.2 would undo only Kafka's part of it.
const WITH_COMPANIONS: u32 = 3;

fn first_format() -> u32 {
    1
}

/// What a journal's first line says in every format, also in those to come.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    /// Version of the journal's format; 1 if the line names none.
    #[serde(default = "first_format")]
    pub format: u32,
    /// The kbo that began the journal; empty in format 1.
    #[serde(default)]
    pub kbo_version: String,
}

impl Head {
    /// Why this kbo cannot use the journal, and which version can; `None` if it can.
    pub fn refusal(&self) -> Option<String> {
        let Self { format, kbo_version } = self;
        (*format > WITH_COMPANIONS).then(|| {
            format!(
                "the journal has format {format}, and this kbo reads up to {WITH_COMPANIONS}: kbo {kbo_version} wrote it; run `kbo recover` of that version"
            )
        })
    }
}

/// One entry of the journal. It is on disk before the action that it announces begins.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "entry", rename_all = "snake_case")]
pub enum Entry {
    /// The run begins. See [`Head`] for what stays as it is in every format.
    Begin {
        /// Version of the journal's format; 1 if the line names none.
        #[serde(default = "first_format")]
        format: u32,
        /// The kbo that runs; empty in format 1.
        #[serde(default)]
        kbo_version: String,
        /// Start of the run, by the central machine's clock like all times of entries.
        at: Timestamp,
        /// The planned phases and steps.
        plan: Box<Plan>,
        /// State of every container before the run.
        prior: Prior,
    },
    /// A step is about to be taken.
    Intent {
        /// Time just before the step began.
        at: Timestamp,
        /// The step, as in the plan.
        step: Step,
        /// For a stop, or the return of an old container: the container as last seen before it. Older journals may lack it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        container: Option<ContainerNow>,
    },
    /// A step was completed.
    Done {
        /// Time at which the step was seen to be complete.
        at: Timestamp,
        /// The step, as in the plan.
        step: Step,
        /// What the step reported.
        outcome: StepOutcome,
        /// For a stop, a start or a new container: the container after the step. Missing in journals of kbo 0.1.0, or
        /// if the container could not be inspected.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        container: Option<ContainerNow>,
    },
    /// A step failed.
    Failed {
        /// Time at which the failure was seen.
        at: Timestamp,
        /// The step, as in the plan.
        step: Step,
        /// Why the step failed, as text.
        error: String,
    },
    /// Every node has agreed to keep the swapped data. This alone does not keep them. If the store hangs on this line,
    /// the run is undone, and the line may still be written later.
    Keeping {
        /// Time after the last node had agreed.
        at: Timestamp,
    },
    /// A restored cluster is up and no node will revert on its own. From here on the run is cleaned up, not undone.
    Kept {
        /// Time of the decision to keep the data.
        at: Timestamp,
    },
    /// Another process takes over the run to undo it. Nodes may have acted on their own since the last entry.
    TakenOver {
        /// Time of the takeover.
        at: Timestamp,
        /// Whether the nodes hold nothing of the run any more: they have swapped back themselves what was swapped.
        nothing_left: bool,
    },
    /// The node's agent started the container on its own when the run's lease expired, and reported it to the process
    /// that undoes the run.
    StartedAlone {
        /// Time of the report.
        at: Timestamp,
        /// The node whose container was started.
        node: NodeName,
        /// The container as that start left it.
        container: ContainerNow,
        /// Whether the agent has seen the node ready since.
        ready: bool,
        /// Whether it was started on the run's data, which the node had agreed to keep.
        on_trial: bool,
    },
    /// A restore of topics is about to delete or create a topic, or has created it. Its undo changes only topics that it knows.
    ///
    /// With the name `TOPIC/GROUP`, which no topic can have, `ends` are the offsets that the group has committed since the plan, or -1.
    /// kbo 0.2 passes over such an entry.
    Topic {
        /// Time of the entry.
        at: Timestamp,
        /// The topic's name.
        name: String,
        /// Its id, as Kafka prints it; `None` before it is created.
        id: Option<String>,
        /// The end offsets of its partitions with the records that are set aside. Empty if it has none of those, and gets none.
        ends: Vec<i64>,
    },
    /// The undo begins; the entries that follow are its steps.
    UndoStarted {
        /// Time before the first step of the undo.
        at: Timestamp,
    },
    /// The run ended.
    End {
        /// End of the run, including any undo.
        at: Timestamp,
        /// The phase in which it ended.
        phase: Phase,
    },
}

impl Entry {
    /// The first entry of a journal in the format of this kbo.
    pub fn begin(at: Timestamp, kbo_version: &str, plan: Plan, prior: Prior) -> Self {
        Entry::Begin {
            format: if plan.companions.is_empty() {
                FORMAT
            } else {
                WITH_COMPANIONS
            },
            kbo_version: kbo_version.to_owned(),
            at,
            plan: Box::new(plan),
            prior,
        }
    }
}

/// Result of a step, as far as an undo depends on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StepOutcome {
    /// What a stop found.
    Stop(StopOutcome),
    /// What a start found.
    Start(StartOutcome),
    /// Result of a swap or a swap back.
    Swap(SwapOutcome),
    /// Any other step; there is nothing to distinguish.
    Done,
}
