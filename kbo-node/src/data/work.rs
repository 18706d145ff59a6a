//! Kbo's own files on a node: work folders beside the directories they belong to.
//!
//! For a directory `/data/kafka`, the work folder is `/data/.kbo/<run>/d-kafka/`, with `snapshot/` or `stage/` in it. It
//! must be on the same filesystem, for link() and rename() to work. And it must be outside the log dir, since Kafka
//! refuses to start with an unknown directory in it.
//!
//! A mount point has no place beside it on the same filesystem. There, the work folder is in a subfolder whose name Kafka
//! ignores: `/data/kafka/__cluster_metadata-0.kbo-stray/.kbo/<run>/d-kafka/`. In other mount points it is named `.kbo`.

use std::ffi::OsString;
use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt, fchown};
use std::path::{Component, Path, PathBuf};

use kbo_core::ids::RunId;
use kbo_core::inventory::{Dataset, DirSpec};
use kbo_disk::error::{At, Error};
use kbo_disk::mounts::is_mount_point;
use kbo_disk::regular::open_unlinked;
use kbo_disk::tree::{is_gone, optional};
use kbo_disk::{claim, renames};
use kbo_kafka::files::rules::WITHIN_LOG_DIR;
use sha2::{Digest, Sha256};

use super::shelter;

/// The folder beside a directory that contains the work folders of all runs.
pub const FOLDER: &str = ".kbo";

/// The name of kbo's subfolder in a mount point.
pub(crate) fn within(is_log_dir: bool) -> &'static str {
    if is_log_dir { WITHIN_LOG_DIR } else { FOLDER }
}

/// A directory after resolving symbolic links, and the place beside it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Place {
    /// The directory itself, which need not exist.
    pub live: PathBuf,
    /// The directory that contains the work folders and kept data: the parent, a shelter above it, or a subfolder of a mount point.
    pub beside: PathBuf,
    /// Whether a filesystem, or part of one, is mounted there. Then the directory cannot be renamed, but its contents
    /// can.
    pub is_mount_point: bool,
    /// The dataset that it belongs to.
    pub dataset: Dataset,
    /// The directory's name within a run's folder.
    pub slug: String,
    /// See [`DirSpec::of_companion`].
    pub of_companion: bool,
}

impl Place {
    /// Resolves a directory. Neither it nor its parents need exist.
    ///
    /// # Errors
    /// Fails if the path is relative, is the root, or contains a link that is dangling or that other users can change.
    /// Also fails if other users can access the work folder.
    pub fn of(spec: &DirSpec) -> Result<Self, Error> {
        let live = resolve(&spec.path)?;
        let (Some(parent), Some(name)) = (live.parent(), live.file_name()) else {
            return Err(Error::state(format!(
                "{} is the root directory, not a Kafka directory",
                spec.label
            )));
        };
        let slug = match name.to_str() {
            Some(name) if name.len() <= 100 => format!("d-{name}"),
            _ => format!("h-{}", hex::encode(&Sha256::digest(name.as_encoded_bytes())[..12])),
        };
        let is_mount_point = is_mount_point(&live, parent);
        let beside = match is_mount_point {
            true => live.join(within(spec.is_log_dir())),
            false => shelter::of(&live).unwrap_or_else(|| parent.to_owned()),
        };
        let place = Self {
            beside,
            is_mount_point,
            dataset: spec.dataset,
            of_companion: spec.of_companion,
            slug,
            live,
        };
        place.check()?;
        Ok(place)
    }

    pub(crate) fn is_log_dir(&self) -> bool {
        self.dataset == Dataset::Data && !self.of_companion
    }

    /// Refuses work folders that other users can access.
    fn check(&self) -> Result<(), Error> {
        if self.is_mount_point || shelter::is_one(&self.beside) {
            self.check_one(&self.beside, 0)?;
        }
        self.check_one(&self.root(), 4)
    }

    /// A container may see kbo's folder, and many entrypoints give all that they see to their user. So it is taken back, with `depth`
    /// levels of subfolders, from a companion and from the owner of the data. Not so in a place like /tmp, where it may be the work of
    /// somebody who has no say over the data.
    pub(super) fn check_one(&self, folder: &Path, depth: usize) -> Result<(), Error> {
        let is_public =
            || !self.is_mount_point && fs::metadata(&self.beside).is_ok_and(|meta| meta.mode() & 0o1002 == 0o1002);
        let may_reclaim = || {
            (self.of_companion || is_given_away(folder, &self.live)) && !is_public() && reclaim(folder, depth).is_ok()
        };
        check_folder(folder).or_else(|error| if may_reclaim() { Ok(()) } else { Err(error) })
    }

