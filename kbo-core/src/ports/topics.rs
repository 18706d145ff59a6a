//! What a restore asks of a broker's node about topics and groups.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::ids::RunId;
use crate::topics::{Committed, Cut};

/// A request about topics. Each can be repeated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TopicsRequest {
    /// A request for the node's broker.
    Admin(Admin),
    /// Links the segments of topics beside the log dirs, where they outlive the topics and the run. Repeated after a
    /// deletion, it adds the segments that were begun in between.
    SetAside {
        /// The run after which they are named.
        run: RunId,
        /// Ids of the topics, by name.
        topics: BTreeMap<String, String>,
    },
    /// Stages copies of partitions that were set aside, ready for a swap.
    StageAside {
        /// The run that set them aside.
        run: RunId,
        /// The partitions, each with its first offset.
        partitions: Vec<(PartitionName, i64)>,
    },
    /// Fails if the node keeps records of this run that its live partitions lack.
    CheckUndone(RunId),
}

/// A request that a broker answers over Kafka's protocol.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Admin {
    /// Describes those of the topics that exist.
    Describe(Vec<String>),
    /// Reads the offsets of the broker's own replicas, whether it leads them or not.
    Offsets(Vec<PartitionName>),
    /// Reads the configuration that the broker has for a topic, without its defaults.
    Config(String),
    /// The same with the defaults.
    EffectiveConfig(String),
    /// Reads `retention.ms` and `cleanup.policy` for topics that do not set them, from the broker with this `node.id`.
    Defaults(i32),
    /// Checks that the broker's group coordinators answer. It writes only to those that do not, which wakes them.
    WakeCoordinators,
    /// Lists the groups that the broker coordinates.
    Groups,
    /// Creates a topic, unless one of that name exists.
    Create {
        /// Name of the topic to create.
        topic: String,
        /// Its replicas and configuration.
        shape: Shape,
        /// Id of a topic to delete immediately before, so that no client has the time to create it again.
        replacing: Option<String>,
        /// Only check that Kafka would create it.
        dry_run: bool,
    },
    /// Deletes the topic with this id, if it exists.
    Delete(String),
    /// Replaces the whole configuration of a topic.
    Configure {
        /// Name of the topic to change.
        topic: String,
        /// Its new configuration.
        config: BTreeMap<String, String>,
        /// Only check that Kafka would accept it.
        dry_run: bool,
    },
    /// Commits offsets without their leader epochs, and reads them back. Only the group's coordinator can.
    Commit {
        /// A group without members.
        group: String,
        /// The offsets to commit.
        offsets: Vec<Committed>,
        /// Whether they replace those that the group has.
        overwrites: bool,
    },
}

/// The answer to a [`TopicsRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TopicsAnswer {
    /// The broker cannot answer now, for this reason. Try again, or ask another one.
    NotYet(String),
    /// The change was made.
    Done,
    /// Topics by name.
    Topics(BTreeMap<String, Described>),
    /// Offsets of replicas.
    Offsets(Vec<Extent>),
    /// The configuration of a topic.
    Config(BTreeMap<String, String>),
    /// Groups of any type.
    Groups(Vec<LiveGroup>),
}

/// A partition of a topic. It is displayed as Kafka names its directory.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PartitionName {
    /// Name of the topic.
    pub topic: String,
    /// Counted from 0.
    pub number: i32,
}

impl PartitionName {
    /// The partition `number` of `topic`.
    pub fn new(topic: &str, number: i32) -> Self {
        let topic = topic.to_owned();
        Self { topic, number }
    }
}

impl std::fmt::Display for PartitionName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}-{}", self.topic, self.number)
    }
}

/// All that it takes to create a topic.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shape {
    /// For each partition, the `node.id` of its replicas.
    pub replicas: Vec<Vec<i32>>,
    /// Its own configuration, without the brokers' defaults.
    pub config: BTreeMap<String, String>,
}

/// A topic as a broker describes it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Described {
    /// Its id, as Kafka prints it.
    pub id: String,
    /// For each partition, the `node.id` of its replicas.
    pub replicas: Vec<Vec<i32>>,
    /// Whether every partition has a leader, and all its replicas in sync.
    pub is_whole: bool,
}

/// The offsets of a replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Extent {
    /// The topic and partition that it is a replica of.
    pub name: PartitionName,
    /// The first offset.
    pub start: i64,
    /// One after the last offset.
    pub end: i64,
    /// From the leader only: the high watermark, and the last stable offset a moment later.
    pub readable: Option<(i64, i64)>,
}

/// A group as its coordinator knows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LiveGroup {
    /// Its `group.id`.
    pub name: String,
    /// Whether consumers are connected.
    pub has_members: bool,
    /// For a share group (KIP-932): its start offsets, by topic and partition. They are negative where it has not fetched yet.
    pub shares: BTreeMap<String, BTreeMap<i32, i64>>,
}

/// A replica in an archive that is staged on its own.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StagedPartition {
    /// The topic and partition that it is a replica of.
    pub name: PartitionName,
    /// Its directory in the archive.
    pub folder: String,
    /// The first offset.
    pub start: i64,
    /// One after the last offset, including a marker for each transaction that was open.
    pub end: i64,
    /// Size of its log in bytes.
    pub bytes: u64,
    /// Whether its leader epochs are set to 0, because today's topic may not have reached them.
    pub resets_epochs: bool,
    /// Whether its broker had stopped cleanly. Otherwise only the segments themselves can be trusted.
    pub is_clean: bool,
    /// Producers whose open transaction is committed. Those of all others are aborted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub commits: Vec<i64>,
    /// Whether no other broker has a replica, so that no leader can make this one cut its log after a swap back.
    #[serde(default)]
    pub is_sole: bool,
    /// The tail that is left out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cut: Option<Cut>,
}

impl StagedPartition {
    /// A replica of a backup that becomes the only one of its partition, and keeps its epochs.
    pub fn of(replica: &crate::topics::Replica, is_clean: bool) -> Self {
        Self {
            name: PartitionName::new(&replica.topic, replica.partition),
            folder: replica.folder.clone(),
            start: replica.start,
            end: replica.end.saturating_add_unsigned(replica.open.len() as u64),
            bytes: replica.bytes,
            resets_epochs: false,
            is_clean,
            commits: replica.endings.decided.iter().copied().collect(),
            is_sole: true,
            cut: replica.cut,
        }
    }
}
