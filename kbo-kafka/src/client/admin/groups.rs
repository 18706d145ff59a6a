//! Lists groups, and commits their offsets.

use std::collections::BTreeMap;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::{
    FindCoordinatorRequest, GroupId, ListGroupsRequest, OffsetCommitRequest, OffsetFetchRequest,
};
use kbo_core::ports::node::{NodeError, NodeErrorKind};
use kbo_core::ports::serving::GroupState;
use kbo_core::ports::topics::{LiveGroup, PartitionName};
use kbo_core::topics::Committed;

use super::protocols::Protocol;
use super::{Broker, address, owned, partitions, since, structs, text, topic_name};
use crate::client::connection::ClientError;
use crate::client::wire::Reader;

/// Where a group is in a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Position {
    /// The offset to read next.
    pub offset: i64,
    /// What the consumer has noted with it.
    pub metadata: String,
}

type Positions = BTreeMap<PartitionName, Position>;

impl Position {
    pub(super) fn of(committed: &Committed) -> (PartitionName, Self) {
        let (offset, metadata) = (committed.offset, committed.metadata.clone());
        (
            PartitionName::new(&committed.topic, committed.partition),
            Self { offset, metadata },
        )
    }
}

fn has_members(state: &str) -> bool {
    !matches!(state.to_ascii_lowercase().as_str(), "empty" | "dead")
}

fn commit_request(group: &str, positions: &Positions) -> OffsetCommitRequest {
    let all: Vec<_> = positions.iter().collect();
    let partition = |(name, position): &(&PartitionName, &Position)| {
        OffsetCommitRequestPartition::default()
            .with_partition_index(name.number)
            .with_committed_offset(position.offset)
            // With an epoch above the partition's, a Java consumer waits for newer metadata forever.
            .with_committed_leader_epoch(-1)
            .with_committed_metadata(Some(text(&position.metadata)))
    };
    let topics = all.chunk_by(|one, next| one.0.topic == next.0.topic).map(|of_topic| {
        OffsetCommitRequestTopic::default()
            .with_name(topic_name(&of_topic[0].0.topic))
            .with_partitions(of_topic.iter().map(partition).collect())
    });
    OffsetCommitRequest::default()
        .with_group_id(GroupId(text(group)))
        .with_topics(topics.collect())
}

impl Broker {
    /// Name, state and type of the groups that this broker coordinates. The type is in lower case, and empty before Kafka 3.8.
    pub(crate) fn listed(&mut self) -> Result<Vec<(String, String, String)>, ClientError> {
        let (code, listed) = self.call(&ListGroupsRequest::default(), |r, version| {
            let code = r.i16()?;
            let groups = structs(r, |r| {
                let (name, _protocol, state) = (owned(r)?, r.string()?, since(version >= 4, r, owned)?);
                let kind = since(version >= 5, r, owned)?;
                Ok((name, state, kind.to_ascii_lowercase()))
            })?;
            Ok((code, groups))
        })?;
        self.check("ListGroups", code, "").map(|()| listed)
    }

    /// Whether a group has another protocol than the classic one.
    pub(super) fn is_modern(&mut self, group: &str) -> Result<bool, ClientError> {
        Ok((self.listed()?.iter()).any(|(name, _, kind)| name == group && Protocol::of(kind).is_some()))
    }

    /// The groups that this broker coordinates.
    pub(super) fn groups(&mut self) -> Result<Vec<LiveGroup>, ClientError> {
        let mut groups = vec![];
        for (name, state, kind) in self.listed()? {
            let shares = if kind == "share" {
                self.shares(&name)?
            } else {
                [].into()
            };
            groups.push(LiveGroup {
                has_members: has_members(&state),
                shares,
                name,
            });
        }
        Ok(groups)
    }

    /// Removes the members of the groups that this broker coordinates. Returns the groups in which that has failed.
    pub(super) fn dismiss_all(&mut self) -> Result<BTreeMap<String, GroupState>, ClientError> {
        let mut denied = BTreeMap::new();
        for (name, _, kind) in self.listed()?.into_iter().filter(|(_, state, _)| has_members(state)) {
            match self.dismiss(&name, &kind) {
                Err(ClientError::Failed(error)) => _ = denied.insert(name, GroupState::Denied(error.message)),
                dismissed => dismissed?,
            }
        }
        Ok(denied)
    }

