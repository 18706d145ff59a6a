//! Streams a snapshot as a tar.zst archive.
//!
//! One thread reads and hashes the files into buffers. The caller's thread compresses them, hashes the output and passes
//! it on.

mod packer;
mod tar;

use std::io::{self, Write};

use kbo_core::ids::RunId;
use kbo_core::manifest::{DirRecord, Hashed, Sha256};
use kbo_core::ports::node::ArchiveReport;
use kbo_core::topics::Metadata;
use sha2::Digest;
use zstd::stream::raw::{self, CParameter};

use self::packer::{PackSummary, Packer, Source};
use self::tar::Tar;
use crate::error::Error;
use crate::file_list::{self, Growing};
use crate::pipe::pipe;
use crate::plain;
use crate::records;
use crate::seekable;
use crate::snapshot::index::{self, Layout};
use crate::snapshot::metadata_in;
use crate::tarfmt::Item;
use crate::work::{DirSpec, Place};

/// What carries the entries of a snapshot away, one after the other: as a tar, or in chunks. At the other end a
/// [`Handler`](crate::reader::Handler) takes them.
pub(crate) trait EntrySink {
    /// Begins an entry. For a file, exactly its size in bytes follows.
    fn begin(&mut self, item: &Item) -> Result<(), Error>;

    /// Returns a buffer for the next bytes, at least one byte long.
    fn room(&mut self) -> Result<&mut [u8], Error>;

    /// Accepts the first `count` bytes of that buffer, and returns them.
    fn fill(&mut self, count: usize) -> &[u8];

    /// Ends the entry. Returns the SHA-256 of its bytes, unless it has hashed them in several chunks.
    fn end(&mut self, item: &Item) -> Result<Option<Sha256>, Error>;

    /// No more entries come, because they are all there or because reading has failed.
    fn finish(&mut self, is_whole: bool) -> Result<(), Error>;
}

/// More compression threads would use memory without being faster than the disk or the network.
const MAX_THREADS: usize = 8;

/// The zstd window as a power of two in bytes; this is the one of level 1, used at every level. A larger window needs
/// more memory per thread, and an agent should use little. It would gain little either, since most of Kafka's data are
/// already compressed.
const WINDOW_LOG: u32 = 19;

/// Memory limit for all compression threads together, in MiB.
const THREADS_MEMORY: usize = 64;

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

/// Bytes of the tar in one frame, for each compression thread. The threads wait for each other at the end of a frame, and a reader
/// decompresses half a frame on average before it gets to a file.
const FRAME: u32 = 32 << 20;

/// Compressed data are passed on in chunks of this size.
const PORTION: usize = 256 << 10;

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
    pub(crate) fn workers(self) -> usize {
        let wanted = match self.threads {
            0 => std::thread::available_parallelism().map_or(1, usize::from),
            threads => threads as usize,
        };
        threads_for(self.level, wanted)
    }
}

/// Streams the run's snapshots of `dirs`, which all belong to one dataset, to the sink as one archive.
///
/// `progress` receives the number of file bytes processed so far, and `cancel` is polled regularly; both are called on
/// the caller's thread. An interrupted sink must return an [`io::Error`] that contains
/// [`StreamError::Interrupted`](kbo_core::ports::stream::StreamError::Interrupted), never [`io::ErrorKind::Interrupted`].
///
/// # Errors
/// [`Error::State`] if there is no snapshot, [`Error::Changed`] if a linked file has changed since the snapshot.
/// Otherwise errors of reading and of the sink.
pub fn write(
    run: &RunId,
    dirs: &[DirSpec],
    options: Options,
    sink: &mut dyn Write,
    progress: &dyn Fn(u64),
    cancel: &dyn Fn() -> bool,
) -> Result<ArchiveReport, Error> {
    let snapshots = Snapshots::open(run, dirs)?;
    let (filler, mut drain) = pipe();
    let (packed, read) = std::thread::scope(|scope| {
        let reader = scope.spawn(move || snapshots.pack(&mut Tar::new(filler)));
        let packed = compress(&mut drain, options, sink, progress, cancel);
        // Dropping this end stops the reader too.
        drop(drain);
        (
            packed,
            reader.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)),
        )
    });
    // If the reader failed, that is the cause. A closed pipe on its side is only a consequence.
    let (read, archive) = match (read, packed) {
        (Ok(read), packed) => (read, packed?),
        (Err(Error::Interrupted), packed) => return Err(packed.err().unwrap_or(Error::Interrupted)),
        (Err(error), _) => return Err(error),
    };
    let begin = |archive: &mut Hashing<'_>, length| archive.write_all(&file_list::head(length));
    read.report(archive, Hashed::Bytes, begin, Hashing::finish)
}

