//! Snapshots, read into entries: record batches are checked as they pass.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use kbo_archive::format::file_list::OnDisk;
use kbo_archive::format::paths;
use kbo_archive::format::tar::{Item, ItemKind};
use kbo_archive::format::writer::{EntrySink, PackSummary, Scanner};
use kbo_core::manifest::{DirRecord, Sha256, on_disk};
use kbo_core::topics::Metadata;
use kbo_disk::error::Error;

use super::SnapshotSink;
use super::content::{Content, OpenFile};
use super::notebook::Notebook;
use super::notes::{Note, Summary};
use crate::data::snapshot::index;
use crate::data::snapshot::index::{Entry, Kind, Layout};

/// The snapshot of one directory.
pub(super) struct Source {
    pub(super) dir: DirRecord,
    pub(super) layout: Layout,
    pub(super) live: PathBuf,
    pub(super) entries: index::Entries,
    pub(super) of_companion: bool,
}

/// Reads snapshots into entries, whatever carries those away.
pub(super) struct Packer<'a, C> {
    sink: &'a mut C,
    scanner: Scanner,
    /// The pack that was read last.
    pack: Option<Rc<OpenFile>>,
    notebook: Option<Notebook>,
    /// Whether the segments of the current source are sealed.
    seals: bool,
    of_companion: bool,
}

impl<'a, C: SnapshotSink> Packer<'a, C> {
    pub(super) fn new(sink: &'a mut C, list: OnDisk, notebook: Option<Notebook>) -> Self {
        Self {
            sink,
            scanner: Scanner::new(list),
            pack: None,
            notebook,
            seals: false,
            of_companion: false,
        }
    }

    /// Packs every source, and ends what carries them as it has gone. `metadata` are those of the cluster, for the archive's index.
    pub(super) fn run(mut self, sources: Vec<Source>, metadata: Option<Metadata>) -> Result<PackSummary, Error> {
        let packed = sources.into_iter().try_for_each(|source| self.source(source));
        self.sink.finish(packed.is_ok())?;
        packed?;
        self.notebook.as_mut().map_or(Ok(()), Notebook::flush)?;
        Ok(self.scanner.finish(metadata))
    }

    fn source(&mut self, source: Source) -> Result<(), Error> {
        self.seals = source.layout.seals().exists();
        self.of_companion = source.of_companion;
        let mut size = 0;
        for entry in source.entries {
            let entry = entry?;
            size += on_disk(entry.len());
            self.entry(&source.dir, &source.layout, &source.live, &entry)?;
        }
        self.scanner.found.dirs.push(source.dir);
        self.scanner.found.dir_sizes.push(size);
        Ok(())
    }

    fn entry(&mut self, dir: &DirRecord, layout: &Layout, live: &Path, entry: &Entry) -> Result<(), Error> {
        let item = Item {
            path: paths::archive_path(&dir.prefix, &entry.path),
            kind: match &entry.kind {
                Kind::Dir => ItemKind::Dir,
                Kind::Symlink { target } => ItemKind::Symlink { target: target.clone() },
                Kind::File { .. } => ItemKind::File { size: entry.len() },
            },
            mode: entry.mode,
            uid: entry.uid,
            gid: entry.gid,
            mtime: entry.mtime,
        };
        self.sink.begin(&item)?;
        if let (Kind::Dir, Some(notebook)) = (&entry.kind, &mut self.notebook) {
            notebook.enter(entry);
        }
        let sha256 = match &entry.kind {
            Kind::File { link, pack, records } => {
                let name = format!("{}/{}", dir.path, entry.path);
                let content = Content::open(
                    (name, live.join(&entry.path)),
                    layout,
                    (link.as_ref(), pack.as_ref()),
                    &mut self.pack,
                )?;
                self.file(&item, entry, &content, *records)?
            }
            Kind::Dir | Kind::Symlink { .. } => self.sink.end(&item)?,
        };
        self.scanner.found.list.add(&item.into_record(sha256))
    }

    /// Passes on the content of a file, and ends its entry. Returns its hash as [`EntrySink::end`] does.
    fn file(
        &mut self,
        item: &Item,
        entry: &Entry,
        content: &Content<'_>,
        records: bool,
    ) -> Result<Option<Sha256>, Error> {
        if !self.of_companion {
            self.scanner.indexer.begin(&item.path, item.size());
        }
        self.scanner.indexer.modified(item.mtime.as_millisecond());
        let mut verifier = records.then(|| self.scanner.verifier(&content.name));
        let (stamp, known) = match &mut self.notebook {
            Some(notebook) => {
                let premise = verifier
                    .as_ref()
                    .map(|verifier| (verifier.last_offset(), self.scanner.indexer.premise()));
                notebook.look_up(&item.path, entry, &premise, content)?
            }
            None => (None, None),
        };
        let (mut from, mut sha256) = (0, None);
        if let Some(known) = known {
            from = known.size;
            self.sink.skip(&known, content.bytes_read())?;
            copy(self.sink, content, known.skipped()..from, |_| {})?;
            match known.summary {
                Summary::Segment(last, scan) => {
                    verifier.iter_mut().for_each(|verifier| verifier.resume(from, &last));
                    self.scanner.indexer.resume(*scan);
                }
                Summary::Other(known) => sha256 = Some(known),
            }
        }
        copy(self.sink, content, from..item.size(), |bytes| match &mut verifier {
            Some(verifier) => verifier.feed_each(bytes, &mut |batch| self.scanner.indexer.batch(&batch)),
            None => self.scanner.indexer.text(bytes),
        })?;
        content.prove_unchanged()?;
        self.scanner.found.raw_size += item.size();
        self.scanner.found.read_size += content.bytes_read();
        let sha256 = self.sink.end(item)?.or(sha256);
        let last = verifier.and_then(|verifier| self.scanner.end_segment(&content.name, verifier));
        if records && last.is_none() {
            // A reset must not take the damaged segment for the one in its backup.
            let _ = rustix::fs::lremovexattr(&content.live, crate::data::reuse::VERIFIED);
        }
        if let Some(last) = last.as_ref().filter(|_| self.seals) {
            let whole = sha256.map(|sha256| [(item.size(), sha256)]);
            content.seal(
                last.at..item.size(),
                whole.as_ref().map_or(self.sink.pieces(), |whole| &whole[..]),
            );
        }
        if let (Some(notebook), Some(stamp)) = (&mut self.notebook, stamp) {
            // A damaged segment gets no note. So every backup reads and reports it, until it is repaired or gone.
            let summary = match records {
                true => last.map(|last| Summary::Segment(last, Box::new(self.scanner.indexer.scan()))),
                false => sha256.map(Summary::Other),
            };
            summary.map_or(Ok(()), |summary| notebook.add(&item.path, &Note { stamp, summary }))?;
        }
        self.scanner.indexer.end();
        Ok(sha256)
    }
}

/// Reads part of a file into the sink, and shows it to `each`.
fn copy(
    sink: &mut impl EntrySink,
    content: &Content<'_>,
    mut range: Range<u64>,
    mut each: impl FnMut(&[u8]),
) -> Result<(), Error> {
    while !range.is_empty() {
        let count = content.read(sink.room()?, range.clone())?;
        each(sink.fill(count));
        range.start += count as u64;
    }
    Ok(())
}
