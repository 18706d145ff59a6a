//! Where engines have their sockets: on this machine, and on their own, which may be a virtual one behind a forwarded socket.

use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use bollard::Docker;
use bollard::models::SystemVersion;
use kbo_disk::system;

use super::requests;

/// Default path of Docker's socket.
pub const DOCKER_SOCKET: &str = "/var/run/docker.sock";

/// The sockets of this machine at which this user's Docker and Podman usually listen, if they accept a connection.
pub fn listening() -> Vec<String> {
    let all = std::iter::once(PathBuf::from(DOCKER_SOCKET)).chain(system::engine_sockets());
    let mut seen = std::collections::BTreeSet::new();
    all.filter(|path| seen.insert(path.canonicalize().ok()) && UnixStream::connect(path).is_ok())
        .filter_map(|path| path.into_os_string().into_string().ok())
        .collect()
}

/// The command that gives this machine's Podman a socket, if it has none. Podman itself needs none, so that is the usual state.
pub fn podman_hint() -> Option<String> {
    let path = std::env::var_os("PATH")?;
    std::env::split_paths(&path).find(|dir| dir.join("podman").is_file())?;
    let user = if rustix::process::geteuid().is_root() {
        ""
    } else {
        " --user"
    };
    let is_served = listening().iter().any(|socket| socket.contains("podman"));
    let command = if system::IS_LINUX {
        format!("systemctl{user} enable --now podman.socket")
    } else {
        "podman machine start".to_owned()
    };
    (!is_served).then(|| format!("for Podman, run `{command}`"))
}

/// Paths that the socket of the engine at `host` may have on the engine's machine, the most likely first.
pub(crate) async fn on_its_machine(docker: &Docker, version: &SystemVersion, host: &str) -> Vec<String> {
    let component = |name: &str| {
        version
            .components
            .iter()
            .flatten()
            .find(|one| one.name.starts_with(name))
    };
    if component("Podman").is_some() {
        // A guess would do harm: Podman makes a directory of a missing source.
        let info = requests::of_podman(docker, "/info").await.unwrap_or_default();
        let told = info["host"]["remoteSocket"]["path"].as_str().unwrap_or_default();
        let told = told.trim_start_matches("unix:").trim_start_matches("//");
        if told.starts_with('/') {
            return vec![told.to_owned()];
        }
    }
    // Rootless Docker has its socket beside the folder of its RootlessKit.
    let rootless = component("rootlesskit").and_then(|kit| {
        let details = serde_json::to_value(&kit.details).ok()?;
        Some(Path::new(details["StateDir"].as_str()?).with_file_name("docker.sock"))
    });
    let rootless = rootless.map(|path| path.display().to_string());
    let mut all = Vec::from_iter(rootless);
    for socket in host.strip_prefix("unix://").into_iter().chain([DOCKER_SOCKET]) {
        if !all.iter().any(|known| known == socket) {
            all.push(socket.to_owned());
        }
    }
    all
}
