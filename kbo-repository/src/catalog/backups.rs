//! Backups of kbo among a repository's snapshots. Snapshots of restic and other tools are left alone.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};
use kbo_archive::store::{parse_manifest, print_manifest};
use kbo_core::ids::{BackupId, ClusterName};
use kbo_core::manifest::{ArchiveRecord, BackupKind, Manifest, Sha256};
use kbo_core::ports::store::{Pin, Stored};
use kbo_core::run::report::chain;
use serde_json::json;

use super::health::Record;
use crate::backend::Kind;
use crate::dataset::{ArchiveTree, Chunks, load_tree, save_tree};
use crate::error::Error;
use crate::format::tree::{Node, Tree};
use crate::format::{BlobKind, Snapshot};
use crate::repository::Repository;
use crate::writing::saver::Saver;
use crate::writing::stream::Kept;

/// Entries at the top of a backup's tree.
pub(crate) const MANIFEST: &str = "manifest.json";
const DEFINITION: &str = "kbo.toml";
const NODES: &str = "nodes";
const LISTS: &str = "lists";
const ARCHIVES: &str = "archives";

/// Tags of kbo's snapshots.
const TAG: &str = "kbo";
const PINNED: &str = "pinned";
/// `restic repair snapshots` tags what it leaves of a snapshot so, if it keeps that one too.
const REPAIRED: &str = "repaired";

/// Size of the chunks of a manifest, in bytes.
const PIECE: usize = 1 << 20;

/// A backup of a cluster. After a change of its tags that was cut short there are two snapshots of it, and in an append-only repository
/// one for each change.
#[derive(Debug, Clone)]
pub(crate) struct Backup {
    pub(crate) id: BackupId,
    pub(crate) kind: BackupKind,
    pub(crate) cluster: String,
    pub(crate) snapshots: Vec<(Sha256, Snapshot)>,
    /// What checks have found in it.
    pub(crate) record: Record,
}

/// A snapshot that cannot be read. Nobody knows which backup it is, or whose.
pub(crate) struct Unreadable {
    /// Stands in for its id: the time of its file, which no backup in it can be newer than.
    pub(crate) id: BackupId,
    pub(crate) why: String,
}

impl Backup {
    /// The backup that a snapshot is of; `None` if another program has made it.
    pub(crate) fn of(name: Sha256, snapshot: &Snapshot) -> Option<Self> {
        let kind = tagged(snapshot, "kind").filter(|_| snapshot.tags.iter().any(|tag| tag == TAG))?;
        Some(Self {
            id: tagged(snapshot, "id")?.parse().ok()?,
            kind: BackupKind::ALL.into_iter().find(|known| known.as_str() == kind)?,
            cluster: snapshot.hostname.clone(),
            record: Record::of(snapshot),
            snapshots: vec![(name, snapshot.clone())],
        })
    }

    /// The one that counts: of several the one that was pinned last, for a pin is not to be lost.
    pub(crate) fn snapshot(&self) -> &Snapshot {
        if let [(_, only)] = &self.snapshots[..] {
            return only;
        }
        let rank = |(_, snapshot): &&(Sha256, Snapshot)| {
            let is_as_written = snapshot.tags.iter().all(|tag| tag != REPAIRED);
            let pinned = pin_of(snapshot).map(|pin| pin.since);
            (pinned, is_as_written, Record::of(snapshot).revision)
        };
        let last = self.snapshots.iter().max_by_key(rank);
        &last.unwrap_or(&self.snapshots[0]).1
    }

    pub(crate) fn is_pinned(&self) -> bool {
        is_pinned(self.snapshot())
    }

    /// Whether it was copied from another repository; `None` if that cannot be told, because its snapshot was rewritten since.
    pub(crate) fn is_copy(&self) -> Option<bool> {
        if self.snapshots.iter().any(|(_, snapshot)| snapshot.original.is_none()) {
            return Some(false);
        }
        (!self.is_pinned() && self.record.revision == 0 && !self.record.suspect).then_some(true)
    }

