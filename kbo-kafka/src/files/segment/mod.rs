//! Reads the record batches of Kafka's log segments without Kafka.
//!
//! A v2 record batch begins with this header, big-endian:
//!
//! ```text
//! byte  0  baseOffset            i64
//! byte  8  length of the rest    i32
//! byte 12  partitionLeaderEpoch  i32
//! byte 16  magic                 i8
//! byte 17  crc                   u32, CRC32C of everything from byte 21 on
//! byte 21  attributes            i16
//! byte 23  lastOffsetDelta       i32
//! byte 27  baseTimestamp         i64
//! byte 35  maxTimestamp          i64
//! byte 43  producerId            i64
//! byte 51  producerEpoch         i16
//! byte 53  baseSequence          i32
//! byte 57  count                 i32
//! ```
//!
//! Before 0.11, Kafka wrote messages of magic 0 or 1, and it keeps them unchanged. Their magic is at the same place:
//!
//! ```text
//! byte  0  offset                i64
//! byte  8  size of the rest      i32
//! byte 12  crc                   u32, CRC32 of everything from byte 16 on
//! byte 16  magic                 i8
//! byte 17  attributes            i8
//! byte 18  timestamp             i64, with magic 1 only
//! ```
//!
//! Then follow key and value, each with its length. A compressed message contains others in its value; its checksum
//! covers them in compressed form.

mod verifier;

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

pub use verifier::{Keep, LastBatch, RecordBatch, Verifier};

/// Size of a batch header in bytes.
pub const HEADER: usize = 61;

/// Base offset and length, which the length field does not count.
const LOG_OVERHEAD: u64 = 12;

/// Maximum number of headers to read when locating an offset. Beyond that, copying the file is cheaper.
const MAX_STEPS: usize = 1 << 18;

/// The relevant fields of a batch header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Header {
    pub base_offset: i64,
    /// Size of the whole batch in bytes.
    pub total: u64,
    pub epoch: i32,
    pub magic: i8,
    pub(crate) crc: u32,
    pub last_offset: i64,
    pub count: i32,
    pub last_offset_delta: i32,
    pub attributes: i16,
    pub(crate) base_timestamp: i64,
    pub max_timestamp: i64,
    pub producer: i64,
    pub producer_epoch: i16,
}

/// The attribute bits that tell how the records are compressed.
pub const CODEC: i16 = 0x07;
/// An attribute bit of batches whose records all have the time at which the broker appended them.
pub(crate) const LOG_APPEND_TIME: i16 = 0x08;
/// Of batches that belong to a transaction.
pub const TRANSACTIONAL: i16 = 0x10;
/// Of batches that consumers never see, such as the end of a transaction.
pub const CONTROL: i16 = 0x20;
/// An attribute bit that only compaction sets. The first timestamp is then the time from which tombstones may be removed.
pub(crate) const DELETE_HORIZON: i16 = 0x40;

impl Header {
    pub fn parse(bytes: &[u8; HEADER]) -> Self {
        let base_offset = i64::from_be_bytes(array(bytes, 0));
        let last_offset_delta = i32::from_be_bytes(array(bytes, 23));
        Self {
            base_offset,
            total: u64::try_from(i32::from_be_bytes(array(bytes, 8))).unwrap_or(0) + LOG_OVERHEAD,
            epoch: i32::from_be_bytes(array(bytes, 12)),
            magic: bytes[16].cast_signed(),
            crc: u32::from_be_bytes(array(bytes, 17)),
            last_offset: base_offset.saturating_add(i64::from(last_offset_delta)),
            count: i32::from_be_bytes(array(bytes, 57)),
            last_offset_delta,
            attributes: i16::from_be_bytes(array(bytes, 21)),
            base_timestamp: i64::from_be_bytes(array(bytes, 27)),
            max_timestamp: i64::from_be_bytes(array(bytes, 35)),
            producer: i64::from_be_bytes(array(bytes, 43)),
            producer_epoch: i16::from_be_bytes(array(bytes, 51)),
        }
    }

    /// Whether compaction has removed records from it, or may do so later.
    pub fn is_compacted(&self) -> bool {
        self.count <= self.last_offset_delta || self.attributes & DELETE_HORIZON != 0
    }

    /// Whether another copy of it may have another checksum: after compaction, or as a marker that a restore has given the epoch 0.
    pub(crate) fn may_be_rewritten(&self) -> bool {
        self.is_compacted() || self.attributes & CONTROL != 0 && self.producer_epoch == 0
    }

    /// Whether this can be the header of a v2 batch.
    pub fn is_plausible(&self) -> bool {
        self.magic == 2
            && self.base_offset >= 0
            && self.total >= HEADER as u64
            && self.last_offset_delta >= 0
            && self.count >= 0
    }
}

pub fn array<const N: usize>(bytes: &[u8; HEADER], at: usize) -> [u8; N] {
    let mut out = [0; N];
    out.copy_from_slice(&bytes[at..at + N]);
    out
}

/// The part of a segment that Kafka does not change after a clean stop.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stable {
    /// Length in bytes. Later batches reach or exceed the limit.
    pub end: u64,
    /// Position of its last batch.
    pub tail_at: u64,
    /// Header of that batch. It contains offset, epoch and checksum, so the same header at the same place means the same
    /// prefix.
    pub tail: [u8; HEADER],
}

/// Finds how much of a segment lies entirely below the offset `limit`, usually the high watermark. Returns `None` if
/// nothing does or it cannot be determined: then the whole file must be copied.
///
/// `index` is the segment's offset index and only speeds up the search. Its entries have 8 bytes: the offset relative to
/// `base`, and the position.
///
/// # Errors
/// Fails if a file cannot be read.
pub fn stable_prefix(log: &File, len: u64, base: i64, index: Option<&File>, limit: i64) -> io::Result<Option<Stable>> {
    prefix(log, len, base, index, End::Below(limit))
}

