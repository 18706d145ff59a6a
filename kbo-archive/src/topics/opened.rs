//! A backup opened for reading topics, from any kind of store.

use std::io::Read;

use kbo_core::manifest::{ArchiveRecord, Manifest};
use kbo_disk::error::Error;

use crate::format::reader::{Handler, oversized, unpack};
use crate::format::tar::{Item, ItemKind};

/// A committed backup, open for reading. It is not removed as long as this value exists. All methods block.
pub trait Opened: Send + Sync {
    /// What the backup holds, by its manifest.
    fn manifest(&self) -> &Manifest;

    /// The index of an archive, compressed as it is; `None` if the archive has none.
    ///
    /// # Errors
    /// Fails if the archive cannot be read.
    fn index(&self, archive: &ArchiveRecord) -> Result<Option<Vec<u8>>, Error>;

    /// Passes on files of an archive, in its order: those directly in `folders`, or all of them.
    ///
    /// # Errors
    /// Fails if the archive is damaged or cannot be read, and with the errors of `files`.
    fn read(
        &self,
        archive: &ArchiveRecord,
        folders: Option<&[String]>,
        files: &mut dyn Files,
        watch: &Watch<'_>,
    ) -> Result<(), Error>;
}

/// Receives files of an archive.
pub trait Files: Send {
    /// A file begins. Returns whether its content is wanted.
    ///
    /// # Errors
    /// [`Error::Interrupted`] if no more files are wanted.
    fn begin(&mut self, path: &str, size: u64) -> Result<bool, Error>;

    /// The next bytes of the file.
    ///
    /// # Errors
    /// As for [`Files::begin`], and if the content is not what it should be.
    fn content(&mut self, bytes: &[u8]) -> Result<(), Error>;

    /// The file is complete.
    ///
    /// # Errors
    /// As for [`Files::content`].
    fn end(&mut self) -> Result<(), Error>;
}

/// Watches and ends the reading of an archive.
pub struct Watch<'a> {
    /// Called with an archive's name and the number of its bytes read so far, uncompressed.
    pub progress: &'a dyn Fn(&str, u64),
    /// Whether to stop.
    pub cancel: &'a dyn Fn() -> bool,
}

/// Passes on files of an archive that comes as a stream, for [`Opened::read`]. Reads no further than needed.
///
/// # Errors
/// As for [`Opened::read`].
pub fn pass(
    archive: &ArchiveRecord,
    source: &mut dyn Read,
    folders: Option<&[String]>,
    files: &mut dyn Files,
    watch: &Watch<'_>,
) -> Result<(), Error> {
    let mut passing = FolderFilter {
        left: folders.map(<[String]>::to_vec),
        folder: None,
        is_wanted: false,
        is_over: false,
        declared: archive.raw_size,
        files,
    };
    let progress = |done| (watch.progress)(&archive.name, done);
    match unpack(archive, &mut passing, source, &progress, watch.cancel) {
        Err(Error::Interrupted) if passing.is_over => Ok(()),
        read => read,
    }
}

/// Picks the wanted files out of an archive.
struct FolderFilter<'a> {
    /// Folders that have not been found yet; `None` if all files are wanted.
    left: Option<Vec<String>>,
    /// The wanted folder whose files are passing.
    folder: Option<String>,
    is_wanted: bool,
    /// Whether all wanted folders have passed.
    is_over: bool,
    /// The bytes that the files from here on may have, by the manifest.
    declared: u64,
    files: &'a mut dyn Files,
}

impl FolderFilter<'_> {
    /// Whether a file is in one of the folders. Files of a folder follow each other.
    fn is_in_folder(&mut self, path: &str) -> Result<bool, Error> {
        let Some(left) = &mut self.left else { return Ok(true) };
        let folder = path.rsplit_once('/').map_or("", |(folder, _)| folder);
        if self.folder.as_deref() == Some(folder) {
            return Ok(true);
        }
        self.folder = match left.iter().position(|wanted| wanted == folder) {
            Some(at) => Some(left.swap_remove(at)),
            None if left.is_empty() => {
                self.is_over = true;
                return Err(Error::Interrupted);
            }
            None => None,
        };
        Ok(self.folder.is_some())
    }
}

impl Handler for FolderFilter<'_> {
    fn begin(&mut self, item: &Item) -> Result<(), Error> {
        self.declared = self.declared.checked_sub(item.size()).ok_or_else(oversized)?;
        self.is_wanted = match item.kind {
            ItemKind::File { size } => self.is_in_folder(&item.path)? && self.files.begin(&item.path, size)?,
            ItemKind::Dir | ItemKind::Symlink { .. } => false,
        };
        Ok(())
    }

    fn content(&mut self, bytes: &[u8]) -> Result<(), Error> {
        match self.is_wanted {
            true => self.files.content(bytes),
            false => Ok(()),
        }
    }

    fn end(&mut self, _: &Item) -> Result<(), Error> {
        match self.is_wanted {
            true => self.files.end(),
            false => Ok(()),
        }
    }
}
