//! What the records of runs add to the backups: pauses of backups that have expired, and runs that did not succeed.

use jiff::Timestamp;
use kbo_core::backups::last_run::{RunKind, RunRecord};
use kbo_core::ports::control::Control;
use kbo_core::run::report::{Outcome, chain};
use kbo_core::text::ago;
use serde::Serialize;

use super::backups::Backup;
use crate::Cluster;
use crate::event::OrWarn;

/// The recorded runs of all kinds, newest first.
pub(super) async fn read(cluster: &Cluster, now: Timestamp, concerns: &mut Vec<String>) -> Vec<RunRecord> {
    let mut all = Vec::<RunRecord>::new();
    for kind in RunKind::ALL {
        match cluster.store().last_runs(cluster.name(), kind).await {
            Ok(mut runs) => {
                runs.forget_future(now);
                all.extend(runs.history);
                // Earlier versions kept no history, and the last run of a rare schedule may have left it.
                for run in runs.last.into_iter().chain(runs.last_success).chain(runs.by_schedule) {
                    if !all.contains(&run) {
                        all.push(run);
                    }
                }
            }
            Err(error) if kind.backup().is_some() => {
                concerns.push(format!(
                    "the results of {kind} backups cannot be read: {}",
                    chain(&error)
                ));
            }
            // Those who read the records of copies and rehearsals have said so.
            Err(_) => {}
        }
    }
    all.sort_by_key(|run| std::cmp::Reverse(run.ended));
    all
}

/// The recorded restores, newest first.
pub(super) async fn restores(cluster: &Cluster, now: Timestamp, concerns: &mut Vec<String>) -> Vec<RunRecord> {
    let read = cluster.store().last_restores(cluster.name()).await;
    let read = read.or_warn(concerns, "the results of restores cannot be read");
    let mut restores = read.unwrap_or_default();
    restores.forget_future(now);
    restores.history.into_iter().rev().collect()
}

/// A concern for each kind of backup whose last run did not succeed, unless a backup of everything has since.
pub(super) fn alarms(runs: &[RunRecord], now: Timestamp) -> Vec<String> {
    let since_success = runs
        .iter()
        .take_while(|run| run.kind != RunKind::Cluster || !run.outcome.is_done());
    let kinds = RunKind::ALL.into_iter().filter(|kind| kind.backup().is_some());
    let last = kinds.filter_map(|kind| since_success.clone().find(|run| run.kind == kind));
    last.filter(|run| !run.outcome.is_done())
        .map(|run| {
            format!(
                "the last {} {} {}",
                subject(run.kind),
                predicate(run.outcome),
                ago(run.ended, now)
            )
        })
        .collect()
}

/// Runs of one kind that ended in the same way, for the same reasons.
#[derive(Debug, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Failure {
    /// What they were to do.
    pub kind: RunKind,
    /// Whether they were restores of this kind, and not backups.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub restore: bool,
    /// How each of them ended.
    pub outcome: Outcome,
    /// How many there were.
    pub times: usize,
    /// The end of the earliest.
    pub first: Timestamp,
    /// The end of the latest.
    pub last: Timestamp,
    /// The refusals of preflight, or else the first error.
    pub reasons: Vec<String>,
}

impl Failure {
    /// `backup of the data was refused`
    pub(super) fn title(&self) -> String {
        let subject = if self.restore { "restore" } else { subject(self.kind) };
        format!("{subject} {}", predicate(self.outcome))
    }
}

/// The runs that did not succeed, newest first. Rehearsals that have judged their backup are listed as such instead.
pub(super) fn failures(runs: &[RunRecord]) -> Vec<Failure> {
    let mut failures: Vec<Failure> = vec![];
    for run in runs
        .iter()
        .filter(|run| !run.outcome.is_done() && run.rehearsal.is_none())
    {
        let reasons = match run.reasons.is_empty() {
            true => vec![run.verdict.clone()],
            false => run.reasons.clone(),
        };
        let is_alike =
            |known: &&mut Failure| (known.kind, known.outcome, &known.reasons) == (run.kind, run.outcome, &reasons);
        match failures.iter_mut().find(is_alike) {
            Some(known) => (known.times, known.first) = (known.times + 1, run.ended),
            None => failures.push(Failure {
                kind: run.kind,
                restore: false,
                outcome: run.outcome,
                times: 1,
                first: run.ended,
                last: run.ended,
                reasons,
            }),
        }
    }
    failures
}

/// Adds the restores that did not succeed, each at its time.
pub(super) fn with_restores(mut all: Vec<Failure>, restores: &[RunRecord]) -> Vec<Failure> {
    let of_restore = |failure| Failure {
        restore: true,
        ..failure
    };
    all.extend(failures(restores).into_iter().map(of_restore));
    all.sort_by_key(|failure| std::cmp::Reverse(failure.last));
    all
}

fn subject(kind: RunKind) -> &'static str {
    match kind {
        RunKind::Cluster => "backup",
        RunKind::Config => "backup of the configuration",
        RunKind::Data => "backup of the data",
        RunKind::Copy => "copy to the second repository",
        RunKind::Drill => "rehearsal",
    }
}

