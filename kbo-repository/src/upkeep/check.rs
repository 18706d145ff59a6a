//! Checks the repository: snapshots, directories, the index, and the size of every pack; on request every byte as well.
//! Damage is reported with the backups and files that it affects.

use std::collections::{HashMap, HashSet};

use kbo_archive::format::chunked::{Chunk, check_each, is_common};
use kbo_core::ids::BackupId;
use kbo_core::manifest::Sha256;
use kbo_core::run::report::chain;
use kbo_core::text::counted;
use kbo_disk::hash::{Hasher, with_spare_lane};

use super::losses;
use super::losses::{Loss, Lost};
use super::totals::Totals;
use crate::backend::Kind;
use crate::catalog::backups;
use crate::catalog::backups::Backup;
use crate::error::{Error, may_pass};
use crate::format::crypto::hash;
use crate::format::walk::{Visited, walk};
use crate::format::{Blob, BlobKind, IndexFile, Snapshot, pack};
use crate::repository::Repository;

/// Further findings are only counted.
const MOST_FINDINGS: usize = 100;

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

/// Why a blob is not available, and whether that is certain; `None` if it is available.
fn absent(repository: &Repository, kind: BlobKind, id: Sha256, lost: &Lost) -> Option<(String, bool)> {
    let index = repository.index();
    let (mut why, mut is_certain) = ("it is not in the index".to_owned(), true);
    for (pack, _) in index.find(kind, id) {
        let loss = lost.get(&pack.id).filter(|loss| loss.hits(id))?;
        why = format!("pack {}: {}", repository.shown(Kind::Pack, pack.id), loss.why);
        is_certain &= !loss.may_pass;
    }
    Some((why, is_certain))
}

/// What is wrong below a directory.
#[derive(Default)]
pub(crate) struct Damage {
    /// A line for each file or directory.
    pub(crate) lines: Vec<String>,
    /// The path in the snapshot that a line is about, by line.
    paths: HashMap<String, String>,
    /// Whether some of it is lost, and not only out of reach.
    pub(crate) is_certain: bool,
}

impl Damage {
    fn add(&mut self, path: Option<&str>, absence: Option<(String, bool)>) {
        if let Some((why, is_certain)) = absence {
            let line = format!("{}: {why}", path.unwrap_or("a directory"));
            self.paths.extend(path.map(|path| (line.clone(), path.to_owned())));
            self.lines.push(line);
            self.is_certain |= is_certain;
        }
    }

    /// All of it in one line; `None` if nothing is wrong.
    pub(crate) fn summary(&self) -> Option<String> {
        let (first, rest) = self.lines.split_first()?;
        Some(match rest.len() {
            0 => first.clone(),
            more => format!("{first}, and {}", counted(more, "more damaged file")),
        })
    }
}

/// Finds what is wrong below a directory. Intact directories are added to `whole`. Those already in it are skipped, because they are
/// intact in every backup.
pub(crate) fn damage(repository: &Repository, tree: Sha256, lost: &Lost, whole: &mut HashSet<Sha256>) -> Damage {
    let (mut damage, mut read, mut last) = (Damage::default(), vec![], String::new());
    let walked = walk(repository, tree, whole, &mut |found| match found {
        Visited::Tree(path, id) => {
            path.clone_into(&mut last);
            read.push(id);
            damage.add(None, absent(repository, BlobKind::Tree, id, lost));
        }
        Visited::File(path, content) => {
            let mut chunks = content.iter();
            damage.add(
                Some(path),
                chunks.find_map(|id| absent(repository, BlobKind::Data, *id, lost)),
            );
        }
    });
    if let Err(error) = walked {
        damage.paths.extend(error.is_damage().then(|| (chain(&error), last)));
        damage.lines.push(chain(&error));
        damage.is_certain |= !error.may_pass();
    }
    if !damage.lines.is_empty() {
        // Any of them may lead to the damage, which other backups may share.
        for id in &read {
            whole.remove(id);
        }
    }
    damage
}

/// Whether it is worth reading the directories of a backup that was whole. In a bucket that is a request for each, and what was found
/// or written there is still there, unless packs are lost or somebody has pruned.
pub(crate) fn may_lack(repository: &Repository, lost: &Lost) -> bool {
    repository.backend().is_near() || !repository.has_only_grown() || !lost.is_empty()
}

/// Describes in one line what is missing from a backup that was just written.
pub(crate) fn missing(repository: &Repository, tree: Sha256, lost: &Lost) -> Option<String> {
    may_lack(repository, lost).then(|| damage(repository, tree, lost, &mut HashSet::new()).summary())?
}

