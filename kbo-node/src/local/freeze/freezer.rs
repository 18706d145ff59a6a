//! The freezer of a container's cgroup. It has the same effect as an engine's pause, without the engine.
//!
//! A busy engine takes hundreds of milliseconds to pause a container, and a hung engine cannot unpause it. The kernel's
//! freezer takes less than one, and is controlled by a file. In cgroup v2 this is `cgroup.freeze`, and `cgroup.events`
//! shows when all threads are frozen. In v1 it is `freezer.state`.

use std::fs::{self, DirEntry};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use kbo_core::ports::node::{NodeError, NodeErrorKind};
use kbo_transport::carriers::docker::inside::CGROUPS_IN_HELPER;
use serde::{Deserialize, Serialize};

/// Possible mount points of the machine's cgroups.
pub(crate) const ROOTS: [&str; 2] = [CGROUPS_IN_HELPER, "/sys/fs/cgroup"];

/// Maximum depth of a container's cgroup below the root.
const DEEPEST: usize = 8;

/// Interval for checking whether all threads are frozen.
const LOOK: Duration = Duration::from_micros(200);

/// Interval for repeating the request in cgroup v1, where a thread that is forked at the same time may escape the first
/// one.
const TELL_AGAIN: Duration = Duration::from_millis(10);

/// The cgroup of a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Freezer {
    dir: PathBuf,
    version: Version,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Version {
    /// cgroup v1, with a separate hierarchy for the freezer.
    One,
    /// cgroup v2, the unified hierarchy.
    Two,
}

impl Freezer {
    /// Finds the cgroup of the container with this id, or that of a service by its path, in the first of `roots` that contains cgroups.
    ///
    /// # Errors
    /// Fails if there is no writable cgroup: the machine has no cgroups, a rootless engine has none delegated, or the
    /// engine is on another machine.
    pub(crate) fn find(roots: &[PathBuf], id: &str) -> Result<Self, NodeError> {
        let of_service = id.strip_prefix('/');
        let cannot = |why: String| {
            let what = of_service.map_or("container", |_| "service");
            NodeError::new(NodeErrorKind::State, format!("its {what} cannot be frozen: {why}"))
        };
        let root = roots.iter().find_map(|root| {
            let is_unified = |root: &PathBuf| root.join("cgroup.controllers").exists();
            // systemd gives its units no cgroups in the freezer of v1. In its hybrid layout they have some in v2.
            let hybrid = of_service.is_some().then(|| root.join("unified"));
            let alone = Some(root.join("freezer")).filter(|dir| of_service.is_none() && dir.is_dir());
            let unified = [root.clone()].into_iter().chain(hybrid).find(is_unified);
            let unified = unified.map(|root| (root, Version::Two));
            unified.or(alone.map(|root| (root, Version::One)))
        });
        let Some((root, version)) = root else {
            let lacking = of_service.map_or(
                "cgroups with a freezer",
                |_| "cgroup v2, in which alone a unit has a freezer",
            );
            return Err(cannot(format!("this machine has no {lacking}")));
        };
        let dir = of_service.map(|path| root.join(path));
        let dir = dir.or_else(|| search(&root, id, DEEPEST)).ok_or_else(|| {
            cannot(format!("there is no cgroup of container {id} in {}", root.display()))
                // A slow engine may still say that it runs.
                .hint("it may have just ended; if it still runs, its engine must run directly on this machine, and not in another container")
        })?;
        let freezer = Self { dir, version };
        let switch = freezer.switch();
        match fs::OpenOptions::new().write(true).open(&switch) {
            Ok(_) => Ok(freezer),
            Err(error) => Err(cannot(format!("{} cannot be written: {error}", switch.display())).hint(
                match of_service {
                    Some(_) => "kbo must be root on the node (`become = true`), and Linux be 5.2 or later",
                    None => {
                        "kbo must be root on the node (`become = true`), and a rootless engine needs a delegated cgroup"
                    }
                },
            )),
        }
    }

    /// The file that controls the freezer.
    fn switch(&self) -> PathBuf {
        self.dir.join(match self.version {
            Version::One => "freezer.state",
            Version::Two => "cgroup.freeze",
        })
    }

    /// Freezes the container, and returns when all threads are frozen.
    ///
    /// # Errors
    /// `AlreadyExists` where somebody else has frozen it; `TimedOut` where not all threads stood still by `until`: then it runs again;
    /// `NotFound` where its container has ended.
    pub(crate) fn freeze(&self, until: Instant) -> io::Result<()> {
        if self.is_freeze_requested()? || self.is_frozen()? {
            let text = "it has already been paused by somebody else";
            return Err(io::Error::new(io::ErrorKind::AlreadyExists, text));
        }
        // The container may be frozen from the first request on, so thaw it after any error.
        self.request_and_await_freeze(until).inspect_err(|_| self.thaw())
    }

