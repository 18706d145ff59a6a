//! A restore that fetches only what differs.
//!
//! The store lists the files of an archive with their hashes ([`Selection::Catalog`]). The node compares them with its own, and holds on to
//! what matches ([`ReuseRequest`]). The store then sends the rest ([`Selection::Rest`]), which the node stages ([`Delivery::Rest`]).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::ids::RunId;
use crate::manifest::{DirRecord, Manifest, Sha256};
use crate::text::human;
use crate::topics::{Holdings, Replica};

/// Bytes of the smallest file in a catalog. To send a smaller one costs less than to ask for it.
pub const SMALLEST: u64 = 4 << 10;

/// Bytes that a node holds back for the undo of so many linked bytes: for their tails, or for what clients write to the restored data.
pub fn undo_reserve(linked: u64, tails: u64) -> u64 {
    (linked / 32).min(256 << 20).max(tails).saturating_add(64 << 10)
}

/// What is read of an archive. All but catalog and index come as an archive in chunks, whose content the store has verified.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Selection {
    /// A line of JSON for each [`CatalogFile`].
    Catalog,
    /// The index of its topics, compressed as it is stored.
    Index,
    /// All entries. The files with these numbers lack so many of their first bytes.
    Rest(BTreeMap<u64, u64>),
    /// The entries directly in these folders.
    Folders(BTreeSet<String>),
}

impl Selection {
    /// How many of the first bytes of an entry are left out; `None` if the entry itself is.
    pub fn skipped(&self, number: u64, path: &str) -> Option<u64> {
        match self {
            Self::Catalog | Self::Index => None,
            Self::Rest(held) => Some(held.get(&number).copied().unwrap_or(0)),
            Self::Folders(folders) => folders.contains(path.rsplit_once('/')?.0).then_some(0),
        }
    }
}

/// What a node receives for staging.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Delivery {
    /// The whole archive.
    #[default]
    Whole,
    /// A [`Selection`], which leaves out so many bytes that the node holds.
    Rest(u64),
    /// The [broken folders](ReuseReport::broken), only to mend the replaced segments that the restored Kafka has cut through a link. Nothing is staged.
    Repair,
}

impl Delivery {
    /// Whether it is [`Delivery::Whole`].
    pub fn is_whole(&self) -> bool {
        *self == Self::Whole
    }
}

/// A file of an archive, by its hashes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CatalogFile {
    /// Its position among the archive's entries, from 0.
    pub number: u64,
    /// Its path in the archive.
    pub path: String,
    /// Length and hash of each piece. A store of archives has one piece for the whole file.
    pub pieces: Vec<(u64, Sha256)>,
    /// If the node may link it: the [stable offset](StableOffsets) of its partition. The store leaves it out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stable_offset: Option<i64>,
}

impl CatalogFile {
    /// A file that may not be linked.
    pub fn new(number: u64, path: String, pieces: Vec<(u64, Sha256)>) -> Self {
        Self {
            number,
            path,
            pieces,
            stable_offset: None,
        }
    }

    /// Its size in bytes.
    pub fn size(&self) -> u64 {
        self.pieces
            .iter()
            .fold(0, |sum, (length, _)| sum.saturating_add(*length))
    }
}

/// How a node compares files.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum CompareMode {
    /// It hashes them.
    Hash,
    /// It hashes them, except for segments that it has verified before.
    TrustVerified,
    /// It says what it would link if the hashes matched, and changes nothing.
    Estimate,
    /// After a swap: it only names the [broken folders](ReuseReport::broken).
    Broken,
    /// After a snapshot: it compares nothing, and the segments that the run archives count as verified.
    Seal,
}

/// Asks a node to compare files of its data archive with the live ones.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReuseRequest {
    /// The run whose work folder holds what matches.
    pub run: RunId,
    /// Directories in the archive.
    pub dirs: Vec<DirRecord>,
    /// The next files of the catalog.
    pub files: Vec<CatalogFile>,
    /// How they are compared.
    pub scrutiny: CompareMode,
    /// Most bytes that the swap may have to move for the links to these files, while the cluster is down.
    pub tail_budget: u64,
    /// For the display of progress: bytes of the archive's files that the node already holds, and of all.
    pub progress: (u64, u64),
}

impl ReuseRequest {
    /// The first request for an archive, still without files.
    pub fn new(run: RunId, dirs: Vec<DirRecord>, scrutiny: CompareMode) -> Self {
        Self {
            run,
            dirs,
            files: vec![],
            scrutiny,
            tail_budget: 256 << 20,
            progress: (0, 0),
        }
    }
}

/// What a node has of the files of a [`ReuseRequest`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReuseReport {
    /// How many of their first bytes it holds, by the files' numbers.
    pub held: BTreeMap<u64, u64>,
    /// How many of those bytes it holds by links, by the position of the log dir in kbo.toml.
    pub linked: BTreeMap<usize, u64>,
    /// What it has used of the tail budget.
    pub tails: u64,
    /// The folders of the archive with linked segments that Kafka has truncated.
    pub broken: BTreeSet<String>,
}

/// For each partition of a backup, the offset below which a restored Kafka truncates no replica.
///
/// Kafka truncates in place where its recovery finds a damaged batch, and where a follower has records that its leader lacks. So the backup
/// must have found every batch sound. And all replicas must end in the same leader epoch: then each is the beginning of the longest, and
/// whichever leads has all that the shortest has.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StableOffsets(BTreeMap<String, i64>);

impl StableOffsets {
    /// By the indexes of a backup, each with the name of its archive.
    pub fn of(manifest: &Manifest, nodes: &[(String, Holdings)]) -> Self {
        let is_sound = !manifest.is_unclean() && manifest.source_damage().is_empty();
        let metadata = nodes.iter().filter_map(|(_, node)| node.metadata.as_ref());
        let Some(metadata) = metadata.max_by_key(|metadata| metadata.end).filter(|_| is_sound) else {
            return Self::default();
        };
        let mut replicas = BTreeMap::new();
        for (_, node) in nodes {
            for replica in &node.replicas {
                replicas.insert((&replica.topic, replica.partition, node.node), replica);
            }
        }
        let mut offsets = BTreeMap::new();
        for (name, topic) in &metadata.topics {
            for (number, assigned) in &topic.partitions {
                let on = |id: &i32| replicas.get(&(name, *number, Some(*id))).copied();
                let all: Vec<&Replica> = assigned
                    .replicas
                    .iter()
                    .map(on)
                    .collect::<Option<_>>()
                    .unwrap_or_default();
                let agrees =
                    |one: &&Replica| one.epoch >= 0 && one.epoch == all[0].epoch && one.topic_id == all[0].topic_id;
                let end = all.iter().map(|one| one.end).min().filter(|_| all.iter().all(agrees));
                offsets.extend(end.map(|end| (format!("{name}-{number}"), end)));
            }
        }
        Self(offsets)
    }

    /// The offset for a file, by its path in an archive.
    pub fn of_file(&self, path: &str) -> Option<i64> {
        self.0.get(path.rsplit('/').nth(1)?).copied()
    }
}

/// What a restore has sent to its nodes, and what they already had.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct Traffic {
    /// Bytes sent: compressed content, and hashes.
    pub sent_bytes: u64,
    /// Bytes of files that the nodes have taken from their own disks.
    pub reused_bytes: u64,
    /// How many of those were linked instead of copied.
    pub linked_bytes: u64,
}

impl fmt::Display for Traffic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} sent, {} reused",
            human(self.sent_bytes),
            human(self.reused_bytes)
        )
    }
}
