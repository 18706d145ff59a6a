//! Kafka requests, and decoders for the required parts of their responses.

use kafka_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use kafka_protocol::messages::{
    ApiKey, ApiVersionsRequest, DescribeClusterRequest, DescribeQuorumRequest, MetadataRequest, TopicName,
};
use kafka_protocol::protocol::{Encodable, StrBytes};
use kbo_core::ports::node::{BrokerState, PartitionState, QuorumState};

use super::wire::{Malformed, Reader, owned, structs};

/// The versions of a request that kbo supports.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Versions {
    pub(crate) min: i16,
    pub(crate) max: i16,
}

/// A request that kbo sends.
pub(crate) trait ApiRequest: Encodable {
    const API: ApiKey;
    /// The versions that kbo can send and read.
    const VERSIONS: Versions;
}

macro_rules! requests {
    ($($request:ident: $api:ident, $min:literal, $max:literal;)*) => {$(
        impl ApiRequest for kafka_protocol::messages::$request {
            const API: ApiKey = ApiKey::$api;
            const VERSIONS: Versions = Versions { min: $min, max: $max };
        }
    )*};
}

requests! {
    // Version 3 is as old as KRaft. If a listener does not support it, version 0 is tried next.
    ApiVersionsRequest: ApiVersions, 0, 3;
    // Version 2 was introduced by KIP-853.
    DescribeQuorumRequest: DescribeQuorum, 0, 2;
    // Version 2 was introduced in Kafka 4.0, and includes fenced brokers.
    DescribeClusterRequest: DescribeCluster, 0, 2;
    // Since version 1, a null array requests all topics. Version 13 belongs to Kafka 4.0.
    MetadataRequest: Metadata, 1, 13;
    // Version 1 is followed by SaslAuthenticate requests. With version 0, tokens are sent without a header.
    SaslHandshakeRequest: SaslHandshake, 1, 1;
    // It is sent before the versions are known. Later ones add nothing that is needed.
    SaslAuthenticateRequest: SaslAuthenticate, 0, 0;

    // What captures and replays send, from the versions of Kafka 1.0 on.
    CreateTopicsRequest: CreateTopics, 2, 5;
    DescribeConfigsRequest: DescribeConfigs, 0, 4;
    // From version 11 on, followers answer too.
    FetchRequest: Fetch, 5, 11;
    FindCoordinatorRequest: FindCoordinator, 1, 3;
    IncrementalAlterConfigsRequest: IncrementalAlterConfigs, 0, 0;
    InitProducerIdRequest: InitProducerId, 0, 2;
    // Version 4 has the state of a group, and version 5 its type.
    ListGroupsRequest: ListGroups, 1, 5;
    ListOffsetsRequest: ListOffsets, 2, 6;
    OffsetCommitRequest: OffsetCommit, 3, 8;
    OffsetFetchRequest: OffsetFetch, 3, 7;
    // Version 7 takes zstd.
    ProduceRequest: Produce, 3, 8;

    // What only a node's own Kafka gets. Share groups came with 4.1.
    AllocateProducerIdsRequest: AllocateProducerIds, 0, 0;
    AlterConfigsRequest: AlterConfigs, 2, 2;
    AlterShareGroupOffsetsRequest: AlterShareGroupOffsets, 0, 0;
    DeleteGroupsRequest: DeleteGroups, 2, 2;
    DeleteTopicsRequest: DeleteTopics, 6, 6;
    DescribeGroupsRequest: DescribeGroups, 5, 5;
    DescribeShareGroupOffsetsRequest: DescribeShareGroupOffsets, 0, 0;
    JoinGroupRequest: JoinGroup, 6, 6;
    LeaveGroupRequest: LeaveGroup, 4, 4;
}

/// Topic of the metadata log.
const METADATA_TOPIC: &str = "__cluster_metadata";

pub(crate) fn api_versions_request(version: i16) -> ApiVersionsRequest {
    if version < 3 {
        return ApiVersionsRequest::default();
    }
    ApiVersionsRequest::default()
        .with_client_software_name(StrBytes::from_static_str("kbo"))
        .with_client_software_version(StrBytes::from_static_str(env!("CARGO_PKG_VERSION")))
}

pub(crate) fn describe_quorum_request() -> DescribeQuorumRequest {
    let partition = PartitionData::default().with_partition_index(0);
    let topic = TopicData::default()
        .with_topic_name(TopicName(StrBytes::from_static_str(METADATA_TOPIC)))
        .with_partitions(vec![partition]);
    DescribeQuorumRequest::default().with_topics(vec![topic])
}

/// Requests all topics. Cannot create any, since it contains no names.
pub(crate) fn metadata_request(version: i16) -> MetadataRequest {
    // The field does not exist up to version 3. The encoder then requires its default value, which is true.
    MetadataRequest::default()
        .with_topics(None)
        .with_allow_auto_topic_creation(version < 4)
}

