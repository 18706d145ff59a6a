//! Statistics about a repository.

use serde::Serialize;

use crate::backend::Kind;
use crate::catalog::{backups, overview};
use crate::error::Error;
use crate::repository::Repository;

/// What a repository contains, in numbers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct Stats {
    /// Backups of kbo, for all clusters.
    pub backups: usize,
    /// Total size of their files in bytes, without deduplication and compression.
    pub raw_bytes: u64,
    /// Snapshots of other programs.
    pub others: usize,
    /// Number of blobs (chunks and directories). Each is stored once.
    pub chunks: u64,
    /// Their uncompressed size in bytes.
    pub chunk_bytes: u64,
    /// Number of packs.
    pub packs: u64,
    /// Size of the packs in bytes, which is the space that the repository uses.
    pub stored_bytes: u64,
}

impl Repository {
    /// Reads the index, and counts the chunks and directories in it.
    ///
    /// # Errors
    /// It cannot be read.
    pub fn chunks(&self) -> Result<usize, Error> {
        self.refresh()?;
        Ok(self.index().blobs().count())
    }

    /// Collects the statistics.
    ///
    /// # Errors
    /// Fails if the repository cannot be listed.
    pub fn stats(&self) -> Result<Stats, Error> {
        self.refresh()?;
        let manifests = overview(self)?.into_iter().filter_map(|backup| backup.manifest.ok());
        let backups = backups::list(self)?;
        let of_backups: usize = backups.iter().map(|backup| backup.snapshots.len()).sum();
        let mut stats = Stats {
            raw_bytes: manifests.map(|manifest| manifest.raw_bytes()).sum(),
            backups: backups.len(),
            others: self.snapshots()?.len().saturating_sub(of_backups),
            ..Stats::default()
        };
        for (_, blob) in self.index().blobs() {
            stats.chunks += 1;
            stats.chunk_bytes += u64::from(blob.uncompressed_length.unwrap_or(blob.length));
        }
        for pack in self.list(Kind::Pack)? {
            stats.packs += 1;
            stats.stored_bytes += pack.size;
        }
        Ok(stats)
    }
}
