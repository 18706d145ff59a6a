//! A node sends an archive in chunks.
//!
//! One thread reads, cuts and hashes. While it fills the next batch of chunks, the caller's thread offers the one before and sends what is
//! wanted, so the time that a question takes on a slow network hardly matters.

use std::io::{self, Write};
use std::sync::mpsc::{self, Sender, channel, sync_channel};

use kbo_core::ids::RunId;
use kbo_core::manifest::Hashed;
use kbo_core::ports::node::ArchiveReport;
use kbo_core::ports::query::{Answer, Inquiry};
use kbo_core::ports::stream::{Query, Response};
use zstd::bulk::Compressor;
use zstd::zstd_safe::compress_bound;

use super::chunk_sink::{Batch, ChunkSink, Job, Part};
use crate::error::Error;
use crate::format::chunk::CutKey;
use crate::format::chunked::{LEVEL, Writer};
use crate::format::encoder::Options;
use crate::node::work::DirSpec;
use crate::node::writer::{self, Snapshots};

/// Takes an archive in chunks.
pub trait Receiver: Write + Send {
    /// Answers a question about the chunks.
    ///
    /// # Errors
    /// The receiver is gone.
    fn ask(&mut self, query: Query) -> io::Result<Response>;

    /// Answers any inquiry. By default the receiver keeps no notes, so every file is read.
    ///
    /// # Errors
    /// The receiver is gone.
    fn inquire(&mut self, inquiry: Inquiry) -> io::Result<Answer> {
        match inquiry {
            Inquiry::Chunks(query) => self.ask(query).map(Answer::Chunks),
            _ => Ok(Answer::Nothing),
        }
    }
}

/// Streams the run's snapshots of `dirs` as [`writer::write`] does at level 0, but in chunks: of those that the receiver has, only the names.
/// `threads` compress the others. The archive is hashed by its chunks.
///
/// # Errors
/// As for [`writer::write`].
pub fn write(
    run: &RunId,
    dirs: &[DirSpec],
    key: CutKey,
    threads: u32,
    to: &mut dyn Receiver,
    progress: &dyn Fn(u64),
    cancel: &dyn Fn() -> bool,
) -> Result<ArchiveReport, Error> {
    let (snapshots, files) = (Snapshots::open(run, dirs)?, writer::files(run, dirs)?);
    let compressors = (0..Options { level: LEVEL, threads }.workers()).map(|_| Compressor::new(LEVEL));
    let mut sender = ChunkSender {
        writer: Writer::new(to).map_err(Error::failed_to_write)?,
        compressors: compressors.collect::<Result<_, _>>().map_err(Error::failed_to_write)?,
        frames: vec![],
    };
    let ((jobs, due), (sent, spare)) = (sync_channel(0), channel());
    let report = std::thread::scope(|scope| {
        let cutter = scope.spawn(move || {
            let mut sink = ChunkSink::new(key, files, jobs, spare);
            let read = snapshots.pack(&mut sink)?;
            let begin = |sink: &mut ChunkSink<_>, length| {
                sink.list(length);
                Ok(())
            };
            read.report(sink, Hashed::Chunks, begin, ChunkSink::close)
        });
        // If the sender fails, the cutter only misses it. If the cutter fails, the sender has nothing more to do.
        sender.all(due, &sent, progress, cancel).and(result_of(cutter))
    })?;
    let finished = sender.writer.finish(report.size, report.sha256);
    finished.map(|()| report).map_err(Error::failed_to_write)
}

fn result_of<T>(thread: std::thread::ScopedJoinHandle<'_, T>) -> T {
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

fn unfitting() -> io::Error {
    io::Error::other("the answer does not match the question about the chunks")
}

struct ChunkSender<'a> {
    writer: Writer<&'a mut dyn Receiver>,
    /// One for each thread.
    compressors: Vec<Compressor<'static>>,
    /// The frames of a batch. What the threads allocated themselves, the allocator would keep for each of them.
    frames: Vec<u8>,
}

