//! A VM of the lab: a network namespace with a fixed name, and a process tree with its own mounts, pids and host
//! name.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

use super::kafka::Node;
use super::paths;
use super::shell::{Cmd, end_of_file};

/// The bridge that connects all VMs.
pub(super) const BRIDGE: &str = "kbo-br0";
/// Address of this machine on the bridge.
const HOST_ADDRESS: &str = "10.77.0.1/24";
/// First argument of the first process in a VM, which identifies it.
const MARK: &str = "kbo-lab-vm";
/// Directories of a VM, with their modes.
const DIRS: [(&str, u32); 6] = [
    ("data", 0o755),
    ("docker", 0o711),
    ("root", 0o700),
    ("home", 0o755),
    ("tmp", 0o1777),
    ("vartmp", 0o1777),
];

/// Returns the name of a VM's network namespace.
fn netns(node: &Node) -> String {
    format!("kbo-{}", node.name)
}

/// Returns the name of the interface on this machine that leads to the VM. Linux allows at most 15 characters.
fn veth(node: &Node) -> String {
    format!("kbo-v{}", node.id)
}

/// Creates the bridge with its address. Also allows its traffic in the firewall, which sees bridged packets too.
pub(super) fn make_bridge() -> Result<()> {
    ip(&["link", "add", BRIDGE, "type", "bridge"])?;
    ip(&["address", "add", HOST_ADDRESS, "dev", BRIDGE])?;
    ip(&["link", "set", BRIDGE, "up"])?;
    firewall("-I").run()
}

/// Bytes that this machine has sent to the VMs, without those between them; 0 if there are none.
pub(crate) fn sent_to_vms() -> u64 {
    let count = fs::read_to_string(format!("/sys/class/net/{BRIDGE}/statistics/tx_bytes")).unwrap_or_default();
    count.trim().parse().unwrap_or(0)
}

fn bridge_exists() -> bool {
    Path::new("/sys/class/net").join(BRIDGE).exists()
}

fn firewall(action: &str) -> Cmd {
    Cmd::new("iptables").args([action, "FORWARD", "-i", BRIDGE, "-o", BRIDGE, "-j", "ACCEPT"])
}

/// Creates all directories of a VM except its /etc.
pub(super) fn make_dirs(dir: &Path) -> Result<()> {
    for (name, mode) in DIRS {
        let path = dir.join(name);
        fs::create_dir_all(&path).with_context(|| format!("cannot create {}", path.display()))?;
        fs::set_permissions(&path, fs::Permissions::from_mode(mode))?;
    }
    Ok(())
}

