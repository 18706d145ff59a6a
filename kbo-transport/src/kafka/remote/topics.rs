//! Creates topics, and reads and changes their settings.

use std::collections::BTreeMap;

use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::{ApiKey, CreateTopicsRequest, DescribeConfigsRequest, IncrementalAlterConfigsRequest};
use kbo_core::ports::node::NodeError;

use super::{ClientError, LiveTopic, Remote, accepted, only, text, topic_name, word};

/// The type of resource that a topic is.
const TOPIC: i8 = 2;
const INVALID_REPLICATION_FACTOR: i16 = 38;

/// Settings of a topic, by name.
pub type Settings = BTreeMap<String, String>;

/// A topic to create.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewTopic {
    /// Its name.
    pub name: String,
    /// Number of partitions.
    pub partitions: i32,
    /// Replicas of each partition; -1 for the cluster's default.
    pub replication: i16,
    /// Its own settings.
    pub settings: Settings,
}

impl Remote {
    /// Asks whether a topic could be created, and lowers its replication factor if the cluster has too few brokers. Returns the settings
    /// that it would have, including the cluster's defaults.
    ///
    /// # Errors
    /// Fails with Kafka's reason if it could not.
    pub fn rehearse(&self, topic: &mut NewTopic) -> Result<Settings, NodeError> {
        self.patiently(&format!("create topic {}", topic.name), || {
            loop {
                match self.creation(topic, true)? {
                    (INVALID_REPLICATION_FACTOR, ..) if topic.replication > 1 => topic.replication -= 1,
                    (code, why, settings) => return accepted("CreateTopics", code, Some(&why)).map(|()| settings),
                }
            }
        })
    }

    /// Creates a topic, and waits until its partitions have leaders.
    ///
    /// # Errors
    /// Also fails if it exists.
    pub fn create(&self, topic: &NewTopic) -> Result<LiveTopic, NodeError> {
        let doing = format!("create topic {}", topic.name);
        self.patiently(&doing, || {
            let (code, why, _) = self.creation(topic, false)?;
            accepted("CreateTopics", code, Some(&why))
        })?;
        self.patiently(&doing, || self.known(&topic.name))
    }

    fn creation(&self, topic: &NewTopic, validate_only: bool) -> Result<(i16, String, Settings), ClientError> {
        let settings = topic.settings.iter();
        let settings = settings.map(|(name, value)| {
            CreatableTopicConfig::default()
                .with_name(word(name))
                .with_value(Some(word(value)))
        });
        let topic = CreatableTopic::default()
            .with_name(topic_name(&topic.name))
            .with_num_partitions(topic.partitions)
            .with_replication_factor(topic.replication)
            .with_configs(settings.collect());
        let request = CreateTopicsRequest::default()
            .with_topics(vec![topic])
            .with_timeout_ms(30_000)
            .with_validate_only(validate_only);
        self.call(&self.brokers, ApiKey::CreateTopics, 5, &request, |r| {
            Ok(only(r.list(|r| {
                let (_name, code, why, _partitions, _replication) =
                    (r.string()?, r.i16()?, text(r)?, r.i32()?, r.i16()?);
                let settings = r.list(|r| {
                    let setting = (text(r)?, text(r)?);
                    // Whether it is read-only, its source, and whether it is a secret.
                    r.skip(3)?;
                    r.tags().map(|()| setting)
                })?;
                r.tags().map(|()| (code, why, Settings::from_iter(settings)))
            })?)?)
        })
    }

    /// The settings of a topic, including the cluster's defaults.
    ///
    /// # Errors
    /// Fails if Kafka refuses or does not answer.
    pub fn settings(&self, topic: &str) -> Result<Settings, NodeError> {
        let resource = DescribeConfigsResource::default()
            .with_resource_type(TOPIC)
            .with_resource_name(word(topic))
            .with_configuration_keys(None);
        let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
        self.patiently(&format!("read the settings of topic {topic}"), || {
            self.call(&self.brokers, ApiKey::DescribeConfigs, 2, &request, |r| {
                let (code, why, settings) = only(r.list(|r| {
                    let (code, why, _type, _name) = (r.i16()?, r.string()?, r.bool()?, r.string()?);
                    let settings = r.list(|r| {
                        let setting = (text(r)?, text(r)?);
                        r.skip(3)?;
                        let _synonyms = r.list(|r| Ok((r.string()?, r.string()?, r.bool()?)))?;
                        Ok(setting)
                    })?;
                    Ok((code, why, settings))
                })?)?;
                accepted("DescribeConfigs", code, why).map(|()| Settings::from_iter(settings))
            })
        })
    }

    /// Changes some settings of a topic. `None` returns one to the cluster's default.
    ///
    /// # Errors
    /// Fails if Kafka refuses or does not answer.
    pub fn change(&self, topic: &str, settings: &BTreeMap<String, Option<String>>) -> Result<(), NodeError> {
        let changes = settings.iter().map(|(name, value)| {
            // Operation 0 sets, 1 deletes.
            AlterableConfig::default()
                .with_name(word(name))
                .with_config_operation(i8::from(value.is_none()))
                .with_value(value.as_deref().map(word))
        });
        let resource = AlterConfigsResource::default()
            .with_resource_type(TOPIC)
            .with_resource_name(word(topic))
            .with_configs(changes.collect());
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
        self.patiently(&format!("change the settings of topic {topic}"), || {
            self.call(&self.brokers, ApiKey::IncrementalAlterConfigs, 0, &request, |r| {
                let (code, why, _type, _name) = only(r.list(|r| Ok((r.i16()?, r.string()?, r.bool()?, r.string()?)))?)?;
                accepted("IncrementalAlterConfigs", code, why)
            })
        })
    }
}
