//! The second repository: which backups it lacks, and copying them there.

use std::collections::BTreeMap;
use std::path::PathBuf;

use jiff::Timestamp;
use kbo_archive::store::Served;
use kbo_core::belonging::Identity;
use kbo_core::cancel::Cancel;
use kbo_core::config::second::Second;
use kbo_core::health::{Fault, Verdict};
use kbo_core::ids::BackupId;
use kbo_core::last_run::{RunKind, RunRecord};
use kbo_core::orchestrator::{condition, note};
use kbo_core::ports::clock::now;
use kbo_core::ports::control::Control;
use kbo_core::ports::store::{BackupStore, Listed, Pin, StoreError};
use kbo_core::report::{Outcome, Requests, chain};
use kbo_core::retention::{Candidate, Condition, decide};
use kbo_core::text::ago;
use kbo_repository::Store;
use serde::Serialize;

use super::{Backups, damage_warning};
use crate::cluster::Cluster;
use crate::error::Error;

/// What the second repository has of a cluster's backups, and what it lacks. Backups that its retention would not keep are not missed.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct Copies {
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
    /// Backups that are pinned in the first repository only.
    #[serde(skip)]
    pins: Vec<(BackupId, Pin)>,
    /// Checks of their content that backups have failed after they were copied.
    #[serde(skip)]
    verdicts: Vec<(BackupId, Verdict)>,
}

impl Copies {
    /// Compares the listings of the two repositories.
    fn of(first: &[Listed], there: &[Listed], second: &Second, identity: &Identity) -> Self {
        // A backup without a manifest may be this cluster's.
        let is_ours = |backup: &&Listed| {
            backup
                .manifest
                .as_ref()
                .map_or(true, |its| its.cluster == identity.name)
        };
        let is_complete = |backup: &&Listed| condition(backup) > Condition::Incomplete;
        let held: BTreeMap<&BackupId, &Listed> = there
            .iter()
            .filter(is_ours)
            .filter(is_complete)
            .map(|backup| (&backup.id, backup))
            .collect();
        let lacking: Vec<&Listed> = first
            .iter()
            .filter(is_ours)
            .filter(|backup| !held.contains_key(&backup.id))
            .collect();
        // What a rotation would decide if everything were there. It leaves the backups of other cluster ids alone.
        let all = held.values().chain(&lacking).filter(|backup| identity.owns(backup));
        let candidates: Vec<Candidate> = all.map(|backup| candidate(backup)).collect();
        let decisions = decide(now(), &second.retention, &candidates);
        let has_expired = |id: &BackupId| decisions.iter().any(|one| one.id == *id && !one.keep);
        let pending = lacking.into_iter().filter(|backup| !has_expired(&backup.id));
        let id = |backup: &Listed| backup.id.clone();
        let unpinned = first
            .iter()
            .filter(is_ours)
            .filter(|backup| held.get(&backup.id).is_some_and(|copy| !copy.pinned));
        let verdicts = first.iter().filter(is_ours).flat_map(|backup| {
            let copy = held.get(&backup.id);
            let is_new = move |fault: &&Fault| {
                copy.is_some_and(|copy| copy.health.faults().iter().all(|known| known.check != fault.check))
            };
            let faults = backup.health.of_content().filter(is_new);
            faults.map(move |fault| (id(backup), fault.verdict()))
        });
        let damaged_copies = there.iter().filter(is_ours).filter(|copy| !is_complete(copy));
        Self {
            verdicts: verdicts.collect(),
            damaged_copies: damaged_copies
                .filter_map(|copy| Some((id(copy), copy.damage()?)))
                .collect(),
            repository: second.repository.path.clone(),
            backups: held.keys().copied().cloned().collect(),
            damaged: pending.clone().filter(|backup| !is_complete(backup)).map(id).collect(),
            pending: pending.map(id).collect(),
            pins: unpinned
                .filter_map(|backup| Some((id(backup), backup.pin.clone()?)))
                .collect(),
        }
    }
}

/// The backups of a repository, without those of other clusters that have lost their manifests. Their snapshots still say whose they are.
async fn without_foreign(repository: &dyn BackupStore) -> Result<Vec<Listed>, StoreError> {
    let mut listed = vec![];
    for backup in repository.list().await? {
        let is_foreign = backup.manifest.is_err()
            && matches!(
                repository.manifest(&backup.id).await,
                Ok(_) | Err(StoreError::NoSuchBackup(_))
            );
        listed.extend((!is_foreign).then_some(backup));
    }
    Ok(listed)
}

