//! Unpacks an archive beside the live directories and verifies every byte, ready for the swap.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use kbo_core::ids::RunId;
use kbo_core::manifest::{DirRecord, pair};
use kbo_core::ports::node::{StageReport, StageRequest};
use rustix::fs::{AtFlags, Gid, Mode, OFlags, Timespec, Timestamps, Uid};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

use crate::contents::Set;
use crate::copy;
use crate::error::{At, Error};
use crate::kept;
use crate::partitions;
use crate::reader::{self, Handler};
use crate::records::{self, damaged_entry};
use crate::swap;
use crate::tarfmt::{Item, ItemKind};
use crate::work::{self, DirSpec, Place};

/// The marker of a completely staged directory. Written last.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Staged {
    pub(crate) run: RunId,
    pub(crate) label: String,
    /// Inode of the staged directory, which identifies it across renames.
    pub(crate) ino: u64,
    /// For data that an earlier run replaced and kept: their name beside the live directory. `None` if the directory is
    /// in the work folder.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) kept_as: Option<String>,
}

impl Staged {
    /// Where a directory is unpacked.
    pub(crate) fn dir(place: &Place, run: &RunId) -> PathBuf {
        place.folder(run).join("stage")
    }

    /// Where the staged directory is before the swap, and the replaced one after it.
    pub(crate) fn stands(&self, place: &Place) -> PathBuf {
        match &self.kept_as {
            Some(name) => place.beside.join(name),
            None => Self::dir(place, &self.run),
        }
    }

    fn marker(place: &Place, run: &RunId) -> PathBuf {
        place.folder(run).join("stage.json")
    }

    /// Reads the marker; `None` if staging was not completed.
    pub(crate) fn read(place: &Place, run: &RunId) -> Result<Option<Self>, Error> {
        let path = Self::marker(place, run);
        let bytes = match crate::regular::open(&path).and_then(|mut file| {
            let mut bytes = Vec::new();
            std::io::Read::read_to_end(&mut file, &mut bytes).map(|_| bytes)
        }) {
            Ok(bytes) => bytes,
            Err(error) if work::is_gone(&error) => return Ok(None),
            Err(error) => return Err(error).at("read", &path),
        };
        let damaged = |why: String| Error::Damaged(format!("{} is damaged: {why}", path.display()));
        let staged: Self = serde_json::from_slice(&bytes).map_err(|error| damaged(error.to_string()))?;
        // The directory of this name will be renamed into the live place, so accept only names that kbo itself creates.
        let stray = staged
            .kept_as
            .as_ref()
            .filter(|name| kept::parse(place, name).is_none());
        if let Some(name) = stray {
            return Err(damaged(format!("{name:?} is not a name that kbo uses")));
        }
        Ok(Some(staged))
    }

    fn write(&self, place: &Place) -> Result<(), Error> {
        let path = Self::marker(place, &self.run);
        let temporary = path.with_extension("tmp");
        let write = || -> io::Result<()> {
            let mut file = File::create(&temporary)?;
            serde_json::to_writer(&mut file, self)?;
            file.sync_all()?;
            fs::rename(&temporary, &path)
        };
        write().at("write", &path)
    }

    /// Whether `meta` belongs to the staged directory, rather than the live one. Both are on the same filesystem, so the
    /// inode is enough. On some filesystems the device number changes with a reboot.
    pub(crate) fn is(&self, meta: &fs::Metadata) -> bool {
        meta.ino() == self.ino
    }
}

