//! Kafka's numbers of variable length, and the writing of its texts and record batches.

use super::segment::HEADER;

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

pub(crate) fn unsigned(mut rest: u64) -> Vec<u8> {
    let mut bytes = vec![];
    while rest > 0x7f {
        bytes.push(rest.to_le_bytes()[0] | 0x80);
        rest >>= 7;
    }
    bytes.push(rest.to_le_bytes()[0]);
    bytes
}

pub fn zigzag(number: i64) -> Vec<u8> {
    unsigned(((number << 1) ^ (number >> 63)).cast_unsigned())
}

/// A compact string.
pub(crate) fn text(text: &str) -> Vec<u8> {
    [&unsigned(text.len() as u64 + 1), text.as_bytes()].concat()
}

/// A record. Its time and offset count from those of its batch, and its headers are encoded already.
pub fn record(time: i64, offset: i64, pair: Pair<'_>, (count, headers): (i64, &[u8])) -> Vec<u8> {
    let length = |bytes: &[u8]| (bytes.len() as u64).cast_signed();
    let mut bytes = [vec![0], zigzag(time), zigzag(offset)].concat();
    for field in pair {
        bytes.extend(zigzag(field.map_or(-1, length)));
        bytes.extend(field.unwrap_or_default());
    }
    bytes.extend(zigzag(count));
    bytes.extend(headers);
    bytes.splice(..0, zigzag(length(&bytes)));
    bytes
}

/// An uncompressed batch without a producer, whose records all have the same time.
pub fn batch(offset: i64, epoch: i32, attributes: i16, time: i64, pairs: &[Pair<'_>]) -> Vec<u8> {
    let number = |count: usize| i32::try_from(count).unwrap_or(i32::MAX).to_be_bytes();
    let records = (0..).zip(pairs).flat_map(|(at, pair)| record(0, at, *pair, (0, &[])));
    let (records, time) = (Vec::from_iter(records), time.to_be_bytes());
    let (last, no_producer) = (number(pairs.len().saturating_sub(1)), [0xff; 8 + 2 + 4]);
    let summed = [
        &attributes.to_be_bytes()[..],
        &last,
        &time,
        &time,
        &no_producer,
        &number(pairs.len()),
        &records,
    ]
    .concat();
    let (length, sum) = (
        number(HEADER - 12 + records.len()),
        crc32c::crc32c(&summed).to_be_bytes(),
    );
    [
        &offset.to_be_bytes()[..],
        &length,
        &epoch.to_be_bytes(),
        &[2],
        &sum,
        &summed,
    ]
    .concat()
}