    /// Writes the changed snapshot with a record, and then removes the previous ones where that is allowed. The caller holds a lock.
    pub(crate) fn replace(
        &self,
        repository: &Repository,
        mut changed: Snapshot,
        mut record: Record,
    ) -> Result<(), Error> {
        record.revision = self.record.revision.saturating_add(1);
        record.write_into(&mut changed);
        changed.original = changed.original.or(Some(self.snapshots[0].0));
        put(repository, &changed)?;
        if repository.backend().is_append_only() {
            return Ok(());
        }
        self.snapshots
            .iter()
            .try_for_each(|(name, _)| repository.remove(Kind::Snapshot, *name))
    }

    /// Its snapshot for another repository, to which it has added so many bytes. Damage here does not hold there.
    pub(crate) fn copied(&self, added: u64) -> Snapshot {
        let mut copy = self.snapshot().clone();
        self.record.of_content().write_into(&mut copy);
        // By this, `restic copy` knows that it is there.
        copy.original = copy.original.or(Some(self.snapshots[0].0));
        if let Some(summary) = copy
            .others
            .get_mut("summary")
            .and_then(|summary| summary.as_object_mut())
        {
            summary.insert("data_added_packed".to_owned(), added.into());
        }
        copy
    }

    /// Bytes that it added to the repository, if recorded.
    pub(crate) fn added(&self) -> Option<u64> {
        self.snapshot()
            .others
            .get("summary")?
            .get("data_added_packed")?
            .as_u64()
    }
}

fn is_pinned(snapshot: &Snapshot) -> bool {
    snapshot.tags.iter().any(|tag| tag == PINNED)
}

fn tagged<'a>(snapshot: &'a Snapshot, name: &str) -> Option<&'a str> {
    let mut tags = snapshot.tags.iter();
    tags.find_map(|tag| tag.strip_prefix(name)?.strip_prefix(':'))
}

/// Why a backup is pinned.
pub(crate) fn pin_of(snapshot: &Snapshot) -> Option<Pin> {
    let text = |name| tagged(snapshot, name).map(|text| kbo_core::text::one_line(text).into_owned());
    is_pinned(snapshot).then(|| Pin {
        reason: text("pinned-for"),
        since: tagged(snapshot, "pinned-since")
            .and_then(|since| since.parse().ok())
            .unwrap_or(snapshot.time),
        by: text("pinned-by"),
        name: tagged(snapshot, "pinned-as").and_then(|name| name.parse().ok()),
    })
}

/// The same snapshot with another pin, or none. `name` is the one that it replaces.
pub(crate) fn with_pin(name: Option<Sha256>, snapshot: &Snapshot, pin: Option<&Pin>) -> Snapshot {
    let mut changed = snapshot.clone();
    changed.tags.retain(|tag| !tag.starts_with(PINNED));
    if let Some(Pin {
        reason,
        since,
        by,
        name,
    }) = pin
    {
        changed
            .tags
            .extend([PINNED.to_owned(), format!("pinned-since:{since}")]);
        changed.tags.extend(by.iter().map(|by| format!("pinned-by:{by}")));
        changed.tags.extend(name.iter().map(|name| format!("pinned-as:{name}")));
        changed
            .tags
            .extend(reason.iter().map(|reason| format!("pinned-for:{reason}")));
    }
    // restic sets this field in the same way.
    changed.original = changed.original.or(name);
    changed
}

/// All backups of all clusters whose snapshots can be read, oldest first.
pub(crate) fn list(repository: &Repository) -> Result<Vec<Backup>, Error> {
    let (backups, unreadable) = survey(repository)?;
    for snapshot in unreadable {
        tracing::warn!("{}", snapshot.why);
    }
    Ok(backups)
}

/// The same, and the snapshots that cannot be read.
pub(crate) fn survey(repository: &Repository) -> Result<(Vec<Backup>, Vec<Unreadable>), Error> {
    survey_of(repository, &|_| true)
}

