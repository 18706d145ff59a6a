//! Where partitions begin and end, and what is in them.

use std::collections::BTreeMap;

use bytes::Bytes;
use kbo_core::ports::node::{NodeError, NodeErrorKind};
use kbo_core::ports::topics::PartitionName;

use super::{ClientError, LiveTopic, Remote};
use crate::client::admin::{DEBUGGER, Fetch};

/// One end of a partition, with its number in a ListOffsets request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Edge {
    /// The first offset.
    Start = -2,
    /// One after the last offset, including records that are not replicated yet.
    End = -1,
}

impl Remote {
    /// An offset of each partition, in their order.
    ///
    /// # Errors
    /// Fails if Kafka refuses, or a leader does not answer.
    pub fn offsets(&self, topic: &str, edge: Edge) -> Result<Vec<i64>, NodeError> {
        self.retried(&format!("read the offsets of topic {topic}"), || {
            let leaders = self.known(topic)?.leaders;
            let mut led: BTreeMap<String, Vec<PartitionName>> = BTreeMap::new();
            for (number, leader) in &leaders {
                let name = PartitionName::new(topic, *number);
                led.entry(leader.clone()).or_default().push(name);
            }
            let mut offsets = BTreeMap::new();
            for (leader, names) in led {
                self.client.ask_at(&[leader], |broker| {
                    // A consumer would get the high watermark instead of the end of the log.
                    for (name, (code, offset)) in broker.offsets(&names, DEBUGGER, edge as i64, false)? {
                        broker.check("ListOffsets", code, "")?;
                        offsets.insert(name.number, offset);
                    }
                    Ok(())
                })?;
            }
            // A former leader would have answered too.
            match !leaders.is_empty() && offsets.keys().eq(leaders.keys()) && self.known(topic)?.leaders == leaders {
                true => Ok(offsets.into_values().collect()),
                false => Err(ClientError::NotYet("its leaders are changing".to_owned())),
            }
        })
    }

    /// Whole record batches from `offset` on: at least one, and about `bytes` at most. Returns them with the offset that follows.
    ///
    /// # Errors
    /// Fails if Kafka refuses, or has no such batch within two minutes.
    pub fn fetch(&self, topic: &str, partition: i32, offset: i64, bytes: i32) -> Result<(Bytes, i64), NodeError> {
        self.retried(&format!("read {topic}-{partition} at offset {offset}"), || {
            self.batches_at(topic, partition, offset, bytes)
        })
    }

    /// Like [`Self::fetch`], but asks only once.
    ///
    /// # Errors
    /// Fails if Kafka refuses, or does not serve such a batch now.
    pub fn fetch_now(&self, topic: &str, partition: i32, offset: i64, bytes: i32) -> Result<(Bytes, i64), NodeError> {
        self.batches_at(topic, partition, offset, bytes)
            .map_err(|error| match error {
                ClientError::NotYet(why) => NodeError::new(NodeErrorKind::State, why),
                error => error.into(),
            })
    }

    fn batches_at(&self, topic: &str, partition: i32, offset: i64, bytes: i32) -> Result<(Bytes, i64), ClientError> {
        let leader_in = |live: &LiveTopic| live.leaders.get(&partition).cloned();
        let read = |leader: &Option<String>| self.batches_of(leader.as_slice(), (topic, partition), offset, bytes);
        let former = self.fetched.lock().get(topic).map(leader_in);
        let failure = match former.as_ref().map(read) {
            Some(Ok(batches)) => return Ok(batches),
            failure => failure,
        };
        let live = self.known(topic)?;
        let leader = leader_in(&live);
        self.fetched.lock().insert(topic.to_owned(), live);
        failure
            .filter(|_| former.as_ref() == Some(&leader))
            .unwrap_or_else(|| read(&leader))
    }

    fn batches_of(
        &self,
        leader: &[String],
        (topic, partition): (&str, i32),
        offset: i64,
        bytes: i32,
    ) -> Result<(Bytes, i64), ClientError> {
        self.client.ask_at(leader, |broker| {
            let fetch = Fetch {
                offset,
                bytes,
                read_committed: false,
            };
            let mut batches = broker.fetch(&PartitionName::new(topic, partition), fetch)?.batches;
            let (mut length, mut next) = (0, offset);
            while let Some((size, end)) = first_batch(&batches[length..]) {
                (length, next) = (length + size, end);
            }
            batches.truncate(length);
            match next > offset {
                true => Ok((batches, next)),
                false => Err(ClientError::NotYet("the records are not replicated".to_owned())),
            }
        })
    }
}

/// The size of the first batch and the offset that follows it; `None` if it is cut off, as the last one of a response may be.
fn first_batch(bytes: &[u8]) -> Option<(usize, i64)> {
    let number = |at: usize| Some(u32::from_be_bytes(*bytes.get(at..)?.first_chunk()?));
    let (base, size, last) = (
        i64::from_be_bytes(*bytes.first_chunk()?),
        12 + number(8)? as usize,
        number(23)?,
    );
    (size <= bytes.len()).then_some((size, base.saturating_add(i64::from(last) + 1)))
}