    fn request_and_await_freeze(&self, until: Instant) -> io::Result<()> {
        loop {
            self.tell(true)?;
            let told = Instant::now();
            while told.elapsed() < TELL_AGAIN || self.version == Version::Two {
                if self.is_frozen()? {
                    return Ok(());
                }
                if self.has_ended() {
                    let text = "its processes have just ended";
                    return Err(io::Error::new(io::ErrorKind::NotFound, text));
                }
                if Instant::now() >= until {
                    let text = "some of its threads were not frozen in time";
                    return Err(io::Error::new(io::ErrorKind::TimedOut, text));
                }
                std::thread::sleep(LOOK);
            }
        }
    }

    /// Whether all threads are frozen. An empty cgroup v2 does not count.
    ///
    /// # Errors
    /// Fails if the cgroup no longer exists.
    pub(crate) fn is_frozen(&self) -> io::Result<bool> {
        match self.version {
            Version::One => Ok(fs::read_to_string(self.switch())?.trim() == "FROZEN"),
            Version::Two => {
                let events = fs::read_to_string(self.dir.join("cgroup.events"))?;
                let says = |line: &str| events.lines().any(|said| said == line);
                Ok(says("frozen 1") && says("populated 1"))
            }
        }
    }

    /// Whether its container has ended: the cgroup is gone, or no process is left in it. Of cgroup v1 only the first can be told.
    pub(crate) fn has_ended(&self) -> bool {
        match (self.version, fs::read_to_string(self.dir.join("cgroup.events"))) {
            (Version::Two, Ok(events)) => events.lines().any(|said| said == "populated 0"),
            _ => !self.dir.exists(),
        }
    }

    /// Whether freezing stops this process.
    pub(crate) fn has(&self, pid: u32) -> bool {
        has(&self.dir, &pid.to_string())
    }

    /// Whether freezing has been requested, even if it is not complete.
    fn is_freeze_requested(&self) -> io::Result<bool> {
        let said = fs::read_to_string(self.switch())?;
        Ok(!matches!(said.trim(), "THAWED" | "0"))
    }

    fn tell(&self, freeze: bool) -> io::Result<()> {
        let word = match (self.version, freeze) {
            (Version::One, true) => "FROZEN",
            (Version::One, false) => "THAWED",
            (Version::Two, true) => "1",
            (Version::Two, false) => "0",
        };
        fs::write(self.switch(), word)
    }

    /// Thaws the container. Returns when this has succeeded, or when the container no longer exists.
    pub(crate) fn thaw(&self) {
        while let Err(error) = self.tell(false) {
            if !self.dir.exists() {
                return;
            }
            tracing::error!(cgroup = %self.dir.display(), %error, "cannot thaw a container; trying again");
            std::thread::sleep(TELL_AGAIN);
        }
    }

    /// Moves this process out of its current cgroups, so that it survives the end of the session or container that it
    /// was started in. Ignores failures.
    pub(crate) fn leave_others(&self) {
        let hierarchy = self
            .dir
            .ancestors()
            .filter(|dir| dir.join("cgroup.procs").exists())
            .last();
        let Some(root) = hierarchy else { return };
        // In cgroup v1, each controller has its own hierarchy beside the freezer's.
        let beside = root.parent().filter(|_| self.version == Version::One);
        let beside = beside
            .and_then(|all| fs::read_dir(all).ok())
            .into_iter()
            .flatten()
            .flatten();
        for dir in beside.map(|entry| entry.path()).chain([root.to_owned()]) {
            if let Err(error) = fs::write(dir.join("cgroup.procs"), "0") {
                tracing::debug!(cgroup = %dir.display(), %error, "not entered");
            }
        }
    }
}

/// Whether a process is in a cgroup or below it.
fn has(dir: &Path, pid: &str) -> bool {
    let own = fs::read_to_string(dir.join("cgroup.procs")).unwrap_or_default();
    let mut below = fs::read_dir(dir).into_iter().flatten().flatten();
    own.lines().any(|line| line == pid) || below.any(|entry| entry.path().is_dir() && has(&entry.path(), pid))
}

