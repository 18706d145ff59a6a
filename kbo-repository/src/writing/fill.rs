//! Thousands of backups in a minute, for benchmarks and tests.

use std::sync::Arc;

use jiff::SignedDuration;
use kbo_archive::store::print_manifest;
use kbo_core::ids::BackupId;
use kbo_core::manifest::Sha256;
use serde_json::Value;

use super::saver::Saver;
use crate::catalog::backups;
use crate::catalog::backups::MANIFEST;
use crate::dataset::{load_tree, save_tree};
use crate::error::Error;
use crate::format::BlobKind;
use crate::format::tree::Node;
use crate::store::Store;
use crate::upkeep::losses::Lost;

/// So many directories in each directory differ from backup to backup, as partitions that get records do.
const ACTIVE: usize = 8;

impl Store {
    /// Adds `count` copies of the cluster's oldest backup, dated a minute apart before it. Each has its own manifest, directories, packs
    /// and index file. Blocks, and takes no lock.
    pub fn fill(&self, count: u32) -> Result<(), Error> {
        let repository = self.opened()?;
        let model = backups::of(&repository, self.cluster(), None)?.into_iter().next();
        let model = model.ok_or_else(|| Error::Unusable {
            path: repository.backend().root().display().to_string(),
            why: "there is no backup to copy: make one first".to_owned(),
        })?;
        let mut manifest = backups::manifest(&repository, &model)?;
        for _ in 0..count {
            manifest.created -= SignedDuration::from_mins(1);
            manifest.committed -= SignedDuration::from_mins(1);
            manifest.id = BackupId::at(manifest.created);
            let saver = Saver::new(Arc::clone(&repository), Lost::new());
            let text = print_manifest(&manifest).map_err(|error| Error::damaged(MANIFEST, error))?;
            let mut top = load_tree(&repository, model.snapshot().tree)?.nodes;
            for node in &mut top {
                if let Some(tree) = node.subtree {
                    node.subtree = Some(vary(&saver, tree, manifest.created.as_second())?);
                } else if node.name == MANIFEST {
                    let content = vec![saver.save(BlobKind::Data, &text)?];
                    *node = Node::file(MANIFEST, manifest.committed, text.len() as u64, content);
                }
            }
            let tree = save_tree(&saver, top)?;
            backups::put(&repository, &backups::snapshot(&manifest, tree, saver.flush()?))?;
        }
        Ok(())
    }
}

/// Saves a directory again with other inode numbers, which no restore uses, and a chunk that stands for its new records.
fn vary(saver: &Saver, id: Sha256, inode: i64) -> Result<Sha256, Error> {
    let tree = serde_json::from_slice(&saver.repository.blob(BlobKind::Tree, id)?);
    let mut tree: Value = tree.map_err(|error| Error::damaged(id, error))?;
    let mut active = 0..ACTIVE;
    for node in tree["nodes"].as_array_mut().into_iter().flatten() {
        node["inode"] = inode.into();
        if let Some(Ok(inner)) = node["subtree"].as_str().map(str::parse)
            && active.next().is_some()
        {
            node["subtree"] = vary(saver, inner, inode)?.to_string().into();
        }
    }
    saver.save(BlobKind::Data, format!("{id} {inode}").as_bytes())?;
    saver.save(BlobKind::Tree, format!("{tree}\n").as_bytes())
}
