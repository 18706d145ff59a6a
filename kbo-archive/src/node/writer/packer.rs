//! Snapshots, read into entries: record batches are checked as they pass.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use kbo_core::manifest::{DirRecord, Hashed, Sha256, on_disk};
use kbo_core::ports::node::ArchiveReport;
use kbo_core::topics::Metadata;

use super::EntrySink;
use crate::error::{At, Error, Findings};
use crate::format::file_list::OnDisk;
use crate::format::paths;
use crate::format::tar::{Item, ItemKind};
use crate::kafka::indexer::Indexer;
use crate::kafka::rules;
use crate::kafka::segment::{HEADER, Verifier};
use crate::node::snapshot::index::{self, Check, Entry, Kind, Layout, LinkPart, PackPart};

/// The snapshot of one directory.
pub(super) struct Source {
    pub(super) dir: DirRecord,
    pub(super) layout: Layout,
    pub(super) entries: index::Entries,
}

/// What was found out on the way.
pub(crate) struct PackSummary {
    raw_size: u64,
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
            read_size: self.raw_size,
            dirs: self.dirs,
            dir_sizes: self.dir_sizes,
            entries,
            list,
            damage: self.damage.finish(|more| format!("and {more} more damaged segments")),
            caveats: Vec::new(),
            holders: None,
        })
    }
}

/// Reads snapshots into entries, whatever carries those away.
pub(super) struct Packer<'a, C> {
    sink: &'a mut C,
    found: PackSummary,
    /// The pack that was read last. Most files come from the same one.
    pack: Option<(PathBuf, File)>,
    /// The directory of the last segment and its last offset. The next segment in that directory must begin after it.
    segment: Option<(String, i64)>,
    /// Notes which topics pass.
    indexer: Indexer,
}

impl<'a, C: EntrySink> Packer<'a, C> {
    pub(super) fn new(sink: &'a mut C, list: OnDisk) -> Self {
        Self {
            sink,
            found: PackSummary {
                raw_size: 0,
                dirs: Vec::new(),
                dir_sizes: Vec::new(),
                list,
                damage: Findings::new(),
            },
            pack: None,
            segment: None,
            indexer: Indexer::default(),
        }
    }

    /// Packs every source, and ends what carries them as it has gone. `metadata` are those of the cluster, for the archive's index.
    pub(super) fn run(mut self, sources: Vec<Source>, metadata: Option<Metadata>) -> Result<PackSummary, Error> {
        let packed = sources.into_iter().try_for_each(|source| self.source(source));
        self.sink.finish(packed.is_ok())?;
        packed?;
        self.found.list.set_index(&self.indexer.finish(metadata));
        Ok(self.found)
    }

    fn source(&mut self, source: Source) -> Result<(), Error> {
        let mut size = 0;
        for entry in source.entries {
            let entry = entry?;
            size += on_disk(entry.len());
            self.entry(&source.dir, &source.layout, entry)?;
        }
        self.found.dirs.push(source.dir);
        self.found.dir_sizes.push(size);
        Ok(())
    }