/// Unpacks an archive into the run's work folders beside `dirs`, the directories of the node's dataset, and verifies it
/// by its hash. The archive may arrive whole or in chunks ([`crate::chunked`]). It does not touch the live directories. An earlier
/// staging of the same run is replaced.
///
/// If the backup lacks a configuration directory, a copy of the live one is staged. So a restore always replaces, keeps
/// and reverts a whole dataset.
///
/// `progress` receives the number of bytes decompressed so far. `cancel` is polled regularly.
///
/// # Errors
/// [`Error::Damaged`] if the archive is damaged or has entries that leave their directory. [`Error::State`] if the
/// targets do not match or the run has already swapped. Otherwise I/O errors. After an error, nothing is staged.
pub fn unpack(
    request: &StageRequest,
    dirs: &[DirSpec],
    source: &mut dyn Read,
    progress: &dyn Fn(u64),
    cancel: &dyn Fn() -> bool,
) -> Result<StageReport, Error> {
    records::check_dirs(&request.dirs)?;
    if !request.partitions.is_empty() {
        return partitions::unpack(request, dirs, source, progress, cancel);
    }
    let names: Vec<Option<String>> = dirs.iter().map(|dir| dir.name.clone()).collect();
    let held = pair(&request.dirs, &names).map_err(|misfit| Error::State {
        what: misfit.to_string(),
        hint: Some(misfit.hint()),
    })?;
    work::check_apart(dirs)?;
    let places = dirs.iter().map(Place::of).collect::<Result<Vec<_>, _>>()?;
    for place in &places {
        refuse_swapped(place, &request.run)?;
        swap::refuse_irreplaceable(place)?;
    }
    let staged = stage_unheld(request, dirs, &places, &held).and_then(|()| {
        // In archive order.
        let mut targets: Vec<(usize, &Place)> = (held.iter().zip(&places))
            .filter_map(|(at, place)| Some(((*at)?, place)))
            .collect();
        targets.sort_by_key(|(at, _)| *at);
        let targets: Vec<&Place> = targets.into_iter().map(|(_, place)| place).collect();
        stage_all(request, &targets, source, progress, cancel)
    });
    if staged.is_err() {
        for place in &places {
            if let Err(error) = unstage(place, &request.run) {
                tracing::warn!(%error, "cannot remove the remains of a failed staging");
            }
        }
    }
    staged
}

/// Creates empty directories beside the live ones, for another program to fill; then call [`seal`]. Owner and mode are
/// those of the live directory if it is not empty, otherwise the owner is `owner` (user, group).
///
/// # Errors
/// As for [`unpack`].
pub fn fresh(run: &RunId, dirs: &[DirSpec], owner: (u32, u32)) -> Result<Vec<PathBuf>, Error> {
    work::check_apart(dirs)?;
    let places = dirs.iter().map(Place::of).collect::<Result<Vec<_>, _>>()?;
    let mut made = Vec::new();
    for place in &places {
        refuse_swapped(place, run)?;
        swap::refuse_irreplaceable(place)?;
        unstage(place, run)?;
        create_parents(place)?;
        swap::probe(&place.create(run)?)?;
        let path = Staged::dir(place, run);
        work::create_all(&path)?;
        let (uid, gid, mode) = match fs::symlink_metadata(&place.live) {
            Ok(live) if place.is_filled()? => (live.uid(), live.gid(), live.mode() & 0o7777),
            _ => (owner.0, owner.1, 0o755),
        };
        std::os::unix::fs::chown(&path, Some(uid), Some(gid)).at("set the owner of", &path)?;
        fs::set_permissions(&path, fs::Permissions::from_mode(mode)).at("set the mode of", &path)?;
        made.push(path);
    }
    Ok(made)
}

/// Marks the directories created by [`fresh`] as staged, ready for the swap.
///
/// # Errors
/// Fails if a directory cannot be read or its marker cannot be written.
pub fn seal(run: &RunId, dirs: &[DirSpec]) -> Result<(), Error> {
    for spec in dirs {
        let place = Place::of(spec)?;
        let path = Staged::dir(&place, run);
        let root = File::open(&path).at("open", &path)?;
        rustix::fs::syncfs(&root).at("sync", &path)?;
        declare(&place, run, &spec.label)?;
    }
    Ok(())
}

fn declare(place: &Place, run: &RunId, label: &str) -> Result<(), Error> {
    let path = Staged::dir(place, run);
    let meta = fs::symlink_metadata(&path).at("access", &path)?;
    Staged {
        run: run.clone(),
        label: label.to_owned(),
        ino: meta.ino(),
        kept_as: None,
    }
    .write(place)?;
    place.sync(run)
}

/// Marks a directory as staged that an earlier run kept beside the live one.
pub(crate) fn declare_kept(place: &Place, run: &RunId, label: &str, kept: &Path) -> Result<(), Error> {
    let meta = fs::symlink_metadata(kept).at("access", kept)?;
    Staged {
        run: run.clone(),
        label: label.to_owned(),
        ino: meta.ino(),
        kept_as: kept.file_name().and_then(|name| name.to_str()).map(str::to_owned),
    }
    .write(place)?;
    place.sync(run)
}

/// After a swap, the work folder contains the replaced data: staging again would delete them.
fn refuse_swapped(place: &Place, run: &RunId) -> Result<(), Error> {
    match swap::live_set(run, place)? {
        Some(Set::Former) => Ok(()),
        _ => Err(Error::state(format!(
            "run {run} has already replaced {}",
            place.live.display()
        ))),
    }
}

