//! The second repository: which backups it lacks, and copying them there.

use std::collections::BTreeMap;
use std::path::PathBuf;

use kbo_archive::store::Served;
use kbo_core::belonging::Identity;
use kbo_core::cancel::Cancel;
use kbo_core::config::second::Second;
use kbo_core::ids::BackupId;
use kbo_core::orchestrator::condition;
use kbo_core::ports::clock::now;
use kbo_core::ports::store::{BackupStore, Listed, Pin, StoreError};
use kbo_core::report::{Outcome, Requests};
use kbo_core::retention::{Candidate, Condition, decide};
use kbo_repository::Store;
use serde::Serialize;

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
    /// Those of them that cannot be copied, because they are incomplete in the first repository.
    pub damaged: Vec<BackupId>,
    /// Backups that are pinned in the first repository only.
    #[serde(skip)]
    pins: Vec<(BackupId, Pin)>,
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
        Self {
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
        let (first, there) = tokio::try_join!(first.list(), there.list())?;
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
        let (source, target, id) = (self.source.clone(), self.target.clone(), id.clone());
        let cancel: Cancel = self.cluster.cancel().clone();
        blocking(move || {
            let mut told = |done| {
                progress(done);
                !cancel.is_asked()
            };
            match target.copy_from(&source, &id, &mut told) {
                Err(StoreError::NoSuchBackup(_)) => Ok(None),
                copied => Ok(Some(copied?)),
            }
        })
        .await
    }

    /// Pins the copies of backups that were pinned after they had been copied. No pin is ever removed this way.
    ///
    /// # Errors
    /// Fails if the second repository cannot be written.
    pub async fn pin(&self, copies: &Copies) -> Result<(), Error> {
        for (id, pin) in &copies.pins {
            self.target.pin(id, pin).await?;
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
