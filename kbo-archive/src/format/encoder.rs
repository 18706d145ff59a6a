//! Compresses the tar of an archive, within the memory that an agent may use.

use std::io::{self, Write};

use zstd::stream::raw::{self, CParameter};

use crate::format::{plain, seekable};

/// More compression threads would use memory without being faster than the disk or the network.
const MAX_THREADS: usize = 8;

/// The zstd window as a power of two in bytes; this is the one of level 1, used at every level. A larger window needs
/// more memory per thread, and an agent should use little. It would gain little either, since most of Kafka's data are
/// already compressed.
const WINDOW_LOG: u32 = 19;

/// Memory limit for all compression threads together, in MiB.
const THREADS_MEMORY: usize = 64;

/// Bytes of the tar in one frame, for each compression thread. The threads wait for each other at the end of a frame, and a reader
/// decompresses half a frame on average before it gets to a file.
const FRAME: u32 = 32 << 20;

/// Compression settings of an archive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Options {
    /// zstd level, 1 to 19; 0 does not compress, for a repository that does so itself.
    pub level: i32,
    /// Compression threads; 0 for one per CPU of the node. Fewer are taken where the level wants much memory: 8 up to level 6, 3 up to
    /// level 9, 2 up to level 11, 1 above.
    pub threads: u32,
}

impl Options {
    /// The number of threads that compress.
    pub fn workers(self) -> usize {
        let wanted = match self.threads {
            0 => std::thread::available_parallelism().map_or(1, usize::from),
            threads => threads as usize,
        };
        threads_for(self.level, wanted)
    }
}

/// Number of compression threads for a level, at most `wanted`. The memory per thread was measured with [`WINDOW_LOG`]
/// and zstd 1.5.7.
fn threads_for(level: i32, wanted: usize) -> usize {
    let each = match level {
        ..=6 => 8,
        7..=9 => 17,
        10..=11 => 28,
        _ => 85,
    };
    wanted.min(MAX_THREADS).min(THREADS_MEMORY / each).max(1)
}

/// Compresses a tar, which makes it an archive.
pub enum Encoder<W: Write> {
    Compressed(Box<seekable::Encoder<W>>),
    Plain(plain::Encoder<W>),
}

impl<W: Write> Encoder<W> {
    pub(crate) fn new(out: W, options: Options) -> io::Result<Self> {
        if options.level == 0 {
            return plain::Encoder::new(out).map(Self::Plain);
        }
        let level = options.level.clamp(1, 19);
        let workers = u32::try_from(options.workers()).unwrap_or(1);
        let mut zstd = raw::Encoder::new(level)?;
        zstd.set_parameter(CParameter::ChecksumFlag(true))?;
        zstd.set_parameter(CParameter::WindowLog(WINDOW_LOG))?;
        zstd.set_parameter(CParameter::NbWorkers(workers))?;
        // If a frame ended together with one of zstd's jobs, the timing of the threads would decide whether it gets an empty last block.
        // An export needs the same bytes twice.
        let encoder = seekable::Encoder::new(out, zstd, workers * FRAME - 1);
        Ok(Self::Compressed(Box::new(encoder)))
    }

    pub(crate) fn finish(self) -> io::Result<W> {
        match self {
            Self::Compressed(encoder) => encoder.finish(),
            Self::Plain(encoder) => encoder.finish(),
        }
    }
}

impl<W: Write> Write for Encoder<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Compressed(encoder) => encoder.write(bytes),
            Self::Plain(encoder) => encoder.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Self::Compressed(encoder) => encoder.flush(),
            Self::Plain(encoder) => encoder.flush(),
        }
    }
}
