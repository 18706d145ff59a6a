//! The port to a node's Kafka: whether it is ready, and what it knows of its cluster.

use std::time::Duration;

use async_trait::async_trait;
use serde::{Deserialize, Serialize};

use super::endpoints::ClientEndpoints;
use crate::ports::listener::ListenerFacts;
use crate::ports::node::{Named, NodeError};
use crate::ports::serving::{ServingAnswer, ServingRequest};
use crate::ports::topics::{PartitionName, TopicsAnswer, TopicsRequest};

/// The Kafka process of a node, queried over its own protocol.
///
/// # Contract
///
/// Every implementation passes `kbo_testing::conformance::kafka`.
///
/// - **Its own node only.** Each request goes to the listener of this node, so an answer proves that this node serves.
///   Only [`KafkaQuestion::Topics`], [`KafkaQuestion::ClientEndpoints`] and [`KafkaQuestion::AnonymousWrites`] are answered from files.
/// - **Not ready is not an error.** If Kafka does not answer, or not completely, the result is [`KafkaAnswer::NotYet`]
///   or [`KafkaAnswer::Loading`], with the reason. Errors concern the node: it cannot be reached, or its configuration cannot be read.
#[async_trait]
pub trait NodeKafka: Named {
    /// Queries the node's own Kafka listener.
    async fn kafka(&self, question: KafkaQuestion) -> Result<KafkaAnswer, NodeError>;

    /// Reads the quorum's configuration from the node's properties file, given by its path in the container.
    ///
    /// If `properties` is empty, the settings are those with which the existing container starts.
    async fn quorum_setup(&self, properties: &str) -> Result<QuorumSetup, NodeError>;

    /// Lists the node's listeners. With `handshake`, includes the certificates that TLS listeners present.
    async fn listeners(&self, handshake: bool) -> Result<Vec<ListenerFacts>, NodeError>;

    /// Inspects or changes topics and groups, for a restore of single topics.
    async fn topics(&self, request: &TopicsRequest) -> Result<TopicsAnswer, NodeError>;

    /// Asks what Kafka serves, or keeps it from deleting that, after a restore. With the default, restores are unproven.
    async fn serving(&self, request: &ServingRequest) -> Result<ServingAnswer, NodeError>;
}

/// A query to the node's own Kafka listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum KafkaQuestion {
    /// State of the metadata quorum, from a controller (DescribeQuorum). Only the leader answers it.
    Quorum,
    /// Whether the broker serves requests (ApiVersions). It answers only once it is unfenced.
    Alive,
    /// Leader, replicas and ISR of every partition, from a broker (Metadata).
    Partitions,
    /// All registered brokers, from a broker (DescribeCluster). Since Kafka 4.0 this includes fenced ones.
    Brokers,
    /// Topics, groups, ACLs and users, from the node's own files. This needs no credentials, and Kafka may be down.
    Topics,
    /// How a client gets into a broker, from the node's own files.
    ClientEndpoints,
    /// The users' partitions that got a batch without a producer id within [`RECENT`], from the node's own files.
    AnonymousWrites,
}

/// How long a producer counts as active after its last batch.
pub const RECENT: Duration = Duration::from_secs(60);

/// The answer to a [`KafkaQuestion`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum KafkaAnswer {
    /// No complete answer yet, for this reason. Try again later.
    NotYet(Delay),
    /// The broker is still loading its partitions, as it does at every start. After an unclean stop this takes long. Try again later.
    Loading {
        /// How many it has loaded.
        loaded: u64,
        /// How many it has.
        of: u64,
        /// Why it does not answer.
        why: Delay,
    },
    /// The broker serves requests.
    Alive,
    /// The controller is not the leader. Contains the leader's `node.id`, if known.
    NotLeader(Option<i32>),
    /// State of the quorum according to its leader.
    Quorum(QuorumState),
    /// Every partition.
    Partitions(Vec<PartitionState>),
    /// All registered brokers, ordered by `node.id`.
    Brokers(Vec<BrokerState>),
    /// What the node holds, as an index that `kbo_archive::topics` reads.
    Topics(String),
    /// The broker's listeners, with credentials.
    ClientEndpoints(ClientEndpoints),
    /// Each of those partitions, with the offset of the last such batch.
    AnonymousWrites(Vec<(PartitionName, i64)>),
}

/// A broker as registered in the cluster.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct BrokerState {
    /// Its node.id.
    pub id: i32,
    /// Advertised address, as `host:port`.
    pub address: String,
    /// Whether it is fenced: registered, but not alive.
    pub fenced: bool,
}

/// Who leads the metadata quorum, and how far its members have got.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuorumState {
    /// `node.id` of the leader; negative if there is none.
    pub leader_id: i32,
    /// The leader's epoch, which rises with every election.
    pub epoch: i32,
    /// High watermark; negative until a majority has caught up.
    pub high_watermark: i64,
    /// The voters as (`node.id`, log end offset). An unknown offset is negative.
    pub voters: Vec<(i32, i64)>,
}

/// Leader, replicas and ISR of a partition, as a broker reports them.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PartitionState {
    /// Name of the topic.
    pub topic: String,
    /// Number within the topic, from 0.
    pub partition: i32,
    /// `node.id` of the leader; negative if there is none.
    pub leader: i32,
    /// `node.id` of each replica.
    pub replicas: Vec<i32>,
    /// `node.id` of each replica in sync.
    pub isr: Vec<i32>,
    /// `node.id` of each replica on an offline log dir.
    pub offline: Vec<i32>,
}

impl std::fmt::Display for PartitionState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}

/// How a node's properties file configures the metadata quorum.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct QuorumSetup {
    /// node.id
    pub node_id: Option<i32>,
    /// Whether `controller.quorum.voters` is set, which means a static quorum.
    pub is_static: bool,
    /// Address (`host:port`) of the node's own controller listener, as other nodes reach it.
    pub controller: Option<String>,
}

/// Why a Kafka does not answer yet.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delay {
    /// What is known of the Kafka itself.
    pub reason: Option<String>,
    /// The addresses that were tried, each with what happened there.
    pub attempts: Option<String>,
}

impl Delay {
    /// Nothing is known but this.
    pub fn of_attempts(attempts: String) -> Self {
        Self {
            reason: None,
            attempts: Some(attempts),
        }
    }

    /// With a reason before the one that it has.
    #[must_use]
    pub fn because(self, reason: String) -> Self {
        let reason = Some(match self.reason {
            Some(known) => format!("{reason} ({known})"),
            None => reason,
        });
        Self { reason, ..self }
    }
}

impl<T: Into<String>> From<T> for Delay {
    fn from(reason: T) -> Self {
        Self::default().because(reason.into())
    }
}

impl std::fmt::Display for Delay {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match (&self.reason, &self.attempts) {
            (Some(reason), Some(attempts)) => write!(f, "{reason} ({attempts})"),
            (reason, attempts) => f.write_str(reason.as_deref().or(attempts.as_deref()).unwrap_or_default()),
        }
    }
}
