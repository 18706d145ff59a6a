//! Stores a node's leases on its disk.
//!
//! A lease is the file `<parent>/.kbo/lease-<run>-<node>.<holder>.json` beside the node's first data directory. Each
//! line contains the complete pending undo and is synced. The holder keeps the file open and locked.
//!
//! Another kbo.toml may call the node differently, or list another log dir first. So a line before the duties names the
//! container and the directory, and agents look for such leases beside all log dirs. Older agents skip that line.
//!
//! A companion without directories has a folder of its own in `/var/tmp`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, OpenOptions};
use std::io::{Read, Seek, SeekFrom, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use kbo_core::agent::{LeaseName, LeaseStore, PendingUndo, State};
use kbo_core::ids::{NodeName, RunId};
use kbo_core::inventory::Dataset;
use kbo_core::ports::node::{NodeError, NodeErrorKind};
use kbo_transport::agent::spec::NodeSpec;
use kbo_transport::carriers::docker::inside::LEASES;
use parking_lot::{Mutex, MutexGuard};

use crate::data::work;
use crate::data::work::Place;

/// The extension of a lease until it is complete.
const DRAFT: &str = "new";
/// No agent takes so long from creating a draft to locking it.
const LONGEST_EMPTY: Duration = Duration::from_secs(600);

/// A file with its lock. Closing it would not be enough: a child that another thread is starting shares the lock until its `exec`.
#[derive(Debug)]
struct Locked(File);

impl Drop for Locked {
    fn drop(&mut self) {
        let _ = self.0.unlock();
    }
}

/// Identifies a lease through the renames of its holder. One that is being taken over is not the new holder's own yet.
type Key = (RunId, String, bool);

fn key(slip: &LeaseName) -> Key {
    (slip.run.clone(), slip.holder.clone(), slip.state == State::Claimed)
}

/// The leases of one node, in its work root.
pub struct DiskLeaseStore {
    /// The work root beside the node's first directory; `None` for a node without directories.
    folder: Option<PathBuf>,
    node: NodeName,
    /// The leases that this agent has created. The open files hold the locks.
    open: BTreeMap<RunId, Locked>,
    /// The work root of each log dir, with the first line of this node's leases there.
    marks: Vec<(PathBuf, String)>,
    /// Folder and node name of the leases that were found by their first line.
    aliases: Mutex<BTreeMap<Key, (PathBuf, String)>>,
    is_of_companion: bool,
}

/// Creates a name for this agent that is unique on the node. In helper containers all agents have the same pid, so the
/// name also includes the time. In a Job it begins with the name of that, by which the keeper knows its agents.
pub fn new_holder() -> String {
    let nanos = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |since| since.as_nanos());
    let job = kbo_transport::kubernetes::JobSpec::of_this_pod().map_or_else(String::new, |job_spec| job_spec.job + "-");
    format!("{job}{:x}-{nanos:x}", std::process::id())
}

impl DiskLeaseStore {
    /// Opens the leases of `node` in `folder`.
    pub fn new(node: NodeName, folder: Option<PathBuf>) -> Self {
        Self {
            folder,
            node,
            open: BTreeMap::new(),
            marks: Vec::new(),
            aliases: Mutex::default(),
            is_of_companion: false,
        }
    }

    /// Also finds the leases that other configurations have on this node.
    pub(crate) fn recognising(mut self, spec: &NodeSpec) -> Self {
        self.is_of_companion = spec.companion.is_some();
        let log_dirs = spec.dirs.iter().filter(|dir| dir.dataset == Dataset::Data);
        // Nodes may share a work root, and on a network share also the name of their container.
        let mark = |place: Place| {
            (
                place.root(),
                format!("{}\n", serde_json::json!([spec.container, place.slug])),
            )
        };
        self.marks = log_dirs.flat_map(Place::of).map(mark).collect();
        if spec.dirs.is_empty() {
            // Every lease in that folder is about this container.
            self.marks
                .extend(self.folder.clone().map(|folder| (folder, String::new())));
        }
        self
    }

    fn marks_in(&self, folder: &Path) -> impl Iterator<Item = &str> {
        let here = self.marks.iter().filter(move |(root, _)| root == folder);
        here.map(|(_, mark)| mark.as_str())
    }

    /// The work roots in which only other configurations put leases.
    fn other_folders(&self) -> BTreeSet<&PathBuf> {
        let roots = self.marks.iter().map(|(root, _)| root);
        roots.filter(|root| self.folder.as_ref() != Some(root)).collect()
    }

