//! Writes records, each of them once and in its order.
//!
//! A partition belongs to one thread, which sends its batches one after the other. Each has the producer's id and a sequence number, so
//! a broker recognises one that is sent again after a failure.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kbo_core::ports::node::{NodeError, NodeErrorKind};
use kbo_core::ports::topics::PartitionName;
use kbo_core::topics::Codec;

use super::{PATIENCE, Remote};
use crate::client::admin::Broker;
use crate::client::{ClientError, patiently};
use crate::files::encoding::{BatchBuilder, Origin};
use crate::files::records::Record;

/// Batches that are under way at once.
const THREADS: usize = 6;
/// How long a batch waits for more records if its thread has nothing else to do.
const LINGER: Duration = Duration::from_millis(5);

/// Writes to one topic. It queues whatever it is given, so its caller has to limit what is under way. Dropping it discards the queue.
pub struct Producer {
    /// Bytes of a batch before compression, unless a single record is larger.
    most: usize,
    lanes: Vec<Lane>,
    /// The lane of each partition: that which had the least to do at its first record.
    assigned: BTreeMap<i32, usize>,
    deliveries: Receiver<Delivery>,
    has_ended: Arc<AtomicBool>,
}

/// What became of a batch.
#[derive(Debug)]
pub struct Delivery {
    pub partition: i32,
    pub records: usize,
    /// Its first offset, once all replicas in sync have it. After an error it may have been written or not, and nothing more is sent.
    pub offset: Result<i64, NodeError>,
}

/// The way to a thread.
struct Lane {
    queue: Sender<(i32, BatchBuilder)>,
    under_way: usize,
    /// How many partitions it has got.
    partitions: usize,
    /// The batches that still take records, by partition.
    open: BTreeMap<i32, (Instant, BatchBuilder)>,
}

/// A thread.
#[derive(Clone)]
struct Writer {
    remote: Remote,
    topic: String,
    codec: Codec,
    producer: (i64, i16),
    leaders: BTreeMap<i32, String>,
    sequences: BTreeMap<i32, i32>,
    has_ended: Arc<AtomicBool>,
}

impl Remote {
    /// Starts a producer. A batch has at most `batch` bytes before compression, unless a single record is larger.
    ///
    /// # Errors
    /// Fails if Kafka gives it no id.
    pub fn producer(&self, topic: &str, codec: Codec, batch: usize) -> Result<Producer, NodeError> {
        let register = |broker: &mut Broker| Ok((broker.new_producer()?, broker.takes_zstd()));
        let (producer, takes_zstd) = self.retried("start a producer", || self.client.ask_any(register))?;
        let writer = Writer {
            remote: self.clone(),
            topic: topic.to_owned(),
            codec: if codec == Codec::Zstd && !takes_zstd {
                Codec::Gzip
            } else {
                codec
            },
            producer,
            leaders: BTreeMap::new(),
            sequences: BTreeMap::new(),
            has_ended: Arc::default(),
        };
        let (report, deliveries) = channel();
        let lanes = (0..THREADS).map(|_| {
            let ((queue, batches), writer, report) = (channel(), writer.clone(), report.clone());
            std::thread::Builder::new()
                .name("kbo-producer".to_owned())
                .spawn(move || writer.run(&batches, &report))?;
            Ok(Lane {
                queue,
                under_way: 0,
                partitions: 0,
                open: BTreeMap::new(),
            })
        });
        Ok(Producer {
            most: batch,
            lanes: lanes
                .collect::<io::Result<_>>()
                .map_err(|error| NodeError::new(NodeErrorKind::Io, format!("cannot start a thread: {error}")))?,
            assigned: BTreeMap::new(),
            deliveries,
            has_ended: writer.has_ended,
        })
    }
}

impl Producer {
    /// Queues a record. The last ones are sent by later calls of [`Self::deliveries`].
    ///
    /// # Errors
    /// Fails if the name of a header is not UTF-8.
    pub fn send(&mut self, partition: i32, record: &Record<'_>) -> Result<(), NodeError> {
        if record.headers.iter().any(|(name, _)| str::from_utf8(name).is_err()) {
            return Err(NodeError::new(
                NodeErrorKind::State,
                "the name of a header is not UTF-8, which Kafka requires",
            ));
        }
        let at = *self.assigned.entry(partition).or_insert_with(|| {
            let load = |lane: &Lane| (lane.under_way, lane.open.len(), lane.partitions);
            let idlest = (0..THREADS).min_by_key(|at| load(&self.lanes[*at])).unwrap_or(0);
            self.lanes[idlest].partitions += 1;
            idlest
        });
        let lane = &mut self.lanes[at];
        let (since, batch) = lane
            .open
            .entry(partition)
            .or_insert_with(|| (Instant::now(), BatchBuilder::default()));
        if !batch.add(record, self.most) {
            let full = std::mem::take(batch);
            *since = Instant::now();
            batch.add(record, self.most);
            lane.pass(partition, full);
        }
        Ok(())
    }

