//! Tells nodes about the previous backup: where it cut their segments, so that a segment that has grown keeps its chunks, and what they
//! have noted there (`notes`).
//!
//! Both only save space and time. So whatever cannot be read here means that there are none, and fails no backup.

mod notes;

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use kbo_archive::format::chunk::has_batches;
use kbo_core::ids::{BackupId, ClusterName};
use kbo_core::inventory::Dataset;
use kbo_core::manifest::{ArchiveRecord, Sha256};
use kbo_core::ports::stream::{HINTED_FILES, HINTS, Query, Response};
use parking_lot::Mutex;

pub(crate) use self::notes::Notes;
use crate::catalog::backups;
use crate::catalog::backups::{Backup, StoredAs};
use crate::dataset::load_tree;
use crate::error::Error;
use crate::format::BlobKind;
use crate::format::tree::Node;
use crate::repository::Repository;

/// A cluster's previous backup of data. It is read when the first node asks.
pub(crate) struct Parent {
    repository: Arc<Repository>,
    backup: Option<Backup>,
    /// The only archive that is read, if not all are.
    only: Option<String>,
    /// The backups that nodes may have been restored from, the likeliest last.
    candidates: Mutex<Vec<Backup>>,
    contents: OnceLock<Contents>,
}

#[derive(Default)]
struct Contents {
    /// The replicas of each partition, by the name of its directory. Their files stay in the repository until a node gets to them.
    partitions: HashMap<String, Vec<Replica>>,
    /// The chunks of each archive's notes.
    notes: HashMap<String, Vec<Sha256>>,
}

struct Replica {
    archive: Arc<str>,
    /// The number of its log dir in the archive; empty if there is only one.
    log_dir: String,
    tree: Sha256,
}

/// The positions at which chunks end, by the name of the segment.
type Segments = HashMap<String, Vec<u32>>;

impl Parent {
    /// Chooses the parent of backup `id` among `backups`, which are oldest first. One from the future is the last choice: it would stay
    /// the newest until its time has come.
    pub(crate) fn new(repository: Arc<Repository>, backups: &[Backup], cluster: &ClusterName, id: &BackupId) -> Self {
        let fits =
            |backup: &&Backup| backup.cluster == cluster.as_str() && backup.kind.datasets().contains(&Dataset::Data);
        let mut candidates = Vec::from_iter(backups.iter().filter(fits).cloned());
        // Resets go to a backup with a name.
        candidates.sort_by_cached_key(|backup| backups::pin_of(backup.snapshot()).is_some());
        Self {
            repository,
            only: None,
            candidates: Mutex::new(candidates),
            backup: backups
                .iter()
                .filter(fits)
                .max_by_key(|backup| backup.id < *id)
                .cloned(),
            contents: OnceLock::new(),
        }
    }

    /// The backup in which `archive` has this hash, in the place of the previous one.
    fn origin(&self, archive: &str, sha256: Sha256) -> Self {
        let is_it = |record: &ArchiveRecord| record.name == archive && record.sha256 == sha256;
        let has_it = |backup: &Backup| {
            backups::manifest(&self.repository, backup).is_ok_and(|manifest| manifest.archives.iter().any(is_it))
        };
        let mut candidates = self.candidates.lock();
        // The other nodes were restored from the same one, and need not search again.
        let backup = candidates.iter().rposition(has_it).map(|at| candidates.remove(at));
        candidates.extend(backup.clone());
        Self {
            repository: Arc::clone(&self.repository),
            backup,
            only: Some(archive.to_owned()),
            candidates: Mutex::default(),
            contents: OnceLock::new(),
        }
    }

    fn contents(&self) -> &Contents {
        self.contents.get_or_init(|| or_none(self.read()))
    }

    fn replicas(&self, partition: &str) -> &[Replica] {
        self.contents().partitions.get(partition).map_or(&[], Vec::as_slice)
    }

