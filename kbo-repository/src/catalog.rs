//! An overview of thousands of backups, for the price of listing the repository's files.
//!
//! The catalog says which backups were whole, and which files the repository had then. Files never change, so these backups stay whole
//! as long as all those files are listed as they were. If one pack or index file is not, every backup is examined again. Snapshots are
//! listed each time, and a new or changed one is read. So is every backup that was not whole.
//!
//! Rot changes no listing. Against it, a few old backups are examined with each new one, no result is older than a week, and whoever
//! meets damage deletes the catalog.

pub(crate) mod backups;
pub(crate) mod cache;
pub(crate) mod clusters;
pub(crate) mod health;
pub(crate) mod listing;

use std::collections::{HashMap, HashSet};

use backups::Backup;
use cache::{CATALOG, Stamp, stamp};
use jiff::{SignedDuration, Timestamp};
use kbo_core::manifest::{Manifest, Sha256};
use kbo_core::ports::store::Listed;
use listing::{Examination, is_whole};
use serde::{Deserialize, Serialize};

use crate::backend::remembered::Snapshots;
use crate::backend::{Entry, Kind};
use crate::error::Error;
use crate::format::Snapshot;
use crate::repository::Repository;
use crate::upkeep::losses;

/// Up to this number, backups are read each time.
const FEW: usize = 20;
/// Old backups that are examined again along with new ones.
const ROLLING: usize = 8;
const TRUSTED_FOR: SignedDuration = SignedDuration::from_hours(7 * 24);
/// Whole manifests that are in memory at once.
const BATCH: usize = 64;
/// Another version may abridge or judge differently, so it builds its own catalog.
const VERSION: &str = env!("CARGO_PKG_VERSION");

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Catalog {
    version: String,
    /// The packs and the files of the index.
    files: HashSet<Stamp>,
    snapshots: Snapshots,
    whole: Vec<Whole>,
}

/// A backup that lacked nothing.
#[derive(Clone, Serialize, Deserialize)]
struct Whole {
    snapshots: Vec<Sha256>,
    examined: Timestamp,
    /// Abridged.
    manifest: Manifest,
}

/// The packs and the files of the index, as they are listed now.
struct Files {
    index: Vec<(Sha256, Entry)>,
    packs: Vec<(Sha256, Entry)>,
}

impl Files {
    /// Lists them while `other` runs: a bucket takes a request for each thousand.
    fn beside<T>(repository: &Repository, other: impl FnOnce() -> Result<T, Error>) -> Result<(Self, T), Error> {
        std::thread::scope(|scope| {
            let threads = [Kind::Index, Kind::Pack].map(|kind| scope.spawn(move || repository.entries(kind)));
            let other = other();
            let [index, packs] = threads.map(|one| one.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
            Ok((
                Self {
                    index: index?,
                    packs: packs?,
                },
                other?,
            ))
        })
    }

    /// A pack also counts as changed once it is archived, or a check on any machine has recorded damage in it.
    fn stamps(&self, repository: &Repository, backups: &[Backup]) -> HashSet<Stamp> {
        let recorded = backups.iter().flat_map(|backup| &backup.record.packs);
        let recorded: HashMap<_, _> = recorded.map(|(pack, loss)| (pack, loss)).collect();
        let files = self.index.iter().chain(&self.packs);
        files
            .map(|(id, file)| stamp(&(file, repository.backend().is_archived(&file.name), recorded.get(id))))
            .collect()
    }

    /// Whether the index in memory comes from exactly these files.
    fn are_read(&self, repository: &Repository) -> bool {
        let read = &repository.index().files;
        read.len() == self.index.len() && self.index.iter().all(|(id, _)| read.contains(id))
    }
}

fn names(backup: &Backup) -> Vec<Sha256> {
    let mut names: Vec<Sha256> = backup.snapshots.iter().map(|(name, _)| *name).collect();
    names.sort();
    names
}

/// All backups with abridged manifests, oldest first.
pub(crate) fn overview(repository: &Repository) -> Result<Vec<Listed>, Error> {
    if let Some(catalog) = Catalog::load(repository) {
        return catalog.overview(repository);
    }
    let (backups, unreadable) = backups::survey(repository)?;
    if backups.len() > FEW {
        repository.cache.create();
        return Catalog::default().overview(repository);
    }
    let listed = listing::of(repository, &backups, unreadable)?;
    Ok(listed.into_iter().map(Listed::abridged).collect())
}

impl Catalog {
    /// Reads the catalog, and hands its snapshots to the repository's memory.
    fn load(repository: &Repository) -> Option<Self> {
        let catalog = repository
            .cache
            .read(CATALOG)
            .and_then(|sealed| repository.unseal::<Self>(CATALOG, &sealed).ok());
        let mut catalog = catalog.filter(|catalog| catalog.version == VERSION);
        match &mut catalog {
            Some(catalog) => repository.remembered.take_over(std::mem::take(&mut catalog.snapshots)),
            None => repository.remembered.forget_catalog(),
        }
        catalog
    }