/// Requests all brokers, including fenced ones if the version supports this.
pub(crate) fn describe_cluster_request(version: i16) -> DescribeClusterRequest {
    DescribeClusterRequest::default().with_include_fenced_brokers(version >= 2)
}

/// A DescribeCluster response.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Registered {
    pub(crate) error: i16,
    pub(crate) message: Option<String>,
    /// Sorted by `node.id`.
    pub(crate) brokers: Vec<BrokerState>,
}

impl Registered {
    pub(crate) fn decode(body: &[u8], version: i16) -> Result<Self, Malformed> {
        let mut reader = Reader::new(body, true);
        reader.i32()?;
        let error = reader.i16()?;
        let message = reader.string()?.map(str::to_owned);
        if version >= 1 {
            // Type of the endpoints.
            reader.skip(1)?;
        }
        reader.string()?;
        reader.i32()?;
        let mut brokers = structs(&mut reader, |r| {
            let (id, host, port, _rack) = (r.i32()?, owned(r)?, r.i32()?, r.string()?);
            let (address, fenced) = (format!("{host}:{port}"), version >= 2 && r.bool()?);
            Ok(BrokerState { id, address, fenced })
        })?;
        // Authorised operations.
        reader.i32()?;
        reader.tags()?;
        reader.end()?;
        brokers.sort();
        Ok(Self {
            error,
            message,
            brokers,
        })
    }
}

/// An ApiVersions response.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ApiVersions {
    pub(crate) error: i16,
    /// Supported APIs as (API key, oldest version, newest version).
    pub(crate) apis: Vec<(i16, i16, i16)>,
}

impl ApiVersions {
    pub(crate) fn decode(body: &[u8], version: i16) -> Result<Self, Malformed> {
        let mut reader = Reader::new(body, version >= 3);
        let error = reader.i16()?;
        if error != 0 {
            // Kafka answers an unknown version in the format of version 0, so only the error code can be read.
            return Ok(Self {
                error,
                apis: Vec::new(),
            });
        }
        let apis = structs(&mut reader, |r| Ok((r.i16()?, r.i16()?, r.i16()?)))?;
        if version >= 1 {
            reader.i32()?;
        }
        reader.tags()?;
        reader.end()?;
        Ok(Self { error, apis })
    }

    /// The newest version that both sides support.
    pub(crate) fn common<R: ApiRequest>(&self) -> Option<i16> {
        let &(_, min, max) = self.apis.iter().find(|(key, _, _)| *key == R::API as i16)?;
        let newest = max.min(R::VERSIONS.max);
        (newest >= min.max(R::VERSIONS.min)).then_some(newest)
    }
}

/// A SaslHandshake response of version 1.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct SaslOffer {
    pub(crate) error: i16,
    pub(crate) mechanisms: Vec<String>,
}

impl SaslOffer {
    pub(crate) fn decode(body: &[u8]) -> Result<Self, Malformed> {
        let mut reader = Reader::new(body, false);
        let error = reader.i16()?;
        let mechanisms = reader.list(owned)?;
        reader.end()?;
        Ok(Self { error, mechanisms })
    }
}

/// A SaslAuthenticate response of version 0.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct SaslAuthenticated {
    pub(crate) error: i16,
    pub(crate) message: Option<String>,
    pub(crate) bytes: Vec<u8>,
}

impl SaslAuthenticated {
    pub(crate) fn decode(body: &[u8]) -> Result<Self, Malformed> {
        let mut reader = Reader::new(body, false);
        let error = reader.i16()?;
        let message = reader.string()?.map(str::to_owned);
        let bytes = reader.bytes()?.to_vec();
        reader.end()?;
        Ok(Self { error, message, bytes })
    }
}

/// A DescribeQuorum response.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Quorum {
    State(QuorumState),
    /// An error code with its message, and the leader if the response contains one.
    Error {
        code: i16,
        message: Option<String>,
        leader: Option<i32>,
    },
}

impl Quorum {
    pub(crate) fn decode(body: &[u8], version: i16) -> Result<Self, Malformed> {
        let mut reader = Reader::new(body, true);
        let code = reader.i16()?;
        let message = quorum_message(&mut reader, version)?;
        let topics = structs(&mut reader, |r| {
            let name = r.string()?.ok_or(Malformed("a topic has no name"))?;
            Ok((name, structs(r, |r| Ok((r.i32()?, Self::of_partition(r, version)?)))?))
        })?;
        if version >= 2 {
            reader.list(skip_node)?;
        }
        reader.tags()?;
        reader.end()?;
        if code != 0 {
            return Ok(Self::Error {
                code,
                message,
                leader: None,
            });
        }
        let mut partitions = topics
            .into_iter()
            .filter(|(name, _)| *name == METADATA_TOPIC)
            .flat_map(|(_, p)| p);
        let first = partitions.find_map(|(index, quorum)| (index == 0).then_some(quorum));
        first.ok_or(Malformed("it lacks the metadata partition"))
    }

