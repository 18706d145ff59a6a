//! The steps that plans are made of.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::TopicTask;
use crate::ids::{NodeName, RunId};
use crate::inventory::Dataset;

/// One step. Idempotent; [`Step::reversal`] says what takes it back.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(tag = "do", rename_all = "snake_case")]
#[expect(missing_docs, reason = "a field such as `node` is explained by its variant")]
pub enum Step {
    /// Stop a node's container.
    Stop { node: NodeName },
    /// Check that Kafka stopped cleanly.
    ProveClean { node: NodeName },
    /// Link or copy the files of a node's datasets into the run's work folder.
    Snapshot { node: NodeName, datasets: Vec<Dataset> },
    /// Link and copy a node's files while its Kafka runs, in preparation for [`Step::Fence`].
    Link { node: NodeName, datasets: Vec<Dataset> },
    /// Freeze all nodes, capture the changes since they were linked, and thaw them once all were frozen.
    Fence,
    /// Start a node's container. For a companion, also wait until it is ready.
    Start { node: NodeName },
    /// Wait until the metadata quorum is operational.
    AwaitQuorum,
    /// Wait until a broker serves requests.
    AwaitBroker { node: NodeName },
    /// Wait until every partition has a leader and a complete ISR, up to a time limit.
    AwaitIsr,
    /// Stream the archive of one dataset from the snapshot to the store.
    Archive { node: NodeName, dataset: Dataset },
    /// Write the manifest, which commits the backup.
    Commit,
    /// Unpack and verify one dataset of the backup, beside the live data.
    Stage { node: NodeName, dataset: Dataset },
    /// Replace the live directories with the staged ones, and set aside what [`Plan::streams`](super::Plan::streams) has for the node.
    Swap {
        node: NodeName,
        /// [`Dataset::StreamsState`] is named only if nothing else is swapped.
        #[serde(with = "stored")]
        datasets: Vec<Dataset>,
        /// If set, use the data that this earlier run replaced instead of staged ones.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        previous_of: Option<RunId>,
    },
    /// Put back the directories that a swap has replaced.
    SwapBack {
        node: NodeName,
        #[serde(with = "stored")]
        datasets: Vec<Dataset>,
    },
    /// Remove the run's work folder with its snapshot, staged data and replaced data.
    Clean {
        node: NodeName,
        /// Whether to keep the replaced data beside the live ones.
        keep_previous: bool,
        /// Whether to keep them until the node has been ready.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        until_ready: bool,
    },
    /// Remove the unfinished backup from the store.
    Abandon,
    /// Create a node's container. An existing one that is to be replaced is set aside.
    Create {
        node: NodeName,
        /// Whether an existing container is replaced.
        replace: bool,
    },
    /// Put back the container that was set aside.
    TakeBack { node: NodeName },
    /// Remove the container that was set aside.
    DropReplaced { node: NodeName },
    /// Remove a node's container. Its data stay.
    Remove { node: NodeName },
    /// Format a node's log dirs beside the live ones.
    Format { node: NodeName },
    /// Unpack and verify the partitions that a node gets from one archive, beside the live data.
    StagePartitions {
        node: NodeName,
        /// The node whose archive it is.
        from: NodeName,
    },
    /// Link a node's replicas of the topics that will be deleted, beside its log dirs.
    SetAside { node: NodeName },
    /// Inspect or change topics through the running brokers.
    Topics {
        /// What to do.
        task: TopicTask,
    },
}

impl Step {
    pub(crate) fn snapshot_of_data(node: &NodeName) -> Self {
        Self::Snapshot {
            node: node.clone(),
            datasets: vec![Dataset::Data],
        }
    }

    pub(crate) fn start(node: &NodeName) -> Self {
        Self::Start { node: node.clone() }
    }

    pub(crate) fn stop(node: &NodeName) -> Self {
        Self::Stop { node: node.clone() }
    }

