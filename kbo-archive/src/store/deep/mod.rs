//! Cross-checks Kafka's own files: segments, their indexes, producer snapshots, checkpoints and the clean-shutdown
//! marker. Also compares the replicas of a partition across the archives of several nodes.
//!
//! Each file is streamed once, in archive order. That is by name: a segment's `.index` precedes its `.log`, its
//! `.timeindex` follows, and a log dir's checkpoints lie somewhere among its partitions. Memory use does not grow with
//! the data: it is one segment's index and about a hundred numbers per partition. For a `.timeindex`, it keeps how the latest
//! timestamp grew along the log, at 4,096 points at most. Compacted parts of replicas are not compared, because each broker
//! compacts on its own.
//!
//! docs/contributing/kafka-files.md lists what is not a fault: gaps left by compaction, messages older than the record batch format,
//! empty files. After an unclean stop, truncated ends are not faults either.

mod essentials;
mod indexes;
mod log_dir;
mod partition;
mod producers;
mod replica;

use std::collections::BTreeMap;

use essentials::Essentials;
use kbo_core::ids::NodeName;
use kbo_core::manifest::{ArchiveRecord, Manifest};
use kbo_core::text::counted;
use kbo_disk::error::{Error, Findings};
use kbo_kafka::files::rules::{DirClass, dir_class};
use log_dir::LogDir;
use partition::Partition;
use replica::{Replica, difference};

use crate::format::paths;
use crate::format::reader::Handler;
use crate::format::tar::{Item, ItemKind};

/// Longest checkpoint that is read. A hundred thousand partitions take a few megabytes.
const LONGEST_TEXT: usize = 32 << 20;

/// The result of a walk through an archive.
#[derive(Debug, Default)]
pub(crate) struct WalkReport {
    pub(crate) findings: Vec<String>,
    pub(crate) replicas: Replicas,
}

/// The replicas in an archive, by topic and partition.
pub(crate) type Replicas = Vec<((String, i32), Replica)>;

/// Reports where replicas of the same partition differ. `archives` has the node and the replicas of each archive.
///
/// Every pair is compared: a replica that lags, or whose start is deleted, says nothing about the offsets that it lacks.
pub(crate) fn differing<'a>(archives: impl IntoIterator<Item = (&'a NodeName, Replicas)>) -> Vec<String> {
    let mut findings = vec![];
    let mut known: BTreeMap<(String, i32), Vec<(&NodeName, Replica)>> = BTreeMap::new();
    for (node, replicas) in archives {
        for ((topic, partition), replica) in replicas {
            let others = known.entry((topic.clone(), partition)).or_default();
            findings.extend(others.iter().filter_map(|(earlier, other)| {
                let (from, to) = difference(other, &replica)?;
                Some(format!(
                    "{topic}-{partition}: the replicas of {earlier} and {node} differ between offset {from} and {to}"
                ))
            }));
            others.push((node, replica));
        }
    }
    findings
}

/// A walk through a data archive, file by file.
pub(crate) struct Walk<'a> {
    archive: &'a ArchiveRecord,
    ending: StopKind,
    dirs: Vec<LogDir>,
    /// `None` for a node that the operator knew to be broken.
    essentials: Option<Essentials>,
    /// The partition whose files are being read.
    partition: Option<Partition>,
    passing: Consumer,
    findings: Findings,
    replicas: Vec<((String, i32), Replica)>,
}

/// How a node's Kafka left its files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum StopKind {
    /// It stopped cleanly: all files fit together.
    Clean,
    /// It was frozen. The segments have only whole batches, and the indexes of closed ones are final. Checkpoints lag behind, and a
    /// producer snapshot may be half written.
    Frozen,
    /// It crashed, or nobody knows.
    Unclean,
}

/// What consumes the content of the current file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Consumer {
    Nobody,
    LogDir(usize),
    Partition,
}

impl<'a> Walk<'a> {
    /// Walks through an archive of this manifest.
    pub(crate) fn new(archive: &'a ArchiveRecord, manifest: &Manifest) -> Self {
        let node = manifest.nodes.iter().find(|node| node.name == archive.node);
        let mut frozen = manifest.consistency.fence().into_iter().flat_map(|proof| &proof.nodes);
        let was_frozen = frozen.any(|one| one.node == archive.node && one.frozen_ms.is_some());
        let proof = node.and_then(|node| node.clean_stop.as_ref());
        let dir = |path: &str| {
            let proven = proof.and_then(|proof| proof.dirs.iter().find(|dir| dir.path == path));
            LogDir::new(path, proven.cloned())
        };
        Self {
            archive,
            ending: match proof {
                Some(proof) if proof.clean => StopKind::Clean,
                None if was_frozen => StopKind::Frozen,
                _ => StopKind::Unclean,
            },
            dirs: archive.dirs.iter().map(|record| dir(&record.path)).collect(),
            essentials: node.is_none_or(|node| !node.degraded).then(Essentials::default),
            partition: None,
            passing: Consumer::Nobody,
            findings: Findings::default(),
            replicas: vec![],
        }
    }

