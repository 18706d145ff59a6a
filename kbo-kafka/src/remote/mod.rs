//! A running cluster as a client on the central machine sees it. Everything here blocks.
//!
//! This module finds the right broker for each request, and repeats it as long as waiting may help.

mod endpoints;
mod logs;
mod producer;
mod reader;
#[cfg(test)]
mod tests;
mod topics;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

pub use endpoints::of_broker;
use kbo_core::ports::endpoints::ClientEndpoint;
use kbo_core::ports::node::{NodeError, NodeErrorKind};
use kbo_core::ports::topics::PartitionName;
use kbo_core::run::cancel::Cancel;
pub use logs::Edge;
use parking_lot::Mutex;
pub use producer::{Delivery, Producer};
pub use reader::{Answer, ClusterReader, Groups, Listed, Part, ReadSoFar};
pub use topics::{NewTopic, Settings};

pub use crate::client::admin::Position;
use crate::client::{Client, ClientError, patiently};

/// Time for all attempts of a request.
const PATIENCE: Duration = Duration::from_secs(120);

const REPLAY_ACLS: &str =
    "the principal needs CREATE, WRITE, READ, DESCRIBE_CONFIGS and ALTER_CONFIGS on the topic, and READ on its groups";

/// A cluster that has let kbo in.
#[derive(Clone)]
pub struct Remote {
    client: Arc<Client>,
    cancel: Cancel,
    /// The topics as the last fetches found them. One with many partitions costs more to describe than a partition to read.
    fetched: Arc<Mutex<BTreeMap<String, LiveTopic>>>,
}

/// A topic of a running cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LiveTopic {
    /// Its id, in hexadecimal.
    pub id: String,
    /// `host:port` of each partition's leader.
    pub leaders: BTreeMap<i32, String>,
}

impl Remote {
    /// Logs in, and asks which cluster this is. It is tried once; later requests are repeated for two minutes, or until `cancel`.
    ///
    /// # Errors
    /// Fails with the address and the reason.
    pub fn enter(endpoint: ClientEndpoint, cancel: Cancel) -> Result<Self, NodeError> {
        let remote = Self::enter_for(REPLAY_ACLS, endpoint, cancel)?;
        remote.client.prove_brokers()?;
        Ok(remote)
    }

    fn enter_for(acls: &'static str, endpoint: ClientEndpoint, cancel: Cancel) -> Result<Self, NodeError> {
        let client = Arc::new(Client::enter(endpoint, acls)?);
        Ok(Self {
            client,
            cancel,
            fetched: Arc::default(),
        })
    }

    /// The id of the cluster.
    pub fn cluster_id(&self) -> &str {
        self.client.cluster_id()
    }

    /// Describes a topic once all its partitions have a leader; `None` if it does not exist. Never creates it.
    ///
    /// # Errors
    /// Fails if Kafka refuses or does not answer, like all requests.
    pub fn topic(&self, name: &str) -> Result<Option<LiveTopic>, NodeError> {
        self.retried(&format!("describe topic {name}"), || self.describe(name))
    }

    /// Commits offsets by partition, and reads them back.
    ///
    /// # Errors
    /// Also fails if the group has members.
    pub fn commit(&self, group: &str, topic: &str, positions: &BTreeMap<i32, Position>) -> Result<(), NodeError> {
        let named = |(number, position): (&i32, &Position)| (PartitionName::new(topic, *number), position.clone());
        let positions = positions.iter().map(named).collect();
        self.retried(&format!("set the offsets of group {group}"), || {
            let coordinator = self.client.ask_any(|broker| broker.coordinator(group))?;
            self.client
                .ask_at(&[coordinator], |broker| broker.commit(group, &positions))
        })
    }

    /// The offsets that a group has committed in a topic, by partition.
    ///
    /// # Errors
    /// Fails if Kafka refuses or does not answer.
    pub fn committed(&self, group: &str, topic: &str) -> Result<BTreeMap<i32, i64>, NodeError> {
        let all = self.retried(&format!("read the offsets of group {group}"), || {
            let coordinator = self.client.ask_any(|broker| broker.coordinator(group))?;
            self.client
                .ask_at(&[coordinator], |broker| broker.committed(group, None))
        })?;
        let of_topic = all.into_iter().filter(|(name, _)| name.topic == topic);
        Ok(of_topic
            .map(|(name, position)| (name.number, position.offset))
            .collect())
    }

    /// A topic that has to exist. Brokers learn of a new one with a delay.
    fn known(&self, name: &str) -> Result<LiveTopic, ClientError> {
        let topic = self.describe(name)?;
        topic.ok_or_else(|| ClientError::NotYet("the topic does not exist".to_owned()))
    }

    fn describe(&self, name: &str) -> Result<Option<LiveTopic>, ClientError> {
        let metadata = self.client.ask_any(|broker| broker.metadata(&[name.to_owned()]))?;
        let Some((id, partitions)) = metadata.topics.get(name) else {
            return Ok(None);
        };
        let leaders = partitions.iter().map(|one| match metadata.brokers.get(&one.leader) {
            Some(address) => Ok((one.partition, address.clone())),
            None => Err(ClientError::NotYet(format!(
                "partition {} has no leader",
                one.partition
            ))),
        });
        Ok(Some(LiveTopic {
            id: hex::encode(id),
            leaders: leaders.collect::<Result<_, _>>()?,
        }))
    }

    /// Repeats an attempt as long as waiting may help.
    fn retried<T>(&self, doing: &str, attempt: impl FnMut() -> Result<T, ClientError>) -> Result<T, NodeError> {
        let goes_on = || !self.cancel.is_asked();
        match goes_on().then(|| patiently(PATIENCE, goes_on, attempt)) {
            Some(Ok(answer)) => Ok(answer),
            Some(Err(error)) if goes_on() || !error.may_pass() => Err(error.about(&format!("cannot {doing}")).into()),
            _ => Err(NodeError::new(NodeErrorKind::Interrupted, "interrupted")),
        }
    }
}
