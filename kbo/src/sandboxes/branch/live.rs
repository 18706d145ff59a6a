//! The instant backup behind `kbo branch live`. It goes into a store of its own, so that nobody lists it, and no rotation, hook or metric
//! counts it. The cluster's lock is held meanwhile, so the next such backup can undo and remove what a killed kbo has left.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use kbo_core::config::Storage;
use kbo_core::ids::BackupId;
use kbo_core::orchestrator::REST;
use kbo_core::plan::Mode;

use crate::access::transports::blocking;
use crate::error::OrUsage;
use crate::kafka::succeeded;
use crate::{BackupKind, Cluster, Error, Event, Locking, Outcome, Session};

const PURPOSE: &str = "branch live";
/// How long it waits for other runs. Several processes may ask at once, and each needs a freeze of its own.
const QUEUE: Duration = Duration::from_secs(600);

/// A backup in a store of its own.
pub(super) struct Live {
    pub(super) cluster: Cluster,
    pub(super) id: BackupId,
    lock: Session,
}

impl Live {
    pub(super) async fn discard(self) {
        remove(&self.cluster).await;
        self.lock.release().await;
    }
}

impl Cluster {
    pub(super) async fn back_up_live(&self) -> Result<Live, Error> {
        let folder = self.config().storage.cold.join(".kbo/live").join(self.name().as_str());
        let mut config = self.config().clone();
        config.storage = Storage::in_folder(folder.join("store"));
        (config.settings.mode, config.settings.only_backs_up) = (Some(Mode::Instant), true);
        config.cluster = config
            .cluster
            .with_companions(vec![])
            .or_usage(|| "cannot leave out the companions".to_owned())?;
        config.access.retain(|name, _| config.cluster.node(name).is_some());
        config
            .discovered
            .iter_mut()
            .for_each(|discovered| discovered.unasked.clear());
        let kbo = self.like_this(config);
        let (earlier, cluster) = (kbo.clone().open().await?, kbo.open().await?);

        let lock = self.lock_as(Locking::new(PURPOSE).wait(QUEUE)).await?;
        if earlier.needs_recovery().await == Ok(true) {
            earlier.lock(PURPOSE).await?.release().await;
        }
        remove(&earlier).await;
        match self.freeze_into(&cluster, folder.join("frozen")).await {
            Ok(id) => Ok(Live { cluster, id, lock }),
            Err(error) => {
                // The journal of a run that is not undone stays for the next one.
                if cluster.needs_recovery().await != Ok(true) {
                    remove(&cluster).await;
                }
                lock.release().await;
                Err(error)
            }
        }
    }

    /// Takes the backup once Kafka has rested from the last freeze. The time of the file `mark` is that of the last one made here.
    async fn freeze_into(&self, other: &Cluster, mark: PathBuf) -> Result<BackupId, Error> {
        let (store, marked) = (other.config().storage.cold.clone(), mark.clone());
        let preparing = blocking(move || {
            fs::create_dir_all(&store).or_usage(|| format!("cannot create {}", store.display()))?;
            Ok::<_, Error>(
                fs::metadata(marked)
                    .ok()
                    .and_then(|meta| meta.modified().ok()?.elapsed().ok()),
            )
        });
        let rested = self.unless_interrupted(preparing).await???.unwrap_or(REST);
        let own = &self.0.orchestrator;
        // A store that cannot be read does not keep a branch from starting.
        let listed = own.store.overview().await.unwrap_or_default();
        let limit = own.rest_left(&listed).max(REST.saturating_sub(rested));
        if limit.as_secs() > 0 {
            self.tell(Event::Waiting {
                limit,
                why: Error::new(Outcome::Refused, "Kafka rests between two freezes"),
            });
        }
        self.unless_interrupted(tokio::time::sleep(limit)).await?;

        let session = other.lock(PURPOSE).await?;
        let planned = session.plan_backup(BackupKind::Cluster).await;
        let (session, plan) = session.with_plan(planned).await?;
        let freezes = !plan.is_refused();
        let report = Box::pin(session.run(plan)).await;
        if freezes {
            let _ = self.unless_interrupted(blocking(move || fs::write(mark, "\n"))).await;
        }
        let report = succeeded(report, Outcome::is_done)?;
        report.id.ok_or_else(|| Error::new(Outcome::Failed, report.verdict))
    }
}

/// Removes the store of such a backup.
async fn remove(cluster: &Cluster) {
    let (store, limit) = (
        cluster.config().storage.cold.clone(),
        cluster.config().settings.store_timeout,
    );
    let shown = store.display().to_string();
    let removing = blocking(move || fs::remove_dir_all(&store).is_ok() || !store.exists());
    if !matches!(tokio::time::timeout(limit, removing).await, Ok(Ok(true))) {
        cluster.tell(Event::Warning(format!(
            "cannot remove {shown}, which holds a backup that is not to be kept"
        )));
    }
}