fn predicate(outcome: Outcome) -> &'static str {
    match outcome {
        Outcome::Done | Outcome::Attention => "succeeded",
        Outcome::Failed => "failed",
        Outcome::Usage => "could not start",
        Outcome::Refused => "was refused",
        Outcome::NeedsPerson => "failed and needed an operator",
        Outcome::Damaged => "found damage",
        Outcome::Locked => "was locked out",
        Outcome::Interrupted => "was interrupted",
    }
}

/// How long the cluster did not serve its clients, oldest first. The two differ by a factor of a thousand.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Pauses {
    /// Of cold backups.
    pub windows_seconds: Vec<Pause>,
    /// Of instant backups.
    pub freezes_ms: Vec<Pause>,
}

/// A time in which the cluster did not serve.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Pause {
    /// When the backup was made.
    pub at: Timestamp,
    /// In the unit that the name of its list gives.
    pub length: f64,
}

impl Pauses {
    pub(super) fn of(backups: &[Backup], runs: &[RunRecord]) -> Self {
        let is_gone = |run: &&RunRecord| backups.iter().all(|backup| Some(&backup.id) != run.id.as_ref());
        let of_runs = runs
            .iter()
            .filter(is_gone)
            .map(|run| (run.started, run.window_seconds, run.frozen_ms));
        let of_backups = backups
            .iter()
            .map(|backup| (backup.created, backup.window_seconds, backup.frozen_ms));
        let mut all: Vec<_> = of_backups.chain(of_runs).collect();
        all.sort_by_key(|(at, ..)| *at);
        // No clock measures what is left out here, and a plot could not draw it.
        let pause = |at, length: f64| (0.0..1e9).contains(&length).then_some(Pause { at, length });
        Self {
            windows_seconds: all
                .iter()
                .filter_map(|(at, seconds, _)| pause(*at, (*seconds)?))
                .collect(),
            freezes_ms: all.iter().filter_map(|(at, _, ms)| pause(*at, (*ms)? as f64)).collect(),
        }
    }
}

/// The median and the longest of some pauses, with their unit; `None` if there are none.
pub(super) fn typical(pauses: &[Pause], unit: Unit) -> Option<String> {
    let mut lengths: Vec<f64> = pauses.iter().map(|pause| pause.length).collect();
    lengths.sort_by(f64::total_cmp);
    let longest = unit.of(*lengths.last()?);
    let median = f64::midpoint(lengths[(lengths.len() - 1) / 2], lengths[lengths.len() / 2]);
    Some(match lengths.len() {
        1 => format!("{longest} in 1 run"),
        runs => format!("median {}, longest {longest} in {runs} runs", unit.of(median)),
    })
}

/// The unit of a pause.
#[derive(Clone, Copy)]
pub(super) enum Unit {
    Seconds,
    Milliseconds,
}

impl Unit {
    pub(super) fn symbol(self) -> &'static str {
        match self {
            Self::Seconds => "s",
            Self::Milliseconds => "ms",
        }
    }

    pub(super) fn of(self, length: f64) -> String {
        match self {
            Self::Seconds => format!("{length:.1} s"),
            Self::Milliseconds => format!("{length:.0} ms"),
        }
    }
}

#[cfg(test)]
mod tests {
    use kbo_testing::run_record;

    use super::*;

    fn run(kind: RunKind, minute: i64, outcome: Outcome, reason: &str) -> RunRecord {
        RunRecord {
            kind,
            reasons: vec![reason.to_owned()],
            ..run_record(Timestamp::from_second(minute * 60).unwrap(), outcome)
        }
    }

    #[test]
    fn runs_that_were_refused_for_the_same_reasons_are_counted_as_one_failure() {
        let refused = |minute, reason| run(RunKind::Cluster, minute, Outcome::Refused, reason);
        let runs = [
            refused(9, "full"),
            refused(8, "down"),
            run(RunKind::Cluster, 7, Outcome::Done, ""),
            refused(6, "full"),
        ];
        let failures = failures(&runs);
        let counted: Vec<_> = failures
            .iter()
            .map(|one| (one.reasons[0].as_str(), one.times))
            .collect();
        assert_eq!(counted, [("full", 2), ("down", 1)]);
        assert_eq!((failures[0].first, failures[0].last), (runs[3].ended, runs[0].ended));
    }

    #[test]
    fn a_failure_is_a_concern_until_a_later_backup_covers_its_kind() {
        let now = Timestamp::from_second(600).unwrap();
        let failed = run(RunKind::Data, 5, Outcome::Failed, "");
        let after = |kind| alarms(&[run(kind, 6, Outcome::Done, ""), failed.clone()], now);
        assert_eq!(after(RunKind::Config), ["the last backup of the data failed 5 min ago"]);
        assert!(after(RunKind::Data).is_empty() && after(RunKind::Cluster).is_empty());
    }
}
