//! Writes records, and notes where Kafka has put them.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use kbo_core::run::report::Outcome;
use kbo_kafka::files::records::{Record, records_of};
use kbo_kafka::remote::{Delivery, Producer, Remote};
use parking_lot::{Mutex, MutexGuard};

use super::map::{Map, Place};
use super::tail::{Fetched, Tail, fingerprint};
use super::{Target, of_kafka};
use crate::Error;

/// Bytes of records that are under way at most, in all and to one partition. A partition needs room for two batches: one
/// fills while Kafka takes the other.
const UNDER_WAY: (usize, usize) = (32 << 20, 2 << 20);
/// Bytes that are queued between two looks at what became of them.
const UNWATCHED: usize = 256 << 10;
/// Time between two looks at what became of records, while there is no room for more.
const POLL: Duration = Duration::from_millis(1);
/// The memory of a record that is under way, and of each of its headers, besides their content.
const OVERHEAD: (usize, usize) = (64, 10);
/// Bytes that all partitions together read back at a time.
const FETCHED: usize = 4 << 20;
/// How far the map may be behind.
const SAVING: Duration = Duration::from_millis(250);
/// How long an interrupted replay waits for the records under way.
const GRACE: Duration = Duration::from_secs(5);

/// The partition of a key as Java's producer chooses it: `toPositive(murmur2(key)) % partitions`.
pub(crate) fn partition_of(key: &[u8], partitions: i32) -> i32 {
    const M: u32 = 0x5bd1_e995;
    let (words, rest) = key.as_chunks::<4>();
    let mut hash = 0x9747_b28c ^ key.len() as u32;
    for word in words {
        let word = u32::from_le_bytes(*word).wrapping_mul(M);
        hash = hash.wrapping_mul(M) ^ (word ^ word >> 24).wrapping_mul(M);
    }
    if !rest.is_empty() {
        hash = (hash ^ rest.iter().rev().fold(0, |word, byte| word << 8 | u32::from(*byte))).wrapping_mul(M);
    }
    hash = (hash ^ hash >> 13).wrapping_mul(M);
    ((hash ^ hash >> 15).cast_signed() & i32::MAX) % partitions
}

/// A partition of the target.
struct Lane {
    /// Records still to pass that the map has already.
    noted: u64,
    tail: Tail,
    /// Records under way, with their memory.
    unconfirmed: VecDeque<(Place, usize)>,
    /// The sum of that memory.
    under_way: usize,
    /// Records of this run that Kafka has confirmed.
    confirmed: usize,
}

pub(super) struct Sending<'a> {
    target: &'a Target,
    topic: &'a str,
    producer: Producer,
    map: &'a mut Map,
    lanes: Vec<Lane>,
    /// Bytes under way, and bytes sent since the last look at what became of them.
    under_way: usize,
    unwatched: usize,
    saved: Instant,
    /// Whether Kafka's reports can no longer be followed.
    has_failed: bool,
    /// The first error, which ends all readers.
    failure: Option<Error>,
}

/// Sending, for several readers at once. Each partition of the target must have only one of them.
pub(super) struct Shared<'a>(Mutex<Sending<'a>>);

impl<'a> Shared<'a> {
    pub(super) fn new(sending: Sending<'a>) -> Self {
        Self(Mutex::new(sending))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Sending<'a>> {
        self.0.lock()
    }

    /// Writes a record of partition `from` to partition `to`, unless it is there already. Waits while too much is under way. Returns whether
    /// the replay goes on.
    pub(super) fn take(&self, from: i32, to: i32, record: &Record<'_>) -> bool {
        let mut sending = self.lock();
        let mut goes_on = sending.attempt(|sending| sending.take(from, to, record));
        if goes_on && (sending.unwatched >= UNWATCHED || !sending.has_room(to)) {
            sending.unwatched = 0;
            goes_on = sending.attempt(Sending::watch);
        }
        while goes_on && !sending.has_room(to) {
            drop(sending);
            std::thread::sleep(POLL);
            sending = self.lock();
            goes_on = sending.attempt(Sending::watch);
        }
        goes_on
    }
}

impl<'a> Sending<'a> {
    pub(super) fn new(
        target: &'a Target,
        topic: &'a str,
        producer: Producer,
        map: &'a mut Map,
        tails: Vec<Tail>,
    ) -> Self {
        let lanes = map.partitions.values().zip(tails).map(|(filled, tail)| Lane {
            noted: filled.records,
            tail,
            unconfirmed: VecDeque::new(),
            under_way: 0,
            confirmed: 0,
        });
        Self {
            lanes: lanes.collect(),
            target,
            topic,
            producer,
            map,
            under_way: 0,
            unwatched: 0,
            saved: Instant::now(),
            has_failed: false,
            failure: None,
        }
    }

    /// Does something unless the replay has failed. Returns whether it goes on.
    pub(super) fn attempt(&mut self, work: impl FnOnce(&mut Self) -> Result<(), Error>) -> bool {
        if self.failure.is_none() {
            self.failure = work(self).err();
        }
        self.failure.is_none()
    }

    fn has_room(&self, to: i32) -> bool {
        let lane = self.lanes.get(to as usize);
        self.under_way <= UNDER_WAY.0 && lane.is_none_or(|lane| lane.under_way <= UNDER_WAY.1)
    }

