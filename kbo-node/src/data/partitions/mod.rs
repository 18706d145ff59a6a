//! Stages and swaps single partitions, for a restore of topics. docs/contributing/kafka-files.md says why each file is treated as it is.
//!
//! Each log dir has a folder `partitions` in the run's work folder:
//!
//! | Entry | Contains |
//! |---|---|
//! | `staged/` | the partitions that go into this log dir |
//! | `staged.json` | those that are complete, with their offsets |
//! | `before.json` | what the checkpoints said; it exists from the beginning of a swap to the end of a swap back |
//! | `replaced/` | the partitions that were live |
//! | `swapped` | nothing; it exists while the swap is complete |

mod aside;
mod displaced;
mod exchange;
mod fit;
mod producers;
mod tail;
mod template;
#[cfg(test)]
mod tests;
mod unpack;

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

pub(crate) use aside::{keep, keep_written};
pub use aside::{keep_topics, set_aside, stage_aside};
pub use displaced::{check_undone, displaced, stage_displaced};
pub(crate) use exchange::Exchange;
use kbo_core::ids::{ClusterId, RunId};
use kbo_core::inventory::DirSpec;
use kbo_core::ports::topics::PartitionName;
use kbo_disk::error::{At, Error};
use kbo_disk::folder::Folder;
use kbo_disk::output::set_owner;
use kbo_disk::system;
use kbo_disk::system::linux;
use kbo_kafka::files::meta_properties;
use kbo_kafka::files::rules::{DirClass, dir_class, segment_file};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
pub use template::Template;
pub(crate) use unpack::unpack;

use super::work;
use super::work::Place;

const WORK: &str = "partitions";
const STAGED: &str = "staged";
const READY: &str = "staged.json";
const BEFORE: &str = "before.json";
const REPLACED: &str = "replaced";
const SWAPPED: &str = "swapped";

/// The file of a partition with its topic's id.
const TOPIC_ID: &str = "partition.metadata";
/// A broker creates this file in each of its `log.dirs`, but not in a separate `metadata.log.dir`.
const RECOVERY_POINTS: &str = "recovery-point-offset-checkpoint";
/// Largest checkpoint or note that is read, in bytes.
const LONGEST: u64 = 64 << 20;

/// The cluster that a node's log dirs belong to.
///
/// # Errors
/// Fails if none of them has a readable `meta.properties` with an id.
pub fn cluster_id(dirs: &[DirSpec]) -> Result<ClusterId, Error> {
    for spec in dirs {
        let text = read_text(&open(&spec.path)?, "meta.properties")?;
        if let Some(id) = meta_properties::parse(&text).cluster_id {
            return Ok(id);
        }
    }
    Err(Error::state("no log dir has a meta.properties with a cluster.id"))
}

/// A partition that is completely staged.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Ready {
    name: PartitionName,
    start: i64,
    end: i64,
    #[serde(default)]
    is_sole: bool,
}

/// A log dir that takes partitions, with a run's folder for them.
struct LogDir {
    place: Place,
    live: Folder,
    work: Folder,
    /// User and group of the files that Kafka creates here. In the archive of another node they may differ.
    owner: (u32, u32),
}

impl LogDir {
    /// Opens the log dirs, and creates the run's folders.
    fn create(run: &RunId, dirs: &[DirSpec]) -> Result<Vec<Self>, Error> {
        let mut all = vec![];
        for spec in dirs {
            let place = Place::of(spec)?;
            if open(&place.live)?.look(RECOVERY_POINTS)?.is_none() {
                continue;
            }
            let work = place.create(run)?.join(WORK);
            if work.join(BEFORE).exists() {
                return Err(Error::state(format!(
                    "run {run} has already replaced partitions of {}",
                    spec.label
                )));
            }
            work::create_all(&work.join(STAGED))?;
            work::create_all(&work.join(REPLACED))?;
            place.sync(run)?;
            all.extend(Self::open(run, place)?);
        }
        Ok(all)
    }

    /// Opens a log dir; `None` if the run has no folder for partitions there.
    fn open(run: &RunId, place: Place) -> Result<Option<Self>, Error> {
        let work = place.folder(run).join(WORK);
        let Some(work) = Folder::open(&work, &work)? else {
            return Ok(None);
        };
        let live = open(&place.live)?;
        let stat = live.look(RECOVERY_POINTS)?.map_or_else(|| live.stat(), Ok)?;
        let owner = (stat.st_uid, stat.st_gid);
        Ok(Some(Self {
            place,
            live,
            work,
            owner,
        }))
    }

    /// Creates the empty directory in which a partition is staged.
    fn begin(&self, name: &PartitionName) -> Result<PathBuf, Error> {
        let folder = name.to_string();
        if class_of(&folder).as_ref() != Some(name) {
            return Err(Error::Damaged(format!("{folder:?} is not the name of a partition")));
        }
        let staged = open(&self.work.path(STAGED))?;
        staged.remove(&folder)?;
        Ok(staged.make_folder(&folder)?.label().to_owned())
    }

