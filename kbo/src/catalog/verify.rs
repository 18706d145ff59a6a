//! Verifies backups, and records the results in their health.

use std::sync::Arc;

use kbo_core::ids::BackupId;
use kbo_core::orchestrator::note;
use kbo_core::ports::store::{BackupStore, Listed, StoreError};
use kbo_core::ports::whole::{ArchiveVerdict, Depth, VerifyProgress, VerifyReport};
use kbo_core::run::report::chain;
use kbo_core::text::{clip, one_line};
use kbo_repository::{ByServer, Part, Reading};
use serde::Serialize;

use super::stores::{StoreKind, may_be_of};
use super::{BackupEvent, Backups};
use crate::{Backup, Error};

/// The finding for a backup that a rotation has deleted since it was listed.
const GONE: &str = "it no longer exists";

/// How much a verification reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum VerifyMode {
    /// Nothing: it checks that everything is there.
    Quick,
    /// Every byte of a part of all backups, or of [`Part::WHOLE`]. A single backup is always read as a whole.
    Bytes(Part),
    /// Every byte, and it checks that Kafka can use the data.
    Deep,
}

/// The result of [`Backups::verify_all`].
#[derive(Debug, Default, Serialize)]
#[non_exhaustive]
pub struct Verification {
    /// Damage to the store itself.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub store: Vec<String>,
    /// Damaged files of the repository.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub repository: Vec<String>,
    /// A report for each copy: first those in the store, then those in the repository.
    pub backups: Vec<VerifyReport>,
}

impl Backups {
    /// Verifies the better copy of a backup. Damaged packs of a repository are taken out of its index.
    ///
    /// # Errors
    /// Fails if a store cannot be read, or stays locked. Damage is in the report.
    pub async fn verify(&self, backup: &Backup, mode: VerifyMode) -> Result<VerifyReport, Error> {
        let (id, stores) = (&backup.id, self.cluster.stores());
        let which = stores.which(id).await?;
        let report = if mode == VerifyMode::Quick {
            let reports = match which {
                StoreKind::Store => stores.local(which).list().await?.iter().map(quick_report).collect(),
                // A listing does not say of a bucket whether everything is there.
                StoreKind::Repository => {
                    let found = self.inspect(Reading::Nothing).await?.found;
                    self.repository()?.reports(&found).await?
                }
            };
            let report = reports.into_iter().find(|report| report.id == *id);
            report.ok_or_else(|| StoreError::NoSuchBackup(id.clone()))?
        } else {
            let _task = self.task(&format!("verifying {id}"), backup.stored_bytes);
            let report = self.read(&*stores.local(which), id, mode).await?;
            report.unwrap_or_else(|| bare_report(id, Some(GONE.to_owned())))
        };
        self.notice_damage(&report);
        if !report.is_ok() && mode != VerifyMode::Quick && which == StoreKind::Repository {
            self.contain_damage(Reading::Backups(vec![id.clone()])).await;
        }
        Ok(report)
    }

    /// Verifies every copy of the cluster's backups, and the stores themselves. A damaged backup does not stop the others.
    ///
    /// # Errors
    /// As for [`Self::verify`], and if there is no store yet.
    #[doc(hidden)]
    pub async fn verify_all(&self, mode: VerifyMode) -> Result<Verification, Error> {
        let (storage, mut all) = (&self.cluster.config().storage, Verification::default());
        // The store's own record may be damaged while its backups are intact.
        let store = self.cluster.local_store().even_if_damaged();
        let mut listed = vec![];
        if storage.includes_archives() {
            listed = store.0.list().await?;
        }
        if listed.is_empty() && !store.is_there() && storage.repository().is_none() {
            let text = format!("there is no store in {} yet", store.root().display());
            let hint = "the first backup creates it; if there are backups, check that the disk is mounted";
            return Err(Error::usage(text).hint(hint));
        }
        all.store = store.verify().await?;
        for finding in &all.store {
            self.notice(&format!("store: {finding}"));
        }
        listed.retain(|backup| may_be_of(backup, self.cluster.name()));
        let mut packs = Reading::Nothing;
        if let VerifyMode::Bytes(part) = mode {
            listed.retain(|backup| part.has_backup(&backup.id));
            packs = Reading::Part(part);
        }
        let _task;
        if mode == VerifyMode::Quick {
            listed.iter().for_each(|one| self.add(quick_report(one), &mut all));
        } else {
            _task = self.task("verifying", listed.iter().filter_map(Listed::stored_bytes).sum());
            self.read_each(&store.0, listed, mode, &mut all).await?;
        }
        let Ok(repository) = self.repository() else {
            return Ok(all);
        };
        if let VerifyMode::Bytes(_) = mode {
            (self.watch)(BackupEvent::Title("verifying the repository"));
        }
        // This reads each chunk once, and not once for every backup that has it. A deep verification needs it too: it has not
        // seen the backups whose snapshots cannot be read.
        let found = self.inspect(packs).await?.found;
        self.notice_findings("repository", &found.files);
        if mode != VerifyMode::Deep {
            for report in repository.reports(&found).await? {
                self.add(report, &mut all);
            }
        }
        all.repository = found.files;
        Ok(all)
    }

