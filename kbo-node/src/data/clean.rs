//! The end of a run on a node: proof that Kafka stopped cleanly, and removal of kbo's files.

use std::fs;
use std::io::{self, Read};
use std::path::Path;

use kbo_core::ids::RunId;
use kbo_core::inventory::{DirSpec, Role};
use kbo_core::ports::node::{CleanDir, CleanReport, CleanRequest, CleanStopProof};
use kbo_disk::error::{At, Error};
use kbo_disk::tree::is_gone;
use kbo_kafka::files::lock;
use kbo_kafka::files::rules::{CLEAN_SHUTDOWN, DirClass, broker_epoch, dir_class};

use super::previous_name::Why;
use super::snapshot::rescue;
use super::stage_marker::Marker;
use super::tails::LogDir;
use super::work::Place;
use super::{companion, previous_data, swap};

/// Checks the log dirs for a clean stop. A broker must have left a marker in each, all with the same broker epoch.
/// Whatever the role, no lock may be held. The container must be stopped.
///
/// A separate `metadata.log.dir` has no marker: `LogManager` marks only the directories in `log.dirs` (tested with
/// 4.1.1).
///
/// # Errors
/// Fails if a directory cannot be read. A missing marker or lock file is not an error.
pub fn prove(log_dirs: &[DirSpec], role: Role) -> Result<CleanStopProof, Error> {
    let dirs = log_dirs.iter().map(look).collect::<Result<Vec<_>, _>>()?;
    let unlocked = dirs.iter().all(|dir| !dir.locked);
    let mut of_partitions = vec![];
    for (spec, dir) in log_dirs.iter().zip(&dirs) {
        if dir.marker || !holds_the_metadata_log_alone(&Place::of(spec)?.live)? {
            of_partitions.push(dir);
        }
    }
    let marked = of_partitions.iter().all(|dir| dir.marker);
    let same_epoch = of_partitions
        .windows(2)
        .all(|pair| pair[0].broker_epoch == pair[1].broker_epoch);
    let clean = unlocked && (!role.is_broker() || (marked && same_epoch && !of_partitions.is_empty()));
    Ok(CleanStopProof {
        clean,
        dirs,
        killed: false,
    })
}

fn look(spec: &DirSpec) -> Result<CleanDir, Error> {
    let live = Place::of(spec)?.live;
    let marker = read_marker(&live)?;
    Ok(CleanDir {
        path: spec.label.clone(),
        broker_epoch: marker.as_deref().and_then(broker_epoch),
        marker: marker.is_some(),
        locked: lock::is_held(&live)?,
    })
}

fn holds_the_metadata_log_alone(live: &Path) -> Result<bool, Error> {
    let mut holds_it = false;
    for entry in fs::read_dir(live).at("read", live)? {
        let entry = entry.at("read", live)?;
        if !entry.file_type().at("access", live)?.is_dir() {
            continue;
        }
        match dir_class(&entry.file_name().to_string_lossy()) {
            DirClass::Metadata => holds_it = true,
            // A broker refuses to start with an unknown directory in its log.dirs.
            DirClass::PassedOver | DirClass::Unknown => {}
            DirClass::Partition { .. } | DirClass::Skipped => return Ok(false),
        }
    }
    Ok(holds_it)
}

fn read_marker(live: &Path) -> Result<Option<String>, Error> {
    let path = live.join(CLEAN_SHUTDOWN);
    let mut bytes = Vec::new();
    match kbo_disk::regular::open(&path).and_then(|file| file.take(4096).read_to_end(&mut bytes)) {
        Ok(_) => Ok(Some(String::from_utf8_lossy(&bytes).into_owned())),
        Err(error) if is_gone(&error) => Ok(None),
        Err(error) => Err(error).at("read", &path),
    }
}

/// Removes work folders. For a named run, this includes data that a swap replaced: the caller vouches that they are no
/// longer needed. A sweep of orphans keeps such data.
///
/// # Errors
/// Returns the first failure to rename or remove, after removing everything that can be removed.
pub fn remove(dirs: &[DirSpec], request: &CleanRequest) -> Result<CleanReport, Error> {
    let mut report = CleanReport {
        removed: Vec::new(),
        kept: Vec::new(),
    };
    let mut first_error = None;
    // For all log dirs at once, because their snapshots are of use only together.
    match request {
        CleanRequest::RunKeepingPrevious(run) if !rescue::is_of_restore(run, dirs) => {
            dirs.iter().try_for_each(|dir| rescue::keep(run, dir))?;
        }
        CleanRequest::Run(run) | CleanRequest::RunKeepingPrevious(run) | CleanRequest::RunKeepingUntilReady(run) => {
            rescue::keep_unsaved(run, dirs)?;
        }
        CleanRequest::Kept(_) | CleanRequest::Orphans { .. } => {}
    }
    for spec in dirs {
        if let Err(error) = remove_one(spec, dirs, request, &mut report) {
            first_error.get_or_insert(error);
        }
    }
    report.removed.sort();
    report.removed.dedup();
    first_error.map_or(Ok(report), Err)
}

