//! What is known of backups without reading their archives.

use std::path::PathBuf;

use jiff::Timestamp;
use kbo_core::backups::belonging::{Belonging, Identity};
use kbo_core::backups::health::Fault;
use kbo_core::backups::retention::Condition;
use kbo_core::ids::{BackupId, BackupName, ClusterId, NodeName};
use kbo_core::manifest::{BackupKind, FileRecord, Manifest};
use kbo_core::orchestrator::condition;
use kbo_core::ports::store::{BackupStore, Listed};
use kbo_core::text::{clip, counted, one_line};
use serde::Serialize;

use super::{BackupEvent, Backups, RehearsalRecord, Rehearsals};
use crate::{Backup, Error, Wanted};

/// The result of [`Backups::list`].
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Listing {
    /// Oldest first, including those of other clusters. One that is in both stores is listed once.
    pub backups: Vec<BackupSummary>,
    /// What could not be read, and is left out of the summaries.
    pub warnings: Vec<String>,
    /// Why the store's note of the cluster id cannot be read. The id in kbo.toml is used instead.
    pub damage: Option<String>,
}

impl Backups {
    /// Lists the backups of all stores.
    ///
    /// # Errors
    /// Fails if a store cannot be read. A backup with an unreadable manifest is listed with the reason.
    pub async fn list(&self) -> Result<Listing, Error> {
        let (cluster, mut listing) = (&self.cluster, Listing::default());
        let listed = cluster.overview().await?;
        let rehearsals = self.rehearsals(&mut listing.warnings).await;
        let identity = cluster.identity(&listed).await.unwrap_or_else(|error| {
            listing.damage = Some(error.message);
            let (name, id) = (cluster.name().clone(), cluster.config().cluster_id.clone());
            Identity { name, id }
        });
        let history = cluster.history(&listed, &identity).await;
        let spared = history.spared();
        listing.backups.extend(listed.iter().map(|backup| BackupSummary {
            reformatted: history.reformat_before(&backup.id),
            kept_until_adopt: spared.contains(&backup.id),
            ..BackupSummary::of(backup, &identity, &rehearsals)
        }));
        Ok(listing)
    }

    /// Finds a backup as [`Cluster::find`](crate::Cluster::find) does, and reports a [`BackupEvent::Fallback`].
    ///
    /// # Errors
    /// Fails if no backup or more than one matches, or if a store cannot be read.
    pub async fn find(&self, text: &str, wanted: Wanted<'_>) -> Result<Backup, Error> {
        let backup = self.cluster.find(text, wanted).await?;
        if !backup.passed_over.is_empty() {
            (self.watch)(BackupEvent::Fallback(&backup));
        }
        Ok(backup)
    }

    /// The id of a backup of any kind, if one is named.
    pub(super) async fn id_of(&self, text: Option<&str>) -> Result<Option<BackupId>, Error> {
        let Some(text) = text else { return Ok(None) };
        Ok(Some(self.find(text, Wanted::WholeOrAny).await?.id))
    }

    /// The manifest of a backup, from the store that has its better copy.
    ///
    /// # Errors
    /// Fails if there is no such backup, or if its manifest cannot be read.
    pub async fn manifest(&self, id: &BackupId) -> Result<Manifest, Error> {
        Ok(self.cluster.stores().manifest(id).await?)
    }

    /// The file list of an archive that the manifest names.
    ///
    /// # Errors
    /// Fails if there is no such archive, or if its list is damaged.
    #[doc(hidden)]
    pub async fn files(&self, id: &BackupId, archive: &str) -> Result<Vec<FileRecord>, Error> {
        Ok(self.cluster.stores().files(id, archive).await?)
    }

    /// The directory of a backup, or of the repository that contains it.
    ///
    /// # Errors
    /// As for [`Self::manifest`].
    #[doc(hidden)]
    pub async fn folder(&self, id: &BackupId) -> Result<PathBuf, Error> {
        Ok(self.cluster.stores().folder(id).await?)
    }

    /// The recorded rehearsals. If they cannot be read there are none, and `warnings` says why.
    #[doc(hidden)]
    pub async fn rehearsals(&self, warnings: &mut Vec<String>) -> Rehearsals {
        Rehearsals::read(self.cluster.store(), self.cluster.name(), warnings).await
    }
}

