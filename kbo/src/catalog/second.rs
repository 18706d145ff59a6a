//! The second repository: which backups it lacks, and copying them there.
//!
//! Copies go from the selected repository to the other one. So with the second one selected, the same code copies back.
//!
//! Backups are copied newest first. If another command holds the cluster's lock when the rotation is due, the copy needs attention,
//! and the next one makes up for the rotation.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use kbo_archive::store::Served;
use kbo_core::backups::belonging::Identity;
use kbo_core::backups::health::{Fault, Verdict};
use kbo_core::backups::last_run::{RunKind, RunRecord};
use kbo_core::backups::retention::{Candidate, Condition, decide};
use kbo_core::config::repository::{Password, Repository};
use kbo_core::config::{Config, NamedRepository, RepositoryName};
use kbo_core::ids::BackupId;
use kbo_core::orchestrator::{Rotation, RotationRequest, condition, note};
use kbo_core::ports::clock::now;
use kbo_core::ports::control::Control;
use kbo_core::ports::store::{BackupStore, Listed, Pin, Place, StoreError};
use kbo_core::run::report::{Outcome, Requests, chain};
use kbo_core::text::{ago, counted};
use kbo_repository::Error::Unusable;
use kbo_repository::{Backend, Bucket, Directory, Kind, Store};
use serde::Serialize;

use super::stores::{is_of, may_be_of};
use super::{BackupEvent, Backups, CopyReport, RotationReport, damage_warning, retention};
use crate::access::transports::blocking;
use crate::{Cluster, Error};

/// What the second repository has of a cluster's backups, and what it lacks. Backups that its retention would not keep are not missed.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub(crate) struct Copies {
    /// Its folder, or the address of its bucket.
    pub repository: PathBuf,
    /// The backups that are complete there, oldest first.
    pub backups: Vec<BackupId>,
    /// The backups that it lacks, or of which it has lost a part, oldest first.
    pub pending: Vec<BackupId>,
    /// Those of them that are damaged in the first repository. A copy succeeds only if the second one has what they have lost.
    pub damaged: Vec<BackupId>,
    /// The copies that are damaged there, each with what is wrong.
    pub damaged_copies: Vec<(BackupId, String)>,
    /// Backups that are pinned or named in the first repository only.
    #[serde(skip)]
    pins: Vec<(BackupId, Pin)>,
    /// Checks of their content that backups have failed after they were copied.
    #[serde(skip)]
    verdicts: Vec<(BackupId, Verdict)>,
}

impl Copies {
    /// Compares the listings of the two repositories.
    fn of(
        first: &[Listed],
        there: &[Listed],
        (config, second): (&Config, &NamedRepository),
        identity: &Identity,
    ) -> Self {
        let is_ours = |backup: &&Listed| may_be_of(backup, &identity.name);
        let (first, there) = (first.iter().filter(is_ours), there.iter().filter(is_ours));
        let is_complete = |backup: &&Listed| condition(backup) > Condition::Incomplete;
        let (complete, damaged_copies): (Vec<_>, Vec<_>) = there.partition(is_complete);
        let held: BTreeMap<_, _> = complete.into_iter().map(|backup| (&backup.id, backup)).collect();
        let (copied, lacking): (Vec<_>, Vec<_>) = first.partition(|backup| held.contains_key(&backup.id));
        // What a rotation would decide if everything were there. It leaves the backups of other cluster ids alone.
        let all = held.values().chain(&lacking).filter(|backup| identity.owns(backup));
        let candidates: Vec<Candidate> = all.map(|backup| Candidate::of(backup)).collect();
        let decisions = decide(now(), &config.retention_in(second.name), &candidates);
        let expired: BTreeSet<_> = decisions.iter().filter(|one| !one.keep).map(|one| &one.id).collect();
        let pending = lacking.into_iter().filter(|backup| !expired.contains(&backup.id));
        let id = |backup: &Listed| backup.id.clone();
        let (mut pins, mut verdicts) = (crate::runs::names::superseded(held.values().copied()), vec![]);
        for backup in copied {
            let copy = held[&backup.id];
            let is_due = |pin: &Pin| {
                copy.pin
                    .as_ref()
                    .is_none_or(|its| pin.name.is_some() && pin.since > its.since)
            };
            pins.extend(backup.pin.clone().filter(is_due).map(|pin| (id(backup), pin)));
            let is_new = |fault: &&Fault| copy.health.faults().iter().all(|known| known.check != fault.check);
            let faults = backup.health.of_content().filter(is_new);
            verdicts.extend(faults.map(|fault| (id(backup), fault.verdict())));
        }
        let damage = |copy| Some((id(copy), copy.damage()?));
        Self {
            verdicts,
            damaged_copies: damaged_copies.into_iter().filter_map(damage).collect(),
            repository: second.settings.path.clone(),
            backups: held.keys().copied().cloned().collect(),
            damaged: pending.clone().filter(|backup| !is_complete(backup)).map(id).collect(),
            pending: pending.map(id).collect(),
            pins,
        }
    }
}

