//! A running cluster as a client on the central machine sees it. Everything here blocks.
//!
//! librdkafka writes the records ([`Producer`]). The few requests around that are those of `admin`, because rdkafka's
//! interface has no topic ids, no log end offsets, and drops the reason that a broker gives for a refusal. This module finds the right
//! broker for each, and repeats it as long as waiting may help.

mod endpoints;
mod logs;
#[cfg_attr(not(feature = "librdkafka"), path = "no_producer.rs")]
mod producer;
mod reader;
#[cfg(test)]
#[cfg(feature = "librdkafka")]
mod tests;
mod topics;

use std::collections::BTreeMap;
use std::net::{SocketAddr, ToSocketAddrs};
use std::time::{Duration, Instant};

pub use endpoints::{entrances_at, of_broker};
use kbo_core::ports::endpoints::ClientEndpoint;
use kbo_core::ports::node::{NodeError, NodeErrorKind};
use kbo_core::ports::topics::PartitionName;
use kbo_core::run::cancel::Cancel;
pub use logs::Edge;
pub use producer::Producer;
pub use reader::{Answer, ClusterReader, Groups, Listed, Part, ReadSoFar};
pub use topics::{NewTopic, Settings};

use crate::client::admin::Broker;
pub use crate::client::admin::Position;
use crate::client::connection::{Attempt, ClientError};
use crate::client::sasl::Sasl;
use crate::client::tls::{KafkaAccess, Tls};
use crate::files::records::Record;

/// Time limits for connecting, for one request, and for all its attempts.
const CONNECT: Duration = Duration::from_secs(5);
const REQUEST: Duration = Duration::from_secs(40);
const PATIENCE: Duration = Duration::from_secs(120);

const REPLAY_ACLS: &str =
    "the principal needs CREATE, WRITE, READ, DESCRIBE_CONFIGS and ALTER_CONFIGS on the topic, and READ on its groups";

/// A cluster that has let kbo in.
pub struct Remote {
    /// Its only SASL mechanism is the one that worked.
    entrance: ClientEndpoint,
    tls: Option<Tls>,
    /// What the first connection has shown. All others have to show the same.
    cluster_id: Option<String>,
    /// `host:port` of every broker.
    brokers: Vec<String>,
    cancel: Cancel,
    /// The hint for a request that is not authorised.
    acls: &'static str,
}

/// A topic of a running cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LiveTopic {
    /// Its id, in hexadecimal.
    pub id: String,
    /// `host:port` of each partition's leader.
    pub leaders: BTreeMap<i32, String>,
}

/// What became of a record.
#[derive(Debug)]
pub struct Delivery {
    /// The number that it was sent with.
    pub number: usize,
    /// The partition of the target topic.
    pub partition: i32,
    /// Its offset, once all replicas in sync have it. After an error it may have been written or not.
    pub offset: Result<i64, NodeError>,
}

impl Producer {
    /// Checks that this build can write records. [`Remote::enter`] does so first, so that no replay begins without.
    ///
    /// # Errors
    /// [`NodeErrorKind::Refused`] without the cargo feature `librdkafka`.
    pub fn check_built_in() -> Result<(), NodeError> {
        if cfg!(feature = "librdkafka") {
            return Ok(());
        }
        let text = "cannot replay records: this program was built without librdkafka";
        Err(NodeError::new(NodeErrorKind::Refused, text).hint("build it with kbo's cargo feature `librdkafka`"))
    }

    /// The timestamp with which a record is written. librdkafka would replace 0 by the current time, so that becomes 1 ms.
    pub fn timestamp(record: &Record<'_>) -> Option<i64> {
        record.timestamp.map(|time| time.max(1))
    }
}

impl Remote {
    /// Logs in, and asks which cluster this is. It is tried once; later requests are repeated for two minutes, or until `cancel`.
    ///
    /// # Errors
    /// Fails with the address and the reason.
    pub fn enter(entrance: ClientEndpoint, cancel: Cancel) -> Result<Self, NodeError> {
        Producer::check_built_in()?;
        let remote = Self::enter_for(REPLAY_ACLS, entrance, cancel)?;
        remote.prove_brokers().map(|()| remote)
    }

