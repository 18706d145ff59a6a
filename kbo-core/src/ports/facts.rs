//! The state of a node: its container, engine, directories and Kafka configuration.

mod dirs;

pub use dirs::{DirFacts, DirSpace, LinkProbe, MetaProperties, Presence};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::ids::RunId;
use crate::inventory::Dataset;
use crate::manifest::Sha256;
use crate::ports::node::NodeError;
use crate::ports::owner::LeaseFacts;
use crate::restore::streams::StreamsState;
use crate::run::hazard::{Hazard, StartRisk};

/// Selects the facts to collect. Examining large directories takes time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FactsRequest {
    /// Datasets whose directories are examined. If empty, only the container and the engine are.
    pub datasets: Vec<Dataset>,
}

/// State of a node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NodeFacts {
    /// Time by the node's clock.
    pub clock: Timestamp,
    /// Number of CPUs that the agent may use.
    pub cpus: u32,
    /// The container engine, or why it could not be queried.
    pub engine: Result<EngineFacts, NodeError>,
    /// The container; `Ok(None)` if the engine has none of that name.
    pub container: Result<Option<ContainerFacts>, NodeError>,
    /// Version of the running Kafka, if the node can tell.
    pub kafka_version: Option<String>,
    /// The directories, ordered by dataset as requested.
    pub dirs: Vec<DirFacts>,
    /// Leases on the node, except those of the requesting connection.
    #[serde(default)]
    pub leases: Vec<LeaseFacts>,
    /// Configuration of the node's Kafka; `None` if there is no container.
    #[serde(default)]
    pub kafka: Option<Result<KafkaSetup, NodeError>>,
    /// The systemd unit that runs the container, if one was found.
    #[serde(default)]
    pub unit: Option<UnitFacts>,
    /// Data replaced by earlier runs that the node still keeps, oldest run first, whatever datasets were requested. Or
    /// the reason why this is unknown.
    pub kept: Result<Vec<KeptDir>, NodeError>,
    /// Whether the running container can be frozen for an instant backup; `None` if it is not running.
    #[serde(default)]
    pub freezer: Option<Result<(), NodeError>>,
    /// The run that has frozen the container and not thawed it yet.
    #[serde(default)]
    pub frozen_by: Option<RunId>,
    /// Dynamic topic settings; `None` if no data were requested or no log dir holds the metadata log.
    #[serde(default)]
    pub topics: Option<Result<TopicSettings, NodeError>>,
    /// Identity and lock of each log dir, whatever datasets were requested.
    #[serde(default)]
    pub log_dirs: Vec<LogDirFacts>,
    /// Why the container has ended, from its engine and its log, without secrets; `None` if it has not, or that is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exit_cause: Option<String>,
    /// The running containers that live in its container's network namespace, or the units that systemd stops with its service.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub guests: Vec<String>,
    /// Other running containers that can write to a companion's data, as (directory as configured, container). Only if data were requested.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sharers: Vec<(String, String)>,
    /// The same for those that mount them, or a part of them, read-only. After a swap they go on seeing what it has replaced.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub readers: Vec<(String, String)>,
    /// The state of a companion's Kafka Streams applications.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub streams: Vec<StreamsState>,
    /// `None` if all that its start runs is known to leave the log dirs alone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start_risk: Option<StartRisk>,
}

impl NodeFacts {
    /// The log dirs of kbo.toml that have no volume.
    pub(crate) fn unmounted(&self) -> impl Iterator<Item = &LogDirFacts> {
        self.log_dirs.iter().filter(|dir| dir.storage != Storage::Mount)
    }

    /// The dead run that has frozen the container and not thawed it.
    pub fn left_frozen(&self) -> Option<&RunId> {
        let is_alive = |run: &RunId| self.leases.iter().any(|lease| lease.is_alive && lease.run == *run);
        self.frozen_by.as_ref().filter(|run| !is_alive(run))
    }
}