/// The same, but it may leave out the backups with other ids.
pub(crate) fn survey_for(repository: &Repository, id: &BackupId) -> Result<(Vec<Backup>, Vec<Unreadable>), Error> {
    let is_its = |snapshot: &Snapshot| tagged(snapshot, "id") == Some(id.as_str());
    // Whoever reads a backup to rely on it must notice if its snapshot has rotted.
    let had_catalog = repository.remembered.forget_of_catalog(is_its);
    let found = survey_of(repository, &is_its)?;
    if had_catalog && found.0.is_empty() {
        repository.cache.distrust();
    }
    // The id that stands in for an unreadable snapshot depends on all others.
    if found.1.is_empty() {
        Ok(found)
    } else {
        survey(repository)
    }
}

fn survey_of(
    repository: &Repository,
    is_wanted: &dyn Fn(&Snapshot) -> bool,
) -> Result<(Vec<Backup>, Vec<Unreadable>), Error> {
    let mut backups: BTreeMap<(BackupId, String), Backup> = BTreeMap::new();
    let mut failed = vec![];
    for ((name, snapshot), modified) in repository.dated_snapshots(is_wanted)? {
        match snapshot.map(|snapshot| Backup::of(name, &snapshot)) {
            Err(error) => failed.push((modified, name, error)),
            Ok(None) => {}
            Ok(Some(backup)) => match backups.entry((backup.id.clone(), backup.cluster.clone())) {
                Entry::Vacant(first) => drop(first.insert(backup)),
                Entry::Occupied(mut known) => {
                    let known = known.get_mut();
                    known.snapshots.extend(backup.snapshots);
                    let rank = |record: &Record| (record.revision, record.suspect, record.health.faults().len());
                    if rank(&backup.record) > rank(&known.record) {
                        known.record = backup.record;
                    }
                }
            },
        }
    }
    failed.sort_by_key(|(modified, name, _)| (*modified, *name));
    let mut taken: BTreeSet<BackupId> = backups.keys().map(|(id, _)| id.clone()).collect();
    let unreadable = failed.into_iter().map(|(modified, _, error)| {
        let written = Timestamp::try_from(modified)
            .unwrap_or_default()
            .max(Timestamp::UNIX_EPOCH);
        let later = (0..).map_while(|seconds| written.checked_add(SignedDuration::from_secs(seconds)).ok());
        let id = later.map(BackupId::at).find(|id| taken.insert(id.clone()));
        let remedy = if error.may_pass() {
            "make the file readable"
        } else {
            "put the file back, or delete it to give that backup up"
        };
        Unreadable {
            id: id.unwrap_or_else(|| BackupId::at(written)),
            why: format!(
                "{}; the backup in it is listed by the time of the file: {remedy}",
                chain(&error)
            ),
        }
    });
    Ok((backups.into_values().collect(), unreadable.collect()))
}

/// Reads the manifest of a backup.
pub(crate) fn manifest(repository: &Repository, backup: &Backup) -> Result<Manifest, Error> {
    let shown = || format!("{MANIFEST} of backup {}", backup.id);
    let tree = load_tree(repository, backup.snapshot().tree)?;
    let node = tree
        .get(MANIFEST)
        .ok_or_else(|| Error::damaged(shown(), "it is missing"))?;
    let text = whole(repository, node)?;
    let manifest = parse_manifest(&text, &backup.id).map_err(|why| Error::damaged(shown(), why))?;
    match manifest.cluster.as_str() == backup.cluster {
        true => Ok(manifest),
        false => Err(Error::damaged(
            shown(),
            format!("it is of the cluster {}", manifest.cluster),
        )),
    }
}

/// The backups of a cluster: those of `ids`, or all.
pub(crate) fn of(
    repository: &Repository,
    cluster: &ClusterName,
    ids: Option<&[BackupId]>,
) -> Result<Vec<Backup>, Error> {
    let is_meant =
        |backup: &Backup| backup.cluster == cluster.as_str() && ids.is_none_or(|ids| ids.contains(&backup.id));
    Ok(list(repository)?.into_iter().filter(is_meant).collect())
}

/// The kbo.toml that a backup was made with. Backups of older versions of kbo have none.
pub(crate) fn definition(repository: &Repository, backup: &Backup) -> Result<Option<String>, Error> {
    let tree = load_tree(repository, backup.snapshot().tree)?;
    let Some(node) = tree.get(DEFINITION) else {
        return Ok(None);
    };
    let text = String::from_utf8(whole(repository, node)?);
    let damaged =
        |error: std::string::FromUtf8Error| Error::damaged(format!("{DEFINITION} of backup {}", backup.id), error);
    text.map(Some).map_err(damaged)
}

