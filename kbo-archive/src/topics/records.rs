//! Reads the records of a batch, and messages of magic 0 and 1.

use std::io::{self, BufRead, Read};

use kbo_core::topics::Codec;

use super::codec;
use crate::error::Error;
use crate::metadata::{Malformed, Reader};
use crate::segment::{CODEC, HEADER, Header, Keep, LOG_APPEND_TIME, Passed, Verifier};

/// A record of a topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record<'a> {
    /// Position in its partition.
    pub offset: i64,
    /// Its time in milliseconds since 1970; `None` if it has none.
    pub timestamp: Option<i64>,
    /// `None` if the record has no key.
    pub key: Option<&'a [u8]>,
    /// Its value; `None` deletes the key in a compacted topic.
    pub value: Option<&'a [u8]>,
    /// Names and values of its headers. A name may occur several times.
    pub headers: Vec<(&'a [u8], Option<&'a [u8]>)>,
}

/// Takes one record after the other.
pub(super) type Each<'a> = dyn FnMut(&Record<'_>) -> Result<(), Error> + 'a;

/// Why records could not be read. Errors of the callback are passed through.
enum Failure {
    Damaged(String),
    Taking(Error),
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self::Damaged(error.to_string())
    }
}

impl From<Malformed> for Failure {
    fn from(malformed: Malformed) -> Self {
        Self::Damaged(malformed.to_string())
    }
}

/// Reads the records of a batch that was kept as a whole.
///
/// # Errors
/// [`Error::Damaged`] for what Kafka would not read either, and errors of `each`.
pub(super) fn records(batch: &Passed<'_>, each: &mut Each<'_>) -> Result<(), Error> {
    let read = match <&[u8; HEADER]>::try_from(batch.header) {
        _ if !batch.is_sound => Err(Failure::Damaged("its checksum is wrong".to_owned())),
        _ if batch.content.len() == Keep::MOST => Err(Failure::Damaged("it is larger than 256 MiB".to_owned())),
        Ok(header) => of_batch(&Header::parse(header), batch.content, each),
        Err(_) => of_message(batch.last, batch.header, batch.content, each),
    };
    read.map_err(|failure| match failure {
        Failure::Taking(error) => error,
        Failure::Damaged(why) => Error::Damaged(format!(
            "the record batch at offset {} cannot be read: {why}",
            batch.first
        )),
    })
}

/// Reads all records of a segment in memory, including control records.
///
/// # Errors
/// [`Error::Damaged`] at the first batch that cannot be read.
pub fn records_of(segment: &[u8], each: &mut dyn FnMut(&Record<'_>)) -> Result<(), Error> {
    let mut verifier = Verifier::default().keeping(Keep::All);
    let mut read = Ok(());
    verifier.feed_each(segment, &mut |batch| {
        if read.is_ok() {
            read = records(&batch, &mut |record| {
                each(record);
                Ok(())
            });
        }
    });
    read?;
    verifier.finish().map_or(Ok(()), |damage| Err(Error::Damaged(damage)))
}

fn of_batch(header: &Header, content: &[u8], each: &mut Each<'_>) -> Result<(), Failure> {
    let mut input = codec::open(codec_of(header.attributes)?, content)?;
    let mut bytes = vec![];
    for _ in 0..header.count {
        let length = length(&mut input)?;
        bytes.clear();
        if (&mut input).take(length).read_to_end(&mut bytes)? as u64 != length {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
        let mut record = parse(header, &bytes)?;
        if header.attributes & LOG_APPEND_TIME != 0 {
            record.timestamp = time(header.max_timestamp);
        }
        each(&record).map_err(Failure::Taking)?;
    }
    Ok(())
}

fn codec_of(attributes: i16) -> Result<Codec, Malformed> {
    Codec::of(attributes & CODEC).ok_or(Malformed("its codec is unknown"))
}

/// Kafka writes -1 for a time that is not known.
fn time(timestamp: i64) -> Option<i64> {
    (timestamp >= 0).then_some(timestamp)
}

/// The length before a record: a ZigZag number of up to five bytes.
fn length(input: &mut dyn BufRead) -> Result<u64, Failure> {
    let mut number = 0_u64;
    for shift in (0..35).step_by(7) {
        let mut byte = [0];
        input.read_exact(&mut byte)?;
        number |= u64::from(byte[0] & 0x7f) << shift;
        if byte[0] & 0x80 == 0 {
            let length = (number >> 1, number & 1);
            return match length {
                (length, 0) if length <= Keep::MOST as u64 => Ok(length),
                _ => Err(Malformed("a record has an impossible length").into()),
            };
        }
    }
    Err(Malformed("a number is too long").into())
}

fn parse<'a>(header: &Header, bytes: &'a [u8]) -> Result<Record<'a>, Malformed> {
    let mut r = Reader(bytes);
    r.i8()?;
    let (time_delta, offset_delta) = (r.signed()?, r.signed()?);
    let (key, value) = (bytes_or_null(&mut r)?, bytes_or_null(&mut r)?);
    let mut headers = vec![];
    for _ in 0..r.signed()? {
        let name = bytes_or_null(&mut r)?.ok_or(Malformed("a header has no name"))?;
        headers.push((name, bytes_or_null(&mut r)?));
    }
    Ok(Record {
        offset: header.base_offset.saturating_add(offset_delta),
        timestamp: time(header.base_timestamp.saturating_add(time_delta)),
        key,
        value,
        headers,
    })
}