/// Which directory a log dir is, and whether Kafka works on it. Finding that out takes a few system calls.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogDirFacts {
    /// The path as configured.
    pub path: String,
    /// Identity of the directory, after resolving links.
    pub file: Option<FileId>,
    /// State of Kafka's lock on it.
    pub lock: LogDirLock,
    /// What keeps its files.
    #[serde(default)]
    pub storage: Storage,
    /// Contents of its `meta.properties`.
    pub meta: Option<MetaProperties>,
    /// Checksum of that file. It has the time of the format in a comment, so it tells directories apart that have no id.
    pub meta_sha256: Option<Sha256>,
    /// When that file was written, by the node's clock.
    pub formatted: Option<Timestamp>,
}

impl LogDirFacts {
    /// A log dir of which nothing is known yet.
    pub fn new(path: impl Into<String>) -> Self {
        Self {
            path: path.into(),
            ..Self::default()
        }
    }

    /// `directory.id`, which Kafka writes since 3.7.
    pub(crate) fn directory_id(&self) -> Option<&str> {
        self.meta.as_ref()?.directory_id.as_deref()
    }
}

/// State of the lock that a running Kafka holds on the file `.lock` of a log dir.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LogDirLock {
    /// A process holds it.
    Held,
    /// No process holds it.
    Free,
    /// The container was replaced after the agent had started, and has another directory at this path, with a `.lock`. The
    /// agent cannot reach that one. Its `meta.properties` came through the engine.
    Remounted,
    /// The lock cannot be queried.
    #[default]
    Unknown,
}

/// Topic settings that were changed while Kafka ran and are in no configuration file. They come from the node's copy of
/// the metadata log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicSettings {
    /// Last offset of that copy. The copy with the highest offset is the most recent.
    pub end: i64,
    /// Settings by topic, sorted. The empty name stands for the defaults of all topics.
    pub topics: Vec<(String, TopicSetup)>,
    /// Ids of some topics: Kafka's own, which stay for good, and the lowest of the others.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub topic_ids: Vec<String>,
    /// The registered brokers as (`node.id`, whether it holds replicas).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub brokers: Vec<(i32, bool)>,
    /// `node.id` of the voters of a dynamic quorum.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub voters: Vec<i32>,
    /// The partitions that this copy assigns to the node, and that none of the log dirs in kbo.toml has.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<String>,
}

/// The settings of a topic that matter for an instant backup; `None` where the topic uses the default.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicSetup {
    /// `unclean.leader.election.enable`
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unclean_elections: Option<bool>,
    /// `min.insync.replicas`
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min_isr: Option<usize>,
    /// `preallocate`
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub preallocates: Option<bool>,
    /// `remote.storage.enable`
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remote_storage: Option<bool>,
}

/// A directory that a swap replaced, kept beside its replacement.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptDir {
    /// The run whose swap replaced it. Its id tells when.
    pub run: RunId,
    /// The dataset that was replaced.
    pub dataset: Dataset,
    /// Its original path, as configured.
    pub dir: String,
    /// Its current path.
    pub path: String,
    /// Total size of its files in bytes.
    pub bytes: u64,
    /// Whether it is removed automatically once its node has been ready. Otherwise the operator asked to keep it, and
    /// removes it.
    pub until_ready: bool,
    /// Whether it has only some partitions of a log dir. They can never take its place.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub partitions_only: bool,
    /// Whether it is the state of a companion's Streams application, and none of the configured directories.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_streams_state: bool,
    /// Why it cannot be restored: a segment shared with the live data was cut, or a companion has run on a mixture of the two.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub damage: Option<String>,
}