    /// The folder of all runs, shared by all directories at this place.
    pub fn root(&self) -> PathBuf {
        self.beside.join(FOLDER)
    }

    /// The directory's work folder for a run.
    pub fn folder(&self, run: &RunId) -> PathBuf {
        self.root().join(run.as_str()).join(&self.slug)
    }

    /// Creates the work folder of a run with mode 0700, if it does not exist.
    ///
    /// # Errors
    /// Fails if the folder cannot be created or is not private.
    pub fn create(&self, run: &RunId) -> Result<PathBuf, Error> {
        let folder = self.folder(run);
        create_all(&folder)?;
        // Another user may have created it first.
        self.check()?;
        self.check_one(&folder, 2)?;
        Ok(folder)
    }

    /// Syncs the folders that lead to the work folder.
    pub(crate) fn sync(&self, run: &RunId) -> Result<(), Error> {
        let folder = self.folder(run);
        for path in [folder.as_path(), &self.root().join(run.as_str()), &self.root()] {
            sync_dir(path)?;
        }
        self.sync_beside()
    }

    /// Syncs the folder beside the directory, which makes renames in it durable.
    pub(crate) fn sync_beside(&self) -> Result<(), Error> {
        if !self.is_mount_point && !shelter::is_one(&self.beside) {
            return sync_dir(&self.beside);
        }
        match sync_dir(&self.beside) {
            Err(Error::Io { source, .. }) if is_gone(&source) => {}
            synced => synced?,
        }
        self.beside.parent().map_or(Ok(()), sync_dir)
    }

