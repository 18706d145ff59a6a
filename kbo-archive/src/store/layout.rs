//! The paths in a store, and the search for backups.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use kbo_core::ids::{BackupId, ClusterName};
use kbo_core::manifest::BackupKind;
use kbo_core::ports::store::StoreError;
use kbo_disk::regular;
use kbo_disk::tree::optional;
use serde::{Deserialize, Serialize};

use super::document::{MANIFEST, SUMS, archive_name_problem};
use super::durable::{ensure_dir, format, io, open_or_create};
use super::sealed;

/// The format that this version writes. It also reads the older ones.
/// It is 2 because journals, manifests and leases contain entries that version 0.1.0 does not know. So that version
/// refuses the store instead of misreading it. Format 1 is read unchanged; the first run that writes raises the number.
pub(super) const STORE_FORMAT: u32 = 2;
const OLDEST_FORMAT: u32 = 1;

const STORE_FILE: &str = "kbo-store.json";
/// Upper limit for `kbo-store.json`, in bytes. A few hundred are usual.
pub(super) const LONGEST_RECORD: u64 = 1 << 20;
const CONTROL: &str = ".kbo";
/// Prefix of a backup's folder while it is being deleted. It is hidden, so that no listing takes it for a backup.
const TRASH_PREFIX: &str = ".trash-";

/// The paths of a store.
#[derive(Debug, Clone)]
pub(super) struct Layout {
    root: PathBuf,
    /// Whether to search for backups even if `kbo-store.json` is damaged.
    is_tolerant: bool,
}

/// The content of `kbo-store.json`.
#[derive(Debug, Serialize, Deserialize)]
struct StoreRecord {
    format: u32,
    id: String,
    created: Timestamp,
}

/// A folder named like a backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct BackupFolder {
    pub(super) id: BackupId,
    pub(super) kind: BackupKind,
    pub(super) pinned: bool,
    pub(super) dir: PathBuf,
    /// Whether its deletion has begun.
    pub(super) trash: bool,
    /// Path of its claim, which exists while it is being written.
    claim: PathBuf,
}

impl BackupFolder {
    /// Whether the backup is committed. An unreadable folder is an error, since it must not be mistaken for an unfinished
    /// backup.
    pub(super) fn is_committed(&self) -> Result<bool, StoreError> {
        if self.trash {
            return Ok(false);
        }
        let path = self.dir.join(MANIFEST);
        match fs::symlink_metadata(&path) {
            // Anything counts, even a link or a pipe: that is a damaged backup, which must not disappear.
            Ok(_) => Ok(!self.is_unconfirmed()?),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(io("access", &path)(error)),
        }
    }

    /// The error for a backup that has lost its manifest, if this is one. The checksums are written just before the manifest. So a folder
    /// with checksums and without a claim was once a backup, or is being copied in.
    pub(super) fn lost_manifest(&self) -> Option<StoreError> {
        let is_unfinished = !self.trash && !self.is_committed().unwrap_or(true);
        (is_unfinished && !self.claim.exists() && self.dir.join(SUMS).exists()).then(|| {
            let why = format!("it has {SUMS} but no {MANIFEST}: the backup is unusable without it, unless it is still being copied there");
            format(&self.dir, why)
        })
    }

    /// Whether the writer has not confirmed the backup: it is about to, was abandoned, or died. The claims of kbo 0.1.0
    /// are empty and do not count.
    fn is_unconfirmed(&self) -> Result<bool, StoreError> {
        let claim = optional(fs::symlink_metadata(&self.claim)).map_err(io("access", &self.claim))?;
        Ok(claim.is_some_and(|meta| meta.len() > 0))
    }

    /// The path of an archive in the backup.
    pub(super) fn archive(&self, name: &str) -> Result<PathBuf, StoreError> {
        match archive_name_problem(name) {
            None => Ok(self.dir.join(name)),
            Some(why) => Err(format(
                &self.dir,
                format!("`{name}` is not a valid archive name: {why}"),
            )),
        }
    }
}

impl Layout {
    pub(super) fn new(root: PathBuf) -> Self {
        Self {
            root,
            is_tolerant: false,
        }
    }

    pub(super) fn tolerant(&self) -> Self {
        Self {
            root: self.root.clone(),
            is_tolerant: true,
        }
    }

    pub(super) fn root(&self) -> &Path {
        &self.root
    }

    /// All folders except the root itself. Some do not exist from the start.
    pub(super) fn folders(&self) -> impl Iterator<Item = PathBuf> {
        let branches =
            move |kind: BackupKind| ["rotated", "pinned"].map(|branch| self.root.join(kind.as_str()).join(branch));
        let backups = BackupKind::ALL.into_iter().flat_map(branches);
        [self.root.join(CONTROL)].into_iter().chain(backups)
    }

