//! What this process hands to its children by a path, because `ssh` closes the descriptors that it inherits.
//!
//! With `/proc`, such a thing has no name in a filesystem, so nothing is left if kbo is killed. Without, it lies in a private temporary
//! folder. A secret goes through a pipe either way, and so never reaches a disk.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::fs::{OFlags, fcntl_setfl};
use tempfile::TempDir;

use super::{has_proc, linux};

/// A file without secrets that only this user can read and run, for as long as this value exists.
pub struct PrivateFile {
    file: File,
    path: PathBuf,
    _folder: Option<TempDir>,
}

impl PrivateFile {
    pub fn new(text: &str) -> io::Result<Self> {
        if has_proc() {
            let mut file = File::from(linux::memory_file()?);
            return file.write_all(text.as_bytes()).map(|()| Self::unnamed(file));
        }
        Self::named(|path| {
            let mut options = File::options();
            options.write(true).create_new(true).mode(0o700);
            options.open(path)?.write_all(text.as_bytes())?;
            // A file that is open for writing cannot be run.
            File::open(path)
        })
    }

    fn unnamed(file: File) -> Self {
        Self {
            path: format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd()).into(),
            file,
            _folder: None,
        }
    }

    fn named(create: impl FnOnce(&Path) -> io::Result<File>) -> io::Result<Self> {
        let mut builder = tempfile::Builder::new();
        let folder = builder
            .prefix("kbo-")
            .permissions(PermissionsExt::from_mode(0o700))
            .tempdir()?;
        let path = folder.path().join("handover");
        Ok(Self {
            file: create(&path)?,
            path,
            _folder: Some(folder),
        })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }
}

/// A pipe that holds a secret until it is read. It stays open, so its reader sees no end.
pub struct SecretPipe(PrivateFile);

impl SecretPipe {
    /// Fails if the parts are more than a pipe holds.
    pub fn new<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> io::Result<Self> {
        let open = |path: &Path| File::options().read(true).write(true).open(path);
        let mut pipe = if has_proc() {
            let end = PrivateFile::unnamed(OwnedFd::from(io::pipe()?.0).into());
            PrivateFile::unnamed(open(end.path())?)
        } else {
            PrivateFile::named(|path| Command::new("mkfifo").arg(path).output().and_then(|_| open(path)))?
        };
        fcntl_setfl(&pipe.file, OFlags::NONBLOCK)?;
        parts.into_iter().try_for_each(|part| pipe.file.write_all(part))?;
        Ok(Self(pipe))
    }

    pub fn path(&self) -> &Path {
        self.0.path()
    }
}
