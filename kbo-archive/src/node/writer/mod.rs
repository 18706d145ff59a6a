//! Streams a snapshot as a tar.zst archive.
//!
//! One thread reads and hashes the files into buffers. The caller's thread compresses them, hashes the output and passes
//! it on. `packer` turns a snapshot into entries for a sink, which writes them as a tar or, for a repository, cuts them
//! into [`chunks`]. There it skips what the previous backup has, by the rules of `notes`.

mod chunk_sink;
pub mod chunks;
mod content;
pub(crate) mod memory;
mod notebook;
mod notes;
mod packer;
mod tar;
#[cfg(test)]
mod tests;

use std::io::{self, Write};

use kbo_core::ids::RunId;
use kbo_core::manifest::{DirRecord, Hashed, Sha256};
use kbo_core::ports::node::ArchiveReport;
use kbo_core::topics::Metadata;

use self::notebook::Notebook;
use self::notes::Known;
use self::packer::{PackSummary, Packer, Source};
use self::tar::Tar;
use crate::disk::hash::HashStream;
use crate::disk::pipe::pipe;
use crate::error::Error;
use crate::format::encoder::Encoder;
use crate::format::file_list::{self, OnDisk};
use crate::format::paths;
use crate::format::tar::Item;
use crate::node::snapshot::index::{self, Entry, Layout};
use crate::node::snapshot::metadata_in;
use crate::node::work::{DirSpec, Place};

pub use crate::format::encoder::Options;

/// What carries the entries of a snapshot away, one after the other: as a tar, or in chunks. At the other end a
/// [`Handler`](crate::format::reader::Handler) takes them.
trait EntrySink {
    /// Begins an entry. For a file, exactly its size in bytes follows.
    fn begin(&mut self, item: &Item) -> Result<(), Error>;

    /// Takes the chunks of `known` in place of the file's first bytes. `read` bytes were read to confirm them.
    fn skip(&mut self, _known: &Known, _read: u64) -> Result<(), Error> {
        Err(Error::state(
            "only an archive in chunks can refer to the previous backup",
        ))
    }

    /// Returns a buffer for the next bytes, at least one byte long.
    fn room(&mut self) -> Result<&mut [u8], Error>;

    /// Accepts the first `count` bytes of that buffer, and returns them.
    fn fill(&mut self, count: usize) -> &[u8];

    /// Ends the entry. Returns the SHA-256 of its bytes, unless it has hashed them in several chunks.
    fn end(&mut self, item: &Item) -> Result<Option<Sha256>, Error>;

    /// Length and hash of each chunk of the entry that has ended, if it has chunks.
    fn pieces(&self) -> &[(u64, Sha256)] {
        &[]
    }

    /// No more entries come, because they are all there or because reading has failed.
    fn finish(&mut self, is_whole: bool) -> Result<(), Error>;
}

/// Compressed data are passed on in chunks of this size.
const PORTION: usize = 256 << 10;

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
        let reader = scope.spawn(move || snapshots.pack(&mut Tar::new(filler), None));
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
    let begin = |archive: &mut Output<'_>, length| archive.write_all(&file_list::head(length));
    read.report(archive, Hashed::Bytes, begin, Output::finish)
}

/// The snapshots of a dataset, ready to be read.
pub(crate) struct Snapshots {
    sources: Vec<Source>,
    metadata: Option<Metadata>,
    list: OnDisk,
}

impl Snapshots {
    pub(crate) fn open(run: &RunId, dirs: &[DirSpec]) -> Result<Self, Error> {
        let metadata = dirs
            .iter()
            .all(|dir| !dir.of_companion)
            .then(|| metadata_in(run, dirs))
            .flatten();
        let sources = sources(run, dirs)?;
        let Some(first) = sources.first() else {
            return Err(Error::state("no directory is configured for this dataset"));
        };
        let list = OnDisk::new(&first.layout.folder)?;
        Ok(Self {
            sources,
            metadata,
            list,
        })
    }

    /// Reads all their entries into a sink. Without a notebook, every byte is read.
    fn pack(self, sink: &mut impl EntrySink, notebook: Option<Notebook>) -> Result<PackSummary, Error> {
        Packer::new(sink, self.list, notebook).run(self.sources, self.metadata)
    }
}

/// Paths in the archive that are still to come.
type Ahead = Box<dyn Iterator<Item = String> + Send>;

/// The paths of some entries, in the order of [`Snapshots::pack`]. They end early if a snapshot is damaged.
fn ahead(run: &RunId, dirs: &[DirSpec], is_wanted: fn(&Entry) -> bool) -> Result<Ahead, Error> {
    let files = move |Source { dir, entries, .. }| {
        let wanted = entries.map_while(Result::ok).filter(is_wanted);
        wanted.map(move |entry| paths::archive_path(&dir.prefix, &entry.path))
    };
    Ok(Box::new(sources(run, dirs)?.into_iter().flat_map(files)))
}

fn sources(run: &RunId, dirs: &[DirSpec]) -> Result<Vec<Source>, Error> {
    let source = |(position, spec): (usize, &DirSpec)| {
        let place = Place::of(spec)?;
        let layout = Layout::new(&place.folder(run));
        let (head, entries) = index::read(&layout)?;
        let dir = DirRecord {
            path: head.label,
            prefix: paths::prefix(position, dirs.len()),
            name: spec.name.clone(),
        };
        Ok(Source {
            dir,
            layout,
            live: place.live,
            entries,
            of_companion: spec.of_companion,
        })
    };
    dirs.iter().enumerate().map(source).collect()
}

/// Compresses the data from the pipe: the whole archive except its file list.
fn compress<'s>(
    drain: &mut crate::disk::pipe::Drain,
    options: Options,
    sink: &'s mut dyn Write,
    progress: &dyn Fn(u64),
    cancel: &dyn Fn() -> bool,
) -> Result<Output<'s>, Error> {
    let out = Output {
        sink: HashStream::new(sink),
        pending: Vec::with_capacity(2 * PORTION),
    };
    let mut encoder = Encoder::new(out, options).map_err(Error::failed_to_write)?;
    while let Some(buffer) = drain.next().map_err(Error::failed_to_write)? {
        if cancel() {
            return Err(Error::Interrupted);
        }
        encoder.write_all(buffer.filled()).map_err(Error::failed_to_write)?;
        progress(buffer.done);
        drain.recycle(buffer);
    }
    encoder.finish().map_err(Error::failed_to_write)
}

/// Hashes and counts what is written to the sink.
struct Output<'a> {
    sink: HashStream<&'a mut dyn Write>,
    pending: Vec<u8>,
}

impl Output<'_> {
    fn pass(&mut self) -> io::Result<()> {
        self.sink.write_all(&self.pending)?;
        self.pending.clear();
        Ok(())
    }

    /// Returns the size and hash of the output.
    fn finish(mut self) -> io::Result<(u64, Sha256)> {
        self.pass()?;
        self.sink.flush()?;
        Ok((self.sink.size, self.sink.sha256()))
    }
}

impl Write for Output<'_> {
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