    pub(super) fn cluster_lock(&self, cluster: &ClusterName) -> PathBuf {
        self.root.join(CONTROL).join(format!("lock-{cluster}"))
    }

    /// The second part of that lock. It is held by a run that may still stop or replace something, or by one beside a run
    /// that only makes archives.
    pub(super) fn changes_lock(&self, cluster: &ClusterName) -> PathBuf {
        self.root.join(CONTROL).join(format!("changes-{cluster}"))
    }

    pub(super) fn journals(&self, cluster: &ClusterName) -> PathBuf {
        self.root.join(CONTROL).join("journal").join(cluster.as_str())
    }

    /// The file with the cluster id that belongs to a cluster name.
    pub(super) fn identity(&self, cluster: &ClusterName) -> PathBuf {
        self.notes("identity").join(format!("{cluster}.json"))
    }

    /// A folder of small control files.
    pub(super) fn notes(&self, what: &str) -> PathBuf {
        self.root.join(CONTROL).join(what)
    }

    /// The file with the results of the last runs of a kind, or of the last restores.
    pub(super) fn last_runs(&self, cluster: &ClusterName, kind: &str) -> PathBuf {
        let folder = self.root.join(CONTROL).join("last").join(cluster.as_str());
        folder.join(format!("{kind}.json"))
    }

    /// The claim of a backup being written: locked by its writer, removed by the commit or when the backup is abandoned.
    pub(super) fn claim(&self, id: &BackupId) -> PathBuf {
        self.root.join(CONTROL).join("writing").join(id.as_str())
    }

    /// The folder of a new backup.
    pub(super) fn new_backup(&self, kind: BackupKind, id: &BackupId) -> PathBuf {
        self.backup_in(kind, "rotated", id)
    }

    /// The folder of all pinned backups of a kind.
    pub(super) fn pinned(&self, kind: BackupKind) -> PathBuf {
        self.root.join(kind.as_str()).join("pinned")
    }

    /// The folder of a backup in `rotated` or `pinned`.
    pub(super) fn backup_in(&self, kind: BackupKind, branch: &str, id: &BackupId) -> PathBuf {
        let stamp = id.as_str();
        let mut dir = self.root.join(kind.as_str()).join(branch);
        dir.extend([&stamp[..4], &stamp[4..6], &stamp[6..8], stamp]);
        dir
    }

    /// Returns whether there is a store. Fails if its format is not supported.
    pub(super) fn check(&self) -> Result<bool, StoreError> {
        match self.record() {
            Err(StoreError::Format { .. }) if self.is_tolerant => Ok(true),
            known => Ok(known?.is_some()),
        }
    }

    /// Returns what is wrong with `kbo-store.json`, checking every byte.
    pub(super) fn record_finding(&self) -> Option<String> {
        let text = match regular::read_to_string(&self.root.join(STORE_FILE), LONGEST_RECORD) {
            Ok(text) => text,
            Err(error) => return Some(format!("{STORE_FILE} cannot be read: {error}")),
        };
        let record = sealed::unseal::<StoreRecord>(text.as_bytes());
        record.err().map(|why| format!("{STORE_FILE} is damaged: {why}"))
    }

    fn record(&self) -> Result<Option<StoreRecord>, StoreError> {
        let path = self.root.join(STORE_FILE);
        let Some(text) = optional(regular::read_to_string(&path, LONGEST_RECORD)).map_err(io("read", &path))? else {
            return Ok(None);
        };
        // Parse the format number on its own first: another format may have nothing else in common.
        #[derive(Deserialize)]
        struct Number {
            format: u32,
        }
        let number: Number =
            serde_json::from_str(&text).map_err(|error| format(&path, format!("this is not a kbo store: {error}")))?;
        if !(OLDEST_FORMAT..=STORE_FORMAT).contains(&number.format) {
            let known = "this version of kbo supports formats up to";
            let why = format!(
                "the store has format {}, {known} {STORE_FORMAT}: use a newer kbo",
                number.format
            );
            return Err(StoreError::Unsupported {
                path: path.display().to_string(),
                why,
            });
        }
        let record = serde_json::from_str(&text).map_err(|error| format(&path, error.to_string()))?;
        Ok(Some(record))
    }

