//! Reads the records of a batch, and messages of magic 0 and 1.

use std::borrow::Cow;
use std::io::{self, BufRead, Read};

use kbo_core::topics::Codec;
use kbo_disk::error::Error;

use super::codec;
use super::encoding::read_unsigned;
use super::metadata::{Malformed, Reader};
use super::segment::{CODEC, HEADER, Header, Keep, LOG_APPEND_TIME, RecordBatch, Verifier};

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

/// Most headers of a [`Record`]. An empty one takes two bytes before compression, and a hundred in `kbo cat` or in a producer.
const MOST_HEADERS: i64 = 100_000;

/// A record whose headers are still encoded, so that their number costs no memory.
pub struct Entry<'a> {
    /// Without headers.
    pub record: Record<'a>,
    pub(crate) header_count: i64,
    pub headers: &'a [u8],
}

impl<'a> Entry<'a> {
    /// The record with its headers.
    ///
    /// # Errors
    /// Fails if they are too many.
    pub fn decode(&self) -> Result<Cow<'_, Record<'a>>, Error> {
        if self.header_count == 0 {
            return Ok(Cow::Borrowed(&self.record));
        }
        let (offset, count) = (self.record.offset, self.header_count);
        if count > MOST_HEADERS {
            return Err(Error::State {
                what: format!(
                    "the record at offset {offset} has {count} headers, but kbo reads at most {MOST_HEADERS}"
                ),
                hint: Some(
                    "leave it out, with --offset for `kbo cat` or with --since and --until; `kbo restore --topic` has no such limit",
                ),
            });
        }
        let mut record = self.record.clone();
        self.each_header(|name, value| record.headers.push((name, value)))
            .map_err(|why| Error::Damaged(format!("the record at offset {offset} cannot be read: {why}")))?;
        Ok(Cow::Owned(record))
    }

    #[inline]
    fn each_header(&self, mut each: impl FnMut(&'a [u8], Option<&'a [u8]>)) -> Result<(), Malformed> {
        let mut r = Reader(self.headers);
        for _ in 0..self.header_count {
            let name = bytes_or_null(&mut r)?.ok_or(Malformed("a header has no name"))?;
            each(name, bytes_or_null(&mut r)?);
        }
        Ok(())
    }
}

/// Takes one record after the other.
pub(crate) type Each<'a> = dyn FnMut(&Entry<'_>) -> Result<(), Error> + 'a;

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
pub fn records(batch: &RecordBatch<'_>, each: &mut Each<'_>) -> Result<(), Error> {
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
/// [`Error::Damaged`] at the first batch that cannot be read; [`Error::State`] at a record with more than 100,000 headers.
pub fn records_of(segment: &[u8], each: &mut dyn FnMut(&Record<'_>)) -> Result<(), Error> {
    let mut verifier = Verifier::default().keeping(Keep::All);
    verifier.try_feed(segment, |batch| {
        records(batch, &mut |entry| entry.decode().map(|record| each(&record)))
    })?;
    verifier.finish().map_or(Ok(()), |damage| Err(Error::Damaged(damage)))
}

fn of_batch(header: &Header, content: &[u8], each: &mut Each<'_>) -> Result<(), Failure> {
    let mut input = codec::open(codec_of(header.attributes)?, content)?;
    let mut take = |record: &[u8]| {
        let mut entry = parse(header, record)?;
        if header.attributes & LOG_APPEND_TIME != 0 {
            entry.record.timestamp = time(header.max_timestamp);
        }
        each(&entry).map_err(Failure::Taking)
    };
    let (mut left, mut bytes) = (header.count, vec![]);
    while left > 0 {
        // Most records lie in the buffer as a whole, and need no copy.
        let buffer = input.fill_buf()?;
        let mut rest = buffer;
        while left > 0
            && let Some((record, behind)) = first_record(rest)
        {
            take(record)?;
            (left, rest) = (left - 1, behind);
        }
        let used = buffer.len() - rest.len();
        input.consume(used);
        if used == 0 {
            let length = length(&mut input)? as usize;
            gather(&mut input, length, &mut bytes)?;
            take(&bytes)?;
            left -= 1;
        }
    }
    Ok(())
}

/// The first record and what follows it; `None` if it is cut off or damaged.
#[inline]
fn first_record(mut bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let number = read_unsigned(5, || bytes.split_off_first().copied().ok_or(())).ok()??;
    bytes.split_at_checked(usize::try_from(number >> 1).ok().filter(|_| number & 1 == 0)?)
}

fn gather(input: &mut dyn BufRead, length: usize, bytes: &mut Vec<u8>) -> Result<(), Failure> {
    bytes.clear();
    // A vector that grows by itself would take up to twice as much.
    let reserved = bytes.try_reserve_exact(length);
    reserved.map_err(|_| {
        Failure::Taking(Error::state(format!(
            "there is no memory for a record of {length} bytes"
        )))
    })?;
    if input.take(length as u64).read_to_end(bytes)? != length {
        return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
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
    let mut byte = [0];
    let number = read_unsigned(5, || input.read_exact(&mut byte).map(|()| byte[0]))?;
    match number.map(|number| (number >> 1, number & 1)) {
        Some((length, 0)) if length <= Keep::MOST as u64 => Ok(length),
        Some((_, 0)) => Err(Malformed("a record is larger than 256 MiB").into()),
        Some(_) => Err(Malformed("a record has an impossible length").into()),
        None => Err(Malformed("a number is too long").into()),
    }
}

#[inline]
fn parse<'a>(header: &Header, bytes: &'a [u8]) -> Result<Entry<'a>, Malformed> {
    let mut r = Reader(bytes);
    r.i8()?;
    let (time_delta, offset_delta) = (r.signed()?, r.signed()?);
    let (key, value) = (bytes_or_null(&mut r)?, bytes_or_null(&mut r)?);
    let record = Record {
        offset: header.base_offset.saturating_add(offset_delta),
        timestamp: time(header.base_timestamp.saturating_add(time_delta)),
        key,
        value,
        headers: vec![],
    };
    let entry = Entry {
        record,
        header_count: r.signed()?,
        headers: r.0,
    };
    if entry.header_count <= MOST_HEADERS {
        entry.each_header(|_, _| {})?;
    }
    Ok(entry)
}

#[inline]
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

    fn entry(&self, offset: i64, timestamp: Option<i64>) -> Entry<'a> {
        let record = Record {
            offset,
            timestamp,
            key: self.key,
            value: self.value,
            headers: vec![],
        };
        Entry {
            record,
            header_count: 0,
            headers: &[],
        }
    }
}

