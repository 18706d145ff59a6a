//! The producers and transactions of a partition, derived from its batches as `ProducerStateManager` does.

use std::collections::BTreeMap;

use kbo_kafka::files::encoding::{Origin, marker};
use kbo_kafka::files::indexer::is_committed;
use kbo_kafka::files::segment::{CONTROL, HEADER, Header, TRANSACTIONAL, array};

/// Bytes before the first producer in a snapshot, and bytes of each.
const SNAPSHOT_HEAD: usize = 10;
const SNAPSHOT_ENTRY: usize = 46;
/// What Kafka writes for a number that it does not know.
const NONE: i32 = -1;

/// The state after some batches.
#[derive(Default)]
pub(super) struct Producers {
    all: BTreeMap<i64, Producer>,
    /// The first offset of each producer's open transaction.
    open: BTreeMap<i64, i64>,
}

#[derive(Default)]
struct Producer {
    epoch: i16,
    time: i64,
    /// Of its last batch in this epoch: the last sequence number, the last offset, and the distance from the first.
    last: Option<(i32, i64, i32)>,
    is_transactional: bool,
}

impl Producers {
    /// Notes a v2 batch; `record` is the content of a control batch. If that aborts a transaction, returns the entry for
    /// the segment's `.txnindex`.
    pub(super) fn add(&mut self, bytes: &[u8; HEADER], record: &[u8]) -> Option<Vec<u8>> {
        let header = Header::parse(bytes);
        if header.producer < 0 {
            return None;
        }
        let (epoch, sequence) = (header.producer_epoch, i32::from_be_bytes(array(bytes, 53)));
        let producer = self.all.entry(header.producer).or_default();
        let last = producer.last.filter(|_| producer.epoch == epoch);
        *producer = Producer {
            epoch,
            time: header.max_timestamp,
            last,
            is_transactional: header.attributes & TRANSACTIONAL != 0,
        };
        if header.attributes & CONTROL == 0 {
            // Sequence numbers wrap around to 0.
            let sequence = sequence.wrapping_add(header.last_offset_delta) & i32::MAX;
            producer.last = Some((sequence, header.last_offset, header.last_offset_delta));
            if header.attributes & TRANSACTIONAL != 0 {
                self.open.entry(header.producer).or_insert(header.base_offset);
            }
            return None;
        }
        let is_committed = is_committed(record).ok()??;
        let first = self.open.remove(&header.producer)?;
        let stable = self
            .open
            .values()
            .copied()
            .min()
            .unwrap_or(header.last_offset.saturating_add(1));
        let fields = [header.producer, first, header.last_offset, stable].map(i64::to_be_bytes);
        (!is_committed).then(|| [&0_i16.to_be_bytes(), fields.as_flattened()].concat())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub(super) fn has_open(&self) -> bool {
        !self.open.is_empty()
    }

    /// The markers that end the open transactions, from `offset` on; those of `commits` commit. Like those of `kafka-transactions.sh abort` they
    /// have the producer's own epoch. They depend on the log alone, so all replicas get the same bytes.
    pub(super) fn markers(&self, offset: i64, leader_epoch: i32, commits: &[i64]) -> Vec<u8> {
        let mut markers = vec![];
        let open = self.all.iter().filter(|(id, _)| self.open.contains_key(id));
        for (number, (&id, producer)) in (0..).zip(open) {
            let (offset, origin) = (
                offset.saturating_add(number),
                Origin {
                    id,
                    epoch: producer.epoch,
                    sequence: NONE,
                },
            );
            markers.extend(marker(
                offset,
                leader_epoch,
                origin,
                producer.time,
                commits.contains(&id),
            ));
        }
        markers
    }

    /// Gives the transactional producers the epoch that [`rewind_marker`] gives their last markers.
    pub(super) fn rewind(&mut self) {
        for producer in self
            .all
            .values_mut()
            .filter(|one| one.is_transactional && one.epoch != 0)
        {
            (producer.epoch, producer.last) = (0, None);
        }
    }

    /// The content of a `.snapshot` file.
    pub(super) fn snapshot(&self) -> Vec<u8> {
        let mut rest = i32::try_from(self.all.len()).unwrap_or(i32::MAX).to_be_bytes().to_vec();
        for (id, producer) in &self.all {
            let (sequence, offset, distance) = producer.last.unwrap_or((NONE, NONE.into(), 0));
            rest.extend(id.to_be_bytes());
            rest.extend(producer.epoch.to_be_bytes());
            rest.extend(sequence.to_be_bytes());
            rest.extend(offset.to_be_bytes());
            rest.extend(distance.to_be_bytes());
            rest.extend(producer.time.to_be_bytes());
            // The coordinator's epoch.
            rest.extend(NONE.to_be_bytes());
            rest.extend(self.open.get(id).copied().unwrap_or(NONE.into()).to_be_bytes());
        }
        [&1_i16.to_be_bytes()[..], &crc32c::crc32c(&rest).to_be_bytes(), &rest].concat()
    }
}

/// Sets the epochs of producer and coordinator in a marker to 0, unless it is damaged.
///
/// A partition refuses, or takes for repetitions, what has a lower epoch than it knows. After the restore of an older backup the
/// coordinator issues such epochs again. Kafka goes by a producer's last batch whenever it reads the log, so one marker is enough.
pub(super) fn rewind_marker(marker: &mut [u8]) {
    const CRC: usize = 17;
    const SUMMED: usize = CRC + 4;
    const EPOCH: usize = 51;
    /// The end of its record: the value's length, version and coordinator epoch, and the number of headers.
    const END: [u8; 8] = [12, 0, 0, 0, 0, 0, 0, 0];
    let Some(end) = marker.len().checked_sub(END.len()).filter(|end| *end > HEADER) else {
        return;
    };
    if marker[CRC..SUMMED] == crc32c::crc32c(&marker[SUMMED..]).to_be_bytes() && marker[end..end + 3] == END[..3] {
        marker[EPOCH..EPOCH + 2].fill(0);
        marker[end..].copy_from_slice(&END);
        let sum = crc32c::crc32c(&marker[SUMMED..]);
        marker[CRC..SUMMED].copy_from_slice(&sum.to_be_bytes());
    }
}

/// Whether a `.snapshot` file has an open transaction. Retention may have deleted all of its records.
pub(super) fn is_open_in(snapshot: &[u8]) -> bool {
    has_entry_without(snapshot, &[0xff; 8])
}

/// The same for any transaction, open or ended.
pub(super) fn has_transactions(snapshot: &[u8]) -> bool {
    has_entry_without(snapshot, &[0xff; 12])
}

/// An entry ends with the coordinator's epoch and the first offset of the open transaction, each [`NONE`] if there is none.
fn has_entry_without(snapshot: &[u8], end: &[u8]) -> bool {
    let mut entries = snapshot.get(SNAPSHOT_HEAD..).unwrap_or_default().chunks(SNAPSHOT_ENTRY);
    entries.any(|entry| !entry.ends_with(end))
}
