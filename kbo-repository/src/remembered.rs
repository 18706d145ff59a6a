//! Fewer requests for the small files of a bucket, and less time for them.
//!
//! One command lists the backups several times. It lists the snapshots in the bucket each time, and reads only those that it has not
//! read as they are now. Nothing of this is kept on a disk: the next command believes only the bucket.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use kbo_core::manifest::{Manifest, Sha256};

use crate::backend::{Entry, Kind};
use crate::backups::{self, Backup};
use crate::error::Error;
use crate::format::Snapshot;
use crate::losses::Lost;
use crate::repository::{Named, Repository};

/// Small files that are read from a bucket at the same time.
const AT_ONCE: usize = 8;
/// How long a listing of the packs is used.
const RECENT: Duration = Duration::from_secs(300);

/// What the last listing of a bucket has read.
#[derive(Default)]
pub(crate) struct Remembered(Mutex<State>);

#[derive(Default)]
struct State {
    /// With the size and the time of its file.
    snapshots: HashMap<Sha256, (Entry, Snapshot)>,
    /// By the name of the backup's first snapshot.
    manifests: HashMap<Sha256, Manifest>,
    /// The packs that the bucket lacked, and when.
    lost: Option<(Instant, Lost)>,
}

impl Remembered {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn keep_lost(&self, lost: &Lost) {
        self.state().lost = Some((Instant::now(), lost.clone()));
    }

    /// The packs that the bucket lacked, if they were listed recently.
    pub(crate) fn lost(&self) -> Option<Lost> {
        let (at, lost) = self.state().lost.clone()?;
        (at.elapsed() < RECENT).then_some(lost)
    }

    /// Has everything read again.
    pub(crate) fn forget(&self) {
        *self.state() = State::default();
    }
}

impl Repository {
    /// How many small files are worth reading at the same time.
    pub(crate) fn width(&self) -> usize {
        if self.backend().is_near() { 1 } else { AT_ONCE }
    }

    /// Reads something for each item, and returns it in their order. What is damaged, archived or gone is part of the result. If a bucket does not
    /// answer, that says nothing about the item, and all fails.
    pub(crate) fn each<T: Sync, R: Send>(
        &self,
        items: &[T],
        read: impl Fn(&T) -> Result<R, Error> + Sync,
    ) -> Result<Vec<Result<R, Error>>, Error> {
        if self.backend().is_near() {
            return Ok(items.iter().map(read).collect());
        }
        let answered = |item| match read(item) {
            Err(error) if error.may_pass() && !error.is_archived() => Err(error),
            found => Ok(found),
        };
        std::thread::scope(|scope| {
            let shares = items.chunks(items.len().div_ceil(AT_ONCE).max(1));
            let start = |share| scope.spawn(move || <[T]>::iter(share).map(answered).collect::<Result<Vec<_>, _>>());
            let threads: Vec<_> = shares.map(start).collect();
            let mut all = vec![];
            for thread in threads {
                all.extend(thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?);
            }
            Ok(all)
        })
    }

    /// All snapshots with their ids, and for unreadable ones the reason.
    pub(crate) fn snapshots(&self) -> Result<Vec<Named>, Error> {
        Ok(self.dated_snapshots()?.into_iter().map(|(named, _)| named).collect())
    }

    /// The same, with the time of each file.
    pub(crate) fn dated_snapshots(&self) -> Result<Vec<(Named, SystemTime)>, Error> {
        let listed = self.list(Kind::Snapshot)?;
        let named = |entry: Entry| Some((entry.name.parse::<Sha256>().ok()?, entry));
        let listed: Vec<_> = listed.into_iter().filter_map(named).collect();
        let read = self.each(&listed, |(id, entry)| {
            let known = self.remembered.state().snapshots.get(id).cloned();
            match known {
                Some((as_read, snapshot)) if as_read == *entry => Ok(snapshot),
                _ => self.load::<Snapshot>(Kind::Snapshot, *id),
            }
        })?;
        if !self.backend().is_near() {
            let whole = listed.iter().zip(&read);
            let whole =
                whole.filter_map(|((id, entry), read)| Some((*id, (entry.clone(), read.as_ref().ok()?.clone()))));
            self.remembered.state().snapshots = whole.collect();
        }
        let all = listed.into_iter().zip(read);
        let all = all.map(|((id, entry), read)| ((id, read), entry.modified));
        // One that is missing was removed after it had been listed.
        Ok(all
            .filter(|((_, read), _)| !read.as_ref().is_err_and(Error::is_missing))
            .collect())
    }

    /// The manifests of backups, for a listing.
    pub(crate) fn manifests(&self, backups: &[Backup]) -> Result<Vec<Result<Manifest, Error>>, Error> {
        let name = |backup: &Backup| backup.snapshots[0].0;
        let read = self.each(backups, |backup| {
            let known = self.remembered.state().manifests.get(&name(backup)).cloned();
            match known {
                Some(manifest) if self.has_only_grown() && !backup.record.suspect => Ok(manifest),
                _ => backups::manifest(self, backup),
            }
        })?;
        if !self.backend().is_near() {
            let whole = backups.iter().zip(&read);
            let whole = whole.filter_map(|(backup, read)| Some((name(backup), read.as_ref().ok()?.clone())));
            self.remembered.state().manifests = whole.collect();
        }
        Ok(read)
    }
}