/// The backups of a repository, without those of other clusters that have lost their manifests. Their snapshots still say whose they are.
async fn without_foreign(repository: &dyn BackupStore) -> Result<Vec<Listed>, StoreError> {
    let mut listed = vec![];
    for backup in repository.overview().await? {
        let is_foreign = backup.manifest.is_err()
            && matches!(
                repository.manifest(&backup.id).await,
                Ok(_) | Err(StoreError::NoSuchBackup(_))
            );
        listed.extend((!is_foreign).then_some(backup));
    }
    Ok(listed)
}

/// Copies backups from the repository to the second one, in this process. It needs no lock of the cluster: backups and restores go on.
pub(crate) struct Copier {
    cluster: Cluster,
    second: NamedRepository,
    source: Store,
    target: Store,
}

impl Cluster {
    /// Asks both repositories what the second one lacks. `None` if kbo.toml names no second one.
    ///
    /// # Errors
    /// Fails if one of them cannot be listed.
    pub(crate) async fn copies(&self) -> Result<Option<Copies>, Error> {
        let first = self.stores().get(super::stores::StoreKind::Repository);
        let (Some(first), Some(second)) = (first, self.config().storage.copy_target()) else {
            return Ok(None);
        };
        let there = self.store().repository(&second.settings, self.name());
        self.compared(first, &there, second).await.map(Some)
    }

    async fn compared(
        &self,
        first: &dyn BackupStore,
        there: &dyn BackupStore,
        second: &NamedRepository,
    ) -> Result<Copies, Error> {
        let (first, there) = tokio::try_join!(without_foreign(first), without_foreign(there))?;
        Ok(Copies::of(
            &first,
            &there,
            (self.config(), second),
            &self.identity(&first).await?,
        ))
    }

    /// Opens both repositories for copies.
    ///
    /// # Errors
    /// Fails if kbo.toml names no second repository, if one cannot be opened, or if the two are one.
    pub(crate) async fn copier(&self) -> Result<Copier, Error> {
        let (Some(source), Some(second)) = (self.local_repository(), self.config().storage.copy_target().cloned())
        else {
            return Err(Error::no_second());
        };
        let target = Store::new(&second.settings, self.name().clone());
        let (one, other) = (source.clone(), target.clone());
        let (settings, name) = (second.settings.clone(), second.name);
        let is_same = blocking(move || {
            one.opened()?;
            other.is_same_as(&one).map_err(|error| {
                let hint = "for the second repository, that is `kbo --second repository init`";
                let hint = (name == RepositoryName::Second && needs_init(&settings, &error)).then_some(hint);
                Error::from(error).maybe_hint(hint)
            })
        });
        if is_same.await?? {
            let text =
                "storage.repository and second.repository are one repository, or one is a copy of the other's files";
            return Err(
                Error::usage(text).hint("name an empty place under [second], and run `kbo --second repository init`")
            );
        }
        Ok(Copier {
            cluster: self.clone(),
            second,
            source,
            target,
        })
    }
}

impl Copier {
    /// What the second repository lacks now.
    ///
    /// # Errors
    /// Fails if one of the two cannot be listed.
    pub(crate) async fn copies(&self) -> Result<Copies, Error> {
        self.cluster.compared(&self.source, &self.target, &self.second).await
    }

    /// Copies a backup with its pin. `progress` gets the bytes so far. Returns the bytes that it has added; `None` if the first repository
    /// has no such backup, as after a rotation.
    ///
    /// # Errors
    /// Fails if the backup is damaged, if a repository cannot be used, or if it is interrupted.
    pub(crate) async fn copy(
        &self,
        id: &BackupId,
        progress: impl Fn(u64) + Send + 'static,
    ) -> Result<Option<u64>, Error> {
        let (source, target, copied) = (self.source.clone(), self.target.clone(), id.clone());
        let cancel = self.cluster.cancel().clone();
        let mut progress = move |done| {
            progress(done);
            !cancel.is_asked()
        };
        match blocking(move || target.copy_from(&source, &copied, &mut progress)).await? {
            Ok(added) => Ok(Some(added)),
            Err(StoreError::NoSuchBackup(_)) => Ok(None),
            Err(error) => {
                // Either repository may be at fault. The source finds out whether it is.
                if Verdict::of_reading("copy", Some(&error)).is_some() {
                    note(&self.source, id, &Verdict::unread("copy", &chain(&error))).await;
                }
                Err(error.into())
            }
        }
    }

