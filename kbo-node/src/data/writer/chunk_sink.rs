//! Cuts and hashes the files of a snapshot in the buffer into which they are read.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::ops::Range;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use kbo_archive::format::chunk::{CutKey, Cutter, UNCUT, has_batches};
use kbo_archive::format::chunked::{Chunk, Outline};
use kbo_archive::format::tar::Item;
use kbo_archive::format::writer::EntrySink;
use kbo_core::manifest::Sha256;
use kbo_core::ports::stream::{HINTED_FILES, Query, Response};
use kbo_disk::error::Error;
use kbo_disk::hash;
use kbo_sha256::Hasher;

use super::notes::Known;
use super::{Ahead, SnapshotSink};

/// Every part of a batch counts for so many bytes besides its content, which limits the number of small ones.
const PART: usize = 1 << 10;
/// Bytes that are read at once. They are still in the processor's cache when their checksums are computed.
const READ: usize = 256 << 10;

/// Part of an archive.
pub(super) enum Part {
    Entry(Item),
    /// A chunk, and where its content is in the batch.
    Chunk(Chunk, Range<usize>),
    /// A chunk of the previous backup, which the receiver has.
    Known(Chunk),
    List(u32),
}

/// Parts that are offered and sent together.
pub(super) struct Batch {
    pub(super) parts: Vec<Part>,
    pub(super) bytes: Vec<u8>,
    /// Bytes of files up to its end.
    pub(super) done: u64,
}

/// What the thread that sends has to do.
pub(super) enum Job {
    Send(Batch),
    Ask(Query, SyncSender<Response>),
}

/// The way to the thread that sends. If that has ended, it reports why.
#[derive(Clone)]
pub(super) struct Jobs(pub(super) SyncSender<Job>);

impl Jobs {
    fn add(&self, job: Job) -> Result<(), Error> {
        self.0.send(job).map_err(|_| Error::Interrupted)
    }

    pub(super) fn ask(&self, query: Query) -> Result<Response, Error> {
        let (answer, answered) = sync_channel(1);
        self.add(Job::Ask(query, answer))?;
        answered.recv().map_err(|_| Error::Interrupted)
    }
}

pub(super) fn unfitting() -> io::Error {
    io::Error::other("the answer does not match the question about the chunks")
}

/// Chunks as what carries entries. The list of files is written to it.
pub(super) struct ChunkSink {
    key: CutKey,
    jobs: Jobs,
    /// The bytes of batches that have been sent.
    spare: Receiver<Vec<u8>>,
    /// The files that no hints have been asked for yet.
    ahead: Ahead,
    /// The hints for the next segments.
    hints: VecDeque<Vec<u32>>,
    batch: Batch,
    /// What the parts of the batch count for.
    weight: usize,
    /// What has been read into the batch, and is in no chunk yet.
    uncut: Range<usize>,
    /// Chunks of the current file that have been cut. Several are hashed faster together than one by one.
    unhashed: Vec<Range<usize>>,
    cutter: Cutter,
    /// Hashes the current file, unless it is a segment: those are nearly all bytes, and their chunks have hashes.
    file: Option<Hasher>,
    /// The chunks of the current file.
    pieces: Vec<(u64, Sha256)>,
    outline: Outline,
}

/// Bytes of a batch. One is being cut while another is being sent, and an agent should use little memory.
fn batch_size() -> usize {
    hash::portion().max(UNCUT + UNCUT / 2)
}

fn buffer() -> Vec<u8> {
    vec![0; batch_size() + READ]
}

impl ChunkSink {
    /// `ahead` are the paths of the files with content that will come.
    pub(super) fn new(key: CutKey, ahead: Ahead, jobs: Jobs, spare: Receiver<Vec<u8>>) -> Self {
        Self {
            key,
            jobs,
            spare,
            ahead,
            hints: VecDeque::new(),
            batch: Batch {
                parts: vec![],
                bytes: buffer(),
                done: 0,
            },
            weight: 0,
            uncut: 0..0,
            unhashed: vec![],
            cutter: Cutter::new(key, ""),
            file: None,
            pieces: vec![],
            outline: Outline::default(),
        }
    }

    /// The list of files begins, with so many bytes.
    pub(super) fn list(&mut self, length: u32) {
        self.outline.list(length);
        self.cutter = Cutter::new(self.key, "");
        self.add(Part::List(length));
    }

    /// Passes on the rest. Returns the size and hash of the archive.
    pub(super) fn close(mut self) -> io::Result<(u64, Sha256)> {
        self.cut(true).and_then(|()| self.pass()).map_err(io::Error::other)?;
        Ok((self.outline.size(), self.outline.sha256()))
    }

