//! A node sends an archive in chunks.
//!
//! One thread reads, cuts and hashes. While it fills the next batch of chunks, the caller's thread offers the one before and sends what is
//! wanted, so the time that a question takes on a slow network hardly matters.

use std::io::{self, Write};
use std::sync::mpsc::{self, Sender, channel, sync_channel};

use kbo_core::ids::RunId;
use kbo_core::manifest::Hashed;
use kbo_core::ports::node::ArchiveReport;
use kbo_core::ports::stream::{Query, Response};

use super::cutting::{Batch, Cutting, Job, Part};
use super::records::Writer;
use super::{LEVEL, compress};
use crate::chunk::CutKey;
use crate::error::Error;
use crate::work::DirSpec;
use crate::writer::{self, Options, Snapshots, failed_to_write};

/// Takes an archive in chunks.
pub trait Receiver: Write + Send {
    /// Answers a question about the chunks.
    ///
    /// # Errors
    /// The receiver is gone.
    fn ask(&mut self, query: Query) -> io::Result<Response>;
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
    let mut sending = Sending {
        writer: Writer::new(to).map_err(failed_to_write)?,
        threads: Options { level: LEVEL, threads }.workers(),
    };
    let ((jobs, due), (sent, spare)) = (sync_channel(0), channel());
    let report = std::thread::scope(|scope| {
        let cutter = scope.spawn(move || {
            let mut cutting = Cutting::new(key, files, jobs, spare);
            let read = snapshots.pack(&mut cutting)?;
            let begin = |cutting: &mut Cutting<_>, length| {
                cutting.list(length);
                Ok(())
            };
            read.report(cutting, Hashed::Chunks, begin, Cutting::close)
        });
        // If the sender fails, the cutter only misses it. If the cutter fails, the sender has nothing more to do.
        sending.all(due, &sent, progress, cancel).and(result_of(cutter))
    })?;
    let finished = sending.writer.finish(report.size, report.sha256);
    finished.map(|()| report).map_err(failed_to_write)
}

fn result_of<T>(thread: std::thread::ScopedJoinHandle<'_, T>) -> T {
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

fn unfitting() -> io::Error {
    io::Error::other("the answer does not match the question about the chunks")
}

struct Sending<'a> {
    writer: Writer<&'a mut dyn Receiver>,
    threads: usize,
}

impl Sending<'_> {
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
                Job::Hints(segments, answer) => drop(answer.send(self.hints(segments).map_err(failed_to_write)?)),
                Job::Send(batch) => {
                    self.send(&batch).map_err(failed_to_write)?;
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
        let mut frames = self.offer(batch)?.into_iter();
        batch.parts.iter().try_for_each(|part| match part {
            Part::Entry(item) => self.writer.entry(item),
            Part::Chunk(chunk, _) => self.writer.chunk(*chunk, &frames.next().unwrap_or_default()),
            Part::List(length) => self.writer.list(*length),
        })
    }

    /// Offers the chunks of a batch. Returns a frame for each, which is empty if it is not wanted.
    fn offer(&mut self, batch: &Batch) -> io::Result<Vec<Vec<u8>>> {
        let chunks = batch.parts.iter().filter_map(|part| match part {
            Part::Chunk(chunk, at) => Some((chunk.id, &batch.bytes[at.clone()])),
            Part::Entry(_) | Part::List(_) => None,
        });
        let (ids, contents): (Vec<_>, Vec<&[u8]>) = chunks.unzip();
        let mut frames = vec![vec![]; ids.len()];
        if ids.is_empty() {
            return Ok(frames);
        }
        let answer = match self.writer.get_mut().ask(Query::Offer(ids))? {
            Response::Wanted(answer) if answer.len() == frames.len() => answer,
            _ => return Err(unfitting()),
        };
        let all = contents.into_iter().zip(&mut frames).zip(answer);
        let mut wanted: Vec<_> = all
            .filter_map(|(chunk, is_wanted)| is_wanted.then_some(chunk))
            .collect();
        let share = wanted.len().div_ceil(self.threads).max(1);
        std::thread::scope(|scope| {
            let worker = |some| scope.spawn(move || compress_each(some));
            let workers: Vec<_> = wanted.chunks_mut(share).map(worker).collect();
            workers.into_iter().try_for_each(result_of)
        })?;
        Ok(frames)
    }
}

/// Compresses each content into its frame.
fn compress_each(chunks: &mut [(&[u8], &mut Vec<u8>)]) -> io::Result<()> {
    for (content, frame) in chunks {
        **frame = compress(content)?;
    }
    Ok(())
}
