//! Unpacks an archive beside the live directories and verifies every byte, ready for the swap.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::Read;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use kbo_archive::format::paths::damaged_entry;
use kbo_archive::format::reader::Handler;
use kbo_archive::format::tar::{Item, ItemKind};
use kbo_archive::format::{paths, reader};
use kbo_core::ids::RunId;
use kbo_core::inventory::DirSpec;
use kbo_core::manifest::{DirRecord, Hashed, Sha256, pair};
use kbo_core::ports::data::reuse::{Delivery, SMALLEST};
use kbo_core::ports::node::{StageReport, StageRequest};
use kbo_disk::error::{At, Error};
use kbo_disk::output::{Output, set_attributes, set_owner, times};
use kbo_disk::renames;
use kbo_disk::system::linux;
use kbo_disk::tree::is_gone;
use kbo_disk::write_behind::WriteBehind;
use rustix::fs::{AtFlags, CWD, Mode, OFlags};
use rustix::io::Errno;

use super::changes::ChangeFilter;
use super::mount_point::Set;
use super::stage_marker::Marker;
use super::tails::LogDir;
use super::work::Place;
use super::{copy, origin, partitions, repair, reuse, swap, tails, work};

/// Unpacks an archive into the run's work folders beside `dirs`, the directories of the node's dataset, and verifies it
/// by its hash. The archive may arrive whole or in chunks ([`kbo_archive::format::chunked`]). It does not touch the live directories. An earlier
/// staging of the same run is replaced. With [`Delivery::Rest`], files begin with what [`reuse::compare`] holds of them.
///
/// If the backup lacks a configuration directory, a copy of the live one is staged. So a restore always replaces, keeps
/// and reverts a whole dataset, unless the request chooses directories.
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
    paths::check_dirs(&request.dirs)?;
    if !request.partitions.is_empty() {
        return partitions::unpack(request, dirs, source, progress, cancel);
    }
    if request.changes.delivery == Delivery::Repair {
        return repair::unpack(request, dirs, source, progress, cancel);
    }
    let names: Vec<Option<String>> = dirs.iter().map(|dir| dir.name.clone()).collect();
    let chosen = request.changes.only.clone();
    let held = chosen
        .map_or_else(|| pair(&request.dirs, &names), Ok)
        .map_err(|mismatch| Error::State {
            what: mismatch.to_string(),
            hint: Some(mismatch.hint()),
        })?;
    work::check_apart(dirs)?;
    let places = dirs.iter().map(Place::of).collect::<Result<Vec<_>, _>>()?;
    for place in &places {
        refuse_swapped(place, &request.run)?;
        swap::refuse_irreplaceable(place)?;
    }
    let staged = stage_unheld(request, dirs, &places, &held).and_then(|()| {
        // In archive order.
        let target = |at| places.get(held.iter().position(|held| *held == Some(at))?);
        let targets: Vec<Option<&Place>> = (0..request.dirs.len()).map(target).collect();
        stage_all(request, &targets, source, progress, cancel)
    });
    for place in &places {
        // What is left of it goes with the work folder.
        fs::remove_dir_all(reuse::held_folder(place, &request.run)).ok();
    }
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
        let path = prepare(place, run)?;
        work::create_all(&path)?;
        let (uid, gid, mode) = match fs::symlink_metadata(&place.live) {
            Ok(live) if place.is_filled()? => (live.uid(), live.gid(), live.mode() & 0o7777),
            _ => (owner.0, owner.1, 0o755),
        };
        set_owner(&path, (uid, gid)).at("set the owner of", &path)?;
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
        let path = Marker::dir(&place, run);
        let root = File::open(&path).at("open", &path)?;
        linux::sync_filesystem(&root).at("sync", &path)?;
        Marker::declare(&place, run, &spec.label, None)?;
    }
    Ok(())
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
        if request.changes.only.is_some() {
            Marker::spare(place, &request.run)?;
            continue;
        }
        copy::tree(&place.live, &prepare(place, &request.run)?)?;
        Marker::declare(place, &request.run, &spec.label, None)?;
    }
    Ok(())
}

