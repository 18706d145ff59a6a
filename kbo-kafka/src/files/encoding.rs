//! Kafka's numbers of variable length, and the writing of its texts and record batches.

use std::io;

use flate2::Compression;
use kbo_core::topics::Codec;

use super::records::Record;
use super::segment::{CODEC, CONTROL, HEADER, LOG_APPEND_TIME, TRANSACTIONAL};
use super::trim::compressed_with;

/// The key and the value of a record.
pub(crate) type Pair<'a> = [Option<&'a [u8]>; 2];

/// Reads a number of at most `most` bytes; `None` if it is longer.
#[inline]
pub(crate) fn read_unsigned<E>(most: u32, mut next: impl FnMut() -> Result<u8, E>) -> Result<Option<u64>, E> {
    let mut number = 0;
    for shift in (0..most).map(|index| 7 * index) {
        let byte = next()?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Ok(Some(number));
        }
    }
    Ok(None)
}

#[inline]
fn put_unsigned(bytes: &mut Vec<u8>, mut rest: u64) {
    while rest > 0x7f {
        bytes.push(rest.to_le_bytes()[0] | 0x80);
        rest >>= 7;
    }
    bytes.push(rest.to_le_bytes()[0]);
}

#[inline]
pub fn put_signed(bytes: &mut Vec<u8>, number: i64) {
    put_unsigned(bytes, ((number << 1) ^ (number >> 63)).cast_unsigned());
}

#[inline]
fn put_field(bytes: &mut Vec<u8>, field: Option<&[u8]>) {
    put_signed(bytes, field.map_or(-1, |field| (field.len() as u64).cast_signed()));
    bytes.extend_from_slice(field.unwrap_or_default());
}

#[inline]
fn signed_size(number: i64) -> usize {
    (((number << 1) ^ (number >> 63)).cast_unsigned() | 1).ilog2() as usize / 7 + 1
}

#[inline]
fn field_size(field: Option<&[u8]>) -> usize {
    field.map_or(1, |field| signed_size((field.len() as u64).cast_signed()) + field.len())
}

pub(crate) fn unsigned(number: u64) -> Vec<u8> {
    let mut bytes = vec![];
    put_unsigned(&mut bytes, number);
    bytes
}

pub fn zigzag(number: i64) -> Vec<u8> {
    let mut bytes = vec![];
    put_signed(&mut bytes, number);
    bytes
}

/// A compact string.
pub(crate) fn text(text: &str) -> Vec<u8> {
    [&unsigned(text.len() as u64 + 1), text.as_bytes()].concat()
}

/// A record. Its time and offset count from those of its batch, and its headers are encoded already.
pub fn record(time: i64, offset: i64, pair: Pair<'_>, (count, headers): (i64, &[u8])) -> Vec<u8> {
    let (mut content, mut bytes) = (vec![], vec![]);
    put_content(&mut content, time, offset, pair, count);
    content.extend_from_slice(headers);
    put_field(&mut bytes, Some(&content));
    bytes
}

/// All of a record between its length and its headers.
fn put_content(bytes: &mut Vec<u8>, time: i64, offset: i64, [key, value]: Pair<'_>, headers: i64) {
    bytes.push(0);
    put_signed(bytes, time);
    put_signed(bytes, offset);
    put_field(bytes, key);
    put_field(bytes, value);
    put_signed(bytes, headers);
}

/// The producer of a batch, with the sequence number of its first record.
#[derive(Clone, Copy)]
pub struct Origin {
    pub id: i64,
    pub epoch: i16,
    pub sequence: i32,
}

impl Origin {
    pub const NONE: Self = Self {
        id: -1,
        epoch: -1,
        sequence: -1,
    };
}

/// Collects records with consecutive offsets.
#[derive(Default)]
pub struct BatchBuilder {
    /// Room for the header, and the records. It is empty before the first of them.
    bytes: Vec<u8>,
    count: i32,
    /// The first time and the latest.
    times: Option<[i64; 2]>,
}

