//! Requests about topics and groups, on one connection to a broker.
//!
//! A restore of topics sends them from the nodes (`perform`), a replay from the central machine ([`crate::remote`]).
//! Responses are decoded here, for the reason given in `super::wire`. All of them begin with the time for which the
//! client is throttled.

mod coordinators;
mod fetch;
mod groups;
mod members;
mod produce;
mod producers;
mod protocols;
mod readiness;
mod serving;
mod shares;
mod topics;

use std::collections::BTreeMap;

pub use fetch::{Fetch, Fetched};
pub use groups::Position;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{ApiKey, TopicName};
use kafka_protocol::protocol::StrBytes;
use kbo_core::config::Mechanism;
use kbo_core::ids::ClusterId;
use kbo_core::ports::node::{NodeError, NodeErrorKind};
use kbo_core::ports::topics::{Admin, PartitionName, TopicsAnswer};
pub(crate) use producers::Registration;
pub(super) use serving::{recipient, serve};
pub use topics::{BROKER, TOPIC};
pub(crate) use topics::{CONSUMER, ClusterMetadata, DEBUGGER};

use super::connection::{Attempt, ClientError, Connection, common, refusal};
use super::messages::{ApiRequest, ApiVersions};
use super::wire::{Malformed, Reader, owned, structs};
use crate::settings::config::shown;

const RESTORE_ACLS: &str =
    "kbo's principal needs DESCRIBE, CREATE, DELETE and ALTER_CONFIGS on the topics, and READ on them and their groups";

/// Performs a request on one connection.
pub(super) fn perform(
    attempt: &Attempt<'_>,
    cluster: &ClusterId,
    request: &Admin,
) -> Result<TopicsAnswer, ClientError> {
    let mut broker = Broker::connect(attempt, RESTORE_ACLS)?;
    // One of the addresses that are tried may belong to a broker of another cluster.
    broker.describe(cluster, &[])?;
    match broker.perform(cluster, request) {
        // It has answered, so there is no reason to try its other addresses.
        Err(ClientError::NotYet(why)) => Ok(TopicsAnswer::NotYet(why)),
        answer => answer,
    }
}

/// A connection on which kbo is logged in.
pub struct Broker {
    connection: Connection,
    apis: ApiVersions,
    /// Its `node.id`, if the caller knows it.
    node_id: Option<i32>,
    /// The hint for a request that is not authorised.
    acls: &'static str,
}

impl Broker {
    pub(crate) fn connect(attempt: &Attempt<'_>, acls: &'static str) -> Result<Self, ClientError> {
        let (connection, apis) = attempt.enter()?;
        Ok(Self {
            connection,
            apis,
            node_id: attempt.node_id,
            acls,
        })
    }

    /// Whether the broker has not closed the connection, as far as is known here.
    pub(crate) fn is_open(&self) -> bool {
        self.connection.is_open()
    }

    /// The SASL mechanism of the login.
    pub(crate) fn mechanism(&self) -> Option<Mechanism> {
        self.connection.mechanism
    }

    fn perform(&mut self, cluster: &ClusterId, request: &Admin) -> Result<TopicsAnswer, ClientError> {
        match request {
            Admin::Describe(topics) => return self.describe(cluster, topics).map(TopicsAnswer::Topics),
            Admin::Offsets(partitions) => return self.extents(partitions).map(TopicsAnswer::Offsets),
            Admin::Config(topic) => return self.config(topic, false).map(TopicsAnswer::Config),
            Admin::EffectiveConfig(topic) => return self.config(topic, true).map(TopicsAnswer::Config),
            Admin::Defaults(id) => return self.defaults(*id).map(TopicsAnswer::Config),
            Admin::WakeCoordinators => self.wake_coordinators()?,
            Admin::Groups => return self.groups().map(TopicsAnswer::Groups),
            Admin::Create {
                topic,
                shape,
                replacing,
                dry_run,
            } => {
                if let Some(id) = replacing.as_ref().filter(|_| !dry_run) {
                    self.delete(id)?;
                }
                self.create(topic, shape, *dry_run)?;
            }
            Admin::Delete(id) => self.delete(id)?,
            Admin::Configure { topic, config, dry_run } => self.configure(topic, config, *dry_run)?,
            Admin::Commit {
                group,
                offsets,
                overwrites,
            } => {
                // This makes Kafka create `__consumer_offsets`, if no group has needed it yet.
                self.coordinator(group)?;
                let mut positions: BTreeMap<_, _> = offsets.iter().map(Position::of).collect();
                if !overwrites {
                    let committed = self.committed(group, None)?;
                    positions.retain(|partition, _| committed.get(partition).is_none_or(|found| found.offset < 0));
                }
                if !positions.is_empty() {
                    self.commit(group, &positions)?;
                }
            }
        }
        Ok(TopicsAnswer::Done)
    }

