//! Partitions that outlive a run, in `<log dir>.partitions-<run>`. Neither a sweep nor a node's own undo removes them.
//!
//! | Folder | Contains |
//! |---|---|
//! | `deleted/PARTITION` | the segments of topics that the run deletes |
//! | `replaced/PARTITION` | the partitions that it has replaced |
//! | `undone/TAG/PARTITION` | what its undo has taken away, and copies of what that has brought back; `undone/PARTITION.TAG` in kbo 0.2 |

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use kbo_core::ids::RunId;
use kbo_core::inventory::DirSpec;
use kbo_core::ports::topics::PartitionName;
use kbo_core::topics::is_internal;
use kbo_disk::error::{At, Error};
use kbo_disk::folder::Folder;
use kbo_disk::tree;

use super::fit::Adjustment;
use super::{LogDir, REPLACED, Ready, TOPIC_ID, WORK, class_of, is_segment, open, read_text, segments, segments_from};
use crate::data::previous_name::Why;
use crate::data::stage_marker::Marker;
use crate::data::work::Place;
use crate::data::{previous_name, swap, tails, work};

pub(super) const DELETED: &str = "deleted";
pub(super) const UNDONE: &str = "undone";
/// Attempts to link a partition while Kafka rolls, deletes or compacts its segments.
const TRIES: usize = 20;

/// The folder of a run's kept partitions, which need not exist. Only this user may write to it.
pub(super) fn kept_folder(place: &Place, run: &RunId) -> Result<PathBuf, Error> {
    let path = previous_name::path(place, run, Why::Partitions);
    place.check_one(&path, 3).map(|()| path)
}

/// Links the segments of topics, given by name and id, while Kafka runs. What it appends to them later is kept too. Of
/// a partition that was set aside before, only newer segments are added, even if Kafka has marked it for deletion.
///
/// # Errors
/// Fails if a segment cannot be linked.
pub fn set_aside(run: &RunId, topics: &BTreeMap<String, String>, dirs: &[DirSpec]) -> Result<(), Error> {
    link_topics(run, topics, dirs, |name, _| format!("{DELETED}/{name}"))
}

/// The same for topics that the undo of the run deletes or replaces. They may have the names of those that were set aside.
///
/// # Errors
/// Fails if a segment cannot be linked.
pub fn keep_topics(run: &RunId, topics: &BTreeMap<String, String>, dirs: &[DirSpec]) -> Result<(), Error> {
    link_topics(run, topics, dirs, |name, id| {
        format!("{UNDONE}/{:08x}/{name}", crc32c::crc32c(id.as_bytes()))
    })
}

fn link_topics(
    run: &RunId,
    topics: &BTreeMap<String, String>,
    dirs: &[DirSpec],
    target: fn(&str, &str) -> String,
) -> Result<(), Error> {
    for spec in dirs {
        let place = Place::of(spec)?;
        let live = open(&place.live)?;
        for folder in live.names()? {
            let deleted = folder
                .strip_suffix("-delete")
                .and_then(|rest| Some(rest.rsplit_once('.')?.0));
            let name = deleted.unwrap_or(&folder);
            let partition = class_of(name).filter(|partition| partition.to_string() == name);
            let Some(id) = partition.and_then(|partition| topics.get(&partition.topic)) else {
                continue;
            };
            let Some(from) = live.folder(&folder)? else { continue };
            let path = kept_folder(&place, run)?.join(target(name, id));
            // A replica that was moved to another broker or log dir is marked for deletion too.
            if !read_text(&from, TOPIC_ID)?.contains(id) || deleted.is_some() && !path.exists() {
                continue;
            }
            work::create_all(&path)?;
            kept_folder(&place, run)?;
            link_segments(&from, &open(&path)?)?;
            path.ancestors().take(4).try_for_each(work::sync_dir)?;
        }
        place.sync_beside()?;
    }
    Ok(())
}