fn candidate(backup: &Listed) -> Candidate {
    Candidate {
        id: backup.id.clone(),
        kind: backup.kind,
        created: backup.manifest.as_ref().ok().map(|manifest| manifest.created),
        pinned: backup.pinned,
        condition: condition(backup),
        in_use: false,
        place: backup.place,
        undeletable: false,
        unreadable: backup.health.is_uncertain(),
    }
}

/// Copies backups from the repository to the second one, in this process. It needs no lock of the cluster: backups and restores go on.
pub struct Copier {
    cluster: Cluster,
    second: Second,
    source: Store,
    target: Store,
}

impl Cluster {
    /// Asks both repositories what the second one lacks. `None` if kbo.toml names no second one.
    ///
    /// ```no_run
    /// # async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
    /// if let Some(copies) = cluster.copies().await? {
    ///     println!("{} backups have no copy yet", copies.pending.len());
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// Fails if one of them cannot be listed.
    pub async fn copies(&self) -> Result<Option<Copies>, Error> {
        let first = self.stores().get(crate::Which::Repository);
        let (Some(first), Some(second)) = (first, &self.config().storage.second) else {
            return Ok(None);
        };
        let there = self.store().repository(&second.repository, self.name());
        self.compared(first, &there, second).await.map(Some)
    }

    async fn compared(
        &self,
        first: &dyn BackupStore,
        there: &dyn BackupStore,
        second: &Second,
    ) -> Result<Copies, Error> {
        let (first, there) = tokio::try_join!(without_foreign(first), without_foreign(there))?;
        Ok(Copies::of(&first, &there, second, &self.identity(&first).await?))
    }

    /// Opens both repositories for copies.
    ///
    /// ```no_run
    /// # async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
    /// let copier = cluster.copier().await?;
    /// for id in &copier.copies().await?.pending {
    ///     copier.copy(id, |_bytes| {}).await?;
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// Fails if kbo.toml names no second repository, if one cannot be opened, or if the two are one.
    pub async fn copier(&self) -> Result<Copier, Error> {
        let (Some(source), Some(second)) = (self.local_repository(), self.config().storage.second.clone()) else {
            return Err(Error::no_second());
        };
        let target = Store::new(&second.repository, self.name().clone());
        let (one, other) = (source.clone(), target.clone());
        blocking(move || Ok(one.opened().map(drop)?)).await?;
        let one = source.clone();
        let is_same = blocking(move || Ok(other.is_same_as(&one)?)).await.map_err(|error| {
            let is_absent = error.message.contains("kbo repository init") && !self.config().storage.is_on_second;
            error.maybe_hint(is_absent.then_some("for the second repository, that is `kbo --second repository init`"))
        })?;
        if is_same {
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
    pub async fn copies(&self) -> Result<Copies, Error> {
        self.cluster.compared(&self.source, &self.target, &self.second).await
    }

    /// Copies a backup with its pin. `progress` gets the bytes so far. Returns the bytes that it has added; `None` if the first repository
    /// has no such backup, as after a rotation.
    ///
    /// # Errors
    /// Fails if the backup is damaged, if a repository cannot be used, or if it is interrupted.
    pub async fn copy(&self, id: &BackupId, progress: impl Fn(u64) + Send + 'static) -> Result<Option<u64>, Error> {
        let (source, target, copied) = (self.source.clone(), self.target.clone(), id.clone());
        let cancel: Cancel = self.cluster.cancel().clone();
        let copying = blocking(move || {
            let mut told = |done| {
                progress(done);
                !cancel.is_asked()
            };
            Ok(target.copy_from(&source, &copied, &mut told))
        });
        match copying.await? {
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
    pub async fn pin(&self, copies: &Copies) -> Result<(), Error> {
        for (id, pin) in &copies.pins {
            self.target.pin(id, pin).await?;
        }
        for (id, verdict) in &copies.verdicts {
            self.target.note(id, verdict).await?;
        }
        Ok(())
    }

    /// The requests so far to the first repository and to the second, where they are in buckets.
    pub fn requests(&self) -> [Option<Requests>; 2] {
        [self.source.requests(), self.target.requests()]
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T, Error> + Send + 'static) -> Result<T, Error> {
    let done = tokio::task::spawn_blocking(work).await;
    done.unwrap_or_else(|join| Err(Error::new(Outcome::Failed, format!("the copy has died: {join}"))))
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
    /// Asks the second repository, if there is one. What is wrong with it is added to `warnings`.
    pub async fn second_status(&self, now: Timestamp, warnings: &mut Vec<String>) -> Option<SecondStatus> {
        let (cluster, second) = (&self.cluster, self.cluster.config().storage.second.as_ref()?);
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
            repository: second.repository.path.clone(),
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
            Some(pending) => format!("{} backups not copied yet", pending.len()),
        }
    }
}