    fn enter_for(acls: &'static str, entrance: ClientEndpoint, cancel: Cancel) -> Result<Self, NodeError> {
        let tls = entrance.tls.as_ref().map(|trust| {
            Tls::new(&KafkaAccess {
                ca_pem: trust.authorities.clone(),
                cert_pem: trust.identity.as_ref().map(|own| own.chain.clone()),
                key_pem: trust.identity.as_ref().map(|own| own.key.clone()),
                verify_hostname: trust.verify_hostname,
                ..KafkaAccess::default()
            })
        });
        let mut remote = Self {
            tls: tls.transpose()?,
            cluster_id: None,
            brokers: vec![entrance.address.clone()],
            entrance,
            cancel,
            acls,
        };
        remote.introduce().map_err(given_up)?;
        Ok(remote)
    }

    fn introduce(&mut self) -> Result<(), ClientError> {
        let metadata = self.ask(&self.brokers, |broker| broker.metadata(&[]))?;
        self.cluster_id = Some(metadata.id);
        self.brokers = metadata.brokers.into_values().collect();
        // From now on only the addresses count that the brokers advertise.
        let (_, broker) = self.connect(&self.brokers).map_err(|error| {
            about(
                &format!(
                    "{} advertises brokers that cannot be used from here",
                    self.entrance.address
                ),
                error,
            )
        })?;
        if let Some(user) = &mut self.entrance.sasl {
            user.mechanisms = broker.mechanism().into_iter().collect();
        }
        Ok(())
    }

    /// The id of the cluster.
    pub fn cluster_id(&self) -> &str {
        self.cluster_id.as_deref().unwrap_or_default()
    }

    /// The address at which it was entered.
    pub fn address(&self) -> &str {
        &self.entrance.address
    }

    /// Describes a topic once all its partitions have a leader; `None` if it does not exist. Never creates it.
    ///
    /// # Errors
    /// Fails if Kafka refuses or does not answer, like all requests.
    pub fn topic(&self, name: &str) -> Result<Option<LiveTopic>, NodeError> {
        self.patiently(&format!("describe topic {name}"), || self.describe(name))
    }

    /// Commits offsets by partition, and reads them back.
    ///
    /// # Errors
    /// Also fails if the group has members.
    pub fn commit(&self, group: &str, topic: &str, positions: &BTreeMap<i32, Position>) -> Result<(), NodeError> {
        let named = |(number, position): (&i32, &Position)| (PartitionName::new(topic, *number), position.clone());
        let positions = positions.iter().map(named).collect();
        self.patiently(&format!("set the offsets of group {group}"), || {
            let coordinator = self.ask(&self.brokers, |broker| broker.coordinator(group))?;
            self.ask(&[coordinator], |broker| broker.commit(group, &positions))
        })
    }

