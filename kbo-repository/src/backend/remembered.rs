//! Fewer requests for the small files of a bucket, and less time for them.
//!
//! One command lists the backups several times. It lists the snapshots in the bucket each time, and reads only those that it has not
//! read as they are now. With many backups the same holds for a folder, and the catalog passes the snapshots on to the next command.

use std::collections::HashMap;
use std::time::{Duration, Instant, SystemTime};

use kbo_core::manifest::{Manifest, Sha256};
use parking_lot::{Mutex, MutexGuard};

use crate::backend::Kind;
use crate::catalog::backups;
use crate::catalog::backups::Backup;
use crate::catalog::cache::{Stamp, stamp};
use crate::error::Error;
use crate::format::Snapshot;
use crate::repository::{Named, Repository};
use crate::upkeep::losses::Lost;

/// Small files that are read from a bucket at the same time.
const AT_ONCE: usize = 8;
/// How long a listing of the packs is used.
const RECENT: Duration = Duration::from_secs(300);

/// Snapshots by their names, each with the stamp of its file.
pub(crate) type Snapshots = HashMap<Sha256, (Stamp, Snapshot)>;

/// What the last listing of a bucket has read.
#[derive(Default)]
pub(crate) struct Remembered(Mutex<State>);

#[derive(Default)]
struct State {
    snapshots: Snapshots,
    /// Whether they are shared with a catalog.
    has_catalog: bool,
    /// By the name of the backup's first snapshot.
    manifests: HashMap<Sha256, Manifest>,
    /// The packs that the bucket lacked, and when.
    lost: Option<(Instant, Lost)>,
}

impl Remembered {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    pub(crate) fn keep_lost(&self, lost: &Lost) {
        self.state().lost = Some((Instant::now(), lost.clone()));
    }

    /// The packs that the bucket lacked, if they were listed recently.
    pub(crate) fn lost(&self) -> Option<Lost> {
        let (at, lost) = self.state().lost.clone()?;
        (at.elapsed() < RECENT).then_some(lost)
    }

    /// Adds the snapshots of a catalog, and remembers those of a folder too from now on.
    pub(crate) fn take_over(&self, snapshots: Snapshots) {
        let mut state = self.state();
        state.snapshots.extend(snapshots);
        state.has_catalog = true;
    }

    /// The number of snapshots that are remembered.
    pub(crate) fn count(&self) -> usize {
        self.state().snapshots.len()
    }

    pub(crate) fn snapshots(&self) -> Snapshots {
        self.state().snapshots.clone()
    }

    /// Has everything read again, if some of it may come from a catalog.
    pub(crate) fn forget_catalog(&self) {
        if self.state().has_catalog {
            self.forget();
        }
    }

    /// The same for some snapshots. Returns whether there were any.
    pub(crate) fn forget_of_catalog(&self, is_meant: impl Fn(&Snapshot) -> bool) -> bool {
        let mut state = self.state();
        state.has_catalog && state.snapshots.extract_if(|_, (_, one)| is_meant(one)).count() > 0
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
        Ok(self
            .dated_snapshots(&|_| true)?
            .into_iter()
            .map(|(named, _)| named)
            .collect())
    }

    /// Those that are wanted or unreadable, with the time of each file.
    pub(crate) fn dated_snapshots(
        &self,
        is_wanted: &dyn Fn(&Snapshot) -> bool,
    ) -> Result<Vec<(Named, SystemTime)>, Error> {
        let listed = self.entries(Kind::Snapshot)?;
        let (mut all, mut unknown) = (vec![], vec![]);
        {
            let mut state = self.remembered.state();
            let mut known = std::mem::take(&mut state.snapshots);
            for (id, entry) in listed {
                let Some(one) = known.remove(&id).filter(|(as_read, _)| *as_read == stamp(&entry)) else {
                    unknown.push((id, entry));
                    continue;
                };
                all.extend(is_wanted(&one.1).then(|| ((id, Ok(one.1.clone())), entry.modified)));
                state.snapshots.insert(id, one);
            }
        }
        let read = self.each(&unknown, |(id, _)| self.load::<Snapshot>(Kind::Snapshot, *id))?;
        let mut state = self.remembered.state();
        for ((id, entry), read) in unknown.into_iter().zip(read) {
            if let Ok(snapshot) = &read
                && (state.has_catalog || !self.backend().is_near())
            {
                state.snapshots.insert(id, (stamp(&entry), snapshot.clone()));
            }
            // One that is missing was removed after it had been listed.
            if read.as_ref().map_or_else(|error| !error.is_missing(), is_wanted) {
                all.push(((id, read), entry.modified));
            }
        }
        all.sort_by_cached_key(|((id, _), _)| *id);
        Ok(all)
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
