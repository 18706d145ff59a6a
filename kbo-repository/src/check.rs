//! Checks the repository: snapshots, directories, the index, and the size of every pack; on request every byte as well.
//! Damage is reported with the backups and files that it affects.

use std::collections::{HashMap, HashSet};

use kbo_core::ids::BackupId;
use kbo_core::manifest::Sha256;

use crate::backend::Kind;
use crate::backups::Backup;
use crate::crypto::hash;
use crate::error::{Error, may_pass};
use crate::format::{Blob, BlobKind, IndexFile, Snapshot};
use crate::pack;
use crate::repository::Repository;
use crate::walk::{Visited, walk};

/// Further findings are only counted.
const MOST_FINDINGS: usize = 100;

/// Packs that are not as the index says.
pub(crate) type Lost = HashMap<Sha256, Loss>;

/// What is wrong with a pack.
#[derive(Debug, Clone)]
pub(crate) struct Loss {
    why: String,
    /// The chunks and directories that it hits, where not all of them.
    only: Option<HashSet<Sha256>>,
    /// It could not be read, and may be whole.
    may_pass: bool,
}

impl Loss {
    /// Nothing in the pack can be relied on.
    pub(crate) fn whole(why: impl Into<String>) -> Self {
        Self {
            why: why.into(),
            only: None,
            may_pass: false,
        }
    }

    fn hits(&self, blob: Sha256) -> bool {
        self.only.as_ref().is_none_or(|only| only.contains(&blob))
    }
}

/// One of `of` parts of the packs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Part {
    /// Its number, starting at 1.
    pub number: u32,
    /// The number of parts.
    pub of: u32,
}

impl Part {
    /// All packs.
    pub const WHOLE: Self = Self { number: 1, of: 1 };

    /// Whether a backup in a store of archives belongs to it: those of a day do so together, and each day is in another part.
    pub fn has_backup(self, id: &BackupId) -> bool {
        let day = id.time().as_second().div_euclid(24 * 3600);
        day.rem_euclid(i64::from(self.of.max(1))) + 1 == i64::from(self.number)
    }

    fn has(self, pack: Sha256) -> bool {
        u32::from(u16::from_be_bytes([pack.0[0], pack.0[1]])) % self.of.max(1) + 1 == self.number
    }
}

/// The packs of the index that are missing or have another length, as far as that costs nothing. A bucket is asked by
/// [`Repository::check`] only: a listing of its packs is a request for each thousand.
pub(crate) fn lost(repository: &Repository) -> Result<Lost, Error> {
    match repository.backend().is_near() {
        true => listed_as_lost(repository),
        false => Ok(Lost::new()),
    }
}

/// The packs of the index that are missing or have another length.
pub(crate) fn listed_as_lost(repository: &Repository) -> Result<Lost, Error> {
    let listed = repository.backend().list(Kind::Pack);
    let listed = listed.map_err(Error::io("list the packs of", repository.backend().root().display()))?;
    let sizes: HashMap<Sha256, u64> = listed
        .iter()
        .filter_map(|entry| Some((entry.name.parse().ok()?, entry.size)))
        .collect();
    let why = |pack: &crate::index::Known| match sizes.get(&pack.id) {
        None => Some(Loss::whole("it is missing")),
        Some(size) if *size != pack.size => Some(Loss::whole(format!("it has {size} bytes of {}", pack.size))),
        Some(_) => None,
    };
    let index = repository.index();
    Ok(index
        .packs()
        .iter()
        .filter_map(|pack| Some((pack.id, why(pack)?)))
        .collect())
}

/// The packs to do without. Once a check has found damage in one of `backups`, that is worth a listing of all packs: the index
/// of a repository that is append-only still names those that are gone.
pub(crate) fn known_lost(repository: &Repository, backups: &[Backup]) -> Result<Lost, Error> {
    match backups.iter().any(Backup::is_suspect) {
        true => listed_as_lost(repository),
        false => lost(repository),
    }
}

/// Why a blob is not available; `None` if it is.
fn absent(repository: &Repository, kind: BlobKind, id: Sha256, lost: &Lost) -> Option<String> {
    let index = repository.index();
    let mut why = "it is not in the index".to_owned();
    for (pack, _) in index.find(kind, id) {
        match lost.get(&pack.id).filter(|loss| loss.hits(id)) {
            None => return None,
            Some(loss) => why = format!("pack {}: {}", repository.shown(Kind::Pack, pack.id), loss.why),
        }
    }
    Some(why)
}

/// Describes what is wrong with a tree or a file, in one line.
fn hit(repository: &Repository, found: &Visited<'_>, lost: &Lost) -> Option<String> {
    match found {
        Visited::Tree(id) => absent(repository, BlobKind::Tree, *id, lost).map(|why| format!("a directory: {why}")),
        Visited::File(path, content) => {
            let why = content
                .iter()
                .find_map(|id| absent(repository, BlobKind::Data, *id, lost));
            why.map(|why| format!("{path}: {why}"))
        }
    }
}