fn link_segments(from: &Folder, to: &Folder) -> Result<(), Error> {
    let newest = segments(to)?.pop().unwrap_or_default();
    let list = || {
        let mut files = from.entries()?;
        files.retain(|name, _| *name > newest && is_segment(name.trim_end_matches(".swap")));
        Ok::<_, Error>(files)
    };
    for _ in 0..TRIES {
        let files = list()?;
        let linked = files.keys().try_for_each(|name| from.link(name, to, name));
        to.sync()?;
        if files == list()? && !files.keys().any(|name| name.ends_with(".swap")) {
            return linked;
        }
        files.keys().try_for_each(|name| to.remove(name))?;
    }
    Err(Error::State {
        what: format!("the segments of {} keep changing", from.label().display()),
        hint: Some("stop the clients of the topic, and run the command again"),
    })
}

/// Stages copies of partitions that were set aside, each from the given offset on. The originals stay, in case this
/// has to be done again.
///
/// # Errors
/// Fails if a partition was not set aside, or cannot be copied.
pub fn stage_aside(run: &RunId, partitions: &[(PartitionName, i64)], dirs: &[DirSpec]) -> Result<(), Error> {
    // What the run has staged from the backup must not be swapped in again.
    for dir in LogDir::create(run, dirs)? {
        dir.place.remove(run)?;
    }
    let mut left: BTreeMap<PartitionName, i64> = partitions.iter().cloned().collect();
    for dir in LogDir::create(run, dirs)? {
        let (deleted, mut ready) = (kept_folder(&dir.place, run)?.join(DELETED), vec![]);
        for (name, start) in left.clone() {
            let path = deleted.join(name.to_string());
            let Some(from) = Folder::open(&path, &path)? else {
                continue;
            };
            left.remove(&name);
            // Each node has its own replica, and markers at their different ends would make them diverge.
            ready.push(dir.stage_copy(&from, name, start, None)?);
        }
        dir.finish(ready)?;
    }
    match left.keys().next() {
        Some(name) => Err(Error::state(format!("run {run} has not set {name} aside on this node"))),
        None => Ok(()),
    }
}

impl LogDir {
    /// Stages a copy of the segments in `from` for a topic that has just been created.
    pub(super) fn stage_copy(
        &self,
        from: &Folder,
        name: PartitionName,
        start: i64,
        commits: Option<&[i64]>,
    ) -> Result<Ready, Error> {
        let to = self.begin(&name)?;
        for segment in segments_from(from, start)? {
            copy_segment(from, &segment, &to)?;
        }
        let adjustment = Adjustment {
            start,
            resets_epochs: true,
            is_clean: false,
            commits,
            cut: None,
        };
        let offsets = adjustment.apply(&to)?;
        Ok(Ready {
            name,
            start: offsets.start,
            end: offsets.end,
            is_sole: false,
        })
    }
}

fn copy_segment(from: &Folder, segment: &str, to: &Path) -> Result<(), Error> {
    let Some((mut file, _)) = from.read(segment)? else {
        return Ok(());
    };
    let copied = File::create_new(to.join(segment)).and_then(|mut copy| {
        io::copy(&mut file, &mut copy)?;
        copy.set_modified(file.metadata()?.modified()?)?;
        copy.sync_all()
    });
    copied.at("copy", from.path(segment))
}

/// Moves a partition from `parent` to where it outlives the run.
pub(super) fn keep_undone(place: &Place, run: &RunId, parent: &Folder, name: &str) -> Result<(), Error> {
    // One run may swap a partition back more than once.
    let undone = kept_folder(place, run)?.join(UNDONE);
    let mut tags = (0..u32::MAX).map(|tag| undone.join(tag.to_string()));
    let path = tags.find(|path| !path.join(name).exists()).unwrap_or_default();
    work::create_all(&path)?;
    kept_folder(place, run)?;
    parent.move_to(name, &open(&path)?, name)?;
    path.ancestors().take(3).try_for_each(work::sync_dir)?;
    place.sync_beside()
}

