//! Describes, creates, deletes and configures topics.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{
    AlterConfigsRequest, BrokerId, CreateTopicsRequest, DeleteTopicsRequest, DescribeConfigsRequest,
    ListOffsetsRequest, MetadataRequest,
};
use kbo_core::ids::ClusterId;
use kbo_core::ports::node::PartitionState;
use kbo_core::ports::topics::{Described, Extent, PartitionName, Shape};
use kbo_core::restore::hold::topic_defaults;

use super::{Broker, address, owned, since, single, structs, text, topic_name};
use crate::client::connection::{ClientError, too_old};
use crate::client::messages::partition;
use crate::client::wire::{Malformed, Reader};

/// How long the controller may take, in milliseconds: less than the connection has.
const TIMEOUT: i32 = 8000;
/// The replica id in ListOffsets. Only the leader answers a consumer; every replica answers a debugger.
pub(crate) const CONSUMER: i32 = -1;
pub(crate) const DEBUGGER: i32 = -2;
/// The types of resources that have a configuration.
pub const TOPIC: i8 = 2;
pub const BROKER: i8 = 4;
/// The times that stand for the ends of a log.
pub(super) const LATEST: i64 = -1;
pub(super) const EARLIEST: i64 = -2;

/// A Metadata response.
pub(crate) struct ClusterMetadata {
    pub(crate) id: String,
    /// With ZooKeeper, the only broker that creates topics.
    pub(crate) controller: i32,
    /// `host:port` by `node.id`.
    pub(crate) brokers: BTreeMap<i32, String>,
    /// The topics that the cluster calls internal.
    pub(crate) internal: BTreeSet<String>,
    /// The topics that were asked for and exist, each with its id (zeros before Kafka 2.8) and its partitions in order.
    pub(crate) topics: BTreeMap<String, ([u8; 16], Vec<PartitionState>)>,
}

impl Broker {
    /// Never creates a topic.
    pub(crate) fn metadata(&mut self, topics: &[String]) -> Result<ClusterMetadata, ClientError> {
        let (metadata, errors) = self.metadata_with_errors(topics)?;
        for (name, code) in errors {
            self.check(&format!("Metadata of {name}"), code, "")?;
        }
        Ok(metadata)
    }

    /// The same, with the error code of each topic that the broker refuses to describe.
    pub(crate) fn metadata_with_errors(
        &mut self,
        topics: &[String],
    ) -> Result<(ClusterMetadata, Vec<(String, i16)>), ClientError> {
        let topics = topics
            .iter()
            .map(|name| MetadataRequestTopic::default().with_name(Some(topic_name(name))));
        self.metadata_of(Some(topics.collect()))
    }

    /// The same for all topics that the principal may describe, if none are named.
    pub(crate) fn metadata_of(
        &mut self,
        topics: Option<Vec<MetadataRequestTopic>>,
    ) -> Result<(ClusterMetadata, Vec<(String, i16)>), ClientError> {
        let request = MetadataRequest::default()
            .with_topics(topics)
            .with_allow_auto_topic_creation(false);
        // Before, asking for a topic would create it.
        if self.apis.common::<MetadataRequest>() < Some(4) {
            return Err(too_old::<MetadataRequest>(&self.apis, 4));
        }
        let mut internal = BTreeSet::new();
        let (brokers, id, controller, answered) = self.call(&request, |r, version| {
            let brokers = structs(r, |r| Ok((r.i32()?, address(r)?, r.string()?)))?;
            let brokers = brokers.into_iter().map(|(id, address, _rack)| (id, address)).collect();
            let (id, controller) = (owned(r)?, r.i32()?);
            let topics = structs(r, |r| {
                let (code, name, id) = (r.i16()?, owned(r)?, since(version >= 10, r, Reader::array::<16>)?);
                internal.extend(r.bool()?.then(|| name.clone()));
                let mut partitions = r.list(|r| partition(r, version, &name))?;
                let _operations = since(version >= 8, r, Reader::i32)?;
                partitions.sort();
                Ok((code, name, (id, partitions)))
            })?;
            Ok((brokers, id, controller, topics))
        })?;
        let (mut topics, mut errors) = (BTreeMap::new(), vec![]);
        for (code, name, topic) in answered {
            match ResponseError::try_from_code(code) {
                None => drop(topics.insert(name, topic)),
                Some(ResponseError::UnknownTopicOrPartition) => {}
                Some(_) => errors.push((name, code)),
            }
        }
        Ok((
            ClusterMetadata {
                id,
                controller,
                brokers,
                internal,
                topics,
            },
            errors,
        ))
    }

