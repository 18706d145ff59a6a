//! Results of the last runs of each kind of backup, of copies and of rehearsals, stored for `kbo schedule show`, the report and the metrics.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::ids::{BackupId, ClusterName, ScheduleName};
use crate::manifest::{BackupKind, FenceProof, Manifest};
use crate::rehearsal::Rehearsal;
use crate::run::report::Outcome;

/// How many runs of each kind [`LastRuns::history`] holds.
pub const HISTORY: usize = 100;

/// What a recorded or scheduled run does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RunKind {
    /// A backup of configuration and data.
    Cluster,
    /// A backup of the configuration.
    Config,
    /// A backup of the data.
    Data,
    /// It copies backups to the second repository.
    Copy,
    /// It rehearses a backup.
    Drill,
}

impl RunKind {
    /// All kinds.
    pub const ALL: [Self; 5] = [Self::Cluster, Self::Config, Self::Data, Self::Copy, Self::Drill];

    /// The kind of backup that it makes, if it makes one.
    pub fn backup(self) -> Option<BackupKind> {
        BackupKind::ALL.into_iter().find(|kind| Self::from(*kind) == self)
    }

    /// `copy`, `drill`, or the name of the kind of backup.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Cluster => BackupKind::Cluster.as_str(),
            Self::Config => BackupKind::Config.as_str(),
            Self::Data => BackupKind::Data.as_str(),
            Self::Copy => "copy",
            Self::Drill => "drill",
        }
    }
}

impl ScheduleName {
    /// Default name for a schedule of this kind.
    pub fn of(kind: RunKind) -> Self {
        Self::fixed(kind.as_str())
    }
}

impl From<BackupKind> for RunKind {
    fn from(kind: BackupKind) -> Self {
        match kind {
            BackupKind::Cluster => Self::Cluster,
            BackupKind::Config => Self::Config,
            BackupKind::Data => Self::Data,
        }
    }
}

impl std::fmt::Display for RunKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.as_str())
    }
}

/// A completed `kbo backup`, `kbo copy --all` or `kbo drill`, whatever its outcome.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RunRecord {
    /// Cluster that was to be backed up.
    pub cluster: ClusterName,
    /// What it was to do.
    pub kind: RunKind,
    /// Schedule that started the run; `None` for a run by hand.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<ScheduleName>,
    /// Time at which kbo was started.
    pub started: Timestamp,
    /// Time at which kbo ended.
    pub ended: Timestamp,
    /// How it ended.
    pub outcome: Outcome,
    /// The process's exit code.
    pub exit_code: u8,
    /// The resulting backup, if there is one, or the one that was rehearsed.
    pub id: Option<BackupId>,
    /// Length of the window in seconds; `None` if nothing was stopped.
    pub window_seconds: Option<f64>,
    /// For an instant backup: the longest freeze of any node, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub frozen_ms: Option<u64>,
    /// Total size of the archived files in bytes.
    pub raw_bytes: u64,
    /// Total size of the archives in bytes.
    pub stored_bytes: u64,
    /// Whether the backup counts as good. A run can succeed and still have archived nodes that had not stopped cleanly.
    /// Records of kbo 0.1.0 lack this field and count as good.
    #[serde(default = "yes")]
    pub good: bool,
    /// Backups that the second repository lacked when the run ended; `None` if there is none, or nothing is known of it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uncopied: Option<u32>,
    /// What a rehearsal found; `None` for other runs, and for one that ended before it could judge its backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rehearsal: Option<Rehearsal>,
    /// Why preflight refused the run, or the first error of one that failed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reasons: Vec<String>,
    /// One-line summary for people.
    pub verdict: String,
}

fn yes() -> bool {
    true
}

impl RunRecord {
    /// Time from start to end, in seconds.
    pub fn duration_seconds(&self) -> f64 {
        self.ended.duration_since(self.started).as_secs_f64().max(0.0)
    }

    /// Reconstructs the record of the run from its backup, for runs that were not recorded.
    pub fn of(manifest: &Manifest) -> Self {
        Self {
            cluster: manifest.cluster.clone(),
            kind: manifest.kind.into(),
            schedule: None,
            started: manifest.created,
            ended: manifest.committed,
            outcome: Outcome::Done,
            exit_code: Outcome::Done.exit_code(),
            id: Some(manifest.id.clone()),
            window_seconds: manifest.window.map(|window| window.seconds),
            frozen_ms: manifest.consistency.fence().map(FenceProof::longest_ms),
            raw_bytes: manifest.raw_bytes(),
            stored_bytes: manifest.stored_bytes(),
            good: true,
            uncopied: None,
            rehearsal: None,
            reasons: vec![],
            verdict: format!("backup {} done", manifest.id),
        }
    }
}