/// Stages copies of the live directories that the backup lacks.
fn stage_unheld(
    request: &StageRequest,
    dirs: &[DirSpec],
    places: &[Place],
    held: &[Option<usize>],
) -> Result<(), Error> {
    for ((spec, place), _) in dirs.iter().zip(places).zip(held).filter(|(_, at)| at.is_none()) {
        unstage(place, &request.run)?;
        create_parents(place)?;
        let folder = place.create(&request.run)?;
        swap::probe(&folder)?;
        copy::tree(&place.live, &Staged::dir(place, &request.run))?;
        declare(place, &request.run, &spec.label)?;
    }
    Ok(())
}

fn stage_all(
    request: &StageRequest,
    places: &[&Place],
    source: &mut dyn Read,
    progress: &dyn Fn(u64),
    cancel: &dyn Fn() -> bool,
) -> Result<StageReport, Error> {
    let mut roots = Vec::new();
    for place in places {
        unstage(place, &request.run)?;
        create_parents(place)?;
        swap::probe(&place.create(&request.run)?)?;
        let path = Staged::dir(place, &request.run);
        work::create_all(&path)?;
        let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let fd = rustix::fs::open(&path, flags, Mode::empty()).at("open", &path)?;
        roots.push(Root { path, fd });
    }
    let mut unpacker = Unpacker {
        dirs: &request.dirs,
        roots,
        folders: BTreeMap::new(),
        links: Vec::new(),
        current: None,
        report: StageReport { files: 0, bytes: 0 },
    };
    reader::unpack_received(request.sha256, &mut unpacker, source, progress, cancel)?;

    // Everything is unpacked and verified. Links come last, so that nothing can be written through one. Directory times
    // are set after everything that changes them.
    unpacker.finish()?;
    for root in &unpacker.roots {
        // One flush for the whole filesystem instead of one per file.
        rustix::fs::syncfs(&root.fd).at("sync", &root.path)?;
    }
    for (place, dir) in places.iter().zip(&request.dirs) {
        declare(place, &request.run, &dir.path)?;
    }
    Ok(unpacker.report)
}

/// Removes the result of an earlier staging, the marker first.
fn unstage(place: &Place, run: &RunId) -> Result<(), Error> {
    let (marker, dir) = (Staged::marker(place, run), Staged::dir(place, run));
    for (path, removed) in [(&marker, fs::remove_file(&marker)), (&dir, fs::remove_dir_all(&dir))] {
        match removed {
            Err(error) if !work::is_gone(&error) => return Err(error).at("remove", path),
            _ => {}
        }
    }
    fs::remove_dir(place.folder(run)).ok();
    place.prune(Some(run));
    Ok(())
}

/// On a new machine, the parent of the target may be missing. Unlike the work folder, it stays.
fn create_parents(place: &Place) -> Result<(), Error> {
    match place.is_mount_point {
        true => Ok(()),
        false => fs::create_dir_all(&place.beside).at("create", &place.beside),
    }
}

struct Root {
    path: PathBuf,
    fd: OwnedFd,
}

/// Writes entries below the roots, using descriptors. It never overwrites anything and never follows a link: links are
/// created last, and only this user can access the folder.
struct Unpacker<'a> {
    dirs: &'a [DirRecord],
    roots: Vec<Root>,
    /// The directories unpacked so far, by their paths in the archive.
    folders: BTreeMap<String, Item>,
    links: Vec<Item>,
    current: Option<(File, PathBuf)>,
    report: StageReport,
}

