//! Repairs what damage has left: files of the index, and packs.
//!
//! A damaged pack is taken out of the index, after what is whole in it was written into new packs. The rest is unknown to the index then, so
//! the next backup stores it again if the brokers still have it, and older backups that need it are whole again. The file itself stays
//! until a prune a day later.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use kbo_core::manifest::Sha256;
use kbo_core::run::report::chain;
use serde::Serialize;

use super::losses;
use super::losses::Loss;
use super::prune::rewrite_index;
use crate::backend::{Entry, Kind};
use crate::error::Error;
use crate::format::{Blob, IndexFile, Pack, pack};
use crate::locks::Guard;
use crate::repository::Repository;
use crate::writing::saver::Saver;

/// What a repair has done.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct Repaired {
    /// Files of the index that were rewritten.
    pub index_files: usize,
    /// Damaged packs that the index does not name any more.
    pub packs: usize,
    /// Chunks and directories in them that were whole, and are in new packs.
    pub kept: usize,
    /// Chunks and directories in them that were damaged.
    pub lost: usize,
}

/// Repairs the index, and replaces packs that were found damaged.
///
/// # Errors
/// [`Error::Locked`] if others work on the repository for longer than `wait`; it cannot be read or written.
pub(crate) fn repair(repository: &Arc<Repository>, damaged: &[Sha256], wait: Duration) -> Result<Repaired, Error> {
    let lock = Guard::awaited(repository, true, None, wait)?;
    let repaired = repaired(repository, &lock, damaged);
    lock.release();
    repaired
}

fn repaired(repository: &Arc<Repository>, lock: &Guard, damaged: &[Sha256]) -> Result<Repaired, Error> {
    let index_files = repair_index(repository)?;
    repository.refresh()?;
    let mut repaired = Repaired {
        index_files,
        packs: damaged.len(),
        ..Repaired::default()
    };
    if damaged.is_empty() {
        return Ok(repaired);
    }
    let damaged: HashSet<Sha256> = damaged.iter().copied().collect();
    let blobs: Vec<(Sha256, Blob)> = {
        let index = repository.index();
        let of_damaged = index.blobs().filter(|(pack, _)| damaged.contains(pack));
        of_damaged.map(|(pack, blob)| (pack, *blob)).collect()
    };
    // It saves what no other pack has. The index may also name packs that are gone.
    let mut lost = losses::listed(repository)?;
    lost.extend(damaged.iter().map(|pack| (*pack, Loss::whole("it is damaged"))));
    let saver = Saver::new(Arc::clone(repository), lost);
    let mut gone = HashSet::new();
    for (pack, blob) in blobs {
        if gone.contains(&pack) {
            repaired.lost += 1;
            continue;
        }
        match repository.read_blob(pack, &blob) {
            Ok(content) => {
                saver.save(blob.kind, &content)?;
                repaired.kept += 1;
            }
            // The index stays as it is, and the next check tries again.
            Err(error) if error.may_pass() => return Err(error),
            Err(error) => {
                repaired.lost += 1;
                if error.is_missing() {
                    gone.insert(pack);
                }
            }
        }
    }
    saver.flush()?;
    rewrite_index(repository, lock, &|pack| !damaged.contains(&pack))?;
    Ok(repaired)
}

/// Rewrites damaged index files from the headers of the packs. Returns how many there were. Nobody else may be at work.
pub(crate) fn repair_index(repository: &Repository) -> Result<usize, Error> {
    let (mut named, mut damaged) = (HashSet::new(), vec![]);
    for (name, file) in repository.entries(Kind::Index)? {
        match repository.index_file(name, &file) {
            Ok(file) => named.extend(file.packs.into_iter().map(|pack| pack.id)),
            Err(error) if error.is_damage() => damaged.push(name),
            Err(error) => return Err(error),
        }
    }
    if damaged.is_empty() {
        return Ok(0);
    }
    let packs = repository.unindexed(&|pack| named.contains(&pack), true)?;
    if !packs.is_empty() {
        repository.save(Kind::Index, &IndexFile { packs })?;
    }
    for name in &damaged {
        repository.remove(Kind::Index, *name)?;
    }
    Ok(damaged.len())
}

impl Repository {
    /// The packs that no file of the index names, with what they say of themselves. Damaged ones are left out. So is one that cannot be
    /// read at the moment, unless `all` are needed: then it is an error.
    pub(crate) fn unindexed(&self, is_named: &dyn Fn(Sha256) -> bool, all: bool) -> Result<Vec<Pack>, Error> {
        let listed = self.list(Kind::Pack)?;
        let mut packs = vec![];
        for entry in listed {
            let Ok(id) = entry.name.parse::<Sha256>() else { continue };
            if is_named(id) {
                continue;
            }
            match self.contents(&entry) {
                Ok(blobs) => packs.push(Pack { id, blobs }),
                Err(error) if all && error.may_pass() => return Err(error),
                Err(error) => tracing::warn!("{}", chain(&error)),
            }
        }
        Ok(packs)
    }

    /// What a pack says that is in it. Only its end is read.
    pub(crate) fn contents(&self, pack: &Entry) -> Result<Vec<Blob>, Error> {
        const LENGTH: u64 = 4;
        let shown = self.backend().path(Kind::Pack, &pack.name).display().to_string();
        let read = |at: u64, length: usize| {
            let read = self.backend().read_at(Kind::Pack, &pack.name, at, length);
            read.map_err(Error::io("read", &shown))
        };
        let cut_short = || Error::damaged(&shown, "it is cut short");
        let end = pack.size.checked_sub(LENGTH).ok_or_else(cut_short)?;
        let length = <[u8; 4]>::try_from(read(end, 4)?).map_err(|_| cut_short())?;
        let length = u32::from_le_bytes(length);
        let at = end.checked_sub(u64::from(length)).ok_or_else(cut_short)?;
        let contents = pack::contents(&read(at, length as usize + 4)?, self.key());
        contents.map_err(|why| Error::damaged(&shown, why))
    }
}
