//! Partitions that outlive a run, in `<log dir>.partitions-<run>`: `deleted/` has the segments of topics that the run
//! deletes, `replaced/` the partitions that it has replaced. Neither a sweep nor a node's own undo removes them.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::PathBuf;

use kbo_core::ids::RunId;
use kbo_core::ports::topics::PartitionName;

use super::fit::Fitting;
use super::{LogDir, REPLACED, Ready, TOPIC_ID, WORK, class_of, open, read_text};
use crate::error::{At, Error};
use crate::folder::Folder;
use crate::kept_name::{self, Why};
use crate::work::{self, DirSpec, Place};

const DELETED: &str = "deleted";
/// Restored partitions that clients had written to when they were swapped back.
const UNDONE: &str = "undone";
/// Attempts to link a partition while Kafka rolls, deletes or compacts its segments.
const TRIES: usize = 20;

/// The folder of a run's kept partitions, which need not exist. Only this user may write to it.
fn kept_folder(place: &Place, run: &RunId) -> Result<PathBuf, Error> {
    let path = kept_name::path(place, run, Why::Partitions);
    work::check_folder(&path).map(|()| path)
}

/// Links the segments of topics, given by name and id, while Kafka runs. What it appends to them later is kept too. Of
/// a partition that was set aside before, only newer segments are added, even if Kafka has marked it for deletion.
///
/// # Errors
/// Fails if a segment cannot be linked.
pub fn set_aside(run: &RunId, topics: &BTreeMap<String, String>, dirs: &[DirSpec]) -> Result<(), Error> {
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
            let path = kept_folder(&place, run)?.join(DELETED).join(name);
            // A replica that was moved to another broker or log dir is marked for deletion too.
            if !read_text(&from, TOPIC_ID)?.contains(id) || deleted.is_some() && !path.exists() {
                continue;
            }
            work::create_all(&path)?;
            kept_folder(&place, run)?;
            link_segments(&from, &open(&path)?)?;
            path.ancestors().take(3).try_for_each(work::sync_dir)?;
        }
        place.sync_beside()?;
    }
    Ok(())
}

fn link_segments(from: &Folder, to: &Folder) -> Result<(), Error> {
    let newest = to.names()?.pop().unwrap_or_default();
    let list = || {
        let mut files = from.entries()?;
        files.retain(|name, _| *name > newest && (name.ends_with(".log") || name.ends_with(".log.swap")));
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
            let to = dir.begin(&name)?;
            for segment in from.names()? {
                let Some((mut file, _)) = from.read(&segment)? else {
                    continue;
                };
                let copied = File::create_new(to.join(&segment)).and_then(|mut copy| {
                    io::copy(&mut file, &mut copy)?;
                    copy.set_modified(file.metadata()?.modified()?)
                });
                copied.at("copy", from.path(&segment))?;
            }
            // Each node has its own replica, and markers at their different ends would make them diverge.
            let offsets = Fitting {
                start,
                resets_epochs: true,
                is_clean: false,
                commits: None,
            }
            .apply(&to)?;
            left.remove(&name);
            ready.push(Ready {
                name,
                start: offsets.start,
                end: offsets.end,
            });
        }
        dir.finish(ready)?;
    }
    match left.keys().next() {
        Some(name) => Err(Error::state(format!("run {run} has not set {name} aside on this node"))),
        None => Ok(()),
    }
}

/// Moves a live partition to where it outlives the run.
pub(super) fn keep_undone(dir: &LogDir, run: &RunId, name: &str) -> Result<(), Error> {
    let path = kept_folder(&dir.place, run)?.join(UNDONE);
    work::create_all(&path)?;
    kept_folder(&dir.place, run)?;
    let to = open(&path)?;
    // One run may swap a partition back more than once.
    dir.live.move_to(name, &to, &format!("{name}.{}", to.names()?.len()))?;
    path.ancestors().take(2).try_for_each(work::sync_dir)?;
    dir.place.sync_beside()?;
    Ok(())
}

/// Checks that no swap back of the run has displaced records of clients.
///
/// # Errors
/// Fails with the folders that keep them.
pub fn check_undone(run: &RunId, dirs: &[DirSpec]) -> Result<(), Error> {
    let mut found = vec![];
    for spec in dirs {
        let path = kept_folder(&Place::of(spec)?, run)?.join(UNDONE);
        if path.is_dir() {
            found.push(path.display().to_string());
        }
    }
    if found.is_empty() {
        return Ok(());
    }
    Err(Error::state(format!(
        "what clients wrote before the undo is no longer in the topics; it is kept in {}, at the end of each partition's last .log file; \
         `kafka-dump-log.sh --print-data-log --files FILE` prints the records for a producer to send again",
        found.join(", ")
    )))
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
