//! The manifest of a backup lists its contents. It is written last: a backup exists once its manifest does.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::backups::lineage::Lineage;
use crate::ids::{BackupId, ClusterId, ClusterName, NodeName};
use crate::inventory::{Dataset, Role};

mod archive;
mod companion;
mod dirs;
mod mounted;

pub use archive::{ArchiveRecord, FileKind, FileList, FileRecord, Hashed, on_disk};
pub use companion::CompanionRecord;
pub use dirs::{DirMismatch, DirRecord, pair};
pub(crate) use mounted::owner_of_mounted;

/// Manifest format that this version writes for Kafka alone. In format 1 the manifest itself listed all files.
pub const FORMAT: u32 = 2;
/// Format of a manifest with companions, which kbo 0.2 would take for nodes. It is the newest that this version reads.
pub const STACK_FORMAT: u32 = 3;
/// The format of a capture, which exists only as a file.
pub const CAPTURE_FORMAT: u32 = 4;
/// The format of a capture with schemas, which kbo 0.5 would leave out.
pub const SCHEMAS_FORMAT: u32 = 5;
/// Oldest manifest format that this version reads.
pub const OLDEST_FORMAT: u32 = 1;

/// The caveats by which a backup is known that another command has made for its own safety. They are stored, so they never change.
pub(crate) const BEFORE_A_START: &str = "kbo made this backup before a start that it doubted";
pub(crate) const BEFORE_A_RESTORE: &str = "kbo made this backup before a restore; `latest` does not choose it";

/// What a backup covers. Each kind has its own folder in the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum BackupKind {
    /// Configuration and data of every node.
    Cluster,
    /// Configuration only; nothing is stopped for it.
    Config,
    /// Data only.
    Data,
}

impl BackupKind {
    /// All kinds, in the order of the store's folders.
    pub const ALL: [BackupKind; 3] = [BackupKind::Cluster, BackupKind::Config, BackupKind::Data];

    /// Name of the kind and of its folder in the store.
    pub fn as_str(self) -> &'static str {
        match self {
            BackupKind::Cluster => "cluster",
            BackupKind::Config => "config",
            BackupKind::Data => "data",
        }
    }

    /// Datasets of every node in a backup of this kind.
    pub fn datasets(self) -> &'static [Dataset] {
        match self {
            BackupKind::Cluster => &[Dataset::Config, Dataset::Data],
            BackupKind::Config => &[Dataset::Config],
            BackupKind::Data => &[Dataset::Data],
        }
    }
}

impl std::fmt::Display for BackupKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The manifest of one backup.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Manifest {
    /// Format of this document, see [`FORMAT`].
    pub format: u32,
    /// Its start time to the second, such as `20261221T213344Z`.
    pub id: BackupId,
    /// What it covers.
    pub kind: BackupKind,
    /// The cluster's name in kbo.toml.
    pub cluster: ClusterName,
    /// Kafka's cluster id; `None` if no `meta.properties` was part of the backup or could be read.
    pub cluster_id: Option<ClusterId>,
    /// Which history of that id the data belong to; `None` without data, and in backups of kbo 0.1 and 0.2.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lineage: Option<Lineage>,
    /// Version of kbo that made the backup.
    pub kbo_version: String,
    /// Start of the run.
    pub created: Timestamp,
    /// Time at which the manifest was written.
    pub committed: Timestamp,
    /// Downtime of the cluster; `None` if nothing was stopped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub window: Option<Window>,
    /// How the data of all nodes were brought to one consistent state.
    #[serde(default, skip_serializing_if = "Consistency::is_cold")]
    pub consistency: Consistency,
    /// Whether kbo has chosen between a cold and an instant backup. The retention of both then applies.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub mode_chosen: bool,
    /// What a capture knows of its source. Those of 0.5 have neither this nor the topics' replication factors.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<CapturedSource>,
    /// Reasons why the backup guarantees less than usual; empty for a clean backup.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub caveats: Vec<String>,
    /// Damage in the source data, which were archived as found; empty if there was none. `None` in backups of kbo
    /// 0.1.0, which listed damage in `caveats` and whose `SHA256SUMS` may lack the manifest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub damage: Option<Vec<String>>,
    /// Partitions that were degraded before the backup: no leader, or a replica on a dead broker or an offline log dir.
    /// In an instant backup also those that had no leader, or were below `min.insync.replicas`, when the nodes were frozen.
    /// All other partitions are backed up completely.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub degraded: Vec<String>,
    /// Topics whose retention an earlier restore had extended, with their original values.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub holds: Vec<crate::restore::hold::Hold>,
    /// The nodes, in start order.
    pub nodes: Vec<NodeRecord>,
    /// The companions whose data it holds, in start order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub companions: Vec<CompanionRecord>,
    /// The archives of the nodes, then those of the companions.
    pub archives: Vec<ArchiveRecord>,
}