/// A backup in a listing, as `kbo list --json` prints it. What comes from the manifest is `None` or empty if that cannot be read.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct BackupSummary {
    /// Unique among the backups of its cluster.
    pub id: BackupId,
    /// The name under which it is pinned.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<BackupName>,
    /// Whether it holds configuration, data or both.
    pub kind: BackupKind,
    /// Where it is stored: store, repository, or both.
    pub store: &'static str,
    /// Whether no rotation deletes it.
    pub pinned: bool,
    /// The reason that was given with the pin.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pin_reason: Option<String>,
    /// When the cluster was reformatted, if that was between this backup and the one before it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reformatted: Option<Timestamp>,
    /// Whether it is the last good backup before a reformat that nobody has adopted.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub kept_until_adopt: bool,
    /// Its cluster's name in kbo.toml.
    pub cluster: Option<String>,
    /// Kafka's `cluster.id` in its data.
    pub cluster_id: Option<ClusterId>,
    /// Whether the backup has another cluster id than the cluster with its name has now. Such a backup is never
    /// `latest`, and the cluster's rotation ignores it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub other_cluster_id: bool,
    /// Whether the backup can be relied on: complete, from undamaged data, with all nodes stopped cleanly.
    pub good: bool,
    /// The condition in one word: good, unclean or damaged.
    pub state: &'static str,
    /// The time by which it expires.
    pub created: Option<Timestamp>,
    /// How many nodes it covers.
    pub nodes: usize,
    /// The companions whose data it holds.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub companions: Vec<NodeName>,
    /// For a cold backup: from the first stop to the last node that was ready.
    pub window_seconds: Option<f64>,
    /// For an instant backup: how long the cluster was frozen.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub frozen_ms: Option<u64>,
    /// The size of its files, uncompressed.
    pub raw_bytes: Option<u64>,
    /// The size of its archives, or what it has added to the repository.
    pub stored_bytes: Option<u64>,
    /// What its run has noted for whoever restores it.
    pub caveats: Vec<String>,
    /// Partitions that were degraded before the backup.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub degraded: Vec<String>,
    /// Why it cannot be restored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub damage: Option<String>,
    /// The checks that it has failed, and has not passed since.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub faults: Vec<Fault>,
    /// Its copy in the other store, if that one is damaged and this one is not.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub damaged_copy: Option<DamagedCopy>,
    /// Damage in the source data.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub source_damage: Vec<String>,
    /// Whether a node did not stop cleanly.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub unclean: bool,
    /// The last rehearsal of this backup; null if none is recorded.
    pub last_rehearsal: Option<RehearsalRecord>,
}

/// A damaged copy of a backup that is intact in the other store.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct DamagedCopy {
    /// Where that copy is: store or repository.
    pub store: &'static str,
    /// Why it cannot be restored.
    pub damage: String,
}

impl BackupSummary {
    /// Summarizes one backup. Reformats show only between backups, so they are left out.
    pub fn of(listed: &Listed, identity: &Identity, rehearsals: &Rehearsals) -> Self {
        let manifest = listed.manifest.as_ref().ok();
        Self {
            id: listed.id.clone(),
            name: listed.name().cloned(),
            kind: listed.kind,
            store: listed.place.as_str(),
            pinned: listed.pinned,
            pin_reason: listed.pin.as_ref().and_then(|pin| pin.reason.clone()),
            reformatted: None,
            kept_until_adopt: false,
            cluster: manifest.map(|manifest| manifest.cluster.to_string()),
            cluster_id: manifest.and_then(|manifest| manifest.cluster_id.clone()),
            other_cluster_id: manifest.is_some_and(|manifest| matches!(identity.of(manifest), Belonging::OtherId(_))),
            good: condition(listed) == Condition::Good,
            state: condition(listed).as_str(),
            created: manifest.map(|manifest| manifest.created),
            nodes: manifest.map_or(0, |manifest| manifest.nodes.len()),
            companions: manifest
                .iter()
                .flat_map(|manifest| &manifest.companions)
                .map(|one| one.name.clone())
                .collect(),
            window_seconds: manifest.and_then(|manifest| Some(manifest.window?.seconds)),
            frozen_ms: manifest.and_then(|manifest| Some(manifest.consistency.fence()?.longest_ms())),
            raw_bytes: manifest.map(Manifest::raw_bytes),
            stored_bytes: listed.stored_bytes(),
            caveats: manifest.map(|manifest| manifest.caveats.clone()).unwrap_or_default(),
            degraded: manifest.map(|manifest| manifest.degraded.clone()).unwrap_or_default(),
            damage: listed
                .manifest
                .as_ref()
                .err()
                .map(|why| &why.0)
                .or(listed.missing.as_ref())
                .cloned(),
            faults: listed.health.faults().to_vec(),
            damaged_copy: listed.worse_copy.clone().map(|(place, damage)| DamagedCopy {
                store: place.as_str(),
                damage,
            }),
            source_damage: manifest
                .map(|manifest| manifest.source_damage().into_iter().map(str::to_owned).collect())
                .unwrap_or_default(),
            unclean: manifest.is_some_and(Manifest::is_unclean),
            last_rehearsal: rehearsals.of(&listed.id),
        }
    }
}

/// One warning about the damaged copies in a place. A lost pack may hit hundreds of them.
pub(crate) fn damage_warning(place: &str, damaged: Vec<(BackupId, String)>) -> Option<String> {
    let more = match damaged.len() {
        ..=1 => String::new(),
        all => format!(", like {}", counted(all - 1, "older one")),
    };
    let (id, why) = damaged.into_iter().max()?;
    Some(format!(
        "backup {id} is DAMAGED in {place}{more}: {}",
        clip(&one_line(&why), 400)
    ))
}