    /// Describes those of the topics that exist. Fails if the broker is not one of `cluster`.
    pub(super) fn describe(
        &mut self,
        cluster: &ClusterId,
        topics: &[String],
    ) -> Result<BTreeMap<String, Described>, ClientError> {
        let ClusterMetadata { id, topics, .. } = self.metadata(topics)?;
        if id != cluster.as_str() {
            return Err(ClientError::wrong(format!(
                "it belongs to the cluster {id}, not to {cluster}"
            )));
        }
        let is_whole = |one: &PartitionState| one.leader >= 0 && one.isr.len() == one.replicas.len();
        let described = topics.into_iter().map(|(name, (id, partitions))| {
            let topic = Described {
                id: URL_SAFE_NO_PAD.encode(id),
                is_whole: partitions.iter().all(is_whole),
                replicas: partitions.into_iter().map(|one| one.replicas).collect(),
            };
            (name, topic)
        });
        Ok(described.collect())
    }

    /// The offsets of the broker's own replicas.
    pub(super) fn extents(&mut self, partitions: &[PartitionName]) -> Result<Vec<Extent>, ClientError> {
        let starts = self.offsets(partitions, DEBUGGER, EARLIEST, false)?;
        let ends = self.offsets(partitions, DEBUGGER, LATEST, false)?;
        // In this order, a lower last stable offset means an open transaction even while producers write.
        let high_watermarks = self.offsets(partitions, CONSUMER, LATEST, false)?;
        let stable = self.offsets(partitions, CONSUMER, LATEST, true)?;
        let extent = |name: &PartitionName| -> Result<Extent, ClientError> {
            let of = |offsets: &BTreeMap<PartitionName, (i16, i64)>| -> Result<i64, ClientError> {
                let (code, offset) = *offsets.get(name).ok_or(Malformed("it lacks a partition"))?;
                self.check(&format!("ListOffsets of {name}"), code, "").map(|()| offset)
            };
            Ok(Extent {
                name: name.clone(),
                start: of(&starts)?,
                end: of(&ends)?,
                readable: of(&high_watermarks).ok().zip(of(&stable).ok()),
            })
        };
        partitions.iter().map(extent).collect()
    }

    /// The error code and the offset at `time` of each partition.
    pub(crate) fn offsets(
        &mut self,
        partitions: &[PartitionName],
        asker: i32,
        time: i64,
        read_committed: bool,
    ) -> Result<BTreeMap<PartitionName, (i16, i64)>, ClientError> {
        let partition = |name: &PartitionName| {
            ListOffsetsPartition::default()
                .with_partition_index(name.number)
                .with_timestamp(time)
        };
        let topics = partitions.chunk_by(|one, next| one.topic == next.topic).map(|names| {
            ListOffsetsTopic::default()
                .with_name(topic_name(&names[0].topic))
                .with_partitions(names.iter().map(partition).collect())
        });
        let request = ListOffsetsRequest::default()
            .with_replica_id(BrokerId(asker))
            .with_isolation_level(i8::from(read_committed))
            .with_topics(topics.collect());
        self.call(&request, |r, version| {
            super::partitions(r, |r| {
                let (code, _time, offset, _epoch) =
                    (r.i16()?, r.i64()?, r.i64()?, since(version >= 4, r, Reader::i32)?);
                Ok((code, offset))
            })
        })
    }

    pub(super) fn create(&mut self, name: &str, shape: &Shape, dry_run: bool) -> Result<(), ClientError> {
        let assignments = (0..).zip(&shape.replicas).map(|(number, replicas)| {
            CreatableReplicaAssignment::default()
                .with_partition_index(number)
                .with_broker_ids(replicas.iter().copied().map(BrokerId).collect())
        });
        let topic = CreatableTopic::default()
            .with_name(topic_name(name))
            .with_num_partitions(-1)
            .with_replication_factor(-1)
            .with_assignments(assignments.collect());
        let (code, message, _) = self.create_topic(topic, &shape.config, TIMEOUT, dry_run)?;
        match ResponseError::try_from_code(code) {
            Some(ResponseError::TopicAlreadyExists) => Ok(()),
            _ => self.check(&format!("CreateTopics of {name}"), code, &message),
        }
    }

