//! A node sends an archive in chunks.
//!
//! One thread reads, cuts and hashes. While it fills the next batch of chunks, the caller's thread offers the one before and sends what is
//! wanted, so the time that a question takes on a slow network hardly matters. Each chunk leaves as soon as it is compressed.

use std::io::{self, Write};
use std::rc::Rc;
use std::sync::mpsc::{self, Sender, channel, sync_channel};

use kbo_archive::format::chunk::CutKey;
use kbo_archive::format::chunked::{LEVEL, Writer};
use kbo_archive::format::encoder::Options;
use kbo_core::ids::RunId;
use kbo_core::inventory::DirSpec;
use kbo_core::manifest::Hashed;
use kbo_core::ports::node::ArchiveReport;
use kbo_core::ports::stream::{Query, Response};
use kbo_disk::error::Error;
use zstd::bulk::Compressor;
use zstd::zstd_safe::compress_bound;

use super::Snapshots;
use super::chunk_sink::{Batch, ChunkSink, Job, Jobs, Part, unfitting};
use super::notebook::Notebook;
use super::notes::is_noted;
use crate::data::writer;

/// Bytes of the chunks that are offered and compressed together, which limits the memory for their frames.
const GROUP: usize = 11 << 20;

/// Takes an archive in chunks.
pub trait Receiver: Write + Send {
    /// Answers a question about the chunks, or about the notes of the previous backup.
    ///
    /// # Errors
    /// The receiver is gone.
    fn ask(&mut self, query: Query) -> io::Result<Response>;
}

/// Streams the run's snapshots of `dirs` as [`writer::write`] does at level 0, but in chunks: of those that the receiver has, only the names.
/// `threads` compress the others. The archive is hashed by its chunks. If the receiver keeps notes, only what is new is read.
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
    let snapshots = Snapshots::open(run, dirs)?;
    let files = writer::ahead(run, dirs, |entry| entry.len() > 0)?;
    let mut noted = writer::ahead(run, dirs, is_noted)?.peekable();
    let compressors = (0..Options { level: LEVEL, threads }.workers()).map(|_| Compressor::new(LEVEL));
    let mut sender = ChunkSender {
        writer: Writer::new(to).map_err(Error::failed_to_write)?,
        compressors: compressors.collect::<Result<_, _>>().map_err(Error::failed_to_write)?,
        frames: vec![],
    };
    let ((jobs, due), (sent, spare)) = (sync_channel(0), channel());
    let report = std::thread::scope(|scope| {
        let cutter = scope.spawn(move || {
            let jobs = Jobs(jobs);
            let notebook = match noted.peek() {
                Some(_) => Notebook::open(
                    jobs.clone(),
                    [Box::new(noted), writer::ahead(run, dirs, is_noted)?],
                    run.time(),
                )?,
                None => None,
            };
            let mut sink = ChunkSink::new(key, files, jobs, spare);
            let read = snapshots.pack(&mut sink, notebook)?;
            let begin = |sink: &mut ChunkSink, length| {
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

struct ChunkSender<'a> {
    writer: Writer<&'a mut dyn Receiver>,
    /// One for each thread.
    compressors: Vec<Compressor<'static>>,
    /// The frames of a group. What the threads allocated themselves, the allocator would keep for each of them.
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
                Job::Ask(query, answer) => {
                    drop(answer.send(self.writer.get_mut().ask(query).map_err(Error::failed_to_write)?));
                }
                Job::Send(batch) => {
                    self.send(&batch).map_err(Error::failed_to_write)?;
                    // The repository holds memory for a chunk until it has all of it.
                    self.writer.get_mut().flush().map_err(Error::failed_to_write)?;
                    progress(batch.done);
                    drop(sent.send(batch.bytes));
                }
            }
        }
        Ok(())
    }

    /// Writes a batch with the content that is wanted.
    fn send(&mut self, batch: &Batch) -> io::Result<()> {
        let mut bytes = 0;
        let ends_group = |part: &Part| {
            let Part::Chunk(_, at) = part else { return false };
            bytes += at.len();
            bytes >= GROUP && std::mem::take(&mut bytes) > 0
        };
        batch
            .parts
            .split_inclusive(ends_group)
            .try_for_each(|parts| self.send_group(parts, &batch.bytes))
    }

    fn send_group(&mut self, parts: &[Part], bytes: &[u8]) -> io::Result<()> {
        let wanted = self.offer(parts, bytes)?;
        std::thread::scope(|scope| {
            let mut frames = compress(scope, &wanted, &mut self.compressors, &mut self.frames).into_iter();
            parts.iter().try_for_each(|part| match part {
                Part::Entry(item) => self.writer.entry(item),
                Part::Chunk(chunk, _) => match frames.next().flatten() {
                    Some(frame) => self.writer.chunk(*chunk, frame.recv().map_err(io::Error::other)??),
                    None => self.writer.chunk(*chunk, &[]),
                },
                Part::Known(chunk) => self.writer.chunk(*chunk, &[]),
                Part::List(length) => self.writer.list(*length),
            })
        })
    }

    /// Offers the chunks of a group. Returns the content of each, which is empty if it is not wanted.
    fn offer<'b>(&mut self, parts: &[Part], bytes: &'b [u8]) -> io::Result<Vec<&'b [u8]>> {
        let chunks = parts.iter().filter_map(|part| match part {
            Part::Chunk(chunk, at) => Some((chunk.id, &bytes[at.clone()])),
            Part::Entry(_) | Part::Known(_) | Part::List(_) => None,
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

/// A frame that another thread is making.
type Frame<'s> = Rc<mpsc::Receiver<io::Result<&'s [u8]>>>;

/// Begins to compress each content that is not empty into a frame within `room`. The frames must be received in their order.
fn compress<'s>(
    scope: &'s std::thread::Scope<'s, '_>,
    contents: &[&'s [u8]],
    compressors: &'s mut [Compressor<'static>],
    room: &'s mut Vec<u8>,
) -> Vec<Option<Frame<'s>>> {
    let wanted = || contents.iter().filter(|content| !content.is_empty());
    let needed = wanted().map(|content| compress_bound(content.len())).sum();
    if room.len() < needed {
        // It is not copied, and pages that no frame reaches take no memory.
        *room = vec![0; needed.next_power_of_two()];
    }
    let start = |compressor: &'s mut Compressor<'static>| {
        let ((tasks, due), (done, frames)) = (channel::<(&'s [u8], &'s mut [u8])>(), channel());
        scope.spawn(move || {
            for (content, place) in due {
                let length = compressor.compress_to_buffer(content, place);
                let place: &'s [u8] = place;
                // Nobody waits for it if the stream has failed.
                drop(done.send(length.map(|length| &place[..length])));
            }
        });
        (tasks, Rc::new(frames))
    };
    let workers: Vec<_> = compressors.iter_mut().take(wanted().count()).map(start).collect();
    let (mut turns, mut room) = (workers.iter().cycle(), &mut room[..]);
    let assign = |content: &&'s [u8]| {
        let (tasks, frames) = content.first().and_then(|_| turns.next())?;
        let place = room.split_off_mut(..compress_bound(content.len())).unwrap_or_default();
        // A worker that has died fails whoever waits for its frame.
        let _ = tasks.send((content, place));
        Some(Rc::clone(frames))
    };
    contents.iter().map(assign).collect()
}
