//! A node receives an archive in chunks.

use std::io::{Read, Write};
use std::ops::Range;

use kbo_core::manifest::{Hashed, Sha256};
use kbo_disk::error::Error;
use kbo_disk::hash;
use kbo_disk::hash::Hasher;
use zstd::bulk::Decompressor;

use super::records::{Record, Records};
use super::sum::Sum;
use super::{Chunk, compare, damaged};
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
        bytes: vec![0; hash::portion() + crate::format::chunk::LONGEST],
        lanes: vec![],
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

/// The chunks in the lanes of the hash. The next one comes as soon as one has ended, so the lanes stay full although chunks differ in length,
/// and whoever takes the tar never waits long.
struct Unchecked {
    zstd: Decompressor<'static>,
    bytes: Vec<u8>,
    /// In the order of their places.
    lanes: Vec<Lane>,
}

struct Lane {
    file: String,
    chunk: Chunk,
    hasher: Hasher,
    /// The place of what is not hashed yet.
    rest: Range<usize>,
}

impl Unchecked {
    /// Returns the content of a chunk, which has the right length.
    fn add(&mut self, file: &str, chunk: Chunk, frame: &[u8]) -> Result<&[u8], Error> {
        let (at, gap) = loop {
            match self.gap_for(chunk) {
                Some(found) if self.lanes.len() < kbo_sha256::lanes() => break found,
                _ => self.advance()?,
            }
        };
        let rest = gap.start..gap.start + chunk.length as usize;
        let length = self
            .zstd
            .decompress_to_buffer(frame, &mut self.bytes[gap])
            .map_err(|error| damaged(chunk, &error));
        length
            .and_then(|length| compare(chunk, length as u64, chunk.id))
            .map_err(|error| within(file, &error))?;
        let lane = Lane {
            file: file.to_owned(),
            chunk,
            hasher: Hasher::default(),
            rest: rest.clone(),
        };
        self.lanes.insert(at, lane);
        Ok(&self.bytes[rest])
    }

    /// The first free place that is longer than the chunk, with the number of lanes before it. Without lanes there always is one.
    fn gap_for(&self, chunk: Chunk) -> Option<(usize, Range<usize>)> {
        let starts = [0].into_iter().chain(self.lanes.iter().map(|lane| lane.rest.end));
        let ends = self.lanes.iter().map(|lane| lane.rest.start).chain([self.bytes.len()]);
        let mut gaps = starts.zip(ends).map(|(start, end)| start..end).enumerate();
        gaps.find(|(_, gap)| gap.len() > chunk.length as usize)
    }

    /// Hashes until a chunk has ended, and checks it.
    fn advance(&mut self) -> Result<(), Error> {
        let shortest = self.lanes.iter().map(|lane| lane.rest.len()).min().unwrap_or_default();
        Hasher::update_each(self.lanes.iter_mut().map(|Lane { hasher, rest, .. }| {
            let piece = &self.bytes[rest.start..][..rest.len().min(shortest.next_multiple_of(hash::BLOCK))];
            rest.start += piece.len();
            (hasher, piece)
        }));
        for lane in self.lanes.extract_if(.., |lane| lane.rest.is_empty()) {
            let (size, hash) = (lane.hasher.size(), Sha256(lane.hasher.finish()));
            compare(lane.chunk, size, hash).map_err(|error| within(&lane.file, &error))?;
        }
        Ok(())
    }

    fn check(&mut self) -> Result<(), Error> {
        while !self.lanes.is_empty() {
            self.advance()?;
        }
        Ok(())
    }
}

fn within(file: &str, error: &Error) -> Error {
    Error::Damaged(format!("{file}: {error}"))
}

#[test]
fn a_forged_chunk_is_found_wherever_it_is_among_chunks_that_compete_for_the_memory() {
    let contents = Vec::from_iter((1..60_u8).map(|at| vec![at; 1 + usize::from(at).pow(3) % 1999]));
    for forged in (0..contents.len()).map(Some).chain([None]) {
        let mut unchecked = Unchecked {
            zstd: Decompressor::new().unwrap(),
            bytes: vec![0; 3000],
            lanes: vec![],
        };
        let added = contents.iter().enumerate().try_for_each(|(at, content)| {
            let (mut sent, length) = (content.clone(), content.len().try_into().unwrap());
            sent[content.len() - 1] += u8::from(forged == Some(at));
            let chunk = Chunk {
                id: hash::of(content),
                length,
            };
            assert_eq!(
                unchecked.add(&at.to_string(), chunk, &super::compress(&sent).unwrap())?,
                sent
            );
            Ok(())
        });
        let error = unchecked.check().and(added).err().map(|error| error.to_string());
        assert_eq!(
            error.map(|text| text.split(':').next().unwrap().parse().unwrap()),
            forged
        );
    }
}