fn bytes_or_null<'a>(r: &mut Reader<'a>) -> Result<Option<&'a [u8]>, Malformed> {
    match usize::try_from(r.signed()?) {
        Ok(length) => r.take(length).map(Some),
        Err(_) => Ok(None),
    }
}

/// A message of magic 0 or 1, without its offset.
struct Message<'a> {
    attributes: i8,
    timestamp: Option<i64>,
    key: Option<&'a [u8]>,
    value: Option<&'a [u8]>,
}

impl<'a> Message<'a> {
    /// Parses what follows the magic.
    fn parse(magic: i8, content: &'a [u8]) -> Result<Self, Malformed> {
        let mut r = Reader(content);
        let attributes = r.i8()?;
        let timestamp = if magic == 0 { None } else { time(r.i64()?) };
        let mut field = || match usize::try_from(r.i32()?) {
            Ok(length) => r.take(length).map(Some),
            Err(_) => Ok(None),
        };
        Ok(Self {
            attributes,
            timestamp,
            key: field()?,
            value: field()?,
        })
    }

    fn record(&self, offset: i64, timestamp: Option<i64>) -> Record<'a> {
        Record {
            offset,
            timestamp,
            key: self.key,
            value: self.value,
            headers: vec![],
        }
    }
}

/// Reads a message, or those that it contains in compressed form. `offset` is that of the last of them.
fn of_message(offset: i64, header: &[u8], content: &[u8], each: &mut Each<'_>) -> Result<(), Failure> {
    let magic = header.last().map_or(0, |magic| magic.cast_signed());
    let message = Message::parse(magic, content)?;
    let codec = codec_of(i16::from(message.attributes))?;
    if codec == Codec::None {
        return each(&message.record(offset, message.timestamp)).map_err(Failure::Taking);
    }
    let compressed = message.value.ok_or(Malformed("a compressed message is empty"))?;
    let mended = (magic == 0 && codec == Codec::Lz4).then(|| codec::mended_lz4(compressed));
    let mut set = vec![];
    let input = codec::open(codec, mended.as_deref().unwrap_or(compressed))?;
    input.take(Keep::MOST as u64).read_to_end(&mut set)?;

    let mut inner = vec![];
    let mut r = Reader(&set);
    while !r.0.is_empty() {
        let (offset, size) = (r.i64()?, r.i32()?);
        let size = usize::try_from(size).map_err(|_| Malformed("a message has no length"))?;
        let mut r = Reader(r.take(size)?);
        // Skip the checksum: that of the outer message covers it.
        r.i32()?;
        inner.push((offset, Message::parse(r.i8()?, r.0)?));
    }
    // Since magic 1 they count from the first message of the set.
    let last = inner.last().map_or(0, |(offset, _)| *offset);
    let base = if magic == 0 { 0 } else { offset.saturating_sub(last) };
    let is_appended = i16::from(message.attributes) & LOG_APPEND_TIME != 0;
    for (offset, one) in &inner {
        let timestamp = if is_appended { message.timestamp } else { one.timestamp };
        each(&one.record(base.saturating_add(*offset), timestamp)).map_err(Failure::Taking)?;
    }
    Ok(())
}
