//! Locks in restic's format: one file per running process. A process that may remove data needs an exclusive lock.
//!
//! They are refreshed every five minutes. Whoever finds one that was not refreshed for half an hour removes it. If its process has died, that
//! is noticed earlier. A lock of kbo names the boot and the PID namespace of its process, so it is removed at once. A lock of restic has
//! the machine's name and a PID only, and another machine or container may have the same name: it is removed once it has also missed a
//! refresh. So a prune that was killed on this machine at three does not cost the backup of that night.
//!
//! The lock of an unfinished backup names it, so that a sweep can find what dead runs have left.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant, SystemTime};

use jiff::{SignedDuration, Timestamp};
use kbo_core::manifest::Sha256;
use kbo_disk::system::{is_running, pid_space};
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};

use crate::backend::Kind;
use crate::backend::append_only::refused;
use crate::error::Error;
use crate::repository::Repository;

const REFRESHED: Duration = Duration::from_secs(5 * 60);
const STALE: SignedDuration = SignedDuration::from_mins(30);
/// Whoever lives has refreshed a lock that is so old, wherever that is.
const MISSED: SignedDuration = SignedDuration::from_secs(7 * 60 + 30);
/// What follows the machine's name in kbo's locks.
const OURS: &str = " (kbo)";
/// Time for a lock that another process writes at the same moment to appear.
const SETTLED: Duration = Duration::from_millis(200);
/// Pause between two attempts to lock.
const BETWEEN: Duration = Duration::from_millis(500);

/// A lock file. restic ignores unknown fields.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Lock {
    /// When it was last refreshed.
    pub time: Timestamp,
    /// Whether it excludes all other locks.
    pub exclusive: bool,
    /// Host of the owner. For locks of kbo, `(kbo)` follows the name.
    #[serde(default)]
    pub hostname: String,
    #[serde(default)]
    username: String,
    /// PID of the owner.
    #[serde(default)]
    pub pid: u32,
    /// Boot id and PID namespace of that process. Only locks of kbo have them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pid_space: Option<String>,
    /// The backup that is being written.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) kbo: Option<Claim>,
}

/// An unfinished backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Claim {
    pub(crate) cluster: String,
    pub(crate) backup: String,
}

/// The locks that this process holds. A PID alone would not distinguish them from locks that it has released.
static HELD: Mutex<BTreeSet<Sha256>> = Mutex::new(BTreeSet::new());

fn held() -> MutexGuard<'static, BTreeSet<Sha256>> {
    HELD.lock()
}

impl Lock {
    fn new(exclusive: bool, kbo: Option<Claim>) -> Self {
        Self {
            time: Timestamp::now(),
            exclusive,
            // For a lock with its own host name, `restic unlock` sends SIGHUP to the process, which would end kbo. Without such a
            // process it removes the lock, although another machine may have the same name. So no host has this name.
            hostname: this_host() + OURS,
            username: String::new(),
            pid: std::process::id(),
            pid_space: pid_space(),
            kbo,
        }
    }

    /// Stands for an unreadable lock. Its owner may be running and need exclusive access.
    fn unreadable(written: SystemTime) -> Self {
        Self {
            time: Timestamp::try_from(written).unwrap_or_else(|_| Timestamp::now()),
            exclusive: true,
            hostname: "an unknown machine (the lock cannot be read)".to_owned(),
            username: String::new(),
            pid: 0,
            pid_space: None,
            kbo: None,
        }
    }

    /// Its owner, for people: program, process and machine.
    pub fn owner(&self) -> String {
        match self.hostname.strip_suffix(OURS) {
            Some(host) => format!("kbo (PID {} on {host})", self.pid),
            None if self.pid == 0 => self.hostname.clone(),
            None => format!("restic (PID {} on {})", self.pid, self.hostname),
        }
    }

    /// Whether a kbo of this machine has written it.
    fn is_ours(&self) -> bool {
        self.hostname.strip_suffix(OURS).is_some_and(|host| host == this_host())
    }