    /// The node that the step acts on; `None` if it concerns the whole cluster.
    pub fn node(&self) -> Option<&NodeName> {
        match self {
            Step::Stop { node }
            | Step::ProveClean { node }
            | Step::Snapshot { node, .. }
            | Step::Link { node, .. }
            | Step::Start { node }
            | Step::AwaitBroker { node }
            | Step::Archive { node, .. }
            | Step::Stage { node, .. }
            | Step::Swap { node, .. }
            | Step::SwapBack { node, .. }
            | Step::Clean { node, .. }
            | Step::Create { node, .. }
            | Step::TakeBack { node }
            | Step::DropReplaced { node }
            | Step::Remove { node }
            | Step::StagePartitions { node, .. }
            | Step::SetAside { node }
            | Step::Format { node } => Some(node),
            Step::Fence | Step::AwaitQuorum | Step::AwaitIsr | Step::Commit | Step::Abandon | Step::Topics { .. } => {
                None
            }
        }
    }
}

fn list(datasets: &[Dataset]) -> String {
    datasets
        .iter()
        .map(Dataset::to_string)
        .collect::<Vec<_>>()
        .join(" and ")
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Step::Stop { node } => write!(f, "stop {node}"),
            Step::ProveClean { node } => write!(f, "prove that {node} stopped cleanly"),
            Step::Snapshot { node, datasets } => write!(f, "snapshot {} of {node}", list(datasets)),
            Step::Link { node, datasets } => write!(f, "link {} of {node} while it runs", list(datasets)),
            Step::Fence => f.write_str("freeze all nodes at once, capture the changes, thaw them"),
            Step::Start { node } => write!(f, "start {node}"),
            Step::AwaitQuorum => f.write_str("wait until the controllers are operational"),
            Step::AwaitBroker { node } => write!(f, "wait until {node} is ready"),
            Step::AwaitIsr => f.write_str("wait until every partition has its leader and ISR"),
            Step::Archive { node, dataset } => write!(f, "archive {dataset} of {node}"),
            Step::Commit => f.write_str("commit the manifest"),
            Step::Stage { node, dataset } => write!(f, "stage {dataset} of {node}"),
            Step::Swap {
                node,
                datasets,
                previous_of: Some(run),
            } if *datasets != [Dataset::StreamsState] => {
                write!(
                    f,
                    "return {} of {node} to the data that run {run} replaced",
                    list(datasets)
                )
            }
            Step::Swap { node, datasets, .. } => write!(f, "swap {} of {node}", list(datasets)),
            Step::SwapBack { node, datasets } => write!(f, "swap back {} of {node}", list(datasets)),
            Step::Clean {
                node,
                keep_previous: false,
                until_ready: false,
            } => write!(f, "remove the work folder on {node}"),
            Step::Clean {
                node,
                keep_previous: true,
                ..
            } => {
                write!(f, "remove the work folder on {node}, keeping the replaced data")
            }
            Step::Clean { node, .. } => write!(
                f,
                "remove the work folder on {node}, keeping the replaced data until it has been ready"
            ),
            Step::Abandon => f.write_str("remove the unfinished backup from the store"),
            Step::Create { node, replace: false } => write!(f, "create the container of {node}"),
            Step::Create { node, replace: true } => {
                write!(f, "create a new container for {node}, setting the old one aside")
            }
            Step::TakeBack { node } => write!(f, "put back the old container of {node}"),
            Step::DropReplaced { node } => write!(f, "remove the old container of {node}"),
            Step::Remove { node } => write!(f, "remove the container of {node}"),
            Step::Format { node } => write!(f, "format the log dirs of {node}"),
            Step::StagePartitions { node, from } if node == from => write!(f, "stage partitions on {node}"),
            Step::StagePartitions { node, from } => write!(f, "stage partitions on {node} from the archive of {from}"),
            Step::SetAside { node } => write!(f, "set aside the topics to delete on {node}"),
            Step::Topics { task } => task.fmt(f),
        }
    }
}

/// In journals and in `--json`, a swap of the Streams state alone has no datasets.
mod stored {
    use serde::{Deserialize, Deserializer, Serializer};

    use crate::inventory::Dataset;

    pub(super) fn serialize<S: Serializer>(datasets: &[Dataset], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(datasets.iter().filter(|dataset| **dataset != Dataset::StreamsState))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Dataset>, D::Error> {
        let datasets = Vec::deserialize(deserializer)?;
        Ok(if datasets.is_empty() {
            vec![Dataset::StreamsState]
        } else {
            datasets
        })
    }
}
