//! Copies backups from one store to the other. The source stays.

use std::sync::Arc;

use kbo_archive::store::{ProcessStore, Transfer, recode_into, recode_with_list};
use kbo_archive::writer::Options;
use kbo_core::health::{Fault, Verdict};
use kbo_core::ids::BackupId;
use kbo_core::manifest::{ArchiveRecord, FORMAT, Manifest};
use kbo_core::orchestrator::note;
use kbo_core::ports::store::{BackupStore, BackupWriter, StoreError};
use kbo_core::ports::stream::StreamError;
use kbo_core::report::{Outcome, chain};

use crate::error::Error;
use crate::session::StoreSession;
use crate::stores::Which;

/// Receives an archive and the number of bytes read so far.
pub type CopyProgress = Arc<dyn Fn(&ArchiveRecord, u64) + Send + Sync>;

impl StoreSession {
    /// Copies a backup to `to` from the other store. Returns false if it was already there.
    ///
    /// Archives are compressed in the store, and uncompressed in the repository, which compresses chunks. Their content stays
    /// the same, and is compared with the manifest while it is read.
    ///
    /// ```no_run
    /// # async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
    /// let backup = cluster.find("latest", kbo::Wanted::Whole).await?;
    /// let store = cluster.lock_store("copy").await?;
    /// store.copy(&backup.id, kbo::Which::Repository, std::sync::Arc::new(|_, _| {})).await?;
    /// store.release().await;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// Fails without a repository, such a backup, or enough space, and if the backup is damaged. The target keeps nothing then.
    pub async fn copy(&self, id: &BackupId, to: Which, progress: CopyProgress) -> Result<bool, Error> {
        let from = match to {
            Which::Store => Which::Repository,
            Which::Repository => Which::Store,
        };
        let stores = self.stores();
        let (Some(source), Some(target)) = (stores.get(from), stores.get(to)) else {
            return Err(Error::usage("kbo.toml names no repository")
                .hint("write repository = \"/backup/repository\" and password_file = \"/etc/kbo/repository.password\" under [storage], then kbo repository init"));
        };
        match target.manifest(id).await {
            Ok(there) if there.cluster == *self.name() => {
                let listed = target.list().await?;
                return match stores.ours(&listed, id).and_then(|there| there.missing.as_ref()) {
                    None => Ok(false),
                    Some(why) => {
                        let text = format!("the {} has a damaged copy of backup {id}: {why}", to.as_str());
                        Err(Error::new(Outcome::Damaged, text).hint("delete that copy, then copy the backup again"))
                    }
                };
            }
            _ => {}
        }
        let manifest = source.manifest(id).await?;
        // Other runs should not have to wait for hours.
        self.share().await?;
        let original = source.list().await?.into_iter().find(|listed| listed.id == *id);
        let writer = target.begin(id, manifest.kind).await?;
        let options = match to {
            Which::Store => self.compression(),
            Which::Repository => Options { level: 0, threads: 1 },
        };
        let transfer = Transfer::new(self.cancel().clone(), progress);
        if let Err(error) = all(source, &*writer, &manifest, options, &transfer).await {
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
async fn all(
    source: &ProcessStore,
    writer: &dyn BackupWriter,
    manifest: &Manifest,
    options: Options,
    transfer: &Transfer,
) -> Result<(), StoreError> {
    let mut copy = Manifest {
        format: FORMAT,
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
