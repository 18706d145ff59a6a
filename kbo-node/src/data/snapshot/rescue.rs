//! Turns the snapshot of a log dir into kept data, if no backup was made of it and a start has wiped the log dir.

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};
use std::time::Duration;

use kbo_archive::format::chunk::has_batches;
use kbo_core::ids::RunId;
use kbo_core::inventory::DirSpec;
use kbo_disk::error::{At, Error};
use kbo_disk::output::{set_attributes, set_owner};
use kbo_disk::system::linux;
use kbo_disk::tree::optional;
use kbo_disk::{regular, tree};
use kbo_kafka::files::rules::DirClass;
use kbo_kafka::files::{meta_properties, rules};

use super::index::{self, Entry, Kind, Layout, LinkPart, PackPart};
use crate::data::previous_name::Why;
use crate::data::stage_marker::Marker;
use crate::data::work::Place;
use crate::data::{facts, previous_name};

/// More than any `meta.properties` has.
const SMALL: u64 = 16 << 10;

/// Whether the run has a complete snapshot of this directory.
pub fn exists(run: &RunId, spec: &DirSpec) -> bool {
    Place::of(spec).is_ok_and(|place| Layout::new(&place.folder(run)).index().exists())
}

/// Keeps the run's snapshots of a node's log dirs if one of them has been wiped since.
///
/// # Errors
/// Fails if a snapshot cannot be read or copied.
pub fn keep_if_wiped(run: &RunId, dirs: &[DirSpec]) -> Result<(), Error> {
    // A restore changes the log dirs itself, but only once its archive is in a backup.
    let is_saved = is_of_restore(run, dirs) && is_archived(run, dirs);
    if is_saved || !log_dirs(dirs).any(|place| is_wiped(&place, run)) {
        return Ok(());
    }
    dirs.iter().try_for_each(|dir| keep(run, dir))
}

/// The same for snapshots of which no archive was made. Whoever removes or replaces a snapshot calls this first.
///
/// # Errors
/// As for [`keep_if_wiped`].
pub fn keep_unsaved(run: &RunId, dirs: &[DirSpec]) -> Result<(), Error> {
    if is_archived(run, dirs) {
        Ok(())
    } else {
        keep_if_wiped(run, dirs)
    }
}

/// Notes that an archive has been made of the snapshots. If that fails, they may be kept without need.
pub fn note_archived(run: &RunId, dirs: &[DirSpec]) {
    for place in log_dirs(dirs) {
        File::create(Layout::new(&place.folder(run)).archived()).ok();
    }
}

fn log_dirs(dirs: &[DirSpec]) -> impl Iterator<Item = Place> {
    dirs.iter().filter(|dir| dir.is_log_dir()).flat_map(Place::of)
}

fn is_archived(run: &RunId, dirs: &[DirSpec]) -> bool {
    log_dirs(dirs).any(|place| Layout::new(&place.folder(run)).archived().exists())
}

pub(crate) fn is_of_restore(run: &RunId, dirs: &[DirSpec]) -> bool {
    dirs.iter()
        .flat_map(Place::of)
        .any(|place| Marker::marker(&place, run).exists())
}

/// Whether a log dir has lost its `meta.properties` or all partitions with records, or one of them begins anew. Retention does neither.
fn is_wiped(place: &Place, run: &RunId) -> bool {
    let now = |path: &str| fs::metadata(place.live.join(path)).ok();
    let (mut had_records, mut has_partitions) = (false, false);
    let layout = Layout::new(&place.folder(run));
    for entry in entries(&layout) {
        if entry.path == "meta.properties" && !is_untouched(place, &entry) && !is_upgraded(place, &layout, &entry) {
            return true;
        }
        let segment = entry
            .path
            .split_once('/')
            .filter(|(_, name)| has_batches(name) && entry.len() > 0);
        let Some((partition, _)) = segment else { continue };
        if matches!(rules::dir_class(partition), DirClass::Partition { topic, .. } if !rules::is_internal(&topic)) {
            let is_there = now(partition).is_some();
            (had_records, has_partitions) = (true, has_partitions || is_there);
            if is_there && now(&entry.path).is_none_or(|meta| meta.len() == 0) && is_new(&place.live.join(partition)) {
                return true;
            }
        }
    }
    had_records && !has_partitions
}

/// Nothing can be made of a damaged index, and it must not keep the folder for ever.
fn entries(layout: &Layout) -> impl Iterator<Item = Entry> {
    let index = index::read(layout).into_iter();
    index.flat_map(|(_, all)| all.map_while(Result::ok))
}

fn is_untouched(place: &Place, entry: &Entry) -> bool {
    fs::metadata(place.live.join(&entry.path)).is_ok_and(|meta| tree::mtime(&meta) == entry.mtime)
}

/// Whether Kafka has only added the id to a `meta.properties` from before 3.7. A format writes `bootstrap.checkpoint` too.
fn is_upgraded(place: &Place, layout: &Layout, meta: &Entry) -> bool {
    let old = copied_text(layout, meta).map(|text| meta_properties::parse(&text));
    let new = regular::read_to_string(&place.live.join(&meta.path), SMALL).map(|text| meta_properties::parse(&text));
    let (Some(old), Ok(new)) = (old, new) else { return false };
    old.directory_id.is_none()
        && new.directory_id.is_some()
        && old.cluster_id == new.cluster_id
        && entries(layout).any(|entry| entry.path == "bootstrap.checkpoint" && is_untouched(place, &entry))
}

