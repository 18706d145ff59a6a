//! Checks a segment's indexes against its log. An `.index` has entries of relative offset (i32) and position (i32), a
//! `.timeindex` of timestamp (i64) and relative offset (i32).

use kbo_kafka::files::segment::RecordBatch;

/// Bytes of an `.index` that are kept until its log has been read. Kafka's limit is 10 MiB; of a larger one only the
/// beginning is checked.
const LONGEST_INDEX: usize = 16 << 20;

/// Maximum number of marks in a log for its `.timeindex`. When there are more, every other one is dropped.
const MOST_MARKS: usize = 4096;

/// An `.index`. In an archive it precedes its log.
#[derive(Debug, Default)]
pub(super) struct OffsetIndex {
    entries: Vec<u8>,
    /// The next entry to check, as a position in the file.
    next: usize,
    mismatch: Option<String>,
}

impl OffsetIndex {
    pub(super) fn content(&mut self, bytes: &[u8]) {
        let room = LONGEST_INDEX - self.entries.len();
        self.entries.extend_from_slice(&bytes[..bytes.len().min(room)]);
    }

    /// The next entry. Zeros are space that a running Kafka has preallocated: it writes no entry for a segment's first
    /// batch.
    fn entry(&self) -> Option<(i64, u64)> {
        let [o0, o1, o2, o3, p0, p1, p2, p3] = *self.entries.get(self.next..)?.first_chunk()?;
        let (offset, position) = (
            i64::from(i32::from_be_bytes([o0, o1, o2, o3])),
            u64::from(u32::from_be_bytes([p0, p1, p2, p3])),
        );
        (offset != 0 || position != 0).then_some((offset, position))
    }

    /// Checks the entries that should point to this batch. The segment begins at offset `base`.
    pub(super) fn passes(&mut self, base: i64, batch: &RecordBatch<'_>) {
        while let Some((relative, position)) = self.entry().filter(|(_, position)| *position <= batch.at) {
            let offset = base.saturating_add(relative);
            if position < batch.at {
                self.note(format!(
                    "the entry for offset {offset} points to byte {position}, where no record batch begins"
                ));
            } else if offset < batch.first {
                // It may exceed the batch's last offset: up to 3.9, one entry covers all batches appended together.
                self.note(format!(
                    "the entry for offset {offset} points to the batch that begins at offset {}",
                    batch.first
                ));
            }
            self.next += 8;
        }
    }

    /// Returns the first mismatch with the log, which has been read to its end. `last` is its last offset.
    pub(super) fn finish(mut self, base: i64, last: Option<i64>) -> Option<String> {
        if let Some((relative, position)) = self.entry() {
            let offset = base.saturating_add(relative);
            self.note(format!(
                "the entry for offset {offset} points to byte {position}, after the last record batch"
            ));
        }
        let indexed = self
            .next
            .checked_sub(8)
            .and_then(|at| self.entries[at..].first_chunk::<4>());
        let indexed = indexed.map(|relative| base.saturating_add(i64::from(i32::from_be_bytes(*relative))));
        if let Some(indexed) = indexed.filter(|indexed| last.is_some_and(|last| *indexed > last)) {
            self.note(format!(
                "the last entry is for offset {indexed}, which is beyond the end of the segment"
            ));
        }
        self.mismatch
    }

    fn note(&mut self, what: String) {
        self.mismatch.get_or_insert(what);
    }
}

/// The latest timestamp at some offsets of a segment, to check its `.timeindex`.
#[derive(Debug)]
pub(super) struct Times {
    /// Last offset of a batch, and the latest timestamp up to it.
    marks: Vec<(i64, i64)>,
    /// A mark is set every `stride` batches.
    stride: usize,
    since: usize,
    latest: i64,
    last: i64,
    /// Whether all batches have a timestamp. Messages older than the record batch format have none.
    is_known: bool,
}

impl Default for Times {
    fn default() -> Self {
        Self {
            marks: vec![],
            stride: 1,
            since: 0,
            latest: i64::MIN,
            last: -1,
            is_known: true,
        }
    }
}

impl Times {
    pub(super) fn passes(&mut self, batch: &RecordBatch<'_>) {
        self.last = batch.last;
        match batch.max_timestamp {
            Some(time) => self.latest = self.latest.max(time),
            None => self.is_known = false,
        }
        self.since += 1;
        if self.since < self.stride {
            return;
        }
        self.since = 0;
        self.marks.push((batch.last, self.latest));
        if self.marks.len() > MOST_MARKS {
            let mut is_kept = false;
            self.marks.retain(|_| {
                is_kept = !is_kept;
                is_kept
            });
            self.stride *= 2;
        }
    }

    /// Returns why an entry with this time cannot exist for this offset. Its time must be the latest up to there.
    fn mismatch(&self, time: i64, offset: i64) -> Option<String> {
        if offset > self.last {
            return Some(format!(
                "an entry is for offset {offset}, which is beyond the end of the segment"
            ));
        }
        let at = self.marks.partition_point(|(last, _)| *last < offset);
        let earliest = at.checked_sub(1).map_or(i64::MIN, |before| self.marks[before].1);
        let latest = self.marks.get(at).map_or(self.latest, |(_, latest)| *latest);
        let fits = !self.is_known || (earliest..=latest).contains(&time);
        (!fits).then(|| {
            format!("the entry for offset {offset} has time {time}, which differs from the record batches there")
        })
    }
}

/// A `.timeindex`. In an archive it follows its log.
#[derive(Debug, Default)]
pub(super) struct TimeIndex {
    entry: [u8; 12],
    filled: usize,
    before: Option<(i64, i64)>,
    mismatch: Option<String>,
}

impl TimeIndex {
    pub(super) fn content(&mut self, mut bytes: &[u8], base: i64, times: &Times) {
        while !bytes.is_empty() {
            let (now, rest) = bytes.split_at(bytes.len().min(self.entry.len() - self.filled));
            self.entry[self.filled..self.filled + now.len()].copy_from_slice(now);
            self.filled += now.len();
            bytes = rest;
            if self.filled == self.entry.len() {
                self.filled = 0;
                self.whole(base, times);
            }
        }
    }

    fn whole(&mut self, base: i64, times: &Times) {
        let [t0, t1, t2, t3, t4, t5, t6, t7, o0, o1, o2, o3] = self.entry;
        let time = i64::from_be_bytes([t0, t1, t2, t3, t4, t5, t6, t7]);
        let offset = base.saturating_add(i64::from(i32::from_be_bytes([o0, o1, o2, o3])));
        // Space that a running Kafka has preallocated.
        if self.mismatch.is_some() || self.entry == [0; 12] {
            return;
        }
        self.mismatch = match self.before {
            Some((earlier, before)) if time <= earlier || offset < before => {
                Some(format!("the entry for offset {offset} and time {time} is out of order"))
            }
            _ => times.mismatch(time, offset),
        };
        self.before = Some((time, offset));
    }

    pub(super) fn finish(self) -> Option<String> {
        let cut = || (self.filled > 0).then(|| "the file ends inside an entry".to_owned());
        self.mismatch.or_else(cut)
    }
}
