//! What a rotation does to the store's backups: told before, as a part of a plan, and after.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::retention::Decision;
use crate::ids::{BackupId, ClusterId};
use crate::text::counted;

/// Result of a rotation, or its preview.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Rotation {
    /// All backups of the cluster, oldest first, with the decision about each.
    pub decisions: Vec<Decision>,
    /// Backups that were deleted.
    pub removed: Vec<BackupId>,
    /// Expired backups that could not be deleted, with the reason.
    pub failed: Vec<(BackupId, String)>,
    /// Why nothing is deleted until the operator has confirmed it; `None` if there is no reason for doubt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub withheld: Option<String>,
    /// Backups found damaged when they were read, because rotation would have relied on them, with the damage.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unreliable: Vec<(BackupId, String)>,
}

/// Options of a rotation.
#[derive(Debug, Clone, Default)]
pub struct RotationRequest {
    /// Rotate the backups of this cluster id instead of those of the cluster's current id.
    pub cluster_id: Option<ClusterId>,
    /// The operator has confirmed the rotation, so nothing is withheld.
    pub confirmed: bool,
    /// Whether a preview reads the backups that the rotation would read.
    pub(crate) reads: bool,
    /// The backup that the run has just made.
    pub(crate) of_this_run: Option<BackupId>,
    /// Why the run considers this machine's clock doubtful.
    pub(crate) doubt: Option<String>,
    /// Only these backups are deleted: the ones that the run's plan names.
    pub(crate) at_most: Option<BTreeSet<BackupId>>,
    /// The last good backups before reformats that nobody has adopted.
    pub(crate) spared: BTreeSet<BackupId>,
}

impl RotationRequest {
    /// Rotates the backups of this cluster id; with `None`, those of the cluster's current id.
    #[must_use]
    pub fn cluster_id(mut self, id: Option<ClusterId>) -> Self {
        self.cluster_id = id;
        self
    }

    /// Whether the operator has confirmed the rotation, so that nothing is withheld.
    #[must_use]
    pub fn confirmed(mut self, is_confirmed: bool) -> Self {
        self.confirmed = is_confirmed;
        self
    }

    /// Lets a preview read a backup that would be the only good one to remain, as the rotation does. This takes as long as a verification.
    #[must_use]
    pub fn reading(mut self) -> Self {
        self.reads = true;
        self
    }

    /// Keeps the backups from before a reformat, whatever the policy has decided.
    pub(crate) fn spare(&self, mut decisions: Vec<Decision>) -> Vec<Decision> {
        for decision in decisions.iter_mut().filter(|one| self.spared.contains(&one.id)) {
            if !decision.keep {
                decision.reasons.clear();
            }
            decision.keep = true;
            let why = "the last good backup before the cluster was reformatted, until `kbo adopt`";
            decision.reasons.push(why.to_owned());
        }
        decisions
    }
}

/// The rotation that a run ends with, as it would be today.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedRotation {
    /// Expired backups, with the reason for each. Only these are deleted, and only if they are still expired by then.
    pub deletes: Vec<Decision>,
    /// How many backups stay, that of the run among them.
    pub keeps: usize,
    /// Those that have expired as well, but are in an append-only repository.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub undeletable: Vec<BackupId>,
    /// Why nothing is deleted before a person has looked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub withheld: Option<String>,
}

impl PlannedRotation {
    /// All that may be deleted by it.
    pub(crate) fn at_most(&self) -> BTreeSet<BackupId> {
        match self.withheld {
            Some(_) => BTreeSet::new(),
            None => self.deletes.iter().map(|decision| decision.id.clone()).collect(),
        }
    }

    /// A line for each backup that is deleted, and one for the others.
    pub(crate) fn lines(&self) -> Vec<String> {
        if let Some(why) = &self.withheld {
            return vec![format!("delete no backups until this is checked: {why}")];
        }
        let delete = |decision: &Decision| {
            let Decision { id, kind, reasons, .. } = decision;
            format!("delete backup {id} ({kind}): {}", reasons.join(", "))
        };
        let keep = match (self.deletes.is_empty(), self.keeps) {
            (true, _) if !self.undeletable.is_empty() => {
                let expired = counted(self.undeletable.len(), "expired backup stays|expired backups stay");
                format!("delete nothing: the repository is append-only, and {expired}")
            }
            (true, _) => "delete nothing: no backup has expired".to_owned(),
            (false, keeps) => format!("keep {}", counted(keeps, "backup")),
        };
        self.deletes.iter().map(delete).chain([keep]).collect()
    }
}

impl From<Rotation> for PlannedRotation {
    fn from(rotation: Rotation) -> Self {
        let (keeps, deletes): (Vec<Decision>, Vec<Decision>) =
            rotation.decisions.into_iter().partition(|decision| decision.keep);
        Self {
            deletes,
            undeletable: undeletable(&keeps).map(|decision| decision.id.clone()).collect(),
            keeps: keeps.len(),
            withheld: rotation.withheld,
        }
    }
}

/// Backups that have expired, but stay because kbo may not delete them.
fn undeletable(decisions: &[Decision]) -> impl Iterator<Item = &Decision> {
    decisions.iter().filter(|decision| decision.undeletable)
}

impl Rotation {
    /// Messages about backups that cannot be relied on.
    pub fn alarms(&self) -> impl Iterator<Item = String> {
        let told = |(id, why): &(BackupId, String)| format!("backup {id} {why} (`kbo verify {id}` tells more)");
        self.unreliable.iter().map(told)
    }

    /// One-line summary.
    pub fn summary(&self) -> String {
        let kept = self.decisions.iter().filter(|decision| decision.keep).count();
        let going: Vec<&str> = self
            .decisions
            .iter()
            .filter(|decision| !decision.keep)
            .map(|decision| decision.id.as_str())
            .collect();
        let stay = counted(kept, "stays|stay");
        let removed = counted(self.removed.len(), "backup");
        if let Some(why) = &self.withheld {
            return format!("withheld: {why}; review with kbo rotate --dry-run, confirm with kbo rotate --yes");
        }
        let undeletable = undeletable(&self.decisions).count();
        let stay = match undeletable {
            0 => stay,
            expired => format!("{stay}, {expired} of them expired: the repository is append-only"),
        };
        match (going.len(), self.removed.len(), self.failed.len()) {
            (0, ..) if undeletable > 0 => format!("nothing removed, {stay}"),
            (0, ..) => format!("no backup has expired, {stay}"),
            (going, 0, 0) => format!("{} would be deleted, {stay}", counted(going, "backup")),
            (_, _, 0) => format!("{removed} removed, {stay}"),
            (_, _, failed) => format!("{removed} removed, {stay}, {failed} could not be removed"),
        }
    }
}