impl ChunkSender<'_> {
    fn all(
        &mut self,
        jobs: mpsc::Receiver<Job>,
        sent: &Sender<Vec<u8>>,
        progress: &dyn Fn(u64),
        cancel: &dyn Fn() -> bool,
    ) -> Result<(), Error> {
        for job in jobs {
            if cancel() {
                return Err(Error::Interrupted);
            }
            // A cutter that has ended needs neither an answer nor a buffer.
            match job {
                Job::Hints(segments, answer) => {
                    drop(answer.send(self.hints(segments).map_err(Error::failed_to_write)?))
                }
                Job::Send(batch) => {
                    self.send(&batch).map_err(Error::failed_to_write)?;
                    progress(batch.done);
                    drop(sent.send(batch.bytes));
                }
            }
        }
        Ok(())
    }

    fn hints(&mut self, segments: Vec<String>) -> io::Result<Vec<Vec<u32>>> {
        match self.writer.get_mut().ask(Query::Hints(segments))? {
            Response::Hints(hints) => Ok(hints),
            Response::Wanted(_) => Err(unfitting()),
        }
    }

    /// Writes a batch with the content that is wanted.
    fn send(&mut self, batch: &Batch) -> io::Result<()> {
        let wanted = self.offer(batch)?;
        let mut frames = compress(&wanted, &mut self.compressors, &mut self.frames)?.into_iter();
        batch.parts.iter().try_for_each(|part| match part {
            Part::Entry(item) => self.writer.entry(item),
            Part::Chunk(chunk, _) => self.writer.chunk(*chunk, frames.next().unwrap_or_default()),
            Part::List(length) => self.writer.list(*length),
        })
    }

    /// Offers the chunks of a batch. Returns the content of each, which is empty if it is not wanted.
    fn offer<'b>(&mut self, batch: &'b Batch) -> io::Result<Vec<&'b [u8]>> {
        let chunks = batch.parts.iter().filter_map(|part| match part {
            Part::Chunk(chunk, at) => Some((chunk.id, &batch.bytes[at.clone()])),
            Part::Entry(_) | Part::List(_) => None,
        });
        let (ids, contents): (Vec<_>, Vec<&[u8]>) = chunks.unzip();
        if ids.is_empty() {
            return Ok(contents);
        }
        let answer = match self.writer.get_mut().ask(Query::Offer(ids))? {
            Response::Wanted(answer) if answer.len() == contents.len() => answer,
            _ => return Err(unfitting()),
        };
        let wanted = |(content, is_wanted)| if is_wanted { content } else { &[][..] };
        Ok(contents.into_iter().zip(answer).map(wanted).collect())
    }
}

/// Compresses each content into a frame within `room`. An empty one has an empty frame.
fn compress<'r>(
    contents: &[&[u8]],
    compressors: &mut [Compressor<'static>],
    room: &'r mut Vec<u8>,
) -> io::Result<Vec<&'r [u8]>> {
    let most = |content: &&[u8]| {
        if content.is_empty() {
            0
        } else {
            compress_bound(content.len())
        }
    };
    let needed = contents.iter().map(most).sum();
    if room.len() < needed {
        // It is not copied, and pages that no frame reaches take no memory.
        *room = vec![0; needed.next_power_of_two()];
    }
    let mut room = &mut room[..];
    let place = |content| room.split_off_mut(..most(content)).unwrap_or_default();
    let mut frames: Vec<&mut [u8]> = contents.iter().map(place).collect();
    let mut wanted: Vec<_> = contents
        .iter()
        .zip(&mut frames)
        .filter(|(content, _)| !content.is_empty())
        .collect();
    let share = wanted.len().div_ceil(compressors.len()).max(1);
    std::thread::scope(|scope| {
        let shares = wanted.chunks_mut(share).zip(compressors);
        let workers: Vec<_> = shares
            .map(|(some, compressor)| scope.spawn(|| compress_each(compressor, some)))
            .collect();
        workers.into_iter().try_for_each(result_of)
    })?;
    Ok(frames.into_iter().map(|frame| &*frame).collect())
}

/// Compresses each content into its place, which shrinks to the frame.
fn compress_each(compressor: &mut Compressor<'_>, chunks: &mut [(&&[u8], &mut &mut [u8])]) -> io::Result<()> {
    for (content, place) in chunks {
        let length = compressor.compress_to_buffer(content, &mut ***place)?;
        **place = &mut std::mem::take(*place)[..length];
    }
    Ok(())
}
