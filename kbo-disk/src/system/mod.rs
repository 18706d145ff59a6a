//! What kbo needs of its system, on Linux and on macOS. The central machine may be either, and nodes are Linux. What its other modules
//! read in `/proc` is about containers and hung disks, and they do without.
//!
//! Where Linux has a better way through `/proc`, the choice is made at run time. So a Linux without `/proc` takes most ways of a Mac, and
//! the tests can run them.

mod files;
mod handover;
pub mod linux;
mod process;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};

pub use files::*;
pub use handover::{PrivateFile, SecretPipe};
pub use process::*;

/// Whether this machine can be a node.
pub const IS_LINUX: bool = cfg!(target_os = "linux");

fn has_proc() -> bool {
    IS_LINUX && Path::new("/proc/self/fd").is_dir()
}

/// Where this user's engines usually listen, apart from Docker's own place.
pub fn engine_sockets() -> Vec<PathBuf> {
    const MACHINE: &str = "podman/podman-machine-default-api.sock";
    const IN_HOME: [&str; 6] = [
        ".docker/desktop/docker.sock",
        ".local/share/containers/podman/machine/qemu/podman.sock",
        ".docker/run/docker.sock",
        ".colima/default/docker.sock",
        ".orbstack/run/docker.sock",
        ".rd/docker.sock",
    ];
    let runtime = std::env::var_os("XDG_RUNTIME_DIR").map(PathBuf::from);
    let runtime = runtime.unwrap_or_else(|| format!("/run/user/{}", rustix::process::geteuid().as_raw()).into());
    let mut all = Vec::from(["docker.sock", "podman/podman.sock", MACHINE].map(|path| runtime.join(path)));
    all.push("/run/podman/podman.sock".into());
    if let Some(home) = std::env::home_dir() {
        all.extend(IN_HOME.map(|path| home.join(path)));
    }
    // macOS gives each user a folder of their own. On Linux, anybody could listen there.
    if !IS_LINUX {
        all.push(std::env::temp_dir().join(MACHINE));
    }
    all
}