impl BatchBuilder {
    /// Adds a record, unless the batch has others and would get more than `most` bytes. Returns whether it has.
    pub fn add(&mut self, record: &Record<'_>, most: usize) -> bool {
        let time = record.timestamp.unwrap_or(-1);
        let [first, latest] = self.times.unwrap_or([time; 2]);
        let (since, offset) = (time.wrapping_sub(first), self.count.into());
        let headers = (record.headers.len() as u64).cast_signed();
        let of_header = |(name, value): &(&[u8], Option<&[u8]>)| field_size(Some(name)) + field_size(*value);
        let size = 1
            + signed_size(since)
            + signed_size(offset)
            + field_size(record.key)
            + field_size(record.value)
            + signed_size(headers)
            + record.headers.iter().map(of_header).sum::<usize>();
        if self.count == 0 {
            self.bytes.resize(HEADER, 0);
        } else if self.bytes.len() + size + 5 > most {
            return false;
        }
        put_signed(&mut self.bytes, (size as u64).cast_signed());
        let start = self.bytes.len();
        put_content(&mut self.bytes, since, offset, [record.key, record.value], headers);
        for (name, value) in &record.headers {
            put_field(&mut self.bytes, Some(name));
            put_field(&mut self.bytes, *value);
        }
        debug_assert_eq!(self.bytes.len() - start, size);
        (self.count, self.times) = (self.count + 1, Some([first, latest.max(time)]));
        true
    }

    pub fn records(&self) -> usize {
        self.count.unsigned_abs() as usize
    }

    /// The batch, beginning at this offset.
    pub fn finish(self, offset: i64, codec: Codec, origin: Origin) -> io::Result<Vec<u8>> {
        let attributes = (0..=CODEC)
            .find(|number| Codec::of(*number) == Some(codec))
            .unwrap_or(0);
        if codec == Codec::None {
            return Ok(self.sealed(offset, -1, attributes, origin));
        }
        // Only a single record can be too large for its topic without the best compression.
        let effort = if self.count == 1 {
            Compression::best()
        } else {
            Compression::fast()
        };
        let records = self.bytes.get(HEADER..).unwrap_or_default();
        let content = compressed_with(attributes, effort, &mut |output| output.write_all(records))?;
        let bytes = [&[0; HEADER][..], &content].concat();
        Ok(Self { bytes, ..self }.sealed(offset, -1, attributes, origin))
    }

    /// The same as the first leader of a partition would store it. With `is_append_time`, all its records get the latest time.
    pub fn stored(self, offset: i64, is_append_time: bool) -> Vec<u8> {
        self.sealed(
            offset,
            0,
            if is_append_time { LOG_APPEND_TIME } else { 0 },
            Origin::NONE,
        )
    }

    fn sealed(self, offset: i64, leader_epoch: i32, attributes: i16, origin: Origin) -> Vec<u8> {
        let [first, latest] = self.times.unwrap_or([-1; 2]);
        let mut bytes = self.bytes;
        bytes.resize(bytes.len().max(HEADER), 0);
        let length = i32::try_from(bytes.len() - 12).unwrap_or(i32::MAX);
        let header = [
            &offset.to_be_bytes()[..],
            &length.to_be_bytes(),
            &leader_epoch.to_be_bytes(),
            &[2, 0, 0, 0, 0],
            &attributes.to_be_bytes(),
            &(self.count - 1).max(0).to_be_bytes(),
            &first.to_be_bytes(),
            &latest.to_be_bytes(),
            &origin.id.to_be_bytes(),
            &origin.epoch.to_be_bytes(),
            &origin.sequence.to_be_bytes(),
            &self.count.to_be_bytes(),
        ]
        .concat();
        bytes[..HEADER].copy_from_slice(&header);
        let sum = crc32c::crc32c(&bytes[21..]);
        bytes[17..21].copy_from_slice(&sum.to_be_bytes());
        bytes
    }
}

/// An uncompressed batch without a producer, whose records all have the same time.
pub fn batch(offset: i64, epoch: i32, attributes: i16, time: i64, pairs: &[Pair<'_>]) -> Vec<u8> {
    at_one_time(time, pairs).sealed(offset, epoch, attributes, Origin::NONE)
}

/// The batch that ends a producer's transaction. It names the epoch 0 of the coordinator, which fences nobody.
pub fn marker(offset: i64, leader_epoch: i32, producer: Origin, time: i64, commits: bool) -> Vec<u8> {
    // The key has a version and the type, and the value a version and that epoch.
    let pair = [Some(&[0, 0, 0, commits.into()][..]), Some(&[0; 6])];
    at_one_time(time, &[pair]).sealed(offset, leader_epoch, TRANSACTIONAL | CONTROL, producer)
}

fn at_one_time(time: i64, pairs: &[Pair<'_>]) -> BatchBuilder {
    let mut batch = BatchBuilder {
        times: Some([time; 2]),
        ..BatchBuilder::default()
    };
    for &[key, value] in pairs {
        batch.add(
            &Record {
                offset: 0,
                timestamp: Some(time),
                key,
                value,
                headers: vec![],
            },
            usize::MAX,
        );
    }
    batch
}