/// Keeps a copy of a partition that the run has replaced. Kafka cuts a segment in place, so a link would not do.
pub(super) fn keep_copy(dir: &LogDir, run: &RunId, name: &str, start: i64) -> Result<(), Error> {
    // This frees the room of the restored partition.
    dir.work.remove(name)?;
    let (from, to) = (open(&dir.work.path(REPLACED).join(name))?, dir.work.make_folder(name)?);
    for segment in segments_from(&from, start)? {
        // On a full disk, the lease needs the room of a partial copy.
        copy_segment(&from, &segment, to.label()).inspect_err(|_| drop(dir.work.remove(name)))?;
    }
    to.sync()?;
    keep_undone(&dir.place, run, &dir.work, name)
}

/// Keeps the partitions that were written to in a whole log dir that was swapped back. They are linked, because the log dir may be one that
/// an earlier run keeps for a while.
pub(crate) fn keep_written(place: &Place, run: &RunId) -> Result<(), Error> {
    let Some(undone) = swap::undone(run, place)?.filter(|_| place.is_log_dir()) else {
        return Ok(());
    };
    let (parked, work, marker) = (
        tails::LogDir::parked(&undone)?,
        open(&place.folder(run))?,
        Marker::marker(place, run),
    );
    let (is_doomed, undone) = (undone.starts_with(work.label()), open(&undone)?);
    let since = tree::mtime(&fs::metadata(&marker).at("access", &marker)?);
    // A shared segment has the live tail. Only its own counts, and is kept: the live partition has what comes before.
    let (mut shared, mut written) = (BTreeMap::new(), BTreeSet::new());
    if let Some(parked) = &parked {
        parked.each(|tail, _| {
            shared.insert((tail.folder, tail.name), (tail.length, tail.mtime));
            Ok(())
        })?;
    }
    for name in undone.names()?.into_iter().filter(|name| of_clients(name).is_some()) {
        let (from, mut own, mut is_written) = (open(&undone.path(&name))?, vec![], false);
        for segment in segments_from(&from, 0)? {
            let meta = fs::symlink_metadata(from.path(&segment)).at("access", from.path(&segment))?;
            let tail = shared.get(&(name.clone(), segment.clone())).copied();
            let (length, time) = tail.unwrap_or((meta.len(), tree::mtime(&meta)));
            is_written |= length > 0 && time > since;
            own.extend(tail.is_none().then_some(segment));
        }
        if is_written {
            work.remove(&name)?;
            let to = work.make_folder(&name)?;
            own.iter()
                .try_for_each(|segment| from.link_or_copy(segment, &to, segment))?;
            written.insert(name);
        } else if is_doomed && parked.is_some() {
            // This makes room for the tails.
            undone.remove(&name)?;
        }
    }
    if let Some(parked) = &parked {
        parked.each(|tail, content| {
            if tail.length == 0 || !written.contains(&tail.folder) {
                return Ok(());
            }
            let path = work.path(&tail.folder).join(&tail.name);
            let copied = File::create_new(&path).and_then(|mut copy| {
                io::copy(content, &mut copy)?;
                copy.set_modified(tail.mtime.try_into().map_err(io::Error::other)?)?;
                copy.sync_all()
            });
            copied.at("write", &path)
        })?;
    }
    for name in written {
        work::sync_dir(&work.path(&name))?;
        keep_undone(place, run, &work, &name)?;
    }
    Ok(())
}

/// The partition that a directory of this name serves, unless it is one of Kafka's own.
pub(super) fn of_clients(folder: &str) -> Option<PartitionName> {
    class_of(folder).filter(|name| name.to_string() == folder && !is_internal(&name.topic))
}

/// Moves the partitions that the run has replaced out of its work folder. Returns where they are kept, if there are any.
pub(crate) fn keep(place: &Place, run: &RunId) -> Result<Option<PathBuf>, Error> {
    let replaced = place.folder(run).join(WORK).join(REPLACED);
    if !replaced.is_dir() || open(&replaced)?.names()?.is_empty() {
        return Ok(None);
    }
    work::create_all(&kept_folder(place, run)?)?;
    let to = kept_folder(place, run)?;
    fs::rename(&replaced, to.join(REPLACED)).at("rename", &replaced)?;
    work::sync_dir(&to)?;
    place.sync_beside()?;
    Ok(Some(to))
}
