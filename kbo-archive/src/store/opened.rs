//! Opens a backup to look into it.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use kbo_core::ids::BackupId;
use kbo_core::manifest::{ArchiveRecord, Manifest};
use kbo_core::ports::store::StoreError;
use kbo_core::ports::stream::ByteSource;
use kbo_disk::error::Error;

use super::archives::Archives;
use super::read::FileSource;
use super::read_lock::ReadLock;
use super::{DirStore, document, read_lock};
use crate::format::seekable::Decoder;
use crate::topics::{Files, Opened, Watch, pass, pick, read_index};

/// A backup in a store, or in an exported file. All methods block.
pub struct OpenBackup {
    manifest: Manifest,
    archives: Archives,
    /// Protects the backup from removal. A file has none.
    lock: Option<ReadLock>,
}

impl OpenBackup {
    /// Opens an export or a capture where it lies. Its archives are verified as they are read.
    pub fn of_file(path: &Path) -> Result<Self, StoreError> {
        Self::of_open(
            kbo_disk::regular::open(path).map_err(super::durable::io("open", path))?,
            path,
        )
    }

    /// The same for a file that is open. `path` is for messages.
    pub fn of_open(file: File, path: &Path) -> Result<Self, StoreError> {
        let (manifest, archives) = Archives::of_export(file, path)?;
        Ok(Self {
            manifest,
            archives,
            lock: None,
        })
    }

    /// The bytes of its file, unless it is in a store.
    pub fn bytes(&self) -> Option<impl Read + use<>> {
        self.archives.whole()
    }

    /// For a verification.
    pub fn archives(&self) -> &dyn super::ArchiveSource {
        &self.archives
    }

    /// The bytes of an archive. Must be called within a tokio runtime.
    pub fn stream(&self, archive: &ArchiveRecord) -> Result<Box<dyn ByteSource>, Error> {
        let file = self.archives.file(archive).map_err(|why| damaged(archive, &why.0))?;
        Ok(Box::new(FileSource::of(file, archive.name.clone().into())))
    }
}

impl DirStore {
    /// Opens a committed backup to look into it. Blocks.
    ///
    /// # Errors
    /// Fails if there is no such backup, or its manifest cannot be used.
    pub fn look_into(&self, id: &BackupId) -> Result<Box<dyn Opened>, StoreError> {
        let reading = read_lock::hold(&self.layout, id)?;
        let manifest = document::read(&reading.found.dir, id)?;
        Ok(Box::new(OpenBackup {
            archives: Archives::open(&reading.found.dir, &manifest)?,
            manifest,
            lock: Some(reading),
        }))
    }
}

fn damaged(archive: &ArchiveRecord, why: &str) -> Error {
    Error::Damaged(format!("{}: {why}", archive.name))
}

impl Opened for OpenBackup {
    fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    fn index(&self, archive: &ArchiveRecord) -> Result<Option<Vec<u8>>, Error> {
        let file = self.archives.file(archive).map_err(|why| damaged(archive, &why.0))?;
        if self.lock.is_none() {
            // The index is part of the list, whose hash this checks. A forged one would spoil the template of the file that it imitates.
            drop(self.archives.entries(archive).map_err(|why| damaged(archive, &why.0))?);
        }
        read_index(file, archive)
    }

    fn read(
        &self,
        archive: &ArchiveRecord,
        folders: Option<&[String]>,
        files: &mut dyn Files,
        watch: &Watch<'_>,
    ) -> Result<(), Error> {
        let file = || self.archives.file(archive).map_err(|why| damaged(archive, &why.0));
        // An archive whose seek table or file list cannot be used may still have the files.
        if let Some(folders) = folders
            && let Some(tar) = Decoder::open(file()?, archive).map_err(Error::unread)?
            && let Ok(mut entries) = self.archives.entries(archive)
        {
            return pick(archive, tar, &mut *entries, folders, files, watch);
        }
        pass(archive, &mut file()?, folders, files, watch)
    }
}