    /// Returns the error code, its message, and the settings of the topic including the cluster's defaults.
    pub(crate) fn create_topic(
        &mut self,
        topic: CreatableTopic,
        config: &BTreeMap<String, String>,
        timeout_ms: i32,
        dry_run: bool,
    ) -> Result<(i16, String, BTreeMap<String, String>), ClientError> {
        let configs = config.iter().map(|(key, value)| {
            CreatableTopicConfig::default()
                .with_name(text(key))
                .with_value(Some(text(value)))
        });
        let request = CreateTopicsRequest::default()
            .with_topics(vec![topic.with_configs(configs.collect())])
            .with_timeout_ms(timeout_ms)
            .with_validate_only(dry_run);
        self.call(&request, |r, version| {
            single(r, |r| {
                let (_name, code, message) = (r.string()?, r.i16()?, owned(r)?);
                if version < 5 {
                    return Ok((code, message, BTreeMap::new()));
                }
                let (_partitions, _replicas) = (r.i32()?, r.i16()?);
                let settings = structs(r, |r| {
                    let (key, value, _flags) = (owned(r)?, owned(r)?, r.array::<3>()?);
                    Ok((key, value))
                })?;
                Ok((code, message, settings.into_iter().collect()))
            })
        })
    }

    /// Deletes by id, so that a repeated request never hits a newer topic of the same name.
    pub(super) fn delete(&mut self, id: &str) -> Result<(), ClientError> {
        let uuid = URL_SAFE_NO_PAD
            .decode(id)
            .ok()
            .and_then(|bytes| hex::encode(bytes).parse().ok());
        let topic = DeleteTopicState::default()
            .with_name(None)
            .with_topic_id(uuid.ok_or(Malformed("a topic id is not a UUID"))?);
        let request = DeleteTopicsRequest::default()
            .with_topics(vec![topic])
            .with_timeout_ms(TIMEOUT);
        let (name, _id, code, message) = self.call(&request, |r, _| {
            single(r, |r| Ok((owned(r)?, r.array::<16>()?, r.i16()?, owned(r)?)))
        })?;
        match ResponseError::try_from_code(code) {
            Some(ResponseError::UnknownTopicId) => Ok(()),
            _ => self.check(&format!("DeleteTopics of {name} ({id})"), code, &message),
        }
    }

    pub fn config(&mut self, name: &str, with_defaults: bool) -> Result<BTreeMap<String, String>, ClientError> {
        self.settings(TOPIC, name, with_defaults)
    }

    /// What the broker with this id does to the records of topics that do not say.
    pub(super) fn defaults(&mut self, id: i32) -> Result<BTreeMap<String, String>, ClientError> {
        self.settings(BROKER, &id.to_string(), true)
            .map(|broker| topic_defaults(&broker))
    }

    /// Those of a [`TOPIC`] or a [`BROKER`]. The broker without a name has what was set for all while they ran.
    pub fn settings(
        &mut self,
        of: i8,
        name: &str,
        with_defaults: bool,
    ) -> Result<BTreeMap<String, String>, ClientError> {
        /// The source of a topic's own settings.
        const OWN: u8 = 1;
        let resource = DescribeConfigsResource::default()
            .with_resource_type(of)
            .with_resource_name(text(name))
            .with_configuration_keys(None);
        let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
        let (code, message, settings) = self.call(&request, |r, version| {
            single(r, |r| {
                let (code, message, _type, _name) = (r.i16()?, owned(r)?, r.array::<1>()?, r.string()?);
                let settings = structs(r, |r| {
                    let (key, value, [_is_read_only, source, _is_sensitive]) = (owned(r)?, owned(r)?, r.array()?);
                    let _synonyms = since(version >= 1, r, |r| {
                        structs(r, |r| Ok((r.string()?, r.string()?, r.array::<1>()?)))
                    })?;
                    let _type_and_documentation = since(version >= 3, r, |r| Ok((r.array::<1>()?, r.string()?)))?;
                    // In place of the source, version 0 tells whether it is the default.
                    let is_own = source == if version == 0 { 0 } else { OWN };
                    Ok((with_defaults || is_own).then_some((key, value)))
                })?;
                Ok((code, message, settings))
            })
        })?;
        self.check(&format!("DescribeConfigs of {name}"), code, &message)?;
        Ok(settings.into_iter().flatten().collect())
    }

    /// Uses AlterConfigs, which unlike its incremental successor removes the settings that it does not name.
    pub(super) fn configure(
        &mut self,
        name: &str,
        config: &BTreeMap<String, String>,
        dry_run: bool,
    ) -> Result<(), ClientError> {
        let configs = config.iter().map(|(key, value)| {
            AlterableConfig::default()
                .with_name(text(key))
                .with_value(Some(text(value)))
        });
        let resource = AlterConfigsResource::default()
            .with_resource_type(TOPIC)
            .with_resource_name(text(name))
            .with_configs(configs.collect());
        let request = AlterConfigsRequest::default()
            .with_resources(vec![resource])
            .with_validate_only(dry_run);
        let (code, message, _type, _name) = self.call(&request, |r, _| {
            single(r, |r| Ok((r.i16()?, owned(r)?, r.array::<1>()?, owned(r)?)))
        })?;
        self.check(&format!("AlterConfigs of {name}"), code, &message)
    }
}