fn copied_text(layout: &Layout, entry: &Entry) -> Option<String> {
    let Kind::File { pack: Some(part), .. } = &entry.kind else {
        return None;
    };
    let mut pack = File::open(layout.folder.join(&part.name)).ok()?;
    pack.seek(SeekFrom::Start(part.at)).ok()?;
    io::read_to_string(pack.take(part.len.min(SMALL))).ok()
}

/// Whether a partition has no segment but an empty one at offset 0.
fn is_new(partition: &Path) -> bool {
    fs::read_dir(partition).into_iter().flatten().flatten().all(|entry| {
        let name = entry.file_name().to_string_lossy().into_owned();
        let is_empty = || entry.metadata().is_ok_and(|meta| meta.len() == 0);
        !has_batches(&name) || name.trim_start_matches('0') == ".log" && is_empty()
    })
}

/// Keeps the run's snapshot of a log dir as if a restore had replaced these data.
pub(crate) fn keep(run: &RunId, spec: &DirSpec) -> Result<(), Error> {
    let place = Place::of(spec)?;
    let (work, to) = (place.folder(run), previous_name::path(&place, run, Why::Asked));
    let is_ours = work.join("rescued.kept");
    if !spec.is_log_dir() || !exists(run, spec) || to.exists() && is_ours.exists() {
        return Ok(());
    }
    let (layout, root) = (Layout::new(&work), work.join("rescued"));
    optional(fs::remove_dir_all(&root)).at("remove", &root)?;
    let entries = index::read(&layout)?.1.map_while(Result::ok);
    let need: u64 = entries
        .filter(|entry| sole_link(&layout, entry).is_none())
        .map(|entry| entry.len())
        .sum();
    // The log dir may be whole, and its Kafka at work.
    if need > facts::dir_space(spec)?.free / 2 {
        return Err(Error::state(format!(
            "there is no room to keep the snapshot of {}",
            spec.label
        )));
    }
    for entry in index::read(&layout)?.1 {
        let entry = entry?;
        let path = root.join(&entry.path);
        if Path::new(&entry.path)
            .ancestors()
            .any(|above| root.join(above).is_symlink())
        {
            return Err(Error::Damaged(format!("{:?} leads out of the snapshot", entry.path)));
        }
        unfold(&layout, &entry, &path).at("create", &path)?;
        if !matches!(entry.kind, Kind::Symlink { .. }) {
            let made = File::open(&path).at("open", &path)?;
            set_attributes(made, (entry.uid, entry.gid), entry.mode, entry.mtime, &path)?;
        }
    }
    // An undo has kept restored data under that name. They get the next free one.
    if to.exists() {
        let runs = (1..).map_while(|seconds| run.time().checked_add(Duration::from_secs(seconds)).ok());
        let mut names = runs.map(|time| previous_name::path(&place, &RunId::at(time), Why::Asked));
        fs::rename(&to, names.find(|name| !name.exists()).unwrap_or_default()).at("rename", &to)?;
    }
    File::create(&is_ours).at("create", &is_ours)?;
    linux::sync_filesystem(File::open(&root).at("open", &root)?).at("sync", &root)?;
    fs::rename(&root, &to).at("rename", &root)?;
    place.sync_beside()
}

/// The link that is the whole file, if nothing else has that file. So after a wipe the segments take no further room.
fn sole_link(layout: &Layout, entry: &Entry) -> Option<PathBuf> {
    let Kind::File {
        link: Some(link),
        pack: None,
        ..
    } = &entry.kind
    else {
        return None;
    };
    let is_sole = |path: &PathBuf| fs::metadata(path).is_ok_and(|meta| meta.nlink() == 1 && meta.len() == link.len);
    Some(layout.links().join(&link.name)).filter(is_sole)
}

fn unfold(layout: &Layout, entry: &Entry, path: &Path) -> io::Result<()> {
    let (link, pack) = match &entry.kind {
        Kind::Dir => return fs::create_dir(path),
        Kind::Symlink { target } => {
            return symlink(target, path).and_then(|()| set_owner(path, (entry.uid, entry.gid)));
        }
        Kind::File { link, pack, .. } => (link, pack),
    };
    let linked = link
        .as_ref()
        .map(|LinkPart { name, len, .. }| (layout.links().join(name), 0, *len));
    if let Some(from) = sole_link(layout, entry) {
        return fs::hard_link(from, path);
    }
    let packed = pack
        .as_ref()
        .map(|PackPart { name, at, len, .. }| (layout.folder.join(name), *at, *len));
    let mut file = File::create_new(path)?;
    for (from, at, len) in linked.into_iter().chain(packed) {
        let mut source = File::open(from)?;
        source.seek(SeekFrom::Start(at))?;
        io::copy(&mut source.take(len), &mut file)?;
    }
    let length = file.stream_position()?;
    file.set_len(length + pack.as_ref().map_or(0, |pack| pack.zeros))
}
