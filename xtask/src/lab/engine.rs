//! The machine's container engine. If none is running, the lab starts one and stops it later.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use serde::{Deserialize, Serialize};

use super::shell::Cmd;
use super::{packages, paths};

pub(super) const SOCKET: &str = "unix:///var/run/docker.sock";
/// Record of the engine that the lab started. It is next to the socket because all clones share the engine.
const RECORD: &str = "/run/kbo-lab-engine.json";
/// Every [`Engine`] has a shared lock on this file, so that a cluster that goes down does not take the engine from other tests.
const USERS: &str = "/run/kbo-lab-engine.lock";

/// The cgroup of [`weigh_like_a_service`], beside those of the containers.
const GROUP: &str = "/sys/fs/cgroup/cpu/docker/kbo-lab-engine";

/// The engine enables IP forwarding and never disables it.
const IP_FORWARD: &str = "/proc/sys/net/ipv4/ip_forward";

/// Time limit for dockerd to end. It waits for its containers, including Kafka.
const STOP_LIMIT: Duration = Duration::from_secs(60);

/// Name of the data root of [`Engine::for_tests`].
const IN_MEMORY: &str = "engine-in-memory";

/// A running engine.
pub(super) struct Engine {
    started: bool,
    in_use: File,
}

#[derive(Serialize, Deserialize)]
struct Record {
    pid: u32,
    data_root: PathBuf,
    had_docker0: bool,
    ip_forward: Option<String>,
    firewall: Option<String>,
}

/// Returns a docker command for the machine's engine. Ignores `DOCKER_HOST` and similar variables.
pub(super) fn docker() -> Cmd {
    Cmd::new("docker").args(["--host", SOCKET])
}

/// Whether the machine's engine is running.
pub(super) fn answers() -> bool {
    docker().args(["version", "--format", "{{.Server.Version}}"]).succeeds()
}

impl Engine {
    /// Uses the running engine, or starts one.
    pub(super) fn ensure() -> Result<Self> {
        Self::ensure_in(|| Ok(paths::cache_dir()?.join("engine")))
    }

    /// The same for tests. A new engine keeps images and containers in memory if there is enough: every helper container gets a copy
    /// of kbo, and its end makes the kernel flush the whole filesystem. Volumes stay on the disk.
    pub(super) fn for_tests() -> Result<Self> {
        const MOUNT: &str = r#"
            mkdir -p "$0" "$1"
            mountpoint -q "$0" || mount -t tmpfs -o mode=710 tmpfs "$0"
            mkdir -p "$0/volumes"
            mountpoint -q "$0/volumes" || mount --bind "$1" "$0/volumes""#;
        if !has_memory_to_spare() {
            return Self::ensure();
        }
        Self::ensure_in(|| {
            let cache = paths::cache_dir()?;
            let (root, volumes) = (cache.join(IN_MEMORY), cache.join("engine-volumes"));
            Cmd::new("sh").args(["-ec", MOUNT]).args([&root, &volumes]).run()?;
            Ok(root)
        })
    }

    fn ensure_in(data_root: fn() -> Result<PathBuf>) -> Result<Self> {
        let in_use = users()?;
        in_use.lock_shared().with_context(|| format!("cannot lock {USERS}"))?;
        if answers() {
            return Ok(Self { started: false, in_use });
        }
        let data_root = data_root()?;
        crate::say("lab: starting dockerd, because no engine is running");
        let firewall = Cmd::new("iptables-save").output().ok();
        let ip_forward = fs::read_to_string(IP_FORWARD).ok();
        let had_docker0 = Path::new("/sys/class/net/docker0").exists();
        launch(Record {
            pid: 0,
            data_root,
            had_docker0,
            ip_forward,
            firewall,
        })?;
        Ok(Self { started: true, in_use })
    }

    /// Stops the engine if [`Engine::ensure`] started it.
    pub(super) fn release(self) -> Result<()> {
        self.in_use.unlock().with_context(|| format!("cannot unlock {USERS}"))?;
        if self.started { stop_ours() } else { Ok(()) }
    }
}

/// Whether the images of seven engines, 4 GB, fit into memory beside the clusters and a compiler.
pub(super) fn has_memory_to_spare() -> bool {
    let machine = rustix::system::sysinfo();
    u128::from(machine.totalram) * u128::from(machine.mem_unit) >= 15 << 30
}

fn users() -> Result<File> {
    File::create(USERS).with_context(|| format!("cannot create {USERS}"))
}

/// Starts dockerd with the data root from the record, saves its pid, and waits until it answers.
fn launch(mut record: Record) -> Result<()> {
    let log = paths::cache_dir()?.join("engine.log");
    let dockerd = packages::find("dockerd").context("dockerd is not installed")?;
    let mut child = Cmd::new(dockerd)
        .arg("--host")
        .arg(SOCKET)
        .arg("--data-root")
        .arg(&record.data_root)
        .spawn_logged(&log)?;
    record.pid = child.id();
    fs::write(RECORD, serde_json::to_vec_pretty(&record)?).with_context(|| format!("cannot write {RECORD}"))?;
    let begun = Instant::now();
    while !answers() {
        if let Some(status) = child.try_wait().context("cannot wait for dockerd")? {
            bail!("dockerd ended ({status}); see {}", log.display());
        }
        if begun.elapsed() > Duration::from_secs(60) {
            bail!("dockerd does not answer after 60 s; see {}", log.display());
        }
        std::thread::sleep(Duration::from_millis(200));
    }
    Ok(())
}

