//! What a filesystem does with renames. A folder that a virtual machine shares with its host may lack the atomic exchange, or report one
//! and overwrite instead. So no exchange is asked for without a probe that has seen one.

use std::os::fd::AsFd;
use std::path::Path;

use rustix::fs::{self, AtFlags, Mode, OFlags, RenameFlags};
use rustix::io::Errno;

use super::folder::Folder;
use super::output::set_attributes;
use crate::error::{At, Error};
use crate::system::linux;

/// The types of FUSE (also virtiofs and sshfs), 9p, the shares of Docker Desktop, `VirtualBox` and Parallels, and SMB in two versions.
const SHARED: [u32; 7] = [
    0x6573_5546,
    0x0102_1997,
    0x6a65_6a63,
    0x786f_4256,
    0x7c7c_6673,
    0xff53_4d42,
    0xfe53_4d42,
];

const ELSEWHERE: &str = "keep these data in a volume, or on a local filesystem such as ext4, xfs or btrfs";

/// The beginning of the name of a probe's folder.
pub const PROBE: &str = ".kbo-probe";

/// Why the hardlinks of some shared folders are of no use: nothing shows later that a file is still the same.
pub const RENUMBERS: &str = "the filesystem gives each link an inode of its own";

/// Proof that a filesystem exchanges two entries in one step.
#[derive(Debug, Clone, Copy)]
pub struct Atomic(());

impl Atomic {
    /// The proof of an earlier probe, which a file has kept.
    pub fn recorded(is_proven: bool) -> Option<Self> {
        is_proven.then_some(Self(()))
    }
}

/// Whether another machine or program serves the filesystem. This kernel's cache then shows what it has asked for, and not what happened.
pub fn is_shared(file: impl AsFd) -> bool {
    let kind = fs::fstatfs(file).map(|filesystem| i128::from(filesystem.f_type) & 0xffff_ffff);
    kind.is_ok_and(|kind| SHARED.map(i128::from).contains(&kind))
}

/// The same by path.
pub fn is_shared_at(path: &Path) -> bool {
    linux::hold(fs::CWD, path, OFlags::empty()).is_ok_and(is_shared)
}

/// Renames without replacing. Where the filesystem cannot promise that, this looks first.
pub fn move_new(from: (impl AsFd, &Path), to: (impl AsFd, &Path)) -> rustix::io::Result<()> {
    match fs::renameat_with(&from.0, from.1, &to.0, to.1, RenameFlags::NOREPLACE) {
        Err(Errno::INVAL | Errno::NOSYS | Errno::OPNOTSUPP) => match fs::statat(&to.0, to.1, AtFlags::SYMLINK_NOFOLLOW)
        {
            Err(Errno::NOENT) => fs::renameat(from.0, from.1, to.0, to.1),
            Ok(_) => Err(Errno::EXIST),
            Err(error) => Err(error),
        },
        renamed => renamed,
    }
}

/// Tries the renames of a swap in a folder of kbo's. `None` means that entries have to move one way at a time.
///
/// # Errors
/// Fails if even that does not work, or if new files cannot get this `owner`.
pub fn probe(folder: &Folder, owner: Option<(u32, u32)>) -> Result<Option<Atomic>, Error> {
    #[cfg(any(test, feature = "testing"))]
    let _unstruck = super::strike::pause();
    // Agents in different containers have the same process id.
    let name = format!("{PROBE}-{}", jiff::Timestamp::now().as_nanosecond());
    let probed = folder.make_folder(&name).and_then(|bench| {
        if let Some(owner) = owner.filter(|_| !super::claim::is_entered()) {
            let owned = bench.make_folder("owned")?;
            set_attributes(&owned.fd, owner, 0o700, jiff::Timestamp::now(), owned.label())?;
            if owned.stat()?.st_uid != owner.0 {
                return Err(Error::State {
                    what: format!(
                        "its filesystem does not give new files to their owner, user {}",
                        owner.0
                    ),
                    hint: Some(ELSEWHERE),
                });
            }
        }
        let exchange = |one: &Folder, other: &Folder, name: &str| one.exchange(name, other, Atomic(()));
        let may_exchange = !is_shared(&bench.fd);
        #[cfg(any(test, feature = "testing"))]
        let may_exchange = may_exchange && !super::strike::cannot_exchange();
        if may_exchange && changes_places(&bench.make_folder("atomic")?, exchange).unwrap_or(false) {
            return Ok(Some(Atomic(())));
        }
        let by_turns = |one: &Folder, other: &Folder, name: &str| {
            let mut turns = [(other, &bench), (one, other), (&bench, one)].into_iter();
            turns.try_for_each(|(from, to)| from.move_to(name, to, name))
        };
        match changes_places(&bench.make_folder("plain")?, by_turns)? {
            true => Ok(None),
            false => Err(Error::State {
                what: "its filesystem reports renames that it does not carry out".to_owned(),
                hint: Some(ELSEWHERE),
            }),
        }
    });
    let removed = folder.remove(&name);
    probed.and_then(|atomic| removed.map(|()| atomic))
}

/// [`probe`] by path.
pub fn probe_at(path: &Path, owner: Option<(u32, u32)>) -> Result<Option<Atomic>, Error> {
    let folder = Folder::open(path, path)?.ok_or(Errno::NOENT).at("open", path)?;
    probe(&folder, owner)
}

/// Whether two directories and two files have each other's place after `exchange`, with their contents.
fn changes_places(
    bench: &Folder,
    exchange: impl Fn(&Folder, &Folder, &str) -> Result<(), Error>,
) -> Result<bool, Error> {
    let side = |name: &str| {
        let side = bench.make_folder(name)?;
        side.make_folder("folder")?.make_folder(name)?;
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        let file = fs::openat(&side.fd, "file", flags, Mode::RUSR);
        file.and_then(|file| rustix::io::write(file, name.as_bytes()))
            .at("write", side.path("file"))?;
        Ok::<_, Error>(side)
    };
    let seen = |side: &Folder| {
        let inside = side.folder("folder")?.map(|folder| folder.names()).transpose()?;
        Ok::<_, Error>((side.names()?, inside, side.read_small("file", 16)?))
    };
    let (one, other) = (side("one")?, side("other")?);
    let before = (seen(&one)?, seen(&other)?);
    for name in ["file", "folder"] {
        exchange(&one, &other, name)?;
    }
    Ok((seen(&other)?, seen(&one)?) == before)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_exchange_counts_only_if_both_sides_have_moved() {
        let root = tempfile::tempdir().unwrap();
        let folder = Folder::open(root.path(), root.path()).unwrap().unwrap();
        assert!(probe(&folder, None).unwrap().is_some());
        assert!(folder.names().unwrap().is_empty());
        let ignored = changes_places(&folder.make_folder("ignored").unwrap(), |_, _, _| Ok(()));
        // As reported of VirtioFS: the flag is dropped, so one side overwrites the other.
        let overwritten = changes_places(&folder.make_folder("overwritten").unwrap(), |one, other, name| {
            other.remove(name)?;
            one.replace(name, other, name)
        });
        assert!(!ignored.unwrap() && !overwritten.unwrap());
    }
}
