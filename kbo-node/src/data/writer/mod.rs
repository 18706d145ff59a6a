//! Streams a snapshot as a tar.zst archive.
//!
//! One thread reads and hashes the files into buffers. The caller's thread compresses them, hashes the output and passes
//! it on. `packer` turns a snapshot into entries for a sink, which writes them as a tar or, for a repository, cuts them
//! into [`chunks`]. There it skips what the previous backup has, by the rules of `notes`.

mod chunk_sink;
pub mod chunks;
mod content;
mod notebook;
mod notes;
mod packer;
#[cfg(test)]
mod tests;

use std::io::Write;

use kbo_archive::format::encoder::Options;
use kbo_archive::format::file_list::OnDisk;
use kbo_archive::format::writer::tar::Tar;
use kbo_archive::format::writer::{EntrySink, Output, PackSummary, compress};
use kbo_archive::format::{file_list, paths};
use kbo_core::ids::RunId;
use kbo_core::inventory::DirSpec;
use kbo_core::manifest::{DirRecord, Hashed};
use kbo_core::ports::node::ArchiveReport;
use kbo_core::topics::Metadata;
use kbo_disk::error::Error;
use kbo_disk::pipe::pipe;

use self::notebook::Notebook;
use self::notes::Known;
use self::packer::{Packer, Source};
use super::snapshot::index::{Entry, Layout};
use super::snapshot::{index, metadata_in};
use super::work::Place;

/// A sink that may know parts of a file from the previous backup.
trait SnapshotSink: EntrySink {
    /// Takes the chunks of `known` in place of the file's first bytes. `read` bytes were read to confirm them.
    fn skip(&mut self, known: &Known, read: u64) -> Result<(), Error>;
}

impl SnapshotSink for Tar {
    fn skip(&mut self, _: &Known, _: u64) -> Result<(), Error> {
        Err(Error::state(
            "only an archive in chunks can refer to the previous backup",
        ))
    }
}

/// Streams the run's snapshots of `dirs`, which all belong to one dataset, to the sink as one archive.
///
/// `progress` receives the number of file bytes processed so far, and `cancel` is polled regularly; both are called on
/// the caller's thread. An interrupted sink must return an [`std::io::Error`] that contains
/// [`StreamError::Interrupted`](kbo_core::ports::stream::StreamError::Interrupted), never [`std::io::ErrorKind::Interrupted`].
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
    fn pack(self, sink: &mut impl SnapshotSink, notebook: Option<Notebook>) -> Result<PackSummary, Error> {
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
