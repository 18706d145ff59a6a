//! The histories of one cluster id. The images format an empty disk with a fixed id, so a cluster that has lost all its data
//! looks like the old one. Its directory ids and topic ids tell the difference.
//!
//! A cluster that shares none of these ids with any backup was reformatted. Backups of kbo 0.1 and 0.2 record no lineage, so the
//! checksums of their files are compared instead.

use std::collections::BTreeSet;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::belonging::Identity;
use super::retention::condition;
use crate::ids::BackupId;
use crate::inventory::Dataset;
use crate::manifest::{BackupKind, Manifest};
use crate::ports::store::{Listed, Place};

/// The ids by which a cluster's data are recognised later. They are the controllers', whose metadata log defines what the
/// cluster holds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage {
    /// `directory.id` of each log dir. Before Kafka 3.7, the SHA-256 of its `meta.properties`.
    pub directories: BTreeSet<String>,
    /// Ids of some topics.
    pub topics: BTreeSet<String>,
    /// Time of the reformat with which this history began; `None` for the first history that the store has seen.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Timestamp>,
}

impl Lineage {
    /// Ids are random, so a single one in common proves a common history, whatever disks were replaced.
    pub(crate) fn is_related_to(&self, other: &Self) -> bool {
        !self.directories.is_disjoint(&other.directories) || !self.topics.is_disjoint(&other.topics)
    }
}

/// Up to when the operator has dealt with reformats. A time is enough, so `kbo adopt` needs no node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Acceptance {
    /// The last `kbo adopt`. Earlier reformats were meant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub adopted: Option<Timestamp>,
    /// The last restore of topics or of replaced data. What it left is backed up even if it has no records.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored: Option<Timestamp>,
}

/// A cluster's backups with data, and the reformats between them.
#[derive(Debug)]
pub struct History<'a> {
    /// Oldest first.
    backups: Vec<(&'a Listed, &'a Manifest)>,
    adopted: Option<Timestamp>,
    /// Whether the retention counts cold and instant backups apart.
    pub(crate) by_mode: bool,
}

impl<'a> History<'a> {
    /// Selects the cluster's own backups among `listed`.
    pub fn of(listed: &'a [Listed], identity: &Identity, acceptance: Acceptance) -> Self {
        let own = listed.iter().filter(|backup| identity.owns(backup));
        let mut backups: Vec<_> = own
            .filter(|backup| backup.kind.datasets().contains(&Dataset::Data))
            .filter_map(|backup| Some((backup, backup.manifest.as_ref().ok()?)))
            .collect();
        backups.sort_by_key(|(_, manifest)| manifest.created);
        Self {
            backups,
            adopted: acceptance.adopted,
            by_mode: false,
        }
    }

    /// The time of the reformat between this backup and the one before it; `None` if there was none.
    pub fn reformat_before(&self, id: &BackupId) -> Option<Timestamp> {
        // An id is the second of `created`, so they are sorted by both.
        let at = self.backups.partition_point(|(backup, _)| backup.id < *id);
        self.backups.get(at).filter(|(backup, _)| backup.id == *id)?;
        let (previous, own) = (self.backups[at.checked_sub(1)?].1, self.backups[at].1);
        since(own).filter(|_| since(own) > since(previous))
    }

    /// The backups that stay until `kbo adopt`: for each kind and store, the last good one before each reformat. Where the
    /// retention counts cold and instant backups apart, one of each.
    pub fn spared(&self) -> BTreeSet<BackupId> {
        self.spared_with(None)
    }

    /// The same once a backup has been added whose history began at `next`.
    pub(crate) fn spared_with(&self, next: Option<Timestamp>) -> BTreeSet<BackupId> {
        let histories: BTreeSet<Option<Timestamp>> = self.manifests().map(since).collect();
        let mut spared = BTreeSet::new();
        for began in histories {
            let groups = BackupKind::ALL
                .into_iter()
                .flat_map(|kind| [(kind, false), (kind, true)]);
            for (group, has) in groups.flat_map(|group| Place::STORES.map(|has| (group, has))) {
                let last = self.last_good(|backup, manifest| {
                    let is_instant = self.by_mode && !manifest.consistency.is_cold();
                    since(manifest) == began && (backup.kind, is_instant) == group && has(backup.place)
                });
                let Some(last) = last else { continue };
                let later = self.manifests().filter(|later| later.created > last.created);
                let mut reformats = later.map(since).chain([next]);
                if reformats.any(|reformat| reformat > began && reformat > self.adopted) {
                    spared.insert(last.id.clone());
                }
            }
        }
        spared
    }

    /// The last good backup of a history that began before `reformat`.
    pub(crate) fn last_before(&self, reformat: Timestamp) -> Option<&'a Manifest> {
        self.last_good(|_, manifest| since(manifest) < Some(reformat))
    }

    /// The manifests, newest first.
    pub(crate) fn manifests(&self) -> impl Iterator<Item = &'a Manifest> {
        self.backups.iter().rev().map(|(_, manifest)| *manifest)
    }

    /// The newest backup of the best condition among those that match.
    fn last_good(&self, matches: impl Fn(&Listed, &Manifest) -> bool) -> Option<&'a Manifest> {
        let matching = (self.backups.iter()).filter(|(backup, manifest)| matches(backup, manifest));
        let last = matching.max_by_key(|(backup, manifest)| (condition(backup), manifest.created));
        last.map(|(_, manifest)| *manifest)
    }
}

/// When the history of a backup began.
pub(crate) fn since(manifest: &Manifest) -> Option<Timestamp> {
    manifest.lineage.as_ref()?.since
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lineage_is_read_and_written_as_kbo_0_3_has_stored_it() {
        let stored = r#"{"directories":["Yh4Jr0W6TN2Wq3CZ_hhVuw"],"topics":["AkU3OEVBNTcwNTJENDM2Qg"],"since":"2026-12-26T22:54:42Z"}"#;
        let lineage: Lineage = serde_json::from_str(stored).unwrap();
        assert_eq!(serde_json::to_string(&lineage).unwrap(), stored);
    }
}
