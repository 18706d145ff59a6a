//! Compares the directories of a backup with its manifest.
//!
//! `restic repair snapshots` cuts lost chunks out of files and empties lost directories. What remains is a sound snapshot, and no longer
//! the backup.

use std::collections::HashMap;

use kbo_core::manifest::{ArchiveRecord, Manifest, Sha256};
use kbo_core::text::counted;

use crate::catalog::backups;
use crate::catalog::backups::{Backup, StoredAs};
use crate::dataset::load_tree;
use crate::error::Error;
use crate::repository::Repository;

/// No path of an archive has more parts.
const DEEPEST: usize = 2048;

/// The entries and the bytes below each directory that has been read. Backups share most of them.
#[derive(Default)]
pub(crate) struct Totals(HashMap<Sha256, (u64, u64)>);

impl Totals {
    /// How a backup whose chunks are all there differs from its manifest; `None` if it does not, or if that cannot be read now.
    pub(crate) fn difference(
        &mut self,
        repository: &Repository,
        backup: &Backup,
        manifest: &Manifest,
    ) -> Option<String> {
        let mut archives = manifest.archives.iter();
        let error = archives.find_map(|archive| self.compare(repository, backup, archive).err())?;
        error
            .is_damage()
            .then(|| format!("{error}; another program, such as `restic repair snapshots`, has rewritten the backup"))
    }

    fn compare(&mut self, repository: &Repository, backup: &Backup, archive: &ArchiveRecord) -> Result<(), Error> {
        let damaged = |why: String| Err(Error::damaged(format!("archive {}", archive.name), why));
        match backups::find(repository, backup, archive)? {
            StoredAs::Whole(file) if file.size() != archive.size => {
                damaged(format!("it has {} of {}", counted(file.size(), "byte"), archive.size))
            }
            StoredAs::Whole(_) => Ok(()),
            StoredAs::Apart(parts) if archive.list.is_some_and(|whole| parts.list.size() < whole.size) => {
                damaged("the list of its files is cut short".to_owned())
            }
            StoredAs::Apart(parts) => {
                let (below, bytes) = self.below(repository, parts.directory.subtree, 0)?;
                // A single directory is itself an entry of its archive.
                let entries = below.saturating_add(u64::from(!parts.is_several));
                if (entries, bytes) == (archive.entries, archive.raw_size) {
                    return Ok(());
                }
                damaged(format!(
                    "it has {} with {}, and its manifest says {} with {}",
                    counted(entries, "entry|entries"),
                    counted(bytes, "byte"),
                    archive.entries,
                    archive.raw_size
                ))
            }
        }
    }

    fn below(&mut self, repository: &Repository, tree: Option<Sha256>, depth: usize) -> Result<(u64, u64), Error> {
        let Some(tree) = tree.filter(|_| depth < DEEPEST) else {
            return Ok((0, 0));
        };
        if let Some(known) = self.0.get(&tree) {
            return Ok(*known);
        }
        let (mut entries, mut bytes) = (0_u64, 0_u64);
        for node in load_tree(repository, tree)?.nodes {
            let inner = self.below(repository, node.subtree, depth + 1)?;
            entries = entries.saturating_add(inner.0).saturating_add(1);
            bytes = bytes.saturating_add(inner.1).saturating_add(node.size());
        }
        self.0.insert(tree, (entries, bytes));
        Ok((entries, bytes))
    }
}
