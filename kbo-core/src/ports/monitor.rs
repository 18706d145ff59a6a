//! Progress events of a run.

use std::fmt;
use std::str::FromStr;

use crate::ids::NodeName;
use crate::inventory::Dataset;
use crate::plan::{Plan, Step};
use crate::ports::node::Delay;
use crate::run::machine::Phase;
use crate::text::counted;

/// A progress event, sent in the order in which things happen.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
#[expect(missing_docs, reason = "a field such as `node` is explained by its variant")]
pub enum MonitorEvent {
    /// The run begins. This is everything it will do, unless it has to be undone.
    Begun(Box<Plan>),
    /// The run enters a phase.
    Phase(Phase),
    /// A step of the plan, or of its undo, begins.
    StepStarted {
        /// The step. Its text is the one that the plan prints.
        step: Step,
    },
    /// A step ends.
    StepFinished {
        step: Step,
        /// Duration in seconds.
        seconds: f64,
        /// The error, if it failed.
        error: Option<String>,
    },
    /// Progress of a data transfer.
    Progress {
        /// Node that the data come from or go to.
        node: NodeName,
        /// What is being moved.
        transfer: Transfer,
        /// Bytes transferred so far.
        done: u64,
        /// Estimated total in bytes.
        total: u64,
    },
    /// A problem that does not stop the run.
    Warning {
        message: String,
        /// Whether the run will need attention because of it
        /// ([`Outcome::Attention`](crate::run::report::Outcome::Attention)).
        attention: bool,
    },
    /// What the run is waiting for.
    Waiting(Waiting),
    /// A node that was waited for answers again.
    Answering { node: NodeName },
    /// The run has ended, with or without success. Its report follows.
    Ended,
    /// Something that a node has done within a step, and that needs no action.
    Note { node: NodeName, message: String },
}

/// Begins a line for the operator that a node sends as its progress, in the place of a [`Transfer`].
pub const NODE_NOTE: &str = "note: ";
/// Begins such a line that also goes into the report.
pub const NODE_WARNING: &str = "warning: ";

/// Bytes in transit between a node and the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transfer {
    /// An archive, from the node.
    Archive(Dataset),
    /// An archive, to the node, where it is unpacked.
    Stage(Dataset),
}

impl fmt::Display for Transfer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Transfer::Archive(dataset) => write!(f, "archive {dataset}"),
            Transfer::Stage(dataset) => write!(f, "stage {dataset}"),
        }
    }
}

/// It is not what [`Transfer`] prints.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is no transfer")]
pub struct UnknownTransfer(String);

impl FromStr for Transfer {
    type Err = UnknownTransfer;

    fn from_str(text: &str) -> Result<Self, UnknownTransfer> {
        let of = [Dataset::Config, Dataset::Data].into_iter();
        let mut all = of.flat_map(|dataset| [Transfer::Archive(dataset), Transfer::Stage(dataset)]);
        let known = all.find(|transfer| transfer.to_string() == text);
        known.ok_or_else(|| UnknownTransfer(text.to_owned()))
    }
}

/// What a run waits for. Printed, it is what follows "waiting for".
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(missing_docs, reason = "a field such as `node` is explained by its variant")]
pub enum Waiting {
    /// A node's answer to the run's claim. This may take a while, because the node first undoes what a dead run has
    /// left.
    Claim { node: NodeName },
    /// An engine that does not start a container just now.
    Start { node: NodeName, why: String },
    /// The quorum of controllers.
    Quorum {
        /// Why it is not operational yet.
        why: String,
    },
    /// A broker that does not serve yet, or a controller that does not answer.
    Broker {
        node: NodeName,
        /// Why it is not ready yet.
        why: Delay,
    },
    /// Partitions without their leader or their ISR.
    Partitions {
        /// How many.
        short: usize,
        /// How many partitions of the cluster have no leader.
        leaderless: usize,
    },
    /// The rest of a cluster between two freezes.
    Rest {
        /// How long it is.
        seconds: u64,
    },
    /// A minute without records that a stop could lose.
    Silence {
        /// The topics that have got such records.
        topics: Vec<String>,
    },
    /// The next try of an undo at a node that does not answer.
    NextTry {
        node: NodeName,
        /// What it failed with.
        why: String,
        /// The pause before it.
        seconds: u64,
    },
    /// A companion that is not ready yet.
    Companion { node: NodeName, why: String },
}

impl Waiting {
    /// What is awaited, without the addresses that were tried.
    pub fn briefly(&self) -> String {
        match self {
            Waiting::Quorum { .. } => "the controllers to be operational".to_owned(),
            Waiting::Broker { node, why } => match &why.reason {
                Some(reason) => format!("{node} to be ready: {reason}"),
                None => format!("{node} to be ready"),
            },
            _ => self.to_string(),
        }
    }
}

impl fmt::Display for Waiting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Waiting::Claim { node } => {
                write!(f, "{node} to connect and undo any dead run")
            }
            Waiting::Start { node, why } => write!(f, "{node} to start: {why}"),
            Waiting::Quorum { why } => write!(f, "the controllers to be operational: {why}"),
            Waiting::Broker { node, why } => write!(f, "{node} to be ready: {why}"),
            Waiting::Companion { node, why } => write!(f, "{node} to be ready: {why}"),
            Waiting::Partitions { short, leaderless } => {
                let short = counted(*short, "partition");
                write!(f, "{short} to be in sync again, {leaderless} without a leader")
            }
            Waiting::Rest { seconds } => write!(f, "the cluster to rest for {seconds} s after its freeze"),
            Waiting::Silence { topics } => {
                write!(f, "a minute without new records in {}", crate::text::some_of(topics))
            }
            Waiting::NextTry { node, why, seconds } => write!(f, "{node} ({why}), next try in {seconds} s"),
        }
    }
}

/// Receives progress events. It is called often and from several tasks, so it must return quickly and cannot fail.
pub trait Monitor: Send + Sync {
    /// Receives one event.
    fn event(&self, event: MonitorEvent);
}

/// A monitor that ignores all events.
#[derive(Debug, Clone, Copy, Default)]
pub struct Silent;

impl Monitor for Silent {
    fn event(&self, _event: MonitorEvent) {}
}

#[test]
fn a_waiting_line_has_no_addresses() {
    let why = Delay::of_attempts("Kafka's listener IN at a:1: connection refused".to_owned());
    let (node, why) = (
        "b1".parse().unwrap(),
        why.because("it has loaded 3 partitions".to_owned()),
    );
    assert_eq!(
        Waiting::Broker { node, why }.briefly(),
        "b1 to be ready: it has loaded 3 partitions"
    );
}