impl Unpacker<'_> {
    fn target<'i>(&self, item: &'i Item) -> Result<(&Root, &'i str), Error> {
        let (index, path) = records::placed(self.dirs, item)?;
        let root = self.roots.get(index);
        root.map(|root| (root, path))
            .ok_or_else(|| damaged_entry(&item.path, "does not belong to any directory"))
    }

    fn finish(&self) -> Result<(), Error> {
        let is_held = |dir: &&DirRecord| self.folders.contains_key(dir.prefix.trim_end_matches('/'));
        if let Some(lacking) = self.dirs.iter().find(|dir| !is_held(dir)) {
            let what = format!("the archive has no entry for {} itself", lacking.path);
            return Err(Error::Damaged(what));
        }
        for item in &self.links {
            let ItemKind::Symlink { target } = &item.kind else {
                continue;
            };
            let (root, path) = self.target(item)?;
            let full = root.path.join(path);
            made(
                rustix::fs::symlinkat(target.as_str(), &root.fd, path),
                "link",
                item,
                &full,
            )?;
            let owner = (Uid::from_raw(item.uid), Gid::from_raw(item.gid));
            let flags = AtFlags::SYMLINK_NOFOLLOW;
            rustix::fs::chownat(&root.fd, path, Some(owner.0), Some(owner.1), flags).at("set the owner of", &full)?;
            rustix::fs::utimensat(&root.fd, path, &times(item.mtime), flags).at("set the time of", &full)?;
        }
        // Children before parents: with its final mode, a directory may no longer be writable.
        for item in self.folders.values().rev() {
            let (root, path) = self.target(item)?;
            let full = root.path.join(path);
            let path = if path.is_empty() { "." } else { path };
            let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
            let dir = rustix::fs::openat(&root.fd, path, flags, Mode::empty()).at("open", &full)?;
            give(&dir, item, &full)?;
        }
        Ok(())
    }
}

impl Handler for Unpacker<'_> {
    fn begin(&mut self, item: &Item) -> Result<(), Error> {
        let (root, path) = self.target(item)?;
        let full = root.path.join(path);
        if !path.is_empty() {
            let parent = item.path.rsplit_once('/').map_or("", |(parent, _)| parent);
            if !self.folders.contains_key(parent) {
                return Err(damaged_entry(&item.path, "precedes its directory"));
            }
        }
        match &item.kind {
            ItemKind::Dir => {
                if !path.is_empty() {
                    made(rustix::fs::mkdirat(&root.fd, path, Mode::RWXU), "create", item, &full)?;
                }
                match self.folders.insert(item.path.clone(), item.clone()) {
                    None => Ok(()),
                    Some(_) => Err(damaged_entry(&item.path, TWICE)),
                }
            }
            ItemKind::Symlink { .. } => {
                self.links.push(item.clone());
                Ok(())
            }
            ItemKind::File { .. } => {
                let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
                let file = rustix::fs::openat(&root.fd, path, flags, Mode::RUSR | Mode::WUSR);
                self.current = Some((File::from(made(file, "create", item, &full)?), full));
                Ok(())
            }
        }
    }

    fn content(&mut self, bytes: &[u8]) -> Result<(), Error> {
        let Some((file, path)) = &mut self.current else {
            return Ok(());
        };
        self.report.bytes += bytes.len() as u64;
        file.write_all(bytes).at("write", path)
    }

    fn end(&mut self, item: &Item) -> Result<(), Error> {
        let Some((file, path)) = self.current.take() else {
            return Ok(());
        };
        self.report.files += 1;
        give(&file, item, &path)
    }
}

const TWICE: &str = "occurs twice";

/// If something already exists below a new directory, the archive contains it twice.
fn made<T>(made: rustix::io::Result<T>, doing: &'static str, item: &Item, full: &Path) -> Result<T, Error> {
    match made {
        Err(Errno::EXIST) => Err(damaged_entry(&item.path, TWICE)),
        made => made.at(doing, full),
    }
}

/// Sets owner, then mode (changing the owner clears setuid), then time.
fn give(fd: impl rustix::fd::AsFd, item: &Item, path: &Path) -> Result<(), Error> {
    let now = rustix::fs::fstat(&fd).at("access", path)?;
    if (now.st_uid, now.st_gid) != (item.uid, item.gid) {
        let owner = (Uid::from_raw(item.uid), Gid::from_raw(item.gid));
        rustix::fs::fchown(&fd, Some(owner.0), Some(owner.1)).at("set the owner of", path)?;
    }
    rustix::fs::fchmod(&fd, Mode::from_raw_mode(item.mode)).at("set the mode of", path)?;
    rustix::fs::futimens(&fd, &times(item.mtime)).at("set the time of", path)
}

pub(crate) fn times(mtime: Timestamp) -> Timestamps {
    let nanos = mtime.as_nanosecond();
    // Both conversions succeed: a Timestamp's seconds fit an i64, and the rest is below 10^9.
    let tv_sec = i64::try_from(nanos.div_euclid(1_000_000_000)).unwrap_or(0);
    let tv_nsec = i64::try_from(nanos.rem_euclid(1_000_000_000)).unwrap_or(0);
    let at = Timespec { tv_sec, tv_nsec };
    Timestamps {
        last_access: at,
        last_modification: at,
    }
}
