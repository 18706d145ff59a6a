//! Compares the replicas of a partition on different brokers. Below the high watermark they are identical, batch by
//! batch.
//!
//! A replica is reduced to a running sum over its batches, recorded at some offsets. The range between two offsets can be
//! compared if both replicas have recorded both. Which offsets are recorded depends on the offsets alone: all of the most
//! recent ones, and only ever rounder numbers further back. So memory grows with the logarithm of a replica's length, and
//! two replicas share recorded offsets even if one ends later.

use std::hash::{DefaultHasher, Hasher};

use kbo_kafka::files::segment::RecordBatch;

/// An offset at distance `d` from the end is kept if it is a multiple of `d / FINENESS`.
const FINENESS: i64 = 16;

/// A replica in an archive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Replica {
    /// Index of its log dir.
    pub(super) dir: usize,
    /// Offsets, each with the sum of all batches that begin before it.
    marks: Vec<(i64, u64)>,
    sum: u64,
    /// First offset of the last batch.
    first: Option<i64>,
    /// Number of marks at which they are thinned out.
    room: usize,
    /// Base offset of the last segment, which compaction does not touch.
    active: i64,
    /// The range of offsets that may be compared: from here, up to `to`.
    from: i64,
    to: i64,
}

impl Replica {
    pub(super) fn new(dir: usize) -> Self {
        Self {
            dir,
            marks: vec![],
            sum: 0,
            first: None,
            room: 256,
            active: 0,
            from: 0,
            to: i64::MAX,
        }
    }

    pub(super) fn segment(&mut self, base: i64) {
        self.active = base;
    }

    pub(super) fn passes(&mut self, batch: &RecordBatch<'_>) {
        // Each broker compacts independently. Compaction leaves gaps within and between batches.
        let is_gap = self.first.is_some() && batch.first > self.to;
        if batch.is_compacted {
            self.from = batch.last.saturating_add(1);
        } else if is_gap {
            self.from = batch.first;
        }
        let offset = match self.first {
            None => batch.first,
            Some(before) => roundest(before, batch.first),
        };
        self.marks.push((offset, self.sum));
        let mut hasher = DefaultHasher::new();
        hasher.write(batch.header);
        self.sum = self.sum.wrapping_add(hasher.finish());
        self.first = Some(batch.first);
        self.to = batch.last.saturating_add(1);
        if self.marks.len() >= self.room {
            self.thin_out(batch.first);
            self.room = 256.max(2 * self.marks.len());
        }
    }

    fn thin_out(&mut self, end: i64) {
        let first = self.marks.first().copied();
        self.marks.retain(|mark| {
            let step = 1_i64.checked_shl(mark.0.trailing_zeros()).filter(|step| *step > 0);
            Some(*mark) == first || step.is_none_or(|step| end.saturating_sub(mark.0) / FINENESS <= step)
        });
    }

    /// Completes the replica after its last batch.
    pub(super) fn end(mut self, end: i64) -> Self {
        self.thin_out(end);
        self.marks.push((end, self.sum));
        self.marks.shrink_to_fit();
        self.to = end;
        self
    }

    /// Limits the replica to what is identical on all brokers: below the high watermark, and never compacted.
    pub(super) fn below(mut self, high_watermark: i64, is_cleaned: bool) -> Self {
        self.to = self.to.min(high_watermark);
        if is_cleaned {
            self.from = self.from.max(self.active);
        }
        self
    }
}

/// The offset in `before+1..=last` with the most trailing zero bits.
fn roundest(before: i64, last: i64) -> i64 {
    let differ = (before ^ last).checked_ilog2().unwrap_or(0);
    last >> differ << differ
}

/// The first range of offsets in which two replicas differ.
pub(crate) fn difference(one: &Replica, other: &Replica) -> Option<(i64, i64)> {
    let compared = one.from.max(other.from)..=one.to.min(other.to);
    let mut others = other.marks.iter().peekable();
    let mut before: Option<(i64, u64)> = None;
    for (offset, sum) in one.marks.iter().filter(|(offset, _)| compared.contains(offset)) {
        while others.next_if(|(behind, _)| behind < offset).is_some() {}
        let Some((_, of_other)) = others.next_if(|(same, _)| same == offset) else {
            continue;
        };
        let apart = sum.wrapping_sub(*of_other);
        match before {
            Some((from, as_before)) if apart != as_before => return Some((from, *offset)),
            _ => before = Some((*offset, apart)),
        }
    }
    None
}
