//! The questions that show whether a node is ready.

use kafka_protocol::messages::{DescribeClusterRequest, DescribeQuorumRequest, MetadataRequest};
use kbo_core::ports::node::{KafkaAnswer, KafkaQuestion, PartitionState};

use super::Broker;
use crate::client::connection::{ClientError, common, refusal};
use crate::client::messages::{self, Metadata, Quorum, Registered};

const NOT_LEADER_OR_FOLLOWER: i16 = 6;

impl Broker {
    pub fn answer(&mut self, question: KafkaQuestion) -> Result<KafkaAnswer, ClientError> {
        match question {
            // The node answers the last three from its files, and never asks for them here.
            KafkaQuestion::Alive
            | KafkaQuestion::Topics
            | KafkaQuestion::ClientEndpoints
            | KafkaQuestion::AnonymousWrites => Ok(KafkaAnswer::Alive),
            KafkaQuestion::Quorum => {
                let version = common::<DescribeQuorumRequest>(&self.apis)?;
                let body = self.connection.call(version, &messages::describe_quorum_request())?;
                self.understand_quorum(Quorum::decode(&body, version)?)
            }
            KafkaQuestion::Brokers => {
                let version = common::<DescribeClusterRequest>(&self.apis)?;
                let body = self
                    .connection
                    .call(version, &messages::describe_cluster_request(version))?;
                let registered = Registered::decode(&body, version)?;
                match registered.error {
                    0 => Ok(KafkaAnswer::Brokers(registered.brokers)),
                    code => Err(refusal("DescribeCluster", code, registered.message.as_deref())),
                }
            }
            KafkaQuestion::Partitions => self.partitions().map(KafkaAnswer::Partitions),
        }
    }

    /// Leader, replicas and ISR of every partition.
    pub fn partitions(&mut self) -> Result<Vec<PartitionState>, ClientError> {
        let version = common::<MetadataRequest>(&self.apis)?;
        let body = self.connection.call(version, &messages::metadata_request(version))?;
        let metadata = Metadata::decode(&body, version)?;
        match metadata.error {
            None => Ok(metadata.partitions),
            Some((code, topic)) if topic.is_empty() => Err(refusal("Metadata", code, None)),
            Some((code, topic)) => Err(refusal(&format!("Metadata of topic {topic}"), code, None)),
        }
    }

    /// Succeeds once the broker has producer ids to give out, and coordinates groups. It prepares for both only when it is first asked.
    pub fn warm_up(&mut self) -> Result<(), ClientError> {
        let coordinator = self.coordinator("kbo");
        self.issue_up_to(0).and(coordinator)?;
        self.committed("kbo", None).map(drop)
    }

    fn understand_quorum(&self, quorum: Quorum) -> Result<KafkaAnswer, ClientError> {
        let someone_else = |leader: i32| leader >= 0 && self.node_id.is_some_and(|own| own != leader);
        match quorum {
            // Only the leader answers this. If the answer names another leader, it came from that node, so this one is
            // not the leader.
            Quorum::State(state) if someone_else(state.leader_id) => Ok(KafkaAnswer::NotLeader(Some(state.leader_id))),
            Quorum::State(state) => Ok(KafkaAnswer::Quorum(state)),
            Quorum::Error {
                code: NOT_LEADER_OR_FOLLOWER,
                leader,
                ..
            } => Ok(KafkaAnswer::NotLeader(leader.filter(|&leader| someone_else(leader)))),
            Quorum::Error { code, message, .. } => Err(refusal("DescribeQuorum", code, message.as_deref())),
        }
    }
}