    /// Sends a request, and decodes as much of the response as `decode` needs. That gets the version too.
    pub(super) fn call<R: ApiRequest, T>(
        &mut self,
        request: &R,
        decode: impl FnOnce(&mut Reader<'_>, i16) -> Result<T, Malformed>,
    ) -> Result<T, ClientError> {
        self.call_in(common::<R>(&self.apis)?, request, decode)
    }

    /// The same in a version other than the newest.
    fn call_in<R: ApiRequest, T>(
        &mut self,
        version: i16,
        request: &R,
        decode: impl FnOnce(&mut Reader<'_>, i16) -> Result<T, Malformed>,
    ) -> Result<T, ClientError> {
        let body = if R::API == ApiKey::DescribeConfigs && version == 0 {
            self.connection.call_without_flag(request)?
        } else {
            self.connection.call(version, request)?
        };
        let mut reader = Reader::new(&body, R::API.response_header_version(version) > 0);
        reader.i32()?;
        Ok(decode(&mut reader, version)?)
    }

    /// Fails unless the error code is 0.
    pub(crate) fn check(&self, what: &str, code: i16, message: &str) -> Result<(), ClientError> {
        use ResponseError::{ClusterAuthorizationFailed, GroupAuthorizationFailed, TopicAuthorizationFailed};
        let Some(known) = ResponseError::try_from_code(code) else {
            return Ok(());
        };
        let error = refusal(what, code, Some(message));
        Err(match known {
            ClusterAuthorizationFailed | GroupAuthorizationFailed | TopicAuthorizationFailed => {
                ClientError::Failed(NodeError::new(NodeErrorKind::Refused, error.to_string()).hint(self.acls))
            }
            _ => error,
        })
    }
}

/// Reads an array of topics with their partitions. `fields` reads what follows a partition's number.
pub(super) fn partitions<'a, T>(
    reader: &mut Reader<'a>,
    mut fields: impl FnMut(&mut Reader<'a>) -> Result<T, Malformed>,
) -> Result<BTreeMap<PartitionName, T>, Malformed> {
    let topics = structs(reader, |r| {
        let topic = owned(r)?;
        structs(r, |r| Ok((PartitionName::new(&topic, r.i32()?), fields(r)?)))
    })?;
    Ok(topics.into_iter().flatten().collect())
}

/// Reads a field that exists from some version on.
fn since<'a, T: Default>(
    exists: bool,
    reader: &mut Reader<'a>,
    field: impl FnOnce(&mut Reader<'a>) -> Result<T, Malformed>,
) -> Result<T, Malformed> {
    if exists { field(reader) } else { Ok(T::default()) }
}

/// Reads the answer to a request about a single thing.
pub(super) fn single<'a, T>(
    reader: &mut Reader<'a>,
    fields: impl FnMut(&mut Reader<'a>) -> Result<T, Malformed>,
) -> Result<T, Malformed> {
    structs(reader, fields)?.pop().ok_or(Malformed("it has no result"))
}

/// Reads a host and a port as `host:port`.
fn address(reader: &mut Reader<'_>) -> Result<String, Malformed> {
    Ok(shown(&owned(reader)?, u16::try_from(reader.i32()?).unwrap_or(0)))
}

pub(super) fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

pub(crate) fn topic_name(name: &str) -> TopicName {
    TopicName(text(name))
}
