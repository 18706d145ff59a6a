//! What the store knows of rehearsals, for the commands and hooks that mention them.

use jiff::Timestamp;
use kbo_core::backups::last_run::{LastRuns, RunKind, RunRecord};
use kbo_core::ids::{BackupId, ClusterName};
use kbo_core::ports::control::Control;
use kbo_core::rehearsal::Rehearsal;
use kbo_core::run::report::{Outcome, chain};
use kbo_core::text::{ago, counted, one_line};
use serde::Serialize;

/// The recorded runs of `kbo drill` for one cluster.
#[derive(Default)]
#[non_exhaustive]
pub struct Rehearsals(pub LastRuns);

/// A rehearsal that has judged its backup.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct RehearsalRecord {
    /// The backup that was rehearsed.
    pub backup: BackupId,
    /// When the run of `kbo drill` ended.
    pub ended: Timestamp,
    /// How long that run took.
    pub duration_seconds: f64,
    /// Whether it has found nothing wrong.
    pub passed: bool,
    /// Where it ran, what it read, and its findings.
    #[serde(flatten)]
    pub found: Rehearsal,
}

impl Rehearsals {
    /// Reads them. If that fails there are none, and `warnings` says why.
    pub async fn read(store: &impl Control, cluster: &ClusterName, warnings: &mut Vec<String>) -> Self {
        let mut runs = store.last_runs(cluster, RunKind::Drill).await.unwrap_or_else(|error| {
            warnings.push(format!("the results of rehearsals cannot be read: {}", chain(&error)));
            LastRuns::default()
        });
        runs.forget_future(kbo_core::ports::clock::now());
        Self(runs)
    }

    /// Those that have judged a backup, newest first.
    pub fn all(&self) -> impl Iterator<Item = RehearsalRecord> {
        self.0.history.iter().rev().filter_map(RehearsalRecord::of)
    }

    /// The newest one that has judged a backup.
    pub fn last(&self) -> Option<RehearsalRecord> {
        self.all().next()
    }

    /// The last rehearsal of one backup.
    pub fn of(&self, id: &BackupId) -> Option<RehearsalRecord> {
        RehearsalRecord::of(self.0.rehearsal_of(id)?.0)
    }

    /// A warning if the last one could not be carried out.
    pub fn alarm(&self, now: Timestamp) -> Option<String> {
        let is_unfinished =
            |run: &&RunRecord| run.rehearsal.is_none() && !run.outcome.is_done() && run.outcome != Outcome::Interrupted;
        self.0.last.as_ref().filter(is_unfinished).map(|run| {
            let (when, why) = (ago(run.ended, now), one_line(&run.verdict));
            format!("the last rehearsal ended {when} without a result: {why}")
        })
    }
}

impl RehearsalRecord {
    fn of(run: &RunRecord) -> Option<Self> {
        let found = run.rehearsal.clone()?;
        Some(Self {
            backup: run.id.clone()?,
            ended: run.ended,
            duration_seconds: run.duration_seconds(),
            passed: found.has_passed(),
            found,
        })
    }

    /// `passed` or `FAILED`.
    pub fn result(&self) -> &'static str {
        if self.passed { "passed" } else { "FAILED" }
    }

    /// Which backup, when, and the result.
    pub fn summary(&self, now: Timestamp) -> String {
        format!("{}, {}, {}", self.backup, ago(self.ended, now), self.result())
    }

    /// Where it ran, how long the start took, and how much was read.
    pub fn extent(&self) -> String {
        let found = &self.found;
        let under = match found.kafka_versions.is_empty() {
            true => found.images.join(", "),
            false => format!("Kafka {}", found.kafka_versions.join(", ")),
        };
        let Some(seconds) = found.operational_seconds else {
            return format!("{under} on {} never became operational", found.on);
        };
        let only = if found.sampled { " (only their ends)" } else { "" };
        format!(
            "{under} on {} was operational after {seconds:.0} s; {} of {} read{only}, {} compared",
            found.on,
            counted(found.records, "record"),
            counted(found.partitions, "partition"),
            counted(found.groups, "group")
        )
    }
}
