//! The folder in which this machine keeps what it has read of a repository with many backups.
//!
//! ```text
//! catalog        sealed like a snapshot: see `catalog`
//! copies/STAMP   index files and packs of directories from a bucket, encrypted as they are there
//! pruned         empty; its time is that of the last prune
//! ```
//!
//! All of it is authenticated when it is read, and may be deleted at any time. A failure here costs only time, so none is an error.

use std::collections::{HashMap, HashSet};
use std::fs::{self, DirBuilder};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use kbo_core::manifest::Sha256;
use kbo_disk::{atomic, regular};
use parking_lot::RwLock;

use crate::backend::{Entry, Kind};
use crate::error::Error;
use crate::format::crypto::hash;
use crate::format::{Blob, BlobKind, IndexFile};
use crate::repository::{LONGEST, Repository};

pub(crate) const CATALOG: &str = "catalog";
pub(crate) const PRUNED: &str = "pruned";
const COPIES: &str = "copies";

/// Stands for a file as it was listed. If another build computes other stamps, all files only look changed.
pub(crate) type Stamp = u64;

pub(crate) fn stamp(of: &impl Hash) -> Stamp {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(of)
}

fn copy_name(file: &Entry) -> String {
    format!("{COPIES}/{:016x}", stamp(file))
}

/// The cache of one repository. The default keeps nothing.
#[derive(Default)]
pub(crate) struct Cache {
    folder: Option<PathBuf>,
    /// The copies of packs that a prune reads at the moment.
    packs: RwLock<HashMap<Sha256, String>>,
}

impl Cache {
    /// A copy of a repository's files has the same id, so its place counts too.
    pub(crate) fn within(parent: &Path, repository: &Repository) -> Self {
        let name = format!("{} {}", repository.config().id, repository.backend().root().display());
        Self {
            folder: Some(parent.join(&hash(name.as_bytes()).to_string()[..16])),
            packs: RwLock::default(),
        }
    }

    /// Its folder, if this user owns the store. What `sudo kbo list` wrote, the owner could not replace. A store that is not there may
    /// be on a disk that is not mounted.
    fn writable(&self) -> Option<&Path> {
        let folder = self.folder.as_deref()?;
        let owner = fs::metadata(folder.parent()?.parent()?).ok()?.uid();
        (owner == rustix::process::geteuid().as_raw()).then_some(folder)
    }

    /// Makes the folder. Without it nothing is kept.
    pub(crate) fn create(&self) {
        if let Some(folder) = self.writable() {
            let _ = DirBuilder::new()
                .recursive(true)
                .mode(0o700)
                .create(folder.join(COPIES));
        }
    }

    fn path(&self, name: &str) -> Option<PathBuf> {
        Some(self.folder.as_ref()?.join(name))
    }

    pub(crate) fn read(&self, name: &str) -> Option<Vec<u8>> {
        regular::read(&self.path(name)?, LONGEST as u64).ok()
    }

    /// Returns whether the file was written.
    pub(crate) fn write(&self, name: &str, bytes: &[u8]) -> bool {
        self.writable().is_some_and(|folder| {
            // What a crash leaves there goes with the outdated copies.
            let temp = format!("{COPIES}/unfinished-{}-{:x}", std::process::id(), stamp(&name));
            atomic::write(&folder.join(name), &folder.join(temp), 0o600, |file| {
                file.write_all(bytes)
            })
            .is_ok()
        })
    }

    /// The time since a file was written. One from the future counts as old.
    pub(crate) fn age(&self, name: &str) -> Option<Duration> {
        let written = fs::metadata(self.writable()?.join(name)).ok()?.modified().ok()?;
        Some(written.elapsed().unwrap_or(Duration::MAX))
    }

    /// Has the next overview read every backup. Whoever meets damage calls this, because rot changes no stamp.
    pub(crate) fn distrust(&self) {
        let _ = self.path(CATALOG).map(fs::remove_file);
    }

    /// Removes the copies of all files but these.
    pub(crate) fn retain<'a>(&self, files: impl IntoIterator<Item = &'a Entry>) {
        let Some(Ok(copies)) = self.path(COPIES).map(fs::read_dir) else {
            return;
        };
        let kept: HashSet<String> = files.into_iter().map(copy_name).collect();
        for copy in copies.flatten() {
            if !kept.contains(&format!("{COPIES}/{}", copy.file_name().display())) {
                let _ = fs::remove_file(copy.path());
            }
        }
    }

    /// The sealed bytes of a blob, if a prune has a copy of its pack.
    pub(crate) fn blob(&self, pack: Sha256, blob: &Blob) -> Option<Vec<u8>> {
        let path = self.path(self.packs.read().get(&pack)?)?;
        let mut sealed = vec![0; blob.length as usize];
        regular::open(&path)
            .ok()?
            .read_exact_at(&mut sealed, blob.offset.into())
            .ok()?;
        Some(sealed)
    }
}

impl Repository {
    /// Reads a file of the index, from its copy if the bucket lists it unchanged.
    pub(crate) fn index_file(&self, id: Sha256, file: &Entry) -> Result<IndexFile, Error> {
        if self.backend().is_near() {
            return self.load(Kind::Index, id);
        }
        let name = copy_name(file);
        if let Some(Ok(copy)) = self
            .cache
            .read(&name)
            .map(|sealed| self.parse(Kind::Index, id, &sealed))
        {
            return Ok(copy);
        }
        let sealed = self.get(Kind::Index, id)?;
        let index = self.parse(Kind::Index, id, &sealed)?;
        self.cache.write(&name, &sealed);
        Ok(index)
    }

    /// Lets `walk` read directories from copies of their packs. Otherwise each directory of each backup is a request to the bucket.
    pub(crate) fn with_copied_trees<T>(&self, walk: impl FnOnce() -> Result<T, Error>) -> Result<T, Error> {
        let cache = &self.cache;
        let Some(folder) = cache
            .writable()
            .filter(|folder| !self.backend().is_near() && folder.exists())
        else {
            return walk();
        };
        let of_tree = |(pack, blob): (Sha256, &Blob)| (blob.kind == BlobKind::Tree).then_some(pack);
        let wanted: HashSet<Sha256> = self.index().blobs().filter_map(of_tree).collect();
        let mut packs = self.entries(Kind::Pack)?;
        packs.retain(|(id, _)| wanted.contains(id));
        let copies = self.each(&packs, |(id, file)| {
            let name = copy_name(file);
            if !folder.join(&name).exists() {
                cache.write(&name, &self.get(Kind::Pack, *id)?);
            }
            Ok((*id, name))
        })?;
        let in_use = || cache.packs.write();
        in_use().extend(copies.into_iter().flatten());
        let walked = walk();
        in_use().clear();
        walked
    }
}
