//! Switches a node's machine off and on. Its page cache survives that.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};

use super::stage::Stage;
use crate::e2e::disks::inside;

/// Takes the network down and kills all processes. Cgroups would not survive a real boot, and those of version 1 keep even a killed
/// process while they are frozen.
pub(super) fn switch_off(stage: &Stage, node: &str) -> Result<()> {
    let script = "tr '\\0' ' ' < /proc/$(pgrep -x dockerd)/cmdline > /tmp/dockerd\n\
         cgroup=$(sed -n 's/.*:freezer://p' /proc/$(pgrep -nx java)/cgroup 2>/dev/null || true)\n\
         ip link set eth0 down\n\
         kill -9 -1 || true\n\
         (echo THAWED > /sys/fs/cgroup/freezer$cgroup/freezer.state) 2>/dev/null || true\n\
         sleep 3\n\
         umount /run/docker/netns/* 2>/dev/null || true\n\
         rm -rf /run/docker* /run/containerd /run/sshd.pid";
    inside(&stage.world, node, script)
}

/// Starts what the machine would start at boot, unless it is running.
pub(super) fn boot(stage: &Stage, node: &str) -> Result<()> {
    let script = "ip link set eth0 up\n\
         pgrep -x sshd > /dev/null && exit 0\n\
         setsid $(command -v sshd) -D -e -f /etc/kbo-lab/sshd_config > /tmp/sshd.log 2>&1 < /dev/null &";
    inside(&stage.world, node, script)?;
    start_engine(stage, node)?;
    let begun = Instant::now();
    while inside(&stage.world, node, "pgrep -x sshd > /dev/null").is_err() {
        if begun.elapsed() > Duration::from_secs(10) {
            bail!("sshd on {node} does not start after the reboot");
        }
        std::thread::sleep(Duration::from_millis(200));
    }
    Ok(())
}

/// Starts the engine with its original arguments, unless it is running.
pub(super) fn start_engine(stage: &Stage, node: &str) -> Result<()> {
    let script = "pgrep -x dockerd > /dev/null && exit 0\n\
         setsid $(cat /tmp/dockerd) > /tmp/dockerd.log 2>&1 < /dev/null &\n\
         for i in $(seq 300); do docker --host unix:///var/run/docker.sock version > /dev/null 2>&1 && exit 0; sleep 0.1; done; exit 1";
    inside(&stage.world, node, script)
}
