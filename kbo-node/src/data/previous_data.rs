//! Data that a swap replaced and a run kept. They are beside the directory that replaced them, or in kbo's folder within
//! a mount point.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use kbo_core::ids::RunId;
use kbo_core::inventory::{Dataset, DirSpec};
use kbo_core::ports::node::KeptDir;
use kbo_core::restore::replaced::PARTITIONS_OF;
use kbo_disk::error::{At, Error};
use kbo_disk::output::set_owner;
use kbo_disk::tree::{is_gone, optional};

use super::previous_name::{Why, parse, path};
use super::stage_marker::Marker;
use super::tails::LogDir;
use super::work::Place;
use super::{companion, partitions, swap};

/// The data that `run` replaced, whatever the reason they are kept.
pub(super) fn found(place: &Place, run: &RunId) -> Option<PathBuf> {
    let paths = [Why::Asked, Why::NotReady].map(|why| path(place, run, why));
    paths
        .into_iter()
        .find(|path| fs::symlink_metadata(path).is_ok_and(|meta| meta.is_dir()))
}

/// Lists all data kept beside the directories, oldest run first.
///
/// # Errors
/// Fails if a parent directory cannot be read. A missing one is not an error.
pub fn list(dirs: &[DirSpec]) -> Result<Vec<KeptDir>, Error> {
    let mut kept = vec![];
    for spec in dirs {
        let place = Place::of(spec)?;
        let entries = match fs::read_dir(&place.beside) {
            Ok(entries) => entries,
            Err(error) if is_gone(&error) => continue,
            Err(error) => return Err(error).at("read", &place.beside),
        };
        for entry in entries {
            let entry = entry.at("read", &place.beside)?;
            let name = entry.file_name();
            let parsed = name.to_str().and_then(|name| parse(&place, name));
            let (Some((run, why)), Ok(kind)) = (parsed, entry.file_type()) else {
                continue;
            };
            if kind.is_dir() {
                let is_mixed = companion::mark(&entry.path(), &run).exists();
                kept.push(KeptDir {
                    run,
                    dataset: spec.dataset,
                    dir: match why {
                        Why::Partitions => format!("{PARTITIONS_OF}{}", spec.label),
                        Why::Asked | Why::NotReady => spec.label.clone(),
                    },
                    path: label(spec, &place, &entry.path()),
                    bytes: bytes(&entry.path()),
                    partitions_only: why == Why::Partitions,
                    is_streams_state: false,
                    until_ready: why == Why::NotReady,
                    damage: match spec.of_companion {
                        true => is_mixed.then(|| "the companion was started in the middle of a swap".to_owned()),
                        false => LogDir::parked(&entry.path())
                            .ok()
                            .flatten()
                            .and_then(|dir| Some(dir.check().err()?.to_string())),
                    },
                });
            }
        }
    }
    kept.sort_by(|a, b| (&a.run, &a.dir).cmp(&(&b.run, &b.dir)));
    Ok(kept)
}

/// The path as the operator knows it. A helper container has the node's files mounted elsewhere.
pub(crate) fn label(spec: &DirSpec, place: &Place, path: &Path) -> String {
    if let Ok(within) = path.strip_prefix(&place.live) {
        return Path::new(&spec.label).join(within).display().to_string();
    }
    let is_elsewhere = spec.path.as_path() != Path::new(&spec.label);
    let mut parents = place.live.ancestors().zip(Path::new(&spec.label).ancestors());
    let known = parents.find_map(|(here, there)| Some(there.join(path.strip_prefix(here).ok()?)));
    known
        .as_deref()
        .filter(|_| is_elsewhere)
        .unwrap_or(path)
        .display()
        .to_string()
}

/// Total size of the files in `dir`. Unreadable files count as zero.
fn bytes(dir: &Path) -> u64 {
    let (mut sum, mut left) = (0_u64, vec![dir.to_owned()]);
    while let Some(dir) = left.pop() {
        for entry in fs::read_dir(&dir).into_iter().flatten().flatten() {
            match entry.metadata() {
                Ok(meta) if meta.is_dir() => left.push(entry.path()),
                Ok(meta) if meta.is_file() => sum = sum.saturating_add(meta.len()),
                _ => {}
            }
        }
    }
    sum
}

