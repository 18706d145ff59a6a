//! Reads `__cluster_metadata-0` without Kafka: the topics and partitions, their replicas and their settings.
//!
//! A snapshot (`<end offset>-<epoch>.checkpoint`) and the segments after it consist of record batches with metadata
//! records. A node's own copy says what the node should hold at that moment. The records and fields were taken from Kafka
//! 4.1 (JSON schemas and `MetadataRecordSerde`) and tested on files of a real 4.1.1.

mod amend;
mod live;
mod log;
mod moves;
mod one_node;
pub(crate) mod records;
mod replicas;
mod verbatim;
mod voters;

use std::collections::BTreeMap;

pub use amend::RestingLog;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use kbo_core::ports::node::{Holders, PartitionState, Replication, TopicSettings, TopicSetup};
use kbo_core::ports::serving::FeatureRanges;
use kbo_core::topics::{Acl, Assigned, Metadata, TopicMetadata};
pub use live::read_in;
pub use log::{Part, covered, gap, read, read_files};
pub use moves::{Moment, Moves};
pub use one_node::OneNode;
pub use records::{Malformed, Reader};
pub use replicas::{LogDirContents, MissingReplicas, check};
pub use verbatim::Verbatim;

/// Kafka's `Uuid`.
pub type Uuid = [u8; 16];

/// Upper limit for topics, partitions and other lists. No cluster has more.
const MOST: usize = 4_000_000;

/// The state of the metadata at the last record read.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Image {
    /// Topics by id.
    pub topics: BTreeMap<Uuid, Topic>,
    /// Registered brokers by node.id.
    pub brokers: BTreeMap<i32, Broker>,
    /// The addresses of a dynamic quorum's voters (KIP-853) by node.id. Empty for a static quorum.
    pub voters: BTreeMap<i32, Vec<Endpoint>>,
    /// Feature levels, such as `metadata.version`.
    pub features: BTreeMap<String, i16>,
    /// What the Kafka of each node supported when it last registered, by node.id.
    pub supported: BTreeMap<i32, FeatureRanges>,
    /// Topic settings by name. The empty name has the brokers' defaults for topics without their own, as far as kbo needs them: other
    /// settings of brokers may be secret.
    pub configs: BTreeMap<String, BTreeMap<String, String>>,
    /// ACLs by id.
    pub acls: BTreeMap<Uuid, Acl>,
    /// SCRAM users with their mechanisms, see [`Metadata::users`].
    pub users: BTreeMap<String, BTreeMap<String, String>>,
    /// The first producer id that no broker has been given.
    pub next_producer_id: i64,
    /// The latest epoch of the quorum in what was read.
    pub epoch: i32,
    /// The last offset read.
    pub end: i64,
    /// Timestamp of the newest batch, in milliseconds since 1970. The controllers append one every half second, so this
    /// is how far the node had got when it stopped.
    pub time: i64,
    pub verbatim: Verbatim,
}

impl Image {
    /// The brokers that hold replicas, according to this image.
    pub fn holders(&self) -> Holders {
        let partitions = self.topics.values().flat_map(|topic| topic.partitions.values());
        Holders {
            end: self.end,
            brokers: partitions
                .flat_map(|partition| partition.replicas.iter().copied())
                .collect(),
        }
    }

    /// The partitions that lack a leader or a replica in sync, with the settings by which that is judged.
    pub fn replication(&self) -> Replication {
        let short = self.topics.values().flat_map(|topic| {
            let short =
                (topic.partitions.iter()).filter(|(_, one)| one.leader < 0 || one.isr.len() < one.replicas.len());
            short.map(|(number, one)| PartitionState {
                topic: topic.name.clone(),
                partition: *number,
                leader: one.leader,
                replicas: one.replicas.clone(),
                isr: one.isr.clone(),
                offline: vec![],
            })
        });
        let mut short: Vec<PartitionState> = short.collect();
        short.sort();
        Replication {
            settings: self.topic_settings(),
            short,
        }
    }

    /// The topic settings that matter to a backup, according to this image. Topics without one are left out.
    pub fn topic_settings(&self) -> TopicSettings {
        let topics = self.configs.keys().map(|name| (name.clone(), self.setup(name)));
        let holders = self.holders().brokers;
        TopicSettings {
            end: self.end,
            topics: topics.filter(|(_, setup)| *setup != TopicSetup::default()).collect(),
            topic_ids: self.some_topic_ids(),
            brokers: self.brokers.keys().map(|id| (*id, holders.contains(id))).collect(),
            voters: self.voters.keys().copied().collect(),
            missing: vec![],
        }
    }

    /// Ids are random, so the lowest ones are mostly the same from one backup to the next.
    fn some_topic_ids(&self) -> Vec<String> {
        const EACH: usize = 16;
        let ids = |internal: bool| {
            let topics = self.topics.iter();
            let topics = topics.filter(move |(_, topic)| super::rules::is_internal(&topic.name) == internal);
            topics.take(EACH).map(|(id, _)| URL_SAFE_NO_PAD.encode(id))
        };
        ids(true).chain(ids(false)).collect()
    }

