//! The archives in a backup's folder or exported file, and their file lists, whatever the manifest's format.

use std::collections::HashMap;
use std::fs::File;
use std::path::Path;
use std::sync::Arc;

use kbo_core::flaw::Defect;
use kbo_core::ids::BackupId;
use kbo_core::manifest::{ArchiveRecord, FileRecord, Manifest, OLDEST_FORMAT};
use kbo_core::ports::store::StoreError;
use kbo_disk::section::Section;
use rustix::fs::{Mode, OFlags, openat};
use rustix::io::Errno;

use super::document::{self, Lists};
use super::durable::{format, io as failed};
use super::layout::Layout;
use crate::format::file_list;
use crate::format::reader::Entries;

/// The archives of one backup.
pub(super) struct Archives {
    place: Place,
    /// The file lists of a manifest of format 1. In later formats they are in the archives.
    lists: HashMap<String, Vec<FileRecord>>,
}

enum Place {
    /// It is open, since a pin may change its path.
    Folder(File),
    /// With the position of each archive.
    Export(Arc<File>, HashMap<String, u64>),
}

impl Archives {
    pub(super) fn of_export(file: File, path: &Path) -> Result<(Manifest, Self), StoreError> {
        let file = Arc::new(file);
        let size = file.metadata().map_err(failed("read", path))?.len();
        let found = super::transfer::locate(&file, size).map_err(|error| match error {
            StoreError::Format { why, .. } => format(path, why),
            error => error,
        })?;
        let (place, lists) = (Place::Export(file, found.starts), found.lists.by_archive());
        Ok((found.manifest, Self { place, lists }))
    }

    /// All of the exported file, if they are in one.
    pub(super) fn whole(&self) -> Option<Section> {
        let Place::Export(file, _) = &self.place else {
            return None;
        };
        Some(Section::new(Arc::clone(file), 0, file.metadata().ok()?.len()))
    }

    pub(super) fn open(dir: &Path, manifest: &Manifest) -> Result<Self, StoreError> {
        let lists = match manifest.format {
            OLDEST_FORMAT => Lists::read(dir)?.by_archive(),
            _ => HashMap::new(),
        };
        let place = Place::Folder(File::open(dir).map_err(failed("open", dir))?);
        Ok(Self { place, lists })
    }

    /// Opens an archive file, or returns what is wrong with it.
    pub(super) fn file(&self, archive: &ArchiveRecord) -> Result<Section, Defect> {
        let folder = match &self.place {
            Place::Folder(folder) => folder,
            Place::Export(file, starts) => {
                let start = starts.get(&archive.name).ok_or("it is missing")?;
                return Ok(Section::new(Arc::clone(file), *start, archive.size));
            }
        };
        // Do not follow a link, and do not block on a pipe.
        let flags = OFlags::RDONLY | OFlags::CLOEXEC | OFlags::NOFOLLOW | OFlags::NONBLOCK;
        let file = match openat(folder, &archive.name, flags, Mode::empty()) {
            Ok(file) => File::from(file),
            Err(Errno::LOOP) => return Err("it is a symbolic link".into()),
            Err(Errno::NOENT) => return Err("it is missing".into()),
            Err(error) => return Err(format!("it cannot be read: {error}").into()),
        };
        match file.metadata() {
            Ok(meta) if meta.is_file() => Ok(Section::new(Arc::new(file), 0, meta.len())),
            Ok(_) => Err("it is not a regular file".into()),
            Err(error) => Err(format!("it cannot be read: {error}").into()),
        }
    }

    /// Returns the file list of an archive, or why it cannot be read.
    pub(super) fn entries(&self, archive: &ArchiveRecord) -> Result<Box<Entries<'_>>, Defect> {
        if let Some(list) = self.lists.get(&archive.name) {
            return Ok(Box::new(list.iter().cloned().map(Ok)));
        }
        let entries = file_list::read(self.file(archive)?, archive).map_err(|error| error.to_string())?;
        Ok(Box::new(entries))
    }
}

/// Returns the file list of an archive in a committed backup.
pub(super) fn files(layout: &Layout, id: &BackupId, archive: &str) -> Result<Vec<FileRecord>, StoreError> {
    let dir = layout.find(id)?.dir;
    let manifest = document::read(&dir, id)?;
    let path = dir.join(archive);
    let record = manifest.archives.iter().find(|record| record.name == archive);
    let record = record.ok_or_else(|| format(&path, "the backup has no such archive"))?;
    let archives = Archives::open(&dir, &manifest)?;
    let entries = archives.entries(record).map_err(|why| format(&path, why))?;
    entries
        .collect::<Result<_, _>>()
        .map_err(|error| format(&path, error.to_string()))
}