/// What a check has found.
#[derive(Debug, Default)]
pub struct Checked {
    /// Files of the repository that are missing or damaged, a line each.
    pub files: Vec<String>,
    /// All snapshots that can be read, with what each has lost.
    pub snapshots: Vec<CheckedSnapshot>,
    /// The path in a snapshot that a finding is about, by finding.
    pub(crate) paths: HashMap<String, String>,
    /// Packs that are to leave the index, because the next backup does not notice by itself that they are damaged.
    pub(crate) damaged: Vec<Sha256>,
    /// Whether files of the index are damaged.
    pub(crate) has_damaged_index: bool,
    /// The packs that were read, and are not whole.
    pub(crate) read: Lost,
    /// The packs that were recorded as damaged before. Every check reads them again.
    pub(crate) reread: HashSet<Sha256>,
    /// How backups differ from their manifests, by their top directory.
    pub(crate) altered: HashMap<Sha256, String>,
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
            lines.push(format!("and {}", counted(more, "more finding")));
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
        for (name, _) in self.entries(Kind::Index)? {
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
        let recorded = losses::recorded(self, &backups::survey(self)?.0);
        checked.reread = recorded.into_keys().collect();
        let mut lost = losses::listed(self)?;
        let certain =
            |lost: &Lost| Vec::from_iter(lost.iter().filter(|(_, loss)| !loss.may_pass).map(|(pack, _)| *pack));
        if !self.backend().is_near() {
            // As long as the index of a bucket names a lost pack, each listing reads all directories.
            checked.damaged.extend(certain(&lost));
        }
        checked.read = self.read_packs(&|pack| is_read(pack) || checked.reread.contains(&pack), &lost, told)?;
        checked.damaged.extend(certain(&checked.read));
        lost.extend(checked.read.clone());
        let mut packs: Vec<String> = lost
            .iter()
            .filter(|(id, _)| !checked.reread.contains(*id) || !self.is_replaced(**id, &lost))
            .map(|(id, loss)| format!("{}: {}", self.shown(Kind::Pack, *id), loss.why))
            .collect();
        packs.sort();
        checked.files.extend(packs);
        self.check_snapshots(&lost, &mut checked)?;
        if !checked.lines().is_empty() {
            self.cache.distrust();
            self.cache.retain([]);
        }
        Ok(checked)
    }

    /// Whether other packs have all that a pack has lost.
    fn is_replaced(&self, pack: Sha256, lost: &Lost) -> bool {
        let blobs: Vec<Blob> = Vec::from_iter(
            self.index()
                .blobs()
                .filter(|(of, _)| *of == pack)
                .map(|(_, blob)| *blob),
        );
        blobs
            .iter()
            .all(|blob| absent(self, blob.kind, blob.id, lost).is_none())
    }

    /// Adds what each snapshot lacks, and how backups differ from their manifests.
    fn check_snapshots(&self, lost: &Lost, checked: &mut Checked) -> Result<(), Error> {
        let (mut whole, mut totals) = (HashSet::new(), Totals::default());
        for (name, snapshot) in self.snapshots()? {
            let snapshot = match snapshot {
                Ok(snapshot) => snapshot,
                Err(error) => {
                    checked.files.push(chain(&error));
                    continue;
                }
            };
            let found = damage(self, snapshot.tree, lost, &mut whole);
            checked.paths.extend(found.paths);
            let mut findings = found.lines;
            if let Some(backup) = Backup::of(name, &snapshot).filter(|_| findings.is_empty()) {
                match backups::manifest(self, &backup).map(|manifest| totals.difference(self, &backup, &manifest)) {
                    Ok(None) => {}
                    Ok(Some(why)) => {
                        findings.push(why.clone());
                        checked.altered.insert(snapshot.tree, why);
                    }
                    Err(error) => findings.push(chain(&error)),
                }
            }
            checked.snapshots.push(CheckedSnapshot::of(name, &snapshot, findings));
        }
        Ok(())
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
        for key in self.list(Kind::Key)? {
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
        let is_whole = |blob: &Blob| sealed(&file, blob).is_some_and(|sealed| self.unpacked(blob, sealed).is_ok());
        let listed = pack::contents(&file, self.key());
        let (found, are_whole) = self.hash_in_lanes(&file, listed.as_deref().unwrap_or_default());
        let why = match &listed {
            _ if found != id => "its content does not match its name",
            Err(why) => &why.0,
            Ok(blobs) if are_whole || blobs.iter().all(is_whole) => return Ok(()),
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

    /// The hash of a pack, and whether all its blobs are compressed as usual and match their names.
    fn hash_in_lanes(&self, file: &[u8], blobs: &[Blob]) -> (Sha256, bool) {
        let open = |blob: &Blob| {
            let chunk = Chunk {
                id: blob.id,
                length: blob.uncompressed_length?,
            };
            let frame = self.key().open(sealed(file, blob)?).ok()??;
            is_common(&frame).then_some((chunk, frame))
        };
        let opened = Vec::from_iter(blobs.iter().map_while(open));
        let frames = Vec::from_iter(opened.iter().map(|(chunk, frame)| (*chunk, &frame[..])));
        let (mut hasher, mut rest) = (Hasher::default(), file);
        let checked = check_each(&frames, |pieces| {
            rest = &rest[with_spare_lane(pieces, &mut hasher, rest)..]
        });
        hasher.update(rest);
        (Sha256(hasher.finish()), checked.iter().flatten().count() == blobs.len())
    }
}

/// The bytes of a blob in its pack.
fn sealed<'a>(file: &'a [u8], blob: &Blob) -> Option<&'a [u8]> {
    file.get(blob.offset as usize..)?.get(..blob.length as usize)
}
