//! Lists the backups of a repository, each with what is wrong with it.

use std::collections::HashSet;

use kbo_core::backups::health::{Health, Verdict};
use kbo_core::manifest::{BackupKind, Manifest, Sha256};
use kbo_core::ports::clock::now;
use kbo_core::ports::store::{Listed, Place};
use kbo_core::run::report::chain;

use super::backups;
use super::backups::{Backup, Unreadable};
use crate::error::Error;
use crate::repository::{LISTINGS, Repository};
use crate::upkeep::check::{damage, may_lack};
use crate::upkeep::losses;
use crate::upkeep::losses::Lost;
use crate::upkeep::totals::Totals;

/// Repeats a listing that has found damage while the index changed: a prune or a backup may have disturbed it.
pub(crate) fn steadily(
    repository: &Repository,
    list: fn(&Repository) -> Result<Vec<Listed>, Error>,
) -> Result<Vec<Listed>, Error> {
    for _ in 1..LISTINGS {
        let before = repository.index().files.clone();
        let listed = list(repository)?;
        if listed.iter().all(is_whole) {
            return Ok(listed);
        }
        repository.refresh()?;
        if before == repository.index().files {
            return Ok(listed);
        }
    }
    list(repository)
}

pub(crate) fn is_whole(backup: &Listed) -> bool {
    backup.manifest.is_ok() && backup.missing.is_none()
}

/// All backups, oldest first. Nothing comes from the catalog.
pub(crate) fn listing(repository: &Repository) -> Result<Vec<Listed>, Error> {
    repository.remembered.forget_catalog();
    let (backups, unreadable) = backups::survey(repository)?;
    let listed = of(repository, &backups, unreadable)?;
    if !listed.iter().all(is_whole) {
        repository.cache.distrust();
    }
    Ok(listed)
}

/// Reads all backups of a survey.
pub(crate) fn of(
    repository: &Repository,
    backups: &[Backup],
    unreadable: Vec<Unreadable>,
) -> Result<Vec<Listed>, Error> {
    // A backup writes its index before its snapshot, so they are read the other way round.
    repository.refresh()?;
    let mut examination = Examination::new(losses::recent(repository, backups)?);
    let read = backups.iter().zip(repository.manifests(backups)?);
    let listed = read.map(|(backup, manifest)| examination.of(repository, backup, manifest));
    Ok(sorted(listed.collect(), unreadable))
}

pub(crate) fn sorted(mut all: Vec<Listed>, unreadable: Vec<Unreadable>) -> Vec<Listed> {
    all.extend(unreadable.into_iter().map(unidentified));
    all.sort_by_cached_key(|one| {
        (
            one.id.clone(),
            one.manifest.as_ref().ok().map(|its| its.cluster.clone()),
        )
    });
    all
}

/// A backup as its snapshots describe it.
pub(crate) fn entry(backup: &Backup, manifest: Result<Manifest, Error>) -> Listed {
    Listed {
        id: backup.id.clone(),
        kind: backup.kind,
        pinned: backup.is_pinned(),
        pin: backups::pin_of(backup.snapshot()),
        place: Place::Repository { added: backup.added() },
        missing: backup.record.health.of_bytes().map(ToString::to_string),
        health: backup.record.health.clone(),
        worse_copy: None,
        manifest: manifest.map_err(|error| chain(&error).into()),
    }
}

/// Finds what backups lack. Directories that they share are read once.
#[derive(Default)]
pub(crate) struct Examination {
    lost: Lost,
    whole: HashSet<Sha256>,
    totals: Totals,
}

impl Examination {
    pub(crate) fn new(lost: Lost) -> Self {
        Self {
            lost,
            ..Self::default()
        }
    }

    pub(crate) fn of(&mut self, repository: &Repository, backup: &Backup, manifest: Result<Manifest, Error>) -> Listed {
        let (snapshot, mut listed) = (backup.snapshot(), entry(backup, manifest));
        if let Ok(manifest) = &listed.manifest
            && (backup.record.suspect || may_lack(repository, &self.lost))
        {
            let lacks = damage(repository, snapshot.tree, &self.lost, &mut self.whole);
            let mut missing = lacks.summary();
            if let Some(why) = missing.as_ref().filter(|_| !lacks.is_certain) {
                listed.health.take(&Verdict::unread("list", why), now());
            }
            // Whoever rewrites a snapshot names the one before.
            if missing.is_none() && snapshot.original.is_some() {
                missing = self.totals.difference(repository, backup, manifest);
            }
            listed.missing = missing.or(listed.missing);
        }
        listed
    }
}

/// Left out, an unreadable snapshot would make an older backup the latest without a word. It may hold everything.
fn unidentified(snapshot: Unreadable) -> Listed {
    let mut health = Health::default();
    health.take(&Verdict::unread("list", &snapshot.why), now());
    Listed {
        id: snapshot.id,
        kind: BackupKind::Cluster,
        pinned: false,
        pin: None,
        manifest: Err(snapshot.why.into()),
        missing: None,
        place: Place::Repository { added: None },
        health,
        worse_copy: None,
    }
}
