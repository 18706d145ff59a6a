//! The mark by which a restored file names the archive that it came from. The next backup then uses that archive's notes.
//!
//! A mark holds for one inode at one path in one directory. A copy has another inode, and every restore makes new directories. So the mark
//! of a segment that two log dirs share says nothing in the old one, which has another tail.

use std::fs;
use std::path::Path;

use kbo_core::manifest::Sha256;
use kbo_disk::hash;
use rustix::fs::XattrFlags;

use super::snapshot::index::Inode;

/// The extended attribute: the hash of the archive, and the hash of what the mark holds for.
pub(super) const RESTORED: &str = "user.kbo.restored";

/// A file and its directory.
pub(super) type Inodes = (Inode, Inode);

fn value(archive: Sha256, entry: &str, inodes: Inodes) -> Option<[[u8; 32]; 2]> {
    Some([
        archive.0,
        hash::of(&serde_json::to_vec(&(archive, entry, inodes)).ok()?).0,
    ])
}

/// Marks a staged file as this entry of an archive. Without birth times or extended attributes, the next backup reads it.
pub(super) fn mark(file: &Path, archive: Sha256, entry: &str) {
    let inode = |path: &Path| Inode::of(&fs::symlink_metadata(path).ok()?);
    let inodes = inode(file).zip(file.parent().and_then(inode));
    if let Some(value) = inodes.and_then(|inodes| value(archive, entry, inodes)) {
        let _ = rustix::fs::lsetxattr(file, RESTORED, value.as_flattened(), XattrFlags::empty());
    }
}

/// The archive from which a restore has made the file that a snapshot has found with these inodes.
pub(super) fn of(file: &Path, entry: &str, inodes: Inodes) -> Option<Sha256> {
    let mut found = [[0; 32]; 2];
    rustix::fs::lgetxattr(file, RESTORED, found.as_flattened_mut()).ok()?;
    Some(Sha256(found[0])).filter(|archive| value(*archive, entry, inodes) == Some(found))
}

/// Takes the mark from a file that may differ from its archive.
pub(super) fn unmark(file: &Path) {
    let _ = rustix::fs::lremovexattr(file, RESTORED);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Marks stay on the nodes. If this changes, the first backup after an upgrade reads what an earlier kbo has restored.
    #[test]
    fn marks_have_their_format() {
        let inodes = serde_json::from_str("[[1, 2], [3, 4]]").unwrap();
        let facts = format!(r#"["{}","t-0/0.log",[[1,2],[3,4]]]"#, "07".repeat(32));
        assert_eq!(
            value(Sha256([7; 32]), "t-0/0.log", inodes),
            Some([[7; 32], hash::of(facts.as_bytes()).0])
        );
    }
}
