//! The lock of a cluster, held by the kernel for a process, with a readable record of its owner.
//!
//! The lock consists of two files. A run holds both. Once it only creates
//! archives, it records that in the first file and releases the second (`StoreLock::share`). A configuration backup stops and
//! replaces nothing. If the first file is held by a run in that state, the second is enough for it (`Control::lock_beside`). Every
//! other run needs both files, so nothing is stopped or replaced during such a backup either, even if the run that it started beside
//! has ended. This is why two active runs on one store are safe:
//!
//! | What they share | Why it is safe |
//! |---|---|
//! | journals | the process that created a journal locks it (`Journal::is_alive`). Recovery undoes dead runs only; no sweep removes the files of the living run, and nobody takes over its leases |
//! | unfinished backups | their writers lock the claims, and a sweep leaves locked ones alone |
//! | committed backups | the rotation deletes under a short lock of the store, and never what is being read; a backup that is already gone counts as deleted |
//! | notes, ids, metrics | each is written as a whole, under the same lock |
//! | work folders and leases on the nodes | both runs come from the same central machine, and the one that archives no longer has any node stopped. Neither refuses the other, and each removes only its own folder |

use std::fs::{File, OpenOptions, TryLockError};
use std::io::{ErrorKind, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use async_trait::async_trait;
use jiff::Timestamp;
use kbo_core::ids::ClusterName;
use kbo_core::ports::store::{LockOwner, StoreError, StoreLock};
use kbo_disk::system;
use kbo_disk::system::is_running;
use parking_lot::Mutex;

use super::durable::{blocking, format, io, open_or_create};
use super::layout::Layout;
use super::{private, sealed};

/// A held lock, or the place beside a run that only makes archives. The files are never removed. Otherwise a second
/// process might hold the removed file and a third one the new file.
///
/// The lock consists of two files. A run holds the first one to its end, and it names the run. The second one, the lock
/// on changes, is released once the run only makes archives; the first file then says so. A run that stops and replaces
/// nothing may then hold the second file alone. Taking the first file requires the second one too, so nothing is stopped
/// or replaced beside such a run.
#[derive(Debug)]
pub(super) struct DirLock {
    /// The file with the owner's record: the first one, or the second one of a run beside another.
    file: Option<File>,
    path: PathBuf,
    /// The second file, until the lock is shared.
    changes: Mutex<Option<File>>,
    us: LockOwner,
    took_over: Option<LockOwner>,
}

/// Upper limit for an owner's record, which takes a few hundred bytes.
const LONGEST: u64 = 1 << 16;

/// Takes the lock of `cluster`.
pub(super) fn take(layout: &Layout, cluster: &ClusterName, us: &LockOwner) -> Result<DirLock, StoreError> {
    let path = layout.cluster_lock(cluster);
    if system::other_spelling(&path).is_some() {
        let why = "it belongs to a cluster whose name differs only in case, which this disk ignores; choose another name or store";
        return Err(StoreError::Unsupported {
            path: path.display().to_string(),
            why: why.to_owned(),
        });
    }
    // Check an existing lock before creating anything. On a frozen disk, even creating what already exists would block.
    if let Ok(file) = kbo_disk::regular::open_as(&path, OpenOptions::new().read(true).write(true)) {
        try_lock(&file, &path, cluster)?;
    }
    layout.ensure()?;
    private::close(layout);
    let file = open_or_create(&path)?;
    try_lock(&file, &path, cluster)?;
    let beside = layout.changes_lock(cluster);
    let changes = open_or_create(&beside)?;
    try_lock(&changes, &beside, cluster)?;
    // This process holds both locks, so the owner of any record left here has died.
    let took_over = dead_owner(&path)?;
    if dead_owner(&beside)?.is_some() {
        empty(&changes, &beside)?;
    }
    write_record(&file, &path, us)?;
    Ok(DirLock {
        file: Some(file),
        path,
        changes: Mutex::new(Some(changes)),
        us: us.clone(),
        took_over,
    })
}

/// Takes the lock of `cluster` if it is free, else the place beside a run that only makes archives.
pub(super) fn take_beside(layout: &Layout, cluster: &ClusterName, us: &LockOwner) -> Result<DirLock, StoreError> {
    let held = match take(layout, cluster, us) {
        Err(error) if matches!(&error, StoreError::Locked { owner, .. } if owner.archiving) => error,
        taken => return taken,
    };
    let path = layout.changes_lock(cluster);
    let file = open_or_create(&path)?;
    match try_lock(&file, &path, cluster) {
        Ok(()) => {}
        // A run that has just taken the whole lock has no record in this file.
        Err(StoreError::Locked { owner, .. }) if owner.pid == 0 => return Err(held),
        Err(error) => return Err(error),
    }
    let took_over = dead_owner(&path)?;
    write_record(&file, &path, us)?;
    Ok(DirLock {
        file: Some(file),
        path,
        changes: Mutex::new(None),
        us: us.clone(),
        took_over,
    })
}

fn dead_owner(path: &Path) -> Result<Option<LockOwner>, StoreError> {
    let dead = read_record(path)?;
    if let Some(dead) = &dead {
        tracing::warn!(host = dead.host, pid = dead.pid, since = %dead.since, purpose = dead.purpose,
            "the previous owner of the lock died without releasing it");
    }
    Ok(dead)
}

/// Attempts to take a lock that has no owner's record, ten milliseconds apart. The new owner may not have written its
/// record yet. Or the previous one has released the lock while a program that it was starting still had the file open.
const UNRECORDED: u32 = 400;
/// Looks at a record that is being written, ten milliseconds apart.
const CHANGES_HANDS: u32 = 20;

fn try_lock(file: &File, path: &Path, cluster: &ClusterName) -> Result<(), StoreError> {
    let mut owner = None;
    for _ in 0..UNRECORDED {
        match file.try_lock() {
            Ok(()) => return Ok(()),
            // The record is read only once: a moment later its owner may have released the lock.
            Err(TryLockError::WouldBlock) => owner = read_record(path).ok().flatten(),
            Err(TryLockError::Error(error)) => return Err(io("lock", path)(error)),
        }
        if owner.is_some() {
            break;
        }
        thread::sleep(Duration::from_millis(10));
    }
    let (cluster, owner) = (cluster.clone(), Box::new(owner.unwrap_or_else(unknown_owner)));
    Err(match left_of(&owner) {
        Some(pid) => StoreError::Waits { cluster, owner, pid },
        None => StoreError::Locked { cluster, owner },
    })
}

impl DirLock {
    /// Release this one first: taking the first file requires it too.
    fn take_changes(&self) -> Option<File> {
        self.changes.lock().take()
    }
}

#[async_trait]
impl StoreLock for DirLock {
    fn took_over(&self) -> Option<&LockOwner> {
        self.took_over.as_ref()
    }

    async fn share(&self) -> Result<(), StoreError> {
        let changes = self.take_changes();
        // Already shared, or the place beside another run.
        let (Some(changes), Some(file)) = (changes, &self.file) else {
            return Ok(());
        };
        let file = file.try_clone().map_err(io("open", &self.path))?;
        let path = self.path.clone();
        let us = LockOwner {
            archiving: true,
            ..self.us.clone()
        };
        blocking(move || {
            write_record(&file, &path, &us)?;
            // Release it only now, so that whoever finds it free can read why.
            drop(changes);
            Ok(())
        })
        .await
    }

    async fn release(mut self: Box<Self>) -> Result<(), StoreError> {
        drop(self.take_changes());
        match self.file.take() {
            Some(file) => {
                let path = self.path.clone();
                blocking(move || empty(&file, &path)).await
            }
            None => Ok(()),
        }
    }
}

impl Drop for DirLock {
    fn drop(&mut self) {
        drop(self.take_changes());
        let Some(file) = self.file.take() else { return };
        // This process is alive, so the next owner must not find the record of a dead one.
        if let Err(error) = empty(&file, &self.path) {
            tracing::warn!(%error, "cannot clear the lock's record");
        }
    }
}

fn empty(file: &File, path: &Path) -> Result<(), StoreError> {
    file.set_len(0)
        .and_then(|()| file.sync_all())
        .map_err(io("release", path))
}

fn write_record(file: &File, path: &Path, owner: &LockOwner) -> Result<(), StoreError> {
    let text = sealed::seal_line(owner).map_err(|why| format(path, why))?;
    file.set_len(0)
        .and_then(|()| file.write_all_at(&text, 0))
        .and_then(|()| file.sync_all())
        .map_err(io("write", path))
}

/// Reads the owner's record; `None` if the file is empty, truncated or damaged. The record itself locks nobody out.
fn read_record(path: &Path) -> Result<Option<LockOwner>, StoreError> {
    let mut text = vec![];
    kbo_disk::regular::open(path)
        .and_then(|file| file.take(LONGEST).read_to_end(&mut text))
        .map_err(io("read", path))?;
    Ok(serde_json::from_slice(&text).ok())
}

/// Returns what is wrong with a lock's record. One that is being written gets another look.
pub(super) fn finding(path: &Path) -> Option<String> {
    for _ in 0..CHANGES_HANDS {
        let text = match kbo_disk::regular::read_to_string(path, LONGEST) {
            Ok(text) => text,
            Err(error) if error.kind() == ErrorKind::NotFound => return None,
            Err(error) => return Some(error.to_string()),
        };
        if text.is_empty() || sealed::unseal_line::<LockOwner>(text.as_bytes()).is_ok() {
            return None;
        }
        thread::sleep(Duration::from_millis(10));
    }
    Some("the record of the last owner is damaged; the next run that takes the lock replaces it".to_owned())
}

/// The recorded owner, unless it is known to be dead. Only processes on this machine can be checked.
pub(super) fn holder(path: &Path) -> Result<Option<LockOwner>, StoreError> {
    if !path.exists() {
        return Ok(None);
    }
    let Some(owner) = read_record(path)? else {
        return Ok(None);
    };
    let us = this_process("", None);
    let is_alive = is_running(owner.pid) || owner.holder.is_some_and(is_running);
    let is_of_earlier_boot = owner.boot_id != us.boot_id && !owner.boot_id.is_empty() && !us.boot_id.is_empty();
    let is_dead = owner.host == us.host && (is_of_earlier_boot || !is_alive);
    Ok((!is_dead).then_some(owner))
}

/// The process that still holds the lock after its owner has ended. Known only on the same machine and boot.
fn left_of(owner: &LockOwner) -> Option<u32> {
    let us = this_process("", None);
    let is_of_here = owner.host == us.host && owner.boot_id == us.boot_id;
    owner
        .holder
        .filter(|holder| is_of_here && !is_running(owner.pid) && is_running(*holder))
}

/// Stands in for an owner that has written no record.
fn unknown_owner() -> LockOwner {
    let unknown = || "unknown".to_owned();
    LockOwner {
        host: unknown(),
        pid: 0,
        boot_id: unknown(),
        since: Timestamp::UNIX_EPOCH,
        purpose: unknown(),
        holder: None,
        archiving: false,
    }
}

/// The owner's record for this process, or for the one that it works for.
pub(super) fn this_process(purpose: &str, on_behalf_of: Option<u32>) -> LockOwner {
    LockOwner {
        host: rustix::system::uname().nodename().to_string_lossy().into_owned(),
        pid: on_behalf_of.unwrap_or_else(std::process::id),
        boot_id: system::boot_id().unwrap_or_default(),
        since: kbo_core::ports::clock::now(),
        purpose: purpose.to_owned(),
        holder: on_behalf_of.map(|_| std::process::id()),
        archiving: false,
    }
}