    fn aliases(&self) -> MutexGuard<'_, BTreeMap<Key, (PathBuf, String)>> {
        self.aliases.lock()
    }

    fn path(&self, slip: &LeaseName, state: &str) -> PathBuf {
        let own = || (self.folder.clone().unwrap_or_default(), self.node.to_string());
        let (folder, node) = self.aliases().get(&key(slip)).cloned().unwrap_or_else(own);
        folder.join(format!("lease-{}-{node}.{}.{state}", slip.run, slip.holder))
    }

    fn place(&self, slip: &LeaseName) -> PathBuf {
        self.path(slip, word(slip.state))
    }

    fn list_in(&self, folder: &Path) -> Result<Vec<LeaseName>, NodeError> {
        let entries = match fs::read_dir(folder) {
            Ok(entries) => entries,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => return Err(failed("read", folder, &error)),
        };
        check_public(folder)?;
        let mut found = Vec::new();
        for entry in entries {
            let entry = entry.map_err(|error| failed("read", folder, &error))?;
            let Some((slip, node)) = entry.file_name().to_str().and_then(parse) else {
                continue;
            };
            if node == self.node.as_str() && self.folder.as_deref() == Some(folder) {
                found.push(slip);
            } else if text(&entry.path()).is_ok_and(|text| self.marks_in(folder).any(|mark| text.starts_with(mark))) {
                self.aliases().insert(key(&slip), (folder.to_owned(), node));
                found.push(slip);
            }
        }
        Ok(found)
    }
}

/// Any user may have created a folder in [`LEASES`].
fn check_public(folder: &Path) -> Result<(), NodeError> {
    if folder.parent() == Some(Path::new(LEASES)) {
        work::check_folder(folder)?;
    }
    Ok(())
}

/// Parses the name of a file into a lease and the name of its node.
fn parse(name: &str) -> Option<(LeaseName, String)> {
    let rest = name.strip_prefix("lease-")?;
    let run: RunId = rest.get(..16)?.parse().ok()?;
    let (rest, state) = rest[16..].strip_prefix('-')?.rsplit_once('.')?;
    let (node, holder) = rest.rsplit_once('.')?;
    let state = [State::Held, State::Undoing, State::Claimed, State::Undone]
        .into_iter()
        .find(|known| word(*known) == state)?;
    let holder = holder.to_owned();
    Some((LeaseName { run, holder, state }, node.to_owned()))
}

fn word(state: State) -> &'static str {
    match state {
        State::Held => "json",
        State::Undoing => "undoing",
        State::Claimed => "claimed",
        State::Undone => "undone",
    }
}

impl LeaseStore for DiskLeaseStore {
    fn list(&self) -> Result<Vec<LeaseName>, NodeError> {
        let Some(folder) = &self.folder else {
            return Ok(Vec::new());
        };
        let mut found = self.list_in(folder)?;
        for other in self.other_folders() {
            // A broken second disk must not keep the node from being started or restored.
            found.extend(self.list_in(other).unwrap_or_default());
        }
        Ok(found)
    }

    fn folder_of(&self, slip: &LeaseName) -> Option<String> {
        self.place(slip).parent().map(|folder| folder.display().to_string())
    }

    fn put(&mut self, slip: &LeaseName, pending: &PendingUndo) -> Result<bool, NodeError> {
        // Missing parent directories are left to staging. Created here, only our user could access them.
        let Some(folder) = self.folder.as_ref().filter(|folder| work::has_room_for(folder)) else {
            return Ok(false);
        };
        let path = self.place(slip);
        let temporary = self.path(slip, DRAFT);
        let mut tries = 0;
        let mut file = loop {
            // Another process may find the directory empty, and remove it at the same moment.
            let is_race = |error: &std::io::Error| {
                tries < 8
                    && matches!(
                        error.kind(),
                        std::io::ErrorKind::NotFound | std::io::ErrorKind::AlreadyExists
                    )
            };
            match fs::DirBuilder::new().recursive(true).mode(0o700).create(folder) {
                Ok(()) => {
                    check_public(folder)?;
                    let mut options = OpenOptions::new();
                    match options
                        .create(true)
                        .truncate(true)
                        .read(true)
                        .write(true)
                        .open(&temporary)
                    {
                        Ok(file) => break file,
                        Err(error) if is_race(&error) => {}
                        Err(error) => return Err(failed("create", &temporary, &error)),
                    }
                }
                Err(error) if is_race(&error) => {}
                Err(error) => return Err(failed("create", folder, &error)),
            }
            tries += 1;
        };
        let mark = self.marks_in(folder).next().unwrap_or_default();
        let written = (file.try_lock().map_err(std::io::Error::from))
            .and_then(|()| file.write_all(mark.as_bytes()))
            .and_then(|()| append(&mut file, pending))
            .and_then(|()| fs::rename(&temporary, &path))
            .and_then(|()| File::open(folder)?.sync_all());
        match written {
            Ok(()) => {
                self.open.insert(slip.run.clone(), Locked(file));
                Ok(true)
            }
            Err(error) => {
                let _ = fs::remove_file(&temporary);
                Err(failed("write", &path, &error))
            }
        }
    }

    fn append(&mut self, slip: &LeaseName, pending: &PendingUndo) -> Result<(), NodeError> {
        let path = self.place(slip);
        let Some(Locked(file)) = self.open.get_mut(&slip.run) else {
            let error = std::io::Error::other("this agent did not create it");
            return Err(failed("write", &path, &error));
        };
        append(file, pending).map_err(|error| failed("write", &path, &error))
    }