/// Returns the record of the engine if a lab of any clone started it. Otherwise returns `None`.
fn ours() -> Result<Option<Record>> {
    if !Path::new(RECORD).exists() {
        return Ok(None);
    }
    let text = fs::read(RECORD).with_context(|| format!("cannot read {RECORD}"))?;
    let record: Record = serde_json::from_slice(&text).with_context(|| format!("{RECORD} is damaged"))?;
    Ok(is_ours(&record).then_some(record))
}

/// Whether a lab started the engine, and may therefore restart it.
pub(super) fn is_the_labs() -> Result<bool> {
    Ok(ours()?.is_some())
}

/// Gives the lab's engine the weight of one container, as systemd does. Started by hand, each of its threads weighs as much as all
/// containers together, and they stand still whenever it creates or removes some.
pub(crate) fn weigh_like_a_service() -> Result<()> {
    let group = Path::new(GROUP);
    let (Some(record), true) = (ours()?, group.parent().is_some_and(Path::is_dir)) else {
        return Ok(());
    };
    fs::create_dir_all(group).with_context(|| format!("cannot create {GROUP}"))?;
    let engine = record.pid.to_string();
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
    let Some(record) = ours()? else {
        bail!("the lab did not start this machine's engine, so it must not restart it");
    };
    stop(&record)?;
    launch(record)
}

/// Stops dockerd and waits for its end. It stops its containers first.
fn stop(record: &Record) -> Result<()> {
    Cmd::new("kill").arg(record.pid.to_string()).run()?;
    let begun = Instant::now();
    while is_ours(record) {
        if begun.elapsed() > STOP_LIMIT {
            bail!("dockerd (pid {}) does not stop", record.pid);
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    Ok(())
}

/// Stops the engine if a lab of any clone started it, unless a test uses it. Also restores the machine's network settings.
pub(super) fn stop_ours() -> Result<()> {
    let alone = users()?;
    if alone.try_lock().is_err() {
        return Ok(());
    }
    if let Some(record) = ours()? {
        stop(&record)?;
        // Only a benchmark creates it.
        let _ = fs::remove_dir(GROUP);
        if !record.had_docker0 && Path::new("/sys/class/net/docker0").exists() {
            Cmd::new("ip").args(["link", "delete", "docker0"]).run()?;
        }
        restore_firewall(&record)?;
        if let Some(value) = &record.ip_forward {
            fs::write(IP_FORWARD, value).with_context(|| format!("cannot write {IP_FORWARD}"))?;
        }
        if record.data_root.ends_with(IN_MEMORY) {
            // Lazily, which takes the mounts below it along.
            Cmd::new("umount").arg("--lazy").arg(&record.data_root).run()?;
        }
    }
    match fs::remove_file(RECORD) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(error).with_context(|| format!("cannot remove {RECORD}"))
        }
        _ => Ok(()),
    }
}

/// Whether the recorded process is still running, and not a later one with the same number.
fn is_ours(record: &Record) -> bool {
    let proc_dir = PathBuf::from(format!("/proc/{}", record.pid));
    let zombie = fs::read_to_string(proc_dir.join("stat")).is_ok_and(|stat| stat.contains(") Z "));
    let line = fs::read(proc_dir.join("cmdline")).unwrap_or_default();
    let line = String::from_utf8_lossy(&line).into_owned();
    !zombie && line.contains("dockerd") && line.contains(&*record.data_root.to_string_lossy())
}

fn restore_firewall(record: &Record) -> Result<()> {
    let Some(rules) = &record.firewall else { return Ok(()) };
    let file = paths::cache_dir()?.join("firewall.saved");
    // iptables-save only lists tables in use, so clear those that the engine has added. Leave out the rules for the
    // bridge of the VMs, which belong to another lab.
    let kept = rules.lines().filter(|line| !line.contains(super::vm::BRIDGE));
    let mut text: String = kept.map(|line| format!("{line}\n")).collect();
    for table in ["filter", "nat"] {
        if !text.contains(&format!("*{table}\n")) {
            text.push_str(&format!("*{table}\n"));
            let chains: &[&str] = if table == "nat" {
                &["PREROUTING", "INPUT", "OUTPUT", "POSTROUTING"]
            } else {
                &["INPUT", "FORWARD", "OUTPUT"]
            };
            for chain in chains {
                text.push_str(&format!(":{chain} ACCEPT [0:0]\n"));
            }
            text.push_str("COMMIT\n");
        }
    }
    fs::write(&file, text)?;
    Cmd::new("iptables-restore").stdin(&file)?.run()?;
    fs::remove_file(&file)?;
    super::vm::open_firewall()
}
