//! The records of a chunked archive. The reader treats them as untrusted input.

use std::io::{self, Read, Write};

use kbo_core::manifest::Sha256;
use kbo_core::text::counted;
use kbo_disk::error::Error;

use super::{MAGIC, Outline};
use crate::format::chunk;
use crate::format::tar::Item;

const ENTRY: u8 = 1;
const CHUNK: u8 = 2;
const LIST: u8 = 3;
const END: u8 = 4;

/// Bytes of an entry. A path and the target of a link may have 4 KiB each, which JSON may make six times as long.
const LONGEST_ENTRY: usize = 64 << 10;
/// Bytes before the frame of a chunk.
const CHUNK_HEAD: usize = 32 + 4;
/// Bytes of a frame. One that cannot be compressed is a little longer than its content.
const LONGEST_FRAME: usize = chunk::LONGEST + (64 << 10);

/// A chunk, without its content.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Chunk {
    /// SHA-256 of the content.
    pub id: Sha256,
    /// Bytes of the content.
    pub length: u32,
}

/// Part of an archive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Record {
    /// An entry begins. Of a file, the chunks follow.
    Entry(Item),
    /// The next chunk of the file or the list, as a zstd frame. The frame is empty if the receiver has the chunk.
    Chunk(Chunk, Vec<u8>),
    /// The list of files begins, with so many bytes. Its chunks follow.
    List(u32),
    /// The archive is complete.
    End {
        /// Size in bytes of the archive that the entries and the list make up.
        size: u64,
        /// SHA-256 of that archive, as the sender has it. A receiver computes its own.
        sha256: Sha256,
    },
}

/// Encodes the records of one archive into an output.
pub struct Writer<W: Write> {
    out: W,
}

impl<W: Write> Writer<W> {
    /// Begins an archive.
    ///
    /// # Errors
    /// Fails if the output does, like all other methods.
    pub fn new(mut out: W) -> io::Result<Self> {
        out.write_all(&MAGIC)?;
        Ok(Self { out })
    }

    /// Writes [`Record::Entry`].
    ///
    /// # Errors
    /// As for [`Self::new`].
    pub fn entry(&mut self, item: &Item) -> io::Result<()> {
        let entry = serde_json::to_vec(item)?;
        self.record(ENTRY, &[&entry])
    }

    /// Writes [`Record::Chunk`].
    ///
    /// # Errors
    /// As for [`Self::new`].
    pub fn chunk(&mut self, chunk: Chunk, frame: &[u8]) -> io::Result<()> {
        self.record(CHUNK, &[&chunk.id.0, &chunk.length.to_be_bytes(), frame])
    }

    /// Writes [`Record::List`].
    ///
    /// # Errors
    /// As for [`Self::new`].
    pub fn list(&mut self, length: u32) -> io::Result<()> {
        self.record(LIST, &[&length.to_be_bytes()])
    }

    /// Writes [`Record::End`].
    ///
    /// # Errors
    /// As for [`Self::new`].
    pub fn finish(mut self, size: u64, sha256: Sha256) -> io::Result<()> {
        self.record(END, &[&size.to_be_bytes(), &sha256.0])?;
        self.out.flush()
    }

    pub fn get_mut(&mut self) -> &mut W {
        &mut self.out
    }

    fn record(&mut self, kind: u8, parts: &[&[u8]]) -> io::Result<()> {
        let length = parts.iter().map(|part| part.len()).sum::<usize>();
        let length = u32::try_from(length).map_err(io::Error::other)?;
        self.out.write_all(&[kind])?;
        self.out.write_all(&length.to_be_bytes())?;
        parts.iter().try_for_each(|part| self.out.write_all(part))
    }
}

/// Reads records, after [`MAGIC`]. What it returns is in order: chunks follow a file or the list, and add up to its length.
pub struct Records<R: Read> {
    source: R,
    /// Bytes that are still missing of the file or the list.
    left: u64,
    outline: Outline,
    has_list: bool,
    /// Memory for the next frame.
    spare: Vec<u8>,
}

fn damaged(why: impl std::fmt::Display) -> Error {
    Error::Damaged(format!("the archive is damaged: {why}"))
}

impl<R: Read> Records<R> {
    /// Reads from a source that has given [`MAGIC`].
    pub fn new(source: R) -> Self {
        Self {
            source,
            left: 0,
            outline: Outline::default(),
            has_list: false,
            spare: vec![],
        }
    }

    /// The archive that the records so far make.
    pub fn outline(&self) -> &Outline {
        &self.outline
    }

