//! Copies backups from one store to the other. The source stays.

use std::sync::Arc;

use kbo_archive::format::encoder::Options;
use kbo_archive::store::{ProcessStore, Transfer, recode_into, recode_with_list};
use kbo_core::backups::health::{Fault, Verdict};
use kbo_core::ids::BackupId;
use kbo_core::manifest::{ArchiveRecord, Manifest};
use kbo_core::orchestrator::note;
use kbo_core::ports::store::{BackupStore, BackupWriter, Place, StoreError};
use kbo_core::ports::stream::StreamError;
use kbo_core::run::report::{Outcome, Requests, chain};
use kbo_core::text::{agreeing, counted, human};
use serde::Serialize;

use super::stores::{StoreKind, is_of};
use super::{Backups, repository};
use crate::Error;
use crate::runs::session::StoreSession;

/// Receives an archive and the number of bytes read so far.
pub(crate) type CopyProgress = Arc<dyn Fn(&ArchiveRecord, u64) + Send + Sync>;

/// The result of [`Backups::copy`] and [`Backups::copy_to_second`]. The fields from `pending` on are filled only by a copy between
/// the two repositories.
#[derive(Debug, Default, Serialize)]
#[non_exhaustive]
pub struct CopyReport {
    /// The target: `store`, `repository` or `second`.
    pub to: &'static str,
    /// The backups that are new there.
    pub copied: Vec<BackupId>,
    /// Those that could not be copied. A [`Notice`](super::BackupEvent::Notice) has the reason of each.
    pub failed: Vec<BackupId>,
    /// The reason of the first.
    #[serde(skip)]
    pub failure: Option<Error>,
    /// How many of the chosen backups were there already; `None` for a copy between the two repositories.
    #[serde(skip)]
    pub there: Option<usize>,
    /// What the target still lacks.
    pub pending: Vec<BackupId>,
    /// Backups that are in the store only. They are not copied from there.
    pub only_in_store: Vec<BackupId>,
    /// Backups that had expired in the second repository.
    pub removed: Vec<BackupId>,
    /// The size of the chunks that the target did not have.
    pub added_bytes: u64,
    /// The requests to the source, if it is in a bucket.
    pub source_requests: Option<Requests>,
    /// Likewise for the target.
    pub target_requests: Option<Requests>,
    /// What has gone wrong in the rotation of the second repository.
    #[serde(skip)]
    pub warnings: Vec<String>,
}

impl CopyReport {
    /// That of the first failure. Warnings need attention.
    pub fn outcome(&self) -> Outcome {
        match &self.failure {
            Some(error) => error.outcome,
            None if self.warnings.is_empty() => Outcome::Done,
            None => Outcome::Attention,
        }
    }

    /// The outcome in one sentence.
    pub fn verdict(&self) -> String {
        let (to, backups) = (self.to, counted(self.copied.len(), "backup"));
        if self.there.is_some() {
            return match (self.copied.len(), self.failed.len()) {
                (0, 0) => format!("nothing to copy: the {to} has it already"),
                (_, 0) => format!("{backups} copied to the {to}; the source is kept"),
                (_, failed) => format!("{backups} copied to the {to}, {failed} could not be"),
            };
        }
        let place = if to == "second" { "second repository" } else { to };
        let (copied, added) = (self.copied.len(), human(self.added_bytes));
        let mut parts = vec![match (&self.failure, copied) {
            (None, 0) => format!("nothing to copy to the {place}"),
            (None, _) => format!("{backups} copied to the {place}, {added} added"),
            (Some(error), _) => format!("{backups} copied to the {place}, NOT ALL: {error}"),
        }];
        let them = agreeing(self.only_in_store.len(), "it|them");
        let brings = format!("in the store only: `kbo copy --all --to repository` brings {them} along");
        let others = [
            (&self.pending, "is|are", "not copied yet"),
            (
                &self.removed,
                "had expired there and is|had expired there and are",
                "removed",
            ),
            (&self.only_in_store, "is|are", brings.as_str()),
        ];
        let others = others.into_iter().filter(|(ids, ..)| !ids.is_empty());
        parts.extend(others.map(|(ids, verb, what)| format!("{} {what}", counted(ids.len(), verb))));
        parts.join("; ")
    }
}

impl Backups {
    /// Copies backups `to` one store from the other: the one that `backup` names as for [`Self::find`], or all that it lacks. If
    /// the cluster was opened on its second repository, copies to the repository come from there.
    ///
    /// # Errors
    /// As for [`StoreSession::copy`]. A copy of all goes on after a failure, which is in the report.
    #[doc(hidden)]
    pub async fn copy(&self, backup: Option<&str>, to: StoreKind) -> Result<CopyReport, Error> {
        if to == StoreKind::Repository && !self.cluster.config().storage.includes_archives() {
            return self.copy_to_second(backup).await;
        }
        let mut report = CopyReport::default();
        let chosen = match self.id_of(backup).await? {
            Some(id) => vec![id],
            None => self.missing_in(to).await?,
        };
        for id in &chosen {
            match self.copy_one(id, to).await {
                Err(error) if backup.is_none() && error.outcome != Outcome::Interrupted => {
                    self.fail(id, error, &mut report)
                }
                is_new => report.copied.extend(is_new?.then(|| id.clone())),
            }
        }
        report.to = to.as_str();
        report.there = Some(chosen.len() - report.copied.len() - report.failed.len());
        Ok(report)
    }

