//! Opens a backup to look into it. Single files are read without the rest of their archive.

use std::io::Cursor;
use std::sync::Arc;

use kbo_archive::topics::{Files, Opened, Watch, pass, read_index};
use kbo_core::ids::BackupId;
use kbo_core::manifest::{ArchiveRecord, Manifest};
use kbo_core::ports::store::StoreError;
use kbo_disk::Error as ArchiveError;

use super::{Store, find, outgoing, reading};
use crate::catalog::backups;
use crate::catalog::backups::{Backup, StoredAs};
use crate::dataset::load_tree;
use crate::error::Error;
use crate::format::tree::Node;
use crate::locks::Guard;
use crate::reading::output::Lookahead;
use crate::repository::Repository;

struct OpenBackup {
    repository: Arc<Repository>,
    backup: Backup,
    manifest: Manifest,
    /// Keeps others from pruning what is read.
    lock: Option<Guard>,
}

impl Drop for OpenBackup {
    fn drop(&mut self) {
        if let Some(lock) = self.lock.take() {
            lock.release();
        }
    }
}

impl Store {
    /// Opens a backup to look into it. Blocks.
    ///
    /// # Errors
    /// Fails if there is no such backup, or its manifest cannot be used.
    pub fn look_into(&self, id: &BackupId) -> Result<Box<dyn Opened>, StoreError> {
        let cluster = &self.shared.cluster;
        let repository = self.opened()?;
        let lock = reading(&repository, self.wait)?;
        let backup = find(&repository, cluster, id)?;
        Ok(Box::new(OpenBackup {
            manifest: backups::manifest(&repository, &backup)?,
            repository,
            backup,
            lock,
        }))
    }
}

fn archive_error(error: Error) -> ArchiveError {
    match error {
        error @ Error::Damaged { .. } => ArchiveError::Damaged(error.to_string()),
        error => ArchiveError::failed_to_read(error.into()),
    }
}

impl OpenBackup {
    /// Passes on the files directly in a folder of an archive.
    fn folder(
        &self,
        directory: &Node,
        folder: &str,
        files: &mut dyn Files,
        read: &mut dyn FnMut(usize) -> Result<(), ArchiveError>,
    ) -> Result<(), ArchiveError> {
        let mut tree = directory.subtree;
        for name in folder.split('/') {
            let Some(id) = tree else { return Ok(()) };
            let inner = load_tree(&self.repository, id).map_err(archive_error)?;
            tree = inner.get(name).and_then(|node| node.subtree);
        }
        let Some(id) = tree else { return Ok(()) };
        for file in load_tree(&self.repository, id).map_err(archive_error)?.nodes {
            let path = format!("{folder}/{}", file.name);
            let Some(content) = &file.content else { continue };
            if !files.begin(&path, file.size())? {
                continue;
            }
            let mut chunks = Lookahead::new(&self.repository);
            for (at, id) in content.iter().enumerate() {
                chunks.expect(&content[at..]);
                let chunk = chunks.content(*id).map_err(archive_error)?;
                files.content(&chunk)?;
                read(chunk.len())?;
            }
            files.end()?;
        }
        Ok(())
    }
}

impl Opened for OpenBackup {
    fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    fn index(&self, archive: &ArchiveRecord) -> Result<Option<Vec<u8>>, ArchiveError> {
        let found = backups::find(&self.repository, &self.backup, archive).map_err(archive_error)?;
        let list = backups::file_list(&self.repository, &found, archive).map_err(archive_error)?;
        read_index(Cursor::new(list), archive)
    }

    fn read(
        &self,
        archive: &ArchiveRecord,
        folders: Option<&[String]>,
        files: &mut dyn Files,
        watch: &Watch<'_>,
    ) -> Result<(), ArchiveError> {
        let found = backups::find(&self.repository, &self.backup, archive).map_err(archive_error)?;
        let (StoredAs::Apart(parts), Some(folders)) = (&found, folders) else {
            let mut source = outgoing(&self.repository, &self.backup, archive, None).map_err(archive_error)?;
            return pass(archive, &mut source, folders, files, watch);
        };
        let mut done = 0;
        let mut read = |bytes: usize| {
            done += bytes as u64;
            (watch.progress)(&archive.name, done);
            match (watch.cancel)() {
                true => Err(ArchiveError::Interrupted),
                false => Ok(()),
            }
        };
        let mut folders = folders.iter();
        folders.try_for_each(|folder| self.folder(&parts.directory, folder, files, &mut read))
    }
}