/// Message about a recorded run that ended in the future and is ignored.
pub fn from_the_future(run: &RunRecord) -> String {
    let kind = run.kind;
    format!(
        "a {kind} run is recorded as ended at {}, which is in the future: check the clocks",
        run.ended
    )
}

/// The last runs of one kind of backup of one cluster.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct LastRuns {
    /// The last run, whatever its outcome.
    pub last: Option<RunRecord>,
    /// The last successful run, including those that need attention.
    pub last_success: Option<RunRecord>,
    /// The last run of each schedule.
    #[serde(default)]
    pub by_schedule: Vec<RunRecord>,
    /// The last [`HISTORY`] runs, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub history: Vec<RunRecord>,
}

impl LastRuns {
    /// Removes and returns runs that ended in the future. They were recorded while a clock was wrong, and would hide
    /// newer runs until that time is reached.
    pub fn forget_future(&mut self, now: Timestamp) -> Vec<RunRecord> {
        let is_future = |run: &RunRecord| run.ended > now;
        let mut forgotten = vec![];
        for known in [&mut self.last, &mut self.last_success] {
            forgotten.extend(known.take_if(|run| is_future(run)));
        }
        forgotten.extend(self.by_schedule.extract_if(.., |run| is_future(run)));
        self.history.retain(|run| !is_future(run));
        // The same run may have been recorded in all three places.
        forgotten.dedup();
        forgotten
    }

    /// Records a run. It never replaces a run that ended later, since runs are not always recorded in the order in
    /// which they end.
    pub fn take(&mut self, run: &RunRecord) {
        let is_newer = |known: &Option<RunRecord>| known.as_ref().is_none_or(|known| known.ended <= run.ended);
        if is_newer(&self.last) {
            self.last = Some(run.clone());
        }
        if run.outcome.is_done() && run.good && is_newer(&self.last_success) {
            self.last_success = Some(run.clone());
        }
        if !self.history.contains(run) {
            let at = self.history.partition_point(|known| known.ended <= run.ended);
            self.history.insert(at, run.clone());
            self.history.drain(..self.history.len().saturating_sub(HISTORY));
        }
        if run.schedule.is_some() {
            let known = self.by_schedule.iter().position(|known| known.schedule == run.schedule);
            match known.map(|at| &mut self.by_schedule[at]) {
                Some(known) if known.ended <= run.ended => *known = run.clone(),
                Some(_) => {}
                None => self.by_schedule.push(run.clone()),
            }
        }
    }

    /// The last rehearsal that has judged this backup, if there was one. A sample cannot acquit a backup in which a whole rehearsal has
    /// found a fault.
    pub fn rehearsal_of(&self, id: &BackupId) -> Option<(&RunRecord, &Rehearsal)> {
        let runs = self.history.iter().rev().filter(|run| run.id.as_ref() == Some(id));
        let mut judged = runs.filter_map(|run| Some((run, run.rehearsal.as_ref()?)));
        let last = judged.next()?;
        let whole = judged.find(|(_, rehearsal)| !rehearsal.sampled);
        let stands = |(_, whole): &(_, &Rehearsal)| last.1.sampled && last.1.has_passed() && !whole.has_passed();
        whole.filter(stands).or(Some(last))
    }