/// Reads a small file.
fn whole(repository: &Repository, node: &Node) -> Result<Vec<u8>, Error> {
    let mut text = vec![];
    for id in node.content.iter().flatten() {
        text.extend(repository.blob(BlobKind::Data, *id)?);
    }
    Ok(text)
}

/// Reads at least this many bytes from the end of a file.
fn tail(repository: &Repository, node: &Node, length: u64) -> Result<Vec<u8>, Error> {
    let (mut pieces, mut read) = (vec![], 0);
    for id in node.content.iter().flatten().rev() {
        if read >= length {
            break;
        }
        let piece = repository.blob(BlobKind::Data, *id)?;
        read += piece.len() as u64;
        pieces.push(piece);
    }
    pieces.reverse();
    Ok(pieces.concat())
}

/// How an archive is stored.
#[derive(Debug, Clone)]
#[expect(
    clippy::large_enum_variant,
    reason = "there is one for each archive, not for each file"
)]
pub(crate) enum StoredAs {
    /// As separate files, with their list.
    Apart(ArchiveTree),
    /// As a single file.
    Whole(Node),
}

/// Finds an archive in a backup.
pub(crate) fn find(repository: &Repository, backup: &Backup, archive: &ArchiveRecord) -> Result<StoredAs, Error> {
    let top = load_tree(repository, backup.snapshot().tree)?;
    let missing = || {
        Error::damaged(
            format!("archive {} of backup {}", archive.name, backup.id),
            "it is missing",
        )
    };
    let within = |tree: &Tree, name: &str| match tree.get(name).and_then(|node| node.subtree) {
        Some(subtree) => load_tree(repository, subtree).map(Some),
        None => Ok(None),
    };
    if let Some(node) = within(&top, ARCHIVES)?.and_then(|tree| tree.get(&archive.name).cloned()) {
        return Ok(StoredAs::Whole(node));
    }
    let nodes = within(&top, NODES)?.ok_or_else(missing)?;
    let node = within(&nodes, archive.node.as_str())?.ok_or_else(missing)?;
    let lists = within(&top, LISTS)?.ok_or_else(missing)?;
    Ok(StoredAs::Apart(ArchiveTree {
        directory: node.get(&archive.dataset.to_string()).cloned().ok_or_else(missing)?,
        is_several: archive.dirs.len() > 1,
        list: lists.get(&list_name(archive)).cloned().ok_or_else(missing)?,
    }))
}

fn list_name(archive: &ArchiveRecord) -> String {
    format!("{}.{}.jsonl.zst", archive.node, archive.dataset)
}

fn notes_name(archive: &ArchiveRecord) -> String {
    format!("{}.{}.notes", archive.node, archive.dataset)
}

/// The chunks of the notes that a node has left for its next backup.
pub(crate) fn notes(repository: &Repository, backup: &Backup, archive: &ArchiveRecord) -> Result<Vec<Sha256>, Error> {
    let top = load_tree(repository, backup.snapshot().tree)?;
    let lists = top.get(LISTS).and_then(|node| node.subtree);
    let lists = lists
        .map(|tree| load_tree(repository, tree))
        .transpose()?
        .unwrap_or_default();
    Ok(lists
        .get(&notes_name(archive))
        .and_then(|node| node.content.clone())
        .unwrap_or_default())
}

/// The compressed file list of an archive.
pub(crate) fn file_list(repository: &Repository, found: &StoredAs, archive: &ArchiveRecord) -> Result<Vec<u8>, Error> {
    let length = archive.list.map_or(0, |list| list.size);
    let text = match found {
        StoredAs::Apart(parts) => whole(repository, &parts.list)?,
        StoredAs::Whole(node) => tail(repository, node, length)?,
    };
    let from = text.len().saturating_sub(usize::try_from(length).unwrap_or(usize::MAX));
    Ok(text[from..].to_vec())
}

