//! Separate filesystems for stores and nodes, to fill, freeze and unmount.

use std::process::{Child, Command};
use std::time::Duration;

use anyhow::{Context, Result, bail};

use super::World;
use super::store::system;

/// Freezes a filesystem until dropped. If the tests are killed, a background process thaws it after 300 s, because a
/// frozen filesystem blocks other processes on the machine.
pub(crate) struct Frozen {
    mount: String,
    /// The process that thaws it after 300 s.
    later: Child,
}

impl Frozen {
    /// Freezes the filesystem mounted at `mount`.
    pub(crate) fn freeze(mount: &str) -> Result<Self> {
        let thaw = format!("sleep 300; exec fsfreeze --unfreeze '{mount}'");
        let later = Command::new("sh")
            .args(["-c", &thaw])
            .stderr(std::process::Stdio::null())
            .spawn();
        let frozen = Self {
            mount: mount.to_owned(),
            later: later.context("cannot start the process that thaws the filesystem")?,
        };
        system(&["fsfreeze", "--freeze", mount])?;
        Ok(frozen)
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        let _ = system(&["fsfreeze", "--unfreeze", &self.mount]);
        // Otherwise it might thaw the filesystem during the next case.
        let _ = self.later.kill();
        let _ = self.later.wait();
    }
}

/// A separate filesystem, unmounted when dropped.
pub(crate) struct Disk(pub(crate) String);

impl Disk {
    /// Creates a filesystem of 4 GiB in a file and mounts it.
    pub(crate) fn mounted(world: &World, name: &str) -> Result<Self> {
        crate::lab::require_loop_devices()?;
        let (image, mount) = (
            world.kbo.scratch().join(format!("{name}.img")),
            world.kbo.scratch().join(name),
        );
        std::fs::create_dir_all(&mount)?;
        std::fs::File::create(&image)?.set_len(4 << 30)?;
        let (image, mount) = (image.display().to_string(), mount.display().to_string());
        system(&["mkfs.ext4", "-q", "-F", &image])?;
        system(&["mount", "-o", "loop", &image, &mount])?;
        Ok(Self(mount))
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        for _ in 0..100 {
            if system(&["umount", &self.0]).is_ok() {
                return;
            }
            std::thread::sleep(Duration::from_millis(100));
        }
    }
}

/// Moves a node's directories to a separate disk.
pub(crate) fn onto_a_disk(world: &World, node: &str) -> Result<()> {
    crate::lab::require_loop_devices()?;
    inside(
        world,
        node,
        &format!(
            "docker stop {node} && truncate -s 4G /data/disk.img && mkfs.ext4 -q -F /data/disk.img && mkdir /data/disk \
             && mount -o loop /data/disk.img /data/disk && cp -a /data/cluster/. /data/disk/ && rmdir /data/disk/lost+found \
             && chown --reference=/data/cluster /data/disk && chmod --reference=/data/cluster /data/disk \
             && mount --bind /data/disk /data/cluster && docker start {node}"
        ),
    )
}

/// Moves a node's data to a disk that is mounted directly at the log dir. A new ext4 has a `lost+found` there, which
/// brokers ignore.
pub(crate) fn at_the_log_dir(world: &World, node: &str, make: &str) -> Result<()> {
    crate::lab::require_loop_devices()?;
    inside(
        world,
        node,
        &format!(
            "docker stop -t 360 {node} && truncate -s 4G /data/log-dir.img && {make} /data/log-dir.img && mkdir /data/log-dir \
             && mount -o loop /data/log-dir.img /data/log-dir && cp -a /data/cluster/data/. /data/log-dir/ \
             && chown --reference=/data/cluster/data /data/log-dir && umount /data/log-dir && rmdir /data/log-dir \
             && mount -o loop /data/log-dir.img /data/cluster/data && docker start {node}"
        ),
    )
}

/// Moves the data back into the log dir and removes the disk.
pub(crate) fn off_the_log_dir(world: &World, node: &str) -> Result<()> {
    inside(
        world,
        node,
        &format!(
            "docker stop -t 360 {node}; mkdir /data/log-dir && mount --bind /data/cluster /data/log-dir \
             && find /data/log-dir/data -mindepth 1 -delete && cp -a /data/cluster/data/. /data/log-dir/data/ \
             && rm -rf /data/log-dir/data/lost+found && umount /data/log-dir /data/cluster/data && rmdir /data/log-dir \
             && rm /data/log-dir.img && docker start {node}"
        ),
    )
}

/// Moves the directories back and removes the disk.
pub(crate) fn off_the_disk(world: &World, node: &str) -> Result<()> {
    inside(
        world,
        node,
        &format!(
            "docker stop {node}; umount /data/cluster && rm -rf /data/cluster/* && cp -a /data/disk/. /data/cluster/ \
             && umount /data/disk && rm -r /data/disk /data/disk.img && docker start {node}"
        ),
    )
}

/// Runs a script in a VM. Fails if the script does.
pub(crate) fn inside(world: &World, node: &str, script: &str) -> Result<()> {
    let output = world.lab.exec(node, &["sh", "-ec", script])?;
    if !output.status.success() {
        bail!("{script} ({node}): {}", output.stderr.trim());
    }
    Ok(())
}
