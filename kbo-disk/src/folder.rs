//! An open directory. All operations use names relative to it, so a link planted in its path cannot redirect them.

use std::collections::BTreeMap;
use std::ffi::CStr;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::fs::{self, AtFlags, CWD, Dir, FileType, FlockOperation, Gid, Mode, OFlags, RenameFlags, Stat, Uid};
use rustix::io::Errno;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::claim::if_permitted;
use super::output::set_attributes;
use super::renames::{self, Atomic};
use super::tree;
use crate::error::{At, Error};
use crate::system;

/// How long to wait for another process that has locked the directory.
const PATIENCE: Duration = Duration::from_secs(20);
/// The entry that stands in for the lock of a directory that cannot be locked.
pub const LOCK: &str = ".kbo-lock";
/// Maximum nesting of kbo's own folders, with some margin.
const MAX_DEPTH: usize = 8;
const READ: OFlags = OFlags::RDONLY
    .union(OFlags::CLOEXEC)
    .union(OFlags::NOFOLLOW)
    .union(OFlags::NONBLOCK);

/// An open directory.
#[derive(Debug)]
pub struct Folder {
    pub(super) fd: OwnedFd,
    /// The path as the operator knows it, for messages.
    label: PathBuf,
}

impl Folder {
    /// Opens a directory; `None` if there is none. Follows links.
    pub fn open(path: &Path, label: &Path) -> Result<Option<Self>, Error> {
        match fs::openat(
            CWD,
            path,
            OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC,
            Mode::empty(),
        ) {
            Ok(fd) => Ok(Some(Self {
                fd,
                label: label.to_owned(),
            })),
            Err(Errno::NOENT) => Ok(None),
            Err(error) => Err(error).at("open", label),
        }
    }

    /// Creates a directory with mode 0750 and the given owner. Its parent must exist.
    pub fn make(path: &Path, label: &Path, owner: Option<(u32, u32)>) -> Result<Self, Error> {
        let (parent, name) = path
            .parent()
            .zip(path.file_name())
            .ok_or_else(|| Error::state(format!("{} cannot be created", label.display())))?;
        let above = label.parent().unwrap_or(label);
        let Some(parent) = Self::open(parent, above)? else {
            return Err(Error::State {
                what: format!(
                    "{} cannot be created: {} does not exist",
                    label.display(),
                    above.display()
                ),
                hint: Some("check the path; if it is correct, create the parent directory first"),
            });
        };
        parent.strike("make", Path::new(name))?;
        fs::mkdirat(&parent.fd, name, Mode::RWXU).at("create", label)?;
        // Set the owner through the handle, without following links: whoever can rename entries here must not choose what
        // gets it.
        let fd = fs::openat(&parent.fd, name, READ | OFlags::DIRECTORY, Mode::empty()).at("open", label)?;
        let made = Self {
            fd,
            label: label.to_owned(),
        };
        let finished = made
            .own(&made.fd, owner, label)
            .and_then(|()| fs::fchmod(&made.fd, Mode::from_raw_mode(0o750)).at("set the mode of", label));
        if let Err(error) = finished {
            let _ = fs::unlinkat(&parent.fd, name, AtFlags::REMOVEDIR);
            return Err(error);
        }
        parent.sync()?;
        Ok(made)
    }

    pub fn label(&self) -> &Path {
        &self.label
    }

    /// The path of an entry, for messages.
    pub fn path(&self, name: impl AsRef<Path>) -> PathBuf {
        self.label.join(name)
    }