    /// Whether the owner still runs, as far as this machine can tell.
    fn is_alive(&self, id: Sha256) -> bool {
        let age = Timestamp::now().duration_since(self.time);
        let is_here = self.pid_space.is_some() && self.pid_space == pid_space();
        if is_here && self.pid == std::process::id() {
            return held().contains(&id);
        }
        let host = self.hostname.strip_suffix(OURS).unwrap_or(&self.hostname);
        let seems_here = host == this_host() && age > MISSED;
        age < STALE && (is_running(self.pid) || !(is_here || seems_here))
    }
}

/// This machine's name, as restic writes it.
fn this_host() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// The file that a lock has now.
#[derive(Clone, Copy)]
struct Written {
    id: Sha256,
    time: Timestamp,
    /// Whether an earlier one was gone or stale when it was replaced.
    has_lapsed: bool,
}

impl Written {
    /// Whether it keeps others out. They remove a stale lock, or ignore it if they may not.
    fn counts(&self, repository: &Repository) -> Result<bool, Error> {
        let is_there = repository.entries(Kind::Lock)?.iter().any(|(id, _)| *id == self.id);
        Ok(is_there && Timestamp::now().duration_since(self.time) < STALE)
    }
}

/// A lock that is held. Dropping it removes the file. The lock of an unfinished backup stays, as if the process had died.
pub(crate) struct Guard {
    id: Arc<Mutex<Written>>,
    is_claim: bool,
    /// Tells the thread to end, and whether to remove the file.
    end: Sender<bool>,
    keeper: Option<JoinHandle<()>>,
}

impl Guard {
    /// Locks the repository.
    ///
    /// # Errors
    /// Fails with [`Error::Locked`] if another process holds a conflicting lock.
    pub(crate) fn take(repository: &Arc<Repository>, exclusive: bool, claim: Option<Claim>) -> Result<Self, Error> {
        conflicts(repository, exclusive, None)?;
        let lock = Lock::new(exclusive, claim);
        let is_claim = lock.kbo.is_some();
        let first = write(repository, &lock)?;
        let id = Arc::new(Mutex::new(Written {
            id: first,
            time: lock.time,
            has_lapsed: false,
        }));
        let (end, ended) = channel();
        let (kept, repository_of_keeper) = (Arc::clone(&id), Arc::clone(repository));
        let keeper = std::thread::Builder::new()
            .name("kbo-repository-lock".to_owned())
            .spawn(move || {
                let removes = loop {
                    match ended.recv_timeout(REFRESHED) {
                        Ok(removes) => break removes,
                        Err(RecvTimeoutError::Disconnected) => break false,
                        Err(RecvTimeoutError::Timeout) => refresh(&repository_of_keeper, &lock, &kept),
                    }
                };
                if removes {
                    let last = current(&kept).id;
                    remove(&repository_of_keeper, last);
                }
            });
        let guard = Self {
            id,
            is_claim,
            end,
            keeper: Some(keeper.map_err(Error::io("start a thread that refreshes", "a lock"))?),
        };
        if exclusive {
            std::thread::sleep(SETTLED);
        }
        match conflicts(repository, exclusive, Some(first)) {
            Ok(()) => Ok(guard),
            Err(error) => {
                guard.release();
                Err(error)
            }
        }
    }

    /// Locks the repository against prunes. Waits up to `limit` for others who keep everybody out.
    ///
    /// # Errors
    /// [`Error::Locked`] if they still do then.
    pub(crate) fn shared(repository: &Arc<Repository>, claim: Option<&Claim>, limit: Duration) -> Result<Self, Error> {
        Self::awaited(repository, false, claim, limit)
    }

