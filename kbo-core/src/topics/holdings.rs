//! What one node held, by its own files.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

/// What a node held.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holdings {
    /// Its `node.id`, if known.
    pub node: Option<i32>,
    /// The cluster's metadata, as far as the node had read them; `None` if they are unknown.
    pub metadata: Option<Metadata>,
    /// Its replicas, in the order of their directories.
    pub replicas: Vec<Replica>,
}

/// The metadata of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Metadata {
    /// The last offset of the metadata log that was read.
    pub end: i64,
    /// Topics by name.
    pub topics: BTreeMap<String, TopicMetadata>,
    /// The ACLs of all resources, not only of topics.
    pub acls: BTreeSet<Acl>,
    /// SCRAM users with their mechanisms. Each has a fingerprint that changes when the password is set again.
    pub users: BTreeMap<String, BTreeMap<String, String>>,
    /// Feature levels, such as `metadata.version`. The indexes of kbo up to 0.4 have neither them nor the voters.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub features: BTreeMap<String, i16>,
    /// The addresses of a dynamic quorum's voters, as (`node.id`, host, port).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub voters: Vec<(i32, String, u16)>,
}

/// A topic in the metadata.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicMetadata {
    /// Its id, as Kafka prints it.
    pub id: String,
    /// Its own configuration, without the brokers' defaults.
    pub config: BTreeMap<String, String>,
    /// Replicas and leader, by partition number.
    pub partitions: BTreeMap<i32, Assigned>,
}

/// To whom a partition is assigned. Brokers are given by `node.id`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assigned {
    /// Brokers that hold a replica.
    pub replicas: Vec<i32>,
    /// Those in sync.
    pub isr: Vec<i32>,
    /// Those that may lead although they are not in the ISR (KIP-966). After a stop of all brokers, these are the last in sync.
    pub eligible: Vec<i32>,
    /// The leader; negative if there is none.
    pub leader: i32,
    /// The leader epoch, which rises with every change of the leader.
    pub epoch: i32,
}

impl Default for Assigned {
    fn default() -> Self {
        Self {
            replicas: vec![],
            isr: vec![],
            eligible: vec![],
            leader: -1,
            epoch: -1,
        }
    }
}

/// Who may do what.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Acl {
    /// User or group of users, such as `User:alice`.
    pub principal: String,
    /// `allow` or `deny`.
    pub permission: String,
    /// What it is about, such as `read`.
    pub operation: String,
    /// Type of the resource, such as `topic`.
    pub resource: String,
    /// Name of the resource.
    pub name: String,
    /// `literal`, or `prefixed` for all names that begin with this one.
    pub pattern: String,
    /// Host that it applies to; `*` for all.
    pub host: String,
}

impl fmt::Display for Acl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Acl {
            principal,
            permission,
            operation,
            resource,
            name,
            pattern,
            host,
        } = self;
        let more = if pattern == "prefixed" { "*" } else { "" };
        write!(f, "{principal} {permission} {operation} {resource} {name}{more}")?;
        match host.as_str() {
            "*" => Ok(()),
            host => write!(f, " from {host}"),
        }
    }
}

/// A replica of a partition. Times are in milliseconds since 1970.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replica {
    /// Name of the topic.
    pub topic: String,
    /// Number within the topic, from 0.
    pub partition: i32,
    /// Its directory in the archive, such as `orders-0`, or `1/orders-0` if the node has several log dirs.
    pub folder: String,
    /// Id of the topic that it belongs to; `None` if the directory does not tell.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic_id: Option<String>,
    /// The first offset.
    pub start: i64,
    /// One after the last offset.
    pub end: i64,
    /// The high watermark, if the broker had recorded one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub high_watermark: Option<i64>,
    /// Leader epoch of the last batch; negative if there is none.
    pub epoch: i32,
    /// Number of records. Compressed messages of Kafka before 0.11 are counted by their offsets.
    pub records: u64,
    /// Size of the log in bytes.
    pub bytes: u64,
    /// The earliest time at which a batch begins. Other records of a batch may have earlier times.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub earliest: Option<i64>,
    /// The latest time of a record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub latest: Option<i64>,
    /// The highest producer id in its batches: negative if they have none, `None` in the indexes of kbo 0.2.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub producer: Option<i64>,
    /// Codecs of its batches.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub codecs: BTreeSet<Codec>,
    /// Its segments, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub segments: Vec<Segment>,
    /// Transactions that were aborted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub aborted: Vec<Transaction>,
    /// Transactions that had not ended.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub open: Vec<Transaction>,
    /// Offsets that consumer groups have committed, by group. Only partitions of `__consumer_offsets` have some.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub committed: BTreeMap<String, Vec<Committed>>,
    /// What tells how the open transactions of the cluster end. Indexes of kbo 0.2 lack it.
    #[serde(default, skip_serializing_if = "Endings::is_empty")]
    pub endings: Endings,
    /// The checksum of its last batch, unless compaction or a restore may have changed that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_batch: Option<u32>,
    /// A sign that records from `start` on were deleted just before an instant backup. It is not certain, or `start` would have moved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deletion: Option<Deletion>,
    /// Number of records in its segments, including those before `start`. `records` leaves out only as many of those as the offsets prove.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub stored_records: u64,
    /// Where a restore ends it. Its offsets, records, segments and open transactions are then those before the cut. No index has this.
    #[serde(skip)]
    pub cut: Option<super::Cut>,
}

