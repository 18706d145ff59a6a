//! Turns the snapshot of a log dir into kept data, if no backup was made of it and a start has wiped the log dir.

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};

use kbo_core::ids::RunId;

use super::index::{self, Entry, Kind, Layout, LinkPart, PackPart};
use crate::disk::output::set_attributes;
use crate::disk::output::set_owner;
use crate::disk::tree::{self, optional};
use crate::error::{At, Error};
use crate::node::facts;
use crate::node::previous_name::{self, Why};
use crate::node::work::{DirSpec, Place};

/// Whether the run has a complete snapshot of this directory.
pub fn exists(run: &RunId, spec: &DirSpec) -> bool {
    Place::of(spec).is_ok_and(|place| Layout::new(&place.folder(run)).index().exists())
}

/// Keeps the run's snapshots of a node's log dirs if one of them has lost the `meta.properties` that it had then.
///
/// # Errors
/// Fails if a snapshot cannot be read or copied.
pub fn keep_if_wiped(run: &RunId, dirs: &[DirSpec]) -> Result<(), Error> {
    const META: &str = "meta.properties";
    let is_wiped = |place: Place| {
        let now = fs::metadata(place.live.join(META)).ok().map(|meta| tree::mtime(&meta));
        // Nothing can be made of a damaged index, and it must not keep the folder for ever.
        let entries = index::read(&Layout::new(&place.folder(run))).into_iter();
        let then = entries
            .flat_map(|(_, all)| all.map_while(Result::ok))
            .find(|entry| entry.path == META);
        then.is_some_and(|then| Some(then.mtime) != now)
    };
    match dirs
        .iter()
        .filter(|dir| dir.is_log_dir())
        .flat_map(Place::of)
        .any(is_wiped)
    {
        true => dirs.iter().try_for_each(|dir| keep(run, dir)),
        false => Ok(()),
    }
}

/// Keeps the run's snapshot of a log dir as if a restore had replaced these data.
pub(crate) fn keep(run: &RunId, spec: &DirSpec) -> Result<(), Error> {
    let place = Place::of(spec)?;
    let (work, to) = (place.folder(run), previous_name::path(&place, run, Why::Asked));
    if !spec.is_log_dir() || !exists(run, spec) || to.exists() {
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
        unfold(&layout, &entry, &path).at("create", &path)?;
        if !matches!(entry.kind, Kind::Symlink { .. }) {
            let made = File::open(&path).at("open", &path)?;
            set_attributes(made, (entry.uid, entry.gid), entry.mode, entry.mtime, &path)?;
        }
    }
    rustix::fs::syncfs(File::open(&root).at("open", &root)?).at("sync", &root)?;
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
