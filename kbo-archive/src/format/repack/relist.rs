//! A new list of files for an archive that leaves a repository. There, the names of its chunks stand for the hash of a segment.

use std::io::{Cursor, Read, Write};

use kbo_core::manifest::{ArchiveRecord, FileList, Sha256};
use kbo_disk::error::Error;
use kbo_sha256::Hasher;

use crate::format::file_list::InMemory;
use crate::format::index_frame;
use crate::format::reader::{Handler, copy_tar};
use crate::format::tar::Item;

/// The entries of a tar, with the SHA-256 of every file.
pub(super) struct ListBuilder {
    lines: InMemory,
    file: Hasher,
}

impl ListBuilder {
    /// Copies a tar, and notes its entries.
    pub(super) fn of(tar: &mut dyn Read, out: &mut dyn Write) -> Result<Self, Error> {
        let mut builder = Self {
            lines: InMemory::new().map_err(Error::failed_to_write)?,
            file: Hasher::default(),
        };
        copy_tar(tar, out, &mut builder).map(|()| builder)
    }

    /// Ends the new archive with the new list. `rest` is what follows the tar in the old one: its index of topics is taken over.
    pub(super) fn finish(
        self,
        old: &ArchiveRecord,
        rest: &mut dyn Read,
        out: &mut dyn Write,
    ) -> Result<FileList, Error> {
        let mut listed = vec![];
        rest.read_to_end(&mut listed).map_err(Error::unread)?;
        let index = index_frame::read(Cursor::new(listed), old)?.unwrap_or_default();
        let (list, end) = self.lines.finish(&index).map_err(Error::failed_to_write)?;
        out.write_all(&end).map(|()| list).map_err(Error::failed_to_write)
    }
}

impl Handler for ListBuilder {
    fn content(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.file.update(bytes);
        Ok(())
    }

    fn end(&mut self, item: &Item) -> Result<(), Error> {
        let sha256 = Sha256(std::mem::take(&mut self.file).finish());
        let record = item.clone().into_record(Some(sha256));
        self.lines.add(&record).map_err(Error::failed_to_write)
    }
}