    /// Gives staged partitions to Kafka's user, makes them durable, and notes them as complete.
    fn finish(&self, mut ready: Vec<Ready>) -> Result<(), Error> {
        let give = |path: &Path, mode: u32| {
            fs::set_permissions(path, fs::Permissions::from_mode(mode)).at("set the mode of", path)?;
            set_owner(path, (self.owner.0, self.owner.1)).at("set the owner of", path)
        };
        let mode = self.mode()?;
        for partition in &ready {
            let dir = open(&self.work.path(STAGED).join(partition.name.to_string()))?;
            dir.names()?.iter().try_for_each(|file| give(&dir.path(file), mode))?;
            // Whoever may read the files may enter their directory.
            give(dir.label(), mode | (mode & 0o444) >> 2)?;
        }
        let path = self.work.label();
        linux::sync_filesystem(fs::File::open(path).at("open", path)?).at("sync", path)?;
        ready.extend(self.ready()?);
        ready.sort_by(|one, other| one.name.cmp(&other.name));
        ready.dedup_by(|one, other| one.name == other.name);
        self.note(READY, &ready)
    }

    /// The mode of the files that Kafka creates here.
    fn mode(&self) -> Result<u32, Error> {
        Ok(self
            .live
            .look(RECOVERY_POINTS)?
            .map_or(0o644, |stat| system::permissions(&stat) & 0o666))
    }

    fn ready(&self) -> Result<Vec<Ready>, Error> {
        Ok(self.noted(READY)?.unwrap_or_default())
    }

    fn noted<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, Error> {
        self.work.read_json(name, LONGEST)
    }

    fn note(&self, name: &str, value: &impl Serialize) -> Result<(), Error> {
        let bytes = serde_json::to_vec(value).at("write", self.work.path(name))?;
        self.put(&self.work, name, &bytes)?;
        self.work.sync()
    }

    /// Replaces a small file atomically. The caller syncs its folder.
    fn put(&self, folder: &Folder, name: &str, bytes: &[u8]) -> Result<(), Error> {
        const NEW: &str = "new";
        self.work.remove(NEW)?;
        self.work.write(NEW, bytes, Some(self.owner), self.mode()?)?;
        self.work.replace(NEW, folder, name)
    }
}

/// The partition that a directory of this name is a replica of.
fn class_of(folder: &str) -> Option<PartitionName> {
    match dir_class(folder) {
        DirClass::Partition { topic, partition } => Some(PartitionName {
            topic,
            number: partition,
        }),
        _ => None,
    }
}

/// Refuses partitions that Kafka is moving to another log dir: the copy there would replace the restored one.
fn refuse_moving(dirs: &[LogDir], is_restored: impl Fn(&PartitionName) -> bool) -> Result<(), Error> {
    for dir in dirs {
        let is_moving =
            |folder: &&String| folder.ends_with("-future") && class_of(folder).is_some_and(|name| is_restored(&name));
        if let Some(folder) = dir.live.names()?.iter().find(is_moving) {
            return Err(Error::State {
                what: format!("Kafka is moving a partition to {}", dir.live.path(folder).display()),
                hint: Some("wait until it has arrived, and run the command again"),
            });
        }
    }
    Ok(())
}

fn open(path: &Path) -> Result<Folder, Error> {
    Folder::open(path, path)?.ok_or_else(|| Error::state(format!("{} does not exist", path.display())))
}

/// A small text file; empty if there is none.
fn read_text(folder: &Folder, name: &str) -> Result<String, Error> {
    Ok(String::from_utf8_lossy(&folder.read_small(name, LONGEST)?.unwrap_or_default()).into_owned())
}

/// The names of a partition's segments, oldest first.
fn segments(partition: &Folder) -> Result<Vec<String>, Error> {
    let mut names = partition.names()?;
    names.retain(|name| is_segment(name));
    Ok(names)
}

/// The same without those that end before `start`.
fn segments_from(partition: &Folder, start: i64) -> Result<Vec<String>, Error> {
    let mut names = segments(partition)?;
    let first = names
        .iter()
        .rposition(|name| segment_file(name).is_some_and(|(base, _)| base <= start));
    Ok(names.split_off(first.unwrap_or(0)))
}

fn is_segment(file: &str) -> bool {
    matches!(segment_file(file), Some((_, "log")))
}

/// Bytes in the segments of a partition; 0 if it is not there.
fn log_size(parent: &Folder, name: &str) -> Result<u64, Error> {
    parent.folder(name)?.map_or(Ok(0), |folder| size_from(&folder, 0))
}

fn size_from(folder: &Folder, start: i64) -> Result<u64, Error> {
    let size = |file: &String| Ok(folder.look(file)?.map_or(0, |stat| stat.st_size.cast_unsigned()));
    segments_from(folder, start)?.iter().map(size).sum()
}

/// Whether Kafka has written to a partition since `marker` was written. Staged segments have the times of the backup.
fn is_written_since(parent: &Folder, name: &str, marker: &Path) -> Result<bool, Error> {
    let modified = |path: &Path| {
        fs::symlink_metadata(path)
            .and_then(|meta| Ok((meta.modified()?, meta.len())))
            .at("access", path)
    };
    let (Some(folder), (since, _)) = (parent.folder(name)?, modified(marker)?) else {
        return Ok(false);
    };
    segments(&folder)?.iter().try_fold(false, |any, file| {
        let (time, length) = modified(&folder.path(file))?;
        Ok(any || length > 0 && time > since)
    })
}
