//! A node receives an archive in chunks.

use std::io::{Cursor, Read, Write};
use std::ops::Range;

use kbo_core::manifest::{Hashed, Sha256};
use zstd::bulk::Decompressor;

use super::records::{Record, Records};
use super::sum::Sum;
use super::{Chunk, compare, damaged};
use crate::disk::hash;
use crate::error::Error;
use crate::format::tar::{BLOCK, padding};

/// Writes the tar of an archive whose [`MAGIC`](super::MAGIC) has been read, and checks every chunk on the way. Returns the size of the
/// archive that the chunks make, and its hash of the kind that `hashed` names. Several chunks are checked together after they were written, so
/// the tar counts only if this succeeds.
///
/// `progress` receives the number of bytes decompressed so far. `cancel` is polled regularly.
///
/// # Errors
/// [`Error::Damaged`] names the file with a damaged chunk. [`Error::Interrupted`] after `cancel`; those of the source and of `tar`.
pub fn join(
    source: &mut dyn Read,
    hashed: Hashed,
    tar: &mut dyn Write,
    progress: &dyn Fn(u64),
    cancel: &dyn Fn() -> bool,
) -> Result<(u64, Sha256), Error> {
    let mut unchecked = Unchecked {
        zstd: Decompressor::new().map_err(Error::failed_to_read)?,
        // Pages that are not written take no memory.
        bytes: Vec::with_capacity(hash::portion() + crate::format::chunk::LONGEST),
        chunks: vec![],
    };
    let joined = write(&mut unchecked, Records::new(source), hashed, tar, progress, cancel);
    // A damaged chunk is the cause of whatever has failed after it.
    unchecked.check().and(joined)
}

fn write(
    unchecked: &mut Unchecked,
    mut records: Records<&mut dyn Read>,
    hashed: Hashed,
    tar: &mut dyn Write,
    progress: &dyn Fn(u64),
    cancel: &dyn Fn() -> bool,
) -> Result<(u64, Sha256), Error> {
    let mut sum = (hashed == Hashed::Bytes).then(Sum::new);
    // The file whose chunks arrive; `None` for the list.
    let mut path = None;
    // Bytes that fill up the last file, and those of the tar so far.
    let (mut unpadded, mut done) = (0, 0);
    while !cancel() {
        let record = records.read()?;
        let bytes: &[u8] = match &record {
            Record::Entry(item) => {
                path = Some(item.path.clone());
                &[
                    vec![0; std::mem::replace(&mut unpadded, padding(item.size()))],
                    item.header(),
                ]
                .concat()
            }
            Record::Chunk(chunk, frame) => {
                unchecked.add(path.as_deref().unwrap_or("the list of files"), *chunk, frame)?
            }
            Record::List(_) => &vec![0; unpadded + 2 * BLOCK],
            Record::End { sha256, .. } if sum.is_none() && *sha256 != records.outline().sha256() => {
                let found = records.outline().sha256();
                return Err(Error::Damaged(format!(
                    "the archive is damaged: its SHA-256 is {found} instead of {sha256}"
                )));
            }
            Record::End { size, .. } => {
                return Ok((*size, sum.map_or_else(|| records.outline().sha256(), Sum::finish)));
            }
        };
        sum.iter_mut().for_each(|sum| sum.update(bytes));
        match record {
            Record::List(length) => {
                path = None;
                sum.iter_mut().for_each(|sum| sum.list(length));
            }
            Record::Chunk(..) if path.is_none() => continue,
            Record::Chunk(_, frame) => records.reuse(frame),
            _ => {}
        }
        tar.write_all(bytes).map_err(Error::failed_to_write)?;
        done += bytes.len() as u64;
        progress(done);
    }
    Err(Error::Interrupted)
}

/// Most chunks that are checked together. Each keeps the name of its file.
const MOST_CHUNKS: usize = 64;

/// Chunks that wait for others, with which they share the lanes of the hash.
struct Unchecked {
    zstd: Decompressor<'static>,
    bytes: Vec<u8>,
    /// Each with its file, and its place in the bytes.
    chunks: Vec<(String, Chunk, Range<usize>)>,
}

impl Unchecked {
    /// Returns the content of a chunk, which has the right length.
    fn add(&mut self, file: &str, chunk: Chunk, frame: &[u8]) -> Result<&[u8], Error> {
        if self.bytes.len() >= hash::portion() || self.chunks.len() >= MOST_CHUNKS {
            self.check()?;
        }
        let start = self.bytes.len();
        let mut room = Cursor::new(&mut self.bytes);
        room.set_position(start as u64);
        let length = self
            .zstd
            .decompress_to_buffer(frame, &mut room)
            .map_err(|error| damaged(chunk, &error));
        length
            .and_then(|length| compare(chunk, length as u64, chunk.id))
            .map_err(|error| within(file, &error))?;
        self.chunks.push((file.to_owned(), chunk, start..self.bytes.len()));
        Ok(&self.bytes[start..])
    }

    fn check(&mut self) -> Result<(), Error> {
        let hashes = hash::each(&Vec::from_iter(
            self.chunks.iter().map(|(.., at)| &self.bytes[at.clone()]),
        ));
        self.bytes.clear();
        self.chunks
            .drain(..)
            .zip(hashes)
            .try_for_each(|((file, chunk, at), hash)| {
                compare(chunk, at.len() as u64, hash).map_err(|error| within(&file, &error))
            })
    }
}

fn within(file: &str, error: &Error) -> Error {
    Error::Damaged(format!("{file}: {error}"))
}