    /// `host:port` of the broker that coordinates a group.
    pub fn coordinator(&mut self, group: &str) -> Result<String, ClientError> {
        let request = FindCoordinatorRequest::default().with_key(text(group));
        let (code, message, _id, address) =
            self.call(&request, |r, _| Ok((r.i16()?, owned(r)?, r.i32()?, address(r)?)))?;
        self.check("FindCoordinator", code, &message).map(|()| address)
    }

    /// Commits offsets at the group's coordinator, and reads them back. Fails if the group has members.
    pub(crate) fn commit(&mut self, group: &str, positions: &Positions) -> Result<(), ClientError> {
        if self.try_commit(group, positions)? {
            return Ok(());
        }
        let error = NodeError::new(NodeErrorKind::Refused, format!("the group {group} has members"));
        Err(ClientError::Failed(error.hint("stop its consumers")))
    }

    /// The same, but returns false if the group has members.
    pub(super) fn try_commit(&mut self, group: &str, positions: &Positions) -> Result<bool, ClientError> {
        let all: Vec<_> = positions.iter().collect();
        let by_topic = all.chunk_by(|one, next| one.0.topic == next.0.topic);
        // Without `retention_time_ms`, with which the offsets would expire on a fixed date even while the group is in use.
        for (name, code) in self.call(&commit_request(group, positions), |r, _| partitions(r, Reader::i16))? {
            if code == ResponseError::UnknownMemberId.code() {
                return Ok(false);
            }
            self.check(&format!("OffsetCommit of {name}"), code, "")?;
        }

        let topics = by_topic.map(|of_topic| {
            OffsetFetchRequestTopic::default()
                .with_name(topic_name(&of_topic[0].0.topic))
                .with_partition_indexes(of_topic.iter().map(|(name, _)| name.number).collect())
        });
        let found = self.committed(group, Some(topics.collect()))?;
        match all.iter().find(|(name, position)| found.get(*name) != Some(*position)) {
            Some((name, _)) => Err(ClientError::NotYet(format!(
                "the offset committed in {name} is not read back"
            ))),
            None => Ok(true),
        }
    }

    /// Why kbo is not allowed to commit these offsets. Kafka checks that first, and then rejects the commit of a member that it does not know.
    pub(super) fn denial_of_commit(
        &mut self,
        group: &str,
        positions: &Positions,
    ) -> Result<Option<String>, ClientError> {
        let request = commit_request(group, positions)
            .with_member_id(text("kbo-is-no-member"))
            .with_generation_id_or_member_epoch(i32::MAX);
        let codes = self.call(&request, |r, _| partitions(r, Reader::i16))?;
        Ok(codes.into_iter().find_map(
            |(name, code)| match self.check(&format!("OffsetCommit of {name}"), code, "") {
                Err(ClientError::Failed(error)) if error.kind == NodeErrorKind::Refused => Some(error.message),
                _ => None,
            },
        ))
    }

    /// Reads a group's offsets at its coordinator: those in `topics`, or all.
    pub fn committed(
        &mut self,
        group: &str,
        topics: Option<Vec<OffsetFetchRequestTopic>>,
    ) -> Result<Positions, ClientError> {
        let request = OffsetFetchRequest::default()
            .with_group_id(GroupId(text(group)))
            .with_topics(topics);
        let (found, code) = self.call(&request, |r, version| {
            Ok((
                partitions(r, |r| {
                    Ok((r.i64()?, since(version >= 5, r, Reader::i32)?, owned(r)?, r.i16()?))
                })?,
                r.i16()?,
            ))
        })?;
        self.check("OffsetFetch", code, "")?;
        let positions = found.into_iter().map(|(name, (offset, _epoch, metadata, code))| {
            self.check(&format!("OffsetFetch of {name}"), code, "")?;
            Ok((name, Position { offset, metadata }))
        });
        positions.collect()
    }
}
