//! A template: one replica of each partition of a backup, from which any number of log dirs are made for one node each.
//!
//! Kafka opens every segment for writing, so an overlay would copy them all. But it writes only to the last one of a partition, unless it
//! recovers from a crash. So a log dir has hard links to the template's segments, a last segment of its own, copies of the small
//! files, and the mark of a clean stop.

mod merge;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::io::Read;
use std::ops::Range;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use kbo_core::ids::ClusterId;
use kbo_core::ports::node::StageRequest;
use kbo_core::ports::topics::PartitionName;
use kbo_disk::error::{At, Error};
use kbo_kafka::files::checkpoint::Offsets;
use kbo_kafka::files::encoding::batch;
use kbo_kafka::files::metadata::{OneNode, Uuid};
use kbo_kafka::files::records::{Record, records_of};
use kbo_kafka::files::rules::CLEAN_SHUTDOWN;

use super::exchange::CHECKPOINTS;
use super::fit::Adjustment;
use super::unpack::pick;
use super::{TOPIC_ID, is_segment, open, segments, tail};

/// The `directory.id` of every log dir.
const DIRECTORY: Uuid = *b"kbo-branch-dir-1";
/// Bytes of a last segment that is copied faster than Kafka loads an empty one behind it.
const SMALL: u64 = 32 << 10;
/// Kafka replaces these files by a rename, and never writes into them.
const REPLACED: [&str; 2] = [TOPIC_ID, "leader-epoch-checkpoint"];

/// The partitions in a folder.
#[derive(Debug)]
pub struct Template {
    folder: PathBuf,
    partitions: BTreeMap<PartitionName, Replica>,
}

#[derive(Debug)]
struct Replica {
    offsets: Range<i64>,
    files: BTreeMap<String, Stamp>,
    /// The segment to which Kafka appends.
    active: String,
}

impl Replica {
    /// Whether log dirs have a link to one of its files, and no copy.
    fn shares(&self, file: &str, size: u64) -> bool {
        REPLACED.contains(&file) || size > 0 && is_segment(file) && file != self.active
    }
}

/// The size of a file, and the time of its last change.
type Stamp = (u64, i64, i64);

impl Template {
    /// A template without partitions. Its folder need not exist.
    pub fn new(folder: PathBuf) -> Self {
        Self {
            folder,
            partitions: BTreeMap::new(),
        }
    }

    /// Adds the partitions of a request from their archive, verified and with their open transactions ended.
    pub fn unpack(
        &mut self,
        request: &StageRequest,
        source: &mut dyn Read,
        progress: &dyn Fn(u64),
        cancel: &dyn Fn() -> bool,
    ) -> Result<(), Error> {
        let mut targets = vec![];
        for partition in &request.partitions {
            if partition.name.topic.contains('/') {
                return Err(Error::Damaged(format!("{} is no name of a partition", partition.name)));
            }
            let dir = self.dir(&partition.name);
            fs::create_dir_all(&dir).at("create", &dir)?;
            targets.push(dir);
        }
        pick(request, &targets, source, progress, cancel)?;
        request
            .partitions
            .iter()
            .try_for_each(|one| self.close(&one.name, one.start..one.end))
    }

    /// Appends a tombstone for each of these keys to a partition.
    pub fn delete_keys(&mut self, name: &PartitionName, keys: &[Vec<u8>], metadata: &OneNode) -> Result<(), Error> {
        let epoch = metadata
            .topics
            .get(&name.topic)
            .and_then(|(_, epochs)| epochs.get(&name.number));
        let Some((replica, epoch)) = self.partitions.get(name).zip(epoch) else {
            return Err(Error::state(format!("{name} is not unpacked")));
        };
        let (dir, Range { start, end }) = (self.dir(name), replica.offsets.clone());
        let batches = (end..)
            .zip(keys)
            .flat_map(|(offset, key)| batch(offset, *epoch, 0, metadata.time, &[[Some(key), None]]));
        write(&dir.join(segment(end)), Vec::from_iter(batches))?;
        self.index(name, start, false)
    }

    /// Removes the bytes of deleted records, which Kafka keeps until their whole segment goes.
    pub fn drop_deleted(&mut self) -> Result<(), Error> {
        let starts = Vec::from_iter(
            self.partitions
                .iter()
                .map(|(name, one)| (name.clone(), one.offsets.start)),
        );
        starts.iter().try_for_each(|(name, start)| self.begin_at(name, *start))
    }

    /// Removes all records of a partition. It keeps its end.
    pub fn empty(&mut self, name: &PartitionName) -> Result<(), Error> {
        let end = self.partitions.get(name).map(|replica| replica.offsets.end);
        end.map_or(Ok(()), |end| self.begin_at(name, end))
    }

    fn begin_at(&mut self, name: &PartitionName, start: i64) -> Result<(), Error> {
        if tail::cut_head(&self.dir(name), start)? {
            self.index(name, start, false)?;
        }
        Ok(())
    }

    /// Builds the other files of a partition from its segments.
    fn index(&mut self, name: &PartitionName, start: i64, resets_epochs: bool) -> Result<(), Error> {
        let indexing = Adjustment {
            start,
            resets_epochs,
            is_clean: false,
            commits: Some(&[]),
            cut: None,
        };
        self.close(name, indexing.apply(&self.dir(name))?)
    }

