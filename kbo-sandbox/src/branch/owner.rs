//! Whose branches a host has. Two checkouts of a project have the same cluster name, and in containers even the same path for their stores.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use kbo_core::ids::ClusterName;
use kbo_disk::mounts::mounts_in;
use serde_json::{Value, json};

/// The label of every host. Its value is the name of the cluster. The hosts of kbo 0.4 have no other label.
pub(super) const LABEL: &str = "kbo.branches";
const STORE: &str = "kbo.branches.store";
const FOLDER: &str = "kbo.branches.folder";
const OF_FILES: &str = "files of user ";

/// A cluster in a store.
#[derive(Debug, Clone)]
pub struct Owner {
    pub(super) cluster: ClusterName,
    /// The store's filesystem, and its path in there. That stays the same if the store is deleted and made again.
    pub(super) store: String,
    /// The inode of the store's folder and its time of birth, which stay the same if the store is moved.
    folder: Option<String>,
}

/// Whose hosts are meant.
#[derive(Debug, Clone)]
pub enum Owners {
    All,
    These(Vec<Owner>),
    /// All clusters, and these.
    ClustersAnd(Vec<Owner>),
    /// All folders with branches of files, except those.
    FilesBut(Box<Owners>),
}

impl Owners {
    pub(super) fn own(&self, labels: &Value) -> bool {
        let is_of_files = labels[STORE].as_str().is_some_and(|store| store.starts_with(OF_FILES));
        match self {
            Self::All => true,
            Self::FilesBut(others) => is_of_files && !others.own(labels),
            Self::ClustersAnd(_) if !is_of_files => true,
            Self::These(owners) | Self::ClustersAnd(owners) => owners.iter().any(|owner| owner.owns(labels)),
        }
    }
}

impl Owner {
    /// This user in a folder, for the branches of files.
    pub fn of_files(name: ClusterName, folder: &Path) -> Self {
        let (owner, user) = (Self::of(name, folder), rustix::process::geteuid().as_raw());
        let own = |place: String| format!("{OF_FILES}{user} in {place}");
        Self {
            store: own(owner.store),
            folder: owner.folder.map(own),
            ..owner
        }
    }

    /// The store need not exist. This blocks if its disk hangs.
    pub fn of(cluster: ClusterName, store: &Path) -> Self {
        let folder = store.metadata().ok().and_then(|meta| {
            let born = meta.created().ok()?.duration_since(UNIX_EPOCH).ok()?;
            Some(format!("{}:{}:{}", meta.dev(), meta.ino(), born.as_nanos()))
        });
        let (real, mounts) = (
            resolved(store),
            std::fs::read("/proc/self/mountinfo").unwrap_or_default(),
        );
        Self {
            cluster,
            store: place(&real, &String::from_utf8_lossy(&mounts)).unwrap_or_else(|| real.display().to_string()),
            folder,
        }
    }

    pub(super) fn labels(&self) -> Value {
        json!({ LABEL: self.cluster, STORE: self.store, FOLDER: self.folder.as_deref().unwrap_or_default() })
    }

    /// Whether the host with these labels is its own.
    pub(super) fn owns(&self, labels: &Value) -> bool {
        let is_moved = self.folder.as_ref().is_some_and(|folder| labels[FOLDER] == *folder);
        labels[LABEL] == self.cluster.as_str() && (labels[STORE].is_null() || labels[STORE] == self.store || is_moved)
    }
}

/// A path without links, as far as it exists.
fn resolved(path: &Path) -> PathBuf {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let real = |above: &Path| Some(above.canonicalize().ok()?.join(path.strip_prefix(above).ok()?));
    path.ancestors().find_map(real).unwrap_or_else(|| path.clone())
}

/// Where a path leads by the lines of a mountinfo, in words that are the same in each container that mounts it.
fn place(path: &Path, mounts: &str) -> Option<String> {
    let around = mounts.lines().filter_map(|line| {
        let (root, point) = mounts_in(line.as_bytes()).next()?;
        let within = PathBuf::from_iter(root.join(path.strip_prefix(&point).ok()?).components());
        // A share gets another number whenever it is mounted, and all overlays have the same source.
        let source = line.split_once(" - ")?.1.split(' ').nth(1);
        let filesystem = source.filter(|name| name.contains('/')).or(line.split(' ').nth(2))?;
        Some((point, format!("{filesystem}:{}", within.display())))
    });
    around.max_by(|a, b| a.0.cmp(&b.0)).map(|(_, place)| place)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_host_belongs_to_its_store_by_whatever_path_and_one_of_0_4_to_its_name() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name);
        let owner = |cluster: &str, store: &str| Owner::of(cluster.parse().unwrap(), &path(store));
        fs::create_dir(path("one")).and(fs::create_dir(path("two"))).unwrap();
        std::os::unix::fs::symlink("one", path("link")).unwrap();
        let (host, old) = (owner("shop", "one").labels(), json!({ "kbo.branches": "shop" }));
        assert!(owner("shop", "link").owns(&host) && owner("shop", "two/../one/").owns(&host));
        assert!(!owner("shop", "two").owns(&host) && !owner("bank", "one").owns(&host));
        assert!(owner("shop", "two").owns(&old) && !owner("bank", "one").owns(&old));

        fs::rename(path("one"), path("moved")).unwrap();
        assert!(owner("shop", "one").owns(&host));
        let has_birth = path("moved").metadata().unwrap().created().is_ok();
        assert_eq!(owner("shop", "moved").owns(&host), has_birth);
    }

    #[test]
    fn a_store_in_a_container_is_known_by_what_is_mounted() {
        let mounts = "7 6 0:51 / / rw - overlay overlay rw\n8 7 8:1 /srv/my\\040shop /backups rw - ext4 /dev/sda1 rw";
        let outside = place(
            "/srv/my shop/kbo".as_ref(),
            "1 0 8:1 / / rw shared:1 - ext4 /dev/sda1 rw",
        );
        assert_eq!(outside.as_deref(), Some("/dev/sda1:/srv/my shop/kbo"));
        assert_eq!(place("/backups/kbo".as_ref(), mounts), outside);
        assert_eq!(place("/root/kbo".as_ref(), mounts).as_deref(), Some("0:51:/root/kbo"));
    }
}