    /// Locks the directory against other kbo processes.
    pub fn lock(&self) -> Result<FolderLock<'_>, Error> {
        self.lock_within(PATIENCE)
    }

    fn flock(&self) -> Result<(), Errno> {
        #[cfg(any(test, feature = "testing"))]
        if super::strike::NO_LOCKS.get() {
            return Err(Errno::NOLCK);
        }
        fs::flock(&self.fd, FlockOperation::NonBlockingLockExclusive)
    }

    pub fn lock_within(&self, patience: Duration) -> Result<FolderLock<'_>, Error> {
        let begin = Instant::now();
        loop {
            let taken = match self.flock() {
                // Some network filesystems cannot lock directories. All let only one process create an entry.
                Err(Errno::BADF | Errno::OPNOTSUPP | Errno::NOSYS | Errno::INVAL | Errno::NOLCK) => {
                    fs::mkdirat(&self.fd, LOCK, Mode::RWXU).map(|()| true)
                }
                taken => taken.map(|()| false),
            };
            match taken {
                Ok(is_by_entry) => {
                    return Ok(FolderLock {
                        folder: self,
                        is_by_entry,
                    });
                }
                Err(Errno::WOULDBLOCK | Errno::INTR | Errno::EXIST) if begin.elapsed() < patience => {
                    std::thread::sleep(Duration::from_millis(20));
                }
                Err(error @ (Errno::WOULDBLOCK | Errno::EXIST)) => {
                    return Err(Error::State {
                        what: format!("another kbo process is working in {}", self.label.display()),
                        hint: Some(match error {
                            Errno::EXIST => {
                                "wait until it has finished; if it was killed, remove the folder .kbo-lock there"
                            }
                            _ => "wait until it has finished, then try again",
                        }),
                    });
                }
                Err(error) => return Err(error).at("lock", &self.label),
            }
        }
    }

    /// Metadata of the directory itself.
    pub fn stat(&self) -> Result<Stat, Error> {
        fs::fstat(&self.fd).at("access", &self.label)
    }

    /// Metadata of an entry; `None` if there is none. Does not follow links.
    pub fn look(&self, name: &str) -> Result<Option<Stat>, Error> {
        match fs::statat(&self.fd, name, AtFlags::SYMLINK_NOFOLLOW) {
            Ok(stat) => Ok(Some(stat)),
            Err(Errno::NOENT) => Ok(None),
            Err(error) => Err(error).at("access", self.path(name)),
        }
    }

    /// The inode of an entry, which identifies a file across renames.
    pub fn ino(&self, name: &str) -> Result<Option<u64>, Error> {
        Ok(self.look(name)?.map(|stat| stat.st_ino))
    }

    /// The names in the directory, sorted. Names that are not UTF-8 are left out: they are not kbo's.
    pub fn names(&self) -> Result<Vec<String>, Error> {
        let mut names = Vec::new();
        for entry in Dir::read_from(&self.fd).at("read", &self.label)? {
            let entry = entry.at("read", &self.label)?;
            match entry.file_name().to_str() {
                Ok("." | "..") | Err(_) => {}
                Ok(name) => names.push(name.to_owned()),
            }
        }
        names.sort();
        Ok(names)
    }

    /// All entries, as inodes by name.
    ///
    /// # Errors
    /// Fails on a name that is not UTF-8, or if the directory cannot be read.
    pub fn entries(&self) -> Result<BTreeMap<String, u64>, Error> {
        let mut entries = BTreeMap::new();
        for entry in Dir::read_from(&self.fd).at("read", &self.label)? {
            let entry = entry.at("read", &self.label)?;
            match entry.file_name().to_str() {
                Ok("." | "..") => {}
                Ok(name) => {
                    // A listing of FUSE need not have the inodes.
                    entries.extend(self.ino(name)?.map(|ino| (name.to_owned(), ino)));
                }
                Err(_) => {
                    let name = entry.file_name().to_string_lossy();
                    return Err(Error::State {
                        what: format!("the name of {} is not UTF-8", self.path(&*name).display()),
                        hint: Some("move it out of the directory"),
                    });
                }
            }
        }
        Ok(entries)
    }

    /// Opens a subfolder; `None` if there is none. Fails on anything else of that name, including a link to a folder.
    pub fn folder(&self, name: &str) -> Result<Option<Self>, Error> {
        let flags = READ | OFlags::DIRECTORY;
        match fs::openat(&self.fd, name, flags, Mode::empty()) {
            Ok(fd) => Ok(Some(Self {
                fd,
                label: self.path(name),
            })),
            Err(Errno::NOENT) => Ok(None),
            Err(Errno::NOTDIR | Errno::LOOP) => Err(Error::State {
                what: format!("{} is not a folder", self.path(name).display()),
                hint: Some("it does not belong to kbo: check what it is, and move it away"),
            }),
            Err(error) => Err(error).at("open", self.path(name)),
        }
    }

    /// Creates a subfolder with mode 0700.
    pub fn make_folder(&self, name: &str) -> Result<Self, Error> {
        self.strike("make", Path::new(name))?;
        fs::mkdirat(&self.fd, name, Mode::RWXU).at("create", self.path(name))?;
        self.folder(name)?
            .ok_or_else(|| Error::state(format!("{} vanished", self.path(name).display())))
    }

    /// Writes a new file. It is private until it is complete, and gets its owner and mode last.
    pub fn write(&self, name: &str, bytes: &[u8], owner: Option<(u32, u32)>, mode: u32) -> Result<(), Error> {
        let path = self.path(name);
        self.strike("write", Path::new(name))?;
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let file = fs::openat(&self.fd, name, flags, Mode::RUSR | Mode::WUSR).at("create", &path)?;
        let mut file = File::from(file);
        self.strike("fill", Path::new(name))?;
        file.write_all(bytes).at("write", &path)?;
        self.own(&file, owner, &path)?;
        self.strike("set the mode of", Path::new(name))?;
        fs::fchmod(&file, system::mode(mode)).at("set the mode of", &path)?;
        self.strike("sync", Path::new(name))?;
        file.sync_all().at("sync", &path)
    }

    /// Sets the owner and mode of the directory itself.
    pub fn give(&self, owner: (u32, u32), mode: u32) -> Result<(), Error> {
        self.strike("set the mode of", Path::new(""))?;
        self.own(&self.fd, Some(owner), &self.label)?;
        if_permitted(fs::fchmod(&self.fd, system::mode(mode))).at("set the mode of", &self.label)
    }

    /// Sets the owner of a file in the directory, if it exists.
    pub fn give_file(&self, name: &str, owner: (u32, u32)) -> Result<(), Error> {
        self.strike("set the owner of", Path::new(name))?;
        let (uid, gid) = (Uid::from_raw(owner.0), Gid::from_raw(owner.1));
        match self.look(name)? {
            Some(stat) if (stat.st_uid, stat.st_gid) != owner => if_permitted(gone(fs::chownat(
                &self.fd,
                name,
                Some(uid),
                Some(gid),
                AtFlags::SYMLINK_NOFOLLOW,
            )))
            .at("set the owner of", self.path(name)),
            _ => Ok(()),
        }
    }

    fn own(&self, file: impl AsFd, owner: Option<(u32, u32)>, path: &Path) -> Result<(), Error> {
        let Some((uid, gid)) = owner else { return Ok(()) };
        let stat = fs::fstat(&file).at("access", path)?;
        if (stat.st_uid, stat.st_gid) == (uid, gid) {
            return Ok(());
        }
        if_permitted(fs::fchown(&file, Some(Uid::from_raw(uid)), Some(Gid::from_raw(gid)))).at("set the owner of", path)
    }

    /// Opens a regular file for reading and returns its metadata; `None` if there is no regular file of that name.
    pub fn read(&self, name: &str) -> Result<Option<(File, Stat)>, Error> {
        let fd = match fs::openat(&self.fd, name, READ, Mode::empty()) {
            Ok(fd) => fd,
            // LOOP: a link. NXIO: a socket, or a device that does not exist.
            Err(Errno::NOENT | Errno::LOOP | Errno::NXIO) => return Ok(None),
            Err(error) => return Err(error).at("open", self.path(name)),
        };
        let stat = fs::fstat(&fd).at("access", self.path(name))?;
        Ok(is_regular(&stat).then(|| (File::from(fd), stat)))
    }

    /// Reads a small regular file.
    pub fn read_small(&self, name: &str, limit: u64) -> Result<Option<Vec<u8>>, Error> {
        let Some((file, _)) = self.read(name)? else {
            return Ok(None);
        };
        let mut bytes = Vec::new();
        file.take(limit + 1)
            .read_to_end(&mut bytes)
            .at("read", self.path(name))?;
        if bytes.len() as u64 > limit {
            return Err(Error::Damaged(format!("{} is too large", self.path(name).display())));
        }
        Ok(Some(bytes))
    }

    /// Reads a small JSON document; `None` if there is none.
    pub fn read_json<T: DeserializeOwned>(&self, name: &str, limit: u64) -> Result<Option<T>, Error> {
        let damaged = |error| Error::Damaged(format!("{} is damaged: {error}", self.path(name).display()));
        let parse = |bytes: Vec<u8>| serde_json::from_slice(&bytes).map_err(damaged);
        self.read_small(name, limit)?.map(parse).transpose()
    }

    /// Replaces a private JSON document durably. It is first written as `temp`.
    pub fn write_json(&self, name: &str, temp: &str, document: &impl Serialize) -> Result<(), Error> {
        let json = serde_json::to_vec(document).map_err(|error| Error::state(error.to_string()))?;
        self.remove(temp)?;
        self.write(temp, &json, None, 0o600)?;
        self.replace(temp, self, name)?;
        self.sync()
    }

    /// Renames an entry into another folder. Fails if the new name is taken.
    pub fn move_to(&self, name: &str, other: &Folder, new: &str) -> Result<(), Error> {
        self.strike("rename", Path::new(name))?;
        renames::move_new((&self.fd, name.as_ref()), (&other.fd, new.as_ref())).at("rename", self.path(name))
    }

    /// Renames an entry into another folder, replacing an existing entry.
    pub fn replace(&self, name: &str, other: &Folder, new: &str) -> Result<(), Error> {
        self.strike("rename", Path::new(name))?;
        fs::renameat(&self.fd, name, &other.fd, new).at("rename", self.path(name))
    }

    /// Exchanges two entries in one step.
    pub fn exchange(&self, name: &str, other: &Folder, _: Atomic) -> Result<(), Error> {
        self.strike("exchange", Path::new(name))?;
        fs::renameat_with(&self.fd, name, &other.fd, name, RenameFlags::EXCHANGE).at("exchange", other.path(name))
    }

    /// Creates a hardlink in another folder. Does not follow links.
    pub fn link(&self, name: &str, other: &Folder, new: &str) -> Result<(), Error> {
        self.strike("link", Path::new(name))?;
        fs::linkat(&self.fd, name, &other.fd, new, AtFlags::empty()).at("link", self.path(name))
    }

    /// The same for a file that nobody writes to. On a shared folder, which may have no hardlinks, it is copied.
    pub fn link_or_copy(&self, name: &str, other: &Folder, new: &str) -> Result<(), Error> {
        let Some((mut file, stat)) = self.read(name)?.filter(|_| renames::is_shared(&self.fd)) else {
            return self.link(name, other, new);
        };
        let (path, flags) = (
            other.path(new),
            OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC,
        );
        let mut copy = File::from(fs::openat(&other.fd, new, flags, Mode::RUSR | Mode::WUSR).at("create", &path)?);
        let meta = io::copy(&mut file, &mut copy)
            .and_then(|_| file.metadata())
            .at("copy", self.path(name))?;
        set_attributes(
            &copy,
            (stat.st_uid, stat.st_gid),
            system::permissions(&stat),
            tree::mtime(&meta),
            &path,
        )?;
        copy.sync_all().at("sync", &path)
    }

    /// Removes an entry and everything in it, if it exists.
    pub fn remove(&self, name: &str) -> Result<(), Error> {
        self.remove_to(name, MAX_DEPTH)
    }

    fn remove_to(&self, name: &str, depth: usize) -> Result<(), Error> {
        let path = self.path(name);
        let Some(stat) = self.look(name)? else { return Ok(()) };
        if FileType::from_raw_mode(stat.st_mode) != FileType::Directory {
            self.strike("remove", Path::new(name))?;
            return gone(fs::unlinkat(&self.fd, name, AtFlags::empty())).at("remove", path);
        }
        if depth == 0 {
            return Err(Error::state(format!(
                "{} is nested too deeply to belong to kbo",
                path.display()
            )));
        }
        if let Some(folder) = self.folder(name)? {
            // Uses the raw names, since foreign files may have names that are not UTF-8.
            for entry in Dir::read_from(&folder.fd).at("read", &folder.label)? {
                let entry = entry.at("read", &folder.label)?;
                folder.remove_entry(entry.file_name(), depth)?;
            }
        }
        self.strike("remove", Path::new(name))?;
        gone(fs::unlinkat(&self.fd, name, AtFlags::REMOVEDIR)).at("remove", path)
    }

    fn remove_entry(&self, name: &CStr, depth: usize) -> Result<(), Error> {
        match name.to_str() {
            Ok("." | "..") => Ok(()),
            Ok(name) => self.remove_to(name, depth - 1),
            Err(_) => gone(fs::unlinkat(&self.fd, name, AtFlags::empty())).at("remove the contents of", &self.label),
        }
    }

    /// Syncs the directory, which makes its entries durable.
    pub fn sync(&self) -> Result<(), Error> {
        self.strike("sync", Path::new(""))?;
        system::sync(&self.fd).at("sync", &self.label)
    }

    /// Test hook: lets any modifying operation fail.
    #[cfg_attr(
        not(any(test, feature = "testing")),
        expect(clippy::unused_self, clippy::unnecessary_wraps, reason = "used by tests")
    )]
    fn strike(&self, doing: &'static str, name: &Path) -> Result<(), Error> {
        #[cfg(any(test, feature = "testing"))]
        super::strike::now().at(doing, self.path(name))?;
        #[cfg(not(any(test, feature = "testing")))]
        let _ = (doing, name);
        Ok(())
    }
}

/// A locked directory. Dropping it releases the lock.
pub struct FolderLock<'a> {
    folder: &'a Folder,
    is_by_entry: bool,
}

impl Drop for FolderLock<'_> {
    fn drop(&mut self) {
        // Unlock explicitly: the lock belongs to the open directory, which may outlive this value.
        let _ = if self.is_by_entry {
            fs::unlinkat(&self.folder.fd, LOCK, AtFlags::REMOVEDIR)
        } else {
            fs::flock(&self.folder.fd, FlockOperation::Unlock)
        };
    }
}

pub fn is_regular(stat: &Stat) -> bool {
    FileType::from_raw_mode(stat.st_mode) == FileType::RegularFile
}

pub fn is_dir(stat: &Stat) -> bool {
    FileType::from_raw_mode(stat.st_mode) == FileType::Directory
}

fn gone(result: Result<(), Errno>) -> io::Result<()> {
    match result {
        Err(Errno::NOENT) => Ok(()),
        other => Ok(other?),
    }
}
