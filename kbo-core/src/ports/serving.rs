//! What a run asks of a node to prove that Kafka serves a restore, and to keep records from being deleted.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::topics::{PartitionName, StagedPartition};
use crate::ids::RunId;
use crate::manifest::Sha256;
use crate::topics::Committed;

/// A request about what Kafka serves. Each can be repeated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ServingRequest {
    /// Reads [`NodeSettings`] from the node's files. This needs no credentials, and Kafka may be down.
    Settings,
    /// Sets `retention.ms` of topics, and leaves their other settings alone.
    Retain {
        /// A controller takes this before any broker runs.
        at: Recipient,
        /// The values by topic. `None` leaves the topic to the brokers' default.
        values: BTreeMap<String, Option<i64>>,
        /// Only check that kbo is allowed to.
        dry_run: bool,
    },
    /// Uses up producer ids until the next one is at least this. With 0 it only checks that kbo is allowed to.
    SkipProducerIds {
        /// A controller moves the cluster's counter, a broker uses up its own block.
        at: Recipient,
        /// The lowest id that may be issued afterwards.
        floor: i64,
    },
    /// Reads the ids of topics from the broker, and the offsets of the partitions that it leads.
    Topics(Vec<String>),
    /// Reads the offsets of those of the groups that the broker coordinates.
    Groups(Vec<String>),
    /// Gives groups a new period, as if their consumers had just committed these offsets and left. Offsets that a group has changed are
    /// left alone.
    Renew {
        /// The offsets by group.
        groups: BTreeMap<String, Vec<Committed>>,
        /// Ignored: the period is the brokers' own.
        period_ms: i64,
    },
    /// Removes the members of the groups that the broker coordinates. It answers with the groups in which it may not.
    Dismiss,
    /// Lets a share group without members start at these offsets. Only its coordinator answers.
    StartShares {
        /// Its `group.id`.
        group: String,
        /// Ordered by topic.
        offsets: Vec<Committed>,
    },
    /// Only checks that kbo is allowed to commit these offsets, by group. Any broker answers, with the groups for which it is not.
    MayRenew(BTreeMap<String, Vec<Committed>>),
    /// Links the segments of topics that an undo is about to delete or replace, beside those that the run has set aside.
    Keep {
        /// The run that is undone.
        run: RunId,
        /// Ids of the topics, by name.
        topics: BTreeMap<String, String>,
    },
    /// Lists the replicas with records that a run or its undo has taken out of the node's log dirs.
    Displaced {
        /// That run.
        run: RunId,
        /// Whether to look for each of their batches in the live partitions. Otherwise only their ends are read.
        compares: bool,
    },
    /// Stages copies of displaced replicas, ready for a swap.
    StageDisplaced {
        /// The run that stages them.
        run: RunId,
        /// The run that has displaced them.
        of: RunId,
        /// Their new names and first offsets, each with its [`DisplacedReplica::folder`].
        partitions: Vec<StagedPartition>,
    },
    /// Appends records to the metadata log of a restored controller that has not started. If it is repeated, it fails and changes nothing.
    Amend {
        /// Where the log must end.
        end: LogEnd,
        /// What it lacks of the latest log of all nodes.
        missing: Batches,
        /// What follows that.
        amendment: Amendment,
    },
    /// Reads the batches after the first of these ends and up to the second, from the metadata log of a node that is not running.
    MetadataBetween(LogEnd, LogEnd),
    /// Reads the first offsets of the broker's own replicas of these partitions, which are in order.
    Starts(Vec<PartitionName>),
    /// Finds out whether any of these hosts and ports is an address of the node's controller. It connects to none of them.
    Locate(Vec<(String, u16)>),
    /// Hashes small files of the node's container, as its next start will see them.
    Digests(Vec<String>),
}

/// The epoch and the last offset of a metadata log. The greater one is the later.
pub type LogEnd = (i32, i64);

/// What Kafka is to find in its metadata when it starts on restored data.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Amendment {
    /// Whether all brokers are fenced, and each partition waits for its last leader.
    pub fences: bool,
    /// `retention.ms` by topic.
    pub retentions: BTreeMap<String, i64>,
    /// The first producer id that is not issued.
    pub next_producer_id: Option<i64>,
}

/// Record batches of a metadata log.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batches(pub Vec<u8>);

/// Some of the records have secrets.
impl fmt::Debug for Batches {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Batches({} bytes)", self.0.len())
    }
}