    /// The settings of one topic that matter to a backup.
    pub fn setup(&self, topic: &str) -> TopicSetup {
        let setting = |key: &str| self.configs.get(topic)?.get(key).map(|value| value.trim());
        let is_on = |key: &str| setting(key)?.to_ascii_lowercase().parse().ok();
        TopicSetup {
            unclean_elections: is_on("unclean.leader.election.enable"),
            min_isr: setting("min.insync.replicas").and_then(|value| value.parse().ok()),
            preallocates: is_on("preallocate").or_else(|| is_on("log.preallocate")),
            remote_storage: is_on("remote.storage.enable"),
        }
    }

    /// Topics, ACLs and users, for people and for a restore.
    pub fn metadata(&self) -> Metadata {
        let topic = |(id, topic): (&Uuid, &Topic)| {
            let assigned = |(number, partition): (&i32, &Partition)| {
                let assigned = Assigned {
                    replicas: partition.replicas.clone(),
                    isr: partition.isr.clone(),
                    eligible: partition.eligible.clone(),
                    leader: partition.leader,
                    epoch: partition.epoch,
                };
                (*number, assigned)
            };
            let described = TopicMetadata {
                id: URL_SAFE_NO_PAD.encode(id),
                config: self.configs.get(&topic.name).cloned().unwrap_or_default(),
                partitions: topic.partitions.iter().map(assigned).collect(),
            };
            (topic.name.clone(), described)
        };
        let voters = self
            .voters
            .iter()
            .flat_map(|(id, endpoints)| endpoints.iter().map(|at| (*id, at)));
        Metadata {
            features: self.features.clone(),
            voters: voters.map(|(id, at)| (id, at.host.clone(), at.port)).collect(),
            end: self.end,
            topics: self.topics.iter().map(topic).collect(),
            acls: self.acls.values().cloned().collect(),
            users: self.users.clone(),
        }
    }
}

/// A topic and its partitions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Topic {
    /// The name at the time of the record.
    pub name: String,
    /// Its partitions, by number.
    pub partitions: BTreeMap<i32, Partition>,
}

/// Where the replicas of a partition are, and which one leads.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Partition {
    /// `node.id` of each replica.
    pub replicas: Vec<i32>,
    /// `node.id` of each replica in sync.
    pub isr: Vec<i32>,
    /// `node.id` of each replica that may lead although it is not in sync (KIP-966).
    pub eligible: Vec<i32>,
    /// `node.id` of the leader; negative if there is none.
    pub leader: i32,
    /// The leader epoch, which rises with every change of the leader.
    pub epoch: i32,
    /// The log dir of each replica (KIP-858), in the order of `replicas`; empty before metadata.version 3.7.
    pub directories: Vec<Uuid>,
    /// Timestamp of the record that assigned these replicas or directories, in milliseconds since 1970.
    pub since: i64,
}

/// A registered broker.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Broker {
    /// Whether it is fenced: registered, but not alive.
    pub fenced: bool,
    /// Names its registration, of which each start makes a new one.
    pub epoch: i64,
    /// Its online log dirs; empty before metadata.version 3.7.
    pub log_dirs: Vec<Uuid>,
    /// The listeners that it advertises.
    pub endpoints: Vec<Endpoint>,
    /// The features that it supports, each with its lowest and its highest level.
    pub features: Vec<(String, i16, i16)>,
}

/// A listener as other nodes and clients reach it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint {
    /// Name of the listener, such as `PLAINTEXT`.
    pub listener: String,
    /// Host name or address.
    pub host: String,
    /// TCP port.
    pub port: u16,
}

/// Applies the value of one record, written at `time` (milliseconds since 1970), to the image.
///
/// # Errors
/// Fails if the value is not a metadata record, or contradicts earlier records.
pub fn record(image: &mut Image, value: &[u8], time: i64) -> Result<(), Malformed> {
    records::apply(image, value, time).map(drop)
}

/// Parses the id of a log dir as written in meta.properties: base64url without padding.
pub fn uuid(text: &str) -> Option<Uuid> {
    let mut bits: u128 = 0;
    if text.len() != 22 {
        return None;
    }
    for (at, c) in text.bytes().enumerate() {
        let digit = match c {
            b'A'..=b'Z' => c - b'A',
            b'a'..=b'z' => c - b'a' + 26,
            b'0'..=b'9' => c - b'0' + 52,
            b'-' => 62,
            b'_' => 63,
            _ => return None,
        };
        bits = match at {
            // The last character carries two bits.
            21 => bits << 2 | u128::from(digit >> 4),
            _ => bits << 6 | u128::from(digit),
        };
    }
    Some(bits.to_be_bytes())
}

/// Reserved ids that denote no directory: unassigned, lost, migrating, and others kept for future use.
fn is_reserved(id: &Uuid) -> bool {
    u128::from_be_bytes(*id) < 100
}