    /// The hints for the next segment. One question covers many segments, because each waits for the network.
    fn next_hints(&mut self) -> Result<Vec<u32>, Error> {
        if self.hints.is_empty() {
            let segments = self.ahead.by_ref().filter(|path| has_batches(path));
            let segments: Vec<String> = segments.take(HINTED_FILES).collect();
            let count = segments.len();
            let Response::Hints(hints) = self.jobs.ask(Query::Hints(segments))? else {
                return Err(Error::failed_to_write(unfitting()));
            };
            self.hints = hints.into();
            self.hints.resize(count, vec![]);
        }
        Ok(self.hints.pop_front().unwrap_or_default())
    }

    fn add(&mut self, part: Part) {
        if let Part::Chunk(chunk, _) | Part::Known(chunk) = part {
            self.outline.chunk(chunk);
            self.pieces.push((chunk.length.into(), chunk.id));
        }
        self.batch.parts.push(part);
        self.weight += PART;
    }

    /// Makes chunks of what has been read, and passes the batch on once it is full.
    fn cut(&mut self, is_all: bool) -> Result<(), Error> {
        while let Some(length) = self.cutter.cut(&self.batch.bytes[self.uncut.clone()], is_all) {
            let at = self.uncut.start..self.uncut.start + length;
            self.uncut.start = at.end;
            self.weight += length;
            self.unhashed.push(at);
        }
        let is_full = self.weight + self.uncut.len() >= batch_size();
        if is_all || is_full {
            self.hash()?;
        }
        if is_full { self.pass() } else { Ok(()) }
    }

    fn hash(&mut self) -> Result<(), Error> {
        let places = std::mem::take(&mut self.unhashed);
        let contents: Vec<&[u8]> = places.iter().map(|at| &self.batch.bytes[at.clone()]).collect();
        if let Some(file) = &mut self.file {
            contents.iter().for_each(|content| file.update(content));
        }
        for (id, at) in hash::each(&contents).into_iter().zip(places) {
            let length = u32::try_from(at.len()).map_err(|_| Error::state("a chunk is too long"))?;
            self.add(Part::Chunk(Chunk { id, length }, at));
        }
        Ok(())
    }

    fn pass(&mut self) -> Result<(), Error> {
        let uncut = self.batch.bytes[self.uncut.clone()].to_vec();
        let full = Batch {
            parts: std::mem::take(&mut self.batch.parts),
            bytes: std::mem::take(&mut self.batch.bytes),
            done: self.batch.done,
        };
        self.jobs.add(Job::Send(full))?;
        // The sender takes a batch when it is done with the one before, so there are only two buffers.
        self.batch.bytes = self.spare.try_recv().unwrap_or_else(|_| buffer());
        (self.weight, self.uncut) = (0, 0..uncut.len());
        self.batch.bytes[self.uncut.clone()].copy_from_slice(&uncut);
        Ok(())
    }
}

impl SnapshotSink for ChunkSink {
    fn skip(&mut self, known: &Known, read: u64) -> Result<(), Error> {
        known.chunks.iter().for_each(|chunk| self.add(Part::Known(*chunk)));
        self.file = None;
        self.cutter.skip_to(known.skipped(), known.size);
        self.batch.done += known.skipped();
        // Reading takes time, and only a batch that is passed on shows progress.
        self.weight += usize::try_from(read).unwrap_or(usize::MAX).min(batch_size());
        Ok(())
    }
}

impl EntrySink for ChunkSink {
    fn begin(&mut self, item: &Item) -> Result<(), Error> {
        let is_segment = item.size() > 0 && has_batches(&item.path);
        self.file = (!is_segment).then(Hasher::default);
        self.cutter = match is_segment {
            true => Cutter::new(self.key, &item.path).hinted(self.next_hints()?),
            false => Cutter::new(self.key, &item.path),
        };
        self.pieces.clear();
        self.outline.entry(item);
        self.add(Part::Entry(item.clone()));
        Ok(())
    }

    fn room(&mut self) -> Result<&mut [u8], Error> {
        self.cut(false)?;
        Ok(&mut self.batch.bytes[self.uncut.end..][..READ])
    }

    fn fill(&mut self, count: usize) -> &[u8] {
        self.batch.done += count as u64;
        self.uncut.end += count;
        &self.batch.bytes[self.uncut.end - count..self.uncut.end]
    }

    fn end(&mut self, item: &Item) -> Result<Option<Sha256>, Error> {
        self.cut(true)?;
        let only = self.pieces.last().filter(|(length, _)| *length == item.size());
        let hashed = self.file.take().map(|file| Sha256(file.finish()));
        Ok(hashed.or(only.map(|(_, id)| *id)))
    }

    fn pieces(&self) -> &[(u64, Sha256)] {
        &self.pieces
    }

    fn finish(&mut self, _is_whole: bool) -> Result<(), Error> {
        // Only a record of its own ends the stream.
        Ok(())
    }
}

impl Write for ChunkSink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let room = self.room().map_err(io::Error::other)?;
        let count = room.len().min(bytes.len());
        room[..count].copy_from_slice(&bytes[..count]);
        self.uncut.end += count;
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
