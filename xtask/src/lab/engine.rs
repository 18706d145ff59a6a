//! The sandbox's container engine. It runs from its first use until the sandbox ends.

use std::fs;
use std::path::Path;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

use super::shell::{Cmd, end_of_file};
use super::{paths, sandbox};

pub(super) const SOCKET: &str = "unix:///var/run/docker.sock";
const PID: &str = "/run/docker.pid";

/// The cgroup of [`weigh_like_a_service`], beside those of the containers.
const GROUP: &str = "/sys/fs/cgroup/cpu/docker/kbo-lab-engine";

/// Time limit for dockerd to end. It waits for its containers, including Kafka.
const STOP_LIMIT: Duration = Duration::from_secs(60);

/// Returns a docker command for the machine's engine. Ignores `DOCKER_HOST` and similar variables.
pub(super) fn docker() -> Cmd {
    Cmd::new("docker").args(["--host", SOCKET])
}

/// Whether the machine's engine is running.
pub(super) fn answers() -> bool {
    docker().args(["version", "--format", "{{.Server.Version}}"]).succeeds()
}

/// Runs Compose in the folder of a project, and returns its standard output.
pub(crate) fn compose(folder: &Path, args: &[&str]) -> Result<String> {
    let there = Cmd::new("env").arg("--chdir").arg(folder);
    there.args(["docker", "compose"]).args(args).output()
}

/// Where an engine keeps images and containers. Volumes are always on the disk.
#[derive(PartialEq, Eq)]
pub(super) enum Storage {
    Disk,
    /// If there is enough. Every helper container gets a copy of kbo, and its end makes the kernel flush the whole filesystem.
    Memory,
}

/// Starts the engine unless it runs.
pub(super) fn ensure(storage: Storage) -> Result<()> {
    const MOUNT: &str = r#"cd "$0"; mkdir engine volumes
        mount -t tmpfs -o mode=710 tmpfs engine; mkdir engine/volumes; mount --bind volumes engine/volumes"#;
    static STARTING: Mutex<()> = Mutex::new(());
    sandbox::require()?;
    let _alone = STARTING.lock();
    if answers() {
        return Ok(());
    }
    if storage == Storage::Memory && has_memory_to_spare() && !Path::new(paths::SCRATCH).join("engine").exists() {
        Cmd::new("sh").args(["-ec", MOUNT, paths::SCRATCH]).run()?;
    }
    launch()
}

/// Whether the images of seven engines, 4 GB, fit into memory beside the clusters and a compiler.
pub(super) fn has_memory_to_spare() -> bool {
    // It begins with the total in KiB.
    let memory = std::fs::read_to_string("/proc/meminfo").unwrap_or_default();
    memory.split_whitespace().find_map(|word| word.parse::<u64>().ok()) >= Some(15 << 20)
}

/// Starts dockerd, and waits until it answers.
fn launch() -> Result<()> {
    let log = paths::files()?.join("engine.log");
    let mut child = Cmd::new("dockerd")
        .args(["--host", SOCKET, "--data-root"])
        .arg(Path::new(paths::SCRATCH).join("engine"))
        .spawn_logged(&log)?;
    let begun = Instant::now();
    while !answers() {
        if let Some(status) = child.try_wait().context("cannot wait for dockerd")? {
            bail!("dockerd ended ({status}); {}", end_of_file(&log));
        }
        if begun.elapsed() > Duration::from_secs(60) {
            bail!("dockerd does not answer after 60 s; {}", end_of_file(&log));
        }
        std::thread::sleep(Duration::from_millis(200));
    }
    Ok(())
}

/// Gives the lab's engine the weight of one container, as systemd does. Started by hand, each of its threads weighs as much as all
/// containers together, and they stand still whenever it creates or removes some.
pub(crate) fn weigh_like_a_service() -> Result<()> {
    let group = Path::new(GROUP);
    let (Ok(engine), true) = (fs::read_to_string(PID), group.parent().is_some_and(Path::is_dir)) else {
        return Ok(());
    };
    fs::create_dir_all(group).with_context(|| format!("cannot create {GROUP}"))?;
    // Its child is containerd, which starts what runs a container.
    let children = Cmd::new("ps").args(["-o", "pid=,ppid=", "-e"]).output()?;
    let children = children
        .lines()
        .filter_map(|line| line.trim().strip_suffix(&format!(" {engine}")));
    for pid in children.map(str::trim).chain([engine.as_str()]) {
        fs::write(group.join("cgroup.procs"), pid).with_context(|| format!("cannot move {pid} to {GROUP}"))?;
    }
    Ok(())
}

/// Restarts the engine. This ends all containers, like a restart of its service.
pub(super) fn restart() -> Result<()> {
    let pid = fs::read_to_string(PID).context("the engine does not run")?;
    Cmd::new("kill").arg(&pid).run()?;
    let begun = Instant::now();
    // A process that has ended has no program, even before it is reaped.
    while Path::new("/proc").join(&pid).join("exe").exists() {
        if begun.elapsed() > STOP_LIMIT {
            bail!("dockerd (pid {pid}) does not stop");
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    launch()
}