fn stage_all(
    request: &StageRequest,
    places: &[Option<&Place>],
    source: &mut dyn Read,
    progress: &dyn Fn(u64),
    cancel: &dyn Fn() -> bool,
) -> Result<StageReport, Error> {
    let mut roots = BTreeMap::new();
    for (at, place) in places.iter().enumerate() {
        let Some(place) = place else { continue };
        let path = prepare(place, &request.run)?;
        work::create_all(&path)?;
        let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let fd = rustix::fs::open(&path, flags, Mode::empty()).at("open", &path)?;
        roots.insert(
            at,
            Root {
                path,
                fd,
                place: (*place).clone(),
            },
        );
    }
    let mut unpacker = Unpacker {
        dirs: &request.dirs,
        roots,
        skips: false,
        reuses: (!request.changes.delivery.is_whole()).then_some(&request.run),
        reused: 0,
        origin: (request.hashed == Hashed::Chunks && request.changes.files.is_empty()).then_some(request.sha256),
        sharing: BTreeSet::new(),
        is_tail: false,
        folders: BTreeMap::new(),
        links: Vec::new(),
        output: Output {
            behind: Some(WriteBehind::default()),
            ..Output::default()
        },
    };
    let mut changing = ChangeFilter::new(request, &mut unpacker);
    reader::unpack_received(request, &mut changing, source, progress, cancel)?;
    changing.finish()?;
    if matches!(request.changes.delivery, Delivery::Rest(held) if held != unpacker.reused) {
        return Err(Error::State {
            what: format!(
                "the work folder of run {} has changed since its files were compared",
                request.run
            ),
            hint: Some("run the command again"),
        });
    }
    for root in unpacker
        .roots
        .values()
        .filter(|root| unpacker.sharing.contains(&root.path))
    {
        let dir = LogDir::open(&root.path)?;
        dir.shut()?;
        dir.reserve(&Marker::reserve(&root.place, &request.run))?;
    }

    // Everything is unpacked and verified. Links come last, so that nothing can be written through one. Directory times
    // are set after everything that changes them.
    unpacker.finish()?;
    for root in unpacker.roots.values() {
        // One flush for the whole filesystem instead of one per file.
        linux::sync_filesystem(&root.fd).at("sync", &root.path)?;
    }
    for (place, dir) in places.iter().zip(&request.dirs) {
        let Some(place) = place else { continue };
        Marker::declare(place, &request.run, &dir.path, None)?;
    }
    Ok(unpacker.output.report)
}

/// Removes the result of an earlier staging, the marker first.
fn unstage(place: &Place, run: &RunId) -> Result<(), Error> {
    let (marker, dir) = (Marker::marker(place, run), Marker::dir(place, run));
    for (path, removed) in [(&marker, fs::remove_file(&marker)), (&dir, fs::remove_dir_all(&dir))] {
        match removed {
            Err(error) if !is_gone(&error) => return Err(error).at("remove", path),
            _ => {}
        }
    }
    Marker::free_reserve(place, run);
    fs::remove_dir(place.folder(run)).ok();
    place.prune(Some(run));
    Ok(())
}

/// Makes the work folder ready for a staging. Returns the path to stage at, which does not exist yet.
fn prepare(place: &Place, run: &RunId) -> Result<PathBuf, Error> {
    unstage(place, run)?;
    // On a new machine, the parent of the target may be missing. Unlike the work folder, it stays.
    if let Some(parent) = place.live.parent() {
        fs::create_dir_all(parent).at("create", parent)?;
    }
    place.create(run)?;
    Ok(Marker::dir(place, run))
}

struct Root {
    path: PathBuf,
    fd: OwnedFd,
    place: Place,
}

/// Writes entries below the roots, using descriptors. It never overwrites anything and never follows a link: links are
/// created last, and only this user can access the folder.
struct Unpacker<'a> {
    dirs: &'a [DirRecord],
    /// By index in `dirs`. Directories that are not restored have none.
    roots: BTreeMap<usize, Root>,
    /// Whether the current entry is in such a directory.
    skips: bool,
    /// The run, if the archive lacks what it holds.
    reuses: Option<&'a RunId>,
    /// Bytes that were taken from there.
    reused: u64,
    /// The hash of the archive, if it can have notes.
    origin: Option<Sha256>,
    /// The roots that share segments with the live directories.
    sharing: BTreeSet<PathBuf>,
    /// Whether the current entry is the tail of such a segment.
    is_tail: bool,
    /// The directories unpacked so far, by their paths in the archive.
    folders: BTreeMap<String, Item>,
    links: Vec<Item>,
    output: Output,
}

