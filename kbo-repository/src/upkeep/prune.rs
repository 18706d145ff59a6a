//! Frees the space of data that no snapshot needs. Only whole packs are deleted; `restic prune` can also repack the
//! others.
//!
//! A prune needs an exclusive lock. It first writes an index without the packs to delete, and then deletes them. After a crash in
//! between, packs are in two index files or in none, and the next prune completes the work.
//!
//! It reads the directories of all backups, however few were deleted. That is why small rotations prune at most once an hour.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use kbo_archive::store::Pruned;
use kbo_core::manifest::Sha256;
use kbo_core::text::counted;

use super::check::CheckedSnapshot;
use super::losses;
use super::losses::Lost;
use super::repair::repair_index;
use crate::backend::append_only::refused;
use crate::backend::{Entry, Kind};
use crate::catalog::Catalog;
use crate::catalog::cache::PRUNED;
use crate::error::Error;
use crate::format::walk::{Visited, walk};
use crate::format::{Blob, BlobKind, IndexFile, Pack};
use crate::locks::Guard;
use crate::repository::Repository;

/// Packs that are not indexed are kept for this time, because rustic takes no locks and may be writing them.
const YOUNG: Duration = Duration::from_secs(24 * 3600);

/// A rotation that removes a smaller share of the backups prunes only after [`BETWEEN`].
const KEPT_PER_REMOVED: usize = 50;
const BETWEEN: Duration = Duration::from_secs(3600);

/// Chunks and directories.
type Blobs = HashSet<(BlobKind, Sha256)>;

/// Deletes packs that no snapshot needs.
///
/// # Errors
/// [`Error::Locked`] where anybody is at work; a snapshot or directory cannot be read, and then nothing is removed; the repository is
/// append-only.
pub(crate) fn prune(repository: &Arc<Repository>) -> Result<Pruned, Error> {
    if repository.backend().is_append_only() {
        return Err(refused(
            &**repository.backend(),
            "prune it from a machine that may delete there",
        ));
    }
    let lock = Guard::take(repository, true, None)?;
    let pruned = Catalog::across(repository, || pruned(repository, &lock));
    lock.release();
    if pruned.is_ok() {
        repository.cache.write(PRUNED, &[]);
    }
    pruned
}

/// Whether the prune after a rotation can be left to a later one. It reads the directories of all backups, however few were `removed`.
pub(crate) fn can_wait(repository: &Repository, removed: usize) -> bool {
    let cache = &repository.cache;
    repository.remembered.count() > removed.saturating_mul(KEPT_PER_REMOVED)
        && cache
            .age(PRUNED)
            .map_or_else(|| cache.write(PRUNED, &[]), |age| age < BETWEEN)
}

/// Also returns whether nothing was lost.
fn pruned(repository: &Repository, lock: &Guard) -> Result<(Pruned, bool), Error> {
    repair_index(repository)?;
    repository.refresh()?;
    let (used, lost) = (
        repository.with_copied_trees(|| used(repository))?,
        losses::listed(repository)?,
    );
    let needed = needed(repository, &used, &lost);
    let lacking = lacking(repository, &used, &lost);
    if !lacking.is_empty() {
        let lacking = counted(lacking.len(), "chunk that is|chunks that are");
        tracing::warn!("backups need {lacking} lost; `kbo repository check` names these backups");
    }
    // Rewriting has the old index and the new one in memory.
    drop(used);
    let mut goes = rewrite_index(repository, lock, &|pack| needed.contains(&pack))?;
    let listed = repository.list(Kind::Pack)?;
    let named: HashSet<Sha256> = repository.index().packs().iter().map(|pack| pack.id).collect();
    // A pack that is not in the index may have what a backup lacks, as long as nobody has stored it again.
    let may_help = |pack: &Entry| {
        let has = |blobs: Vec<Blob>| blobs.iter().any(|blob| lacking.contains(&(blob.kind, blob.id)));
        !lacking.is_empty() && repository.contents(pack).map_or(true, has)
    };
    // No backup that begins from now on finds these packs in the index.
    lock.confirm(repository)?;
    let now = SystemTime::now();
    let mut pruned = Pruned::default();
    for entry in listed {
        let Ok(id) = entry.name.parse::<Sha256>() else { continue };
        let is_old = now.duration_since(entry.modified).is_ok_and(|age| age > YOUNG);
        if goes.remove(&id) || (!named.contains(&id) && is_old && !may_help(&entry)) {
            let removed = repository.backend().remove(Kind::Pack, &entry.name);
            removed.map_err(Error::io("remove", repository.shown(Kind::Pack, id)))?;
            pruned.files += 1;
            pruned.bytes += entry.size;
        }
    }
    repository.backend().tidy();
    Ok((pruned, lacking.is_empty() && lost.is_empty()))
}

