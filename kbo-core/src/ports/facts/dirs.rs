//! What a node reports about its directories.

use serde::{Deserialize, Serialize};

use super::FileId;
use crate::ids::{ClusterId, RunId};
use crate::inventory::Dataset;

/// State of one directory of a dataset.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DirFacts {
    /// The dataset that the directory belongs to.
    pub dataset: Dataset,
    /// The path as configured.
    pub path: String,
    /// What exists at the path.
    pub presence: Presence,
    /// Whether it is a mount point, so that nothing beside it can be on the same filesystem.
    pub is_mount_point: bool,
    /// Number of regular files.
    pub files: u64,
    /// Total size of those files in bytes.
    pub bytes: u64,
    /// Bytes that a snapshot has to copy instead of linking.
    pub copied_bytes: u64,
    /// Device number of the work folder's filesystem. Space requirements are added up by device.
    pub device: u64,
    /// Bytes available to the agent's user on that filesystem.
    pub free: u64,
    /// Size of that filesystem in bytes.
    pub size: u64,
    /// Whether files can be hardlinked into the work folder.
    pub link: LinkProbe,
    /// Contents of `meta.properties`, if a data directory has one.
    pub meta: Option<MetaProperties>,
    /// Directories in a log dir that prevent Kafka from starting.
    pub unknown_dirs: Vec<String>,
    /// Entries that an archive cannot hold: sockets, devices, links that lead outside, names that are not UTF-8.
    pub unsupported: Vec<String>,
    /// Entries with ACLs or extended attributes, which an archive does not hold. `.` is the directory itself.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub with_attributes: Vec<String>,
    /// Work folders that earlier runs left beside the directory.
    pub orphans: Vec<RunId>,
    /// Error that ended the examination early.
    pub error: Option<String>,
    /// Identity of the directory, after resolving links.
    #[serde(default)]
    pub file: Option<FileId>,
    /// Path without symbolic links, if it differs.
    #[serde(default)]
    pub resolved: Option<String>,
    /// Whether its filesystem is mounted read-only.
    #[serde(default)]
    pub read_only: bool,
    /// Whether it contains `meta.properties`, readable or not. Data only.
    #[serde(default)]
    pub has_meta: bool,
    /// Whether it contains `.kafka_cleanshutdown`. Data only.
    #[serde(default)]
    pub clean_marker: bool,
    /// Whether it contains the metadata log. Data only.
    #[serde(default)]
    pub has_metadata_log: bool,
    /// Whether it contains partition replicas. Data only.
    #[serde(default)]
    pub has_partitions: bool,
    /// Whether a replica has records, other than those that Kafka writes for itself. Data only.
    #[serde(default)]
    pub has_records: bool,
    /// Whether a process holds Kafka's lock on it. Data only.
    #[serde(default)]
    pub locked: bool,
    /// Why no restore can replace it, and what to do.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub irreplaceable: Option<String>,
    /// Another of the examined directories that contains it once links are resolved, as configured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inside: Option<String>,
    /// For a log dir in a container's layer: why the layer does not have all that Kafka sees there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub in_image: Option<String>,
}

/// What exists at a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Presence {
    /// A directory with contents.
    Filled,
    /// An empty directory.
    Empty,
    /// Nothing.
    Missing,
    /// Something other than a directory.
    NotADirectory,
}

/// Result of a test hardlink.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LinkProbe {
    /// Hardlinks work.
    Works,
    /// Hardlinks fail for this reason. The snapshot has to copy everything.
    Fails(String),
    /// Not even a folder can be created, for this reason. Snapshots and staging are impossible.
    NoFolder(String),
    /// There was no file to test with.
    Untried,
}

/// Disk space available to a directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DirSpace {
    /// The directory's path as configured.
    pub path: String,
    /// Bytes available to the agent's user.
    pub free: u64,
    /// Size of that filesystem in bytes.
    pub size: u64,
}

/// Contents of Kafka's `meta.properties`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MetaProperties {
    /// `cluster.id`
    pub cluster_id: Option<ClusterId>,
    /// `node.id`
    pub node_id: Option<i32>,
    /// `directory.id`, written since Kafka 3.7.
    pub directory_id: Option<String>,
}
