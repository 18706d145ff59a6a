//! Reads a [`Selection`] of an archive. Chunks that it leaves out are only looked up in the index.

use std::io::{Cursor, Write};

use kbo_archive::format::chunked::{SelectionWriter, write_catalog};
use kbo_archive::format::repack::Item;
use kbo_archive::topics::read_index;
use kbo_core::ids::BackupId;
use kbo_core::manifest::{ArchiveRecord, Sha256};
use kbo_core::ports::data::reuse::{CatalogFile, Selection};
use kbo_core::ports::store::StoreError;
use kbo_core::ports::stream::ByteSource;

use super::{Store, assembling, find, reading, record};
use crate::catalog::backups;
use crate::catalog::backups::StoredAs;
use crate::dataset::{ArchiveTree, read};
use crate::error::Error;
use crate::format::BlobKind;
use crate::reading::downloads::Reader;
use crate::reading::output::{Output, length_of, stored, unwritten};
use crate::repository::Repository;

impl Store {
    /// Returns `None` for an archive that is stored as one file.
    pub(super) async fn selection(
        &self,
        id: &BackupId,
        archive: &str,
        selection: Selection,
    ) -> Result<Option<Box<dyn ByteSource>>, StoreError> {
        let (id, name, wait) = (id.clone(), archive.to_owned(), self.wait);
        self.with(move |repository, cluster| {
            // A lock takes time, and a catalog or index that a prune breaks off only means that more is read.
            let lock = if matches!(selection, Selection::Catalog | Selection::Index) {
                None
            } else {
                reading(repository, wait)?
            };
            let backup = find(repository, cluster, &id)?;
            let record = record(repository, &backup, &name)?;
            let found = backups::find(repository, &backup, &record)?;
            if selection == Selection::Index {
                let list = Cursor::new(backups::file_list(repository, &found, &record)?);
                let Ok(Some(index)) = read_index(list, &record) else {
                    return Ok(None);
                };
                let source = assembling(&record, lock, move |out| out.write_all(&index).map_err(unwritten))?;
                return Ok(Some(Box::new(source) as Box<dyn ByteSource>));
            }
            let StoredAs::Apart(parts) = found else {
                return Ok(None);
            };
            let (repository, archive) = (std::sync::Arc::clone(repository), record.clone());
            let source = assembling(&record, lock, move |out| {
                write(&repository, &parts, &archive, &selection, out)
            })?;
            Ok(Some(Box::new(source) as Box<dyn ByteSource>))
        })
        .await
    }
}

fn write(
    repository: &Repository,
    parts: &ArchiveTree,
    archive: &ArchiveRecord,
    selection: &Selection,
    out: &mut dyn Write,
) -> Result<(), Error> {
    if *selection == Selection::Catalog {
        return read(
            repository,
            parts,
            &mut Catalog {
                repository,
                out,
                file: None,
            },
        )
        .map(drop);
    }
    let mut filter = Filter {
        repository,
        reader: Reader::new(repository),
        out: SelectionWriter::new(selection, out).map_err(unwritten)?,
        is_in_list: false,
    };
    let outline = read(repository, parts, &mut filter)?;
    // The hash of an archive's bytes would need them all. There the snapshot's tree vouches for the chunks.
    if outline.size() != archive.size || !archive.hashed.is_bytes() && outline.sha256() != archive.sha256 {
        let why = "its entries and chunks are not those that the manifest records";
        return Err(Error::damaged(format!("archive {}", archive.name), why));
    }
    filter.out.finish().map_err(unwritten)
}

fn length(repository: &Repository, id: Sha256) -> Result<u32, Error> {
    let indexed = repository
        .index()
        .find(BlobKind::Data, id)
        .find_map(|(_, blob)| blob.uncompressed_length);
    indexed.map_or_else(|| length_of(id, &repository.blob(BlobKind::Data, id)?), Ok)
}

struct Catalog<'a> {
    repository: &'a Repository,
    out: &'a mut dyn Write,
    file: Option<CatalogFile>,
}

impl Catalog<'_> {
    fn turn_to(&mut self, next: Option<CatalogFile>) -> Result<(), Error> {
        let last = std::mem::replace(&mut self.file, next);
        last.map_or(Ok(()), |file| write_catalog(file, self.out).map_err(unwritten))
    }
}

impl Output for Catalog<'_> {
    fn entry(&mut self, item: &Item) -> Result<(), Error> {
        let number = self.file.as_ref().map_or(0, |file| file.number + 1);
        self.turn_to(Some(CatalogFile::new(number, item.path.clone(), vec![])))
    }

    fn chunk(&mut self, id: Sha256) -> Result<u32, Error> {
        let length = length(self.repository, id)?;
        if let Some(file) = &mut self.file {
            file.pieces.push((length.into(), id));
        }
        Ok(length)
    }

    fn list(&mut self, _: u32) -> Result<(), Error> {
        self.turn_to(None)
    }
}

struct Filter<'a, W: Write> {
    repository: &'a Repository,
    reader: Reader<'a>,
    out: SelectionWriter<'a, W>,
    is_in_list: bool,
}

impl<W: Write> Output for Filter<'_, W> {
    fn entry(&mut self, item: &Item) -> Result<(), Error> {
        self.out.entry(item).map_err(unwritten)
    }

    fn expect(&mut self, coming: &[Sha256]) {
        if self.out.is_selected() {
            self.reader.expect(coming);
        }
    }

    fn chunk(&mut self, id: Sha256) -> Result<u32, Error> {
        if !self.is_in_list && self.out.is_selected() {
            let (chunk, frame) = stored(self.repository, &mut self.reader, id)?;
            let sent = self.out.chunk(chunk, &frame);
            self.reader.release();
            return sent.map(|()| chunk.length).map_err(unwritten);
        }
        let length = length(self.repository, id)?;
        if !self.is_in_list && !self.out.skip(length.into()) {
            self.out
                .content(&self.repository.blob(BlobKind::Data, id)?)
                .map_err(unwritten)?;
        }
        Ok(length)
    }

    fn list(&mut self, _: u32) -> Result<(), Error> {
        self.is_in_list = true;
        Ok(())
    }
}
