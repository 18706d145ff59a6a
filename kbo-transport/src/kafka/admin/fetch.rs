//! Reads record batches from a broker.

use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kbo_core::ports::topics::PartitionName;

use super::{Broker, partitions, topic_name};
use crate::kafka::client::ClientError;
use crate::kafka::wire::Malformed;

/// What a broker has of a partition, from some offset on.
#[derive(Debug)]
pub(crate) struct Fetched {
    /// The first offset of its replica.
    pub(crate) start: i64,
    /// Its high watermark, up to which it serves.
    pub(crate) end: i64,
    /// Record batches. The first is whole, the last may be cut off.
    pub(crate) batches: Vec<u8>,
}

impl Broker {
    /// Fetches about `bytes` at most, without waiting for new records. Followers answer too (KIP-392).
    pub(in crate::kafka) fn fetch(
        &mut self,
        name: &PartitionName,
        offset: i64,
        bytes: i32,
    ) -> Result<Fetched, ClientError> {
        let asked = FetchPartition::default()
            .with_partition(name.number)
            .with_fetch_offset(offset)
            .with_partition_max_bytes(bytes);
        let asked = FetchTopic::default()
            .with_topic(topic_name(&name.topic))
            .with_partitions(vec![asked]);
        let (code, mut fetched) = self.call(&FetchRequest::default().with_topics(vec![asked]), |r, _| {
            let (code, _session) = (r.i16()?, r.i32()?);
            let fetched = partitions(r, |r| {
                let (code, end, _last_stable, start) = (r.i16()?, r.i64()?, r.i64()?, r.i64()?);
                // The aborted transactions, and the replica that it prefers.
                r.list(|r| r.skip(16))?;
                r.i32()?;
                let batches = r.bytes()?.to_vec();
                Ok((code, Fetched { start, end, batches }))
            })?;
            Ok((code, fetched))
        })?;
        self.check("Fetch", code, "")?;
        let (code, fetched) = fetched.remove(name).ok_or(Malformed("it lacks the partition"))?;
        self.check("Fetch", code, "").map(|()| fetched)
    }
}
