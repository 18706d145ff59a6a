//! Lists groups, and commits their offsets.

use std::collections::BTreeMap;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::{
    DescribeShareGroupOffsetsRequest, FindCoordinatorRequest, GroupId, ListGroupsRequest, OffsetCommitRequest,
    OffsetFetchRequest,
};
use kbo_core::ports::topics::{LiveGroup, PartitionName};
use kbo_core::topics::Committed;

use super::{Broker, check, owned, single, structs, text, topic_name};
use crate::kafka::client::ClientError;

impl Broker {
    /// The groups that this broker coordinates.
    pub(super) fn groups(&mut self) -> Result<Vec<LiveGroup>, ClientError> {
        let (code, listed) = self.call(&ListGroupsRequest::default(), |r, version| {
            let code = r.i16()?;
            let groups = structs(r, |r| {
                let (name, _protocol, state) = (owned(r)?, r.string()?, owned(r)?);
                Ok((name, state, version >= 5 && owned(r)?.eq_ignore_ascii_case("share")))
            })?;
            Ok((code, groups))
        })?;
        check("ListGroups", code, "")?;
        let mut groups = vec![];
        for (name, state, is_share) in listed {
            groups.push(LiveGroup {
                has_members: !matches!(state.to_ascii_lowercase().as_str(), "empty" | "dead"),
                shares: if is_share { self.shares(&name)? } else { vec![] },
                name,
            });
        }
        Ok(groups)
    }

    /// The topics of which a share group keeps state.
    fn shares(&mut self, name: &str) -> Result<Vec<String>, ClientError> {
        let group = DescribeShareGroupOffsetsRequestGroup::default()
            .with_group_id(GroupId(text(name)))
            .with_topics(None);
        let request = DescribeShareGroupOffsetsRequest::default().with_groups(vec![group]);
        let (topics, code, message) = self.call(&request, |r, _| {
            single(r, |r| {
                r.string()?;
                let topics = structs(r, |r| {
                    let (topic, _id) = (owned(r)?, r.array::<16>()?);
                    // Its partitions: number, offset, epoch and error.
                    structs(r, |r| Ok((r.i32()?, r.i64()?, r.i32()?, r.i16()?, r.string()?)))?;
                    Ok(topic)
                })?;
                Ok((topics, r.i16()?, owned(r)?))
            })
        })?;
        check(&format!("DescribeShareGroupOffsets of {name}"), code, &message).map(|()| topics)
    }

    /// Commits offsets and reads them back.
    pub(super) fn commit(&mut self, group: &str, offsets: &[Committed]) -> Result<(), ClientError> {
        // This makes Kafka create `__consumer_offsets`, if no group has needed it yet.
        let code = self.call(&FindCoordinatorRequest::default().with_key(text(group)), |r, _| r.i16())?;
        check("FindCoordinator", code, "")?;

        let partition = |offset: &Committed| {
            OffsetCommitRequestPartition::default()
                .with_partition_index(offset.partition)
                .with_committed_offset(offset.offset)
                // With an epoch above the partition's, a Java consumer waits for newer metadata for ever.
                .with_committed_leader_epoch(-1)
                .with_committed_metadata(Some(text(&offset.metadata)))
        };
        let topics = offsets.chunk_by(|one, next| one.topic == next.topic).map(|offsets| {
            OffsetCommitRequestTopic::default()
                .with_name(topic_name(&offsets[0].topic))
                .with_partitions(offsets.iter().map(partition).collect())
        });
        let request = OffsetCommitRequest::default()
            .with_group_id(GroupId(text(group)))
            .with_topics(topics.collect());
        let topics = self.call(&request, |r, _| {
            structs(r, |r| Ok((owned(r)?, structs(r, |r| Ok((r.i32()?, r.i16()?)))?)))
        })?;
        for (topic, partitions) in topics {
            for (number, code) in partitions {
                let why = if code == ResponseError::UnknownMemberId.code() {
                    "the group has members"
                } else {
                    ""
                };
                check(&format!("OffsetCommit of {topic}-{number}"), code, why)?;
            }
        }

        let found = self.committed(group)?;
        for offset in offsets {
            let name = PartitionName::new(&offset.topic, offset.partition);
            if found.get(&name) != Some(&offset.offset) {
                return Err(ClientError::NotYet(format!(
                    "the offset committed in {name} is not read back"
                )));
            }
        }
        Ok(())
    }

    fn committed(&mut self, group: &str) -> Result<BTreeMap<PartitionName, i64>, ClientError> {
        let request = OffsetFetchRequest::default()
            .with_group_id(GroupId(text(group)))
            .with_topics(None);
        let (topics, code) = self.call(&request, |r, _| {
            let topics = structs(r, |r| {
                let topic = owned(r)?;
                structs(r, |r| {
                    // With an error, the offset is -1.
                    let (number, offset, _epoch, _metadata, _code) =
                        (r.i32()?, r.i64()?, r.i32()?, r.string()?, r.i16()?);
                    Ok((PartitionName::new(&topic, number), offset))
                })
            })?;
            Ok((topics, r.i16()?))
        })?;
        check("OffsetFetch", code, "")?;
        Ok(topics.into_iter().flatten().collect())
    }
}
