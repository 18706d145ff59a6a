//! All backups of a repository verified together. They share their chunks, so each chunk is read once, and not once for every backup.

use std::collections::HashSet;
use std::sync::Arc;

use kbo_core::ids::BackupId;
use kbo_core::manifest::Sha256;
use kbo_core::ports::store::{BackupStore, Listed, StoreError};
use kbo_core::ports::whole::{ArchiveVerdict, VerifyReport};
use kbo_core::run::report::chain;

use super::check::{Checked, CheckedSnapshot, Part};
use super::repair::{Repaired, repair};
use crate::catalog::backups;
use crate::catalog::health::mark;
use crate::error::Error;
use crate::repository::Repository;
use crate::store::{Store, reading};

/// What was found in a repository, and what was done about it.
#[derive(Debug)]
pub struct Inspected {
    /// The result of the check, before any repair.
    pub found: Checked,
    /// The repair, or why there was none. `None` if there is nothing that kbo can repair.
    pub repaired: Option<Result<Repaired, String>>,
}

/// The packs that a check reads completely.
#[derive(Debug, Clone)]
pub enum Reading {
    /// None: the sizes of the packs are compared.
    Nothing,
    /// Those of a part.
    Part(Part),
    /// Those that these backups of the cluster need. A verification names only the first damage in each archive, and repairs nothing.
    Backups(Vec<BackupId>),
    /// These, by their names.
    Packs(Vec<Sha256>),
}

impl Store {
    /// Checks the whole repository, and reads some of its packs. Damaged packs are recorded, so that the next backup
    /// stores their chunks again, and then taken out of the index. `told` gets the bytes read and those to read; once it says no, the check ends.
    ///
    /// # Errors
    /// The repository cannot be opened or listed, others keep it locked, or it was interrupted. Damage is in the result.
    pub fn inspect(&self, read: &Reading, told: &mut dyn FnMut(u64, u64) -> bool) -> Result<Inspected, Error> {
        let repository = self.opened()?;
        let mut found = self.marked(&repository, read, told)?;
        let repaired = match (found.is_repairable(), repository.backend().is_append_only()) {
            (false, _) => None,
            (true, true) => {
                let why = "it is append-only: run `kbo repository check` where it is pruned";
                Some(Err(why.to_owned()))
            }
            (true, false) => Some(repair(&repository, &found.damaged, self.wait()).map_err(|error| chain(&error))),
        };
        if matches!(repaired, Some(Ok(Repaired { packs: 1.., .. }))) {
            // Backups that were written since the check began have built on those packs.
            let again = self.marked(&repository, &Reading::Nothing, &mut |_, _| true)?;
            found.paths.extend(again.paths);
            let mut since = again.snapshots;
            since.retain(|new| found.snapshots.iter().all(|old| old.name != new.name));
            found.snapshots.extend(since);
        }
        Ok(Inspected { found, repaired })
    }

    /// Checks the repository under a lock, and records what is damaged.
    pub(crate) fn marked(
        &self,
        repository: &Arc<Repository>,
        read: &Reading,
        told: &mut dyn FnMut(u64, u64) -> bool,
    ) -> Result<Checked, Error> {
        let lock = reading(repository, self.wait())?;
        let found = self.checked(repository, read, told);
        if let Some(lock) = lock {
            if let Ok(found) = &found
                && let Err(error) = mark(repository, found, matches!(read, Reading::Part(Part::WHOLE)))
            {
                tracing::warn!("`kbo list` will not show what this check has found: {}", chain(&error));
            }
            lock.release();
        }
        found
    }

    fn checked(
        &self,
        repository: &Repository,
        read: &Reading,
        told: &mut dyn FnMut(u64, u64) -> bool,
    ) -> Result<Checked, Error> {
        let packs: HashSet<Sha256> = match read {
            Reading::Nothing => return repository.check(None, told),
            Reading::Part(part) => return repository.check(Some(*part), told),
            Reading::Backups(ids) => {
                let backups = backups::of(repository, self.cluster(), Some(ids))?;
                repository.packs_of(&backups)?.packs.into_keys().collect()
            }
            Reading::Packs(packs) => packs.iter().copied().collect(),
        };
        repository.check_reading(&|pack| packs.contains(&pack), told)
    }

    /// What a check means for each backup of this cluster. One that is newer than the check is left out.
    ///
    /// # Errors
    /// The backups cannot be listed.
    pub async fn reports(&self, found: &Checked) -> Result<Vec<VerifyReport>, StoreError> {
        let cluster = self.cluster();
        // Whose a backup without a manifest is is not known.
        let is_ours = |backup: &Listed| {
            backup
                .manifest
                .as_ref()
                .map_or(true, |manifest| manifest.cluster == *cluster)
        };
        let listed = self.list().await?.into_iter().filter(is_ours);
        let of_backup = |backup: Listed| {
            let is_its = |one: &&CheckedSnapshot| {
                let of = one.backup.as_ref();
                of.is_some_and(|(cluster, id)| *id == backup.id && cluster == self.cluster().as_str())
            };
            let findings = match found.snapshots.iter().find(is_its) {
                Some(one) => one.findings.clone(),
                None if backup.manifest.is_err() => vec![],
                None => return None,
            };
            Some(report(backup, findings, found))
        };
        Ok(listed.filter_map(of_backup).collect())
    }
}

/// Sorts what was found in a backup by its archives.
fn report(backup: Listed, mut findings: Vec<String>, found: &Checked) -> VerifyReport {
    let mut archives = vec![];
    match backup.manifest {
        Ok(manifest) => {
            for archive in manifest.archives {
                let place = format!("/nodes/{}/{}", archive.node, archive.dataset);
                let is_in_it =
                    |finding: &mut String| found.paths.get(finding).is_some_and(|path| path.starts_with(&place));
                let hit: Vec<String> = findings.extract_if(.., is_in_it).collect();
                archives.push(ArchiveVerdict {
                    name: archive.name,
                    ok: hit.is_empty(),
                    findings: hit,
                });
            }
        }
        Err(why) if findings.contains(&why.0) => {}
        Err(why) => findings.push(why.0),
    }
    VerifyReport {
        id: backup.id,
        findings,
        archives,
        // The check has recorded them.
        verdicts: vec![],
    }
}
