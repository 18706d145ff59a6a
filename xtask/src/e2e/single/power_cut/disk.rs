//! An ext4 in a loop file whose power can be cut.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use rustix::fs::{major, minor};
use rustix::ioctl::{Opcode, Setter, ioctl, opcode};

use crate::e2e::system;

/// From the kernel's `include/uapi/linux/ext4.h`.
const EXT4_IOC_SHUTDOWN: Opcode = opcode::read::<u32>(b'X', 125);
/// Neither data nor the journal are written any more.
const EXT4_GOING_FLAGS_NOLOGFLUSH: u32 = 2;

/// By default ext4 commits its journal every five seconds, and writes a file that replaces another. Both would hide a missing sync.
const OPTIONS: &str = "commit=600,noauto_da_alloc";

/// A file that is written at the moment of each cut, and never synced.
const CANARY: &str = "canary";
const SONG: &[u8] = b"only in the page cache";

/// It is unmounted when dropped. Its file stays, to be examined.
pub(super) struct Disk {
    mount: PathBuf,
    /// The loop file, by the path that the kernel reports.
    image: PathBuf,
    /// Number of the loop device.
    device: u64,
    cuts: u32,
}

impl Disk {
    /// Creates a filesystem of 1 GiB in a sparse file beside `mount`, and mounts it there.
    pub(super) fn new(mount: &Path) -> Result<Self> {
        fs::create_dir_all(mount).with_context(|| format!("cannot create {}", mount.display()))?;
        let mount = mount.canonicalize()?;
        let image = mount.with_extension("0.img");
        let file = File::create_new(&image).with_context(|| format!("cannot create {}", image.display()))?;
        file.set_len(1 << 30)?;
        system(&["mkfs.ext4", "-q", "-F", "-b4096", "-Jsize=16", &image.to_string_lossy()])?;
        Ok(Self {
            device: attach(&image, &mount)?,
            mount,
            image,
            cuts: 0,
        })
    }

    pub(super) fn path(&self) -> &Path {
        &self.mount
    }

    /// Makes everything on it durable.
    pub(super) fn sync(&self) -> Result<()> {
        system(&["sync", "--file-system", &self.mount.to_string_lossy()])
    }

    /// From here on nothing reaches the loop file, and every access fails.
    pub(super) fn cut(&self) -> Result<()> {
        let root = OwnRoot::open(&self.mount, self.device, &self.image)?;
        fs::write(self.mount.join(CANARY), SONG).context("cannot write the canary")?;
        root.shut_down()
    }

    /// Mounts what the cut has left, and fails if that includes the canary. Nobody may write any more.
    ///
    /// It mounts a copy, because another mount namespace can keep the dead filesystem alive, and its page cache with it.
    pub(super) fn come_back(&mut self) -> Result<()> {
        self.cuts += 1;
        let copy = self.mount.with_extension(format!("{}.img", self.cuts));
        let [from, to] = [&self.image, &copy].map(|path| path.to_string_lossy());
        system(&["cp", "--sparse=always", &from, &to])?;
        self.unmount()?;
        fs::remove_file(&self.image)?;
        self.device = attach(&copy, &self.mount)?;
        self.image = copy;

        // Somebody else's sync may have saved its name.
        let canary = self.mount.join(CANARY);
        if let Ok(left) = fs::read(&canary) {
            ensure!(left != SONG, "the cut has not lost what was never synced");
            fs::remove_file(&canary)?;
        }
        Ok(())
    }

    fn unmount(&self) -> Result<()> {
        system(&["umount", "--lazy", &self.mount.to_string_lossy()])
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = self.unmount();
    }
}

/// Mounts a file, and returns the number of its loop device.
fn attach(image: &Path, mount: &Path) -> Result<u64> {
    crate::lab::require_loop_devices()?;
    let found = Command::new("losetup").args(["--find", "--show"]).arg(image).output();
    let found = found.context("cannot run losetup")?;
    let said = String::from_utf8_lossy(&found.stderr);
    ensure!(found.status.success(), "losetup: {}", said.trim());
    let device = String::from_utf8(found.stdout)?;
    let device = device.trim();
    let mounted = system(&["mount", "-t", "ext4", "-o", OPTIONS, device, &mount.to_string_lossy()]);
    // A device that is in use stays until its filesystem is unmounted.
    mounted.and(system(&["losetup", "--detach", device]))?;
    Ok(fs::metadata(device)?.rdev())
}

