//! Brings the copy of a file up to date by comparing the two. Reading from the page cache is several times as fast as writing to it, and
//! a database changes few pages of a large file in a second.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;

/// The units in which work is shared between threads, read, and written. Two blocks fit into a processor's cache.
const PIECE: u64 = 4 << 20;
const BLOCK: usize = 128 << 10;
const PAGE: usize = 4 << 10;

/// With more threads, memory is the limit.
const THREADS: usize = 8;

/// A file and its copy, which already has the right length. Zeros are not written to a hole.
pub struct Patch<'a> {
    pub source: &'a File,
    pub copy: &'a File,
    pub len: u64,
    /// From here on the copy is a hole.
    pub filled: u64,
    /// Whether the filesystem can be relied on to tell where holes are.
    pub finds_holes: bool,
    pub until: Option<Instant>,
}

impl Patch<'_> {
    /// # Errors
    /// `TimedOut` once the time is up, and `UnexpectedEof` if the source has become shorter.
    pub fn apply(&self) -> io::Result<()> {
        let next = AtomicU64::new(0);
        let work = || -> io::Result<()> {
            let mut buffers = vec![0; 2 * block(self.len)];
            loop {
                let at = next.fetch_add(PIECE, Ordering::Relaxed);
                if at >= self.len {
                    return Ok(());
                }
                in_time(self.until)?;
                self.piece(at..self.len.min(at + PIECE), &mut buffers)?;
            }
        };
        if self.len <= PIECE {
            return work();
        }
        let threads = std::thread::available_parallelism().map_or(1, usize::from).min(THREADS);
        std::thread::scope(|scope| {
            let others: Vec<_> = (1..threads).map(|_| scope.spawn(work)).collect();
            work()?;
            (others.into_iter())
                .try_for_each(|other| other.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
        })
    }

    fn piece(&self, range: Range<u64>, buffers: &mut [u8]) -> io::Result<()> {
        let is_hole = |file| {
            seek(file, SeekFrom::Data(range.start)).map_or_else(|error| error == Errno::NXIO, |data| data >= range.end)
        };
        // On ext4 the search also waits for a write that is under way, which a read does not.
        if self.finds_holes && is_hole(self.source) && is_hole(self.copy) {
            return Ok(());
        }
        for at in range.clone().step_by(BLOCK) {
            let length = block(range.end - at);
            let (new, old) = buffers[..2 * length].split_at_mut(length);
            self.source.read_exact_at(new, at)?;
            match at < self.filled {
                true => self.copy.read_exact_at(old, at)?,
                false => old.fill(0),
            }
            if new != old {
                self.write_differences(new, old, at)?;
            }
        }
        Ok(())
    }

    fn write_differences(&self, new: &[u8], old: &[u8], at: u64) -> io::Result<()> {
        let same: Vec<bool> = new
            .chunks(PAGE)
            .zip(old.chunks(PAGE))
            .map(|(new, old)| new == old)
            .collect();
        let mut from = 0;
        for pages in same.chunk_by(bool::eq) {
            let to = new.len().min(from + pages.len() * PAGE);
            if !pages[0] {
                self.copy.write_all_at(&new[from..to], at + from as u64)?;
            }
            from = to;
        }
        Ok(())
    }
}

fn block(left: u64) -> usize {
    usize::try_from(left).map_or(BLOCK, |left| left.min(BLOCK))
}

pub fn in_time(until: Option<Instant>) -> io::Result<()> {
    match until {
        Some(until) if Instant::now() >= until => Err(io::ErrorKind::TimedOut.into()),
        _ => Ok(()),
    }
}