/// The window of a backup: the time in which nodes were down.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct Window {
    /// Start of the first stop.
    pub from: Timestamp,
    /// Time at which the last node was ready.
    pub to: Timestamp,
    /// Length in seconds, measured with a monotonic clock.
    pub seconds: f64,
}

/// How the data of all nodes were brought to one consistent state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Consistency {
    /// All nodes were stopped in order, as each node's record proves. Also used for backups without data.
    #[default]
    Cold,
    /// All nodes were frozen at the same instant.
    Instant(FenceProof),
}

impl Consistency {
    /// Whether the cluster was stopped for the backup.
    pub fn is_cold(&self) -> bool {
        *self == Consistency::Cold
    }

    /// The proof of simultaneity of an instant backup.
    pub fn fence(&self) -> Option<&FenceProof> {
        match self {
            Consistency::Cold => None,
            Consistency::Instant(proof) => Some(proof),
        }
    }
}

/// Proof that all nodes of an instant backup were frozen at the same time. Before the barrier, each node had reported
/// that it was frozen, and none was told to thaw. Each was still frozen when told.
///
/// The proof rests on the order of messages at the machine that ran the backup, not on the nodes' clocks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FenceProof {
    /// Time at which the last node had reported that it was frozen.
    pub barrier: Timestamp,
    /// The nodes, in start order, then the companions with data.
    pub nodes: Vec<FrozenNode>,
}

/// One node's part of a [`FenceProof`]. Times are by the clock of the machine that ran the backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FrozenNode {
    /// The node that was frozen.
    pub node: NodeName,
    /// Time of the node's report that it was frozen.
    pub frozen: Timestamp,
    /// Time of its report that it had stayed frozen until told to thaw, and runs again.
    pub thawed: Timestamp,
    /// Length of the freeze by the node's monotonic clock; `None` for a node that was down throughout.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub frozen_ms: Option<u64>,
}

impl FenceProof {
    /// The longest freeze of any node, in milliseconds.
    pub fn longest_ms(&self) -> u64 {
        self.nodes.iter().filter_map(|node| node.frozen_ms).max().unwrap_or(0)
    }
}

/// State of one node at the time of the backup.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NodeRecord {
    /// Its name in kbo.toml when the backup was taken.
    pub name: NodeName,
    /// Its role when the backup was taken.
    pub role: Role,
    /// Kafka's `node.id`, from `meta.properties`.
    pub node_id: Option<i32>,
    /// The container's definition as the engine reports it, or [that of a service](crate::container::ServiceRecord). Secrets are redacted.
    pub container: Option<serde_json::Value>,
    /// Version of Kafka, if known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kafka_version: Option<String>,
    /// Evidence of the clean stop before the snapshot; `None` for a backup of configuration alone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clean_stop: Option<CleanStopProof>,
    /// The node was degraded before the backup, and the operator accepted this: a dead broker, or one with an offline
    /// log dir.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub degraded: bool,
    /// Mounted files and directories that Kafka may need and the backup lacks, as paths in the container.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub left_out: Vec<String>,
}

/// What a node's log dirs tell about its last stop.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CleanStopProof {
    /// Whether the stop was clean in every log dir.
    pub clean: bool,
    /// Evidence by log dir.
    pub dirs: Vec<CleanDir>,
    /// Whether systemd ended the stop with SIGKILL. The marker is written before the controller of a node has stopped.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub killed: bool,
}

/// Evidence from one log dir.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CleanDir {
    /// Path of the log dir.
    pub path: String,
    /// Whether `.kafka_cleanshutdown` exists. Only brokers write it.
    pub marker: bool,
    /// Broker epoch in that file.
    pub broker_epoch: Option<i64>,
    /// Whether a process holds Kafka's lock on the directory.
    pub locked: bool,
}

/// A SHA-256 digest, written as 64 lower-case hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Sha256(pub [u8; 32]);

impl std::fmt::Display for Sha256 {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let digit = |nibble: u8| b"0123456789abcdef"[usize::from(nibble)];
        let digits = self.0.map(|byte| [digit(byte >> 4), digit(byte & 15)]);
        f.write_str(str::from_utf8(digits.as_flattened()).map_err(|_| std::fmt::Error)?)
    }
}

impl std::fmt::Debug for Sha256 {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{self}")
    }
}