    fn save(mut self, repository: &Repository, files: &Files) {
        // Backups may rely on an index file that came after the listing. A damaged one is to be reported each time.
        if !files.are_read(repository) || repository.index().is_damaged {
            return;
        }
        (self.version, self.snapshots) = (VERSION.to_owned(), repository.remembered.snapshots());
        if let Ok((_, sealed)) = repository.sealed(&self) {
            repository.cache.create();
            repository.cache.write(CATALOG, &sealed);
        }
        repository
            .cache
            .retain(files.index.iter().chain(&files.packs).map(|(_, file)| file));
    }

    fn overview(mut self, repository: &Repository) -> Result<Vec<Listed>, Error> {
        repository.remembered.take_over(Snapshots::new());
        let (files, (backups, unreadable)) = Files::beside(repository, || backups::survey(repository))?;
        let stamps = files.stamps(repository, &backups);
        let is_valid = self.files.is_subset(&stamps);
        self.files = stamps;
        let mut known: HashMap<_, _> = self.whole.drain(..).map(|one| (one.snapshots.clone(), one)).collect();
        let (mut trusted, mut due) = (vec![], vec![]);
        for backup in &backups {
            match known.remove(&names(backup)) {
                Some(whole) => trusted.push((backup, whole)),
                None => due.push((backup, false)),
            }
        }
        let now = kbo_core::ports::clock::now();
        let age = |whole: &Whole| now.duration_since(whole.examined).abs();
        trusted.sort_by_cached_key(|(_, whole)| age(whole));
        let recent = trusted.partition_point(|(_, whole)| is_valid && age(whole) < TRUSTED_FOR);
        let rolling = if due.is_empty() { 0 } else { ROLLING };
        due.extend(
            trusted
                .drain(recent.saturating_sub(rolling)..)
                .map(|(backup, _)| (backup, true)),
        );

        let mut listed = vec![];
        if !due.is_empty() {
            let Some(examined) = examine(repository, &files, &backups, &due)? else {
                repository.cache.distrust();
                repository.remembered.forget();
                return Self::default().overview(repository);
            };
            for ((backup, _), one) in due.iter().zip(&examined).filter(|(_, one)| is_whole(one)) {
                self.whole.extend(one.manifest.clone().map(|manifest| Whole {
                    snapshots: names(backup),
                    examined: now,
                    manifest,
                }));
            }
            self.whole.extend(trusted.iter().map(|(_, whole)| whole.clone()));
            self.save(repository, &files);
            listed = examined;
        }
        listed.extend(
            trusted
                .into_iter()
                .map(|(backup, whole)| listing::entry(backup, Ok(whole.manifest))),
        );
        Ok(listing::sorted(listed, unreadable))
    }

    /// Keeps the catalog valid across a prune, which removes nothing that a backup needs. `prune` also returns whether it has found all
    /// that they need. The caller holds the exclusive lock.
    pub(crate) fn across<T>(
        repository: &Repository,
        prune: impl FnOnce() -> Result<(T, bool), Error>,
    ) -> Result<T, Error> {
        let Some(mut catalog) = Self::load(repository) else {
            return Ok(prune()?.0);
        };
        let (mut files, (backups, _)) = Files::beside(repository, || backups::survey(repository))?;
        let is_valid = catalog.files.is_subset(&files.stamps(repository, &backups));
        let (pruned, is_complete) = prune()?;
        if is_valid && is_complete {
            // Packs keep their stamps from before, so that a change in the meantime shows.
            files.packs.retain(|(id, _)| repository.index().has_pack(*id));
            files.index = repository.entries(Kind::Index)?;
            catalog.files = files.stamps(repository, &backups);
            let remaining = repository.remembered.snapshots();
            catalog
                .whole
                .retain(|one| one.snapshots.iter().all(|name| remaining.contains_key(name)));
            catalog.save(repository, &files);
        }
        Ok(pruned)
    }
}

/// Reads the backups that are `due`, each with whether it was whole. `None` if one of those no longer is: others may share its damage.
fn examine(
    repository: &Repository,
    files: &Files,
    all: &[Backup],
    due: &[(&Backup, bool)],
) -> Result<Option<Vec<Listed>>, Error> {
    if !files.are_read(repository) {
        repository.refresh()?;
    }
    let mut lost = losses::recorded(repository, all);
    lost.extend(losses::among(repository, repository.index().packs(), &files.packs));
    let (mut examination, mut listed) = (Examination::new(lost), vec![]);
    for due in due.chunks(BATCH) {
        let manifests = repository.each(due, |(backup, was_whole)| {
            for (name, _) in backup.snapshots.iter().filter(|_| *was_whole) {
                repository.load::<Snapshot>(Kind::Snapshot, *name)?;
            }
            backups::manifest(repository, backup)
        })?;
        for ((backup, was_whole), manifest) in due.iter().zip(manifests) {
            let one = examination.of(repository, backup, manifest).abridged();
            if *was_whole && !is_whole(&one) {
                return Ok(None);
            }
            listed.push(one);
        }
    }
    Ok(Some(listed))
}
