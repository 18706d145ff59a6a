//! What an overview of many backups keeps of each manifest. The whole one has tens of kilobytes.

use std::cmp::Reverse;

use crate::manifest::{ArchiveRecord, BackupKind, Consistency, Manifest};
use crate::ports::store::Listed;

impl Manifest {
    /// Drops what only a reader of this one backup needs. It keeps its times, condition, lineage and total sizes, its longest freeze,
    /// and its nodes with whether they have a container. The archives of a dataset become one record without a name.
    #[must_use]
    pub fn abridged(mut self) -> Self {
        self.holds.clear();
        for node in &mut self.nodes {
            node.container = node.container.take().map(|_| serde_json::json!({}));
            node.clean_stop.take_if(|proof| proof.clean);
            node.kafka_version = None;
            node.left_out.clear();
        }
        if let Consistency::Instant(proof) = &mut self.consistency {
            proof.nodes.sort_by_key(|node| Reverse(node.frozen_ms));
            proof.nodes.truncate(1);
        }
        // Without a lineage, the archives tell which history the data belong to.
        if self.lineage.is_some() || self.kind == BackupKind::Config {
            self.archives = totals(self.archives);
        }
        self
    }
}

fn totals(archives: Vec<ArchiveRecord>) -> Vec<ArchiveRecord> {
    let mut totals: Vec<ArchiveRecord> = vec![];
    for archive in archives {
        if let Some(total) = totals.iter_mut().find(|total| total.dataset == archive.dataset) {
            total.size = total.size.saturating_add(archive.size);
            total.raw_size = total.raw_size.saturating_add(archive.raw_size);
            total.entries = total.entries.saturating_add(archive.entries);
        } else {
            totals.push(ArchiveRecord {
                name: String::new(),
                dirs: vec![],
                dir_sizes: vec![],
                list: None,
                ..archive
            });
        }
    }
    totals
}

impl Listed {
    /// The same with its manifest [abridged](Manifest::abridged).
    #[must_use]
    pub fn abridged(mut self) -> Self {
        self.manifest = self.manifest.map(Manifest::abridged);
        self
    }
}
