//! From a store into a file.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use async_trait::async_trait;
use bytes::Bytes;
use jiff::Timestamp;
use kbo_core::ids::BackupId;
use kbo_core::manifest::{ArchiveRecord, Manifest};
use kbo_core::ports::store::{BackupStore, Pin, StoreError};
use kbo_core::ports::stream::{ByteSink, StreamError};
use kbo_core::ports::whole::ExportSink;

use super::recode::hand_out_compressed;
use super::{Transfer, fits};
use crate::format::tar::{BLOCK, Item, ItemKind, padding};
use crate::store::document::PIN;
use crate::store::durable::{blocking, create_new, format, io as failed, remove_file, sync_dir};
use crate::store::sealed;

/// Writes a backup as a tar. Every byte is compared with the manifest on the way.
///
/// # Errors
/// Fails if the backup is missing or damaged, or the output cannot be written. The output is then useless.
pub async fn export(
    store: &dyn BackupStore,
    id: &BackupId,
    to: Box<dyn Write + Send>,
    transfer: &Transfer,
) -> Result<Manifest, StoreError> {
    let mut tar = Tar::new(Path::new("standard output"), false, transfer);
    tar.out = Some(to);
    tar.fill(store, id).await
}

/// Like [`export`], but writes to a file. Regular files are private to their owner and get their name only when complete.
/// Anything else, such as a tape or a pipe, is written directly.
///
/// # Errors
/// As for [`export`]; also [`StoreError::Taken`] if the file exists and `force` is not set.
pub async fn export_to_file(
    store: &dyn BackupStore,
    id: &BackupId,
    path: &Path,
    force: bool,
    transfer: &Transfer,
) -> Result<Manifest, StoreError> {
    let mut tar = Tar::new(path, force, transfer);
    let filled = tar.fill(store, id).await;
    let Some(unfinished) = tar.unfinished.take() else {
        return filled;
    };
    let path = path.to_owned();
    blocking(move || {
        let named = filled.and_then(|manifest| unfinished.take_name(&path, force).map(|()| manifest));
        if named.is_err() {
            remove_file(&unfinished.temp)?;
        }
        named
    })
    .await
}

/// A file that is not whole yet.
pub(in crate::store) struct Unfinished {
    pub(in crate::store) file: File,
    pub(in crate::store) temp: PathBuf,
    /// The name that it gets. If the user has named a link, this is where that leads.
    pub(in crate::store) target: PathBuf,
}

impl Unfinished {
    pub(in crate::store) fn take_name(&self, path: &Path, force: bool) -> Result<(), StoreError> {
        self.file.sync_all().map_err(failed("write", &self.temp))?;
        // Somebody may have made one meanwhile.
        if !force && fs::symlink_metadata(path).is_ok() {
            return Err(StoreError::Taken(path.display().to_string()));
        }
        fs::rename(&self.temp, &self.target).map_err(failed("create", path))?;
        sync_dir(folder_of(&self.target))
    }
}

fn folder_of(path: &Path) -> &Path {
    match path.parent() {
        Some(folder) if !folder.as_os_str().is_empty() => folder,
        _ => Path::new("."),
    }
}

/// Opens the output for `path`: a new file beside it, or `path` itself if that exists and is not a regular file.
pub(in crate::store) fn opened(path: &Path, force: bool, need: u64) -> Result<(File, Option<Unfinished>), StoreError> {
    match fs::metadata(path) {
        Ok(meta) if meta.is_dir() => return Err(failed("write", path)(io::ErrorKind::IsADirectory.into())),
        Ok(_) if !force => return Err(StoreError::Taken(path.display().to_string())),
        Ok(meta) if !meta.is_file() => {
            let file = OpenOptions::new()
                .write(true)
                .open(path)
                .map_err(failed("open", path))?;
            return Ok((file, None));
        }
        _ => {}
    }
    let target = if path.is_symlink() {
        fs::canonicalize(path).map_err(failed("follow the link", path))?
    } else {
        path.to_owned()
    };
    let folder = folder_of(&target);
    if !folder.is_dir() {
        return Err(failed("find the folder", folder)(io::ErrorKind::NotFound.into()));
    }
    fits(folder, need)?;
    let name = target.file_name().unwrap_or_default().to_string_lossy();
    let temp = folder.join(format!(".{name}.{}.unfinished", std::process::id()));
    remove_file(&temp)?;
    let file = create_new(&temp)?;
    let same = file.try_clone().map_err(failed("write", &temp))?;
    Ok((same, Some(Unfinished { file, temp, target })))
}

/// Writes the files that a store exports into a tar.
struct Tar<'a> {
    path: &'a Path,
    force: bool,
    transfer: &'a Transfer,
    /// Away while it is being written to.
    out: Option<Box<dyn Write + Send>>,
    unfinished: Option<Unfinished>,
    id: String,
    /// One time for all, in whole seconds: the same backup is the same file whenever it is exported.
    at: Timestamp,
    archives: Vec<ArchiveRecord>,
    /// The archive that is being written, and how much of it is.
    archive: Option<(ArchiveRecord, u64)>,
    /// Bytes that fill the last block of the file before.
    padding: usize,
    /// Why it could not go on: a stream's error has no room for it.
    error: Option<StoreError>,
}

