//! A repository in a directory.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, fchown};
use std::path::{Path, PathBuf};

use kbo_disk::regular;
use kbo_disk::system::linux;
use rustix::fs::{OFlags, fcntl_setfl};

use super::{Backend, Entry, Kind, LONGEST};

/// A repository in a directory.
#[derive(Debug, Clone)]
pub struct Directory {
    root: PathBuf,
}

/// What a file is called until it is whole.
const UNFINISHED: &str = ".kbo-unfinished-";

impl Directory {
    /// The one at `root`, which need not be there yet.
    pub fn new(root: impl Into<PathBuf>) -> Self {
        Self { root: root.into() }
    }

    /// Makes the folders of a new repository.
    ///
    /// # Errors
    /// They cannot be made.
    pub fn create(&self) -> io::Result<()> {
        let folders = [Kind::Key, Kind::Lock, Kind::Snapshot, Kind::Index].map(|kind| self.root.join(kind.folder()));
        let packs = (0..=255_u8).map(|first| self.root.join(Kind::Pack.folder()).join(format!("{first:02x}")));
        for folder in folders.into_iter().chain(packs) {
            DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
        }
        sync(&self.root.join(Kind::Pack.folder()))?;
        sync(&self.root)
    }
}

fn sync(folder: &Path) -> io::Result<()> {
    File::open(folder)?.sync_all()
}

/// Writes the beginning of a new file past the page cache, which would cost more processor time than hashing and encryption together.
/// Returns how far it got: up to the last whole page, or nowhere on a filesystem that does not allow it.
fn write_uncached(file: &File, bytes: &[u8]) -> io::Result<usize> {
    /// Such writes need aligned memory, positions and lengths.
    const ALIGNED: usize = 4096;
    const STEP: usize = 2 << 20;
    if bytes.len() < STEP || linux::bypass_cache(file).is_err() {
        return Ok(0);
    }
    let (mut memory, mut done) = (vec![0; STEP + ALIGNED], 0);
    let start = memory.as_ptr().addr().wrapping_neg() % ALIGNED;
    for step in bytes[..bytes.len() - bytes.len() % ALIGNED].chunks(STEP) {
        let aligned = &mut memory[start..][..step.len()];
        aligned.copy_from_slice(step);
        match file.write_all_at(aligned, done as u64) {
            Ok(()) => done += step.len(),
            Err(error) if matches!(error.kind(), io::ErrorKind::InvalidInput | io::ErrorKind::Unsupported) => break,
            Err(error) => return Err(error),
        }
    }
    fcntl_setfl(file, OFlags::empty())?;
    Ok(done)
}

impl Backend for Directory {
    fn root(&self) -> &Path {
        &self.root
    }