    /// Creates the store if there is none, and upgrades one of an older format.
    pub(super) fn ensure(&self) -> Result<(), StoreError> {
        for folder in ["journal", "writing"] {
            ensure_dir(&self.root.join(CONTROL).join(folder))?;
        }
        let is_current = |known: &Option<StoreRecord>| known.as_ref().is_some_and(|known| known.format == STORE_FORMAT);
        if is_current(&self.record()?) {
            return Ok(());
        }
        let _alone = self.hold()?;
        let known = self.record()?;
        if is_current(&known) {
            return Ok(());
        }
        let earlier = known.as_ref().map(|known| known.format);
        let (id, created) = match known {
            Some(known) => (known.id, known.created),
            None => (random_id()?, kbo_core::ports::clock::now()),
        };
        let record = StoreRecord {
            format: STORE_FORMAT,
            id,
            created,
        };
        let path = self.root.join(STORE_FILE);
        let temp = self.root.join(CONTROL).join("kbo-store.json.tmp");
        sealed::write(&path, &temp, &record)?;
        match earlier {
            Some(earlier) => {
                tracing::info!(store = %self.root.display(), earlier, now = STORE_FORMAT, "upgraded the store's format")
            }
            None => tracing::info!(store = %self.root.display(), id = record.id, "created a new store"),
        }
        Ok(())
    }

    /// The store's id with the inode of its folder, since a copy of a store has the same id. `None` if nothing has been
    /// written yet.
    pub(super) fn id(&self) -> Result<Option<String>, StoreError> {
        let path = self.root.join(STORE_FILE);
        let Some(text) = optional(regular::read_to_string(&path, LONGEST_RECORD)).map_err(io("read", &path))? else {
            return Ok(None);
        };
        let record: StoreRecord = serde_json::from_str(&text).map_err(|error| format(&path, error.to_string()))?;
        let folder = fs::metadata(&self.root).map_err(io("access", &self.root))?;
        Ok(Some(format!("{}.{:x}", record.id, folder.ino())))
    }

    /// Locks the store against other processes that begin, move or remove backups. It is held only briefly, so this
    /// waits.
    pub(super) fn hold(&self) -> Result<File, StoreError> {
        let folder = self.root.join(CONTROL);
        ensure_dir(&folder)?;
        let path = folder.join("lock");
        let file = open_or_create(&path)?;
        file.lock().map_err(io("lock", &path))?;
        Ok(file)
    }

    /// Every folder named like a backup, committed or not, oldest first.
    ///
    /// Does not follow symbolic links below `rotated/` and `pinned/`, so nothing found is outside the store.
    pub(super) fn scan(&self) -> Result<Vec<BackupFolder>, StoreError> {
        self.check()?;
        let mut found = Vec::new();
        for kind in BackupKind::ALL {
            for pinned in [false, true] {
                let branch = if pinned { "pinned" } else { "rotated" };
                let folder = self.root.join(kind.as_str()).join(branch);
                scan_folder(&folder, 0, &mut |id, dir, trash| {
                    found.push(BackupFolder {
                        claim: self.claim(&id),
                        id,
                        kind,
                        pinned,
                        dir,
                        trash,
                    });
                })?;
            }
        }
        found.sort_by(|a, b| a.id.cmp(&b.id).then_with(|| a.dir.cmp(&b.dir)));
        Ok(found)
    }

    /// Finds a committed backup.
    pub(super) fn find(&self, id: &BackupId) -> Result<BackupFolder, StoreError> {
        let mut absent = StoreError::NoSuchBackup(id.clone());
        for found in self.scan()?.into_iter().filter(|found| &found.id == id) {
            if found.is_committed()? {
                return Ok(found);
            }
            absent = found.lost_manifest().unwrap_or(absent);
        }
        Err(absent)
    }
}

/// The new name of a folder about to be deleted. It stays in the same parent, since a rename only works within a
/// filesystem.
pub(super) fn trash_beside(dir: &Path, id: &BackupId) -> PathBuf {
    dir.with_file_name(format!("{TRASH_PREFIX}{id}"))
}

/// Searches year, month and day folders. Also finds backups that somebody moved to a higher level.
fn scan_folder(folder: &Path, depth: usize, visit: &mut dyn FnMut(BackupId, PathBuf, bool)) -> Result<(), StoreError> {
    let Some(entries) = optional(fs::read_dir(folder)).map_err(io("read", folder))? else {
        return Ok(());
    };
    for entry in entries {
        let entry = entry.map_err(io("read", folder))?;
        let name = entry.file_name();
        let (Some(name), true) = (name.to_str(), entry.file_type().is_ok_and(|kind| kind.is_dir())) else {
            continue;
        };
        if let Ok(id) = name.parse() {
            visit(id, entry.path(), false);
        } else if let Some(id) = name.strip_prefix(TRASH_PREFIX).and_then(|name| name.parse().ok()) {
            visit(id, entry.path(), true);
        } else if depth < 3 && name.bytes().all(|c| c.is_ascii_digit()) {
            scan_folder(&entry.path(), depth + 1, visit)?;
        }
    }
    Ok(())
}

