//! The verdict of a rehearsal (`kbo drill`): what a backup's cluster has to serve, the rules by which it is judged, and the result.
//!
//! kbo-sandbox starts the cluster, reads files and brokers, and shows the [`Judge`] what it gets. The [`Rehearsal`] is
//! stored with the record of its run.

mod expected;
mod judge;

use serde::{Deserialize, Serialize};

pub use expected::{ArchivedReplica, Commit, Expected, Log};
pub use judge::{Batches, Judge};

/// A backup was started in throwaway containers, and what Kafka served was compared with it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Rehearsal {
    /// The engine that ran the containers: `local`, its address, or the name of its host.
    pub on: String,
    /// The images in which the nodes ran.
    pub images: Vec<String>,
    /// The versions of Kafka in these images, as far as they are known.
    pub kafka_versions: Vec<String>,
    /// Version of kbo that rehearsed.
    pub kbo_version: String,
    /// Whether only the ends of each partition were read.
    pub sampled: bool,
    /// Seconds from the start of the first node until the cluster was operational; `None` if it never was.
    pub operational_seconds: Option<f64>,
    /// Partitions that were read.
    pub partitions: u64,
    /// Replicas that were read.
    pub replicas: u64,
    /// Records that were read, counted in one replica of each partition.
    pub records: u64,
    /// Groups whose committed offsets were compared.
    pub groups: u64,
    /// What is wrong with the backup, each with the node and the partition; empty if it has passed.
    pub findings: Vec<String>,
}

impl Rehearsal {
    /// Whether the cluster came up and served what the backup holds.
    pub fn has_passed(&self) -> bool {
        self.operational_seconds.is_some() && self.findings.is_empty()
    }
}