/// Reads a message, or those that it contains in compressed form. `offset` is that of the last of them.
fn of_message(offset: i64, header: &[u8], content: &[u8], each: &mut Each<'_>) -> Result<(), Failure> {
    let magic = header.last().map_or(0, |magic| magic.cast_signed());
    let message = Message::parse(magic, content)?;
    let codec = codec_of(i16::from(message.attributes))?;
    if codec == Codec::None {
        return each(&message.entry(offset, message.timestamp)).map_err(Failure::Taking);
    }
    let compressed = message.value.ok_or(Malformed("a compressed message is empty"))?;
    let mended = (magic == 0 && codec == Codec::Lz4).then(|| codec::mended_lz4(compressed));
    let mut set = vec![];
    let input = codec::open(codec, mended.as_deref().unwrap_or(compressed))?;
    input.take(Keep::MOST as u64).read_to_end(&mut set)?;
    if set.len() == Keep::MOST {
        return Err(Malformed("its messages are larger than 256 MiB").into());
    }

    // Since magic 1 they count from the first message of the set.
    let (mut r, mut last) = (Reader(&set), 0);
    while let Some((offset, _)) = next_message(&mut r)? {
        last = offset;
    }
    let base = if magic == 0 { 0 } else { offset.saturating_sub(last) };
    let is_appended = i16::from(message.attributes) & LOG_APPEND_TIME != 0;
    let mut r = Reader(&set);
    while let Some((offset, one)) = next_message(&mut r)? {
        let timestamp = if is_appended { message.timestamp } else { one.timestamp };
        each(&one.entry(base.saturating_add(offset), timestamp)).map_err(Failure::Taking)?;
    }
    Ok(())
}

/// The next message of a set, with its offset.
fn next_message<'a>(set: &mut Reader<'a>) -> Result<Option<(i64, Message<'a>)>, Malformed> {
    if set.0.is_empty() {
        return Ok(None);
    }
    let (offset, size) = (set.i64()?, set.i32()?);
    let size = usize::try_from(size).map_err(|_| Malformed("a message has no length"))?;
    let mut r = Reader(set.take(size)?);
    // Skip the checksum: that of the outer message covers it.
    r.i32()?;
    Ok(Some((offset, Message::parse(r.i8()?, r.0)?)))
}
