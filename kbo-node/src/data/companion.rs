//! What a companion may have done to its data during a restore.
//!
//! No file keeps it from starting in the middle of a swap of several renames. So the work folder has the time of its last start while
//! one is under way. If that time changes, the note becomes a mark, which outlasts the run in the data that are kept.

use std::path::{Path, PathBuf};
use std::time::SystemTime;
use std::{fs, io};

use kbo_core::ids::RunId;
use kbo_core::inventory::DirSpec;
use kbo_disk::error::{At, Error};
use kbo_disk::folder::Folder;
use kbo_disk::tree;
use kbo_disk::tree::DirEntry;

use super::previous_name::Why;
use super::stage_marker::Marker;
use super::work::Place;
use super::{previous_data, previous_name, swap};

const NOTE: &str = "swapping.json";
pub(super) const MIXED: &str = "mixed";

/// Notes that a swap begins. `started` tells the container's last start from any other.
///
/// # Errors
/// Fails if a work folder cannot be written.
pub fn begin_watch(run: &RunId, dirs: &[DirSpec], started: &str) -> Result<(), Error> {
    end_watch(dirs, started)?;
    for spec in dirs {
        let path = Place::of(spec)?.create(run)?;
        if let Some(work) = Folder::open(&path, &path)? {
            work.write_json(NOTE, "swapping.tmp", &started)?;
        }
    }
    Ok(())
}

/// Marks the runs during whose swap the container was started. A swap that is half done stays watched.
///
/// # Errors
/// Fails if a work folder cannot be read or written.
pub fn end_watch(dirs: &[DirSpec], started: &str) -> Result<(), Error> {
    for work in watched(dirs)? {
        if work.read_json::<String>(NOTE, 4096)?.as_deref() != Some(started) {
            work.replace(NOTE, &work, MIXED)?;
        } else if swap::torn_by(dirs)?.is_none() {
            work.remove(NOTE)?;
        }
        work.sync()?;
    }
    Ok(())
}

/// Whether a watch has not ended.
pub fn is_watched(dirs: &[DirSpec]) -> bool {
    watched(dirs).is_ok_and(|folders| !folders.is_empty())
}

fn watched(dirs: &[DirSpec]) -> Result<Vec<Folder>, Error> {
    let mut folders = vec![];
    for spec in dirs {
        let place = Place::of(spec)?;
        for path in place.runs()?.iter().map(|run| place.folder(run)) {
            folders.extend(Folder::open(&path, &path)?.filter(|work| work.path(NOTE).exists()));
        }
    }
    Ok(folders)
}

/// Whether the companion may have run on a mixture of its previous data and those of the run.
pub fn is_mixed(run: &RunId, dirs: &[DirSpec]) -> bool {
    dirs.iter()
        .flat_map(Place::of)
        .any(|place| place.folder(run).join(MIXED).exists())
}

/// The mark in the data that are kept for `run`. With the run in its name, a copy of it means nothing in later ones.
pub(super) fn mark(kept: &Path, run: &RunId) -> PathBuf {
    kept.join(format!(".kbo-mixed-{run}"))
}

/// Before the work folders go: keeps restored data that were swapped back, if the companion has written to them. One directory of a
/// database is of no use without the others, so it keeps all or none.
pub(super) fn keep_written(run: &RunId, dirs: &[DirSpec]) -> Result<Vec<PathBuf>, Error> {
    dirs.iter().try_for_each(|spec| swap::mend(run, spec))?;
    let (is_mixed, mut is_written, mut undone) = (is_mixed(run, dirs), false, vec![]);
    for spec in dirs {
        let place = Place::of(spec)?;
        let restored = swap::undone(run, &place)?;
        if is_mixed && let Some(aside) = restored.clone().or(swap::replaced(run, &place)?) {
            // A return to replaced data has staged what an earlier run keeps.
            let earlier = aside
                .file_name()
                .and_then(|name| previous_name::parse(&place, name.to_str()?));
            let mark = mark(&aside, earlier.as_ref().map_or(run, |(of, _)| of));
            match fs::File::create_new(&mark) {
                Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error).at("create", &mark),
                _ => super::work::sync_dir(&aside)?,
            }
        }
        // An earlier attempt may have ended after the directory with the changes.
        is_written |= previous_name::path(&place, run, Why::Asked).exists();
        if let Some(restored) = restored {
            let staged = fs::metadata(Marker::marker(&place, run)).and_then(|marker| marker.modified());
            is_written |= staged.and_then(|staged| has_changed(&restored, staged)).unwrap_or(true);
            undone.push(place);
        }
    }
    let kept = undone.iter().filter(|_| is_mixed || is_written);
    kept.filter_map(|place| previous_data::keep(place, run, Why::Asked).transpose())
        .collect()
}

/// Change times would not do: the swap sets them, and so does an entrypoint's `chown`.
fn has_changed(root: &Path, since: SystemTime) -> io::Result<bool> {
    let mut left = vec![root.to_owned()];
    while let Some(dir) = left.pop() {
        for DirEntry { name, meta } in tree::list(&dir)? {
            // XFS modifies the directories that it exchanges.
            let modified = meta.modified().ok().filter(|_| !meta.is_dir() || dir != root);
            if modified.max(meta.created().ok()) > Some(since) {
                return Ok(true);
            }
            left.extend(meta.is_dir().then(|| dir.join(name)));
        }
    }
    Ok(false)
}