    /// Like [`Guard::take`], but tries for up to `limit`. It keeps nobody out meanwhile.
    pub(crate) fn awaited(
        repository: &Arc<Repository>,
        exclusive: bool,
        claim: Option<&Claim>,
        limit: Duration,
    ) -> Result<Self, Error> {
        let begun = Instant::now();
        let mut is_told = false;
        loop {
            match Self::take(repository, exclusive, claim.cloned()) {
                Err(error @ Error::Locked { .. }) if begun.elapsed() < limit => {
                    if !is_told {
                        // The store's process only forwards warnings.
                        tracing::warn!("{error}: waiting up to {} s", limit.as_secs());
                    }
                    is_told = true;
                    std::thread::sleep(BETWEEN.min(limit.saturating_sub(begun.elapsed())));
                }
                taken => return taken,
            }
        }
    }

    /// Makes sure that an exclusive lock has kept others out all the time. A process that was suspended, or a `kbo repository unlock --all`,
    /// lets them in, and what was unused before may be part of their backups.
    ///
    /// # Errors
    /// Fails if it has not, or if the locks cannot be listed.
    pub(crate) fn confirm(&self, repository: &Repository) -> Result<(), Error> {
        loop {
            let written = *current(&self.id);
            if !written.has_lapsed && written.counts(repository)? {
                return Ok(());
            }
            // Otherwise it has just been refreshed.
            if current(&self.id).id == written.id {
                let why = std::io::Error::other("its lock has expired or was removed; nothing is lost, run it again");
                return Err(Error::io("go on changing", repository.backend().root().display())(why));
            }
        }
    }

    /// Removes the lock, and returns once it is gone.
    pub(crate) fn release(mut self) {
        let _ = self.end.send(true);
        if let Some(keeper) = self.keeper.take() {
            let _ = keeper.join();
        }
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        // The keeper thread removes the file, because dropping the lock must not wait for a disk.
        let _ = self.end.send(!self.is_claim);
        let last = current(&self.id).id;
        held().remove(&last);
    }
}

fn current(id: &Mutex<Written>) -> MutexGuard<'_, Written> {
    id.lock()
}

/// Writes a lock file. It is registered as held before anybody can read it.
fn write(repository: &Repository, lock: &Lock) -> Result<Sha256, Error> {
    let (id, sealed) = repository.sealed(lock)?;
    held().insert(id);
    let written = repository.put(Kind::Lock, id, &sealed);
    if written.is_err() {
        held().remove(&id);
    }
    written.map(|()| id)
}

/// Replaces the lock file with a new one. Files in a repository never change.
fn refresh(repository: &Repository, lock: &Lock, id: &Mutex<Written>) {
    let lock = Lock {
        time: Timestamp::now(),
        ..lock.clone()
    };
    match write(repository, &lock) {
        Ok(next) => {
            let before = *current(id);
            // Only an exclusive lock is ever asked.
            let has_lapsed = before.has_lapsed || lock.exclusive && !before.counts(repository).unwrap_or(false);
            *current(id) = Written {
                id: next,
                time: lock.time,
                has_lapsed,
            };
            held().remove(&before.id);
            remove(repository, before.id);
        }
        Err(error) => tracing::warn!("the repository's lock cannot be refreshed: {error}"),
    }
}

fn remove(repository: &Repository, id: Sha256) {
    if let Err(error) = repository.backend().remove(Kind::Lock, &id.to_string()) {
        tracing::warn!("cannot remove a lock of the repository: {error}");
    }
}

/// Whether another process holds a conflicting lock.
fn conflicts(repository: &Repository, exclusive: bool, own: Option<Sha256>) -> Result<(), Error> {
    for (id, lock) in living(repository)?.0 {
        if Some(id) != own && (exclusive || lock.exclusive) {
            return Err(Error::Locked {
                path: repository.backend().root().display().to_string(),
                exclusive: lock.exclusive,
                by: lock.owner(),
                since: lock.time,
            });
        }
    }
    Ok(())
}

impl Repository {
    /// Takes a shared lock and gives it back, which shows that the repository can be written.
    ///
    /// # Errors
    /// The lock cannot be written. A prune that keeps it out is no error, since a backup waits for that.
    pub fn try_writing(self: &Arc<Self>) -> Result<(), Error> {
        match Guard::take(self, false, None) {
            Err(Error::Locked { .. }) => Ok(()),
            taken => taken.map(Guard::release),
        }
    }