    /// Sends what is due, and returns what has become of batches since the last call. Does not wait.
    pub fn deliveries(&mut self) -> Vec<Delivery> {
        let deliveries = Vec::from_iter(self.deliveries.try_iter());
        for delivery in &deliveries {
            self.lanes[self.assigned[&delivery.partition]].under_way -= 1;
        }
        let now = Instant::now();
        for lane in self.lanes.iter_mut().filter(|lane| lane.under_way == 0) {
            for (partition, (_, batch)) in
                Vec::from_iter(lane.open.extract_if(.., |_, (since, _)| now - *since >= LINGER))
            {
                lane.pass(partition, batch);
            }
        }
        deliveries
    }
}

impl Drop for Producer {
    fn drop(&mut self) {
        self.has_ended.store(true, Ordering::Relaxed);
    }
}

impl Lane {
    fn pass(&mut self, partition: i32, batch: BatchBuilder) {
        self.under_way += 1;
        // The thread ends only after a failure, which is reported.
        let _ = self.queue.send((partition, batch));
    }
}

impl Writer {
    fn run(mut self, batches: &Receiver<(i32, BatchBuilder)>, report: &Sender<Delivery>) {
        for (partition, batch) in batches {
            if self.has_ended.load(Ordering::Relaxed) {
                return;
            }
            let (records, offset) = (batch.records(), self.write(partition, batch));
            let has_failed = offset.is_err();
            // The first report of a failure is that of its cause.
            let _ = report.send(Delivery {
                partition,
                records,
                offset,
            });
            self.has_ended.fetch_or(has_failed, Ordering::Relaxed);
        }
    }

    fn write(&mut self, partition: i32, batch: BatchBuilder) -> Result<i64, NodeError> {
        let next = self.sequences.entry(partition).or_default();
        let (id, epoch) = self.producer;
        let origin = Origin {
            id,
            epoch,
            sequence: *next,
        };
        *next = next.wrapping_add(i32::try_from(batch.records()).unwrap_or(i32::MAX)) & i32::MAX;
        let batch = batch.finish(0, self.codec, origin);
        let batch = Bytes::from(
            batch
                .map_err(|error| NodeError::new(NodeErrorKind::Io, format!("cannot compress the records: {error}")))?,
        );
        let (name, has_ended) = (PartitionName::new(&self.topic, partition), Arc::clone(&self.has_ended));
        let attempt = || self.attempt(&name, batch.clone()).inspect_err(|_| self.leaders.clear());
        patiently(PATIENCE, || !has_ended.load(Ordering::Relaxed), attempt).map_err(|error| match error {
            ClientError::Failed(error) => error,
            error => NodeError::from(error).hint(
                "check that the brokers run, and that as many replicas are in sync as min.insync.replicas requires",
            ),
        })
    }

    fn attempt(&mut self, name: &PartitionName, batch: Bytes) -> Result<i64, ClientError> {
        if self.leaders.is_empty() {
            self.leaders = self.remote.known(&self.topic)?.leaders;
        }
        self.remote
            .client
            .ask_at(self.leaders.get(&name.number).as_slice(), |broker| {
                let (code, message, offset) = broker.produce(name, batch)?;
                let hint = match ResponseError::try_from_code(code) {
                    Some(ResponseError::MessageTooLarge | ResponseError::RecordListTooLarge) => {
                        "raise max.message.bytes of the topic"
                    }
                    Some(ResponseError::InvalidTimestamp) => {
                        "raise message.timestamp.before.max.ms or message.timestamp.after.max.ms of the topic"
                    }
                    // Before Kafka 2.4 it was the second.
                    Some(ResponseError::InvalidRecord | ResponseError::CorruptMessage) => {
                        "a compacted topic does not accept records without a key: check its cleanup.policy"
                    }
                    Some(ResponseError::TopicAuthorizationFailed) => "give the principal WRITE on the topic",
                    _ => return broker.check("Produce", code, &message).map(|()| offset),
                };
                let why = broker
                    .check("Produce", code, &message)
                    .err()
                    .map(|error| error.to_string());
                Err(NodeError::new(NodeErrorKind::State, why.unwrap_or_default())
                    .hint(hint)
                    .into())
            })
    }
}