    fn take(&mut self, from: i32, to: i32, record: &Record<'_>) -> Result<(), Error> {
        let (old, topic, at) = ((from, record.offset), self.topic, to as usize);
        let bytes = (FETCHED / self.lanes.len().max(1)) as i32;
        let Some(lane) = self.lanes.get_mut(at) else {
            return Err(Error::new(
                Outcome::Failed,
                format!("topic {topic} has no partition {to}"),
            ));
        };
        if lane.noted > 0 {
            lane.noted -= 1;
            return match lane.noted > 0 || self.map.partitions[&to].last == Some(old) {
                true => Ok(()),
                false => Err(self.map.mismatch()),
            };
        }
        let found = lane.tail.find(old, record, |offset| {
            fetch(&self.target.remote, topic, (to, offset), bytes)
        });
        if let Some(found) = found.map_err(|error| error.of(format!("{topic}-{to}")))? {
            return found
                .into_iter()
                .try_for_each(|(old, offset)| self.map.add(old, (to, offset)));
        }
        if let Err(error) = self.producer.send(to, record) {
            // What came before it is written, so that the replay ends exactly here.
            self.drain()?;
            return Err(unwritten(old, topic, to, of_kafka(error)));
        }
        let size = memory(record);
        lane.unconfirmed.push_back((old, size));
        lane.under_way += size;
        self.under_way += size;
        self.unwatched += size;
        Ok(())
    }

    /// Waits for the records under way, and saves the map.
    pub(super) fn finish(&mut self) -> Result<(), Error> {
        let ended = self.failure.take().map_or_else(|| self.drain(), Err);
        let begun = Instant::now();
        while self.under_way > 0 && !self.has_failed && begun.elapsed() < GRACE && self.collect().is_ok() {
            std::thread::sleep(POLL);
        }
        ended.and(self.map.save())?;
        for (partition, lane) in self.lanes.iter().enumerate() {
            lane.tail
                .is_certain()
                .map_err(|error| error.of(format!("{}-{partition}", self.topic)))?;
            if lane.noted > 0 {
                return Err(self.map.mismatch());
            }
        }
        Ok(())
    }

    /// How many records of this run Kafka has confirmed, and how many it has not.
    pub(super) fn counts(&self) -> (u64, u64) {
        let sum = |of: fn(&Lane) -> usize| self.lanes.iter().map(of).sum::<usize>() as u64;
        (sum(|lane| lane.confirmed), sum(|lane| lane.unconfirmed.len()))
    }

    /// Waits until nothing is under way.
    fn drain(&mut self) -> Result<(), Error> {
        self.watch()?;
        while self.under_way > 0 {
            std::thread::sleep(POLL);
            self.watch()?;
        }
        Ok(())
    }

    fn watch(&mut self) -> Result<(), Error> {
        match self.target.cancel.is_asked() {
            true => Err(Error::new(Outcome::Interrupted, "interrupted")),
            false => self.collect(),
        }
    }

    fn note(
        &mut self,
        Delivery {
            partition,
            records,
            offset,
        }: Delivery,
    ) -> Result<(), Error> {
        let lane = &mut self.lanes[partition as usize];
        let first = offset.map_err(of_kafka).and_then(|first| match first {
            0.. => Ok(first),
            _ => Err(Error::new(Outcome::Failed, "Kafka did not report its offset")),
        });
        let first = first.map_err(|error| unwritten(lane.unconfirmed[0].0, self.topic, partition, error))?;
        for (offset, (old, size)) in (first..).zip(lane.unconfirmed.drain(..records)) {
            self.map.add(old, (partition, offset))?;
            lane.confirmed += 1;
            lane.under_way -= size;
            self.under_way -= size;
        }
        if lane.unconfirmed.is_empty() {
            lane.unconfirmed.shrink_to_fit();
        }
        Ok(())
    }

    /// Moves the records that Kafka has confirmed into the map.
    fn collect(&mut self) -> Result<(), Error> {
        for delivery in self.producer.deliveries() {
            self.note(delivery).inspect_err(|_| self.has_failed = true)?;
        }
        if self.saved.elapsed() >= SAVING {
            self.saved = Instant::now();
            self.map.save()?;
        }
        Ok(())
    }
}

fn unwritten((from, offset): Place, topic: &str, to: i32, error: Error) -> Error {
    error.of(format!(
        "cannot write partition {from} from offset {offset} on to {topic}-{to}"
    ))
}

fn memory(record: &Record<'_>) -> usize {
    let length = |bytes: Option<&[u8]>| bytes.map_or(0, <[u8]>::len);
    let headers = record
        .headers
        .iter()
        .map(|(name, value)| OVERHEAD.1 + name.len() + length(*value));
    OVERHEAD.0 + length(record.key) + length(record.value) + headers.sum::<usize>()
}

pub(super) fn fetch(remote: &Remote, topic: &str, (partition, offset): Place, bytes: i32) -> Result<Fetched, Error> {
    let (batches, next) = remote.fetch(topic, partition, offset, bytes).map_err(of_kafka)?;
    let mut records = VecDeque::new();
    records_of(&batches, &mut |record| {
        records.push_back((record.offset, fingerprint(record)))
    })
    .map_err(|error| Error::new(Outcome::Failed, error.to_string()))?;
    Ok((records, next))
}
