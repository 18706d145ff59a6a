//! Creates topics, and reads and changes their settings.

use std::collections::BTreeMap;

use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kbo_core::ports::node::NodeError;

use super::{ClientError, LiveTopic, Remote};
use crate::client::admin::{Broker, TOPIC, topic_name};

const INVALID_REPLICATION_FACTOR: i16 = 38;

/// Settings of a topic, by name.
pub type Settings = BTreeMap<String, String>;

/// A topic to create.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewTopic {
    /// Name in the target cluster.
    pub name: String,
    /// Number of partitions.
    pub partitions: i32,
    /// Replicas of each partition; -1 for the cluster's default.
    pub replication: i16,
    /// Its own settings.
    pub settings: Settings,
}

impl NewTopic {
    fn create(&self, broker: &mut Broker, dry_run: bool) -> Result<(i16, String, Settings), ClientError> {
        let topic = CreatableTopic::default()
            .with_name(topic_name(&self.name))
            .with_num_partitions(self.partitions)
            .with_replication_factor(if broker.has_default_replication() {
                self.replication
            } else {
                self.replication.max(1)
            });
        broker.create_topic(topic, &self.settings, 30_000, dry_run)
    }
}

impl Remote {
    /// Asks whether a topic could be created, and lowers its replication factor if the cluster has too few brokers. Returns the settings
    /// that it would have, including the cluster's defaults; none at all if the principal lacks DESCRIBE_CONFIGS (`topicConfigErrorCode`).
    ///
    /// # Errors
    /// Fails with Kafka's reason if it could not.
    pub fn rehearse(&self, topic: &mut NewTopic) -> Result<Settings, NodeError> {
        self.retried(&format!("create topic {}", topic.name), || {
            self.ask_controller(|broker| {
                loop {
                    match topic.create(broker, true)? {
                        (INVALID_REPLICATION_FACTOR, ..) if topic.replication > 1 => topic.replication -= 1,
                        (code, why, settings) => return broker.check("CreateTopics", code, &why).map(|()| settings),
                    }
                }
            })
        })
    }

    fn ask_controller<T>(
        &self,
        question: impl FnOnce(&mut Broker) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let metadata = self.client.ask_any(|broker| broker.metadata(&[]))?;
        let controller = metadata.brokers.get(&metadata.controller);
        self.client.ask_at(
            &Vec::from_iter(controller.into_iter().chain(self.client.brokers())),
            question,
        )
    }

    /// Creates a topic, and waits until its partitions have leaders.
    ///
    /// # Errors
    /// Also fails if it exists.
    pub fn create(&self, topic: &NewTopic) -> Result<LiveTopic, NodeError> {
        let doing = format!("create topic {}", topic.name);
        self.retried(&doing, || {
            self.ask_controller(|broker| {
                let (code, why, _) = topic.create(broker, false)?;
                broker.check("CreateTopics", code, &why)
            })
        })?;
        self.retried(&doing, || self.known(&topic.name))
    }

    /// The settings of a topic, including the cluster's defaults.
    ///
    /// # Errors
    /// Fails if Kafka refuses or does not answer.
    pub fn settings(&self, topic: &str) -> Result<Settings, NodeError> {
        self.retried(&format!("read the settings of topic {topic}"), || {
            self.client.ask_any(|broker| broker.config(topic, true))
        })
    }

    /// The settings of a topic, without the cluster's defaults.
    ///
    /// # Errors
    /// Fails if Kafka refuses or does not answer.
    pub fn own_settings(&self, topic: &str) -> Result<Settings, NodeError> {
        self.retried(&format!("read the settings of topic {topic}"), || {
            self.client.ask_any(|broker| broker.config(topic, false))
        })
    }

    /// Changes some settings of a topic. `None` returns one to the cluster's default.
    ///
    /// # Errors
    /// Fails if Kafka refuses or does not answer.
    pub fn change(&self, topic: &str, settings: &BTreeMap<String, Option<String>>) -> Result<(), NodeError> {
        self.retried(&format!("change the settings of topic {topic}"), || {
            self.client
                .ask_any(|broker| broker.change(TOPIC, topic, settings.clone()))
        })
    }
}
