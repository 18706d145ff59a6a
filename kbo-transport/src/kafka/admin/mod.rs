//! The administrative requests of a restore of topics.
//!
//! Each uses one flexible version that every Kafka since 3.3 supports. Responses are decoded here, for the reason given
//! in [`super::wire`]. All of them begin with the time for which the client is throttled.

mod groups;
mod topics;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{self, ApiKey, TopicName};
use kafka_protocol::protocol::StrBytes;
use kbo_core::ids::ClusterId;
use kbo_core::ports::node::{NodeError, NodeErrorKind};
use kbo_core::ports::topics::{Admin, TopicsAnswer};

use super::client::{ClientError, Connection, Try, common, refusal};
use super::messages::{ApiVersions, Ask, Versions};
use super::wire::{Malformed, Reader};

macro_rules! spoken {
    ($($request:ident: $api:ident, $min:literal, $max:literal;)*) => {$(
        impl Ask for messages::$request {
            const API: ApiKey = ApiKey::$api;
            const SPOKEN: Versions = Versions { min: $min, max: $max };

            fn tagged_response_header(_: i16) -> bool {
                true
            }
        }
    )*};
}

spoken! {
    AlterConfigsRequest: AlterConfigs, 2, 2;
    CreateTopicsRequest: CreateTopics, 5, 5;
    DeleteTopicsRequest: DeleteTopics, 6, 6;
    DescribeConfigsRequest: DescribeConfigs, 4, 4;
    DescribeShareGroupOffsetsRequest: DescribeShareGroupOffsets, 0, 0;
    FindCoordinatorRequest: FindCoordinator, 3, 3;
    // Version 5 tells the type of a group.
    ListGroupsRequest: ListGroups, 4, 5;
    ListOffsetsRequest: ListOffsets, 6, 6;
    OffsetCommitRequest: OffsetCommit, 8, 8;
    OffsetFetchRequest: OffsetFetch, 7, 7;
}

/// Performs a request on one connection.
pub(super) fn perform(attempt: &Try<'_>, cluster: &ClusterId, request: &Admin) -> Result<TopicsAnswer, ClientError> {
    let (connection, apis) = attempt.enter()?;
    let mut broker = Broker { connection, apis };
    // One of the addresses that are tried may belong to a broker of another cluster.
    broker.describe(cluster, &[])?;
    match broker.perform(cluster, request) {
        // It has answered, so there is no reason to try its other addresses.
        Err(ClientError::NotYet(why)) => Ok(TopicsAnswer::NotYet(why)),
        answer => answer,
    }
}

/// A connection on which kbo is logged in.
struct Broker {
    connection: Connection,
    apis: ApiVersions,
}

impl Broker {
    fn perform(&mut self, cluster: &ClusterId, request: &Admin) -> Result<TopicsAnswer, ClientError> {
        match request {
            Admin::Describe(topics) => return self.describe(cluster, topics).map(TopicsAnswer::Topics),
            Admin::Offsets(partitions) => return self.extents(partitions).map(TopicsAnswer::Offsets),
            Admin::Config(topic) => return self.config(topic, false).map(TopicsAnswer::Config),
            Admin::EffectiveConfig(topic) => return self.config(topic, true).map(TopicsAnswer::Config),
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
            Admin::Commit { group, offsets } => self.commit(group, offsets)?,
        }
        Ok(TopicsAnswer::Done)
    }

    /// Sends a request, and decodes as much of the response as `decode` needs. That gets the version too.
    fn call<R: Ask, T>(
        &mut self,
        request: &R,
        decode: impl FnOnce(&mut Reader<'_>, i16) -> Result<T, Malformed>,
    ) -> Result<T, ClientError> {
        let version = common::<R>(&self.apis)?;
        let body = self.connection.call(version, request)?;
        let mut reader = Reader::new(&body, true);
        reader.i32()?;
        Ok(decode(&mut reader, version)?)
    }
}

/// Reads an array of structures, each of which ends with tagged fields.
fn structs<'a, T>(
    reader: &mut Reader<'a>,
    mut fields: impl FnMut(&mut Reader<'a>) -> Result<T, Malformed>,
) -> Result<Vec<T>, Malformed> {
    reader.list(|r| {
        let value = fields(r)?;
        r.tags()?;
        Ok(value)
    })
}

/// Reads the answer to a request about a single thing.
fn single<'a, T>(
    reader: &mut Reader<'a>,
    fields: impl FnMut(&mut Reader<'a>) -> Result<T, Malformed>,
) -> Result<T, Malformed> {
    structs(reader, fields)?.pop().ok_or(Malformed("it has no result"))
}

fn owned(reader: &mut Reader<'_>) -> Result<String, Malformed> {
    Ok(reader.string()?.unwrap_or_default().to_owned())
}

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

fn topic_name(name: &str) -> TopicName {
    TopicName(text(name))
}

/// Fails unless the error code is 0.
fn check(what: &str, code: i16, message: &str) -> Result<(), ClientError> {
    use ResponseError::{ClusterAuthorizationFailed, GroupAuthorizationFailed, TopicAuthorizationFailed};
    let Some(error) = ResponseError::try_from_code(code) else {
        return Ok(());
    };
    let trouble = refusal(what, code, Some(message));
    Err(match error {
        ClusterAuthorizationFailed | GroupAuthorizationFailed | TopicAuthorizationFailed => ClientError::Failed(
            NodeError::new(NodeErrorKind::Refused, trouble.text())
                .hint("kbo's principal needs DESCRIBE, CREATE, DELETE and ALTER_CONFIGS on the topics, and READ on them and their groups"),
        ),
        _ => trouble,
    })
}