/// A descriptor that is proven to be on a loop device of these tests.
///
/// The shutdown hits whichever filesystem its descriptor is on. If a mount is missing, the path of its mount point leads to the
/// machine's own. So no path is trusted, and no other program opens it again: the descriptor that was checked gets the ioctl.
struct OwnRoot(File);

impl OwnRoot {
    fn open(mount: &Path, device: u64, image: &Path) -> Result<Self> {
        let root = File::open(mount).with_context(|| format!("cannot open {}", mount.display()))?;
        let found = root.metadata()?.dev();
        ensure!(found == device, "{} is on another device", mount.display());
        // The number of a loop device is given out again.
        let backing = format!(
            "/sys/dev/block/{}:{}/loop/backing_file",
            major(found as _),
            minor(found as _)
        );
        let backing = fs::read_to_string(backing).unwrap_or_default();
        ensure!(
            backing.strip_suffix('\n').map(Path::new) == Some(image),
            "{} is not in the loop file {}",
            mount.display(),
            image.display()
        );
        Ok(Self(root))
    }

    #[expect(
        unsafe_code,
        reason = "no library wraps this ioctl, and xfs_io would open a descriptor of its own"
    )]
    fn shut_down(self) -> Result<()> {
        // SAFETY: for this opcode the kernel reads one u32 through the pointer, and writes nothing.
        let sent = unsafe {
            ioctl(
                &self.0,
                Setter::<EXT4_IOC_SHUTDOWN, u32>::new(EXT4_GOING_FLAGS_NOLOGFLUSH),
            )
        };
        sent.context("cannot shut the filesystem down")
    }
}

/// What must be refused is only ever given to [`OwnRoot::open`], which sends nothing. So a broken guard fails a test, and harms nobody.
#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(mount: &Path, device: u64, image: &Path) -> String {
        let opened = OwnRoot::open(mount, device, image).map(drop);
        opened.unwrap_err().to_string()
    }

    #[test]
    fn a_folder_of_the_machine_is_refused_even_if_its_device_is_the_expected_one() {
        let folder = tempfile::tempdir().unwrap();
        let (folder, image) = (folder.path(), folder.path().join("disk.0.img"));
        let device = fs::metadata(folder).unwrap().dev();
        assert!(refusal(folder, device + 1, &image).contains("another device"));
        assert!(refusal(folder, device, &image).contains("not in the loop file"));
    }

    #[test]
    #[cfg_attr(not(feature = "thorough"), ignore = "needs root and loop devices")]
    fn another_loop_device_and_a_mount_point_without_its_mount_are_refused() {
        let folder = tempfile::tempdir().unwrap();
        let [own, other] = ["own", "other"].map(|name| Disk::new(&folder.path().join(name)).unwrap());
        assert!(OwnRoot::open(&own.mount, own.device, &own.image).is_ok());
        assert!(refusal(&other.mount, own.device, &own.image).contains("another device"));
        assert!(refusal(&other.mount, other.device, &own.image).contains("not in the loop file"));
        own.unmount().unwrap();
        assert!(refusal(&own.mount, own.device, &own.image).contains("another device"));
    }

    #[test]
    #[cfg_attr(not(feature = "thorough"), ignore = "needs root and loop devices")]
    fn a_cut_keeps_only_what_was_synced_and_a_canary_that_lives_is_noticed() {
        let folder = tempfile::tempdir().unwrap();
        let mut disk = Disk::new(&folder.path().join("disk")).unwrap();
        let [removed, written] = ["removed", "written"].map(|name| disk.path().join(name));
        fs::write(&removed, "synced").unwrap();
        disk.sync().unwrap();
        fs::remove_file(&removed).unwrap();
        fs::write(&written, "not synced").unwrap();
        disk.cut().unwrap();
        disk.come_back().unwrap();
        assert_eq!(fs::read(&removed).unwrap(), b"synced");
        assert!(!written.exists());

        fs::write(disk.path().join(CANARY), SONG).unwrap();
        disk.sync().unwrap();
        assert!(disk.come_back().unwrap_err().to_string().contains("has not lost"));
    }
}
