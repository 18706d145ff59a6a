//! Snapshots, read into entries: record batches are checked as they pass.

use std::io::{self, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use kbo_core::manifest::{DirRecord, Hashed, Sha256, on_disk};
use kbo_core::ports::node::ArchiveReport;
use kbo_core::text::counted;
use kbo_core::topics::Metadata;

use super::EntrySink;
use super::content::{Content, OpenFile};
use super::notebook::Notebook;
use super::notes::{Note, Summary};
use crate::error::{Error, Findings};
use crate::format::file_list::OnDisk;
use crate::format::paths;
use crate::format::tar::{Item, ItemKind};
use crate::kafka::indexer::Indexer;
use crate::kafka::rules;
use crate::kafka::segment::{LastBatch, Verifier};
use crate::node::snapshot::index::{self, Entry, Kind, Layout};

/// The snapshot of one directory.
pub(super) struct Source {
    pub(super) dir: DirRecord,
    pub(super) layout: Layout,
    pub(super) live: PathBuf,
    pub(super) entries: index::Entries,
    pub(super) of_companion: bool,
}

/// What was found out on the way.
pub(crate) struct PackSummary {
    raw_size: u64,
    read_size: u64,
    dirs: Vec<DirRecord>,
    dir_sizes: Vec<u64>,
    list: OnDisk,
    damage: Findings,
}

impl PackSummary {
    /// Ends an archive with the list of its files. `begin` announces the length of that; `finish` returns the archive's size and hash.
    pub(crate) fn report<W: Write>(
        self,
        mut archive: W,
        hashed: Hashed,
        begin: impl FnOnce(&mut W, u32) -> io::Result<()>,
        finish: impl FnOnce(W) -> io::Result<(u64, Sha256)>,
    ) -> Result<ArchiveReport, Error> {
        let entries = self.list.entries;
        let list = self.list.append_to(&mut archive, begin)?;
        let (size, sha256) = finish(archive).map_err(Error::failed_to_write)?;
        Ok(ArchiveReport {
            size,
            sha256,
            hashed,
            raw_size: self.raw_size,
            read_size: self.read_size,
            dirs: self.dirs,
            dir_sizes: self.dir_sizes,
            entries,
            list,
            damage: self
                .damage
                .finish(|more| format!("and {}", counted(more, "more damaged segment"))),
            caveats: Vec::new(),
            holders: None,
        })
    }
}

/// Reads snapshots into entries, whatever carries those away.
pub(super) struct Packer<'a, C> {
    sink: &'a mut C,
    found: PackSummary,
    /// The pack that was read last.
    pack: Option<Rc<OpenFile>>,
    /// The directory of the last segment and its last offset. The next segment in that directory must begin after it.
    segment: Option<(String, i64)>,
    /// Notes which topics pass.
    indexer: Indexer,
    notebook: Option<Notebook>,
    /// Whether the segments of the current source are sealed.
    seals: bool,
    of_companion: bool,
}

impl<'a, C: EntrySink> Packer<'a, C> {
    pub(super) fn new(sink: &'a mut C, list: OnDisk, notebook: Option<Notebook>) -> Self {
        Self {
            sink,
            found: PackSummary {
                raw_size: 0,
                read_size: 0,
                dirs: Vec::new(),
                dir_sizes: Vec::new(),
                list,
                damage: Findings::new(),
            },
            pack: None,
            segment: None,
            indexer: Indexer::default(),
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
        self.found.list.set_index(&self.indexer.finish(metadata));
        Ok(self.found)
    }

    /// Begins a directory whose entries come through [`Self::add`].
    pub(super) fn begin_dir(&mut self, dir: DirRecord) {
        self.found.dirs.push(dir);
        self.found.dir_sizes.push(0);
    }

    /// Packs an entry whose content is in memory.
    pub(super) fn add(&mut self, item: Item, mut bytes: &[u8]) -> Result<(), Error> {
        self.sink.begin(&item)?;
        if let ItemKind::File { size } = item.kind {
            self.indexer.begin(&item.path, size);
            if item.path.ends_with(".log") {
                let mut verifier = self.verifier(&item.path);
                verifier.feed_each(bytes, &mut |batch| self.indexer.batch(&batch));
                self.end_segment(&item.path, verifier);
            } else {
                self.indexer.text(bytes);
            }
            self.indexer.end();
            self.found.raw_size += size;
            self.found
                .dir_sizes
                .last_mut()
                .into_iter()
                .for_each(|sum| *sum += on_disk(size));
        }
        while !bytes.is_empty() {
            let count = io::Read::read(&mut bytes, self.sink.room()?).map_err(Error::unread)?;
            self.sink.fill(count);
        }
        let sha256 = self.sink.end(&item)?;
        self.found.list.add(&item.into_record(sha256))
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
        self.found.dirs.push(source.dir);
        self.found.dir_sizes.push(size);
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
        self.found.list.add(&item.into_record(sha256))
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
            self.indexer.begin(&item.path, item.size());
        }
        self.indexer.modified(item.mtime.as_millisecond());
        let mut verifier = records.then(|| self.verifier(&content.name));
        let (stamp, known) = match &mut self.notebook {
            Some(notebook) => {
                let premise = verifier
                    .as_ref()
                    .map(|verifier| (verifier.last_offset(), self.indexer.premise()));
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
                    self.indexer.resume(*scan);
                }
                Summary::Other(known) => sha256 = Some(known),
            }
        }
        copy(self.sink, content, from..item.size(), |bytes| match &mut verifier {
            Some(verifier) => verifier.feed_each(bytes, &mut |batch| self.indexer.batch(&batch)),
            None => self.indexer.text(bytes),
        })?;
        content.prove_unchanged()?;
        self.found.raw_size += item.size();
        self.found.read_size += content.bytes_read();
        let sha256 = self.sink.end(item)?.or(sha256);
        let last = verifier.and_then(|verifier| self.end_segment(&content.name, verifier));
        if records && last.is_none() {
            // A reset must not take the damaged segment for the one in its backup.
            let _ = rustix::fs::lremovexattr(&content.live, crate::node::reuse::VERIFIED);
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
                true => last.map(|last| Summary::Segment(last, Box::new(self.indexer.scan()))),
                false => sha256.map(Summary::Other),
            };
            summary.map_or(Ok(()), |summary| notebook.add(&item.path, &Note { stamp, summary }))?;
        }
        self.indexer.end();
        Ok(sha256)
    }

    /// Records the damage of a segment, or returns its last batch.
    fn end_segment(&mut self, name: &str, verifier: Verifier) -> Option<LastBatch> {
        if let (Some((folder, _)), Some(last)) = (name.rsplit_once('/'), verifier.last_offset()) {
            self.segment = Some((folder.to_owned(), last));
        }
        let last = verifier.last_batch();
        let Some(damage) = verifier.finish() else {
            return Some(last);
        };
        self.found.damage.add(format!("{name}: {damage}"));
        None
    }

    /// Creates the verifier for a segment. Its offsets begin at the file name's or later, and after the previous segment.
    fn verifier(&self, name: &str) -> Verifier {
        let Some((folder, file)) = name.rsplit_once('/') else {
            return Verifier::default();
        };
        let base = rules::segment_file(file).map_or(0, |(base, _)| base);
        let before = match &self.segment {
            Some((previous, last)) if previous == folder => *last,
            _ => -1,
        };
        Verifier::after(before.max(base - 1)).keeping(self.indexer.keep())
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
