//! Cuts records off either end of a batch. The rest keep their offsets, times, producer and sequences.

use std::io::{self, BufWriter, Write};
use std::ops::Range;

use flate2::write::GzEncoder;
use kbo_core::topics::Codec;
use kbo_disk::error::Error;
use lz4_flex::frame::{BlockSize, FrameEncoder, FrameInfo};

use super::encoding;
use super::records::{Entry, records};
use super::segment::{CODEC, DELETE_HORIZON, HEADER, Header, LOG_APPEND_TIME, RecordBatch, array};

/// Bytes that are compressed at a time.
const BLOCK: usize = 32 << 10;
/// What Kafka's framing of snappy begins with: its magic, its version, and the oldest one that reads it.
const SNAPPY_HEADER: &[u8] = b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01";

/// The batch with only its records in `offsets`; empty if it has none. It keeps its codec, or it might outgrow `max.message.bytes`.
pub fn part_of(batch: &RecordBatch<'_>, offsets: Range<i64>) -> io::Result<Vec<u8>> {
    let mut bytes = <[u8; HEADER]>::try_from(batch.header).or_else(|_| header_for_message(batch))?;
    let header = Header::parse(&bytes);
    if header.base_offset >= offsets.end {
        return Ok(vec![]);
    }
    if header.base_offset >= offsets.start && batch.last < offsets.end {
        return Ok([batch.header, batch.content].concat());
    }
    let base = header.base_offset.max(offsets.start);
    // Otherwise the base time would be that of a record that is cut off.
    let keeps_time = base == header.base_offset || header.attributes & DELETE_HORIZON != 0;
    let (mut count, mut last, mut latest) = (0_i32, base, None);
    let mut time = keeps_time.then_some(header.base_timestamp);
    let content = compressed(header.attributes, &mut |output| {
        let read = records(batch, &mut |entry| {
            if !offsets.contains(&entry.record.offset) {
                return Ok(());
            }
            (count, last, latest) = (count + 1, entry.record.offset, latest.max(entry.record.timestamp));
            let time = *time.get_or_insert(entry.record.timestamp.unwrap_or(-1));
            output
                .write_all(&encoded(entry, base, time))
                .map_err(|error| Error::state(error.to_string()))
        });
        read.map_err(io::Error::other)
    })?;
    if count == 0 {
        return Ok(vec![]);
    }
    // The producer's last sequence follows from the last offset, even if compaction has removed that record.
    let last = if batch.last < offsets.end { batch.last } else { last };
    let number = |number: i64| i32::try_from(number).map_err(io::Error::other);
    let sequence = match i32::from_be_bytes(array(&bytes, 53)) {
        first @ 0.. => first.wrapping_add(number(base - header.base_offset)?) & i32::MAX,
        none => none,
    };
    let length = i32::try_from(HEADER - 12 + content.len()).map_err(io::Error::other)?;
    bytes[..8].copy_from_slice(&base.to_be_bytes());
    bytes[8..12].copy_from_slice(&length.to_be_bytes());
    bytes[23..27].copy_from_slice(&number(last.saturating_sub(base))?.to_be_bytes());
    bytes[27..35].copy_from_slice(&time.unwrap_or(-1).to_be_bytes());
    bytes[35..43].copy_from_slice(&latest.unwrap_or(-1).to_be_bytes());
    bytes[53..57].copy_from_slice(&sequence.to_be_bytes());
    bytes[57..].copy_from_slice(&count.to_be_bytes());
    let crc = crc32c::crc32c_append(crc32c::crc32c(&bytes[21..]), &content);
    bytes[17..21].copy_from_slice(&crc.to_be_bytes());
    Ok([&bytes[..], &content].concat())
}

/// A compressed message of magic 0 or 1 that is cut becomes a batch, without a leader epoch or a producer.
fn header_for_message(message: &RecordBatch<'_>) -> io::Result<[u8; HEADER]> {
    let mut first = None;
    let read = records(message, &mut |entry| {
        first.get_or_insert((entry.record.offset, entry.record.timestamp));
        Ok(())
    });
    read.map_err(io::Error::other)?;
    let (offset, time) = first.unwrap_or((message.last, None));
    let attributes = message.content.first().copied().map_or(0, i16::from) & (CODEC | LOG_APPEND_TIME);
    let mut bytes = [0xff; HEADER];
    bytes[..8].copy_from_slice(&offset.to_be_bytes());
    bytes[16] = 2;
    bytes[21..23].copy_from_slice(&attributes.to_be_bytes());
    bytes[27..35].copy_from_slice(&time.unwrap_or(-1).to_be_bytes());
    Ok(bytes)
}

/// A record of a batch with this base offset and base time.
fn encoded(entry: &Entry<'_>, base: i64, time: i64) -> Vec<u8> {
    let record = &entry.record;
    encoding::record(
        record.timestamp.unwrap_or(-1).saturating_sub(time),
        record.offset.saturating_sub(base),
        [record.key, record.value],
        (entry.header_count, entry.headers),
    )
}

/// What `fill` writes, in the codec of a batch with these attributes.
pub fn compressed(attributes: i16, fill: &mut dyn FnMut(&mut dyn Write) -> io::Result<()>) -> io::Result<Vec<u8>> {
    compressed_with(attributes, flate2::Compression::best(), fill)
}

/// The same with this level for gzip. If it is the fast one, so is that of zstd.
pub(super) fn compressed_with(
    attributes: i16,
    effort: flate2::Compression,
    fill: &mut dyn FnMut(&mut dyn Write) -> io::Result<()>,
) -> io::Result<Vec<u8>> {
    match Codec::of(attributes & CODEC) {
        None | Some(Codec::None) => {
            let mut bytes = vec![];
            fill(&mut bytes).map(|()| bytes)
        }
        Some(Codec::Gzip) => {
            let mut encoder = GzEncoder::new(vec![], effort);
            fill(&mut encoder).and_then(|()| encoder.finish())
        }
        Some(Codec::Snappy) => {
            let mut encoder = BufWriter::with_capacity(BLOCK, SnappyBlocks(SNAPPY_HEADER.to_vec()));
            fill(&mut encoder).and_then(|()| Ok(encoder.into_inner()?.0))
        }
        Some(Codec::Lz4) => {
            let mut encoder = FrameEncoder::with_frame_info(FrameInfo::new().block_size(BlockSize::Max64KB), vec![]);
            fill(&mut encoder).and_then(|()| Ok(encoder.finish()?))
        }
        Some(Codec::Zstd) => {
            let is_fast = effort == flate2::Compression::fast();
            let level = if is_fast { 1 } else { zstd::DEFAULT_COMPRESSION_LEVEL };
            let mut encoder = zstd::Encoder::new(vec![], level)?;
            fill(&mut encoder).and_then(|()| encoder.finish())
        }
    }
}

/// Makes a block of each write, with its length before it.
struct SnappyBlocks(Vec<u8>);

impl Write for SnappyBlocks {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = bytes.len().min(BLOCK);
        let block = snap::raw::Encoder::new().compress_vec(&bytes[..count])?;
        self.0
            .extend(u32::try_from(block.len()).map_err(io::Error::other)?.to_be_bytes());
        self.0.extend(block);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