/// The lowest and the highest level of each feature that a Kafka supports.
pub type FeatureRanges = BTreeMap<String, (i16, i16)>;

/// The part of a node's Kafka that gets a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Recipient {
    /// Its controller. Only the active one answers.
    Controller,
    /// Its broker.
    Broker,
}

/// The answer to a [`ServingRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ServingAnswer {
    /// No answer now, for this reason. Try again, or ask another node.
    NotYet(String),
    /// What the node's files say.
    Settings(NodeSettings),
    /// The retention is set, except of these topics, each with the reason.
    Retained(BTreeMap<String, String>),
    /// The producer ids are skipped, beginning with this one.
    Skipped(i64),
    /// The topics by name. Those that the broker does not know are left out.
    Topics(BTreeMap<String, LiveTopic>),
    /// The groups by name. Those that the broker does not coordinate, or not yet, are left out.
    Groups(BTreeMap<String, GroupState>),
    /// The replicas that a run has displaced.
    Displaced(Vec<DisplacedReplica>),
    /// A part of the metadata log.
    Batches(Batches),
    /// The first offsets that the broker tells.
    Starts(Vec<(PartitionName, i64)>),
    /// The files are kept, staged or amended, or the share group has its offsets.
    Done,
    /// One of the addresses is the controller's.
    Here,
    /// None of them is known to be. The controller has this address, if its settings or its metadata log tell.
    Elsewhere(Option<String>),
    /// The hashes of the files that can be read, by path.
    Digests(BTreeMap<String, Sha256>),
}

/// A replica that a run has taken out of a log dir, and that the node still has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DisplacedReplica {
    /// The partition that it was a replica of.
    pub name: PartitionName,
    /// Its directory, as the operator knows the node's paths.
    pub folder: String,
    /// Whether it is of a topic that the run has found and deleted.
    pub is_deleted: bool,
    /// One after its last offset.
    pub end: i64,
    /// Size of its log in bytes, without the segments before what is lacking.
    pub bytes: u64,
    /// From the first to the last of its batches that the live partition lacks.
    pub lacking: Option<Range<i64>>,
    /// A checksum of those batches, which is the same on replicas that have the same.
    pub checksum: u32,
}

impl DisplacedReplica {
    /// One without records.
    pub fn new(name: PartitionName, folder: String) -> Self {
        Self {
            name,
            folder,
            is_deleted: false,
            end: 0,
            bytes: 0,
            lacking: None,
            checksum: 0,
        }
    }
}

/// What decides when Kafka deletes records and offsets, and which producer ids it issues.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeSettings {
    /// `retention.ms`, `cleanup.policy` and `offsets.retention.minutes` of its broker, as far as they are set.
    pub defaults: BTreeMap<String, String>,
    /// The last offset of its metadata log, from which the other fields are.
    pub metadata_end: i64,
    /// `retention.ms` of the topics that have their own.
    pub retentions: BTreeMap<String, i64>,
    /// The first producer id that no broker has been given.
    pub next_producer_id: i64,
    /// Where its metadata log ends; `None` if that cannot be read, or Kafka is running.
    #[serde(default)]
    pub log_end: Option<LogEnd>,
    /// What its Kafka supported when it last registered; empty if that is unknown.
    #[serde(default)]
    pub supported: FeatureRanges,
    /// The SCRAM users, as in [`Metadata::users`](crate::topics::Metadata::users).
    #[serde(default)]
    pub users: BTreeMap<String, BTreeMap<String, String>>,
    /// Whether its settings name an authorizer.
    #[serde(default)]
    pub has_authorizer: bool,
}

/// A topic as a broker serves it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LiveTopic {
    /// The broker does not tell, for this reason.
    Denied(String),
    /// The broker knows it.
    Known {
        /// Its id, as Kafka prints it.
        id: String,
        /// For each partition that the broker leads and serves: its first offset, its high watermark and the end of its log.
        led: BTreeMap<i32, [i64; 3]>,
    },
}

/// A group as its coordinator has it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum GroupState {
    /// The coordinator does not tell or does not take its offsets, for this reason.
    Denied(String),
    /// Its offsets, by topic and partition.
    Offsets(BTreeMap<String, BTreeMap<i32, i64>>),
    /// It cannot be renewed while it has members, and gets no new period when they leave, as a classic group does.
    Busy,
}

impl ServingRequest {
    /// The port with which [`Self::Locate`] asks for a host alone.
    pub const ANY_PORT: u16 = 0;
}
