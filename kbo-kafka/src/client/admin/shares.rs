//! Where share groups (KIP-932) start in their topics.

use std::collections::BTreeMap;

use kafka_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use kafka_protocol::messages::{AlterShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequest, GroupId};
use kbo_core::topics::Committed;

use super::{Broker, owned, single, structs, text, topic_name};
use crate::client::connection::ClientError;

impl Broker {
    /// The start offsets of a share group by topic and partition, for each topic of which it keeps state.
    pub(super) fn shares(&mut self, name: &str) -> Result<BTreeMap<String, BTreeMap<i32, i64>>, ClientError> {
        let group = DescribeShareGroupOffsetsRequestGroup::default()
            .with_group_id(GroupId(text(name)))
            .with_topics(None);
        let request = DescribeShareGroupOffsetsRequest::default().with_groups(vec![group]);
        let (topics, code, message) = self.call(&request, |r, _| {
            single(r, |r| {
                r.string()?;
                let topics = structs(r, |r| {
                    let (topic, _id) = (owned(r)?, r.array::<16>()?);
                    // Its partitions: number and offset, then epoch and error.
                    let starts = structs(r, |r| Ok(((r.i32()?, r.i64()?), r.i32()?, r.i16()?, r.string()?).0))?;
                    Ok((topic, starts.into_iter().collect()))
                })?;
                Ok((topics, r.i16()?, owned(r)?))
            })
        })?;
        self.check(&format!("DescribeShareGroupOffsets of {name}"), code, &message)?;
        Ok(topics.into_iter().collect())
    }

    /// Lets a share group without members start at these offsets, and reads them back. Only its coordinator can.
    pub(super) fn start_shares(&mut self, group: &str, offsets: &[Committed]) -> Result<(), ClientError> {
        // This makes Kafka create `__consumer_offsets`, if no group has needed it yet.
        self.coordinator(group)?;
        let partition = |one: &Committed| {
            AlterShareGroupOffsetsRequestPartition::default()
                .with_partition_index(one.partition)
                .with_start_offset(one.offset)
        };
        let topics = offsets.chunk_by(|one, next| one.topic == next.topic).map(|of_topic| {
            AlterShareGroupOffsetsRequestTopic::default()
                .with_topic_name(topic_name(&of_topic[0].topic))
                .with_partitions(of_topic.iter().map(partition).collect())
        });
        let request = AlterShareGroupOffsetsRequest::default()
            .with_group_id(GroupId(text(group)))
            .with_topics(topics.collect());
        let errors = self.call(&request, |r, _| {
            let of_group = vec![(r.i16()?, owned(r)?)];
            let of_topics = structs(r, |r| {
                let (_topic, _id) = (r.string()?, r.array::<16>()?);
                structs(r, |r| r.i32().and_then(|_number| Ok((r.i16()?, owned(r)?))))
            })?;
            Ok([of_group, of_topics.concat()].concat())
        })?;
        for (code, message) in errors {
            self.check(&format!("AlterShareGroupOffsets of {group}"), code, &message)?;
        }
        let found = self.shares(group)?;
        let start = |one: &Committed| found.get(&one.topic)?.get(&one.partition).copied();
        match offsets.iter().find(|one| start(one) != Some(one.offset)) {
            Some(one) => Err(ClientError::NotYet(format!(
                "the start in {}-{} is not read back",
                one.topic, one.partition
            ))),
            None => Ok(()),
        }
    }
}