/// Connects the network and starts the first process of the VM. Returns its pid on this machine.
pub(super) fn start(node: &Node, dir: &Path) -> Result<u32> {
    let (netns, veth) = (netns(node), veth(node));
    ip(&["netns", "add", &netns])?;
    ip(&[
        "link", "add", &veth, "type", "veth", "peer", "name", "eth0", "netns", &netns,
    ])?;
    ip(&["link", "set", &veth, "master", BRIDGE, "up"])?;
    ip(&[
        "-n",
        &netns,
        "address",
        "add",
        &format!("{}/24", node.ip),
        "dev",
        "eth0",
    ])?;
    ip(&["-n", &netns, "link", "set", "lo", "up"])?;
    ip(&["-n", &netns, "link", "set", "eth0", "up"])?;
    // Do not use `ip netns exec`: it mounts a new /sys, in which the engine finds no cgroups.
    let mut child = Cmd::new("nsenter")
        .arg(format!("--net=/run/netns/{netns}"))
        .args([
            "unshare",
            "--mount",
            "--propagation",
            "private",
            "--uts",
            "--ipc",
            "--pid",
            "--fork",
            "--kill-child",
            "--mount-proc",
        ])
        .arg("/bin/sh")
        .arg(paths::source("vm-init.sh")?)
        .args([MARK, &node.name])
        .arg(dir)
        .arg(if super::engine::has_memory_to_spare() {
            "memory"
        } else {
            "disk"
        })
        .spawn_logged(&dir.join("vm.log"))?;
    let begun = Instant::now();
    let children = format!("/proc/{0}/task/{0}/children", child.id());
    while begun.elapsed() < Duration::from_secs(10) && child.try_wait()?.is_none() {
        let listed = fs::read_to_string(&children).unwrap_or_default();
        if let Some(pid) = listed
            .split_whitespace()
            .find_map(|pid| pid.parse().ok())
            .filter(|pid| is_init(*pid, dir))
        {
            return Ok(pid);
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    bail!(
        "the VM of {} did not start; {}",
        node.name,
        end_of_file(&dir.join("vm.log"))
    )
}

/// Waits until the VM's engine answers. Fails as soon as the engine or sshd has ended.
pub(super) fn wait_for_engine(node: &Node, pid: u32, dir: &Path) -> Result<()> {
    const SERVICES_RUN: &str = "for pid in $(cat /run/services); do kill -0 $pid || exit 1; done";
    let begun = Instant::now();
    let fault = loop {
        let version = enter(pid).args(["docker", "--host", super::engine::SOCKET, "version"]);
        let answers = version.succeeds();
        if !is_init(pid, dir) || !enter(pid).args(["sh", "-c", SERVICES_RUN]).succeeds() {
            break "it has ended, or its engine or sshd has";
        }
        if answers {
            return Ok(());
        }
        if begun.elapsed() > Duration::from_secs(60) {
            break "its engine does not answer";
        }
        std::thread::sleep(Duration::from_millis(100));
    };
    let log = end_of_file(&dir.join("vm.log"));
    bail!("the VM of {} does not start: {fault}; {log}", node.name)
}

/// Returns a command that runs inside a VM. Append the program and its arguments.
pub(super) fn enter(pid: u32) -> Cmd {
    let target = pid.to_string();
    Cmd::new("nsenter").args(["--target", &target, "--mount", "--uts", "--ipc", "--net", "--pid", "--"])
}

/// Whether `pid` is the first process of the VM with these files, and not a later process with the same number.
pub(super) fn is_init(pid: u32, dir: &Path) -> bool {
    let args = arguments(pid);
    args.first().is_some_and(|program| program.ends_with("sh"))
        && marked_dir(&args).is_some_and(|found| Path::new(found) == dir)
}

fn arguments(pid: u32) -> Vec<String> {
    let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    line.split(|byte| *byte == 0)
        .map(|arg| String::from_utf8_lossy(arg).into_owned())
        .collect()
}

/// Returns the directory from the arguments of a VM's first process: `MARK NAME DIRECTORY`.
fn marked_dir(args: &[String]) -> Option<&str> {
    let mark = args.iter().position(|arg| arg == MARK)?;
    args.get(mark + 2).map(String::as_str)
}

fn named(node: &Node) -> PathBuf {
    Path::new("/run/netns").join(netns(node))
}

/// Returns all processes in a VM's network namespace.
fn pids(node: &Node) -> Vec<u32> {
    if !named(node).exists() {
        return Vec::new();
    }
    let listed = Cmd::new("ip")
        .args(["netns", "pids", &netns(node)])
        .output()
        .unwrap_or_default();
    listed.split_whitespace().filter_map(|pid| pid.parse().ok()).collect()
}

/// Kills all processes in the VMs, and removes their networks and cgroups. Works even if only some of them exist.
pub(super) fn destroy(nodes: &[Node]) -> Result<()> {
    for node in nodes {
        let begun = Instant::now();
        loop {
            let left = pids(node);
            if left.is_empty() {
                break;
            }
            if begun.elapsed() > Duration::from_secs(30) {
                bail!("processes of {} cannot be killed: {left:?}", node.name);
            }
            // Ignore the result: kill fails if some of the processes have ended.
            let _ = Cmd::new("kill")
                .arg("-9")
                .args(left.iter().map(u32::to_string))
                .succeeds();
            std::thread::sleep(Duration::from_millis(50));
        }
        if named(node).exists() {
            ip(&["netns", "delete", &netns(node)])?;
        }
        if Path::new("/sys/class/net").join(veth(node)).exists() {
            // Ignore the result: the interface disappears together with its other end.
            let _ = Cmd::new("ip").args(["link", "delete", &veth(node)]).succeeds();
        }
    }
    if bridge_exists() {
        ip(&["link", "delete", BRIDGE])?;
    }
    while firewall("-C").succeeds() {
        firewall("-D").run()?;
    }
    remove_cgroups()
}

fn remove_cgroups() -> Result<()> {
    let root = Path::new("/sys/fs/cgroup");
    let hierarchies = fs::read_dir(root)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path());
    for dir in hierarchies
        .chain([root.to_owned()])
        .map(|dir| dir.join("kbo-lab"))
        .filter(|dir| dir.is_dir())
    {
        let begun = Instant::now();
        // Processes leave their cgroup a moment after they were killed.
        while !remove_cgroup(&dir) {
            if begun.elapsed() > Duration::from_secs(10) {
                bail!("cannot remove the cgroup {}", dir.display());
            }
            std::thread::sleep(Duration::from_millis(50));
        }
    }
    Ok(())
}

fn remove_cgroup(dir: &Path) -> bool {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            remove_cgroup(&entry.path());
        }
    }
    fs::remove_dir(dir).is_ok() || !dir.exists()
}

fn ip(args: &[&str]) -> Result<()> {
    Cmd::new("ip").args(args).run()
}
