//! Writes record batches.

use bytes::Bytes;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{CreateTopicsRequest, InitProducerIdRequest, ProduceRequest};
use kbo_core::ports::topics::PartitionName;

use super::{Broker, owned, partitions, since, topic_name};
use crate::client::connection::{ClientError, common};
use crate::client::wire::{Malformed, Reader};

/// How long the leader may wait for its followers, in milliseconds: less than the connection has.
const TIMEOUT: i32 = 25_000;
const ALL_IN_SYNC: i16 = -1;

pub(super) fn init_request() -> InitProducerIdRequest {
    InitProducerIdRequest::default()
        .with_transactional_id(None)
        .with_transaction_timeout_ms(i32::MAX)
}

impl Broker {
    /// The id and the epoch of a new idempotent producer.
    pub(crate) fn new_producer(&mut self) -> Result<(i64, i16), ClientError> {
        let (code, id, epoch) = self.call(&init_request(), |r, _| Ok((r.i16()?, r.i64()?, r.i16()?)))?;
        self.check("InitProducerId", code, "").map(|()| (id, epoch))
    }

    pub(crate) fn takes_zstd(&self) -> bool {
        self.apis.common::<ProduceRequest>() >= Some(7)
    }

    pub(crate) fn has_default_replication(&self) -> bool {
        self.apis.common::<CreateTopicsRequest>() >= Some(4)
    }

    /// Returns the error code, its message, and the first offset of the batch.
    pub(crate) fn produce(&mut self, name: &PartitionName, batch: Bytes) -> Result<(i16, String, i64), ClientError> {
        let partition = PartitionProduceData::default()
            .with_index(name.number)
            .with_records(Some(batch));
        let topic = TopicProduceData::default()
            .with_name(topic_name(&name.topic))
            .with_partition_data(vec![partition]);
        let request = ProduceRequest::default()
            .with_acks(ALL_IN_SYNC)
            .with_timeout_ms(TIMEOUT)
            .with_topic_data(vec![topic]);
        let version = common::<ProduceRequest>(&self.apis)?;
        // Unlike the others, this answer ends with the time of its throttling.
        let body = self.connection.call(version, &request)?;
        let mut answers = partitions(&mut Reader::new(&body, false), |r| {
            let (code, offset, _time, _start) = (r.i16()?, r.i64()?, r.i64()?, since(version >= 5, r, Reader::i64)?);
            let of_records = since(version >= 8, r, |r| r.list(|r| r.i32().and_then(|_| owned(r))))?;
            let message = since(version >= 8, r, owned)?;
            Ok((code, of_records.into_iter().next().unwrap_or(message), offset))
        })?;
        Ok(answers.remove(name).ok_or(Malformed("it lacks the partition"))?)
    }
}
