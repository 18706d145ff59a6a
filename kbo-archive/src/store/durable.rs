//! File operations that survive a power failure. New files are private, and errors name the path.

use std::fs::{DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;

use kbo_core::ports::store::StoreError;
use kbo_disk::tree::optional;

/// Converts an I/O error, adding the action and the path.
pub(super) fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> StoreError {
    let path = path.display().to_string();
    move |source| match source.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => StoreError::NoSpace { path },
        _ => StoreError::Io { action, path, source },
    }
}

/// An error about the content of a file.
pub(super) fn format(path: &Path, why: impl Into<String>) -> StoreError {
    StoreError::Format {
        path: path.display().to_string(),
        why: why.into(),
    }
}

/// Runs file operations on a thread that may block.
pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
) -> Result<T, StoreError> {
    match super::thread::on_thread(work).await {
        Ok(result) => result,
        Err(join) => Err(StoreError::Io {
            action: "finish an operation on",
            path: "the store".to_owned(),
            source: io::Error::other(join),
        }),
    }
}

/// Syncs a directory, which makes its entries durable.
pub(super) fn sync_dir(dir: &Path) -> Result<(), StoreError> {
    File::open(dir).and_then(|dir| dir.sync_all()).map_err(io("sync", dir))
}

/// Creates a directory and its missing parents, and syncs each parent.
pub(super) fn ensure_dir(dir: &Path) -> Result<(), StoreError> {
    match make_dir(dir) {
        Err(StoreError::Io { source, .. }) if source.kind() == io::ErrorKind::AlreadyExists && dir.is_dir() => Ok(()),
        Err(StoreError::Io { source, .. }) if source.kind() == io::ErrorKind::NotFound => {
            let parent = dir.parent().filter(|parent| !parent.as_os_str().is_empty());
            ensure_dir(parent.ok_or_else(|| io("create", dir)(source))?)?;
            // Another process may have just created this one.
            ensure_dir(dir)
        }
        result => result,
    }
}

/// Creates a directory that must not exist, and syncs its parent.
pub(super) fn make_dir(dir: &Path) -> Result<(), StoreError> {
    DirBuilder::new().mode(0o700).create(dir).map_err(io("create", dir))?;
    match dir.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => sync_dir(parent),
        _ => sync_dir(Path::new(".")),
    }
}

/// Creates a file that must not exist.
pub(super) fn create_new(path: &Path) -> Result<File, StoreError> {
    OpenOptions::new()
        .read(true)
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)
        .map_err(io("create", path))
}

/// Opens a file for reading and writing. Creates it if it is missing, and keeps existing content.
pub(super) fn open_or_create(path: &Path) -> Result<File, StoreError> {
    let mut options = OpenOptions::new();
    options.read(true).write(true).create(true).truncate(false).mode(0o600);
    kbo_disk::regular::open_as(path, &mut options).map_err(io("open", path))
}

/// Writes and syncs a small new file. The caller must sync the directory.
pub(super) fn write_new(path: &Path, content: &[u8]) -> Result<(), StoreError> {
    let mut file = create_new(path)?;
    file.write_all(content)
        .and_then(|()| file.sync_all())
        .map_err(io("write", path))
}

/// Creates or replaces a small file. Readers see the old or the new one, even after a power failure. It is first
/// written as `temp`, on the same filesystem.
pub(super) fn replace(path: &Path, temp: &Path, content: &[u8]) -> Result<(), StoreError> {
    kbo_disk::atomic::write(path, temp, 0o600, |file| file.write_all(content)).map_err(io("write", path))?;
    sync_dir(path.parent().unwrap_or(Path::new(".")))
}

/// Removes a file if it exists.
pub(super) fn remove_file(path: &Path) -> Result<(), StoreError> {
    let removed = optional(std::fs::remove_file(path));
    removed.map(drop).map_err(io("remove", path))
}