/// Finds the end of the last complete batch in the first `len` bytes of a segment. A frozen Kafka may have been writing
/// the next one. Returns `None` if it cannot be determined.
///
/// # Errors
/// Fails if a file cannot be read.
pub fn whole_batches(log: &File, len: u64, base: i64, index: Option<&File>) -> io::Result<Option<Stable>> {
    prefix(log, len, base, index, End::Whole)
}

/// Where a walk through a segment ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    /// At the first batch that reaches this offset. A truncated batch makes the result unknown.
    Below(i64),
    /// At the first truncated batch.
    Whole,
}

fn prefix(log: &File, len: u64, base: i64, index: Option<&File>, end: End) -> io::Result<Option<Stable>> {
    let limit = match end {
        End::Below(limit) => limit,
        End::Whole => i64::MAX,
    };
    let mut candidates = match index {
        Some(index) => index_positions(index, len, base, limit)?,
        None => Vec::new(),
    };
    candidates.push(0);
    let mut steps = 0;
    for start in candidates {
        if let Some(stable) = walk(log, len, start, end, &mut steps)? {
            return Ok(Some(stable));
        }
    }
    Ok(None)
}

/// Reads batch headers from `start`, which must be the beginning of a batch, to `end`.
fn walk(log: &File, len: u64, start: u64, end: End, steps: &mut usize) -> io::Result<Option<Stable>> {
    let mut at = start;
    let mut tail = None;
    let mut previous = i64::MIN;
    while at < len {
        *steps += 1;
        let mut bytes = [0; HEADER];
        if *steps > MAX_STEPS {
            return Ok(None);
        }
        if len - at < HEADER as u64 {
            match end {
                End::Below(_) => return Ok(None),
                End::Whole => break,
            }
        }
        log.read_exact_at(&mut bytes, at)?;
        let header = Header::parse(&bytes);
        // An implausible batch ends the search, and the file is copied instead.
        if !header.is_plausible() || header.base_offset <= previous {
            return Ok(None);
        }
        match end {
            End::Whole if header.total > len - at => break,
            End::Below(_) if header.total > len - at => return Ok(None),
            End::Below(limit) if header.last_offset >= limit => break,
            _ => {}
        }
        previous = header.last_offset;
        tail = Some((at, bytes));
        at += header.total;
    }
    let nothing = (end == End::Whole && at == 0).then_some((0, [0; HEADER]));
    Ok(tail
        .or(nothing)
        .map(|(tail_at, tail)| Stable { end: at, tail_at, tail }))
}

/// The size of the batch that a header begins, and its recorded checksum; `None` if the bytes are not a header.
pub fn extent(header: &[u8; HEADER]) -> Option<(usize, u32)> {
    let header = Header::parse(header);
    let length = usize::try_from(header.total).ok()?;
    header.is_plausible().then_some((length, header.crc))
}

/// Reads the leader epoch from a batch header.
pub fn leader_epoch(header: &[u8; HEADER]) -> i32 {
    Header::parse(header).epoch
}

/// Reads the offset of a batch's last record from its header.
pub fn last_offset(header: &[u8; HEADER]) -> i64 {
    Header::parse(header).last_offset
}

/// Positions of the last two index entries below `limit`, last first. Two, because the last one's batch may itself reach
/// the limit.
fn index_positions(index: &File, len: u64, base: i64, limit: i64) -> io::Result<Vec<u64>> {
    let index = OffsetIndex::of(index, len, base, limit)?;
    let positions = [index.position(1)?, index.position(2)?].into_iter().flatten();
    Ok(positions.filter(|position| *position > 0).collect())
}

/// The first entries of a segment's offset index.
pub struct OffsetIndex<'a> {
    file: &'a File,
    count: u64,
    /// Length of the segment.
    len: u64,
}

impl<'a> OffsetIndex<'a> {
    /// Those below the offset `limit`, and within the first `len` bytes of the segment.
    pub fn of(file: &'a File, len: u64, base: i64, limit: i64) -> io::Result<Self> {
        let (mut count, mut high) = (0, file.metadata()?.len() / 8);
        while count < high {
            let middle = count + (high - count) / 2;
            let (offset, position) = Self::entry(file, middle)?;
            // Zeros after the last entry are space that a running Kafka has preallocated.
            let is_used = middle == 0 || offset > 0 || position > 0;
            if is_used && base.saturating_add(offset) < limit && position < len {
                count = middle + 1;
            } else {
                high = middle;
            }
        }
        Ok(Self { file, count, len })
    }

    /// The position of a batch in the segment. `back` counts the entries from the last, which is 1.
    pub fn position(&self, back: u64) -> io::Result<Option<u64>> {
        let entry = self.count.checked_sub(back).map(|at| Self::entry(self.file, at));
        Ok(entry.transpose()?.map(|(_, at)| at).filter(|at| *at < self.len))
    }

    fn entry(file: &File, at: u64) -> io::Result<(i64, u64)> {
        let mut bytes = [0; 8];
        file.read_exact_at(&mut bytes, at * 8)?;
        let [o0, o1, o2, o3, p0, p1, p2, p3] = bytes;
        let offset = i32::from_be_bytes([o0, o1, o2, o3]);
        Ok((offset.into(), u32::from_be_bytes([p0, p1, p2, p3]).into()))
    }
}

#[cfg(any(test, feature = "testing"))]
#[doc(hidden)]
pub mod testing;

#[cfg(test)]
mod tests;