    /// The offsets that a group has committed in a topic, by partition.
    ///
    /// # Errors
    /// Fails if Kafka refuses or does not answer.
    pub fn committed(&self, group: &str, topic: &str) -> Result<BTreeMap<i32, i64>, NodeError> {
        let all = self.patiently(&format!("read the offsets of group {group}"), || {
            let coordinator = self.ask(&self.brokers, |broker| broker.coordinator(group))?;
            self.ask(&[coordinator], |broker| broker.committed(group, None))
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
        let metadata = self.ask(&self.brokers, |broker| broker.metadata(&[name.to_owned()]))?;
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
    fn patiently<T>(&self, doing: &str, mut attempt: impl FnMut() -> Result<T, ClientError>) -> Result<T, NodeError> {
        let begun = Instant::now();
        while !self.cancel.is_asked() {
            match attempt() {
                Err(ClientError::NotYet(why) | ClientError::Unreached(why)) if begun.elapsed() < PATIENCE => {
                    tracing::debug!("cannot {doing} yet: {why}");
                    std::thread::sleep((begun.elapsed() / 4).clamp(Duration::from_millis(50), Duration::from_secs(1)));
                }
                ended => return ended.map_err(|error| given_up(about(&format!("cannot {doing}"), error))),
            }
        }
        Err(NodeError::new(NodeErrorKind::Interrupted, "interrupted"))
    }

    /// Asks the first of these brokers that can be reached.
    fn ask<T>(
        &self,
        brokers: &[String],
        question: impl FnOnce(&mut Broker) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let (address, mut broker) = self.connect(brokers)?;
        question(&mut broker).map_err(|error| about(address, error))
    }

    fn connect<'a>(&self, brokers: &'a [String]) -> Result<(&'a str, Broker), ClientError> {
        let mut last = ClientError::NotYet("no broker is registered".to_owned());
        for broker in brokers {
            match self.connect_to(broker) {
                Ok(connection) => return Ok((broker, connection)),
                Err(error @ ClientError::Failed(_)) => return Err(about(broker, error)),
                Err(error) => last = about(broker, error),
            }
        }
        Err(last)
    }

    /// Fails if another cluster answers at any address of any broker. librdkafka makes its own connections, and would not notice.
    fn prove_brokers(&self) -> Result<(), NodeError> {
        for broker in &self.brokers {
            for address in broker.to_socket_addrs().into_iter().flatten() {
                if let Err(error @ ClientError::Failed(_)) = self.connect_at(broker, address) {
                    return Err(given_up(about(broker, error)));
                }
            }
        }
        Ok(())
    }

    fn connect_to(&self, broker: &str) -> Result<Broker, ClientError> {
        let mut last = ClientError::Unreached("the name does not resolve".to_owned());
        for address in broker.to_socket_addrs().into_iter().flatten() {
            match self.connect_at(broker, address) {
                Err(error @ (ClientError::NotYet(_) | ClientError::Unreached(_))) => last = error,
                ended => return ended,
            }
        }
        Err(last)
    }

    fn connect_at(&self, broker: &str, address: SocketAddr) -> Result<Broker, ClientError> {
        let host = broker
            .rsplit_once(':')
            .map_or(broker, |(host, _)| host)
            .trim_matches(['[', ']']);
        let sasl = self.entrance.sasl.as_ref().map(|user| Sasl {
            mechanisms: user.mechanisms.clone(),
            username: user.name.clone(),
            password: user.password.clone(),
            // An entrance has no mechanism that must not be used on it.
            plain_in_clear: true,
        });
        let attempt = Attempt {
            address,
            tls: self.tls.as_ref().map(|tls| (tls, host)),
            sasl: sasl.as_ref(),
            connect: CONNECT,
            deadline: Instant::now() + REQUEST,
            node_id: None,
        };
        let mut connected = Broker::connect(&attempt, self.acls)?;
        let Some(meant) = &self.cluster_id else {
            return Ok(connected);
        };
        let found = connected.metadata(&[])?.id;
        if found == *meant {
            return Ok(connected);
        }
        let text = format!("another Kafka answers there: its cluster id is {found}, and not {meant}");
        Err(ClientError::Failed(NodeError::new(NodeErrorKind::State, text).hint(
            "the addresses that the brokers advertise must lead to them from this machine; through a tunnel, forward those very addresses",
        )))
    }
}

fn about(what: &str, mut error: ClientError) -> ClientError {
    let (ClientError::Unreached(text)
    | ClientError::NotYet(text)
    | ClientError::Failed(NodeError { message: text, .. })) = &mut error;
    *text = format!("{what}: {text}");
    error
}

fn given_up(error: ClientError) -> NodeError {
    match error {
        ClientError::Failed(error) => error,
        ClientError::Unreached(text) | ClientError::NotYet(text) => NodeError::new(NodeErrorKind::Unreachable, text),
    }
}