    /// Makes the comparisons that need the whole archive.
    pub(crate) fn finish(mut self) -> WalkReport {
        self.leave();
        if let Some(essentials) = &self.essentials {
            essentials.finish(&self.archive.dirs, self.ending == StopKind::Clean, &mut self.findings);
        }
        for dir in &self.dirs {
            dir.finish(self.ending == StopKind::Clean, &mut self.findings);
        }
        let high_watermark =
            |dir: usize, (topic, partition): &(String, i32)| self.dirs[dir].high_watermark(topic, *partition);
        let cleaned = |dir: usize, (topic, partition): &(String, i32)| self.dirs[dir].is_cleaned(topic, *partition);
        let bounded = self.replicas.into_iter().filter_map(|(name, replica)| {
            let dir = replica.dir;
            let bounded = replica.below(high_watermark(dir, &name)?, cleaned(dir, &name));
            Some((name, bounded))
        });
        WalkReport {
            replicas: bounded.collect(),
            findings: self
                .findings
                .finish(|more| format!("and {} in Kafka's files", counted(more, "more finding"))),
        }
    }

    fn leave(&mut self) {
        if let Some(partition) = self.partition.take() {
            let dir = partition.dir;
            let left = partition.finish(self.ending, &mut self.findings);
            if let Some(name) = left.name {
                self.dirs[dir].ends(name.clone(), left.end);
                self.replicas.extend(left.replica.map(|replica| (name, replica)));
            }
        }
    }
}

impl Handler for Walk<'_> {
    fn begin(&mut self, item: &Item) -> Result<(), Error> {
        self.passing = Consumer::Nobody;
        let Some((dir, inner)) = paths::locate(&self.archive.dirs, &item.path) else {
            return Ok(());
        };
        let ItemKind::File { size } = item.kind else {
            return Ok(());
        };
        if let Some(essentials) = &mut self.essentials {
            essentials.note(dir, inner, size);
        }
        let Some((folder, file)) = inner.split_once('/') else {
            if self.dirs[dir].begin(inner) {
                self.passing = Consumer::LogDir(dir);
            }
            return Ok(());
        };
        if self.partition.as_ref().is_none_or(|current| !current.is(dir, folder)) {
            self.leave();
            self.partition = match dir_class(folder) {
                class @ (DirClass::Partition { .. } | DirClass::Metadata) => Some(Partition::new(dir, folder, class)),
                _ => None,
            };
        }
        if let Some(partition) = &mut self.partition
            && partition.begin(format!("{}/{inner}", self.archive.dirs[dir].path), file, size)
        {
            self.passing = Consumer::Partition;
        }
        Ok(())
    }

    fn content(&mut self, bytes: &[u8]) -> Result<(), Error> {
        match (self.passing, &mut self.partition) {
            (Consumer::LogDir(dir), _) => self.dirs[dir].content(bytes),
            (Consumer::Partition, Some(partition)) => partition.content(bytes),
            _ => {}
        }
        Ok(())
    }

    fn end(&mut self, _: &Item) -> Result<(), Error> {
        match (self.passing, &mut self.partition) {
            (Consumer::LogDir(dir), _) => self.dirs[dir].end(&mut self.findings),
            (Consumer::Partition, Some(partition)) => partition.end(self.ending, &mut self.findings),
            _ => {}
        }
        Ok(())
    }
}

/// A small file's text, up to [`LONGEST_TEXT`].
#[derive(Debug, Default)]
struct Text(Vec<u8>);

impl Text {
    fn add(&mut self, bytes: &[u8]) {
        let room = LONGEST_TEXT - self.0.len();
        self.0.extend_from_slice(&bytes[..bytes.len().min(room)]);
    }

    fn take(&mut self) -> Result<String, &'static str> {
        match std::mem::take(&mut self.0) {
            text if text.len() == LONGEST_TEXT => Err("the file is longer than any that Kafka writes"),
            text => String::from_utf8(text).map_err(|_| "the file is not UTF-8 text"),
        }
    }
}

#[cfg(test)]
mod tests {
    use kbo_kafka::files::segment::RecordBatch;

    use super::*;

    /// A replica with one batch for each letter.
    fn replica(letters: &str) -> Replicas {
        let mut replica = Replica::new(0);
        for (offset, header) in (0..).zip(letters.as_bytes().chunks(1)) {
            replica.passes(&RecordBatch {
                at: 0,
                first: offset,
                last: offset,
                epoch: 0,
                max_timestamp: None,
                is_compacted: false,
                header,
                content: &[],
                is_sound: true,
            });
        }
        vec![(("orders".to_owned(), 0), replica.end(letters.len().try_into().unwrap()))]
    }

    #[test]
    fn replicas_are_compared_beyond_the_end_of_one_that_lags() {
        let nodes: [NodeName; 3] = ["b1", "b2", "b3"].map(|name| name.parse().unwrap());
        let compared = |logs: [&str; 3]| differing(nodes.iter().zip(logs.map(replica)));
        assert_eq!(compared(["ab", "abcde", "abcde"]), [""; 0]);
        assert_eq!(
            compared(["ab", "abcde", "abcXe"]),
            ["orders-0: the replicas of b2 and b3 differ between offset 3 and 4"]
        );
    }
}