/// The packs that have what is used. One that is lost counts only as long as no other has it, too: a later backup may have stored it again.
fn needed(repository: &Repository, used: &Blobs, lost: &Lost) -> HashSet<Sha256> {
    let index = repository.index();
    let is_needed = |(pack, blob): &(Sha256, &Blob)| {
        let is_elsewhere = || {
            index
                .find(blob.kind, blob.id)
                .any(|(other, _)| !lost.contains_key(&other.id))
        };
        used.contains(&(blob.kind, blob.id)) && !(lost.contains_key(pack) && is_elsewhere())
    };
    index.blobs().filter(is_needed).map(|(pack, _)| pack).collect()
}

/// What is used and in no pack of the index.
fn lacking(repository: &Repository, used: &Blobs, lost: &Lost) -> Blobs {
    let index = repository.index();
    let is_there = |(kind, id): &(BlobKind, Sha256)| {
        let mut packs = index.find(*kind, *id);
        packs.any(|(pack, _)| !lost.contains_key(&pack.id))
    };
    used.iter().filter(|blob| !is_there(blob)).copied().collect()
}

/// Adds to a report of damage what it means for a prune.
fn blocked(error: Error, meaning: &str) -> Error {
    match error {
        Error::Damaged { what, why } => Error::damaged(what, format!("{why}; {meaning}")),
        error => error,
    }
}

/// All blobs that snapshots need, also those of other programs. An unreadable snapshot or directory is an error: it may need any blob.
fn used(repository: &Repository) -> Result<Blobs, Error> {
    let (mut used, mut seen) = (HashSet::new(), HashSet::new());
    for (name, snapshot) in repository.snapshots()? {
        let snapshot = snapshot.map_err(|error| {
            let meaning =
                "if this persists, its backup is lost: delete this file, because nothing is pruned until then";
            blocked(error, meaning)
        })?;
        let walked = walk(repository, snapshot.tree, &mut seen, &mut |found| match found {
            Visited::Tree(_, id) => used.extend([(BlobKind::Tree, id)]),
            Visited::File(_, content) => used.extend(content.iter().map(|id| (BlobKind::Data, *id))),
        });
        walked.map_err(|error| {
            let of = CheckedSnapshot::of(name, &snapshot, vec![]).name;
            let meaning = format!("nothing is pruned until another backup has stored it again, or {of} is deleted");
            blocked(error, &meaning)
        })?;
    }
    Ok(used)
}

/// Rewrites the index files that name packs to be removed. Returns these packs.
pub(crate) fn rewrite_index(
    repository: &Repository,
    lock: &Guard,
    stays: &dyn Fn(Sha256) -> bool,
) -> Result<HashSet<Sha256>, Error> {
    let (mut goes, mut changed) = (HashSet::new(), vec![]);
    for (name, file) in repository.entries(Kind::Index)? {
        let file = repository.index_file(name, &file)?;
        let (kept, gone): (Vec<Pack>, Vec<Pack>) = file.packs.into_iter().partition(|pack| stays(pack.id));
        if !gone.is_empty() {
            goes.extend(gone.iter().map(|pack| pack.id));
            changed.push((name, kept));
        }
    }
    // A full disk has no space for a second index, so each old file is removed before the next new one is written. Files that
    // keep the fewest packs come first, because they free the most space.
    changed.sort_by_key(|(_, kept)| kept.len());
    for (name, packs) in changed {
        lock.confirm(repository)?;
        if !packs.is_empty() {
            repository.save(Kind::Index, &IndexFile { packs })?;
        }
        repository.remove(Kind::Index, name)?;
    }
    repository.refresh()?;
    Ok(goes)
}