/// Finds the directory of a container's cgroup. Engines name it `<id>`, `docker-<id>.scope` or `libpod-<id>.scope`.
fn search(dir: &Path, id: &str, deep: usize) -> Option<PathBuf> {
    let entries = fs::read_dir(dir).ok()?.flatten();
    let is_dir = |entry: &DirEntry| entry.file_type().is_ok_and(|kind| kind.is_dir());
    let dirs: Vec<PathBuf> = entries.filter(is_dir).map(|entry| entry.path()).collect();
    let is_it = |path: &&PathBuf| {
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let scope = name.strip_suffix(".scope").unwrap_or(name);
        // `libpod-conmon-<id>.scope` contains the monitor process, not the container.
        !id.is_empty() && !scope.contains("conmon") && (scope == id || scope.ends_with(&format!("-{id}")))
    };
    if let Some(found) = dirs.iter().find(is_it) {
        return Some(found.clone());
    }
    let deep = deep.checked_sub(1)?;
    dirs.iter().find_map(|dir| search(dir, id, deep))
}

#[cfg(test)]
pub(crate) mod testing;

#[cfg(test)]
mod tests {
    use super::testing::{Frozen, Scripted};
    use super::*;

    #[test]
    fn a_cgroup_is_found_by_the_containers_id_as_engines_name_it() {
        let root = tempfile::tempdir().unwrap();
        fs::write(root.path().join("cgroup.controllers"), "").unwrap();
        let roots = [PathBuf::from("/nowhere"), root.path().to_owned()];
        for (id, dir) in [
            ("aa11", "system.slice/docker-aa11.scope"),
            ("bb22", "docker/bb22"),
            ("cc33", "machine.slice/libpod-cc33.scope"),
        ] {
            fs::create_dir_all(root.path().join(dir)).unwrap();
            fs::create_dir_all(root.path().join("machine.slice/libpod-conmon-cc33.scope")).unwrap();
            assert!(
                Freezer::find(&roots, id)
                    .unwrap_err()
                    .message
                    .contains("cannot be written")
            );
            fs::write(root.path().join(dir).join("cgroup.freeze"), "0").unwrap();
            assert_eq!(Freezer::find(&roots, id).unwrap().dir, root.path().join(dir));
        }
        let none = Freezer::find(&roots, "dd44").unwrap_err();
        assert!(none.message.contains("no cgroup of container dd44"), "{none:?}");
        assert!(format!("{none:?}").contains("may have just ended"), "{none:?}");
        assert!(
            Freezer::find(&roots[..1], "aa11")
                .unwrap_err()
                .message
                .contains("no cgroups")
        );
    }

    #[test]
    fn whoever_gives_up_a_freeze_thaws() {
        let container = Scripted::new();
        let freezer = Freezer::find(&container.roots(), "id-of-b1").unwrap();
        let late = freezer.freeze(Instant::now()).unwrap_err();
        assert_eq!(late.kind(), io::ErrorKind::TimedOut);
        assert!(!container.is_freeze_requested());
        // Whether it stands still can no longer be told once it was told to.
        let failed = std::thread::scope(|scope| {
            scope.spawn(|| {
                while !container.is_freeze_requested() {
                    std::thread::yield_now();
                }
                fs::remove_file(container.dir().join("cgroup.events")).unwrap();
            });
            freezer.freeze(Instant::now() + Duration::from_secs(60)).unwrap_err()
        });
        assert_eq!(failed.kind(), io::ErrorKind::NotFound);
        assert!(
            !container.is_freeze_requested(),
            "it may stand still, and nobody else would thaw it"
        );
    }

    #[test]
    fn a_container_that_ends_while_it_is_frozen_is_not_waited_for() {
        let container = Scripted::new();
        let freezer = Freezer::find(&container.roots(), "id-of-b1").unwrap();
        container.says("populated 0\nfrozen 0\n");
        let ended = freezer.freeze(Instant::now() + Duration::from_secs(3600)).unwrap_err();
        assert_eq!(ended.kind(), io::ErrorKind::NotFound);
        assert!(freezer.has_ended());
        fs::remove_dir_all(container.dir()).unwrap();
        assert!(freezer.has_ended());
        freezer.thaw();
    }

    #[test]
    fn a_container_stands_still_until_it_is_thawed_and_one_that_others_paused_is_left() {
        for container in Frozen::each("freezing") {
            let freezer = Freezer::find(&container.roots(), container.id()).unwrap();
            let soon = || Instant::now() + Duration::from_secs(5);
            assert!(container.runs());
            freezer.freeze(soon()).unwrap();
            assert!(freezer.is_frozen().unwrap() && container.stands());
            let again = freezer.freeze(soon()).unwrap_err();
            assert_eq!(again.kind(), io::ErrorKind::AlreadyExists);
            assert!(container.stands(), "it stays paused by whoever paused it");
            freezer.thaw();
            assert!(!freezer.is_frozen().unwrap() && container.runs());
        }
    }
}