    fn of_partition(reader: &mut Reader<'_>, version: i16) -> Result<Self, Malformed> {
        let (code, message) = (reader.i16()?, quorum_message(reader, version)?);
        let state = QuorumState {
            leader_id: reader.i32()?,
            epoch: reader.i32()?,
            high_watermark: reader.i64()?,
            voters: reader.list(|r| replica(r, version))?,
        };
        let _observers = reader.list(|r| replica(r, version))?;
        if code == 0 {
            return Ok(Self::State(state));
        }
        // In an error response the leader field is 0, which is a valid `node.id`. Only a positive epoch shows
        // that the field was set.
        let leader = (state.epoch > 0 && state.leader_id >= 0).then_some(state.leader_id);
        Ok(Self::Error { code, message, leader })
    }
}

/// Reads the text that follows an error code since version 2.
fn quorum_message(reader: &mut Reader<'_>, version: i16) -> Result<Option<String>, Malformed> {
    let message = if version >= 2 { reader.string()? } else { None };
    Ok(message.map(str::to_owned))
}

/// Reads a voter or observer as (`node.id`, log end offset).
fn replica(reader: &mut Reader<'_>, version: i16) -> Result<(i32, i64), Malformed> {
    let id = reader.i32()?;
    if version >= 2 {
        // Directory id.
        reader.skip(16)?;
    }
    let end = reader.i64()?;
    if version >= 1 {
        // Times of the last fetch and of the last time the replica was caught up.
        reader.skip(16)?;
    }
    reader.tags()?;
    Ok((id, end))
}

fn skip_node(reader: &mut Reader<'_>) -> Result<(), Malformed> {
    reader.i32()?;
    structs(reader, |r| Ok((r.string()?, r.string()?, r.i16()?)))?;
    reader.tags()
}

/// A Metadata response.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Metadata {
    /// The first error of the whole response or of a topic, as (code, topic). The topic is empty for the whole
    /// response.
    pub(crate) error: Option<(i16, String)>,
    /// All partitions, sorted.
    pub(crate) partitions: Vec<PartitionState>,
}

impl Metadata {
    pub(crate) fn decode(body: &[u8], version: i16) -> Result<Self, Malformed> {
        let mut reader = Reader::new(body, version >= 9);
        if version >= 3 {
            reader.i32()?;
        }
        let _brokers = structs(&mut reader, |r| Ok((r.i32()?, r.string()?, r.i32()?, r.string()?)))?;
        if version >= 2 {
            reader.string()?;
        }
        reader.i32()?;
        let mut error = None;
        let mut partitions = Vec::new();
        reader.list(|r| {
            let code = r.i16()?;
            let topic = r.string()?.unwrap_or_default();
            if version >= 10 {
                r.skip(16)?;
            }
            r.skip(1)?;
            r.list(|r| {
                partitions.push(partition(r, version, topic)?);
                Ok(())
            })?;
            if version >= 8 {
                r.i32()?;
            }
            r.tags()?;
            if code != 0 && error.is_none() {
                error = Some((code, topic.to_owned()));
            }
            Ok(())
        })?;
        if (8..=10).contains(&version) {
            reader.i32()?;
        }
        if version >= 13 {
            let code = reader.i16()?;
            if code != 0 {
                error = Some((code, String::new()));
            }
        }
        reader.tags()?;
        reader.end()?;
        partitions.sort();
        Ok(Self { error, partitions })
    }
}

pub(crate) fn partition(reader: &mut Reader<'_>, version: i16, topic: &str) -> Result<PartitionState, Malformed> {
    let error = reader.i16()?;
    let partition = reader.i32()?;
    let leader = reader.i32()?;
    if version >= 7 {
        reader.i32()?;
    }
    let replicas = reader.list(Reader::i32)?;
    let isr = reader.list(Reader::i32)?;
    let offline = if version >= 5 {
        reader.list(Reader::i32)?
    } else {
        Vec::new()
    };
    reader.tags()?;
    // LEADER_NOT_AVAILABLE and similar errors are the state that is being asked for. With REPLICA_NOT_AVAILABLE (9),
    // the leader is valid.
    let leader = if matches!(error, 0 | 9) { leader } else { -1 };
    Ok(PartitionState {
        topic: topic.to_owned(),
        partition,
        leader,
        replicas,
        isr,
        offline,
    })
}
