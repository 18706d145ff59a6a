//! Reads Kafka's log segments: record batches of the current format, and the records in them.

use anyhow::{Context, Result, bail};

/// Length of a batch's header.
const HEADER: usize = 61;

/// Reads values from the front of a byte slice.
#[derive(Clone, Copy)]
pub(super) struct Bytes<'a>(pub(super) &'a [u8]);

impl<'a> Bytes<'a> {
    pub(super) fn take(&mut self, count: usize) -> Result<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(count).context("it ends too early")?;
        self.0 = rest;
        Ok(taken)
    }

    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        Ok(self.take(N)?.try_into()?)
    }

    pub(super) fn i16(&mut self) -> Result<i16> {
        Ok(i16::from_be_bytes(self.array()?))
    }

    pub(super) fn i32(&mut self) -> Result<i32> {
        Ok(i32::from_be_bytes(self.array()?))
    }

    pub(super) fn i64(&mut self) -> Result<i64> {
        Ok(i64::from_be_bytes(self.array()?))
    }

    /// A number of variable length.
    pub(super) fn unsigned(&mut self) -> Result<u64> {
        let mut value = 0;
        for shift in (0..64).step_by(7) {
            let [byte] = self.array()?;
            value |= u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Ok(value);
            }
        }
        bail!("a number is too long")
    }

    /// The same with a sign, as in records.
    fn signed(&mut self) -> Result<i64> {
        let value = self.unsigned()?;
        Ok((value >> 1).cast_signed() ^ -((value & 1).cast_signed()))
    }

    /// A text or another field behind its length; `None` if the length is negative.
    fn field(&mut self) -> Result<Option<&'a [u8]>> {
        match usize::try_from(self.signed()?) {
            Ok(length) => self.take(length).map(Some),
            Err(_) => Ok(None),
        }
    }

    pub(super) fn text(&mut self, length: usize) -> Result<String> {
        Ok(str::from_utf8(self.take(length)?)?.to_owned())
    }
}

/// A record batch.
pub(super) struct Batch<'a> {
    pub(super) base: i64,
    /// Offset of the last record.
    pub(super) last: i64,
    /// Id of the producer, if the batch is part of a transaction.
    pub(super) transaction_of: Option<i64>,
    /// Whether it ends a transaction, and has no data.
    pub(super) is_marker: bool,
    is_compressed: bool,
    body: Bytes<'a>,
}

pub(super) struct Record<'a> {
    pub(super) offset: i64,
    pub(super) key: Option<&'a [u8]>,
    pub(super) value: Option<&'a [u8]>,
}

/// Hands over all batches of a segment. One that is cut off at its end is left out, as Kafka does after a crash.
pub(super) fn each_batch<'a>(segment: &'a [u8], mut take: impl FnMut(&Batch<'a>) -> Result<()>) -> Result<()> {
    let mut rest = Bytes(segment);
    while rest.0.len() >= HEADER {
        let base = rest.i64()?;
        let length = usize::try_from(rest.i32()?).context("a batch has a negative length")?;
        if length > rest.0.len() {
            break;
        }
        let mut batch = Bytes(rest.take(length)?);
        let batch = parsed(base, &mut batch).with_context(|| format!("the batch at offset {base}"))?;
        take(&batch).with_context(|| format!("the batch at offset {base}"))?;
    }
    Ok(())
}

fn parsed<'a>(base: i64, batch: &mut Bytes<'a>) -> Result<Batch<'a>> {
    let _leader_epoch = batch.i32()?;
    let [magic] = batch.array()?;
    if magic != 2 {
        bail!("its format {magic} is not supported");
    }
    let _checksum = batch.i32()?;
    let attributes = batch.i16()?;
    let last = base + i64::from(batch.i32()?);
    let _times: [u8; 16] = batch.array()?;
    let producer = batch.i64()?;
    // The producer's epoch and sequence, and the number of records.
    let _others: [u8; 10] = batch.array()?;
    Ok(Batch {
        base,
        last,
        transaction_of: (attributes & 0x10 != 0).then_some(producer),
        is_marker: attributes & 0x20 != 0,
        is_compressed: attributes & 0x07 != 0,
        body: *batch,
    })
}

impl<'a> Batch<'a> {
    pub(super) fn records(&self) -> Result<Vec<Record<'a>>> {
        if self.is_compressed {
            bail!("it is compressed");
        }
        let (mut rest, mut records) = (self.body, vec![]);
        while !rest.0.is_empty() {
            let length = usize::try_from(rest.signed()?).context("a record has a negative length")?;
            let mut record = Bytes(rest.take(length)?);
            let _attributes: [u8; 1] = record.array()?;
            let _time = record.signed()?;
            records.push(Record {
                offset: self.base + record.signed()?,
                key: record.field()?,
                value: record.field()?,
            });
        }
        Ok(records)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Written by Kafka 4.1.1: two records of a transaction, its end, a third record and its end, and a plain record.
    const SEGMENT: &[u8] = include_bytes!("testdata/out-0.log");

    fn read(segment: &[u8]) -> Vec<(i64, i64, Option<i64>, bool)> {
        let mut read = vec![];
        each_batch(segment, |batch| {
            read.push((batch.base, batch.last, batch.transaction_of, batch.is_marker));
            Ok(())
        })
        .unwrap();
        read
    }

    #[test]
    fn batches_of_transactions_and_their_ends_are_told_from_others() {
        let all = [
            (0, 1, Some(7), false),
            (2, 2, Some(7), true),
            (3, 3, Some(7), false),
            (4, 4, Some(7), true),
            (5, 5, None, false),
        ];
        assert_eq!(read(SEGMENT), all);
        assert_eq!(read(&SEGMENT[..SEGMENT.len() - 1]), all[..4], "the last one is cut off");
    }

    #[test]
    fn records_have_their_offsets_and_keys() {
        let mut found = vec![];
        each_batch(SEGMENT, |batch| {
            for record in batch.records()?.into_iter().filter(|_| !batch.is_marker) {
                found.push((
                    record.offset,
                    record.key.map(<[u8]>::len),
                    record.value.map(<[u8]>::len),
                ));
            }
            Ok(())
        })
        .unwrap();
        let expected = [
            (0, None, Some(12)),
            (1, Some(3), Some(12)),
            (3, None, Some(12)),
            (5, Some(3), None),
        ];
        assert_eq!(found, expected);
    }
}