    /// Takes the frame of a chunk back. To get megabytes from the system for each one takes longer than to read them.
    pub(super) fn reuse(&mut self, frame: Vec<u8>) {
        if frame.capacity() > self.spare.capacity() {
            self.spare = frame;
        }
    }

    /// Reads the next record. After [`Record::End`], the source has ended.
    ///
    /// # Errors
    /// [`Error::Damaged`] for anything that a [`Writer`] does not write; [`Error::Stream`] if the source fails.
    pub fn read(&mut self) -> Result<Record, Error> {
        self.read_with(drop)
    }

    /// Like [`Self::read`]. `admit` gets the length of a chunk's frame before memory is taken for it.
    ///
    /// # Errors
    /// As for [`Self::read`].
    pub fn read_with(&mut self, admit: impl FnOnce(usize)) -> Result<Record, Error> {
        let [kind] = self.array()?;
        let length = u32::from_be_bytes(self.array()?) as usize;
        match (kind, length) {
            (ENTRY, ..=LONGEST_ENTRY) => self.entry(length),
            (CHUNK, CHUNK_HEAD..) if length - CHUNK_HEAD <= LONGEST_FRAME => {
                admit(length - CHUNK_HEAD);
                self.chunk(length - CHUNK_HEAD)
            }
            (LIST, 4) => {
                let length = u32::from_be_bytes(self.array()?);
                self.begins(u64::from(length))?;
                self.has_list = true;
                self.outline.list(length);
                Ok(Record::List(length))
            }
            (END, 40) => self.end(),
            _ => Err(damaged(format!(
                "it has a record of kind {kind} with {}",
                counted(length, "byte")
            ))),
        }
    }

    /// Something begins that has so many bytes, and what was before it is complete.
    fn begins(&mut self, length: u64) -> Result<(), Error> {
        match (self.left, self.has_list) {
            (0, false) => {
                self.left = length;
                Ok(())
            }
            (0, true) => Err(damaged("it continues after the list of its files")),
            (left, _) => Err(damaged(format!(
                "{} missing",
                counted(left, "byte of a file is|bytes of a file are")
            ))),
        }
    }

    fn entry(&mut self, length: usize) -> Result<Record, Error> {
        let entry = self.bytes(vec![], length)?;
        let item: Item = serde_json::from_slice(&entry).map_err(damaged)?;
        let size = item.size();
        self.begins(size)?;
        self.outline.entry(&item);
        match self.outline.is_possible() {
            true => Ok(Record::Entry(item)),
            false => Err(damaged(format!("{} cannot have {}", item.path, counted(size, "byte")))),
        }
    }

    fn chunk(&mut self, frame: usize) -> Result<Record, Error> {
        let id = Sha256(self.array()?);
        let length = u32::from_be_bytes(self.array()?);
        let room = std::mem::take(&mut self.spare);
        let frame = self.bytes(room, frame)?;
        if !(1..=chunk::LONGEST).contains(&(length as usize)) {
            return Err(damaged(format!("chunk {id} cannot have {length} bytes")));
        }
        self.left = self
            .left
            .checked_sub(u64::from(length))
            .ok_or_else(|| damaged(format!("chunk {id} is longer than what is left of its file")))?;
        let chunk = Chunk { id, length };
        self.outline.chunk(chunk);
        Ok(Record::Chunk(chunk, frame))
    }

    fn end(&mut self) -> Result<Record, Error> {
        let size = u64::from_be_bytes(self.array()?);
        let sha256 = Sha256(self.array()?);
        if !self.has_list || self.left > 0 {
            return Err(damaged("it ends before the list of its files does"));
        }
        let whole = self.outline.size();
        if size != whole {
            return Err(damaged(format!("its entries make {whole} bytes, not {size}")));
        }
        match self.source.read(&mut [0]) {
            Ok(0) => Ok(Record::End { size, sha256 }),
            Ok(_) => Err(damaged("it continues after its end")),
            Err(source) => Err(Error::failed_to_read(source)),
        }
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        let mut array = [0; N];
        self.source.read_exact(&mut array).map_err(unread)?;
        Ok(array)
    }

    fn bytes(&mut self, mut bytes: Vec<u8>, length: usize) -> Result<Vec<u8>, Error> {
        // In a build for size, `resize` writes its zeros one by one.
        bytes.clear();
        bytes.reserve_exact(length);
        let read = (&mut self.source).take(length as u64).read_to_end(&mut bytes);
        if read.map_err(unread)? == length {
            Ok(bytes)
        } else {
            Err(damaged("it ends early"))
        }
    }
}

fn unread(source: io::Error) -> Error {
    match source.kind() {
        io::ErrorKind::UnexpectedEof => damaged("it ends early"),
        _ => Error::failed_to_read(source),
    }
}