    /// The cluster's backups of which a store has no whole copy.
    async fn missing_in(&self, to: StoreKind) -> Result<Vec<BackupId>, Error> {
        let mut listed = self.cluster.backups().await?;
        let there = match self.cluster.stores().get(to) {
            Some(target) => target.list().await?,
            None => vec![],
        };
        listed.retain(|backup| is_of(backup, self.cluster.name()));
        listed.retain(|backup| match backup.place {
            Place::Store => to == StoreKind::Repository,
            Place::Repository { .. } => to == StoreKind::Store,
            Place::Both { .. } => there.iter().any(|copy| copy.id == backup.id && copy.missing.is_some()),
        });
        Ok(listed.into_iter().map(|backup| backup.id).collect())
    }

    /// Each under a lock of its own, so that a backup that is due waits for one copy and not for all.
    async fn copy_one(&self, id: &BackupId, to: StoreKind) -> Result<bool, Error> {
        let _task = self.task(&format!("copying {id}"), 0);
        let store = self.cluster.lock_store("copy").await?;
        let is_new = store.copy(id, to, self.archive_progress()).await;
        store.release().await;
        is_new
    }

    pub(super) fn fail(&self, id: &BackupId, error: Error, report: &mut CopyReport) {
        self.notice(&format!("{id}: {error}"));
        report.failed.push(id.clone());
        report.failure.get_or_insert(error);
    }
}

impl StoreSession {
    /// Copies a backup to `to` from the other store. Returns false if it was already there.
    ///
    /// Archives are compressed in the store, and uncompressed in the repository, which compresses chunks. Their content stays
    /// the same, and is compared with the manifest while it is read.
    ///
    /// # Errors
    /// Fails without a repository, such a backup, or enough space, and if the backup is damaged. The target keeps nothing then.
    pub(crate) async fn copy(&self, id: &BackupId, to: StoreKind, progress: CopyProgress) -> Result<bool, Error> {
        let from = match to {
            StoreKind::Store => StoreKind::Repository,
            StoreKind::Repository => StoreKind::Store,
        };
        let stores = self.stores();
        let (Some(source), Some(target)) = (stores.get(from), stores.get(to)) else {
            return Err(repository::no_repository()
                .hint("write repository = \"/backup/repository\" and password_file = \"/etc/kbo/repository.password\" under [storage], then kbo repository init"));
        };
        if target.manifest(id).await.is_ok_and(|its| its.cluster == *self.name()) {
            let listed = target.list().await?;
            let Some(why) = stores.ours(&listed, id).and_then(|there| there.missing.as_ref()) else {
                return Ok(false);
            };
            let text = format!("the {} has a damaged copy of backup {id}: {why}", to.as_str());
            return Err(Error::new(Outcome::Damaged, text).hint("delete that copy, then copy the backup again"));
        }
        let manifest = source.manifest(id).await?;
        // Other runs should not have to wait for hours.
        self.lock.share().await?;
        let original = source.overview().await?.into_iter().find(|listed| listed.id == *id);
        let writer = target.begin(id, manifest.kind).await?;
        let options = match to {
            StoreKind::Store => self.compression(),
            StoreKind::Repository => Options { level: 0, threads: 1 },
        };
        let transfer = Transfer::new(self.cancel().clone(), progress);
        if let Err(error) = copy_archives(source, &*writer, &manifest, options, &transfer).await {
            if let Err(left) = writer.abandon().await {
                tracing::warn!("the unfinished copy stays until the next sweep: {}", chain(&left));
            }
            return Err(match error {
                StoreError::Stream(StreamError::Interrupted) => {
                    let text = "interrupted; the copy that was under way is removed";
                    Error::new(Outcome::Interrupted, text)
                }
                error => error.into(),
            });
        }
        drop(writer);
        if let Some(pin) = original.as_ref().and_then(|listed| listed.pin.as_ref()) {
            target.pin(id, pin).await?;
        }
        let faults = original.iter().flat_map(|listed| listed.health.of_content());
        for verdict in Vec::from_iter(faults.map(Fault::verdict)) {
            target.note(id, &verdict).await?;
        }
        Ok(true)
    }
}

/// Copies the archives and commits the backup, which has them in another form and is otherwise the same.
async fn copy_archives(
    source: &ProcessStore,
    writer: &dyn BackupWriter,
    manifest: &Manifest,
    options: Options,
    transfer: &Transfer,
) -> Result<(), StoreError> {
    let mut copy = Manifest {
        format: manifest.current_format(),
        ..manifest.clone()
    };
    let reading = async {
        for archive in &mut copy.archives {
            let from = source.open(&manifest.id, &archive.name).await?;
            let to = writer.create(&archive.name).await?;
            *archive = match archive.list {
                Some(_) => recode_into(from, archive, options, transfer, to).await?,
                None => {
                    let files = source.files(&manifest.id, &archive.name).await?;
                    recode_with_list(from, (archive, &files), options, transfer, to).await?
                }
            };
        }
        Ok(())
    };
    let read: Result<(), StoreError> = reading.await;
    if let Some(verdict) = Verdict::of_reading("copy", read.as_ref().err()) {
        note(source, &manifest.id, &verdict).await;
    }
    read?;
    writer.commit(&copy).await
}