fn remove_one(spec: &DirSpec, all: &[DirSpec], request: &CleanRequest, report: &mut CleanReport) -> Result<(), Error> {
    let place = Place::of(spec)?;
    super::facts::remove_probes(&place);
    let named: Vec<RunId> = match request {
        CleanRequest::Run(run)
        | CleanRequest::RunKeepingPrevious(run)
        | CleanRequest::RunKeepingUntilReady(run)
        | CleanRequest::Kept(run) => vec![run.clone()],
        CleanRequest::Orphans { keep } => place.runs()?.into_iter().filter(|run| !keep.contains(run)).collect(),
    };
    for run in &named {
        // An interrupted swap has part of the live data in this folder: finish or revert it first.
        swap::mend(run, spec)?;
        separate(&place, run, request)?;
        if matches!(request, CleanRequest::Orphans { .. }) {
            rescue::keep_if_wiped(run, all)?;
        }
        if swap::has_displaced(run, &place)? && !swap::is_swapped(run, &place)? {
            let kept = previous_data::keep(&place, run, Why::Asked)?;
            report.kept.extend(kept.map(|to| to.display().to_string()));
        }
        if spec.of_companion && !matches!(request, CleanRequest::Kept(_)) {
            let kept = companion::keep_written(run, all)?;
            report.kept.extend(kept.iter().map(|to| to.display().to_string()));
        }
    }
    let runs: Vec<RunId> = match request {
        CleanRequest::Run(run) => {
            // Data that replaced a kept directory are beside the live one: remove them too.
            if let Some(replaced) = swap::replaced(run, &place)?.filter(|path| path.parent() == Some(&place.beside)) {
                previous_data::take_in(&place, run, &replaced)?;
            }
            vec![run.clone()]
        }
        CleanRequest::RunKeepingPrevious(run) => {
            let to = previous_data::keep(&place, run, Why::Asked)?;
            report.kept.extend(to.map(|to| to.display().to_string()));
            vec![run.clone()]
        }
        CleanRequest::Kept(run) => match previous_data::remove(&place, run)? {
            Some(_) => vec![run.clone()],
            None => vec![],
        },
        CleanRequest::RunKeepingUntilReady(_) | CleanRequest::Orphans { .. } => {
            for run in &named {
                // A sweep must not delete what a swap replaced either. That run was asked to keep it, or never saw this
                // node ready and could not clean up here.
                let to = previous_data::keep(&place, run, Why::NotReady)?;
                report.kept.extend(to.map(|to| to.display().to_string()));
            }
            named
        }
    };
    for run in runs {
        super::partitions::keep_written(&place, &run)?;
        // The marker goes first, so that nobody takes half a stage for data.
        if fs::remove_file(Marker::marker(&place, &run)).is_ok() {
            super::work::sync_dir(&place.folder(&run))?;
        }
        if place.remove(&run)? {
            report.removed.push(run);
        }
    }
    match request {
        CleanRequest::Orphans { keep } => report.removed.extend(place.remove_empty(keep)?),
        // No preflight counts them as orphans, so no sweep would be planned for them.
        _ => drop(place.remove_empty(&[])),
    }
    match place.sync_beside() {
        // The directory never existed: nothing to clean.
        Err(Error::Io { source, .. }) if source.kind() == io::ErrorKind::NotFound => Ok(()),
        synced => synced,
    }
}

/// Gives data that are about to be kept segments of their own. They are still in the work folder, so a sweep continues after a crash.
fn separate(place: &Place, run: &RunId, request: &CleanRequest) -> Result<(), Error> {
    Marker::free_reserve(place, run);
    let kept = match request {
        CleanRequest::Run(_) | CleanRequest::Kept(_) => None,
        CleanRequest::RunKeepingPrevious(_) => swap::replaced(run, place)?.or(swap::undone(run, place)?),
        CleanRequest::RunKeepingUntilReady(_) | CleanRequest::Orphans { .. } => swap::replaced(run, place)?,
    };
    let Some(path) = kept else { return Ok(()) };
    match LogDir::parked(&path)?.map_or(Ok(()), |dir| dir.separate()) {
        // No repair follows a sweep. The data are kept as they are, and repaired when a run returns to them.
        Err(Error::Damaged(_)) if matches!(request, CleanRequest::Orphans { .. }) => Ok(()),
        separated => separated,
    }
}
