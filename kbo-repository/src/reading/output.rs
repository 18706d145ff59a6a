//! What an archive is read into: its bytes, or its chunks as they are stored, which a node puts together.

use std::collections::VecDeque;
use std::io::{self, Write};

use bytes::Bytes;
use kbo_archive::format::chunked::{Chunk, Writer};
use kbo_archive::format::repack::{Assembler, Item};
use kbo_core::manifest::Sha256;
use kbo_disk::hash;
use parking_lot::MutexGuard;

use super::downloads::Reader;
use crate::backend::Kind;
use crate::error::Error;
use crate::format::crypto::OVERHEAD;
use crate::format::index::Known;
use crate::format::{Blob, BlobKind};
use crate::repository::{Repository, compressed};

/// Bytes of a chunk in its pack, unless somebody has damaged the index.
const USUAL: std::ops::RangeInclusive<usize> = OVERHEAD..=9 << 20;

/// Whether a chunk can be passed on as it is stored.
pub(crate) fn is_usual(blob: &Blob) -> bool {
    blob.uncompressed_length.is_some() && USUAL.contains(&(blob.length as usize))
}

/// Takes the parts of an archive, in its order.
pub(crate) trait Output {
    fn entry(&mut self, item: &Item) -> Result<(), Error>;

    /// These chunks of the file come next. It is told before each of them.
    fn expect(&mut self, _coming: &[Sha256]) {}

    /// The next chunk of the file or the list that has begun last. Returns its length.
    fn chunk(&mut self, id: Sha256) -> Result<u32, Error>;

    /// The list of files begins, with so many bytes.
    fn list(&mut self, length: u32) -> Result<(), Error>;
}

pub(crate) fn unwritten(source: io::Error) -> Error {
    Error::io("write", "the archive")(source)
}

pub(crate) fn length_of(id: Sha256, content: &[u8]) -> Result<u32, Error> {
    u32::try_from(content.len()).map_err(|error| Error::damaged(format!("chunk {id}"), error))
}

/// Reads and verifies the chunks of files, and hashes several at a time.
pub(crate) struct Lookahead<'a> {
    repository: &'a Repository,
    /// The next chunks, each with the hash that it was found to have.
    ahead: VecDeque<(Sha256, Vec<u8>)>,
    turn: Option<MutexGuard<'a, ()>>,
}

impl<'a> Lookahead<'a> {
    pub(crate) fn new(repository: &'a Repository) -> Self {
        Self {
            repository,
            ahead: VecDeque::new(),
            turn: None,
        }
    }

    /// See [`Output::expect`].
    pub(crate) fn expect(&mut self, coming: &[Sha256]) {
        self.turn = self.turn.take().or_else(|| self.repository.reading_ahead.try_lock());
        if self.turn.is_none() || !self.ahead.is_empty() || coming.len() < 2 {
            return;
        }
        let mut bytes = 0;
        let contents = Vec::from_iter(coming.iter().map_while(|id| {
            let (chunk, frame) = (bytes < hash::portion()).then(|| frame_of(self.repository, *id))??;
            let length = Some(chunk.length as usize).filter(|length| length <= USUAL.end())?;
            bytes += length;
            zstd::bulk::decompress(&frame, length).ok()
        }));
        let hashes = hash::each(&Vec::from_iter(contents.iter().map(Vec::as_slice)));
        self.ahead.extend(hashes.into_iter().zip(contents));
    }

    pub(crate) fn content(&mut self, id: Sha256) -> Result<Vec<u8>, Error> {
        match self.ahead.pop_front() {
            Some((found, content)) if found == id => Ok(content),
            _ => self.repository.blob(BlobKind::Data, id),
        }
    }
}

/// The archive as it was.
pub(crate) struct InBytes<'a, W: Write> {
    chunks: Lookahead<'a>,
    archive: Assembler<W>,
}