    fn rename(&mut self, from: &LeaseName, to: &LeaseName) -> Result<bool, NodeError> {
        let path = self.place(from);
        // A lease stays in its folder: another one may be on another filesystem.
        let alias = self.aliases().get(&key(from)).cloned();
        match alias {
            Some(alias) => self.aliases().insert(key(to), alias),
            None => self.aliases().remove(&key(to)),
        };
        match fs::rename(&path, self.place(to)) {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(failed("rename", &path, &error)),
        }
    }

    fn read(&self, slip: &LeaseName) -> Result<Option<PendingUndo>, NodeError> {
        let path = self.place(slip);
        let mut lease = last_line(&path).map_err(|error| failed("read", &path, &error))?;
        // In the file, the Streams state is called `config`, which no companion has. The agents of all versions read that.
        for dataset in lease.iter_mut().flat_map(|lease| &mut lease.swapped) {
            if self.is_of_companion && *dataset == Dataset::Config {
                *dataset = Dataset::StreamsState;
            }
        }
        Ok(lease)
    }

    fn is_there(&self, slip: &LeaseName) -> bool {
        fs::symlink_metadata(self.place(slip)).is_ok()
    }

    fn is_locked(&self, slip: &LeaseName) -> bool {
        is_locked(&self.place(slip))
    }

    fn remove(&mut self, slip: &LeaseName) -> Result<(), NodeError> {
        let path = self.place(slip);
        match fs::remove_file(&path).and_then(|()| sync_removal(&path)) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(failed("remove", &path, &error)),
            _ => Ok(()),
        }
    }

    fn leave(&mut self, slip: &LeaseName) {
        self.open.remove(&slip.run);
    }

    fn tidy(&mut self) {
        let aliases = self.aliases();
        for folder in self.folder.iter().chain(aliases.values().map(|(folder, _)| folder)) {
            let was_there = folder.exists();
            remove_dead_drafts(folder);
            // The directory stays if it still contains work of another run or directory.
            work::tidy(folder);
            if was_there && !folder.exists() {
                // An empty folder that comes back harms nobody.
                let _ = sync_removal(folder);
            }
        }
    }
}

/// Removes leases whose agents have died before they could put them in place. An agent locks the file before its first write, so only an
/// empty one has to be judged by its age.
fn remove_dead_drafts(folder: &Path) {
    if check_public(folder).is_err() {
        return;
    }
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        let path = entry.path();
        let is_draft =
            entry.file_name().as_encoded_bytes().starts_with(b"lease-") && path.extension() == Some(DRAFT.as_ref());
        let is_old = |meta: &fs::Metadata| {
            meta.modified()
                .is_ok_and(|time| time.elapsed().is_ok_and(|age| age > LONGEST_EMPTY))
        };
        if is_draft && entry.metadata().is_ok_and(|meta| meta.len() > 0 || is_old(&meta)) && !is_locked(&path) {
            let _ = fs::remove_file(&path);
        }
    }
}

/// Keeps what was removed from coming back after a power cut. The folders above it may have been removed as well.
fn sync_removal(path: &Path) -> std::io::Result<()> {
    for folder in path.ancestors().skip(1) {
        match File::open(folder) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            opened => return opened?.sync_all(),
        }
    }
    Ok(())
}

fn append(file: &mut File, pending: &PendingUndo) -> std::io::Result<()> {
    let mut stored = pending.clone();
    for dataset in stored
        .swapped
        .iter_mut()
        .filter(|dataset| **dataset == Dataset::StreamsState)
    {
        *dataset = Dataset::Config;
    }
    let mut line = serde_json::to_vec(&stored)?;
    line.push(b'\n');
    file.seek(SeekFrom::End(0))?;
    file.write_all(&line)?;
    file.sync_data()
}

fn text(path: &Path) -> std::io::Result<String> {
    std::io::read_to_string(kbo_disk::regular::open(path)?.take(1 << 20))
}

/// Reads the last complete line.
pub(crate) fn last_line(path: &Path) -> std::io::Result<Option<PendingUndo>> {
    let text = text(path)?;
    let whole = text.rfind('\n').map_or("", |end| &text[..end]);
    Ok(whole.lines().rev().find_map(|line| serde_json::from_str(line).ok()))
}

/// Whether a running agent holds the lock on the file.
fn is_locked(path: &Path) -> bool {
    match kbo_disk::regular::open(path) {
        Ok(file) => matches!(file.try_lock_shared(), Err(fs::TryLockError::WouldBlock)),
        Err(_) => false,
    }
}

fn failed(doing: &str, path: &Path, error: &std::io::Error) -> NodeError {
    let kind = match error.kind() {
        std::io::ErrorKind::StorageFull | std::io::ErrorKind::QuotaExceeded => NodeErrorKind::NoSpace,
        _ => NodeErrorKind::Io,
    };
    NodeError::new(kind, format!("cannot {doing} {}: {error}", path.display()))
}
