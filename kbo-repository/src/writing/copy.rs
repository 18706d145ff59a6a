//! Copies a backup from one repository into another, which has a key of its own. Only the chunks that the target lacks are read.
//!
//! Each chunk is compared with its name on the way, so damage does not spread. The snapshot is written last, as for any backup.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use kbo_core::ids::BackupId;
use kbo_core::manifest::Sha256;
use kbo_core::ports::store::StoreError;
use kbo_core::run::report::chain;
use kbo_disk::Error as ArchiveError;

use super::intake::{Failure, Intake};
use super::saver::Saver;
use crate::catalog::backups;
use crate::catalog::backups::Backup;
use crate::error::Error;
use crate::format::BlobKind;
use crate::format::walk::{Visited, walk};
use crate::locks::Guard;
use crate::reading::downloads::Reader;
use crate::reading::output::stored;
use crate::repository::Repository;
use crate::store::{Store, find, reading};
use crate::upkeep::totals::Totals;
use crate::upkeep::{check, losses};

/// Gets the bytes copied so far. The copy ends once it says no.
type OnProgress<'a> = &'a mut dyn FnMut(u64) -> bool;

impl Store {
    /// Copies a backup from `source`. If it is here already, only what it has lost is copied. Returns the bytes added. Blocks.
    ///
    /// # Errors
    /// There is no such backup, it is damaged, a repository cannot be used, or `progress` has said no. No backup is added then.
    pub fn copy_from(&self, source: &Self, id: &BackupId, progress: OnProgress<'_>) -> Result<u64, StoreError> {
        let (from, to) = (source.opened()?, self.opened()?);
        // Both locks keep prunes away, and nothing else: backups go on meanwhile.
        let read = reading(&from, source.wait())?;
        let copied = Guard::shared(&to, None, self.wait())
            .map_err(StoreError::from)
            .and_then(|written| {
                let copied =
                    find(&from, source.cluster(), id).and_then(|backup| Ok(copy(&from, &to, &backup, progress)?));
                written.release();
                copied
            });
        if let Some(read) = read {
            read.release();
        }
        copied
    }

    /// Whether this is the same repository as `other`, or began as a copy of its files. Blocks.
    ///
    /// # Errors
    /// One of them cannot be opened.
    pub fn is_same_as(&self, other: &Self) -> Result<bool, Error> {
        Ok(self.opened()?.config().id == other.opened()?.config().id)
    }
}

fn copy(from: &Repository, to: &Arc<Repository>, backup: &Backup, progress: OnProgress<'_>) -> Result<u64, Error> {
    to.refresh()?;
    let all = backups::list(to)?;
    let there = all
        .iter()
        .find(|other| other.id == backup.id && other.cluster == backup.cluster);
    let lost = || match there {
        Some(_) => losses::current(to, &all),
        None => losses::recent(to, &all),
    };
    // What the source has lost for good is damage of this backup, and does not keep others from being copied.
    let of_source = |error: Error| match error {
        Error::Io { .. } if !error.may_pass() => Error::damaged(format!("backup {}", backup.id), chain(&error)),
        error => error,
    };
    let saver = Saver::new(Arc::clone(to), lost()?);
    let (chunks, trees) = lacking(from, &saver, backup.snapshot().tree).map_err(of_source)?;
    let manifest = backups::manifest(from, backup).map_err(of_source)?;
    if let Some(why) = Totals::default().difference(from, backup, &manifest) {
        return Err(Error::damaged(format!("backup {}", backup.id), why));
    }
    let mend = |(chunk, error): Failure| match error {
        ArchiveError::Stream { source, .. } => Err(Error::io("copy to", to.backend().root().display())(source)),
        // restic may have compressed it in another way. If it is damaged, this says where.
        _ => saver
            .save(BlobKind::Data, &from.blob(BlobKind::Data, chunk.id).map_err(of_source)?)
            .map(drop),
    };
    std::thread::scope(|scope| {
        let (mut reader, intake, mut done) = (Reader::new(from), Intake::new(scope, &saver), 0);
        for (at, id) in chunks.iter().enumerate() {
            if !progress(done) {
                // The next copy goes on from here.
                intake.finish().try_for_each(mend)?;
                saver.flush()?;
                return Err(Error::Interrupted);
            }
            reader.expect(&chunks[at..]);
            let (chunk, frame) = stored(from, &mut reader, *id).map_err(of_source)?;
            done += frame.len() as u64;
            intake.add(chunk, frame).try_for_each(mend)?;
        }
        intake.finish().try_for_each(mend)
    })?;
    for id in trees {
        saver.save(BlobKind::Tree, &from.blob(BlobKind::Tree, id).map_err(of_source)?)?;
    }
    let added = saver.flush()?;
    to.refresh()?;
    let tree = backup.snapshot().tree;
    let missing = match &there {
        Some(_) => check::damage(to, tree, &lost()?, &mut HashSet::new()).summary(),
        None => check::missing(to, tree, &lost()?),
    };
    if let Some(why) = missing {
        let what = format!("backup {} in {}", backup.id, to.backend().root().display());
        return Err(Error::damaged(what, why));
    }
    match there {
        None => drop(backups::put(to, &backup.copied(added))?),
        // The snapshot itself has lost files, or its backup has failed a check that no pack explains.
        Some(there) if there.snapshot().tree != tree || there.record.health.of_bytes().is_some() => {
            let pin = backups::pin_of(there.snapshot()).or_else(|| backups::pin_of(backup.snapshot()));
            let mut record = there.record.of_content();
            record.packs.clone_from(&there.record.packs);
            there.replace(to, backups::with_pin(None, &backup.copied(added), pin.as_ref()), record)?;
        }
        Some(_) => {}
    }
    Ok(added)
}

/// The chunks and the directories below `top` that the target lacks, each in the order in which the source has stored them.
///
/// A directory that the target has is searched as well: a prune may have removed what is in it.
fn lacking(from: &Repository, to: &Saver, top: Sha256) -> Result<(Vec<Sha256>, Vec<Sha256>), Error> {
    let (mut chunks, mut trees) = (HashSet::new(), HashSet::new());
    walk(from, top, &mut HashSet::new(), &mut |found| match found {
        Visited::Tree(_, id) => trees.extend(Some(id).filter(|id| !to.has(BlobKind::Tree, *id))),
        Visited::File(_, content) => chunks.extend(content.iter().filter(|id| !to.has(BlobKind::Data, **id))),
    })?;
    let index = from.index();
    // Packs follow each other as the index names them. That keeps the chunks of a file together.
    let numbers: HashMap<Sha256, usize> = index.packs().iter().map(|pack| pack.id).zip(0..).collect();
    let ordered = |kind, ids: HashSet<Sha256>| {
        let mut ids = Vec::from_iter(ids);
        ids.sort_by_cached_key(|id| {
            let place = index.find(kind, *id).next();
            place.map(|(pack, blob)| (numbers.get(&pack.id).copied(), blob.offset))
        });
        ids
    };
    Ok((ordered(BlobKind::Data, chunks), ordered(BlobKind::Tree, trees)))
}