impl<'a, W: Write> InBytes<'a, W> {
    pub(crate) fn new(repository: &'a Repository, out: W) -> Result<Self, Error> {
        Ok(Self {
            chunks: Lookahead::new(repository),
            archive: Assembler::new(out).map_err(unwritten)?,
        })
    }

    pub(crate) fn finish(mut self) -> Result<(), Error> {
        self.archive.get_mut().flush().map_err(unwritten)
    }
}

impl<W: Write> Output for InBytes<'_, W> {
    fn entry(&mut self, item: &Item) -> Result<(), Error> {
        self.archive.entry(item).map_err(unwritten)
    }

    fn expect(&mut self, coming: &[Sha256]) {
        self.chunks.expect(coming);
    }

    fn chunk(&mut self, id: Sha256) -> Result<u32, Error> {
        let content = self.chunks.content(id)?;
        self.archive.content(&content).map_err(unwritten)?;
        length_of(id, &content)
    }

    fn list(&mut self, length: u32) -> Result<(), Error> {
        self.archive.list(length).map_err(unwritten)
    }
}

/// Its chunks, without decompressing them.
pub(crate) struct InChunks<'a, W: Write> {
    repository: &'a Repository,
    reader: Reader<'a>,
    archive: Writer<W>,
}

impl<'a, W: Write> InChunks<'a, W> {
    pub(crate) fn new(repository: &'a Repository, out: W) -> Result<Self, Error> {
        let archive = Writer::new(out).map_err(unwritten)?;
        Ok(Self {
            repository,
            reader: Reader::new(repository),
            archive,
        })
    }

    /// Ends the archive, which has this size and hash.
    pub(crate) fn finish(self, size: u64, sha256: Sha256) -> Result<(), Error> {
        self.archive.finish(size, sha256).map_err(unwritten)
    }
}

impl<W: Write> Output for InChunks<'_, W> {
    fn entry(&mut self, item: &Item) -> Result<(), Error> {
        self.archive.entry(item).map_err(unwritten)
    }

    fn expect(&mut self, coming: &[Sha256]) {
        self.reader.expect(coming);
    }

    fn chunk(&mut self, id: Sha256) -> Result<u32, Error> {
        let (chunk, frame) = stored(self.repository, &mut self.reader, id)?;
        self.archive.chunk(chunk, &frame).map_err(unwritten)?;
        Ok(chunk.length)
    }

    fn list(&mut self, length: u32) -> Result<(), Error> {
        self.archive.list(length).map_err(unwritten)
    }
}

/// A chunk as it is stored: one frame. The node checks its content.
pub(crate) fn stored(repository: &Repository, reader: &mut Reader<'_>, id: Sha256) -> Result<(Chunk, Bytes), Error> {
    if let Some((blob, frame)) = reader.next(id)
        && let Some(length) = blob.uncompressed_length
    {
        return Ok((Chunk { id, length }, frame.into()));
    }
    if let Some(found) = frame_of(repository, id) {
        return Ok(found);
    }
    // It is not compressed, or damaged. This says what is wrong.
    let content = repository.blob(BlobKind::Data, id)?;
    let length = length_of(id, &content)?;
    Ok((Chunk { id, length }, compressed(&content)?.into()))
}

/// A usual chunk from the first pack in which it is authentic.
fn frame_of(repository: &Repository, id: Sha256) -> Option<(Chunk, Bytes)> {
    let places: Vec<(Known, Blob)> = repository.index().find(BlobKind::Data, id).collect();
    for (pack, blob) in places {
        let (Some(length), true) = (blob.uncompressed_length, is_usual(&blob)) else {
            continue;
        };
        let (name, at) = (pack.id.to_string(), u64::from(blob.offset));
        let sealed = repository
            .backend()
            .read_at(Kind::Pack, &name, at, blob.length as usize);
        if let Some(frame) = sealed
            .ok()
            .and_then(|sealed| repository.key().open_in_place(sealed).ok()?)
        {
            return Some((Chunk { id, length }, frame));
        }
    }
    None
}