    /// Pins the copies of backups that were pinned after they had been copied, and records there which have failed a rehearsal or a deep
    /// verification since. No pin and no fault is ever removed this way.
    ///
    /// # Errors
    /// Fails if the second repository cannot be written.
    pub(crate) async fn pin(&self, copies: &Copies) -> Result<(), Error> {
        for (id, pin) in &copies.pins {
            self.target.pin(id, pin).await?;
        }
        for (id, verdict) in &copies.verdicts {
            self.target.note(id, verdict).await?;
        }
        Ok(())
    }

    /// The requests so far to the first repository and to the second, where they are in buckets.
    pub(crate) fn requests(&self) -> [Option<Requests>; 2] {
        [self.source.requests(), self.target.requests()]
    }
}

/// Whether a repository could not be opened because it, or its password file, does not exist yet. This blocks.
fn needs_init(settings: &Repository, error: &kbo_repository::Error) -> bool {
    let is_about = |place: &Path| matches!(error, Unusable { path, .. } if *path == place.to_string_lossy());
    let backend: &dyn Backend = match &settings.bucket {
        Some(bucket) => &Bucket::new(bucket),
        None => &Directory::new(&settings.path),
    };
    let is_missing = |error: std::io::Error| error.kind() == std::io::ErrorKind::NotFound;
    matches!(&settings.password, Password::File(file) if is_about(file) && !file.exists())
        || is_about(backend.root()) && backend.read(Kind::Config, "").is_err_and(is_missing)
}

/// The second repository in `kbo status` and `kbo report`.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct SecondStatus {
    /// Its folder, or the address of its bucket.
    pub repository: PathBuf,
    /// The backups that it has, oldest first; null if it cannot be asked.
    pub backups: Option<Vec<BackupId>>,
    /// The backups that it lacks, likewise.
    pub pending: Option<Vec<BackupId>>,
    /// The last run of `kbo copy --all`.
    pub last_copy: Option<RunRecord>,
    /// The last one that succeeded.
    pub last_successful_copy: Option<RunRecord>,
}

impl Backups {
    /// Copies backups from the repository to the second one: the one that `backup` names as for [`Self::find`], or all that it
    /// lacks. After a copy of all, it rotates the second repository. Only that takes the cluster's lock.
    ///
    /// # Errors
    /// As for [`Cluster::copier`] and [`Copier::copy`]. In a copy of all, the failures of backups are in the report.
    #[doc(hidden)]
    pub async fn copy_to_second(&self, backup: Option<&str>) -> Result<CopyReport, Error> {
        let (cluster, mut report) = (&self.cluster, CopyReport::default());
        let is_way_back = cluster.config().storage.selected == RepositoryName::Second;
        report.to = if is_way_back { "repository" } else { "second" };
        let copier = cluster.unless_interrupted(cluster.copier()).await??;
        let before = copier.copies().await?;
        let rotates = backup.is_none() && !is_way_back;
        // Afterwards the newest backup there is always recent, even if a clock has jumped.
        let asks = rotates && !before.pending.is_empty();
        let doubt = if asks { self.rotation_doubt().await } else { None };
        if let Some(id) = self.id_of(backup).await?.filter(|id| !before.backups.contains(id))
            && !self.copy_chunks(&copier, &id, &mut report).await?
        {
            let text = format!("backup {id} is not in the repository");
            return Err(Error::usage(text).hint(format!("copy it there first: kbo copy {id} --to repository")));
        }
        let chosen = if backup.is_none() { &before.pending[..] } else { &[] };
        // The newest first: it is the one that is missed most.
        for id in chosen.iter().rev() {
            if let Err(error) = self.copy_chunks(&copier, id, &mut report).await {
                let outcome = error.outcome;
                self.fail(id, error, &mut report);
                // A damaged backup does not keep the others. Whatever else has failed would fail them, too.
                if !(outcome == Outcome::Damaged || outcome == Outcome::Failed && before.damaged.contains(id)) {
                    report.pending = before.pending;
                    report.pending.retain(|id| !report.copied.contains(id));
                    return Ok(report);
                }
            }
        }
        let after = copier.copies().await?;
        copier.pin(&after).await?;
        [report.source_requests, report.target_requests] = copier.requests();
        report.pending = after.pending;
        if rotates {
            let mut listed = cluster.overview().await?;
            listed
                .retain(|it| is_of(it, cluster.name()) && it.place == Place::Store && !after.backups.contains(&it.id));
            report.only_in_store = listed.into_iter().map(|backup| backup.id).collect();
        }
        // As after a backup: while nothing new arrives, nothing old is deleted.
        if rotates && !report.copied.is_empty() {
            let warnings = self.rotate_second(doubt, &mut report).await;
            let warnings = warnings.unwrap_or_else(|error| vec![format!("it was not rotated: {error}")]);
            let of_second = |text| format!("second repository: {text}; see `kbo --second rotate`");
            report.warnings = warnings.into_iter().map(of_second).collect();
        }
        Ok(report)
    }

