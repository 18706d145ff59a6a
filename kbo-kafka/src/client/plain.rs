//! A client of one broker that listens without TLS and passwords, as those of rehearsals and branches do.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use kbo_core::ids::ClusterId;
use kbo_core::ports::node::{KafkaAnswer, KafkaQuestion, PartitionState, QuorumState};
use kbo_core::ports::serving::{ServingAnswer, ServingRequest};
use kbo_core::ports::topics::PartitionName;

use super::admin::{BROKER, Broker, Fetch, Fetched, TOPIC, own_group, partition_of, serve};
use super::connection::{Attempt, ClientError};

/// How long a connection is used for new requests. Each has at least that long for its answer.
const LIFE: Duration = Duration::from_secs(20);

/// Why a broker has not answered a request.
#[derive(Debug)]
pub struct Unanswered {
    pub why: String,
    /// Whether it may answer later.
    pub may_pass: bool,
}

impl From<ClientError> for Unanswered {
    fn from(error: ClientError) -> Self {
        Self {
            why: error.text().to_owned(),
            may_pass: !matches!(error, ClientError::Failed(_)),
        }
    }
}

/// A broker. Every method blocks, and makes one attempt.
pub struct Plain {
    address: SocketAddr,
    connected: Option<(Instant, Broker)>,
}

impl Plain {
    pub fn at(address: SocketAddr) -> Self {
        Self {
            address,
            connected: None,
        }
    }

    /// Leader, replicas and ISR of every partition.
    pub fn partitions(&self) -> Result<Vec<PartitionState>, Unanswered> {
        match self.attempt(LIFE / 2).ask(KafkaQuestion::Partitions)? {
            KafkaAnswer::Partitions(partitions) => Ok(partitions),
            other => Err(ClientError::NotYet(format!("it answers {other:?}")).into()),
        }
    }

    /// The state of the quorum, which the broker gets from its leader.
    pub fn quorum(&self) -> Result<QuorumState, Unanswered> {
        match self.attempt(LIFE).ask(KafkaQuestion::Quorum)? {
            KafkaAnswer::Quorum(quorum) => Ok(quorum),
            other => Err(ClientError::NotYet(format!("it answers {other:?}")).into()),
        }
    }

    /// Succeeds if a Kafka answers.
    pub fn greet(&mut self) -> Result<(), Unanswered> {
        self.ask(|_| Ok(()))
    }

    /// Answers as a node's broker does after a restore.
    pub fn serve(&self, cluster: &ClusterId, request: &ServingRequest) -> Result<ServingAnswer, Unanswered> {
        Ok(serve(&self.attempt(LIFE * 2), cluster, request, None)?)
    }

    /// Succeeds once the broker has producer ids to give out, and coordinates groups. It prepares for both only when it is first asked.
    pub fn warm_up(&self, limit: Duration) -> Result<(), Unanswered> {
        let mut broker = Broker::connect(&self.attempt(limit), "")?;
        let coordinator = broker.coordinator("kbo");
        broker.issue_up_to(0).and(coordinator)?;
        Ok(broker.committed("kbo", None).map(drop)?)
    }

    /// Changes one setting of a topic.
    pub fn set(&mut self, topic: &str, key: &str, value: &str) -> Result<(), Unanswered> {
        self.change(TOPIC, topic, key, value)
    }

    /// Changes one setting of all brokers.
    pub fn set_for_brokers(&mut self, key: &str, value: &str) -> Result<(), Unanswered> {
        self.change(BROKER, "", key, value)
    }

    /// All settings of the broker with this id, or without one those that were changed for all brokers.
    pub fn broker_settings(&mut self, id: &str) -> Result<BTreeMap<String, String>, Unanswered> {
        self.ask(|broker| broker.settings(BROKER, id, true))
    }

    fn change(&mut self, kind: i8, name: &str, key: &str, value: &str) -> Result<(), Unanswered> {
        let change = [(name, [(key.to_owned(), Some(value.to_owned()))].into())];
        self.ask(|broker| {
            let results = broker.alter_of(kind, change, false)?;
            results
                .iter()
                .try_for_each(|(code, message, _)| broker.check("IncrementalAlterConfigs", *code, message))
        })
    }

    /// The configuration of a topic, with the broker's defaults.
    pub fn config(&mut self, topic: &str) -> Result<BTreeMap<String, String>, Unanswered> {
        self.ask(|broker| broker.config(topic, true))
    }

    /// Reads the broker's own replica, whether it leads the partition or not.
    pub fn fetch(&mut self, partition: &PartitionName, fetch: Fetch) -> Result<Fetched, Unanswered> {
        self.ask(|broker| broker.fetch(partition, fetch))
    }

    /// `host:port` of the broker that coordinates a group.
    pub fn coordinator(&mut self, group: &str) -> Result<String, Unanswered> {
        self.ask(|broker| broker.coordinator(group))
    }

    /// All offsets that a group has committed. The broker must be its coordinator.
    pub fn committed(&mut self, group: &str) -> Result<BTreeMap<PartitionName, i64>, Unanswered> {
        let positions = self.ask(|broker| broker.committed(group, None))?.into_iter();
        Ok(positions.map(|(name, position)| (name, position.offset)).collect())
    }

    /// Makes the coordinator of a group, which the broker must be, write to its log. `partitions` is the number of such logs.
    pub fn wake(&mut self, group: &str, partitions: usize) -> Result<(), Unanswered> {
        let neighbour = partition_of(group, partitions).and_then(|number| own_group(number, partitions));
        neighbour.map_or(Ok(()), |neighbour| self.ask(|broker| broker.write_for(&neighbour)))
    }

    fn attempt(&self, limit: Duration) -> Attempt<'static> {
        Attempt {
            address: self.address,
            tls: None,
            sasl: None,
            connect: limit,
            deadline: Instant::now() + limit,
            node_id: None,
        }
    }

    fn ask<T>(&mut self, request: impl FnOnce(&mut Broker) -> Result<T, ClientError>) -> Result<T, Unanswered> {
        let (since, mut broker) = match self.connected.take().filter(|(since, _)| since.elapsed() < LIFE) {
            Some(connected) => connected,
            None => (Instant::now(), Broker::connect(&self.attempt(LIFE * 2), "")?),
        };
        let answer = request(&mut broker)?;
        self.connected = Some((since, broker));
        Ok(answer)
    }
}
