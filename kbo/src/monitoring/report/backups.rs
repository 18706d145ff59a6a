//! The backups of the cluster, and the space that they take.

use jiff::Timestamp;
use kbo_core::backups::belonging::Identity;
use kbo_core::backups::health::ours;
use kbo_core::backups::retention::Condition;
use kbo_core::ids::BackupId;
use kbo_core::manifest::{BackupKind, FenceProof, Manifest};
use kbo_core::orchestrator::condition;
use kbo_core::ports::store::{BackupStore, Listed};
use serde::Serialize;

use crate::Cluster;
use crate::catalog::{RehearsalRecord, Rehearsals};
use crate::event::OrWarn;

/// A backup of the cluster, or one whose manifest is unreadable and may be the cluster's.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct Backup {
    /// As in `kbo list`.
    pub id: BackupId,
    /// Which datasets it holds.
    pub kind: BackupKind,
    /// The moment whose data it holds; without a manifest, the time in its id.
    pub created: Timestamp,
    /// As in `kbo list`: good, unclean or damaged.
    pub state: &'static str,
    /// Whether rotations leave it alone.
    pub pinned: bool,
    /// How long the cluster was down for a cold backup.
    pub window_seconds: Option<f64>,
    /// How long the cluster was frozen for an instant backup.
    pub frozen_ms: Option<u64>,
    /// Its files, without compression and deduplication.
    pub raw_bytes: Option<u64>,
    /// Its archives, or what it has added to the repository.
    pub stored_bytes: Option<u64>,
    /// Partitions that were degraded when it was made.
    pub degraded: usize,
    /// Null if none is recorded.
    pub last_rehearsal: Option<RehearsalRecord>,
    /// Whether the record of its health has a failed rehearsal.
    #[serde(skip)]
    pub(super) has_failed_rehearsal: bool,
}

impl Backup {
    pub(super) fn is_good(&self) -> bool {
        self.state == Condition::Good.as_str()
    }
}

/// The backups, newest first.
pub(super) fn of(listed: &[Listed], identity: &Identity, rehearsals: &Rehearsals) -> Vec<Backup> {
    let backup = |listed: &Listed| {
        let manifest = listed.manifest.as_ref().ok();
        Backup {
            id: listed.id.clone(),
            kind: listed.kind,
            created: manifest.map_or_else(|| listed.id.time(), |manifest| manifest.created),
            state: condition(listed).as_str(),
            pinned: listed.pinned,
            window_seconds: manifest.and_then(|manifest| Some(manifest.window?.seconds)),
            frozen_ms: manifest.and_then(|manifest| manifest.consistency.fence().map(FenceProof::longest_ms)),
            raw_bytes: manifest.map(Manifest::raw_bytes),
            stored_bytes: listed.stored_bytes(),
            degraded: manifest.map_or(0, |manifest| manifest.degraded.len()),
            last_rehearsal: rehearsals.of(&listed.id),
            has_failed_rehearsal: listed.health.faults().iter().any(|fault| fault.check.is_rehearsal()),
        }
    };
    ours(listed, identity).map(backup).collect()
}

/// The newest good backup that holds data. One that is dated in the future would look recent forever.
pub(super) fn newest<'a>(listed: &'a [Listed], identity: &'a Identity, now: Timestamp) -> Option<&'a Manifest> {
    let good = ours(listed, identity).filter(|listed| condition(listed) == Condition::Good);
    good.filter_map(|listed| listed.manifest.as_ref().ok())
        .find(|manifest| manifest.kind != BackupKind::Config && manifest.created <= now)
}

/// The sizes of all backups together.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Space {
    /// Their files, without compression and deduplication.
    pub raw_bytes: u64,
    /// Their archives in the store.
    pub archive_bytes: Option<u64>,
    /// The packs of the repository, which other clusters may share; null without one.
    pub repository_bytes: Option<u64>,
    /// Both together; null if one of them cannot be measured.
    pub stored_bytes: Option<u64>,
}

impl Space {
    pub(super) async fn of(
        cluster: &Cluster,
        backups: &[Backup],
        identity: &Identity,
        concerns: &mut Vec<String>,
    ) -> Self {
        let unknown = "the size of the backups is unknown";
        // The store is asked by itself: a backup that the repository has too is listed with its size there.
        let archive_bytes = cluster
            .store()
            .overview()
            .await
            .or_warn(concerns, unknown)
            .map(|listed| {
                let ours = listed.iter().filter(|listed| identity.owns(listed));
                total(ours.filter_map(Listed::stored_bytes))
            });
        // What each backup has added says nothing of the total once older ones are deleted.
        let (repository_bytes, stored_bytes) = match cluster.config().storage.repository() {
            None => (None, archive_bytes),
            Some(_) => {
                let stats = cluster.catalog().stats().await.or_warn(concerns, unknown);
                let packs = stats.map(|stats| stats.stored_bytes);
                let both = packs.zip(archive_bytes);
                (packs, both.map(|(packs, archives)| packs.saturating_add(archives)))
            }
        };
        Self {
            raw_bytes: total(backups.iter().filter_map(|backup| backup.raw_bytes)),
            archive_bytes,
            repository_bytes,
            stored_bytes,
        }
    }
}

/// A sum that the numbers of a forged backup cannot overflow.
pub(super) fn total(numbers: impl Iterator<Item = u64>) -> u64 {
    numbers.fold(0, u64::saturating_add)
}
