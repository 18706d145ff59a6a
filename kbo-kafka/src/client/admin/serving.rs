//! Answers what a broker serves, and extends the retention of topics and offsets.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::IncrementalAlterConfigsRequest;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kbo_core::ids::ClusterId;
use kbo_core::ports::node::{NodeError, NodeErrorKind};
use kbo_core::ports::serving::{GroupState, LiveTopic, Recipient, ServingAnswer, ServingRequest};
use kbo_core::ports::topics::PartitionName;
use kbo_core::topics::Committed;

use super::producers::Registration;
use super::topics::{CONSUMER, EARLIEST, LATEST};
use super::{Broker, DEBUGGER, Position, TOPIC, owned, structs, text};
use crate::client::connection::{Attempt, ClientError};
use crate::client::wire::Malformed;

const ACLS: &str = "kbo's principal needs DESCRIBE and ALTER_CONFIGS on the topics, and READ on them and their groups";

/// The operations of IncrementalAlterConfigs.
const SET: i8 = 0;
const DELETE: i8 = 1;

/// The part of a node's Kafka that a request is for.
pub(crate) fn recipient(request: &ServingRequest) -> Recipient {
    match request {
        ServingRequest::Retain { at, .. } | ServingRequest::SkipProducerIds { at, .. } => *at,
        _ => Recipient::Broker,
    }
}

/// Performs a request. A controller moves the producer ids only on behalf of a broker that is `registered`.
pub(crate) fn serve(
    attempt: &Attempt<'_>,
    cluster: &ClusterId,
    request: &ServingRequest,
    registered: Option<Registration>,
) -> Result<ServingAnswer, ClientError> {
    let mut broker = Broker::connect(attempt, ACLS)?;
    let is_controller = recipient(request) == Recipient::Controller;
    // One of the addresses that are tried may belong to another cluster.
    if is_controller {
        broker.controls(cluster)?;
    } else {
        broker.describe(cluster, &[])?;
    }
    let answer = match request {
        ServingRequest::Retain { values, dry_run, .. } => broker.retain(values, *dry_run).map(ServingAnswer::Retained),
        ServingRequest::SkipProducerIds { floor, .. } if is_controller => {
            (broker.allocate_up_to(attempt, registered, *floor)).map(ServingAnswer::Skipped)
        }
        ServingRequest::SkipProducerIds { floor, .. } => broker.issue_up_to(*floor).map(ServingAnswer::Skipped),
        ServingRequest::Topics(names) => broker.served(names).map(ServingAnswer::Topics),
        ServingRequest::Starts(names) => broker.offsets(names, DEBUGGER, EARLIEST, false).map(|starts| {
            let told = starts.into_iter().filter(|(_, (code, _))| *code == 0);
            ServingAnswer::Starts(told.map(|(name, (_, start))| (name, start)).collect())
        }),
        ServingRequest::Groups(names) => coordinated(names, |name| broker.group_state(name)),
        ServingRequest::Renew { groups, .. } => {
            let answer = coordinated(groups.keys(), |name| broker.renew(attempt, name, &groups[name]));
            broker.await_empty(groups.keys());
            answer
        }
        ServingRequest::Dismiss => broker.dismiss_all().map(ServingAnswer::Groups),
        ServingRequest::StartShares { group, offsets } => {
            broker.start_shares(group, offsets).map(|()| ServingAnswer::Done)
        }
        ServingRequest::MayRenew(groups) => broker.denied_renewals(groups).map(ServingAnswer::Groups),
        _ => Err(ClientError::Failed(NodeError::new(
            NodeErrorKind::Agent,
            "this is no request to Kafka",
        ))),
    };
    match answer {
        // It has answered, so there is no reason to try its other addresses.
        Err(ClientError::NotYet(why)) => Ok(ServingAnswer::NotYet(why)),
        answer => answer,
    }
}

/// The answer for those of the groups that the broker coordinates.
fn coordinated<'a>(
    names: impl IntoIterator<Item = &'a String>,
    mut ask: impl FnMut(&str) -> Result<GroupState, ClientError>,
) -> Result<ServingAnswer, ClientError> {
    let states = names.into_iter().filter_map(|name| match ask(name) {
        Ok(state) => Some((name.clone(), state)),
        Err(ClientError::Failed(error)) => Some((name.clone(), GroupState::Denied(error.message))),
        Err(ClientError::NotYet(_) | ClientError::Unreached(_)) => None,
    });
    Ok(ServingAnswer::Groups(states.collect()))
}

impl Broker {
    /// Changes some settings of a [`TOPIC`] or a [`BROKER`](super::BROKER); `None` removes one.
    pub fn change(
        &mut self,
        kind: i8,
        name: &str,
        settings: BTreeMap<String, Option<String>>,
    ) -> Result<(), ClientError> {
        let result = self.alter(kind, [(name, settings)], false)?.pop();
        let (code, why, _) = result.ok_or(Malformed("it has no result"))?;
        self.check("IncrementalAlterConfigs", code, &why)
    }

