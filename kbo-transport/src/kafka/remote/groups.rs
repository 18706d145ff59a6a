//! Reads and sets the committed offsets of consumer groups.

use std::collections::BTreeMap;

use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::{ApiKey, FindCoordinatorRequest, GroupId, OffsetCommitRequest, OffsetFetchRequest};
use kbo_core::ports::node::{NodeError, NodeErrorKind};

use super::{ClientError, Remote, accepted, address, partitions, text, topic_name, word};

/// What a group with members answers to a commit from outside.
const UNKNOWN_MEMBER_ID: i16 = 25;

/// Where a group is in a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Position {
    /// The offset to read next.
    pub offset: i64,
    /// What the consumer has noted with it.
    pub metadata: String,
}

impl Remote {
    /// Commits offsets by partition, and reads them back. They get no leader epoch: one of another log would stop Java's consumers.
    ///
    /// # Errors
    /// Also fails if the group has members.
    pub fn commit(&self, group: &str, topic: &str, positions: &BTreeMap<i32, Position>) -> Result<(), NodeError> {
        let commits = positions.iter().map(|(partition, position)| {
            OffsetCommitRequestPartition::default()
                .with_partition_index(*partition)
                .with_committed_offset(position.offset)
                .with_committed_metadata(Some(word(&position.metadata)))
        });
        let commits = OffsetCommitRequestTopic::default()
            .with_name(topic_name(topic))
            .with_partitions(commits.collect());
        let request = OffsetCommitRequest::default()
            .with_group_id(GroupId(word(group)))
            .with_topics(vec![commits]);
        self.patiently(&format!("set the offsets of group {group}"), || {
            let coordinator = [self.coordinator(group)?];
            for (_, code) in self.call(&coordinator, ApiKey::OffsetCommit, 7, &request, |r| {
                Ok(partitions(r, |r| Ok((r.i32()?, r.i16()?)))?)
            })? {
                if code == UNKNOWN_MEMBER_ID {
                    let error = NodeError::new(NodeErrorKind::Refused, "it has members");
                    return Err(ClientError::Failed(error.hint("stop its consumers")));
                }
                accepted("OffsetCommit", code, None)?;
            }
            match self.committed(&coordinator, group, topic, positions.keys().copied().collect())? == *positions {
                true => Ok(()),
                false => Err(ClientError::NotYet(
                    "Kafka returns other offsets than were committed".to_owned(),
                )),
            }
        })
    }

    fn committed(
        &self,
        coordinator: &[String],
        group: &str,
        topic: &str,
        asked: Vec<i32>,
    ) -> Result<BTreeMap<i32, Position>, ClientError> {
        let asked = OffsetFetchRequestTopic::default()
            .with_name(topic_name(topic))
            .with_partition_indexes(asked);
        let request = OffsetFetchRequest::default()
            .with_group_id(GroupId(word(group)))
            .with_topics(Some(vec![asked]));
        self.call(coordinator, ApiKey::OffsetFetch, 5, &request, |r| {
            let found = partitions(r, |r| Ok((r.i32()?, r.i64()?, r.i32()?, text(r)?, r.i16()?)))?;
            accepted("OffsetFetch", r.i16()?, None)?;
            let positions = found.into_iter().map(|(partition, offset, _epoch, metadata, code)| {
                accepted("OffsetFetch", code, None).map(|()| (partition, Position { offset, metadata }))
            });
            positions.collect()
        })
    }

    fn coordinator(&self, group: &str) -> Result<String, ClientError> {
        self.call(
            &self.brokers,
            ApiKey::FindCoordinator,
            2,
            &FindCoordinatorRequest::default().with_key(word(group)),
            |r| {
                let (code, why, _id) = (r.i16()?, r.string()?, r.i32()?);
                accepted("FindCoordinator", code, why)?;
                Ok(address(r)?)
            },
        )
    }
}
