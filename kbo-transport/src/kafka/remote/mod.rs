//! A running cluster as a client on the central machine sees it. Everything here blocks.
//!
//! librdkafka writes the records ([`Producer`]). The few requests around that use the connection of the probes, because rdkafka's
//! interface has no topic ids, no log end offsets, and drops the reason that a broker gives for a refusal. Each request has one version,
//! which Kafka 2.8 to 4.1 understand.

mod entrances;
mod groups;
mod logs;
mod producer;
mod topics;

use std::collections::BTreeMap;
use std::net::ToSocketAddrs;
use std::time::{Duration, Instant};

use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{ApiKey, MetadataRequest, TopicName};
use kafka_protocol::protocol::{Encodable, StrBytes};
use kbo_core::cancel::Cancel;
use kbo_core::ports::entrance::Entrance;
use kbo_core::ports::node::{NodeError, NodeErrorKind};

pub use entrances::entrances_at;
pub(crate) use entrances::of_broker;
pub use groups::Position;
pub use logs::Edge;
pub use producer::{Delivery, Producer};
pub use topics::{NewTopic, Settings};

use super::client::{ClientError, Connection, Try, refusal};
use super::config::shown;
use super::sasl::Sasl;
use super::tls::{KafkaAccess, Tls};
use super::wire::{Malformed, Reader};

/// Time limits for connecting, for one request, and for all its attempts.
const CONNECT: Duration = Duration::from_secs(5);
const REQUEST: Duration = Duration::from_secs(40);
const PATIENCE: Duration = Duration::from_secs(120);

const UNKNOWN_TOPIC: i16 = 3;

/// A cluster that has let kbo in.
pub struct Remote {
    /// Its only SASL mechanism is the one that worked.
    entrance: Entrance,
    tls: Option<Tls>,
    cluster_id: String,
    /// `host:port` of every broker.
    brokers: Vec<String>,
    cancel: Cancel,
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
    pub fn enter(entrance: Entrance, cancel: Cancel) -> Result<Self, NodeError> {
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
            cluster_id: String::new(),
            brokers: vec![entrance.address.clone()],
            entrance,
            cancel,
        };
        remote.introduce().map_err(given_up)?;
        Ok(remote)
    }

    fn introduce(&mut self) -> Result<(), ClientError> {
        let metadata = self.metadata(None)?;
        self.cluster_id = metadata.cluster_id;
        self.brokers = metadata.brokers.into_values().collect();
        // From now on only the addresses count that the brokers advertise.
        let (_, connection) = self.connect(&self.brokers).map_err(|trouble| {
            about(
                &format!(
                    "{} advertises brokers that cannot be used from here",
                    self.entrance.address
                ),
                trouble,
            )
        })?;
        if let Some(user) = &mut self.entrance.sasl {
            user.mechanisms = connection.mechanism.into_iter().collect();
        }
        Ok(())
    }

    /// The id of the cluster.
    pub fn cluster_id(&self) -> &str {
        &self.cluster_id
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
        self.patiently(&format!("describe topic {name}"), || {
            Ok(self.metadata(Some(name))?.topic)
        })
    }

    /// A topic that has to exist. Brokers learn of a new one with a delay.
    fn known(&self, name: &str) -> Result<LiveTopic, ClientError> {
        let topic = self.metadata(Some(name))?.topic;
        topic.ok_or_else(|| ClientError::NotYet("the topic does not exist".to_owned()))
    }

    fn metadata(&self, topic: Option<&str>) -> Result<Metadata, ClientError> {
        let topics = topic.map(|name| MetadataRequestTopic::default().with_name(Some(topic_name(name))));
        let request = MetadataRequest::default()
            .with_topics(Some(topics.into_iter().collect()))
            .with_allow_auto_topic_creation(false);
        self.call(&self.brokers, ApiKey::Metadata, 10, &request, Metadata::decode)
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
                ended => return ended.map_err(|trouble| given_up(about(&format!("cannot {doing}"), trouble))),
            }
        }
        Err(NodeError::new(NodeErrorKind::Interrupted, "interrupted"))
    }

    /// Sends a request to the first of these brokers that can be reached. `decode` gets the response behind its throttle time.
    fn call<T>(
        &self,
        brokers: &[String],
        api: ApiKey,
        version: i16,
        request: &impl Encodable,
        decode: impl FnOnce(&mut Reader<'_>) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let (broker, mut connection) = self.connect(brokers)?;
        let answer = connection.call_fixed(api, version, request).and_then(|body| {
            let mut reader = Reader::new(&body, api.response_header_version(version) > 0);
            reader.i32()?;
            decode(&mut reader)
        });
        answer.map_err(|trouble| about(broker, trouble))
    }

    fn connect<'a>(&self, brokers: &'a [String]) -> Result<(&'a str, Connection), ClientError> {
        let mut last = ClientError::NotYet("no broker is registered".to_owned());
        for broker in brokers {
            match self.connect_to(broker) {
                Ok(connection) => return Ok((broker, connection)),
                Err(trouble) => last = about(broker, trouble),
            }
        }
        Err(last)
    }

    fn connect_to(&self, broker: &str) -> Result<Connection, ClientError> {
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
        let mut last = ClientError::Unreached("the name does not resolve".to_owned());
        for address in broker.to_socket_addrs().into_iter().flatten() {
            let attempt = Try {
                address,
                tls: self.tls.as_ref().map(|tls| (tls, host)),
                sasl: sasl.as_ref(),
                connect: CONNECT,
                deadline: Instant::now() + REQUEST,
                node_id: None,
            };
            match attempt.logged_in() {
                Err(trouble @ (ClientError::NotYet(_) | ClientError::Unreached(_))) => last = trouble,
                ended => return ended,
            }
        }
        Err(last)
    }
}