impl<'a> Tar<'a> {
    fn new(path: &'a Path, force: bool, transfer: &'a Transfer) -> Self {
        Self {
            path,
            force,
            transfer,
            out: None,
            unfinished: None,
            id: String::new(),
            at: Timestamp::UNIX_EPOCH,
            archives: vec![],
            archive: None,
            padding: 0,
            error: None,
        }
    }

    async fn fill(&mut self, store: &dyn BackupStore, id: &BackupId) -> Result<Manifest, StoreError> {
        let transfer = self.transfer;
        let exported = match transfer.compression {
            Some(options) => {
                // Nothing is kept beside a stream or a device.
                let is_file = self.out.is_none() && fs::metadata(self.path).ok().is_none_or(|meta| meta.is_file());
                let aside = is_file.then(|| folder_of(self.path));
                hand_out_compressed(store, id, (options, aside), transfer, self).await
            }
            None => store.export(id, self).await,
        };
        if let Some(error) = self.error.take() {
            return Err(error);
        }
        let manifest = exported?;
        self.put(vec![0_u8; self.padding + 2 * BLOCK].into()).await?;
        let (path, out) = (self.path.to_owned(), self.out.take());
        blocking(move || out.map_or(Ok(()), |mut out| out.flush().map_err(failed("write", &path)))).await?;
        Ok(manifest)
    }

    async fn put(&mut self, bytes: Bytes) -> Result<(), StoreError> {
        let Some(mut out) = self.out.take() else {
            return Err(failed("write", self.path)(io::ErrorKind::BrokenPipe.into()));
        };
        let path = self.path.to_owned();
        let out = blocking(move || {
            out.write_all(&bytes).map_err(failed("write", &path))?;
            Ok(out)
        });
        self.out = Some(out.await?);
        Ok(())
    }

    fn header(&self, path: String, kind: ItemKind, mode: u32) -> Vec<u8> {
        let (uid, gid, mtime) = (0, 0, self.at);
        Item {
            path,
            kind,
            mode,
            uid,
            gid,
            mtime,
        }
        .header()
    }

    async fn opens(&mut self, backup: &Manifest, bytes: u64) -> Result<(), StoreError> {
        self.id = backup.id.to_string();
        self.at = Timestamp::from_second(backup.committed.as_second()).unwrap_or(backup.committed);
        self.archives.clone_from(&backup.archives);
        if self.out.is_none() {
            // With a header for each file and what fills its last block.
            let blocks = 2 * (backup.archives.len() + 3) + 3;
            let need = bytes + (blocks * BLOCK) as u64;
            let (path, force) = (self.path.to_owned(), self.force);
            let (file, unfinished) = blocking(move || opened(&path, force, need)).await?;
            self.out = Some(Box::new(file));
            self.unfinished = unfinished;
        }
        let header = self.header(self.id.clone(), ItemKind::Dir, 0o755);
        self.put(header.into()).await?;
        if self.transfer.name.is_some() {
            let pin = Pin {
                reason: None,
                since: self.at,
                by: None,
                name: self.transfer.name.clone(),
            };
            let text = sealed::seal(&pin).map_err(|why| format(self.path, why))?;
            self.begins(PIN, text.len() as u64).await?;
            self.put(text.into()).await?;
        }
        Ok(())
    }

    async fn begins(&mut self, name: &str, size: u64) -> Result<(), StoreError> {
        let mut bytes = vec![0_u8; self.padding];
        bytes.extend(self.header(format!("{}/{name}", self.id), ItemKind::File { size }, 0o644));
        self.padding = padding(size);
        let archive = self.archives.iter().find(|archive| archive.name == name);
        self.archive = archive.map(|archive| (archive.clone(), 0));
        self.put(bytes.into()).await
    }

    async fn takes(&mut self, chunk: Bytes) -> Result<(), StoreError> {
        self.transfer.unless_interrupted()?;
        let size = chunk.len() as u64;
        self.put(chunk).await?;
        if let Some((archive, done)) = &mut self.archive {
            *done += size;
            self.transfer.moved(archive, *done);
        }
        Ok(())
    }

    fn keep_error(&mut self, done: Result<(), StoreError>) -> Result<(), StreamError> {
        done.map_err(|error| {
            self.error = Some(error);
            StreamError::Other("the backup cannot be written".to_owned())
        })
    }
}

#[async_trait]
impl ByteSink for Tar<'_> {
    async fn write(&mut self, chunk: Bytes) -> Result<(), StreamError> {
        let taken = self.takes(chunk).await;
        self.keep_error(taken)
    }
}

#[async_trait]
impl ExportSink for Tar<'_> {
    async fn begin(&mut self, backup: &Manifest, bytes: u64) -> Result<(), StreamError> {
        let opened = self.opens(backup, bytes).await;
        self.keep_error(opened)
    }

    async fn file(&mut self, name: &str, size: u64) -> Result<(), StreamError> {
        let begun = self.begins(name, size).await;
        self.keep_error(begun)
    }
}