/// The parts of a node's Kafka configuration that matter for a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KafkaSetup {
    /// Where the configuration was read: a file, or the container's environment.
    pub source: String,
    /// `node.id`
    pub node_id: Option<i32>,
    /// `log.dirs`, else `log.dir`; empty if neither is set or the value cannot be parsed.
    pub log_dirs: Vec<KafkaDir>,
    /// `metadata.log.dir`, if set. Otherwise the metadata log is in the first of `log_dirs`.
    pub metadata_log_dir: Option<KafkaDir>,
    /// Kafka's default, if the configuration has neither `log.dirs` nor `log.dir`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default_log_dir: Option<KafkaDir>,
    /// `broker.rack`, if set.
    #[serde(default)]
    pub rack: Option<String>,
    /// `unclean.leader.election.enable`
    #[serde(default)]
    pub unclean_elections: bool,
    /// `min.insync.replicas`, if set.
    #[serde(default)]
    pub min_isr: Option<usize>,
    /// `log.preallocate`. If set, the length of a segment does not tell where its records end.
    #[serde(default)]
    pub preallocates: bool,
    /// `remote.log.storage.system.enable`. If set, closed segments may be in remote storage.
    #[serde(default)]
    pub remote_storage: bool,
    /// Those of its directories that are formatted, and exist in the container alone.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub in_container: Vec<String>,
    /// The ids in `controller.quorum.voters`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub voters: Vec<i32>,
    /// Mounted files and directories beside the data that Kafka may need, as paths in the container. Only if the configuration was requested.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub needs: Vec<String>,
    /// Those of them that are single files of at most 1 MiB.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub small_files: Vec<String>,
    /// Host and port of its advertised listeners.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub advertised: Vec<(String, u16)>,
    /// What makes a restart of its container harmful.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hazards: Vec<Hazard>,
}

impl KafkaSetup {
    /// All directories to which Kafka writes by this configuration.
    pub fn dirs(&self) -> impl Iterator<Item = &KafkaDir> {
        let log_dirs = self.log_dirs.iter().chain(&self.default_log_dir);
        log_dirs.chain(&self.metadata_log_dir)
    }
}

/// What keeps the files of a log dir.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Storage {
    /// A volume, or a directory of the machine.
    #[default]
    Mount,
    /// The container's writable layer, until the container is removed.
    Layer,
    /// A tmpfs, until the container stops.
    Memory,
}

/// A directory from Kafka's configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KafkaDir {
    /// Path in the container.
    pub path: String,
    /// Path under which kbo.toml has to list it, derived from the container's mounts; `None` if it is in no mount.
    pub configured_as: Option<String>,
    /// Identity of the directory, if it could be reached.
    pub file: Option<FileId>,
}

impl KafkaDir {
    /// Whether it is the directory that kbo.toml names by `path`, and that was found to be `file`.
    pub(crate) fn is(&self, path: &str, file: Option<FileId>) -> bool {
        let configured = self.configured_as.as_deref().map(|path| path.trim_end_matches('/'));
        configured == Some(path.trim_end_matches('/')) || (self.file.is_some() && self.file == file)
    }
}

/// Identifies a directory regardless of the path that led to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileId {
    /// Device number of the filesystem.
    pub device: u64,
    /// Inode number on that filesystem.
    pub inode: u64,
}

/// The systemd unit that runs a container, or Kafka itself.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnitFacts {
    /// Its name, such as `kafka.service`.
    pub name: String,
    /// Whether it is active. An inactive unit does not restart the container.
    pub active: bool,
    /// `Type=`
    pub kind: String,
    /// `Restart=`
    pub restart: String,
    /// Exit codes and signals in `SuccessExitStatus=`.
    pub success: Vec<String>,
    /// Commands in `ExecStop=` and `ExecStopPost=`.
    pub on_stop: Vec<String>,
    /// `TimeoutStopUSec=` in seconds; `None` for no limit.
    pub stop_timeout_seconds: Option<u64>,
    /// Whether it runs `compose up` in the foreground, which ends with the last container of its project.
    #[serde(default)]
    pub runs_compose: bool,
    /// For a service: why it must not be stopped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cannot_stop: Option<NodeError>,
    /// For a service: why a start would fail.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cannot_start: Option<NodeError>,
}

