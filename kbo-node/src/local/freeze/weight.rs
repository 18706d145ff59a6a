//! The CPU weight of a helper container during a freeze.
//!
//! A helper has a low weight, so that it leaves the processors to Kafka. But frozen nodes wait for the slowest helper, and on a busy
//! machine the low weight would make the freeze several times as long. The engine could change the weight too, but is slow just then.

use std::fs;
use std::path::{Path, PathBuf};

use kbo_transport::carriers::docker::inside::CGROUPS_IN_HELPER;

/// Gives this helper the weight of an ordinary container until it is dropped.
pub(super) struct FullWeight {
    file: PathBuf,
    before: u64,
}

impl FullWeight {
    /// Does nothing outside a helper, in a helper that has that weight already, or where the weight cannot be changed.
    pub(super) fn take() -> Option<Self> {
        let cgroups = fs::read_to_string("/proc/self/cgroup").ok()?;
        Self::take_in(Path::new(CGROUPS_IN_HELPER), &cgroups)
    }

    /// `cgroups` has a line `number:controllers:path` for each hierarchy below `root`. That of cgroup v2 names no controllers.
    fn take_in(root: &Path, cgroups: &str) -> Option<Self> {
        cgroups.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
            // Under systemd, crun may put the processes one level below the cgroup that competes with other containers.
            let path = path.strip_suffix("/container").unwrap_or(path);
            if controllers.is_empty() {
                Self::raise(root.join(path).join("cpu.weight"), 100)
            } else if controllers.split(',').any(|controller| controller == "cpu") {
                Self::raise(root.join("cpu").join(path).join("cpu.shares"), 1024)
            } else {
                None
            }
        })
    }

    fn raise(file: PathBuf, ordinary: u64) -> Option<Self> {
        let before = fs::read_to_string(&file).ok()?.trim().parse().ok()?;
        if before >= ordinary {
            return None;
        }
        set(&file, ordinary);
        Some(Self { file, before })
    }
}

impl Drop for FullWeight {
    fn drop(&mut self) {
        set(&self.file, self.before);
    }
}

fn set(file: &Path, weight: u64) {
    if let Err(error) = fs::write(file, weight.to_string()) {
        tracing::debug!(file = %file.display(), %error, "the helper keeps its weight");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_low_weight_is_raised_and_put_back_and_a_high_one_stays() {
        let one = "5:cpuset:/\n3:cpu,cpuacct:/docker/aa11\n0::/docker/aa11\n";
        let two = "0::/machine.slice/libpod-bb22.scope/container\n";
        for (cgroups, file, before, during) in [
            (one, "cpu/docker/aa11/cpu.shares", "128", "1024"),
            (one, "cpu/docker/aa11/cpu.shares", "4096", "4096"),
            (two, "machine.slice/libpod-bb22.scope/cpu.weight", "5", "100"),
        ] {
            let root = tempfile::tempdir().unwrap();
            let file = root.path().join(file);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(&file, format!("{before}\n")).unwrap();

            let weight = FullWeight::take_in(root.path(), cgroups);
            assert_eq!(fs::read_to_string(&file).unwrap().trim(), during);
            drop(weight);
            assert_eq!(fs::read_to_string(&file).unwrap().trim(), before);
        }
    }
}