    /// Gives a partition an empty last segment unless it has a small one, and notes its files.
    fn close(&mut self, name: &PartitionName, offsets: Range<i64>) -> Result<(), Error> {
        let (dir, mut files) = (self.dir(name), BTreeMap::new());
        let active = match segments(&open(&dir)?)?.pop() {
            Some(last) if (1..=SMALL).contains(&stamp(&dir.join(&last))?.0) => last,
            _ => {
                for kind in ["log", "index", "timeindex"] {
                    write(&dir.join(segment(offsets.end)).with_extension(kind), [])?;
                }
                segment(offsets.end)
            }
        };
        for file in open(&dir)?.names()? {
            share(&dir.join(&file), 0o666)?;
            files.insert(file.clone(), stamp(&dir.join(file))?);
        }
        self.partitions.insert(name.clone(), Replica { offsets, files, active });
        Ok(())
    }

    fn dir(&self, name: &PartitionName) -> PathBuf {
        self.folder.join(name.to_string())
    }

    /// The names of its partitions, in order.
    pub fn partitions(&self) -> impl Iterator<Item = &PartitionName> {
        self.partitions.keys()
    }

    /// Passes on the records in the first `bytes` of a partition, as far as they can be read.
    pub fn read_head(&self, name: &PartitionName, mut bytes: u64, each: &mut dyn FnMut(&Record<'_>)) {
        let files = self.partitions.get(name).into_iter().flat_map(|replica| &replica.files);
        for (file, _) in files.filter(|(file, (size, ..))| *size > 0 && is_segment(file)) {
            let mut head = vec![];
            let read =
                fs::File::open(self.dir(name).join(file)).and_then(|file| file.take(bytes).read_to_end(&mut head));
            bytes -= head.len() as u64;
            if read.is_err() || records_of(&head, each).is_err() || bytes == 0 {
                return;
            }
        }
    }

    /// The bytes of all files, and of those of which each log dir has a copy.
    pub fn sizes(&self) -> (u64, u64) {
        let (mut all, mut copied) = (0, 0);
        for replica in self.partitions.values() {
            for (file, (size, ..)) in &replica.files {
                all += size;
                copied += if replica.shares(file, *size) { 0 } else { *size };
            }
        }
        (all, copied)
    }

    /// Whether its segments, and all else that log dirs share, are as they were unpacked, by their sizes and times.
    pub fn is_unchanged(&self) -> bool {
        self.partitions.iter().all(|(name, replica)| {
            let files = replica.files.iter();
            let mut watched = files.filter(|(file, (size, ..))| is_segment(file) || replica.shares(file, *size));
            watched.all(|(file, then)| stamp(&self.dir(name).join(file)).is_ok_and(|now| now == *then))
        })
    }

    /// Makes a log dir that any user may write to. Without a cluster id it has no `meta.properties`, and is still to be formatted.
    pub fn link(&self, log_dir: &Path, metadata: &OneNode, cluster: Option<&ClusterId>) -> Result<(), Error> {
        create(log_dir)?;
        let (mut starts, mut ends) = (Offsets::default(), Offsets::default());
        for (name, replica) in &self.partitions {
            let (from, to) = (self.dir(name), log_dir.join(name.to_string()));
            create(&to)?;
            for (file, (size, ..)) in &replica.files {
                let (from, to) = (from.join(file), to.join(file));
                if replica.shares(file, *size) {
                    fs::hard_link(from, &to).at("link", &to)?;
                } else {
                    fs::copy(from, &to).at("write", &to)?;
                }
            }
            starts.set(&name.topic, name.number, Some(replica.offsets.start));
            ends.set(&name.topic, name.number, Some(replica.offsets.end));
        }
        for (file, offsets) in CHECKPOINTS.iter().zip([&starts, &ends, &ends]) {
            write(&log_dir.join(file), offsets.text())?;
        }
        write(&log_dir.join(CLEAN_SHUTDOWN), r#"{"version":0,"brokerEpoch":-1}"#)?;
        if let Some(cluster) = cluster {
            let directory = URL_SAFE_NO_PAD.encode(DIRECTORY);
            let text = format!("version=1\nnode.id=1\ncluster.id={cluster}\ndirectory.id={directory}\n");
            write(&log_dir.join("meta.properties"), text)?;
        }
        let (log, (name, snapshot)) = (
            log_dir.join("__cluster_metadata-0"),
            metadata.snapshot(cluster.map(|_| DIRECTORY)),
        );
        create(&log)?;
        write(&log.join(name), snapshot)
    }
}

fn segment(base: i64) -> String {
    format!("{base:020}.log")
}

fn stamp(path: &Path) -> Result<Stamp, Error> {
    let meta = fs::metadata(path).at("access", path)?;
    Ok((meta.len(), meta.mtime(), meta.mtime_nsec()))
}

fn create(dir: &Path) -> Result<(), Error> {
    fs::create_dir_all(dir).at("create", dir)?;
    share(dir, 0o777)
}

fn write(path: &Path, bytes: impl AsRef<[u8]>) -> Result<(), Error> {
    fs::write(path, bytes).at("write", path)?;
    share(path, 0o666)
}

fn share(path: &Path, mode: u32) -> Result<(), Error> {
    fs::set_permissions(path, Permissions::from_mode(mode)).at("set the mode of", path)
}
