//! Decodes Kafka's wire format without trusting it.
//!
//! The kafka-protocol crate encodes the requests. Its decoders allocate memory for as many elements as an array claims
//! to have. So a response of a few bytes could request hundreds of GB and abort the process. That must not happen on a
//! node during a restart, whatever is listening on the port. Therefore the few fields that kbo needs are decoded here.

use crate::files::encoding::read_unsigned;
pub(crate) use crate::files::metadata::records::Malformed;

/// The remaining bytes of a response. Memory is never allocated based on an announced length alone.
pub(crate) struct Reader<'a> {
    rest: &'a [u8],
    /// Whether the message has a flexible version, with compact lengths and tagged fields.
    flexible: bool,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(bytes: &'a [u8], flexible: bool) -> Self {
        Self { rest: bytes, flexible }
    }

    fn take(&mut self, n: usize) -> Result<&'a [u8], Malformed> {
        let (taken, rest) = self.rest.split_at_checked(n).ok_or(Malformed("it ends too early"))?;
        self.rest = rest;
        Ok(taken)
    }

    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        let (taken, rest) = self
            .rest
            .split_first_chunk::<N>()
            .ok_or(Malformed("it ends too early"))?;
        self.rest = rest;
        Ok(*taken)
    }

    pub(crate) fn skip(&mut self, n: usize) -> Result<(), Malformed> {
        self.take(n).map(drop)
    }

    pub(crate) fn bool(&mut self) -> Result<bool, Malformed> {
        Ok(self.take(1)?.first().is_some_and(|byte| *byte != 0))
    }

    pub(crate) fn i16(&mut self) -> Result<i16, Malformed> {
        self.array().map(i16::from_be_bytes)
    }

    pub(crate) fn i32(&mut self) -> Result<i32, Malformed> {
        self.array().map(i32::from_be_bytes)
    }

    pub(crate) fn i64(&mut self) -> Result<i64, Malformed> {
        self.array().map(i64::from_be_bytes)
    }

    fn uvarint(&mut self) -> Result<u32, Malformed> {
        let number = read_unsigned(5, || self.array().map(u8::from_be_bytes))?;
        (number.and_then(|number| u32::try_from(number).ok())).ok_or(Malformed("a length is out of range"))
    }

    /// Reads a length; `None` for null.
    fn length(&mut self, of_string: bool) -> Result<Option<usize>, Malformed> {
        let length = if self.flexible {
            i64::from(self.uvarint()?) - 1
        } else if of_string {
            i64::from(self.i16()?)
        } else {
            i64::from(self.i32()?)
        };
        if length == -1 {
            return Ok(None);
        }
        // Every element takes at least one byte.
        match usize::try_from(length) {
            Ok(length) if length <= self.rest.len() => Ok(Some(length)),
            _ => Err(Malformed("a length is out of range")),
        }
    }

    /// Reads a string; `None` for null.
    pub(crate) fn string(&mut self) -> Result<Option<&'a str>, Malformed> {
        let Some(length) = self.length(true)? else {
            return Ok(None);
        };
        std::str::from_utf8(self.take(length)?)
            .map(Some)
            .map_err(|_| Malformed("a text is not UTF-8"))
    }

    /// Reads bytes. Null is returned as an empty slice.
    pub(crate) fn bytes(&mut self) -> Result<&'a [u8], Malformed> {
        let length = self.length(false)?.unwrap_or(0);
        self.take(length)
    }

    /// Reads an array. Null is returned as an empty one.
    pub(crate) fn list<T>(
        &mut self,
        mut element: impl FnMut(&mut Self) -> Result<T, Malformed>,
    ) -> Result<Vec<T>, Malformed> {
        let length = self.length(false)?.unwrap_or(0);
        let mut out = Vec::new();
        for _ in 0..length {
            out.push(element(self)?);
        }
        Ok(out)
    }

    /// Skips the tagged fields at the end of a structure in flexible versions. None of them is needed here.
    pub(crate) fn tags(&mut self) -> Result<(), Malformed> {
        if !self.flexible {
            return Ok(());
        }
        for _ in 0..self.uvarint()? {
            self.uvarint()?;
            let size = self.uvarint()?;
            self.skip(usize::try_from(size).unwrap_or(usize::MAX))?;
        }
        Ok(())
    }

    /// Number of remaining bytes.
    pub(crate) fn left(&self) -> usize {
        self.rest.len()
    }

    /// Checks that the whole response has been read. Remaining bytes mean that it was decoded incorrectly.
    pub(crate) fn end(&self) -> Result<(), Malformed> {
        if self.rest.is_empty() {
            Ok(())
        } else {
            Err(Malformed("it has bytes left over"))
        }
    }
}

/// Reads an array of structures, each of which ends with tagged fields.
pub(super) fn structs<'a, T>(
    reader: &mut Reader<'a>,
    mut fields: impl FnMut(&mut Reader<'a>) -> Result<T, Malformed>,
) -> Result<Vec<T>, Malformed> {
    reader.list(|r| {
        let value = fields(r)?;
        r.tags()?;
        Ok(value)
    })
}

pub(super) fn owned(reader: &mut Reader<'_>) -> Result<String, Malformed> {
    Ok(reader.string()?.unwrap_or_default().to_owned())
}