    /// Returns error code, message and name of each resource.
    fn alter<'t>(
        &mut self,
        kind: i8,
        names: impl IntoIterator<Item = (&'t str, BTreeMap<String, Option<String>>)>,
        dry_run: bool,
    ) -> Result<Vec<(i16, String, String)>, ClientError> {
        let resources = names.into_iter().map(|(resource, settings)| {
            let changes = settings.iter().map(|(name, value)| {
                AlterableConfig::default()
                    .with_name(text(name))
                    .with_config_operation(if value.is_some() { SET } else { DELETE })
                    .with_value(value.as_deref().map(text))
            });
            AlterConfigsResource::default()
                .with_resource_type(kind)
                .with_resource_name(text(resource))
                .with_configs(changes.collect())
        });
        let request = IncrementalAlterConfigsRequest::default()
            .with_resources(resources.collect())
            .with_validate_only(dry_run);
        self.call(&request, |r, _| {
            structs(r, |r| Ok((r.i16()?, owned(r)?, r.skip(1).and_then(|()| owned(r))?)))
        })
    }

    /// Returns the topics that are refused, each with the reason. A dry run accepts topics that do not exist.
    fn retain(
        &mut self,
        values: &BTreeMap<String, Option<i64>>,
        dry_run: bool,
    ) -> Result<BTreeMap<String, String>, ClientError> {
        let retention = |ms: &Option<i64>| [("retention.ms".to_owned(), ms.map(|ms| ms.to_string()))].into();
        let results = self.alter(
            TOPIC,
            values.iter().map(|(topic, ms)| (&**topic, retention(ms))),
            dry_run,
        )?;
        let mut refused = BTreeMap::new();
        for (code, message, topic) in results {
            let is_unknown = code == ResponseError::UnknownTopicOrPartition.code();
            match self.check("IncrementalAlterConfigs", code, &message) {
                Err(_) if is_unknown && dry_run => {}
                Err(error) if is_unknown || matches!(error, ClientError::Failed(_)) => {
                    refused.insert(topic, error.to_string());
                }
                checked => checked?,
            }
        }
        Ok(refused)
    }

    fn served(&mut self, names: &[String]) -> Result<BTreeMap<String, LiveTopic>, ClientError> {
        let (metadata, errors) = self.metadata_with_errors(names)?;
        let all = metadata.topics.values().flat_map(|(_, partitions)| partitions);
        let led = all.filter(|one| self.node_id.is_none_or(|id| id == one.leader));
        let led: Vec<PartitionName> = led.map(|one| PartitionName::new(&one.topic, one.partition)).collect();
        let mut asked = vec![];
        for (asker, time) in [(CONSUMER, EARLIEST), (CONSUMER, LATEST), (DEBUGGER, LATEST)] {
            if !led.is_empty() {
                asked.push(self.offsets(&led, asker, time, false)?);
            }
        }
        let offsets = |name: PartitionName| {
            let told = asked.iter().map(|all| all.get(&name).filter(|(code, _)| *code == 0));
            let told: Option<Vec<i64>> = told.map(|answer| answer.map(|(_, offset)| *offset)).collect();
            Some((name.number, <[i64; 3]>::try_from(told?).ok()?))
        };
        let known = metadata.topics.iter().map(|(name, (id, partitions))| {
            let led = partitions.iter().map(|one| PartitionName::new(name, one.partition));
            let (id, led) = (URL_SAFE_NO_PAD.encode(id), led.filter_map(offsets).collect());
            (name.clone(), LiveTopic::Known { id, led })
        });
        let mut topics: BTreeMap<String, LiveTopic> = known.collect();
        for (name, code) in errors {
            match self.check("Metadata", code, "") {
                Err(ClientError::Failed(error)) => drop(topics.insert(name, LiveTopic::Denied(error.message))),
                checked => checked?,
            }
        }
        Ok(topics)
    }

    fn group_state(&mut self, group: &str) -> Result<GroupState, ClientError> {
        let mut offsets: BTreeMap<String, BTreeMap<i32, i64>> = BTreeMap::new();
        for (name, position) in self.committed(group, None)? {
            offsets
                .entry(name.topic)
                .or_default()
                .insert(name.number, position.offset);
        }
        Ok(GroupState::Offsets(offsets))
    }

    fn denied_renewals(
        &mut self,
        groups: &BTreeMap<String, Vec<Committed>>,
    ) -> Result<BTreeMap<String, GroupState>, ClientError> {
        let mut denied = BTreeMap::new();
        for (name, offsets) in groups {
            let denial = self.denial_of_commit(name, &offsets.iter().map(Position::of).collect())?;
            denied.extend(denial.map(|why| (name.clone(), GroupState::Denied(why))));
        }
        Ok(denied)
    }

    /// Commits the offsets again that the group has lost, or has not passed. The last commits of an instant backup may be cut off.
    fn renew(&mut self, attempt: &Attempt<'_>, group: &str, offsets: &[Committed]) -> Result<GroupState, ClientError> {
        let mut now = self.committed(group, None)?;
        let mut positions: BTreeMap<_, _> = offsets.iter().map(Position::of).collect();
        positions.retain(|name, then| match now.remove(name).filter(|now| now.offset >= 0) {
            Some(now) => now.offset <= std::mem::replace(then, now).offset,
            None => true,
        });
        // A classic group gets a new period when its last member leaves.
        if positions.is_empty() || self.try_commit(group, &positions)? {
            self.visit(attempt, group)?;
        } else if self.is_modern(group)? {
            return Ok(GroupState::Busy);
        }
        self.group_state(group)
    }
}
