//! The port to a node's data: facts, snapshots, archives, staging, swaps and cleaning.

pub mod reuse;

use std::collections::BTreeSet;

use async_trait::async_trait;
use serde::{Deserialize, Serialize};

use crate::container::Body;
use crate::ids::{ClusterId, NodeName, RunId};
use crate::inventory::Dataset;
use crate::manifest::{ArchiveRecord, CleanStopProof, DirRecord, FileList, Hashed, Sha256};
use crate::ports::changes::Changes;
use crate::ports::facts::{DirSpace, FactsRequest, NodeFacts};
#[cfg(doc)]
use crate::ports::node::NodeErrorKind;
use crate::ports::node::{Named, NodeError, PartitionState, TopicSettings};
#[cfg(doc)]
use crate::ports::store::BackupStore;
use crate::ports::stream::{ByteSink, ByteSource};
use crate::ports::topics::StagedPartition;

/// The directories of a node.
///
/// # Contract
///
/// Every implementation passes `kbo_testing::conformance::data`.
///
/// - **Data in use is not touched.** What needs the container stopped fails with [`NodeErrorKind::State`] while it runs.
/// - **Atomicity.** `swap` and `swap_back` change each directory by one rename, so none is ever half swapped. If
///   `snapshot` or `stage` fails, it leaves nothing that could be mistaken for a complete result.
/// - **No files in log.dirs.** All files of kbo are in a work folder beside the directory they belong to.
/// - **Streams.** `archive` and `stage` end early when the sink or source fails. The caller cleans up with `clean`.
#[async_trait]
pub trait NodeData: Named {
    /// Collects the facts for preflight. Changes nothing, except for test hardlinks beside the directories.
    async fn facts(&self, request: &FactsRequest) -> Result<NodeFacts, NodeError>;

    /// Free space on the filesystems of the datasets. Answered at any time, even while the node sends an archive.
    async fn space(&self, datasets: &[Dataset]) -> Result<Vec<DirSpace>, NodeError>;

    /// Checks in the log dirs whether Kafka stopped cleanly. The container must be stopped.
    async fn prove_clean(&self) -> Result<CleanStopProof, NodeError>;

    /// Takes a snapshot of the datasets in the run's work folder. Data must be at rest, configuration may be in use.
    async fn snapshot(&self, request: &SnapshotRequest) -> Result<SnapshotReport, NodeError>;

    /// Streams a dataset of the run's snapshot into the sink, as tar.zst. If the sink has a key to cut by
    /// ([`ByteSink::cut`]), a node may send the archive in chunks instead, without those that the sink already has.
    async fn archive(&self, request: &ArchiveRequest, sink: &mut dyn ByteSink) -> Result<ArchiveReport, NodeError>;

    /// Compares files of a data archive with the live ones, and holds what matches for the run's `stage`.
    async fn reuse(&self, request: &reuse::ReuseRequest) -> Result<reuse::ReuseReport, NodeError>;

    /// Unpacks an archive beside the live directories, and verifies it with the archive's SHA-256. It may arrive in
    /// chunks ([`BackupStore::open_for_node`]).
    async fn stage(&self, request: &StageRequest, source: &mut dyn ByteSource) -> Result<StageReport, NodeError>;

    /// Formats log dirs beside the live ones, ready for `swap`, with Kafka's own tool in a one-shot container. The
    /// node's container must be stopped or missing.
    async fn format(&self, request: &FormatRequest) -> Result<FormatReport, NodeError>;

    /// Replaces the live directories with the run's staged ones. The container must be stopped. Kept data may need a
    /// repair first, as in [`Self::swap_back`].
    async fn swap(&self, request: &SwapRequest) -> Result<SwapOutcome, NodeError>;

    /// Reverts `swap`: the live directories are those from before it. [`NodeErrorKind::Damaged`] asks for a
    /// [repair](reuse::Delivery::Repair) first.
    async fn swap_back(&self, request: &SwapRequest) -> Result<SwapOutcome, NodeError>;

    /// Removes work folders: those of one run, or all except those listed.
    async fn clean(&self, request: &CleanRequest) -> Result<CleanReport, NodeError>;
}

/// Which datasets to put into a snapshot, and for which run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotRequest {
    /// The run whose work folder receives the files.
    pub run: RunId,
    /// What to take.
    pub datasets: Vec<Dataset>,
}

/// A snapshot as taken.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SnapshotReport {
    /// Files that were hardlinked, completely or up to a certain length.
    pub linked_files: u64,
    /// Bytes that did not have to be copied.
    pub linked_bytes: u64,
    /// Number of files that were copied instead of hardlinked.
    pub copied_files: u64,
    /// Size of the copied files. Hardlinked files do not count.
    pub copied_bytes: u64,
    /// Total bytes by dataset: the size of each archive before compression.
    pub bytes: Vec<(Dataset, u64)>,
    /// Irregularities that do not prevent the backup.
    pub warnings: Vec<String>,
    /// For an instant backup: what the snapshot's metadata log says about the replicas, if it can be read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replication: Option<Replication>,
    /// For an instant backup: the partitions whose segments compaction was exchanging.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub compacting: Vec<String>,
}

/// The state of the cluster's replicas, according to one node's metadata log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replication {
    /// The settings of topics, and how far that log reaches.
    pub settings: TopicSettings,
    /// The partitions that lack a leader, or have a replica outside their ISR.
    pub short: Vec<PartitionState>,
}

/// A request for an archive of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchiveRequest {
    /// Whose snapshot.
    pub run: RunId,
    /// The dataset of that snapshot that goes into the archive.
    pub dataset: Dataset,
    /// zstd level, 1 to 19; 0 does not compress.
    pub level: i32,
    /// Compression threads; 0 for one per CPU of the node.
    pub threads: u32,
    /// If not empty, the archive has these small files of the container instead of the snapshot, each under its path there.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mounted_files: Vec<String>,
    /// Whether a node that lacks a part of its data is archived all the same. What it lacks is then reported as damage.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_salvage: bool,
}