    /// The last run of a schedule, if there was one.
    pub fn of_schedule(&self, name: &ScheduleName) -> Option<&RunRecord> {
        self.by_schedule.iter().find(|run| run.schedule.as_ref() == Some(name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(ended: i64, outcome: Outcome, schedule: Option<&str>) -> RunRecord {
        let at = |second| Timestamp::from_second(second).unwrap();
        RunRecord {
            cluster: "dev".parse().unwrap(),
            kind: RunKind::Config,
            schedule: schedule.map(|name| name.parse().unwrap()),
            started: at(ended - 5),
            ended: at(ended),
            outcome,
            exit_code: outcome.exit_code(),
            id: None,
            window_seconds: None,
            frozen_ms: None,
            raw_bytes: 0,
            stored_bytes: 0,
            good: true,
            uncopied: None,
            rehearsal: None,
            reasons: vec![],
            verdict: String::new(),
        }
    }

    #[test]
    fn the_history_holds_the_newest_runs_in_the_order_of_their_ends() {
        let mut runs = LastRuns::default();
        for ended in (0..150).map(|number| 10 + number * 7 % 150) {
            runs.take(&run(ended, Outcome::Done, None));
        }
        let ends: Vec<i64> = runs.history.iter().map(|run| run.ended.as_second()).collect();
        assert_eq!(ends, (60..160).collect::<Vec<_>>());
    }

    #[test]
    fn only_a_whole_rehearsal_acquits_a_backup_that_has_failed_a_whole_one() {
        let (id, mut runs): (BackupId, _) = ("20261122T030000Z".parse().unwrap(), LastRuns::default());
        let mut passes_after = |ended, sampled, findings: &[&str]| {
            let rehearsal = Rehearsal {
                sampled,
                operational_seconds: Some(9.0),
                findings: findings.iter().map(|&finding| finding.to_owned()).collect(),
                ..Rehearsal::default()
            };
            let (id, rehearsal) = (Some(id.clone()), Some(rehearsal));
            runs.take(&RunRecord {
                id: id.clone(),
                rehearsal,
                ..run(ended, Outcome::Done, None)
            });
            runs.rehearsal_of(&id.unwrap()).unwrap().1.has_passed()
        };
        assert!(passes_after(10, true, &[]));
        assert!(!passes_after(20, false, &["forged"]) && !passes_after(30, true, &[]));
        assert!(passes_after(40, false, &[]) && !passes_after(50, true, &["cut"]));
    }

    #[test]
    fn an_unclean_backup_is_no_success() {
        let mut runs = LastRuns::default();
        runs.take(&run(100, Outcome::Done, None));
        runs.take(&RunRecord {
            good: false,
            ..run(200, Outcome::Done, None)
        });
        assert_eq!(runs.last.unwrap().ended.as_second(), 200);
        assert_eq!(runs.last_success.unwrap().ended.as_second(), 100);
    }

    #[test]
    fn a_failure_does_not_hide_the_last_success_and_an_older_run_hides_nothing() {
        let mut runs = LastRuns::default();
        runs.take(&run(100, Outcome::Done, Some("hourly")));
        runs.take(&run(200, Outcome::Locked, None));
        runs.take(&run(150, Outcome::Failed, Some("hourly")));
        runs.take(&run(50, Outcome::Done, Some("other")));
        assert_eq!(runs.last.as_ref().unwrap().outcome, Outcome::Locked);
        assert_eq!(runs.last_success.as_ref().unwrap().ended.as_second(), 100);
        let of = |name: &str| {
            runs.of_schedule(&name.parse().unwrap())
                .map(|run| run.ended.as_second())
        };
        assert_eq!((of("hourly"), of("other"), of("new")), (Some(150), Some(50), None));
        let text = serde_json::to_string(&runs).unwrap();
        assert_eq!(serde_json::from_str::<LastRuns>(&text).unwrap(), runs);
    }

    #[test]
    fn a_run_of_a_wrong_clock_does_not_stand_in_the_way_of_those_that_follow() {
        let now = |second| Timestamp::from_second(second).unwrap();
        let mut runs = LastRuns::default();
        runs.take(&run(9_000, Outcome::Done, Some("hourly")));
        runs.take(&run(150, Outcome::Done, Some("other")));
        assert_eq!(runs.forget_future(now(9_000)), [], "it is no later than now");
        assert_eq!(
            runs.forget_future(now(200)),
            [run(9_000, Outcome::Done, Some("hourly"))]
        );
        assert_eq!((runs.last.clone(), runs.last_success.clone()), (None, None));
        runs.take(&run(200, Outcome::Done, Some("hourly")));
        let ended = |run: Option<&RunRecord>| run.unwrap().ended.as_second();
        let hourly = runs.of_schedule(&"hourly".parse().unwrap());
        assert_eq!(
            (
                ended(runs.last.as_ref()),
                ended(runs.last_success.as_ref()),
                ended(hourly)
            ),
            (200, 200, 200)
        );
        assert_eq!(ended(runs.of_schedule(&"other".parse().unwrap())), 150);
    }
}
