//! A place for kbo's files that the start of a container cannot reach.
//!
//! The folder beside a log dir is within reach if the container mounts more than that log dir, or has it in its layer. Work folders,
//! leases and kept data then lie beside the mount or the layer. If `/srv/kafka` is mounted, those of `/srv/kafka/a/logs` are in
//! `/srv/.kbo-of-kafka+a`.
//!
//! A place that is in use stays in use, so every agent finds what earlier ones have left, whatever has become of the container.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use kbo_core::inventory::DirSpec;
use kbo_disk::renames;
use parking_lot::{Mutex, MutexGuard};

use super::work::Place;
use super::{previous_name, work};

const PREFIX: &str = ".kbo-of-";

/// The shelter of each directory that has one. An agent serves one node, and chooses before its first operation.
fn chosen() -> MutexGuard<'static, BTreeMap<PathBuf, PathBuf>> {
    static CHOSEN: Mutex<BTreeMap<PathBuf, PathBuf>> = Mutex::new(BTreeMap::new());
    CHOSEN.lock()
}

pub(super) fn of(live: &Path) -> Option<PathBuf> {
    chosen().get(live).cloned()
}

pub(super) fn is_one(folder: &Path) -> bool {
    folder
        .file_name()
        .is_some_and(|name| name.as_encoded_bytes().starts_with(PREFIX.as_bytes()))
}

/// Lets this process use the shelter that a directory has, or else one beside `reach`, if that is possible.
pub fn choose(spec: &DirSpec, reach: Option<&Path>) {
    // Preflight names what is wrong with a directory.
    let Ok(live) = work::resolve(&spec.path) else { return };
    let Some(parent) = kbo_disk::mounts::written_for(&live).filter(|parent| *parent != live) else {
        return;
    };
    let mut possible = parent.ancestors().filter_map(|top| beside(top, parent));
    let is_ours = |folder: &Path| work::check_folder(folder).is_ok() || work::is_given_away(folder, &live);
    let in_use = possible.find(|folder| folder.is_dir() && is_ours(folder));
    let new = || {
        let is_free = Place::of(spec).is_ok_and(|place| !has_files(&place));
        beside(reach?, parent).filter(|folder| is_free && can_serve(folder, parent))
    };
    if let Some(folder) = in_use.or_else(new) {
        chosen().insert(live, folder);
    }
}

/// The shelter beside `top` for the directories in `parent`.
fn beside(top: &Path, parent: &Path) -> Option<PathBuf> {
    let above = top.parent().filter(|_| parent.starts_with(top))?;
    let way = parent.strip_prefix(above).ok()?.to_str()?;
    Some(above.join(format!("{PREFIX}{}", way.replace('/', "+"))))
}

/// Whether a run has left something at the usual place, or works there.
fn has_files(place: &Place) -> bool {
    let names = |dir: &Path| {
        let entries = fs::read_dir(dir).into_iter().flatten().flatten();
        Vec::from_iter(entries.filter_map(|entry| entry.file_name().into_string().ok()))
    };
    !names(&place.root()).is_empty()
        || names(&place.beside)
            .iter()
            .any(|name| previous_name::parse(place, name).is_some())
}

/// Whether a directory that is made in `folder` can move into `parent`, and is like one that was made there.
fn can_serve(folder: &Path, parent: &Path) -> bool {
    let inherited = |dir: &Path| {
        ["security.selinux", "system.posix_acl_default"].map(|name| {
            let mut value = [0_u8; 1024];
            rustix::fs::getxattr(dir, name, &mut value[..]).ok().map(|_| value)
        })
    };
    let name = format!(
        ".kbo-probe-{}",
        std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos()
    );
    let (from, to) = (folder.join(&name), parent.join(&name));
    let serves = parent.is_dir()
        && !renames::is_shared_at(parent)
        && work::check_folder(folder).is_ok()
        && work::create_all(&from).is_ok()
        && inherited(folder) == inherited(parent)
        && fs::rename(&from, &to).is_ok();
    for dir in [from.as_path(), to.as_path(), folder] {
        fs::remove_dir(dir).ok();
    }
    serves
}