/// The container engine of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EngineFacts {
    /// Version as reported by the engine.
    pub version: String,
    /// API version used with the engine.
    pub api: String,
}

/// A container as its engine describes it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ContainerFacts {
    /// Id assigned by the engine.
    pub id: String,
    /// Name of its image.
    pub image: String,
    /// Whether it runs, according to the engine.
    pub state: ContainerState,
    /// Its restart policy (`no`, `always`, `unless-stopped`, `on-failure`).
    pub restart_policy: String,
    /// `HostConfig`, `Config` and network settings from the engine's inspect. Environment variables with names that
    /// suggest a secret are redacted.
    pub definition: serde_json::Value,
    /// What the engine has mounted into it.
    pub mounts: Vec<Mount>,
    /// Identifies this run of the container.
    #[serde(default)]
    pub incarnation: Option<Incarnation>,
    /// How often its engine has started it again, by its restart policy, since somebody else did.
    #[serde(default)]
    pub restarts: u32,
    /// How its process has ended, if it is stopped: 137 if it was killed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exit_code: Option<i64>,
}

/// Identifies a container and its latest start.
///
/// The times are the engine's own strings (RFC 3339, by the node's clock; `0001-01-01T00:00:00Z` for never). They are
/// only tested for equality with earlier answers of the same node. Nothing is calculated from them, since clocks differ
/// and can be changed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Incarnation {
    /// Id assigned by the engine.
    pub container: String,
    /// Last start of its process.
    pub started: String,
    /// Last end of its process.
    pub finished: String,
}

impl Incarnation {
    /// The engine's time for what has not happened.
    pub const NEVER: &str = "0001-01-01T00:00:00Z";

    /// Whether the container has ever been started.
    pub fn has_run(&self) -> bool {
        self.started != Self::NEVER
    }

    /// Whether it is still the same container and has not been started since `earlier`.
    pub fn is_unstarted_since(&self, earlier: &Incarnation) -> bool {
        self.container == earlier.container && self.started == earlier.started
    }
}

/// State of a container at the time of the request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerNow {
    /// Whether it runs, according to the engine.
    pub state: ContainerState,
    /// Identifies this run of the container; `None` if there is none.
    pub incarnation: Option<Incarnation>,
}

/// A mount of a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mount {
    /// Path on the node; for a volume, its mountpoint with the subpath that is mounted.
    pub source: String,
    /// Path in the container.
    pub destination: String,
    /// Whether the container can write to it.
    pub writable: bool,
    /// For a volume that the engine mounts only while a container uses it: what is behind it.
    #[serde(default)]
    pub by_engine: Option<EngineMount>,
    /// The engine's word for a mount that is no volume, bind mount or tmpfs, such as `image`. Its `source` is empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub other_kind: Option<String>,
}

/// Source of a volume with the option `device`. Its folder on the node is empty while the container is stopped.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EngineMount {
    /// A folder of the node, available at any time.
    Folder(String),
    /// A block device or a network share.
    Device(String),
}

/// The engine's view of a container. It does not tell whether Kafka is ready.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ContainerState {
    /// Its process runs. Kafka may not be ready yet.
    Running,
    /// The engine is about to restart it according to its restart policy.
    Restarting,
    /// Paused by the engine.
    Paused,
    /// Created or exited.
    Stopped,
    /// The engine has no such container.
    Missing,
}

impl ContainerState {
    /// Whether its processes may access files.
    pub fn is_up(self) -> bool {
        matches!(
            self,
            ContainerState::Running | ContainerState::Restarting | ContainerState::Paused
        )
    }
}

impl std::fmt::Display for ContainerState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            ContainerState::Running => "running",
            ContainerState::Restarting => "restarting",
            ContainerState::Paused => "paused",
            ContainerState::Stopped => "stopped",
            ContainerState::Missing => "missing",
        })
    }
}
