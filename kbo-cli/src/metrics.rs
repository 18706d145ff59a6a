//! Writes the Prometheus textfile.

mod text;

use std::path::Path;

use anyhow::Context;
use jiff::Timestamp;
use kbo_core::belonging::identity;
use kbo_core::ids::{ClusterId, ClusterName};
use kbo_core::last_run::{LastRuns, RunKind, RunRecord, from_the_future};
use kbo_core::manifest::BackupKind;
use kbo_core::orchestrator::condition;
use kbo_core::ports::control::Control;
use kbo_core::ports::store::BackupStore;
use kbo_core::report::chain;
use kbo_core::retention::Condition;

use kbo_archive::store::ProcessStore as Store;
use text::{of_copies, of_drills, textfile};

/// Rewrites the textfile after a run, even if the run could not be recorded in the store. The other kinds of backup
/// are written as the store knows them.
pub(crate) async fn write(
    path: &Path,
    store: &Store,
    cluster: &ClusterName,
    configured: Option<&ClusterId>,
    run: &RunRecord,
    has_second: bool,
) -> anyhow::Result<()> {
    let now = kbo_core::ports::clock::now();
    let (mut runs, mut others) = (vec![], String::new());
    for kind in RunKind::ALL {
        let mut known = store.last_runs(cluster, kind).await.unwrap_or_else(|error| {
            tracing::warn!("the results of earlier runs cannot be read: {}", chain(&error));
            LastRuns::default()
        });
        for wrong in known.forget_future(now) {
            tracing::warn!("not in the metrics: {}", from_the_future(&wrong));
        }
        if run.kind == kind {
            known.take(run);
        }
        match kind.backup() {
            Some(kind) => runs.push((kind, known)),
            None if kind == RunKind::Drill => others += &of_drills(cluster.as_str(), &known),
            None if has_second => others += &of_copies(cluster.as_str(), &known, run.uncopied),
            None => {}
        }
    }
    if runs.iter().any(|(_, runs)| runs.last_success.is_none()) {
        from_backups(&mut runs, store, (cluster, configured), now).await;
    }
    let text = textfile(cluster.as_str(), &runs, now) + &others;
    // This disk may hang too, and the store's process may be gone already, so a new one writes the file.
    let path = std::path::absolute(path).context("the current directory is unknown")?;
    store
        .apart()
        .replace(&path, text)
        .await
        .with_context(|| format!("cannot write metrics.textfile {}", path.display()))
}

/// Counts backups as successes for which no run is recorded: imported ones, and those made before kbo recorded runs.
async fn from_backups(
    runs: &mut [(BackupKind, LastRuns)],
    store: &Store,
    (cluster, configured): (&ClusterName, Option<&ClusterId>),
    now: Timestamp,
) {
    let listed = match store.list().await {
        Ok(listed) => listed,
        Err(error) => {
            tracing::warn!("the backups cannot be listed: {}", chain(&error));
            return;
        }
    };
    let identity = match identity(store, cluster, configured, &listed).await {
        Ok(identity) => identity,
        Err(error) => {
            tracing::warn!("the cluster id that selects the backups is unknown: {}", chain(&error));
            return;
        }
    };
    let good = listed
        .iter()
        .rev()
        .filter(|listed| identity.owns(listed) && condition(listed) == Condition::Good);
    let manifests: Vec<_> = good.filter_map(|listed| listed.manifest.as_ref().ok()).collect();
    for (kind, runs) in runs.iter_mut().filter(|(_, runs)| runs.last_success.is_none()) {
        let newest = manifests
            .iter()
            // A backup dated in the future comes from a wrong clock and would look recent forever.
            .find(|manifest| manifest.kind == *kind && manifest.committed <= now);
        runs.last_success = newest.map(|manifest| RunRecord::of(manifest));
    }
}