    /// Removes the locks of dead processes, or all. Returns how many were removed, and the remaining ones.
    ///
    /// # Errors
    /// They cannot be listed; the repository is append-only, and all were asked for.
    pub fn unlock(&self, all: bool) -> Result<(usize, Vec<Lock>), Error> {
        if all && self.backend().is_append_only() {
            let instead = "kbo only removes its own locks; run `kbo repository unlock --all` where it is pruned";
            return Err(refused(&**self.backend(), instead));
        }
        let (living, dead) = living(self)?;
        if !all {
            return Ok((dead.len(), living.into_iter().map(|(_, lock)| lock).collect()));
        }
        living.iter().for_each(|(id, _)| remove(self, *id));
        Ok((dead.len() + living.len(), vec![]))
    }
}

/// Locks with the ids of their files.
type Named = Vec<(Sha256, Lock)>;

/// Returns the locks of running processes and removes those of dead ones.
pub(crate) fn living(repository: &Repository) -> Result<(Named, Vec<Lock>), Error> {
    let (mut living, mut dead) = (vec![], vec![]);
    let listed = repository.list(Kind::Lock)?;
    for entry in listed {
        let Ok(id) = entry.name.parse::<Sha256>() else { continue };
        let lock: Lock = match repository.load(Kind::Lock, id) {
            Ok(lock) => lock,
            Err(error) if error.is_missing() => continue,
            Err(error) => {
                tracing::warn!("a lock of the repository cannot be read: {error}");
                Lock::unreadable(entry.modified)
            }
        };
        match lock.is_alive(id) {
            true => living.push((id, lock)),
            // In an append-only repository, dead locks of others are ignored instead of removed.
            false if repository.backend().is_append_only() && !lock.is_ours() => {}
            false => {
                tracing::info!("removed a lock of {}, which has died", lock.owner());
                remove(repository, id);
                dead.push(lock);
            }
        }
    }
    Ok((living, dead))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_is_missed_only_where_its_number_means_anything() {
        let id = Sha256([7; 32]);
        // Linux does not use such a high PID.
        let mut lock = Lock {
            pid: 0x7FFF_FFFF,
            ..Lock::new(false, None)
        };
        assert!(!lock.is_alive(id), "one of this boot and PID namespace has died");
        for other in [None, Some("another boot pid:[4026531836]".to_owned())] {
            lock.pid_space = other;
            assert!(lock.is_alive(id), "{lock:?}");
        }
        // Two machines with the same name, and a process that happens to have the same PID.
        lock.pid = std::process::id();
        assert!(lock.is_alive(id), "{lock:?}");
        lock.time = Timestamp::now() - SignedDuration::from_mins(31);
        assert!(!lock.is_alive(id), "nobody has refreshed it");
    }

    #[test]
    fn a_lock_of_restic_is_dead_with_its_process_once_it_has_missed_a_refresh() {
        let id = Sha256([7; 32]);
        let of = |minutes, hostname: &str, pid| Lock {
            time: Timestamp::now() - SignedDuration::from_mins(minutes),
            hostname: hostname.to_owned(),
            pid,
            pid_space: None,
            ..Lock::new(true, None)
        };
        let (here, dead) = (this_host(), 0x7FFF_FFFF);
        assert!(!of(8, &here, dead).is_alive(id));
        assert!(
            of(5, &here, dead).is_alive(id),
            "a machine of the same name may refresh it"
        );
        assert!(of(8, &here, std::process::id()).is_alive(id));
        assert!(of(8, "elsewhere", dead).is_alive(id));
        assert_eq!(of(8, "elsewhere", 7).owner(), "restic (PID 7 on elsewhere)");
        assert_eq!(
            Lock::new(true, None).owner(),
            format!("kbo (PID {} on {here})", std::process::id())
        );
    }
}