/// Describes what is wrong below a directory, one line each. Intact directories are added to `whole`. Those already in it are
/// skipped, because they are intact in every backup.
pub(crate) fn damage(repository: &Repository, tree: Sha256, lost: &Lost, whole: &mut HashSet<Sha256>) -> Vec<String> {
    let (mut findings, mut read) = (vec![], vec![]);
    let walked = walk(repository, tree, whole, &mut |found| {
        if let Visited::Tree(id) = &found {
            read.push(*id);
        }
        findings.extend(hit(repository, &found, lost));
        Ok(())
    });
    findings.extend(walked.err().map(|error| error.to_string()));
    if !findings.is_empty() {
        // Any of them may lead to the damage, which other backups may share.
        for id in &read {
            whole.remove(id);
        }
    }
    findings
}

/// Describes in one line what is missing from a backup. Backups of one listing share `whole`.
pub(crate) fn missing(
    repository: &Repository,
    tree: Sha256,
    lost: &Lost,
    whole: &mut HashSet<Sha256>,
) -> Option<String> {
    // What was found or written here is still there, unless somebody has pruned. To read every directory of a bucket again would be a
    // request for each.
    if !repository.backend().is_near() && repository.has_only_grown() {
        return None;
    }
    first_damage(repository, tree, lost, whole)
}

/// Like [`missing`], but always reads the trees, even from a bucket.
pub(crate) fn first_damage(
    repository: &Repository,
    tree: Sha256,
    lost: &Lost,
    whole: &mut HashSet<Sha256>,
) -> Option<String> {
    let files = damage(repository, tree, lost, whole);
    let (first, rest) = files.split_first()?;
    Some(match rest.len() {
        0 => first.clone(),
        more => format!("{first}, and {more} more damaged files"),
    })
}

/// What a check has found.
#[derive(Debug, Default)]
pub struct Checked {
    /// Files of the repository that are missing or damaged, a line each.
    pub files: Vec<String>,
    /// All snapshots that can be read, with what each has lost.
    pub snapshots: Vec<CheckedSnapshot>,
    /// Packs that are to leave the index, because the next backup does not notice by itself that they are damaged.
    pub(crate) damaged: Vec<Sha256>,
    /// Whether files of the index are damaged.
    pub(crate) has_damaged_index: bool,
}

/// A snapshot, and what is wrong with it.
#[derive(Debug)]
pub struct CheckedSnapshot {
    /// What people call it.
    pub name: String,
    /// Its cluster and its id if it is a backup of kbo.
    pub backup: Option<(String, BackupId)>,
    /// Files that are not whole, and why, a line each.
    pub findings: Vec<String>,
}

impl Checked {
    /// Everything that was found, a line each. Beyond a hundred lines the rest is counted.
    pub fn lines(&self) -> Vec<String> {
        let of_snapshot = |one: &CheckedSnapshot| {
            let line = |finding: &String| format!("{}: {finding}", one.name);
            one.findings.iter().map(line).collect::<Vec<_>>()
        };
        let mut lines = self.files.clone();
        lines.extend(self.snapshots.iter().flat_map(of_snapshot));
        if lines.len() > MOST_FINDINGS {
            let more = lines.len() - MOST_FINDINGS;
            lines.truncate(MOST_FINDINGS);
            lines.push(format!("and {more} more findings"));
        }
        lines
    }

    /// Whether there is something that a repair can do.
    pub(crate) fn is_repairable(&self) -> bool {
        self.has_damaged_index || !self.damaged.is_empty()
    }
}

impl CheckedSnapshot {
    pub(crate) fn of(name: Sha256, snapshot: &Snapshot, findings: Vec<String>) -> Self {
        let id = snapshot.tags.iter().find_map(|tag| tag.strip_prefix("id:"));
        let host = &snapshot.hostname;
        Self {
            name: match id {
                Some(id) => format!("backup {id} of {host}"),
                None => format!("snapshot {} of {host}", &name.to_string()[..8]),
            },
            backup: id.and_then(|id| Some((host.clone(), id.parse().ok()?))),
            findings,
        }
    }
}

impl Repository {
    /// Checks the repository, and reads the packs of `part` completely. `told` receives the bytes read and the total; the check
    /// ends if it returns false.
    ///
    /// # Errors
    /// Fails if the repository cannot be listed, or if it was interrupted. Damage is part of the result.
    pub fn check(&self, part: Option<Part>, told: &mut dyn FnMut(u64, u64) -> bool) -> Result<Checked, Error> {
        self.check_reading(&|pack| part.is_some_and(|part| part.has(pack)), told)
    }