    fn entry(&mut self, dir: &DirRecord, layout: &Layout, entry: Entry) -> Result<(), Error> {
        let size = entry.len();
        let mut item = Item {
            path: paths::archive_path(&dir.prefix, &entry.path),
            kind: ItemKind::Dir,
            mode: entry.mode,
            uid: entry.uid,
            gid: entry.gid,
            mtime: entry.mtime,
        };
        match entry.kind {
            Kind::Dir => self.sink.begin(&item)?,
            Kind::Symlink { target } => {
                item.kind = ItemKind::Symlink { target };
                self.sink.begin(&item)?;
            }
            Kind::File { link, pack, records } => {
                item.kind = ItemKind::File { size };
                self.sink.begin(&item)?;
                let name = format!("{}/{}", dir.path, entry.path);
                self.indexer.begin(&item.path, size);
                self.indexer.modified(item.mtime.as_millisecond());
                let mut verifier = records.then(|| self.verifier(&name));
                if let Some(link) = link {
                    self.linked(layout, &link, &name, &mut verifier)?;
                }
                if let Some(pack) = pack {
                    self.packed(layout, &pack, &name, &mut verifier)?;
                }
                self.indexer.end();
                if let Some(verifier) = verifier {
                    if let (Some((folder, _)), Some(last)) = (name.rsplit_once('/'), verifier.last_offset()) {
                        self.segment = Some((folder.to_owned(), last));
                    }
                    if let Some(damage) = verifier.finish() {
                        self.found.damage.add(format!("{name}: {damage}"));
                    }
                }
            }
        }
        let sha256 = self.sink.end(&item)?;
        self.found.list.add(&item.into_record(sha256))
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

    fn linked(
        &mut self,
        layout: &Layout,
        link: &LinkPart,
        name: &str,
        verifier: &mut Option<Verifier>,
    ) -> Result<(), Error> {
        let path = layout.links().join(&link.name);
        let file = crate::disk::regular::open(&path).at("open", &path)?;
        let changed = |how| Error::Changed {
            path: name.to_owned(),
            how,
        };
        self.copy(&file, &path, 0, link.len, verifier)?
            .ok_or_else(|| changed("it is shorter"))?;
        // Checked after reading the last byte: if the file is unchanged now, it was unchanged while it was read.
        let meta = file.metadata().at("access", &path)?;
        if (meta.dev(), meta.ino()) != (link.dev, link.ino) {
            return Err(changed("it was replaced"));
        }
        if meta.len() < link.len {
            return Err(changed("it is shorter"));
        }
        match &link.check {
            Check::Private => Ok(()),
            Check::Unmodified { mtime } => {
                let same = meta.len() == link.len && crate::disk::tree::mtime(&meta) == *mtime;
                if same { Ok(()) } else { Err(changed("it was modified")) }
            }
            Check::Tail { at, header } => {
                let mut now = [0; HEADER];
                file.read_exact_at(&mut now, *at).at("read", &path)?;
                if hex::encode(now) == *header {
                    Ok(())
                } else {
                    Err(changed("records were overwritten"))
                }
            }
        }
    }

    fn packed(
        &mut self,
        layout: &Layout,
        pack: &PackPart,
        name: &str,
        verifier: &mut Option<Verifier>,
    ) -> Result<(), Error> {
        let path = layout.folder.join(&pack.name);
        let file = match self.pack.take() {
            Some((open, file)) if open == path => file,
            _ => crate::disk::regular::open(&path).at("open", &path)?,
        };
        let all = self.copy(&file, &path, pack.at, pack.len, verifier)?;
        all.ok_or_else(|| {
            Error::Damaged(format!(
                "the snapshot's copy of {name} in {} is truncated",
                path.display()
            ))
        })?;
        self.pack = Some((path, file));
        Ok(())
    }

    /// Passes on part of a file; `None` if the file ends too early.
    fn copy(
        &mut self,
        file: &File,
        path: &Path,
        mut at: u64,
        mut left: u64,
        verifier: &mut Option<Verifier>,
    ) -> Result<Option<()>, Error> {
        while left > 0 {
            let room = self.sink.room()?;
            let most = room.len().min(usize::try_from(left).unwrap_or(usize::MAX));
            let count = match file.read_at(&mut room[..most], at) {
                Ok(0) => return Ok(None),
                Ok(count) => count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => return Err(error).at("read", path),
            };
            let bytes = self.sink.fill(count);
            match verifier {
                Some(verifier) => verifier.feed_each(bytes, &mut |batch| self.indexer.batch(&batch)),
                None => self.indexer.text(bytes),
            }
            at += count as u64;
            left -= count as u64;
            self.found.raw_size += count as u64;
        }
        Ok(Some(()))
    }
}