/// A Metadata response about one topic at most.
struct Metadata {
    cluster_id: String,
    brokers: BTreeMap<i32, String>,
    topic: Option<LiveTopic>,
}

impl Metadata {
    fn decode(r: &mut Reader<'_>) -> Result<Self, ClientError> {
        let brokers = BTreeMap::from_iter(r.list(|r| {
            let (id, address, _rack) = (r.i32()?, address(r)?, r.string()?);
            r.tags().map(|()| (id, address))
        })?);
        let (cluster_id, _controller) = (text(r)?, r.i32()?);
        let mut topics = r.list(|r| {
            let (code, _name) = (r.i16()?, r.string()?);
            let (id, _is_internal) = (format!("{:016x}{:016x}", r.i64()?, r.i64()?), r.bool()?);
            let leaders = r.list(|r| {
                let (_code, partition, leader, _epoch) = (r.i16()?, r.i32()?, r.i32()?, r.i32()?);
                // All replicas, those in sync, and those offline.
                (0..3).try_for_each(|_| r.list(Reader::i32).map(drop))?;
                r.tags().map(|()| (partition, leader))
            })?;
            let _operations = r.i32()?;
            r.tags().map(|()| (code, id, leaders))
        })?;
        let topic = match topics.pop() {
            None | Some((UNKNOWN_TOPIC, ..)) => None,
            Some((code, id, leaders)) => {
                accepted("Metadata", code, None)?;
                let leaders = leaders
                    .into_iter()
                    .map(|(partition, leader)| match brokers.get(&leader) {
                        Some(address) => Ok((partition, address.clone())),
                        None => Err(ClientError::NotYet(format!("partition {partition} has no leader"))),
                    });
                let leaders = leaders.collect::<Result<_, _>>()?;
                Some(LiveTopic { id, leaders })
            }
        };
        Ok(Self {
            cluster_id,
            brokers,
            topic,
        })
    }
}

fn text(r: &mut Reader<'_>) -> Result<String, Malformed> {
    Ok(r.string()?.unwrap_or_default().to_owned())
}

fn address(r: &mut Reader<'_>) -> Result<String, Malformed> {
    Ok(shown(&text(r)?, u16::try_from(r.i32()?).unwrap_or(0)))
}

/// The only element of a list.
fn only<T>(mut list: Vec<T>) -> Result<T, Malformed> {
    list.pop()
        .filter(|_| list.is_empty())
        .ok_or(Malformed("it is not about what was asked"))
}

/// Reads the partitions in a response about one topic.
fn partitions<'a, T>(
    r: &mut Reader<'a>,
    mut partition: impl FnMut(&mut Reader<'a>) -> Result<T, Malformed>,
) -> Result<Vec<T>, Malformed> {
    let topics = r.list(|r| r.string().and_then(|_| r.list(&mut partition)))?;
    Ok(topics.into_iter().flatten().collect())
}

fn word(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

fn topic_name(name: &str) -> TopicName {
    TopicName(word(name))
}

/// Checks an error code.
fn accepted(request: &str, code: i16, message: Option<&str>) -> Result<(), ClientError> {
    match (code != 0).then(|| refusal(request, code, message)) {
        None => Ok(()),
        Some(ClientError::Failed(error)) if error.kind == NodeErrorKind::Refused => Err(ClientError::Failed(error.hint(
            "the principal needs CREATE, WRITE, READ, DESCRIBE_CONFIGS and ALTER_CONFIGS on the topic, and READ on its groups",
        ))),
        Some(trouble) => Err(trouble),
    }
}

fn about(what: &str, mut trouble: ClientError) -> ClientError {
    let (ClientError::Unreached(text)
    | ClientError::NotYet(text)
    | ClientError::Failed(NodeError { message: text, .. })) = &mut trouble;
    *text = format!("{what}: {text}");
    trouble
}

fn given_up(trouble: ClientError) -> NodeError {
    match trouble {
        ClientError::Failed(error) => error,
        ClientError::Unreached(text) | ClientError::NotYet(text) => NodeError::new(NodeErrorKind::Unreachable, text),
    }
}
