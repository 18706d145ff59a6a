//! Checks the record batches that pass into an archive, and notes what its index and its report need.

use std::io::{self, Write};

use kbo_core::manifest::{DirRecord, Hashed, Sha256, on_disk};
use kbo_core::ports::node::ArchiveReport;
use kbo_core::text::counted;
use kbo_core::topics::Metadata;
use kbo_disk::error::{Error, Findings};
use kbo_kafka::files::indexer::Indexer;
use kbo_kafka::files::rules;
use kbo_kafka::files::segment::{LastBatch, Verifier};

use super::EntrySink;
use crate::format::file_list::OnDisk;
use crate::format::tar::{Item, ItemKind};

/// Follows the entries of one archive.
pub struct Scanner {
    /// Sizes and entries so far.
    pub found: PackSummary,
    /// Notes which topics pass.
    pub indexer: Indexer,
    /// The directory of the last segment and its last offset. The next segment in that directory must begin after it.
    segment: Option<(String, i64)>,
}

impl Scanner {
    /// Begins an archive whose entries are noted in `list`.
    pub fn new(list: OnDisk) -> Self {
        Self {
            found: PackSummary {
                raw_size: 0,
                read_size: 0,
                dirs: Vec::new(),
                dir_sizes: Vec::new(),
                list,
                damage: Findings::default(),
            },
            indexer: Indexer::default(),
            segment: None,
        }
    }

    /// `metadata` are those of the cluster, for the archive's index.
    pub fn finish(mut self, metadata: Option<Metadata>) -> PackSummary {
        self.found.list.set_index(&self.indexer.finish(metadata));
        self.found
    }

    /// Begins a directory whose entries come through [`Self::add`].
    pub(super) fn begin_dir(&mut self, dir: DirRecord) {
        self.found.dirs.push(dir);
        self.found.dir_sizes.push(0);
    }

    /// Packs an entry whose content is in memory.
    pub(super) fn add(&mut self, sink: &mut impl EntrySink, item: Item, mut bytes: &[u8]) -> Result<(), Error> {
        sink.begin(&item)?;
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
            let count = io::Read::read(&mut bytes, sink.room()?).map_err(Error::unread)?;
            sink.fill(count);
        }
        let sha256 = sink.end(&item)?;
        self.found.list.add(&item.into_record(sha256))
    }

    /// Records the damage of a segment, or returns its last batch.
    pub fn end_segment(&mut self, name: &str, verifier: Verifier) -> Option<LastBatch> {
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
    pub fn verifier(&self, name: &str) -> Verifier {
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

/// What was found out on the way.
pub struct PackSummary {
    /// Bytes of all files.
    pub raw_size: u64,
    /// Bytes that were read from the disk.
    pub read_size: u64,
    /// The directories that the archive has.
    pub dirs: Vec<DirRecord>,
    /// The room that each of them needs on a disk.
    pub dir_sizes: Vec<u64>,
    /// The entries so far.
    pub list: OnDisk,
    damage: Findings,
}

impl PackSummary {
    /// Ends an archive with the list of its files. `begin` announces the length of that; `finish` returns the archive's size and hash.
    pub fn report<W: Write>(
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