/// Moves the data that the run's swap replaced to where they are kept. If the directory did not exist before, an empty
/// one is kept, so that a swap back finds one for each directory of the run. After a swap back, the restored data
/// are kept on request, with what clients wrote to them. Returns the new path, or `None` if there is nothing to keep.
pub(crate) fn keep(place: &Place, run: &RunId, why: Why) -> Result<Option<PathBuf>, Error> {
    if let Some(to) = partitions::keep(place, run)? {
        return Ok(Some(to));
    }
    let to = path(place, run, why);
    // A snapshot of the node's own data may have taken that name, after a start has wiped them.
    let undone = if why == Why::Asked && !to.exists() {
        swap::undone(run, place)?.filter(|path| *path == Marker::dir(place, run))
    } else {
        None
    };
    if let Some(replaced) = swap::replaced(run, place)?.or(undone) {
        if fs::symlink_metadata(&to).is_ok() {
            return Err(Error::state(format!("{} already exists", to.display())));
        }
        fs::rename(&replaced, &to).at("rename", &replaced)?;
    } else if why == Why::NotReady && swap::is_swapped(run, place)? && found(place, run).is_none() {
        let live = fs::symlink_metadata(&place.live).at("access", &place.live)?;
        fs::create_dir(&to).at("create", &to)?;
        set_owner(&to, (live.uid(), live.gid())).at("set the owner of", &to)?;
        fs::set_permissions(&to, fs::Permissions::from_mode(live.mode() & 0o7777)).at("set the mode of", &to)?;
    } else {
        return Ok(None);
    }
    place.sync_beside()?;
    Ok(Some(to))
}

/// Declares the data that run `of` replaced as staged for `run`, without moving them. A swap exchanges them with the live
/// data, and swapping back returns them to the same place.
///
/// # Errors
/// [`Error::State`] if a directory has no data kept from that run; otherwise I/O errors.
pub fn stage(run: &RunId, of: &RunId, dirs: &[DirSpec]) -> Result<(), Error> {
    let mut found_all = vec![];
    for spec in dirs {
        let place = Place::of(spec)?;
        if Marker::read(&place, run)?.is_some() {
            continue;
        }
        // A restore may have replaced only some of the configuration directories.
        let is_replaced = |other: &DirSpec| {
            other.dataset == Dataset::Config && Place::of(other).is_ok_and(|place| found(&place, of).is_some())
        };
        if spec.dataset == Dataset::Config && !is_replaced(spec) && dirs.iter().any(is_replaced) {
            Marker::spare(&place, run)?;
            continue;
        }
        let kept = found(&place, of).ok_or_else(|| Error::State {
            what: format!("no data that run {of} replaced are kept beside {}", spec.label),
            hint: Some("`kbo status` shows which data are kept; alternatively, restore a backup"),
        })?;
        swap::refuse_irreplaceable(&place)?;
        found_all.push((spec, place, kept));
    }
    for (spec, place, kept) in found_all {
        place.create(run)?;
        Marker::declare(&place, run, &spec.label, Some(&kept))?;
    }
    Ok(())
}

/// Removes the data kept from a run. After a crash in the middle, the rest is in a work folder, and the next sweep
/// removes it.
///
/// # Errors
/// Fails if a rename or a removal fails.
pub(crate) fn remove(place: &Place, run: &RunId) -> Result<Option<PathBuf>, Error> {
    let partitions = Some(path(place, run, Why::Partitions)).filter(|path| path.is_dir());
    let Some(kept) = found(place, run).or(partitions) else {
        return Ok(None);
    };
    take_in(place, run, &kept)?;
    Ok(Some(kept))
}

/// Moves a directory into the run's work folder, to be removed with it.
pub(crate) fn take_in(place: &Place, run: &RunId, dir: &Path) -> Result<(), Error> {
    let doomed = place.create(run)?.join("discarded");
    optional(fs::remove_dir_all(&doomed)).at("remove", &doomed)?;
    fs::rename(dir, &doomed).at("rename", dir)?;
    place.sync_beside()
}