impl Unpacker<'_> {
    fn is_for_companion(&self) -> bool {
        self.roots.values().any(|root| root.place.of_companion)
    }

    fn placed<'i>(&self, item: &'i Item) -> Result<(usize, &'i str), Error> {
        match self.is_for_companion() {
            true => paths::placed_with_any_link(self.dirs, item),
            false => paths::placed(self.dirs, item),
        }
    }

    fn target<'i>(&self, item: &'i Item) -> Result<(&Root, &'i str), Error> {
        let (index, path) = self.placed(item)?;
        let root = self.roots.get(&index);
        root.map(|root| (root, path))
            .ok_or_else(|| damaged_entry(&item.path, "does not belong to any directory"))
    }

    fn mark(&self, root: &Root, item: &Item, file: &Path) {
        if let Some(archive) = self.origin.filter(|_| root.place.is_log_dir()) {
            origin::mark(file, archive, &item.path);
        }
    }

    /// Moves what is held of a file into its place, and continues it. Returns whether there is any.
    fn reuse(&mut self, item: &Item) -> Result<bool, Error> {
        let (root, path) = self.target(item)?;
        let Some((run, names)) = self.reuses.zip(path.split_once('/')) else {
            return Ok(false);
        };
        let (held, full) = (reuse::held_path(&root.place, run, &item.path), root.path.join(path));
        match renames::move_new((CWD, &held), (&root.fd, path.as_ref())) {
            Err(Errno::NOENT) => return Ok(false),
            renamed => made(renamed, "create", item, &full)?,
        }
        // The mark moves the change time, which the tail records.
        self.mark(root, item, &full);
        let (root, anchor) = (root.path.clone(), reuse::anchor_of(&held)?);
        let file = if let Some(anchor) = anchor {
            let tails = LogDir::open(&root)?.add(names, item, anchor)?;
            self.sharing.insert(root);
            self.reused += anchor.end;
            tails
        } else {
            let file = File::options().append(true).open(&full).at("open", &full)?;
            // Without its anchor, a link would pass for a copy, and the live segment would be written to.
            let meta = file.metadata().at("access", &full)?;
            if meta.nlink() > 1 {
                return Err(Error::state(format!("{} has an unexpected link", full.display())));
            }
            self.reused += meta.len();
            file
        };
        (self.output.current, self.is_tail) = (Some((file, full)), anchor.is_some());
        Ok(true)
    }

    fn finish(&self) -> Result<(), Error> {
        let is_held = |dir: &&DirRecord| self.folders.contains_key(dir.prefix.trim_end_matches('/'));
        let mut restored = self.roots.keys().filter_map(|at| self.dirs.get(*at));
        if let Some(lacking) = restored.find(|dir| !is_held(dir)) {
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
            let flags = AtFlags::SYMLINK_NOFOLLOW;
            set_owner(&full, (item.uid, item.gid)).at("set the owner of", &full)?;
            rustix::fs::utimensat(&root.fd, path, &times(item.mtime), flags).at("set the time of", &full)?;
        }
        // Children before parents: with its final mode, a directory may no longer be writable.
        for item in self.folders.values().rev() {
            let (root, path) = self.target(item)?;
            let full = root.path.join(path);
            let path = if path.is_empty() { "." } else { path };
            let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
            let dir = rustix::fs::openat(&root.fd, path, flags, Mode::empty()).at("open", &full)?;
            set_attributes(&dir, (item.uid, item.gid), item.mode, item.mtime, &full)?;
        }
        Ok(())
    }
}

impl Handler for Unpacker<'_> {
    fn begin(&mut self, item: &Item) -> Result<(), Error> {
        let (index, path) = self.placed(item)?;
        self.skips = !self.roots.contains_key(&index) || (tails::is_reserved(path) && !self.is_for_companion());
        self.output.leaves_holes = self.is_for_companion() && item.size() > DENSE;
        if self.skips {
            return Ok(());
        }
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
                if self.reuse(item)? {
                    return Ok(());
                }
                let (root, _) = self.target(item)?;
                let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
                let file = rustix::fs::openat(&root.fd, path, flags, Mode::RUSR | Mode::WUSR);
                let file = File::from(made(file, "create", item, &full)?);
                if item.size() >= SMALLEST {
                    self.mark(root, item, &full);
                }
                self.output.current = Some((file, full));
                Ok(())
            }
        }
    }

    fn content(&mut self, bytes: &[u8]) -> Result<(), Error> {
        if self.skips { Ok(()) } else { self.output.write(bytes) }
    }

    fn end(&mut self, item: &Item) -> Result<(), Error> {
        // A shared segment is still the live one. It gets its attributes in the swap.
        if std::mem::take(&mut self.is_tail) {
            return self.output.end(|_, _| Ok(()));
        }
        self.output
            .end(|file, path| set_attributes(file, (item.uid, item.gid), item.mode, item.mtime, path))
    }
}

/// An archive does not record holes, so a companion's larger files get them wherever they have zeros. Up to this size they get none:
/// PostgreSQL fills the segments of its log with zeros to reserve their room.
const DENSE: u64 = 16 << 20;

const TWICE: &str = "occurs twice";

/// If something already exists below a new directory, the archive contains it twice.
fn made<T>(made: rustix::io::Result<T>, doing: &'static str, item: &Item, full: &Path) -> Result<T, Error> {
    match made {
        Err(Errno::EXIST) => Err(damaged_entry(&item.path, TWICE)),
        made => made.at(doing, full),
    }
}
