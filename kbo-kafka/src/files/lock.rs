//! Kafka's lock on a log dir: a POSIX (fcntl) lock on the file `.lock`. In Kafka it is `FileLock`, taken with Java's
//! `FileChannel.tryLock`.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use kbo_disk::error::{At, Error};
use rustix::fs::{AtFlags, FlockOperation, Gid, OFlags, Uid, fchown, fcntl_lock, unlinkat};
use rustix::io::Errno;
use rustix::process::{Flock, FlockType, fcntl_getlk};

/// The name of the lock file in a log dir.
pub const NAME: &str = ".lock";

/// A held lock on a log dir. A broker that starts in the meantime exits before it touches anything.
///
/// The lock belongs to the process and ends when it closes any descriptor of the file. Nothing else may open `.lock`
/// meanwhile.
#[derive(Debug)]
pub struct DirLock {
    path: PathBuf,
    /// The log dir, open, so that a rename does not matter.
    dir: File,
    /// If kbo created the lock file: the previous modification time of the log dir. Both are reverted at the end.
    created: Option<SystemTime>,
    file: File,
}

impl DirLock {
    /// Takes the lock. Returns `Ok(None)` if this user cannot give the file the log dir's owner. A `.lock` that the
    /// broker cannot open is worse than none: the broker would remove its clean-shutdown marker.
    pub fn take(log_dir: &Path) -> Result<Option<Self>, Error> {
        let path = log_dir.join(NAME);
        let dir = File::open(log_dir).at("open", log_dir)?;
        let owner = dir.metadata().at("access", log_dir)?;
        let mut options = OpenOptions::new();
        options
            .read(true)
            .write(true)
            .custom_flags(OFlags::NOFOLLOW.bits().cast_signed());
        let (file, created) = match options.open(&path) {
            Ok(file) => (file, false),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let file = options.create_new(true).mode(0o644).open(&path).at("create", &path)?;
                (file, true)
            }
            Err(error) => return Err(error).at("open", &path),
        };
        let time = owner.modified().at("access", log_dir)?;
        let lock = Self {
            path,
            dir,
            created: created.then_some(time),
            file,
        };
        lock.keep_time();
        let file = &lock.file;
        let meta = file.metadata().at("access", &lock.path)?;
        let wanted = (owner.uid(), owner.gid());
        if created
            && (meta.uid(), meta.gid()) != wanted
            && let Err(error) = kbo_disk::claim::if_permitted(fchown(
                file,
                Some(Uid::from_raw(wanted.0)),
                Some(Gid::from_raw(wanted.1)),
            ))
        {
            tracing::debug!(path = %lock.path.display(), %error, "not locked: cannot give the lock file the log dir's owner");
            return Ok(None);
        }
        match fcntl_lock(file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(Some(lock)),
            Err(Errno::ACCESS | Errno::AGAIN) => Err(Error::State {
                what: format!("a Kafka process holds the lock {}", lock.path.display()),
                hint: Some("something started Kafka on this directory: stop it, and find out what started it"),
            }),
            Err(error) => Err(error).at("lock", &lock.path),
        }
    }
}

impl DirLock {
    /// The log dir's modification time is part of a backup: creating and removing a file in it must not change it.
    fn keep_time(&self) {
        let Some(time) = self.created else { return };
        if let Err(error) = self.dir.set_modified(time) {
            tracing::debug!(path = %self.path.display(), %error, "cannot reset the directory's modification time");
        }
    }
}

impl Drop for DirLock {
    fn drop(&mut self) {
        if self.created.is_none() {
            return;
        }
        // Unlink while the lock is still held: it ends when the file is closed, after this. Otherwise another process
        // could open the file and believe that it owns the directory.
        if let Err(error) = unlinkat(&self.dir, NAME, AtFlags::empty()) {
            tracing::warn!(path = %self.path.display(), %error, "cannot remove the lock file");
        }
        self.keep_time();
    }
}

/// Whether a process holds the lock. An unlocked file does not count: before 3.8, a clean stop leaves one.
pub fn is_held(log_dir: &Path) -> Result<bool, Error> {
    let holder = query(log_dir).at("query the lock", log_dir.join(NAME))?;
    Ok(holder.is_some())
}

/// The process that holds Kafka's lock on a log dir; `None` if it is free, or its holder is in a PID namespace that this process cannot see.
pub fn holder(log_dir: &Path) -> Option<u32> {
    u32::try_from(query(log_dir).ok()??.pid?.as_raw_nonzero().get()).ok()
}

/// Asks for the lock without taking it, since a starting Kafka would fail on a taken lock. The kernel reports the lock of a process in
/// another PID namespace too, only without its pid.
fn query(log_dir: &Path) -> io::Result<Option<Flock>> {
    // Do not block on a pipe of that name.
    let flags = (OFlags::NOFOLLOW | OFlags::NONBLOCK).bits().cast_signed();
    let opened = OpenOptions::new()
        .read(true)
        .custom_flags(flags)
        .open(log_dir.join(NAME));
    match opened {
        Ok(file) => Ok(fcntl_getlk(&file, &Flock::from(FlockType::WriteLock))?),
        Err(error) if kbo_disk::tree::is_gone(&error) => Ok(None),
        Err(error) => Err(error),
    }
}
