//! The record of a backup's health in a repository. It is a field of the backup's snapshot, so every machine that uses the repository
//! reads it, and an append-only one can take it.
//!
//! Damaged packs are recorded as such, and not as faults of backups. Each listing works out which backups they hit. So a backup is good
//! again as soon as a later one has stored its chunks again, and no backup or copy builds on such a pack.

use std::collections::HashSet;
use std::sync::Arc;

use kbo_core::backups::health::{Check, Health, Verdict};
use kbo_core::ids::BackupId;
use kbo_core::manifest::Sha256;
use kbo_core::ports::clock::now;
use kbo_core::ports::store::StoreError;
use serde::{Deserialize, Serialize};

use super::backups;
use super::backups::Backup;
use crate::error::Error;
use crate::format::Snapshot;
use crate::repository::Repository;
use crate::store::{Store, find, replacing};
use crate::upkeep::check::{Checked, damage};
use crate::upkeep::losses;
use crate::upkeep::losses::Loss;
use crate::upkeep::totals::Totals;
use crate::upkeep::verify::Reading;

/// The field of a snapshot. restic ignores it, and drops it when it rewrites the snapshot.
const FIELD: &str = "kbo_health";
/// Tells users of restic that something is wrong. kbo 0.2 wrote only this.
const DAMAGED: &str = "damaged";
/// Begins the tags that repeat the record without its texts, because restic keeps tags: `health:check:rehearsal`, `health:pack:NAME` and
/// `health:revision:2`.
const TAG: &str = "health:";

/// What checks have found in one backup.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Record {
    /// Of several snapshots of a backup, the one with the highest number has the record.
    pub(crate) revision: u64,
    /// Whether it lacked chunks at the last check. In a bucket, listings read only the directories of such backups.
    pub(crate) suspect: bool,
    /// The faults that no listing can see.
    pub(crate) health: Health,
    /// Packs that were read and found damaged, by name. They concern all backups.
    pub(crate) packs: Vec<(Sha256, Loss)>,
}

impl Record {
    pub(crate) fn of(snapshot: &Snapshot) -> Self {
        let record = snapshot
            .others
            .get(FIELD)
            .and_then(|field| Self::deserialize(field).ok());
        record.unwrap_or_else(|| Self::of_tags(snapshot))
    }

    /// What is left after restic has rewritten the snapshot. How far the damage goes is unknown then, so no rotation deletes for it.
    fn of_tags(snapshot: &Snapshot) -> Self {
        const WHY: &str = "it has failed a check, whose details and time restic has dropped: repeat the check";
        let mut record = Self {
            suspect: snapshot.tags.iter().any(|tag| tag == DAMAGED),
            ..Self::default()
        };
        for (key, value) in snapshot
            .tags
            .iter()
            .filter_map(|tag| tag.strip_prefix(TAG)?.split_once(':'))
        {
            match key {
                "revision" => record.revision = value.parse().unwrap_or_default(),
                "pack" => {
                    let loss = Loss {
                        may_pass: true,
                        ..Loss::whole(WHY)
                    };
                    record.packs.extend(value.parse().ok().map(|pack| (pack, loss)));
                }
                "check" => {
                    let verdict = match serde_json::from_value::<Check>(value.into()) {
                        Ok(check) if check.is_rehearsal() => Verdict::failed(check, "drill", WHY),
                        Ok(Check::Records) => Verdict::failed(Check::Records, "verify --deep", WHY),
                        _ => Verdict::unread("verify", WHY),
                    };
                    record.health.take(&verdict, snapshot.time);
                }
                _ => {}
            }
        }
        record
    }

    fn tags(&self) -> Vec<String> {
        let checks = self.health.faults().iter().map(|fault| serde_json::json!(fault.check));
        let checks = checks.filter_map(|check| Some(format!("{TAG}check:{}", check.as_str()?)));
        let packs = self.packs.iter().map(|(pack, _)| format!("{TAG}pack:{pack}"));
        let mut tags: Vec<String> = checks.chain(packs).collect();
        if !tags.is_empty() {
            tags.push(format!("{TAG}revision:{}", self.revision));
        }
        tags
    }

    /// What holds for a copy in another repository, too.
    pub(crate) fn of_content(&self) -> Self {
        let mut health = Health::default();
        for fault in self.health.of_content() {
            health.take(&fault.verdict(), fault.since);
        }
        Self {
            health,
            ..Self::default()
        }
    }

    /// Puts it into a snapshot. A snapshot that kbo has never changed has none.
    pub(crate) fn write_into(&self, snapshot: &mut Snapshot) {
        snapshot.tags.retain(|tag| tag != DAMAGED && !tag.starts_with(TAG));
        let is_damaged = self.suspect || !self.health.faults().is_empty();
        snapshot.tags.extend(is_damaged.then(|| DAMAGED.to_owned()));
        snapshot.tags.extend(self.tags());
        snapshot.others.remove(FIELD);
        if *self != Self::default() {
            let field = serde_json::to_value(self).ok();
            snapshot.others.extend(field.map(|field| (FIELD.to_owned(), field)));
        }
    }
}

