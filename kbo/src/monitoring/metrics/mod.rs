//! The Prometheus textfile. A run with [`hooks`](super::hooks) writes it; after other work, call [`Cluster::write_metrics`].

mod text;

use std::path::Path;

use jiff::Timestamp;
use kbo_archive::store::ProcessStore as Store;
use kbo_core::backups::belonging::{Identity, identity};
use kbo_core::backups::health;
use kbo_core::backups::last_run::{LastRuns, RunKind, RunRecord, from_the_future};
use kbo_core::backups::retention::Condition;
use kbo_core::ids::{ClusterId, ClusterName};
use kbo_core::manifest::BackupKind;
use kbo_core::orchestrator::condition;
use kbo_core::ports::control::Control;
use kbo_core::ports::store::{BackupStore, Listed, StoreError};
use kbo_core::run::report::chain;
use text::{of_copies, of_drills, of_health, textfile};

use crate::{Cluster, Error, Outcome};

impl Cluster {
    /// Rewrites `metrics.textfile` from what the store knows, for example after a backup was verified or deleted. Does nothing without
    /// that setting, or without a store.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    #[doc(hidden)]
    pub async fn write_metrics(&self) -> Result<(), Error> {
        let config = self.config();
        let source = Source {
            store: self.store(),
            backups: self.stores(),
            cluster: self.name(),
            configured: config.cluster_id.as_ref(),
            has_second: config.storage.copy_target().is_some(),
        };
        match &config.metrics_textfile {
            // The file describes the first repository.
            _ if !config.storage.includes_archives() => Ok(()),
            // A store that does not answer has been reported, and is not waited for again.
            Some(path) if source.store.is_there().await.unwrap_or(false) => write(path, &source, None).await,
            _ => Ok(()),
        }
    }
}

/// Where the metrics of a cluster come from.
pub(crate) struct Source<'a> {
    /// Has the records of the runs.
    pub(crate) store: &'a Store,
    /// Has the backups, with the records of their health.
    pub(crate) backups: &'a dyn BackupStore,
    pub(crate) cluster: &'a ClusterName,
    pub(crate) configured: Option<&'a ClusterId>,
    pub(crate) has_second: bool,
}

/// Rewrites the textfile: after a run, even if that could not be recorded in the store, or after a check of a backup. The rest is
/// written as the store knows it.
pub(crate) async fn write(path: &Path, source: &Source<'_>, run: Option<&RunRecord>) -> Result<(), Error> {
    let Source { store, cluster, .. } = *source;
    let now = kbo_core::ports::clock::now();
    let mut all = vec![];
    for kind in RunKind::ALL {
        let mut known = store.last_runs(cluster, kind).await.unwrap_or_else(|error| {
            tracing::warn!("the results of earlier runs cannot be read: {}", chain(&error));
            LastRuns::default()
        });
        for wrong in known.forget_future(now) {
            tracing::warn!("not in the metrics: {}", from_the_future(&wrong));
        }
        if let Some(run) = run.filter(|run| run.kind == kind) {
            known.take(run);
        }
        all.push((kind, known));
    }
    let last = all.iter().filter_map(|(_, known)| known.last.as_ref());
    let uncopied = run.or(last.max_by_key(|run| run.ended)).and_then(|run| run.uncopied);
    let (mut runs, mut others) = (vec![], String::new());
    for (kind, known) in all {
        match kind.backup() {
            Some(kind) => runs.push((kind, known)),
            None if kind == RunKind::Drill => others += &of_drills(cluster.as_str(), &known),
            None if source.has_second => others += &of_copies(cluster.as_str(), &known, uncopied),
            None => {}
        }
    }
    match listing(source).await {
        Ok((listed, identity)) => {
            follow_backups(&mut runs, &listed, &identity, now);
            others += &of_health(cluster.as_str(), health::damaged_copies(&listed, &identity).count());
        }
        Err(error) => tracing::warn!("the backups cannot be listed: {}", chain(&error)),
    }
    let text = textfile(cluster.as_str(), &runs, now) + &others;
    // This disk may hang too, and the store's process may be gone already, so a new one writes the file.
    let failed = |text| Error::new(Outcome::Failed, text);
    let path = std::path::absolute(path);
    let path = path.map_err(|error| failed(format!("the current directory is unknown: {error}")))?;
    let (written, path) = (store.apart().replace(&path, text).await, path.display());
    written.map_err(|error| failed(format!("cannot write metrics.textfile {path}: {}", chain(&error))))
}

async fn listing(source: &Source<'_>) -> Result<(Vec<Listed>, Identity), StoreError> {
    let listed = source.backups.overview().await?;
    let identity = identity(source.store, source.cluster, source.configured, &listed).await?;
    Ok((listed, identity))
}

/// Takes the newest good backup for the last success, if the recorded one is no longer good or none is recorded. Imported backups have no
/// run, nor those made before kbo recorded runs.
fn follow_backups(runs: &mut [(BackupKind, LastRuns)], listed: &[Listed], identity: &Identity, now: Timestamp) {
    let ours = || health::ours(listed, identity);
    let is_good = |backup: &&Listed| condition(backup) == Condition::Good;
    for (kind, runs) in runs {
        let recorded = runs.last_success.as_ref().and_then(|run| run.id.as_ref());
        if ours().filter(is_good).any(|backup| Some(&backup.id) == recorded) {
            continue;
        }
        // Without any backup of this kind, the run is all that is known.
        if !ours().any(|backup| backup.kind == *kind) {
            continue;
        }
        let mut good = ours()
            .filter(is_good)
            .filter_map(|backup| backup.manifest.as_ref().ok());
        // A backup dated in the future comes from a wrong clock and would look recent forever.
        let newest = good.find(|manifest| manifest.kind == *kind && manifest.committed <= now);
        runs.last_success = newest.map(|manifest| {
            let recorded = runs.history.iter().find(|run| run.id.as_ref() == Some(&manifest.id));
            recorded.cloned().unwrap_or_else(|| RunRecord::of(manifest))
        });
    }
}