fn random_id() -> Result<String, StoreError> {
    let path = Path::new("/dev/urandom");
    let mut bytes = [0; 16];
    File::open(path)
        .and_then(|mut file| file.read_exact(&mut bytes))
        .map_err(io("read", path))?;
    Ok(hex::encode(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_lies_under_the_day_of_its_id() {
        let layout = Layout::new("/store".into());
        let id: BackupId = "20261122T030000Z".parse().unwrap();
        let dir = layout.new_backup(BackupKind::Cluster, &id);
        assert_eq!(dir, Path::new("/store/cluster/rotated/2026/11/22/20261122T030000Z"));
    }

    #[test]
    fn a_store_comes_into_being_once_and_keeps_its_id() {
        let temp = tempfile::tempdir().unwrap();
        let layout = Layout::new(temp.path().join("backup/cold"));
        assert!(!layout.check().unwrap());
        layout.ensure().unwrap();
        let first = fs::read_to_string(layout.root().join(STORE_FILE)).unwrap();
        layout.ensure().unwrap();
        assert_eq!(fs::read_to_string(layout.root().join(STORE_FILE)).unwrap(), first);
        assert!(layout.check().unwrap());
    }

    #[test]
    fn a_copy_of_a_store_is_another_store() {
        let temp = tempfile::tempdir().unwrap();
        let (layout, copy) = (
            Layout::new(temp.path().join("cold")),
            Layout::new(temp.path().join("copy")),
        );
        assert_eq!(layout.id().unwrap(), None);
        layout.ensure().unwrap();
        fs::create_dir(copy.root()).unwrap();
        fs::copy(layout.root().join(STORE_FILE), copy.root().join(STORE_FILE)).unwrap();
        assert_eq!(layout.id().unwrap(), layout.id().unwrap());
        assert_ne!(layout.id().unwrap(), copy.id().unwrap());
    }

    #[test]
    fn a_store_of_format_1_keeps_its_id_and_is_refused_by_version_0_1_0_once_it_is_written_to() {
        let temp = tempfile::tempdir().unwrap();
        let path = temp.path().join(STORE_FILE);
        let text = r#"{"format": 1, "id": "0123456789abcdef0123456789abcdef", "created": "2026-11-22T02:00:00Z"}"#;
        fs::write(&path, text).unwrap();
        let layout = Layout::new(temp.path().into());
        layout.scan().unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), text, "reading changes nothing");
        layout.ensure().unwrap();
        let record = layout.record().unwrap().unwrap();
        // Version 0.1.0 accepts only format 1.
        assert_eq!(
            (record.format, record.id.as_str()),
            (2, "0123456789abcdef0123456789abcdef")
        );
        assert_eq!(record.created, "2026-11-22T02:00:00Z".parse().unwrap());
    }

    #[test]
    fn scanning_a_store_that_does_not_exist_creates_nothing() {
        let temp = tempfile::tempdir().unwrap();
        let layout = Layout::new(temp.path().join("cold"));
        assert_eq!(layout.scan().unwrap(), []);
        assert!(!layout.root().exists());
    }

    #[test]
    fn a_store_of_a_later_format_is_refused_by_its_number() {
        let temp = tempfile::tempdir().unwrap();
        fs::write(temp.path().join(STORE_FILE), r#"{"format": 3, "chunks": true}"#).unwrap();
        let error = Layout::new(temp.path().into()).scan().unwrap_err().to_string();
        assert!(error.contains("format 3") && error.contains(STORE_FILE), "{error}");
    }

    #[test]
    fn symbolic_links_are_not_followed_out_of_the_store() {
        let temp = tempfile::tempdir().unwrap();
        let outside = temp.path().join("outside/20261122T030000Z");
        fs::create_dir_all(&outside).unwrap();
        let layout = Layout::new(temp.path().join("cold"));
        layout.ensure().unwrap();
        let rotated = layout.root().join("data/rotated");
        fs::create_dir_all(&rotated).unwrap();
        std::os::unix::fs::symlink(temp.path().join("outside"), rotated.join("2026")).unwrap();
        std::os::unix::fs::symlink(&outside, rotated.join("20261122T030000Z")).unwrap();
        assert_eq!(layout.scan().unwrap(), []);
    }
}