fn is_zero(count: &u64) -> bool {
    *count == 0
}

impl Replica {
    /// The offset at which a consumer with `read_committed` stops: the beginning of the first open transaction, or the end. Transactions
    /// in [`Endings::decided`] count as committed.
    pub fn last_stable(&self) -> i64 {
        let open = self.undecided().map(|transaction| transaction.first);
        open.min().map_or(self.end, |first| first.min(self.end))
    }

    /// The open transactions whose commit is not known to have been decided.
    pub fn undecided(&self) -> impl Iterator<Item = &Transaction> {
        let open = self.open.iter();
        open.filter(|transaction| !self.endings.decided.contains(&transaction.producer))
    }

    /// Makes it look as if its open transactions had ended: aborted, unless their commit was decided.
    pub fn end_transactions(&mut self) {
        let undecided = Vec::from_iter(self.undecided().copied());
        self.aborted.extend(undecided);
        self.open.clear();
    }
}

/// What a replica knows of transactions that are ending. Producers are given by their ids.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Endings {
    /// The producer epoch of each open transaction.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub epochs: BTreeMap<i64, i16>,
    /// Producer and epoch of the latest commits whose marker raised the epoch (KIP-890). No other transaction has such a pair.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub commits: Vec<(i64, i16)>,
    /// Offsets of groups in each open transaction, with the group.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub offsets: BTreeMap<i64, Vec<(String, Committed)>>,
    /// Producers whose open transaction lacks only its commit marker. No index has them: it takes the whole backup to tell.
    #[serde(skip)]
    pub decided: BTreeSet<i64>,
}

impl Endings {
    fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// What a replica's `leader-epoch-checkpoint` says of its first offset. Kafka rewrites that file as soon as it deletes records, but its
/// checkpoint of first offsets only once a minute.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deletion {
    /// The offset at which the first epoch begins.
    pub before: i64,
    /// When the file was written, in milliseconds since 1970.
    pub time: i64,
    /// Whether the log has earlier records of that epoch. If not, Kafka may just have lost the file, and begun another.
    pub is_certain: bool,
}

/// A segment of a replica.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Segment {
    /// Its base offset, which is also its name.
    pub base: i64,
    /// Size of its log in bytes.
    pub bytes: u64,
    /// The latest time of a record in it, in milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub latest: Option<i64>,
}

/// A transaction in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Transaction {
    /// Id of its producer.
    pub producer: i64,
    /// Its first offset in the partition.
    pub first: i64,
    /// Its last offset so far: that of its end marker, if it has ended.
    pub last: i64,
}

/// An offset that a consumer group has committed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Committed {
    /// Name of the topic.
    pub topic: String,
    /// Number within the topic, from 0.
    pub partition: i32,
    /// The offset to read next.
    pub offset: i64,
    /// Leader epoch of the last record read; negative if unknown.
    pub epoch: i32,
    /// What the consumer has noted with it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub metadata: String,
    /// Time of the commit, in milliseconds since 1970.
    pub time: i64,
}

/// How record batches are compressed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Codec {
    /// Not at all.
    None,
    /// `compression.type=gzip`, number 1 in a batch's attributes.
    Gzip,
    /// `compression.type=snappy`, number 2.
    Snappy,
    /// `compression.type=lz4`, number 3.
    Lz4,
    /// `compression.type=zstd`, number 4.
    Zstd,
}

impl Codec {
    /// The codec with this number in a batch's attributes; `None` for a number that Kafka has not assigned.
    pub fn of(number: i16) -> Option<Self> {
        let all = [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd];
        all.get(usize::try_from(number).ok()?).copied()
    }

    /// Its name in Kafka's configuration.
    pub fn as_str(self) -> &'static str {
        match self {
            Codec::None => "none",
            Codec::Gzip => "gzip",
            Codec::Snappy => "snappy",
            Codec::Lz4 => "lz4",
            Codec::Zstd => "zstd",
        }
    }
}