/// An archive as sent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchiveReport {
    /// Size of the archive in bytes. Less is sent if it is sent in chunks.
    pub size: u64,
    /// SHA-256 of the archive.
    pub sha256: Sha256,
    /// What that is the hash of.
    pub hashed: Hashed,
    /// Total size of the archived files in bytes.
    pub raw_size: u64,
    /// Bytes of the files that the node has read for it.
    #[serde(default)]
    pub read_size: u64,
    /// The directories that the archive holds.
    pub dirs: Vec<DirRecord>,
    /// Disk space in bytes that each directory needs.
    pub dir_sizes: Vec<u64>,
    /// Number of files, directories and links.
    pub entries: u64,
    /// Position of the file list in the archive.
    pub list: FileList,
    /// Damage in the source, such as record batches with a wrong checksum, as `path: description`. The files are
    /// archived as found.
    pub damage: Vec<String>,
    /// Properties that could not be verified, although there is no sign of a problem.
    #[serde(default)]
    pub caveats: Vec<String>,
    /// For a broker's data: the brokers that hold the cluster's data, if the metadata log could be read.
    #[serde(default)]
    pub holders: Option<Holders>,
}

impl ArchiveReport {
    /// The archive as the manifest records it.
    pub fn record(self, node: NodeName, dataset: Dataset) -> ArchiveRecord {
        ArchiveRecord {
            name: ArchiveRecord::file_name(&node, dataset),
            node,
            dataset,
            size: self.size,
            sha256: self.sha256,
            hashed: self.hashed,
            raw_size: self.raw_size,
            dirs: self.dirs,
            dir_sizes: self.dir_sizes,
            entries: self.entries,
            list: Some(self.list),
        }
    }
}

/// The brokers that hold the cluster's data, according to one node's metadata log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holders {
    /// Last offset of that log. If nodes disagree, the one with the highest offset is right.
    pub end: i64,
    /// `node.id` of every broker that has partitions.
    pub brokers: BTreeSet<i32>,
}

/// A request to stage one dataset for a restore.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StageRequest {
    /// The run whose work folder receives the files.
    pub run: RunId,
    /// The dataset that the archive holds.
    pub dataset: Dataset,
    /// Expected SHA-256 of the archive.
    pub sha256: Sha256,
    /// What that is the hash of.
    pub hashed: Hashed,
    /// Directories in the archive. They are restored in this order to the node's configured ones.
    pub dirs: Vec<DirRecord>,
    /// Total size of the files in bytes. The deadline is derived from it.
    pub raw_size: u64,
    /// If there are any, only these partitions are staged, in addition to those that the run has staged before. `swap`
    /// then exchanges them instead of whole log dirs. The archive may be another node's.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub partitions: Vec<StagedPartition>,
    /// How the staged files differ from the archive. Ignored with `partitions`.
    #[serde(default, skip_serializing_if = "Changes::is_empty")]
    pub changes: Changes,
}

/// A dataset as staged.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StageReport {
    /// Number of files that were unpacked.
    pub files: u64,
    /// Their total size in bytes.
    pub bytes: u64,
}

/// Which directories to exchange for staged or kept ones, or to put back.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SwapRequest {
    /// The run that staged the datasets.
    pub run: RunId,
    /// The datasets whose directories are exchanged.
    pub datasets: Vec<Dataset>,
    /// If set, swap in the data that this earlier run replaced and kept, instead of what `run` has staged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous_of: Option<RunId>,
    /// For a swap: the directories of a companion's Streams applications to set aside, as its facts name them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub streams: Vec<String>,
}

/// Result of a swap or a swap back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SwapOutcome {
    /// At least one directory was swapped.
    Swapped,
    /// Nothing had to be swapped.
    AlreadySwapped,
}

/// Selects the work folders to remove.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CleanRequest {
    /// Everything of this run: snapshots, staged data and replaced data.
    Run(RunId),
    /// Everything of this run except the replaced data, which are kept as `<directory>.previous-<run>`.
    /// After a swap back it keeps the restored data instead, and of a backup the snapshots of log dirs.
    RunKeepingPrevious(RunId),
    /// The same, kept as `<directory>.until-ready-<run>` until the node has been ready on the new data. If there was no
    /// directory, an empty one is kept in its place.
    RunKeepingUntilReady(RunId),
    /// Replaced data that were kept for this run, under either name.
    Kept(RunId),
    /// Everything except the work folders of the listed runs.
    Orphans {
        /// Runs whose work folders stay.
        keep: Vec<RunId>,
    },
}

/// Result of removing work folders.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CleanReport {
    /// Runs whose folders were removed.
    pub removed: Vec<RunId>,
    /// Paths of replaced directories that were kept.
    pub kept: Vec<String>,
}

/// A request to format log dirs.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct FormatRequest {
    /// On whose behalf.
    pub run: RunId,
    /// Container definition whose image, user and mounts are used.
    pub body: Body,
    /// Path of Kafka's properties file in the container. If it is empty, the settings are the variables of `body`, or else those of the
    /// existing container.
    pub properties: String,
    /// Log dirs as paths in the container, in the order of the node's data directories.
    pub targets: Vec<String>,
    /// The id to write.
    pub cluster_id: ClusterId,
    /// Further arguments for `kafka-storage format`, as a dynamic quorum needs them.
    pub arguments: Vec<String>,
}

/// Result of formatting. The new log dirs are beside the live ones.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormatReport {
    /// Output of `kafka-storage format`.
    pub output: String,
}
