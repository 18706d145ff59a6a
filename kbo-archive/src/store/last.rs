//! The results of the last runs, in a small file per cluster and kind of backup. The file belongs to no backup. Without
//! it, only the record of runs that made no backup is lost.

use std::io::Read;
use std::path::Path;

use kbo_core::backups::last_run::{LastRuns, RunRecord, from_the_future};
use kbo_core::ids::ClusterName;
use kbo_core::ports::store::StoreError;
use kbo_disk::regular;
use kbo_disk::tree::optional;

use super::durable::{ensure_dir, format, io as failed};
use super::layout::Layout;
use super::{DirStore, sealed};

/// Upper limit for the file. Most runs take a few hundred bytes, one with many findings some kilobytes.
const LONGEST: u64 = 8 << 20;

/// Names the file of the restores, as a kind does that of its runs.
pub(super) const RESTORES: &str = "restore";

impl DirStore {
    /// Whether the directory contains a store, even one that is unreadable or has another format. An empty folder does
    /// not count: it may be the mount point of a disk.
    pub fn is_there(&self) -> bool {
        self.layout.check().unwrap_or(true)
    }
}

/// Reads the last runs; empty if none has been recorded.
pub(super) fn read(layout: &Layout, cluster: &ClusterName, kind: &str) -> Result<LastRuns, StoreError> {
    let path = layout.last_runs(cluster, kind);
    let Some(file) = optional(regular::open(&path)).map_err(failed("open", &path))? else {
        return Ok(LastRuns::default());
    };
    let mut text = String::new();
    file.take(LONGEST)
        .read_to_string(&mut text)
        .map_err(failed("read", &path))?;
    sealed::unseal(text.as_bytes()).map_err(|why| format(&path, why))
}

/// Returns what is wrong with a file of last runs.
pub(super) fn finding(path: &Path) -> Option<String> {
    let read = regular::read_to_string(path, LONGEST).map_err(|error| error.to_string());
    read.and_then(|text| Ok(sealed::unseal::<LastRuns>(text.as_bytes())?))
        .err()
}

/// Records a run. Safe while other runs do the same.
pub(super) fn note(layout: &Layout, kind: &str, run: &RunRecord) -> Result<LastRuns, StoreError> {
    layout.ensure()?;
    let _alone = layout.hold()?;
    let path = layout.last_runs(&run.cluster, kind);
    let mut runs = read(layout, &run.cluster, kind).unwrap_or_else(|error| {
        tracing::warn!("discarding the results of earlier runs: {error}");
        LastRuns::default()
    });
    for wrong in runs.forget_future(kbo_core::ports::clock::now()) {
        tracing::warn!("discarding a run's result: {}", from_the_future(&wrong));
    }
    runs.take(run);
    ensure_dir(path.parent().unwrap_or(Path::new(".")))?;
    sealed::write(&path, &path.with_extension("json.tmp"), &runs)?;
    Ok(runs)
}
