//! Reads a [`Selection`] of an archive file. The manifest has the hash of its file list, and the list that of each file.

use std::collections::BTreeSet;
use std::io::{self, Write};

use kbo_core::ids::BackupId;
use kbo_core::manifest::{ArchiveRecord, FileKind};
use kbo_core::ports::data::reuse::{CatalogFile, Selection};
use kbo_core::ports::store::StoreError;
use kbo_core::ports::stream::ByteSource;
use kbo_disk::error::Error;

use super::archives::Archives;
use super::layout::Layout;
use super::{Outgoing, document, durable};
use crate::format::chunked::{SelectionWriter, write_catalog};
use crate::format::reader::Entries;
use crate::format::seekable::Decoder;
use crate::format::tar::Item;
use crate::topics::{Files, Watch, pass, pick};

/// Returns `None` for an archive without a usable list. Reading all of it tells what is wrong.
pub(super) fn open(
    layout: &Layout,
    id: &BackupId,
    name: &str,
    selection: Selection,
) -> Result<Option<Box<dyn ByteSource>>, StoreError> {
    // It takes no key to read the index directly.
    if selection == Selection::Index {
        return Ok(None);
    }
    let dir = layout.find(id)?.dir;
    let manifest = document::read(&dir, id)?;
    let archives = Archives::open(&dir, &manifest)?;
    let record = manifest.archives.into_iter().find(|record| record.name == name);
    let Some(record) = record.filter(|record| archives.entries(record).is_ok()) else {
        return Ok(None);
    };
    let started = Outgoing::start(move |out| {
        write(&archives, &record, &selection, out).map_err(|error| match error {
            Error::Stream { source, .. } => source,
            error => io::Error::new(io::ErrorKind::InvalidData, format!("{}: {error}", record.name)),
        })
    });
    Ok(Some(Box::new(
        started.map_err(durable::io("start a thread to read", &dir))?,
    )))
}

fn write(
    archives: &Archives,
    record: &ArchiveRecord,
    selection: &Selection,
    out: &mut (dyn Write + Send),
) -> Result<(), Error> {
    // Both could be opened a moment ago, so a failure says nothing of the backup.
    let unopened = |why: String| Error::failed_to_read(io::Error::other(format!("{}: {why}", record.name)));
    let entries = || archives.entries(record).map_err(|why| unopened(why.0));
    let mut folders = BTreeSet::new();
    for (number, entry) in (0..).zip(entries()?) {
        let entry = entry?;
        folders.insert(entry.path.rsplit_once('/').map_or("", |(folder, _)| folder).to_owned());
        if let (
            Selection::Catalog,
            FileKind::File {
                size,
                sha256: Some(sha256),
            },
        ) = (selection, entry.kind)
        {
            write_catalog(CatalogFile::new(number, entry.path, vec![(size, sha256)]), out)
                .map_err(Error::failed_to_write)?;
        }
    }
    if *selection == Selection::Catalog {
        return Ok(());
    }
    let mut filter = Filter {
        entries: entries()?,
        out: SelectionWriter::new(selection, out).map_err(Error::failed_to_write)?,
    };
    let watch = Watch {
        progress: &|_, _| {},
        cancel: &|| false,
    };
    let file = || archives.file(record).map_err(|why| unopened(why.0));
    match Decoder::open(file()?, record).map_err(Error::unread)? {
        Some(tar) => pick(
            record,
            tar,
            &mut *entries()?,
            &Vec::from_iter(folders),
            &mut filter,
            &watch,
        )?,
        None => pass(record, &mut file()?, None, &mut filter, &watch)?,
    }
    filter.advance(None)?;
    filter.out.finish().map_err(Error::failed_to_write)
}

/// Joins the files of an archive with the entries of its list.
struct Filter<'a, W: Write> {
    entries: Box<Entries<'a>>,
    out: SelectionWriter<'a, W>,
}

impl<W: Write> Filter<'_, W> {
    /// Passes on entries up to the next file, which must have this path and size; `None` for the end.
    fn advance(&mut self, file: Option<(&str, u64)>) -> Result<(), Error> {
        let mut next = None;
        while next.is_none()
            && let Some(entry) = self.entries.next().transpose()?
        {
            self.out.entry(&Item::of(&entry)).map_err(Error::failed_to_write)?;
            if let FileKind::File { size, .. } = entry.kind {
                next = Some((entry.path, size));
            }
        }
        match next.as_ref().map(|(path, size)| (path.as_str(), *size)) == file {
            true => Ok(()),
            false => Err(Error::Damaged(
                "the archive is damaged: it differs from its file list".to_owned(),
            )),
        }
    }
}

impl<W: Write + Send> Files for Filter<'_, W> {
    fn begin(&mut self, path: &str, size: u64) -> Result<bool, Error> {
        self.advance(Some((path, size)))?;
        Ok(!self.out.skip(size))
    }

    fn content(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.out.content(bytes).map_err(Error::failed_to_write)
    }

    fn end(&mut self) -> Result<(), Error> {
        Ok(())
    }
}