    /// The same, with any choice of packs.
    pub(crate) fn check_reading(
        &self,
        is_read: &dyn Fn(Sha256) -> bool,
        told: &mut dyn FnMut(u64, u64) -> bool,
    ) -> Result<Checked, Error> {
        self.refresh()?;
        self.remembered.forget();
        let mut checked = Checked::default();
        for name in self.names(Kind::Index)? {
            match self.load::<IndexFile>(Kind::Index, name) {
                Err(error) if error.is_damage() => {
                    checked.has_damaged_index = true;
                    checked.files.push(error.to_string());
                }
                Err(error) if !error.is_missing() => return Err(error),
                _ => {}
            }
        }
        checked.files.extend(self.small_files()?);
        let mut lost = listed_as_lost(self)?;
        if !self.backend().is_near() {
            // A backup does not list a bucket's packs.
            checked.damaged.extend(lost.keys());
        }
        let damaged = self.read_packs(is_read, &lost, told)?;
        let certain = damaged.iter().filter(|(_, loss)| !loss.may_pass);
        checked.damaged.extend(certain.map(|(pack, _)| pack));
        lost.extend(damaged);
        let mut packs: Vec<String> = lost
            .iter()
            .map(|(id, loss)| format!("{}: {}", self.shown(Kind::Pack, *id), loss.why))
            .collect();
        packs.sort();
        checked.files.extend(packs);
        let mut whole = HashSet::new();
        for (name, snapshot) in self.snapshots()? {
            match snapshot {
                Ok(snapshot) => {
                    let findings = damage(self, snapshot.tree, &lost, &mut whole);
                    let snapshot = CheckedSnapshot::of(name, &snapshot, findings);
                    checked.snapshots.push(snapshot);
                }
                Err(error) => checked.files.push(error.to_string()),
            }
        }
        Ok(checked)
    }

    /// What is wrong with the configuration and the keys. Neither has been read since the repository was opened.
    fn small_files(&self) -> Result<Vec<String>, Error> {
        let backend = self.backend();
        let damaged = |kind, name: &str| format!("{} is damaged", backend.path(kind, name).display());
        let mut findings = vec![];
        let config = backend.read(Kind::Config, "").ok();
        let config = config
            .and_then(|sealed| self.key().open(&sealed).transpose())
            .transpose()?;
        if config.is_none() {
            findings.push(damaged(Kind::Config, ""));
        }
        let listed = backend.list(Kind::Key);
        for key in listed.map_err(Error::io("list the keys of", backend.root().display()))? {
            let content = backend.read(Kind::Key, &key.name).ok();
            if content.is_none_or(|content| hash(&content).to_string() != key.name) {
                findings.push(damaged(Kind::Key, &key.name));
            }
        }
        Ok(findings)
    }

    /// Reads packs completely, and verifies their hashes and all chunks in them.
    fn read_packs(
        &self,
        is_read: &dyn Fn(Sha256) -> bool,
        lost: &Lost,
        told: &mut dyn FnMut(u64, u64) -> bool,
    ) -> Result<Lost, Error> {
        let packs: Vec<_> = self.index().packs().to_vec();
        let packs: Vec<_> = packs
            .iter()
            .filter(|pack| is_read(pack.id) && !lost.contains_key(&pack.id))
            .collect();
        let all: u64 = packs.iter().map(|pack| pack.size).sum();
        let mut done = 0;
        let mut damaged = Lost::new();
        for pack in packs {
            if !told(done, all) {
                return Err(Error::Interrupted);
            }
            // What fails once may be the memory or the connection.
            if let Err(loss) = self.read_pack(pack.id).or_else(|_| self.read_pack(pack.id)) {
                damaged.insert(pack.id, loss);
            }
            done += pack.size;
        }
        told(done, all);
        Ok(damaged)
    }

    /// Reads a whole pack: its hash, the list at its end, and each chunk.
    fn read_pack(&self, id: Sha256) -> Result<(), Loss> {
        let file = self.backend().read(Kind::Pack, &id.to_string());
        let file = file.map_err(|error| Loss {
            may_pass: may_pass(&error),
            ..Loss::whole(error.to_string())
        })?;
        let is_whole = |blob: &Blob| {
            let from = blob.offset as usize;
            let sealed = file.get(from..from.saturating_add(blob.length as usize));
            sealed.is_some_and(|sealed| self.unpacked(blob, sealed).is_ok())
        };
        let listed = pack::contents(&file, self.key());
        let why = match &listed {
            _ if hash(&file) != id => "its content does not match its name",
            Err(why) => why.as_str(),
            Ok(blobs) if blobs.iter().all(is_whole) => return Ok(()),
            Ok(_) => "a chunk in it is damaged",
        };
        let index = self.index();
        let hit = index.blobs().filter(|(pack, blob)| *pack == id && !is_whole(blob));
        Err(Loss {
            why: why.to_owned(),
            only: Some(hit.map(|(_, blob)| blob.id).collect()),
            may_pass: false,
        })
    }
}