    fn list(&self, kind: Kind) -> io::Result<Vec<Entry>> {
        let folder = self.root.join(kind.folder());
        let folders: Vec<PathBuf> = match kind {
            Kind::Pack => {
                let entries = fs::read_dir(&folder)?.collect::<io::Result<Vec<_>>>()?;
                entries
                    .iter()
                    .map(fs::DirEntry::path)
                    .filter(|path| path.is_dir())
                    .collect()
            }
            _ => vec![folder],
        };
        let mut entries = vec![];
        for folder in folders {
            let files = match fs::read_dir(folder) {
                // What copies a repository may leave out an empty folder. Without a configuration the disk is not there.
                Err(error)
                    if kind == Kind::Lock
                        && error.kind() == io::ErrorKind::NotFound
                        && self.path(Kind::Config, "").exists() =>
                {
                    continue;
                }
                files => files?,
            };
            for file in files {
                let file = file?;
                let name = file.file_name().to_string_lossy().into_owned();
                // Other files do not belong to the repository.
                if name.len() != 64 || !name.bytes().all(|c| c.is_ascii_hexdigit()) {
                    continue;
                }
                match file.metadata() {
                    Ok(meta) => entries.push(Entry::new(
                        name,
                        meta.len(),
                        meta.modified()?,
                        &(meta.ctime(), meta.ctime_nsec()),
                    )),
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(entries)
    }

    fn read(&self, kind: Kind, name: &str) -> io::Result<Vec<u8>> {
        regular::read(&self.path(kind, name), LONGEST)
    }

    fn read_at(&self, kind: Kind, name: &str, at: u64, length: usize) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; length];
        regular::open(&self.path(kind, name))?.read_exact_at(&mut bytes, at)?;
        Ok(bytes)
    }

    fn write(&self, kind: Kind, name: &str, bytes: &[u8]) -> io::Result<()> {
        let path = self.path(kind, name);
        let folder = path.parent().unwrap_or(&self.root);
        let temp = folder.join(format!("{UNFINISHED}{}-{name}", std::process::id()));
        let fill = |file: &mut File| {
            self.hand_to_owner(file);
            let done = if kind == Kind::Pack {
                write_uncached(file, bytes)?
            } else {
                0
            };
            file.write_all_at(&bytes[done..], done as u64)
        };
        let write = || kbo_disk::atomic::write(&path, &temp, 0o400, fill);
        let file = match write() {
            // Whoever else has made the repository need not have made all folders.
            Err(error) if error.kind() == io::ErrorKind::NotFound && self.root.is_dir() => {
                DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
                self.hand_to_owner(&File::open(folder)?);
                write()?
            }
            written => written?,
        };
        if kind == Kind::Pack {
            // Nobody reads it soon. In the page cache it would push out what others need, such as the segments of a broker on this machine.
            let _ = linux::uncache(&file);
        }
        // It may or may not survive a power cut: then it must not be seen now, either.
        sync(folder).inspect_err(|_| drop(fs::remove_file(&path)))
    }

    fn remove(&self, kind: Kind, name: &str) -> io::Result<()> {
        let path = self.path(kind, name);
        match fs::remove_file(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            // A prune removes thousands. One that comes back is in no index, and goes with a later prune.
            Ok(()) if kind == Kind::Pack => Ok(()),
            removed => removed.and_then(|()| sync(path.parent().unwrap_or(&self.root))),
        }
    }

    fn tidy(&self) {
        let packs = fs::read_dir(self.root.join(Kind::Pack.folder()))
            .into_iter()
            .flatten()
            .flatten();
        let others = [Kind::Key, Kind::Lock, Kind::Snapshot, Kind::Index].map(|kind| self.root.join(kind.folder()));
        for folder in packs.map(|entry| entry.path()).chain(others) {
            for file in fs::read_dir(folder).into_iter().flatten().flatten() {
                if file.file_name().to_string_lossy().starts_with(UNFINISHED) {
                    let _ = fs::remove_file(file.path());
                }
            }
        }
    }
}

impl Directory {
    /// What root writes into another user's repository, as by `sudo kbo pin`, must stay readable for that user. Some filesystems have
    /// no owners to set.
    fn hand_to_owner(&self, file: &File) {
        if rustix::process::geteuid().is_root()
            && let Ok(owner) = fs::metadata(self.root.join(Kind::Key.folder()))
            && owner.uid() != 0
        {
            let _ = fchown(file, Some(owner.uid()), Some(owner.gid()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pack_is_whole_wherever_it_ends() {
        let temp = tempfile::tempdir().unwrap();
        let (directory, name) = (Directory::new(temp.path()), "0".repeat(64));
        let bytes = (0..251).collect::<Vec<u8>>().repeat(20_000);
        for length in [1, 2 << 20, (2 << 20) + 1, (4 << 20) + 4096, bytes.len()] {
            directory.write(Kind::Pack, &name, &bytes[..length]).unwrap();
            assert!(
                directory.read(Kind::Pack, &name).unwrap() == bytes[..length],
                "{length}"
            );
        }
    }
}
