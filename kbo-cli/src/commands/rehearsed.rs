//! What the store knows of rehearsals, for the commands and hooks that mention them.

use jiff::Timestamp;
use kbo_core::ids::{BackupId, ClusterName};
use kbo_core::last_run::{LastRuns, RunKind, RunRecord};
use kbo_core::ports::control::Control;
use kbo_core::rehearsal::Rehearsal;
use kbo_core::report::{Outcome, chain};
use kbo_core::text::{ago, one_line};
use serde::Serialize;

use super::Context;
use crate::output;
use crate::paint::Tone;

/// The recorded runs of `kbo drill` for one cluster.
#[derive(Default)]
pub(super) struct Rehearsals(pub(super) LastRuns);

/// A rehearsal that has judged its backup.
#[derive(Debug, Clone, Serialize)]
pub(super) struct Rehearsed {
    pub(super) backup: BackupId,
    pub(super) ended: Timestamp,
    pub(super) duration_seconds: f64,
    pub(super) passed: bool,
    #[serde(flatten)]
    pub(super) found: Rehearsal,
}

impl Rehearsals {
    /// Reads them. If that fails there are none, and `warnings` says why.
    pub(super) async fn read(store: &impl Control, cluster: &ClusterName, warnings: &mut Vec<String>) -> Self {
        let mut runs = store.last_runs(cluster, RunKind::Drill).await.unwrap_or_else(|error| {
            warnings.push(format!("the results of rehearsals cannot be read: {}", chain(&error)));
            LastRuns::default()
        });
        runs.forget_future(kbo_core::ports::clock::now());
        Self(runs)
    }

    /// Like [`Self::read`], and prints the warning.
    pub(super) async fn told(context: &Context, warnings: &mut Vec<String>) -> Self {
        let known = warnings.len();
        let read = Self::read(context.cluster.store(), context.cluster.name(), warnings).await;
        for warning in &warnings[known..] {
            output::error_line(&format!("warning: {warning}"));
        }
        read
    }

    /// Those that have judged a backup, newest first.
    pub(super) fn all(&self) -> impl Iterator<Item = Rehearsed> {
        self.0.history.iter().rev().filter_map(Rehearsed::of)
    }

    pub(super) fn last(&self) -> Option<Rehearsed> {
        self.all().next()
    }

    /// The last rehearsal of one backup.
    pub(super) fn of(&self, id: &BackupId) -> Option<Rehearsed> {
        Rehearsed::of(self.0.rehearsal_of(id)?.0)
    }

    /// A warning if the last one could not be carried out.
    pub(super) fn alarm(&self, now: Timestamp) -> Option<String> {
        let is_unfinished =
            |run: &&RunRecord| run.rehearsal.is_none() && !run.outcome.is_done() && run.outcome != Outcome::Interrupted;
        self.0.last.as_ref().filter(is_unfinished).map(|run| {
            let (when, why) = (ago(run.ended, now), one_line(&run.verdict));
            format!("the last rehearsal ended {when} without a result: {why}")
        })
    }
}

impl Rehearsed {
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

    pub(super) fn result(&self) -> &'static str {
        if self.passed { "passed" } else { "FAILED" }
    }

    pub(super) fn tone(&self) -> Tone {
        if self.passed { Tone::Good } else { Tone::Bad }
    }

    /// Which backup, when, and the result.
    pub(super) fn summary(&self, now: Timestamp) -> String {
        format!("{}, {}, {}", self.backup, ago(self.ended, now), self.result())
    }

    /// Where it ran, how long the start took, and how much was read.
    pub(super) fn extent(&self) -> String {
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
            "{under} on {} was operational after {seconds:.0} s; {} records of {} partitions read{only}, {} groups compared",
            found.on, found.records, found.partitions, found.groups
        )
    }

    /// The variables for hooks. They are empty without a rehearsal.
    pub(super) fn variables(last: Option<&Self>) -> [(&'static str, String); 3] {
        let of = |shown: fn(&Self) -> String| last.map(shown).unwrap_or_default();
        [
            ("KBO_RUN_LAST_REHEARSED", of(|last| last.ended.to_string())),
            ("KBO_RUN_LAST_REHEARSED_ID", of(|last| last.backup.to_string())),
            ("KBO_RUN_LAST_REHEARSED_RESULT", of(|last| last.result().to_lowercase())),
        ]
    }
}