/// Records the result of a check. `has_read_all` is whether it has read every pack. The caller holds a lock.
pub(crate) fn mark(repository: &Repository, found: &Checked, has_read_all: bool) -> Result<(), Error> {
    const BY: &str = "repository check";
    let backups = backups::list(repository)?;
    for (at, backup) in backups.iter().enumerate() {
        let name = Some((backup.cluster.clone(), backup.id.clone()));
        let its: Vec<_> = found.snapshots.iter().filter(|one| one.backup == name).collect();
        let is_hit = its.iter().any(|one| !one.findings.is_empty());
        let mut record = backup.record.clone();
        record.suspect = is_hit && !repository.backend().is_near();

        // The newest backup knows the packs too: they may hit none so far.
        let has_packs = is_hit || at + 1 == backups.len() || !record.packs.is_empty();
        let is_unread = |pack: &Sha256| !found.reread.contains(pack) && !found.read.contains_key(pack);
        record
            .packs
            .retain(|(pack, _)| is_unread(pack) && repository.index().has_pack(*pack));
        let packs = found.read.iter().filter(|(_, loss)| has_packs && loss.hits_any());
        record.packs.extend(packs.map(|(pack, loss)| (*pack, loss.clone())));
        record.packs.sort_by_key(|(pack, _)| *pack);

        if let Some(why) = found.altered.get(&backup.snapshot().tree) {
            record.health.take(&Verdict::failed(Check::Bytes, BY, why), now());
        } else if has_read_all && !its.is_empty() && !is_hit {
            record.health.take(&Verdict::passed(Check::Bytes, BY), now());
        }
        if record != backup.record {
            backup.replace(repository, backup.snapshot().clone(), record)?;
        }
    }
    Ok(())
}

impl Store {
    /// Records a verdict on a backup. Blocks.
    pub(crate) fn record(
        &self,
        repository: &Arc<Repository>,
        id: &BackupId,
        verdict: Verdict,
    ) -> Result<(), StoreError> {
        // The nodes of a restore meet the same pack at the same time.
        let _alone = repository.recording.lock();
        let backup = find(repository, self.cluster(), id)?;
        let verdict = match (verdict.check, &verdict.finding) {
            (Check::Bytes, Some(_)) => self.traced(repository, &backup, verdict)?,
            (Check::Bytes, None) => self.reread(repository, &backup).map(|()| Some(verdict))?,
            _ => Some(verdict),
        };
        let Some(verdict) = verdict.filter(|verdict| backup.record.health.clone().take(verdict, now())) else {
            return Ok(());
        };
        replacing(repository, self.wait(), || {
            let backup = find(repository, self.cluster(), id)?;
            let mut record = backup.record.clone();
            record.health.take(&verdict, now());
            Ok(backup.replace(repository, backup.snapshot().clone(), record)?)
        })
    }

    /// Traces a failed read to its packs, and records those. Returns the verdict if packs do not explain it.
    fn traced(
        &self,
        repository: &Arc<Repository>,
        backup: &Backup,
        verdict: Verdict,
    ) -> Result<Option<Verdict>, Error> {
        let lost = losses::current(repository, &backups::list(repository)?)?;
        let failed = repository.failed_packs();
        let lacks = damage(repository, backup.snapshot().tree, &lost, &mut HashSet::new());
        let is_unlisted = !lacks.lines.is_empty() && !repository.backend().is_near() && !backup.record.suspect;
        if is_unlisted || failed.iter().any(|pack| !lost.contains_key(pack)) {
            self.marked(repository, &Reading::Packs(failed), &mut |_, _| true)?;
            return Ok(None);
        }
        // Listings see this by themselves, as they do a manifest that cannot be read.
        let (true, Ok(manifest)) = (lacks.lines.is_empty(), backups::manifest(repository, backup)) else {
            return Ok(None);
        };
        Ok(match Totals::default().difference(repository, backup, &manifest) {
            Some(why) => Some(Verdict::failed(Check::Bytes, &verdict.by, &why)),
            None => Some(verdict).filter(|verdict| !verdict.uncertain),
        })
    }

    /// A backup was read whole. If it needs packs that are recorded as damaged, somebody may have put them back.
    fn reread(&self, repository: &Arc<Repository>, backup: &Backup) -> Result<(), Error> {
        let recorded = losses::recorded(repository, &backups::list(repository)?);
        let tree = backup.snapshot().tree;
        if !recorded.is_empty()
            && !damage(repository, tree, &recorded, &mut HashSet::new())
                .lines
                .is_empty()
        {
            self.marked(repository, &Reading::Nothing, &mut |_, _| true)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tags_of_kbo_0_3_are_read_and_written_unchanged() {
        let golden: Snapshot = serde_json::from_str(include_str!("../../testdata/health-tags.json")).unwrap();
        let mut written = golden.clone();
        Record::of(&golden).write_into(&mut written);
        assert_eq!(written.tags, golden.tags);
    }
}
