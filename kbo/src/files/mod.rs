//! Files that kbo writes on the central machine, outside of stores.

pub(crate) mod atomic;
pub mod output;

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// Replaces a file that another user reads, and creates its folder. A service's umask would deny access.
pub fn publish(path: &Path, text: &str) -> io::Result<()> {
    atomic::make_folder(path.parent().unwrap_or(Path::new("/")), 0o755, None)?;
    atomic::replace(path, text, 0o644)
}

/// Opens a log for appending. It and its folder are created for their owner alone.
pub fn open_log(path: &Path) -> io::Result<File> {
    if let Some(folder) = path.parent().filter(|folder| !folder.as_os_str().is_empty()) {
        atomic::make_folder(folder, 0o700, None)?;
    }
    kbo_disk::regular::open_as(path, OpenOptions::new().create(true).append(true).mode(0o600))
}