/// Saves everything but the archives' content, which is already saved. The backup exists once the returned snapshot is written.
pub(crate) fn compose(
    saver: &Saver,
    manifest: &Manifest,
    archives: &BTreeMap<String, (Stored, Kept)>,
) -> Result<Snapshot, Error> {
    let at = manifest.committed;
    let mut nodes: BTreeMap<&str, Vec<Node>> = BTreeMap::new();
    let (mut lists, mut others) = (vec![], vec![]);
    for archive in &manifest.archives {
        match archives.get(&archive.name) {
            Some((_, Kept::Apart(saved))) => {
                if saved.root.is_none() == (archive.dirs.len() == 1) {
                    let why = "it does not hold the directories that its record names";
                    return Err(Error::damaged(&archive.name, why));
                }
                let name = archive.dataset.to_string();
                let directory = match &saved.root {
                    Some(root) => root.at(&name, saved.tree),
                    None => Node::folder(&name, at, saved.tree),
                };
                nodes.entry(archive.node.as_str()).or_default().push(directory);
                let Chunks { content, size } = saved.list.clone();
                lists.push(Node::file(&list_name(archive), at, size, content));
                let Chunks { content, size } = saved.notes.clone();
                lists.extend((size > 0).then(|| Node::file(&notes_name(archive), at, size, content)));
            }
            Some((_, Kept::Whole(Chunks { content, size }))) => {
                others.push(Node::file(&archive.name, at, *size, content.clone()));
            }
            None => return Err(Error::damaged(&archive.name, "it was never written")),
        }
    }
    let mut text = Chunks::default();
    for piece in print_manifest(manifest)
        .map_err(|error| Error::damaged(MANIFEST, error))?
        .chunks(PIECE)
    {
        text.add(saver, piece)?;
    }
    let mut top = vec![Node::file(MANIFEST, at, text.size, text.content)];
    if let Some(definition) = saver.repository.definition() {
        let mut text = Chunks::default();
        text.add(saver, definition.as_bytes())?;
        top.push(Node::file(DEFINITION, at, text.size, text.content));
    }
    let mut folders = vec![];
    for (name, datasets) in nodes {
        folders.push(Node::folder(name, at, save_tree(saver, datasets)?));
    }
    for (name, content) in [(NODES, folders), (LISTS, lists), (ARCHIVES, others)] {
        if !content.is_empty() {
            top.push(Node::folder(name, at, save_tree(saver, content)?));
        }
    }
    let tree = save_tree(saver, top)?;
    let added = saver.flush()?;
    Ok(snapshot(manifest, tree, added))
}

pub(crate) fn snapshot(manifest: &Manifest, tree: Sha256, added: u64) -> Snapshot {
    let mut tags = vec![
        TAG.to_owned(),
        format!("id:{}", manifest.id),
        format!("kind:{}", manifest.kind),
    ];
    tags.extend(manifest.cluster_id.iter().map(|id| format!("cluster-id:{id}")));
    // Newer versions of restic write the same fields.
    let summary = json!({
        "backup_start": manifest.created,
        "backup_end": manifest.committed,
        "data_added_packed": added,
        "total_bytes_processed": manifest.raw_bytes(),
    });
    Snapshot {
        time: manifest.created,
        tree,
        paths: vec![path(&manifest.cluster, manifest.kind)],
        hostname: manifest.cluster.to_string(),
        tags,
        original: None,
        others: BTreeMap::from([
            ("username".to_owned(), json!("kbo")),
            (
                "program_version".to_owned(),
                json!(format!("kbo {}", manifest.kbo_version)),
            ),
            ("summary".to_owned(), summary),
        ]),
    }
}

/// The path recorded in a snapshot. `restic forget` applies its rules to each path separately. Without the kind it would keep a
/// day's last configuration backup and delete the data backup of that night. kbo itself uses the tags.
fn path(cluster: &ClusterName, kind: BackupKind) -> String {
    format!("/kbo/{cluster}/{kind}")
}

/// Writes the snapshot, which makes the backup exist.
pub(crate) fn put(repository: &Repository, snapshot: &Snapshot) -> Result<Sha256, Error> {
    repository.save(Kind::Snapshot, snapshot)
}