impl std::str::FromStr for Sha256 {
    type Err = crate::ids::InvalidId;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let invalid = || crate::ids::InvalidId {
            what: "SHA-256 digest",
            text: text.to_owned(),
            why: "64 lower-case hexadecimal digits",
        };
        let digits = text.as_bytes();
        // An index has millions of them, and a branch on a random digit cannot be predicted.
        let valid = digits.iter().filter(|c| matches!(c, b'0'..=b'9' | b'a'..=b'f')).count();
        if digits.len() != 64 || valid != 64 {
            return Err(invalid());
        }
        let mut bytes = [0; 32];
        for (byte, pair) in bytes.iter_mut().zip(digits.as_chunks::<2>().0) {
            let nibble = |c: u8| (c & 15) + 9 * (c >> 6);
            *byte = nibble(pair[0]) << 4 | nibble(pair[1]);
        }
        Ok(Self(bytes))
    }
}

impl Serialize for Sha256 {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Sha256 {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.parse().map_err(serde::de::Error::custom)
    }
}

/// The cluster or the branch that a capture was read from.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CapturedSource {
    /// The settings of its brokers that clients notice.
    pub settings: std::collections::BTreeMap<String, String>,
    /// A branch gives one replica to every topic for which nobody has asked for a number.
    pub is_branch: bool,
    /// The id of the cluster. A capture has one of its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,
    /// It was packed from a folder, so it has no ids and no markers of transactions, and its time means nothing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_of_folder: bool,
    /// A person or a script has made all its records.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_made_up: bool,
}

impl Manifest {
    /// See [`CapturedSource::is_of_folder`].
    pub fn is_of_folder(&self) -> bool {
        self.source.as_ref().is_some_and(|source| source.is_of_folder)
    }

    /// Whether it is known to have no records of a real cluster.
    pub fn is_made_up(&self) -> bool {
        self.source.as_ref().is_some_and(|source| source.is_made_up)
    }

    /// Whether a client has read its records, so that it has no node's files.
    pub fn is_capture(&self) -> bool {
        matches!(self.format, CAPTURE_FORMAT | SCHEMAS_FORMAT)
    }

    /// Whether a topic with one replica is known to have been meant so.
    pub fn means_single_replicas(&self) -> bool {
        !self.is_capture() || self.source.as_ref().is_some_and(|source| !source.is_branch)
    }

    /// Whether a restore has made it of the data that it replaced.
    pub fn precedes_restore(&self) -> bool {
        self.caveats.iter().any(|caveat| caveat == BEFORE_A_RESTORE)
    }

    /// Whether any command has made it for its own safety.
    pub fn is_for_safety(&self) -> bool {
        self.precedes_restore() || self.caveats.iter().any(|caveat| caveat == BEFORE_A_START)
    }

    /// Damage found in the source data; empty if there was none.
    pub fn source_damage(&self) -> Vec<&str> {
        match &self.damage {
            Some(damage) => damage.iter().map(String::as_str).collect(),
            // kbo 0.1.0 listed damage among the caveats. Only messages about damaged segments end with a position.
            None => {
                let caveats = self.caveats.iter().map(String::as_str);
                caveats.filter(|caveat| caveat.contains(", at byte ")).collect()
            }
        }
    }

    /// Whether a node was archived without a clean stop. Kafka recovers such data on start, but what is lost cannot be
    /// known. Nodes that were degraded before the backup do not count: the operator accepted them, and the backup is
    /// marked as degraded.
    pub fn is_unclean(&self) -> bool {
        let whole = self.nodes.iter().filter(|node| !node.degraded);
        let mut proofs = whole.filter_map(|node| node.clean_stop.as_ref());
        proofs.any(|proof| !proof.clean)
    }

    /// The archive of one dataset of one node.
    pub fn archive(&self, node: &NodeName, dataset: Dataset) -> Option<&ArchiveRecord> {
        self.archives
            .iter()
            .find(|archive| &archive.node == node && archive.dataset == dataset)
    }

    /// Total size of the archived files in bytes.
    pub fn raw_bytes(&self) -> u64 {
        self.archives.iter().map(|archive| archive.raw_size).sum()
    }

    /// Stored bytes per raw byte of a dataset; `None` if the backup holds none of it.
    pub fn ratio(&self, dataset: Dataset) -> Option<f64> {
        let archives = self.archives.iter().filter(|archive| archive.dataset == dataset);
        let (raw, stored) = archives.fold((0_u64, 0_u64), |(raw, stored), archive| {
            (
                raw.saturating_add(archive.raw_size),
                stored.saturating_add(archive.size),
            )
        });
        #[expect(clippy::cast_precision_loss, reason = "an estimate")]
        (raw > 0).then(|| stored as f64 / raw as f64)
    }

    /// Total size of the archives in bytes.
    pub fn stored_bytes(&self) -> u64 {
        self.archives.iter().map(|archive| archive.size).sum()
    }
}