    /// Verifies backups in a bucket by the checksums that its server keeps, without downloading them: the one that `backup`
    /// names as for [`Self::find`], or all.
    ///
    /// # Errors
    /// Fails if the repository is not in a bucket, cannot be read, or lacks that backup. Damage is in the result.
    #[doc(hidden)]
    pub async fn verify_by_server(&self, backup: Option<&str>) -> Result<ByServer, Error> {
        let (name, ids) = (
            self.cluster.name().clone(),
            self.id_of(backup).await?.map(|id| vec![id]),
        );
        let task = self.task("asking the server for checksums", 0);
        let asking = self.with_repository(move |it| it.verify_by_server(&name, ids.as_deref(), &mut |_, _| true));
        let found = asking.await?;
        drop(task);
        if let Some(backup) = backup.filter(|_| found.backups.is_empty()) {
            let text = format!("backup {backup} is not in the repository");
            return Err(Error::usage(text).hint("without --server, kbo verify reads it from the store"));
        }
        for (id, findings) in &found.backups {
            self.notice_findings(id.as_str(), findings);
        }
        if found.backups.iter().any(|(_, findings)| !findings.is_empty()) {
            self.contain_damage(Reading::Packs(found.damaged.clone())).await;
        }
        Ok(found)
    }

    /// Reads backups one after the other: those listed in the store, and in a deep verification those of the repository.
    async fn read_each(
        &self,
        store: &dyn BackupStore,
        mut listed: Vec<Listed>,
        mode: VerifyMode,
        all: &mut Verification,
    ) -> Result<(), Error> {
        listed.dedup_by(|one, other| one.id == other.id);
        let (in_store, mut damaged) = (listed.len(), vec![]);
        let repository = self.cluster.local_repository().filter(|_| mode == VerifyMode::Deep);
        if let Some(repository) = &repository {
            listed.extend(repository.list().await?);
            listed.retain(|backup| may_be_of(backup, self.cluster.name()));
        }
        for (number, Listed { id, .. }) in listed.iter().enumerate() {
            let title = format!("verifying {id} ({} of {})", number + 1, listed.len());
            (self.watch)(BackupEvent::Title(&title));
            let repository = repository.as_ref().filter(|_| number >= in_store);
            let Some(report) = self.read(repository.map_or(store, |it| it), id, mode).await? else {
                self.notice(&format!("{id}: {GONE}"));
                continue;
            };
            damaged.extend((repository.is_some() && !report.is_ok()).then(|| id.clone()));
            self.add(report, all);
        }
        if !damaged.is_empty() {
            self.contain_damage(Reading::Backups(damaged)).await;
        }
        Ok(())
    }

    /// Verifies one copy and records the result; `None` if it is gone. Errors while reading it count as damage, so that the
    /// remaining backups are still verified. A repository that stays locked says nothing about its backups.
    async fn read(
        &self,
        store: &dyn BackupStore,
        id: &BackupId,
        mode: VerifyMode,
    ) -> Result<Option<VerifyReport>, Error> {
        let (watch, of) = (Arc::clone(&self.watch), id.clone());
        let progress: VerifyProgress =
            Arc::new(move |archive, done, _| watch(BackupEvent::Bytes(&format!("{of}/{archive}"), done)));
        let (is_deep, all_copies) = (mode == VerifyMode::Deep, self.cluster.stores());
        let depth = if is_deep { Depth::Records } else { Depth::Bytes };
        let report = match store.verify(id, depth, &progress).await {
            Ok(report) => report,
            Err(error @ StoreError::RepositoryLocked { .. }) => return Err(error.into()),
            Err(StoreError::NoSuchBackup(_)) => return Ok(None),
            Err(error) => bare_report(id, Some(clip(&chain(&error), 400).into_owned())),
        };
        for verdict in &report.verdicts {
            let is_of_all = verdict.check.is_of_content();
            note(if is_of_all { all_copies } else { store }, id, verdict).await;
        }
        Ok(Some(report))
    }

    /// After a verification has found damage: finds the rest of it in these packs, and takes them out of the index.
    async fn contain_damage(&self, packs: Reading) {
        let _task = self.task("looking for damaged packs", 0);
        if let Err(error) = self.inspect(packs).await {
            let risk = "new backups may be damaged too, until `kbo repository check --read-data` has repaired it";
            self.notice(&one_line(&format!("the repository was not checked: {error}; {risk}")));
        }
    }

    fn add(&self, report: VerifyReport, all: &mut Verification) {
        self.notice_damage(&report);
        (self.watch)(BackupEvent::Verified(&report));
        all.backups.push(report);
    }

    fn notice_damage(&self, report: &VerifyReport) {
        self.notice_findings(report.id.as_str(), &report.findings);
        for archive in report.archives.iter().filter(|archive| !archive.ok) {
            self.notice_findings(&format!("{}: {}", report.id, archive.name), &archive.findings);
        }
    }

    fn notice_findings(&self, subject: &str, findings: &[String]) {
        for finding in findings {
            self.notice(&one_line(&format!("{subject}: {finding}")));
        }
    }
}

/// What a listing of the store knows of a backup.
fn quick_report(backup: &Listed) -> VerifyReport {
    let finding = backup
        .manifest
        .as_ref()
        .err()
        .map(|why| &why.0)
        .or(backup.missing.as_ref());
    let mut report = bare_report(&backup.id, finding.cloned());
    let archives = backup.manifest.iter().flat_map(|manifest| &manifest.archives);
    report.archives.extend(archives.map(|archive| ArchiveVerdict {
        name: archive.name.clone(),
        ok: true,
        findings: vec![],
    }));
    report
}

/// The report of a backup whose archives were not read.
fn bare_report(id: &BackupId, finding: Option<String>) -> VerifyReport {
    VerifyReport {
        id: id.clone(),
        findings: Vec::from_iter(finding),
        archives: vec![],
        verdicts: vec![],
    }
}
