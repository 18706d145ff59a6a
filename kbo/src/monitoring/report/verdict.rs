//! Decides whether the cluster is protected, and says so in one sentence.
//!
//! It is a concern if the newest good backup of data is old or of a degraded cluster, a newer backup is not good, a copy is damaged, a
//! schedule is overdue, the last backup, copy or rehearsal has failed, the second repository is empty, or something cannot be read.

use jiff::{SignedDuration, Timestamp};
use kbo_core::ids::ClusterName;
use kbo_core::manifest::BackupKind;
use kbo_core::text::{ago, counted_with_commas, some_of};
use serde::Serialize;

use super::backups::Backup;
use crate::catalog::RehearsalRecord;

/// A backup of this age is a concern even if no schedule says that another one is due. It is Kafka's default retention:
/// by then most of what the cluster holds is in no backup.
const OLD_DAYS: i64 = 7;

/// Whether the cluster is protected, and why not.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Verdict {
    /// The verdict as a value.
    pub level: Level,
    /// The verdict for a person.
    #[serde(rename = "verdict")]
    pub sentence: String,
    /// What somebody should look at.
    pub concerns: Vec<String>,
}

/// How well the cluster is protected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Level {
    /// There is a backup to restore, and no concern.
    Protected,
    /// There is a backup to restore, and there are concerns.
    Attention,
    /// There is no good backup of data, or the newest backup of data has failed its rehearsal.
    AtRisk,
}

impl Verdict {
    /// `newest` is the newest good backup of data, `rehearsed` the last rehearsal of any backup.
    pub(super) fn of(
        cluster: &ClusterName,
        newest: Option<&Backup>,
        backups: &[Backup],
        rehearsed: Option<&RehearsalRecord>,
        mut concerns: Vec<String>,
        now: Timestamp,
    ) -> Self {
        concerns.splice(..0, of_backups(newest, backups, now));
        let of_data = backups.iter().find(|backup| backup.kind != BackupKind::Config);
        let (level, sentence) = match newest {
            None => (
                Level::AtRisk,
                format!("{cluster} is NOT protected: there is no good backup of its data"),
            ),
            Some(_) if of_data.is_some_and(|newest| newest.has_failed_rehearsal) => (
                Level::AtRisk,
                format!("{cluster} is at risk: its newest backup FAILED its rehearsal"),
            ),
            Some(newest) if !concerns.is_empty() => {
                let (age, concerns) = (ago(newest.created, now), counted_with_commas(concerns.len(), "concern"));
                (
                    Level::Attention,
                    format!("{cluster} needs attention: backed up {age}, with {concerns}"),
                )
            }
            Some(newest) => {
                let proof = rehearsed.map_or_else(
                    || "never rehearsed".to_owned(),
                    |last| format!("last rehearsed {}", ago(last.ended, now)),
                );
                (
                    Level::Protected,
                    format!(
                        "{cluster} is protected: backed up {}, {proof}",
                        ago(newest.created, now)
                    ),
                )
            }
        };
        Self {
            level,
            sentence,
            concerns,
        }
    }
}

/// The concerns that the list of backups gives.
fn of_backups(newest: Option<&Backup>, backups: &[Backup], now: Timestamp) -> Vec<String> {
    let mut concerns = vec![];
    if let Some(newest) = newest {
        if now.duration_since(newest.created) > SignedDuration::from_hours(24 * OLD_DAYS) {
            concerns.push(format!(
                "the newest good backup of the data is more than {OLD_DAYS} days old"
            ));
        }
        if newest.degraded > 0 {
            let partitions = counted_with_commas(newest.degraded, "degraded partition");
            concerns.push(format!("backup {} was made with {partitions}", newest.id));
        }
    }
    let newer = backups
        .iter()
        .take_while(|backup| newest.is_none_or(|newest| newest.id != backup.id));
    let bad: Vec<String> = newer
        .filter(|backup| !backup.is_good())
        .map(|backup| format!("{} ({})", backup.id, backup.state))
        .collect();
    if !bad.is_empty() {
        concerns.push(format!("the latest backups are not good: {}", some_of(&bad)));
    }
    concerns
}

#[cfg(test)]
mod tests {
    use kbo_core::ids::BackupId;
    use kbo_core::rehearsal::Rehearsal;

    use super::*;

    fn now() -> Timestamp {
        "2026-11-30T03:00:00Z".parse().unwrap()
    }

    fn backup(hours_ago: i64, state: &'static str, passed: Option<bool>) -> Backup {
        let created = now() - SignedDuration::from_hours(hours_ago);
        Backup {
            id: BackupId::at(created),
            kind: BackupKind::Cluster,
            created,
            state,
            pinned: false,
            window_seconds: None,
            frozen_ms: None,
            raw_bytes: None,
            stored_bytes: None,
            degraded: 0,
            has_failed_rehearsal: passed == Some(false),
            last_rehearsal: passed.map(|passed| RehearsalRecord {
                backup: BackupId::at(created),
                ended: now() - SignedDuration::from_hours(1),
                duration_seconds: 1.0,
                passed,
                found: Rehearsal::default(),
            }),
        }
    }

    fn judged(backups: &[Backup]) -> (Level, String) {
        let newest = backups.iter().find(|backup| backup.is_good());
        let rehearsed = newest.and_then(|newest| newest.last_rehearsal.as_ref());
        let verdict = Verdict::of(&"dev".parse().unwrap(), newest, backups, rehearsed, vec![], now());
        (verdict.level, verdict.sentence)
    }

    #[test]
    fn a_recent_good_backup_protects_and_the_verdict_says_whether_it_was_rehearsed() {
        let protected = |text: &str| (Level::Protected, format!("dev is protected: backed up 3 h ago, {text}"));
        assert_eq!(
            judged(&[backup(3, "good", None), backup(9, "damaged", None)]),
            protected("never rehearsed")
        );
        assert_eq!(
            judged(&[backup(3, "good", Some(true))]),
            protected("last rehearsed 1 h ago")
        );
    }

    #[test]
    fn an_old_backup_or_a_bad_one_after_it_needs_attention() {
        assert_eq!(judged(&[backup(24 * 7, "good", None)]).0, Level::Protected);
        assert_eq!(judged(&[backup(24 * 7 + 1, "good", None)]).0, Level::Attention);
        assert_eq!(
            judged(&[backup(1, "unclean", None), backup(3, "good", None)]).0,
            Level::Attention
        );
    }

    #[test]
    fn a_cluster_is_at_risk_without_a_good_backup_and_after_a_failed_rehearsal() {
        for backups in [
            vec![],
            vec![backup(1, "damaged", None)],
            vec![backup(3, "damaged", Some(false)), backup(9, "good", None)],
        ] {
            assert_eq!(judged(&backups).0, Level::AtRisk, "{backups:?}");
        }
    }
}
