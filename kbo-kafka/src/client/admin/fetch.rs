//! Reads record batches from a broker.

use bytes::Bytes;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{ApiKey, FetchRequest};
use kbo_core::ports::topics::PartitionName;

use super::{Broker, partitions, since, topic_name};
use crate::client::connection::{ClientError, common};
use crate::client::wire::Reader;

/// What to read of a partition.
#[derive(Debug, Clone, Copy)]
pub struct Fetch {
    pub offset: i64,
    /// About the most to get.
    pub bytes: i32,
    /// Whether to stop at the last stable offset, and be told of aborted transactions.
    pub read_committed: bool,
}

/// What a broker has of a partition, from some offset on.
#[derive(Debug)]
pub struct Fetched {
    /// The first offset of its replica.
    pub start: i64,
    /// Its high watermark, up to which it serves.
    pub end: i64,
    /// Where the first open transaction begins, or else `end`.
    pub last_stable: i64,
    /// Producer and first offset of the aborted transactions in `batches`.
    pub aborted: Vec<(i64, i64)>,
    /// Record batches. The first is whole, the last may be cut off.
    pub batches: Bytes,
}

impl Broker {
    /// Fetches without waiting for new records. Followers answer too (KIP-392).
    pub fn fetch(&mut self, name: &PartitionName, fetch: Fetch) -> Result<Fetched, ClientError> {
        let (code, fetched) = self.fetch_with_code(name, fetch)?;
        self.check("Fetch", code, "").map(|()| fetched)
    }

    /// The same, with the partition's error code.
    pub(crate) fn fetch_with_code(
        &mut self,
        name: &PartitionName,
        fetch: Fetch,
    ) -> Result<(i16, Fetched), ClientError> {
        let asked = FetchPartition::default()
            .with_partition(name.number)
            .with_fetch_offset(fetch.offset)
            .with_partition_max_bytes(fetch.bytes);
        let asked = FetchTopic::default()
            .with_topic(topic_name(&name.topic))
            .with_partitions(vec![asked]);
        // No bytes are awaited, so this time is only for segments in tiered storage.
        let request = FetchRequest::default()
            .with_max_wait_ms(10_000)
            .with_isolation_level(fetch.read_committed.into());
        let version = common::<FetchRequest>(&self.apis)?;
        let body = self.connection.call(version, &request.with_topics(vec![asked]))?;
        let r = &mut Reader::new(&body, ApiKey::Fetch.response_header_version(version) > 0);
        let _throttling = r.i32()?;
        let (code, _session) = since(version >= 7, r, |r| Ok((r.i16()?, r.i32()?)))?;
        let mut fetched = partitions(r, |r| {
            let (code, end, last_stable, start) = (r.i16()?, r.i64()?, r.i64()?, r.i64()?);
            let aborted = r.list(|r| Ok((r.i64()?, r.i64()?)))?;
            let _preferred = since(version >= 11, r, |r| r.i32())?;
            let batches = body.slice_ref(r.bytes()?);
            Ok((
                code,
                Fetched {
                    start,
                    end,
                    last_stable,
                    aborted,
                    batches,
                },
            ))
        })?;
        self.check("Fetch", code, "")?;
        fetched
            .remove(name)
            .ok_or_else(|| ClientError::NotYet("a quota holds the answer back".to_owned()))
    }
}