    /// Whether the directory contains anything besides kbo's own files and `lost+found`.
    ///
    /// # Errors
    /// Fails if the directory cannot be read. A missing one is not an error.
    pub(crate) fn is_filled(&self) -> Result<bool, Error> {
        let entries = match fs::read_dir(&self.live) {
            Ok(entries) => entries,
            Err(error) if is_gone(&error) => return Ok(false),
            Err(error) => return Err(error).at("read", &self.live),
        };
        for entry in entries {
            let name = entry.at("read", &self.live)?.file_name();
            if name != within(self.is_log_dir()) && name != LOST_AND_FOUND {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The runs that have a work folder for this directory, oldest first.
    ///
    /// # Errors
    /// Fails if the folder cannot be read. A missing one is not an error.
    pub fn runs(&self) -> Result<Vec<RunId>, Error> {
        let mut runs = self.shared_runs()?;
        runs.retain(|run| fs::symlink_metadata(self.folder(run)).is_ok());
        Ok(runs)
    }

    /// The runs that have a folder at this place, be it for another directory or empty, oldest first.
    fn shared_runs(&self) -> Result<Vec<RunId>, Error> {
        let root = self.root();
        let entries = match fs::read_dir(&root) {
            Ok(entries) => entries,
            Err(error) if is_gone(&error) => return Ok(Vec::new()),
            Err(error) => return Err(error).at("read", &root),
        };
        let mut runs = Vec::new();
        for entry in entries {
            let entry = entry.at("read", &root)?;
            runs.extend(entry.file_name().to_str().and_then(|name| name.parse::<RunId>().ok()));
        }
        runs.sort();
        Ok(runs)
    }

    /// Removes the work folder of a run, and its parents if they are empty. Returns whether it existed.
    ///
    /// # Errors
    /// Fails if a file cannot be removed.
    pub fn remove(&self, run: &RunId) -> Result<bool, Error> {
        let folder = self.folder(run);
        let removed = match fs::remove_dir_all(&folder) {
            Ok(()) => true,
            Err(error) if is_gone(&error) => false,
            Err(error) => return Err(error).at("remove", &folder),
        };
        self.prune(Some(run));
        Ok(removed)
    }

    /// Removes the empty folders of runs except those in `keep`, and returns these runs. A removal that was cut short or denied leaves
    /// such a folder, and it belongs to no directory.
    pub(crate) fn remove_empty(&self, keep: &[RunId]) -> Result<Vec<RunId>, Error> {
        let mut runs = self.shared_runs()?;
        runs.retain(|run| !keep.contains(run) && fs::remove_dir(self.root().join(run.as_str())).is_ok());
        self.prune(None);
        Ok(runs)
    }

    /// Removes the shared folders if they are empty, that is, if no other directory or run uses them.
    pub(crate) fn prune(&self, run: Option<&RunId>) {
        let root = self.root();
        if let Some(run) = run {
            fs::remove_dir(root.join(run.as_str())).ok();
        }
        tidy(&root);
    }
}

/// Created by mkfs in the root of an ext filesystem.
pub(crate) const LOST_AND_FOUND: &str = "lost+found";

/// Whether the folder of all runs can be created. Its parent must exist, or be a folder that kbo creates along with it.
pub fn has_room_for(root: &Path) -> bool {
    let Some(beside) = root.parent() else { return false };
    beside.is_dir() || (is_within(beside) && beside.parent().is_some_and(Path::is_dir))
}

/// Removes the folder of all runs if it is empty, and the shelter or the subfolder of a mount point that contains it.
pub fn tidy(root: &Path) {
    fs::remove_dir(root).ok();
    if let Some(beside) = root.parent().filter(|beside| is_within(beside)) {
        fs::remove_dir(beside).ok();
    }
}

fn is_within(folder: &Path) -> bool {
    folder.ends_with(WITHIN_LOG_DIR) || folder.ends_with(FOLDER) || shelter::is_one(folder)
}

/// Refuses nested directories, since the work folder of the inner one would be inside the outer one.
///
/// # Errors
/// [`Error::State`], which names both directories.
pub fn check_apart(dirs: &[DirSpec]) -> Result<(), Error> {
    let places = dirs.iter().map(Place::of).collect::<Result<Vec<_>, _>>()?;
    for (outer, outer_spec) in places.iter().zip(dirs) {
        for (inner, inner_spec) in places.iter().zip(dirs) {
            if !std::ptr::eq(outer, inner) && inner.live.starts_with(&outer.live) {
                return Err(Error::State {
                    what: format!("{} is inside {}", inner_spec.label, outer_spec.label),
                    hint: Some("configure directories that are not nested"),
                });
            }
        }
    }
    Ok(())
}

/// Like `mkdir -p` with mode 0700. It retries, since another run may remove an empty folder between two steps.
pub(crate) fn create_all(folder: &Path) -> Result<(), Error> {
    let mut tries = 0;
    loop {
        match fs::DirBuilder::new().recursive(true).mode(0o700).create(folder) {
            Ok(()) => return Ok(()),
            // "Already exists" counts too: the folder existed for mkdir, but was gone at the next check.
            Err(error)
                if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::AlreadyExists) && tries < 64 =>
            {
                tries += 1;
            }
            Err(error) => return Err(error).at("create", folder),
        }
    }
}

/// Syncs a directory, which makes its entries durable.
pub(crate) fn sync_dir(path: &Path) -> Result<(), Error> {
    fs::File::open(path).and_then(|dir| dir.sync_all()).at("sync", path)
}

/// Maximum number of links in a path, as in the kernel.
const MAX_LINKS: usize = 40;

/// Resolves the symbolic links in a path. Parts that do not exist are appended unchanged.
///
/// Only follows links that nobody but root and this user can change. kbo works here with root's rights, and other links
/// could lead it anywhere.
pub(super) fn resolve(path: &Path) -> Result<PathBuf, Error> {
    let normal = path.is_absolute() && !path.components().any(|part| matches!(part, Component::ParentDir));
    if !normal {
        return Err(Error::state(format!(
            "{} is not an absolute path without `..`",
            path.display()
        )));
    }
    let mut resolved = PathBuf::from("/");
    let mut left: Vec<OsString> = parts(path);
    let mut links = 0;
    // The last link, and the number of path components that were left after it.
    let mut last_link: Option<(PathBuf, usize)> = None;
    while let Some(part) = left.pop() {
        if part == ".." {
            resolved.pop();
            continue;
        }
        let next = resolved.join(&part);
        let meta = match fs::symlink_metadata(&next) {
            Ok(meta) => meta,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                // The missing part belongs to a link's target.
                if let Some((link, _)) = last_link.filter(|(_, rest)| left.len() >= *rest) {
                    return Err(Error::state(format!("{} is a dangling symbolic link", link.display())));
                }
                resolved = next;
                resolved.extend(left.iter().rev());
                return Ok(resolved);
            }
            Err(error) => return Err(error).at("resolve", path),
        };
        // The root of another process only looks like a link. Its text does not lead there.
        let is_root = part == "root" && resolved.parent() == Some(Path::new("/proc"));
        if !meta.is_symlink() || is_root {
            resolved = next;
            continue;
        }
        links += 1;
        if links > MAX_LINKS {
            return Err(Error::state(format!("{} has too many symbolic links", path.display())));
        }
        let target = fs::read_link(&next).at("read the link", &next)?;
        check_link(path, &next, &meta, &resolved)?;
        last_link = Some((next, left.len()));
        if target.is_absolute() {
            resolved = PathBuf::from("/");
        }
        left.extend(parts(&target));
    }
    Ok(resolved)
}

/// The components of a path, last one first.
fn parts(path: &Path) -> Vec<OsString> {
    let named = path.components().rev().filter_map(|part| match part {
        Component::Normal(name) => Some(name.to_owned()),
        Component::ParentDir => Some("..".into()),
        _ => None,
    });
    named.collect()
}

/// Refuses a link that other users can change: they own it, or can write to its directory.
fn check_link(path: &Path, link: &Path, meta: &Metadata, parent: &Path) -> Result<(), Error> {
    let holder = fs::metadata(parent).at("access", parent)?;
    let is_sticky = holder.mode() & 0o1000 != 0;
    let is_safe = is_trusted(meta.uid()) && is_trusted(holder.uid()) && (holder.mode() & 0o022 == 0 || is_sticky);
    if is_safe {
        return Ok(());
    }
    let whose = if is_trusted(meta.uid()) {
        holder.uid()
    } else {
        meta.uid()
    };
    let whose = match is_trusted(whose) {
        true => "others".to_owned(),
        false => format!("user {whose}"),
    };
    Err(Error::State {
        what: format!(
            "{} contains the symbolic link {}, which {whose} can change",
            path.display(),
            link.display()
        ),
        hint: Some("use the resolved path in kbo.toml, or make root the owner of the link and its directory"),
    })
}

/// Whether the user is root or the current one.
pub(super) fn is_trusted(uid: u32) -> bool {
    uid == 0 || uid == rustix::process::geteuid().as_raw()
}

/// Whether one of kbo's folders belongs to the user who owns the directory `live`, as after a `chown -R`.
pub(super) fn is_given_away(folder: &Path, live: &Path) -> bool {
    let owner = |path: &Path| fs::symlink_metadata(path).ok().map(|meta| meta.uid());
    owner(folder).is_some_and(|uid| !is_trusted(uid) && owner(live) == Some(uid))
}

/// Makes a work folder private again, except for the companion's own trees in it. With a symbolic link among kbo's files it stays as it is.
fn reclaim(folder: &Path, depth: usize) -> io::Result<()> {
    let dir = open_unlinked(folder)?;
    let before = dir.metadata()?;
    if !before.is_dir() {
        return Err(io::ErrorKind::NotADirectory.into());
    }
    let give = |uid, mode| fchown(&dir, Some(uid), None).and_then(|()| dir.set_permissions(mode));
    give(rustix::process::geteuid().as_raw(), fs::Permissions::from_mode(0o700))?;
    let inner = fs::read_dir(folder)?.try_for_each(|entry| {
        let entry = entry?;
        let (path, kind) = (entry.path(), entry.file_type()?);
        let is_own = kind.is_dir() && depth > 0 && !path.ends_with("stage") && !path.ends_with("discarded");
        if is_own || kind.is_symlink() {
            optional(reclaim(&path, depth.saturating_sub(1)))?;
        }
        Ok(())
    });
    inner.inspect_err(|_: &io::Error| drop(give(before.uid(), before.permissions())))
}

/// Checks that a work folder is private, if it exists.
///
/// # Errors
/// Fails if another user owns it or can write to it, or if it is a symbolic link.
pub fn check_folder(folder: &Path) -> Result<(), Error> {
    let meta = match fs::symlink_metadata(folder) {
        Ok(meta) => meta,
        Err(error) if is_gone(&error) => return Ok(()),
        Err(error) => return Err(error).at("access", folder),
    };
    let parent = folder.parent().and_then(|parent| fs::metadata(parent).ok());
    let is_like_its_parent =
        parent.is_some_and(|parent| parent.uid() == meta.uid() && meta.mode() & !parent.mode() & 0o022 == 0);
    let wrong = if meta.is_symlink() {
        "is a symbolic link".to_owned()
    } else if !meta.is_dir() {
        "is not a directory".to_owned()
    } else if claim::is_entered() || (is_like_its_parent && renames::is_shared_at(folder)) {
        // Its host decides on owners and modes. Those who can write to it can also replace it.
        return Ok(());
    } else if !is_trusted(meta.uid()) {
        format!("belongs to user {}", meta.uid())
    } else if meta.mode() & 0o022 != 0 {
        format!("is writable by other users (mode {:o})", meta.mode() & 0o7777)
    } else {
        return Ok(());
    };
    Err(Error::State {
        what: format!(
            "the work folder {} {wrong}: other users could change its contents",
            folder.display()
        ),
        hint: Some(
            "check its contents and remove it (kbo creates a new one), or make root its owner and set mode 0700",
        ),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg_attr(not(feature = "thorough"), ignore = "thousands of folders")]
    fn a_folder_is_made_while_neighbours_remove_it() {
        let place = tempfile::tempdir().unwrap();
        let root = place.path().join(".kbo");
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    for _ in 0..2_000 {
                        create_all(&root).unwrap();
                        tidy(&root);
                    }
                });
            }
        });
        fs::write(&root, "").unwrap();
        assert!(create_all(&root).is_err(), "there is a file of that name");
    }
}
