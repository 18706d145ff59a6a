//! Protects a backup from removal while it is read without the cluster's lock. It uses a kernel lock on the manifest:
//! shared for readers, exclusive for the removal. The lock ends with its process and needs no file of its own.

use std::fs::{File, OpenOptions, TryLockError};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use kbo_core::ids::BackupId;
use kbo_core::ports::store::StoreError;
use kbo_disk::regular;

use super::document::MANIFEST;
use super::durable::io as failed;
use super::layout::{BackupFolder, Layout};

/// A committed backup that cannot be removed while this value exists.
#[derive(Debug)]
pub(super) struct ReadLock {
    pub(super) found: BackupFolder,
    _manifest: File,
}

/// Finds a committed backup and protects it from removal.
pub(super) fn hold(layout: &Layout, id: &BackupId) -> Result<ReadLock, StoreError> {
    let found = layout.find(id)?;
    let path = found.dir.join(MANIFEST);
    let manifest = regular::open(&path).map_err(failed("open", &path))?;
    let is_gone = match manifest.try_lock_shared() {
        Ok(()) => manifest.metadata().map_err(failed("access", &path))?.nlink() == 0,
        Err(TryLockError::WouldBlock) => true,
        // If it cannot be locked here, it cannot be removed either.
        Err(TryLockError::Error(error)) => {
            tracing::debug!(path = %path.display(), %error, "the manifest cannot be locked");
            false
        }
    };
    if is_gone {
        return Err(StoreError::NoSuchBackup(id.clone()));
    }
    Ok(ReadLock {
        found,
        _manifest: manifest,
    })
}

/// Locks the backup in `dir` against new readers, before its removal.
///
/// # Errors
/// [`StoreError::InUse`] while another process reads it.
pub(super) fn shut(dir: &Path, id: &BackupId) -> Result<File, StoreError> {
    let path = dir.join(MANIFEST);
    // Opened for writing, since some network filesystems require that for an exclusive lock.
    let mut options = OpenOptions::new();
    let manifest = regular::open_as(&path, options.read(true).write(true)).map_err(failed("open", &path))?;
    match manifest.try_lock() {
        Ok(()) => Ok(manifest),
        Err(TryLockError::WouldBlock) => Err(StoreError::InUse(id.clone())),
        Err(TryLockError::Error(error)) => Err(failed("lock", &path)(error)),
    }
}
