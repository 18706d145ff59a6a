//! Tells nodes where the previous backup cut their segments, so that a segment that has grown keeps its chunks.
//!
//! Hints only save space. So whatever cannot be read here means that there are none, and fails no backup.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use kbo_archive::format::chunk::has_batches;
use kbo_core::ids::ClusterName;
use kbo_core::inventory::Dataset;
use kbo_core::manifest::{ArchiveRecord, Sha256};
use kbo_core::ports::query::{Answer, Inquiry};
use kbo_core::ports::stream::{HINTED_FILES, HINTS};

use crate::backups::{self, Backup, StoredAs};
use crate::dataset::load_tree;
use crate::error::Error;
use crate::format::BlobKind;
use crate::repository::Repository;
use crate::tree::Node;

/// A cluster's newest backup of data. It is read when the first node asks.
pub(crate) struct Parent {
    repository: Arc<Repository>,
    cluster: ClusterName,
    partitions: OnceLock<Partitions>,
}

/// The replicas of each partition, by the name of its directory. Their files stay in the repository until a node gets to them.
type Partitions = HashMap<String, Vec<Replica>>;

struct Replica {
    archive: Arc<str>,
    tree: Sha256,
}

/// The positions at which chunks end, by the name of the segment.
type Segments = HashMap<String, Vec<u32>>;

impl Parent {
    pub(crate) fn new(repository: Arc<Repository>, cluster: ClusterName) -> Self {
        Self {
            repository,
            cluster,
            partitions: OnceLock::new(),
        }
    }

    fn replicas(&self, partition: &str) -> &[Replica] {
        let partitions = self.partitions.get_or_init(|| or_none(self.read()));
        partitions.get(partition).map_or(&[], Vec::as_slice)
    }

    fn read(&self) -> Result<Partitions, Error> {
        let mut partitions = Partitions::new();
        let fits = |backup: &Backup| {
            backup.cluster == self.cluster.as_str() && backup.kind.datasets().contains(&Dataset::Data)
        };
        let Some(backup) = backups::list(&self.repository)?.into_iter().rfind(fits) else {
            return Ok(partitions);
        };
        let archives = backups::manifest(&self.repository, &backup)?.archives;
        for record in archives.iter().filter(|record| record.dataset == Dataset::Data) {
            let archive: Arc<str> = record.name.as_str().into();
            for node in or_none(self.in_log_dirs(&backup, record)) {
                let Some(tree) = node.subtree else { continue };
                let archive = Arc::clone(&archive);
                partitions.entry(node.name).or_default().push(Replica { archive, tree });
            }
        }
        Ok(partitions)
    }

    /// What is directly in the log dirs of an archive.
    fn in_log_dirs(&self, backup: &Backup, record: &ArchiveRecord) -> Result<Vec<Node>, Error> {
        let StoredAs::Apart(parts) = backups::find(&self.repository, backup, record)? else {
            return Ok(vec![]);
        };
        let inside = |node: &Node| node.subtree.map(|tree| self.entries(tree)).unwrap_or_default();
        Ok(match parts.is_several {
            true => inside(&parts.directory).iter().flat_map(inside).collect(),
            false => inside(&parts.directory),
        })
    }

    fn entries(&self, tree: Sha256) -> Vec<Node> {
        or_none(load_tree(&self.repository, tree).map(|tree| tree.nodes))
    }

    /// The hints for the segments of a partition in an archive.
    ///
    /// A node follows its own cuts, because replicas may differ. Beyond its own end it follows a replica that had more. One that lagged, or
    /// is new, thereby gets the chunks that the others have.
    fn segments(&self, archive: &str, partition: &str) -> Segments {
        let mut replicas: Vec<&Replica> = self.replicas(partition).iter().collect();
        replicas.sort_by_key(|replica| *replica.archive != *archive);
        let mut segments = Segments::new();
        for replica in replicas {
            for file in self.entries(replica.tree) {
                if has_batches(&file.name) {
                    let ends = self.ends(&file);
                    let hints = segments.entry(file.name).or_default();
                    let last = hints.last().copied();
                    hints.extend(ends.into_iter().filter(|end| Some(*end) > last));
                    hints.truncate(HINTS);
                }
            }
        }
        segments
    }

    /// Where the chunks of a file end, as far as the index knows them.
    fn ends(&self, file: &Node) -> Vec<u32> {
        let index = self.repository.index();
        let next = |end: &mut u32, id: &Sha256| {
            let length = index
                .find(BlobKind::Data, *id)
                .find_map(|(_, blob)| blob.uncompressed_length);
            *end = end.checked_add(length?)?;
            Some(*end)
        };
        file.content.iter().flatten().take(HINTS).scan(0, next).collect()
    }
}

fn or_none<T: Default>(read: Result<T, Error>) -> T {
    read.unwrap_or_else(|error| {
        tracing::warn!("part of the previous backup cannot be read, so this one may take more space: {error}");
        T::default()
    })
}

/// The hints for one archive.
pub(crate) struct Hints {
    parent: Arc<Parent>,
    archive: String,
    /// The partition that was asked about last. A node asks in the order of its files.
    last: Mutex<(String, Segments)>,
}

impl Hints {
    pub(crate) fn new(parent: Arc<Parent>, archive: &str) -> Self {
        Self {
            parent,
            archive: archive.to_owned(),
            last: Mutex::default(),
        }
    }

    /// Answers an inquiry about notes. Blocks.
    pub(crate) fn answer(&self, _inquiry: Inquiry) -> Result<Answer, Error> {
        Ok(Answer::Nothing)
    }

    /// Answers [`Query::Hints`](kbo_core::ports::stream::Query::Hints). Blocks.
    pub(crate) fn of(&self, paths: &[String]) -> Vec<Vec<u32>> {
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        let of_one = |path: &String| {
            // A partition may have moved to another log dir.
            let mut names = path.rsplit('/');
            let (segment, partition) = (names.next().unwrap_or_default(), names.next().unwrap_or_default());
            if last.0 != partition {
                *last = (partition.to_owned(), self.parent.segments(&self.archive, partition));
            }
            last.1.get(segment).cloned().unwrap_or_default()
        };
        paths.iter().take(HINTED_FILES).map(of_one).collect()
    }
}