    fn read(&self) -> Result<Contents, Error> {
        let mut contents = Contents::default();
        let Some(backup) = &self.backup else {
            return Ok(contents);
        };
        let is_trusted = !backup.record.suspect && backup.record.health.faults().is_empty();
        let mut archives = backups::manifest(&self.repository, backup)?.archives;
        archives.retain(|record| self.only.as_ref().is_none_or(|only| *only == record.name));
        for record in archives.iter().filter(|record| record.dataset == Dataset::Data) {
            let archive: Arc<str> = record.name.as_str().into();
            for (log_dir, tree) in or_none(self.log_dirs(backup, record)) {
                for (name, tree) in self.folders(tree) {
                    let (archive, log_dir) = (Arc::clone(&archive), log_dir.clone());
                    contents
                        .partitions
                        .entry(name)
                        .or_default()
                        .push(Replica { archive, log_dir, tree });
                }
            }
            if is_trusted {
                let notes = or_none(backups::notes(&self.repository, backup, record));
                contents.notes.insert(record.name.clone(), notes);
            }
        }
        Ok(contents)
    }

    fn log_dirs(&self, backup: &Backup, record: &ArchiveRecord) -> Result<Vec<(String, Sha256)>, Error> {
        let StoredAs::Apart(parts) = backups::find(&self.repository, backup, record)? else {
            return Ok(vec![]);
        };
        Ok(match parts.directory.subtree {
            Some(tree) if parts.is_several => self.folders(tree),
            Some(tree) => vec![(String::new(), tree)],
            None => vec![],
        })
    }

    /// The directories in a directory, by their names.
    fn folders(&self, tree: Sha256) -> Vec<(String, Sha256)> {
        let nodes = self.entries(tree).into_iter();
        nodes.filter_map(|node| Some((node.name, node.subtree?))).collect()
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
        let next = |end: &mut u32, id: &Sha256| {
            *end = end.checked_add(self.length(*id)?)?;
            Some(*end)
        };
        file.content.iter().flatten().take(HINTS).scan(0, next).collect()
    }

    fn length(&self, chunk: Sha256) -> Option<u32> {
        let index = self.repository.index();
        index
            .find(BlobKind::Data, chunk)
            .find_map(|(_, blob)| blob.uncompressed_length)
    }
}

fn or_none<T: Default>(read: Result<T, Error>) -> T {
    read.unwrap_or_else(|error| {
        tracing::warn!("part of the previous backup cannot be read, so this one may take more space and time: {error}");
        T::default()
    })
}

/// The hints for one archive.
pub(crate) struct Hints {
    parent: Arc<Parent>,
    archive: String,
    /// The partition that was asked about last. A node asks in the order of its files.
    last: Mutex<(String, Segments)>,
    notes: Arc<Notes>,
}

impl Hints {
    pub(crate) fn new(parent: Arc<Parent>, archive: &str, notes: Arc<Notes>) -> Self {
        Self {
            parent,
            archive: archive.to_owned(),
            last: Mutex::default(),
            notes,
        }
    }

    /// Answers a query about notes. Blocks.
    pub(crate) fn answer(&self, query: Query) -> Result<Response, Error> {
        match query {
            Query::Previous(paths) => return Ok(self.notes.earlier(&self.parent, &self.archive, None, &paths)),
            Query::Restored(origin, paths) => {
                return Ok(self.notes.earlier(&self.parent, &self.archive, Some(origin), &paths));
            }
            Query::Keep(notes) => self.notes.keep(&notes)?,
            Query::WithholdNotes => self.notes.withhold(),
            _ => {}
        }
        Ok(Response::Nothing)
    }

    /// Answers [`Query::Hints`](kbo_core::ports::stream::Query::Hints). Blocks.
    pub(crate) fn of(&self, paths: &[String]) -> Vec<Vec<u32>> {
        let mut last = self.last.lock();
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
