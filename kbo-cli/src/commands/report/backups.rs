//! The backups of the cluster, and the space that they take.

use jiff::Timestamp;
use kbo_core::belonging::Identity;
use kbo_core::ids::BackupId;
use kbo_core::manifest::{BackupKind, FenceProof, Manifest};
use kbo_core::orchestrator::condition;
use kbo_core::ports::store::{BackupStore, Listed};
use kbo_core::report::chain;
use kbo_core::retention::Condition;
use serde::Serialize;

use super::super::rehearsed::{Rehearsals, Rehearsed};
use super::super::{Context, repository};

/// A backup of the cluster, or one whose manifest is unreadable and may be the cluster's.
#[derive(Debug, Clone, Serialize)]
pub(super) struct Backup {
    pub(super) id: BackupId,
    pub(super) kind: BackupKind,
    pub(super) created: Timestamp,
    /// As in `kbo list`: good, unclean or damaged.
    pub(super) state: &'static str,
    pub(super) pinned: bool,
    pub(super) window_seconds: Option<f64>,
    pub(super) frozen_ms: Option<u64>,
    pub(super) raw_bytes: Option<u64>,
    /// Its archives, or what it has added to the repository.
    pub(super) stored_bytes: Option<u64>,
    /// Partitions that were degraded when it was made.
    pub(super) degraded: usize,
    pub(super) last_rehearsal: Option<Rehearsed>,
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
    let ours = listed
        .iter()
        .rev()
        .filter(|listed| identity.owns(listed) || listed.manifest.is_err());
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
    ours.map(backup).collect()
}

/// The newest good backup that holds data. One that is dated in the future would look recent forever.
pub(super) fn newest<'a>(listed: &'a [Listed], identity: &Identity, now: Timestamp) -> Option<&'a Manifest> {
    let good = listed
        .iter()
        .rev()
        .filter(|listed| identity.owns(listed) && condition(listed) == Condition::Good);
    good.filter_map(|listed| listed.manifest.as_ref().ok())
        .find(|manifest| manifest.kind != BackupKind::Config && manifest.created <= now)
}

/// The sizes of all backups together.
#[derive(Serialize)]
pub(super) struct Space {
    /// Their files, without compression and deduplication.
    pub(super) raw_bytes: u64,
    /// Their archives in the store.
    pub(super) archive_bytes: Option<u64>,
    /// The packs of the repository, which other clusters may share; null without one.
    pub(super) repository_bytes: Option<u64>,
    /// Both together; null if one of them cannot be measured.
    pub(super) stored_bytes: Option<u64>,
}

impl Space {
    pub(super) async fn of(
        context: &Context,
        backups: &[Backup],
        identity: &Identity,
        concerns: &mut Vec<String>,
    ) -> Self {
        let mut unknown = |why: String| concerns.push(format!("the size of the backups is unknown: {why}"));
        // The store is asked by itself: a backup that the repository has too is listed with its size there.
        let in_store = context
            .cluster
            .store()
            .list()
            .await
            .map_err(|error| unknown(chain(&error)));
        let archive_bytes = in_store.ok().map(|listed| {
            let ours = listed.iter().filter(|listed| identity.owns(listed));
            total(ours.filter_map(Listed::stored_bytes))
        });
        // What each backup has added says nothing of the total once older ones are deleted.
        let (repository_bytes, stored_bytes) = match context.config().storage.repository {
            None => (None, archive_bytes),
            Some(_) => {
                let stats = repository::with(context, |repository| repository.stats()).await;
                let packs = stats
                    .map_err(|error| unknown(error.message))
                    .ok()
                    .map(|stats| stats.stored_bytes);
                (
                    packs,
                    packs
                        .zip(archive_bytes)
                        .map(|(packs, archives)| packs.saturating_add(archives)),
                )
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