    /// Copies a backup. Returns false if the source has no such backup.
    async fn copy_chunks(&self, copier: &Copier, id: &BackupId, report: &mut CopyReport) -> Result<bool, Error> {
        let (_task, watch) = (self.task(&format!("copying {id}"), 0), self.watch.clone());
        let progress = move |done| watch(BackupEvent::Bytes("chunks", done));
        let added = copier.copy(id, progress).await?;
        report.added_bytes += added.unwrap_or(0);
        report.copied.extend(added.map(|_| id.clone()));
        Ok(added.is_some())
    }

    /// Opens the second repository and plans its rotation; `None` if it is append-only.
    async fn plan_second(&self) -> Result<Option<(Cluster, Rotation)>, Error> {
        let config = self
            .cluster
            .config()
            .clone()
            .selecting(RepositoryName::Second)
            .ok_or_else(Error::no_second)?;
        if config.storage.repository().is_some_and(|second| second.append_only) {
            return Ok(None);
        }
        let second = self.cluster.open_stores(config).await?;
        let plan = second.plan_rotation(&RotationRequest::default()).await?;
        Ok(Some((second, plan)))
    }

    /// Why a rotation of the second repository would be withheld now. If it cannot be asked, the rotation itself says so.
    async fn rotation_doubt(&self) -> Option<String> {
        self.plan_second().await.ok()??.1.withheld
    }

    /// Rotates the second repository as `kbo --second rotate` does, unless there is a `doubt`. Returns warnings. The cluster's lock
    /// is taken only if something has expired.
    async fn rotate_second(&self, doubt: Option<String>, report: &mut CopyReport) -> Result<Vec<String>, Error> {
        let withheld = |why| format!("nothing is removed: {why}");
        if let Some(why) = doubt {
            return Ok(vec![withheld(why)]);
        }
        let second = match self.plan_second().await? {
            Some((second, plan)) if plan.decisions.iter().any(|decision| !decision.keep) => second,
            _ => return Ok(vec![]),
        };
        let store = second.lock_store("rotate the second repository").await?;
        let RotationReport { rotation, unpruned, .. } = retention::rotate(store, &RotationRequest::default()).await?;
        let mut warnings: Vec<String> = rotation.alarms().collect();
        warnings.extend(rotation.withheld.map(withheld));
        let failure = |(id, why)| format!("cannot remove {id}: {why}");
        warnings.extend(rotation.failed.into_iter().map(failure).chain(unpruned));
        report.removed = rotation.removed;
        Ok(warnings)
    }

    /// Asks the second repository, if there is one. What is wrong with it is added to `warnings`.
    pub(crate) async fn second_status(&self, now: Timestamp, warnings: &mut Vec<String>) -> Option<SecondStatus> {
        let (cluster, second) = (&self.cluster, self.cluster.config().storage.copy_target()?);
        let _task = self.task("asking the second repository", 0);
        let copies = cluster.copies().await.unwrap_or_else(|error| {
            warnings.push(format!("the second repository cannot be listed: {error}"));
            None
        });
        let runs = cluster.store().last_runs(cluster.name(), RunKind::Copy).await;
        let mut runs = runs.unwrap_or_else(|error| {
            warnings.push(format!("the result of the last copy cannot be read: {}", chain(&error)));
            Default::default()
        });
        runs.forget_future(now);
        if let Some(last) = runs.last.as_ref().filter(|last| !last.outcome.is_done()) {
            warnings.push(format!(
                "the last copy failed {}: {}",
                ago(last.ended, now),
                last.verdict
            ));
        }
        let damaged = copies.iter().flat_map(|copies| &copies.damaged_copies);
        warnings.extend(damage_warning("the second repository", damaged.cloned().collect()));
        let (backups, pending) = copies.map(|copies| (copies.backups, copies.pending)).unzip();
        Some(SecondStatus {
            repository: second.settings.path.clone(),
            backups,
            pending,
            last_copy: runs.last,
            last_successful_copy: runs.last_success,
        })
    }
}

impl SecondStatus {
    /// What it lacks, in a few words.
    pub fn summary(&self) -> String {
        match self.pending.as_deref() {
            None => "second repository UNKNOWN".to_owned(),
            Some([]) => "second repository up to date".to_owned(),
            Some(pending) => format!("{} not copied yet", counted(pending.len(), "backup")),
        }
    }
}