/// The snapshots of a dataset, ready to be read.
pub(crate) struct Snapshots {
    sources: Vec<Source>,
    metadata: Option<Metadata>,
    list: Growing,
}

impl Snapshots {
    pub(crate) fn open(run: &RunId, dirs: &[DirSpec]) -> Result<Self, Error> {
        let metadata = metadata_in(run, dirs);
        let sources = sources(run, dirs)?;
        let Some(first) = sources.first() else {
            return Err(Error::state("no directory is configured for this dataset"));
        };
        let list = Growing::new(&first.layout.folder)?;
        Ok(Self {
            sources,
            metadata,
            list,
        })
    }

    /// Reads all their entries into a sink.
    pub(crate) fn pack(self, sink: &mut impl EntrySink) -> Result<PackSummary, Error> {
        Packer::new(sink, self.list).run(self.sources, self.metadata)
    }
}

/// The paths of the files with content that [`Snapshots::pack`] reads, in its order. They end early if a snapshot is damaged.
pub(crate) fn files(run: &RunId, dirs: &[DirSpec]) -> Result<impl Iterator<Item = String> + use<>, Error> {
    let files = |Source { dir, entries, .. }| {
        let filled = entries.map_while(Result::ok).filter(|entry| entry.len() > 0);
        filled.map(move |entry| records::archive_path(&dir.prefix, &entry.path))
    };
    Ok(sources(run, dirs)?.into_iter().flat_map(files))
}

fn sources(run: &RunId, dirs: &[DirSpec]) -> Result<Vec<Source>, Error> {
    let source = |(position, spec): (usize, &DirSpec)| {
        let layout = Layout::new(&Place::of(spec)?.folder(run));
        let (head, entries) = index::read(&layout)?;
        let dir = DirRecord {
            path: head.label,
            prefix: records::prefix(position, dirs.len()),
            name: spec.name.clone(),
        };
        Ok(Source { dir, layout, entries })
    };
    dirs.iter().enumerate().map(source).collect()
}

pub(crate) fn failed_to_write(source: io::Error) -> Error {
    Error::Stream { doing: "write", source }
}

/// Compresses the data from the pipe: the whole archive except its file list.
fn compress<'s>(
    drain: &mut crate::pipe::Drain,
    options: Options,
    sink: &'s mut dyn Write,
    progress: &dyn Fn(u64),
    cancel: &dyn Fn() -> bool,
) -> Result<Hashing<'s>, Error> {
    let out = Hashing {
        sink,
        hasher: sha2::Sha256::new(),
        size: 0,
        pending: Vec::with_capacity(2 * PORTION),
    };
    let mut encoder = Encoder::new(out, options).map_err(failed_to_write)?;
    while let Some(buffer) = drain.next().map_err(failed_to_write)? {
        if cancel() {
            return Err(Error::Interrupted);
        }
        encoder.write_all(buffer.filled()).map_err(failed_to_write)?;
        progress(buffer.done);
        drain.recycle(buffer);
    }
    encoder.finish().map_err(failed_to_write)
}

/// Compresses and hashes a tar, which makes it an archive.
pub(crate) enum Encoder<W: Write> {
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

/// Hashes and counts what is written to the sink.
struct Hashing<'a> {
    sink: &'a mut dyn Write,
    hasher: sha2::Sha256,
    size: u64,
    pending: Vec<u8>,
}

impl Hashing<'_> {
    fn pass(&mut self) -> io::Result<()> {
        self.hasher.update(&self.pending);
        self.size += self.pending.len() as u64;
        self.sink.write_all(&self.pending)?;
        self.pending.clear();
        Ok(())
    }

    /// Returns the size and hash of the output.
    fn finish(mut self) -> io::Result<(u64, Sha256)> {
        self.pass()?;
        self.sink.flush()?;
        Ok((self.size, Sha256(self.hasher.finalize().into())))
    }
}

impl Write for Hashing<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.pending.extend(bytes);
        if self.pending.len() >= PORTION {
            self.pass()?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
