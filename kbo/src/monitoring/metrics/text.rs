//! Backup metrics for Prometheus, in the text format of node_exporter's textfile collector.

use jiff::Timestamp;
use kbo_core::backups::last_run::{LastRuns, RunRecord};
use kbo_core::manifest::BackupKind;
use kbo_core::run::report::Outcome;

/// Computes the value of a metric; `None` if the run has none.
type Number = fn(&RunRecord, Timestamp) -> Option<f64>;

/// Metrics of the last run, whatever its outcome: name, help text and value.
const LAST_RUN: &[(&str, &str, Number)] = &[
    (
        "last_run_timestamp_seconds",
        "End of the last run, whatever its outcome.",
        |run, _| Some(seconds(run.ended)),
    ),
    (
        "last_run_exit_code",
        "Exit code of the last run; 0 means success.",
        |run, _| Some(f64::from(run.exit_code)),
    ),
    ("last_run_duration_seconds", "Duration of the last run.", |run, _| {
        Some(run.duration_seconds())
    }),
    (
        "last_run_window_seconds",
        "Downtime of the cluster in the last run; 0 if nothing was stopped.",
        |run, _| Some(run.window_seconds.unwrap_or(0.0)),
    ),
];

/// Metrics of the last good backup.
#[expect(
    clippy::cast_precision_loss,
    reason = "bytes beyond 2^53 are of no matter to a graph"
)]
const LAST_SUCCESS: &[(&str, &str, Number)] = &[
    (
        "last_success_timestamp_seconds",
        "End of the run that made the last good backup.",
        |run, _| Some(seconds(run.ended)),
    ),
    (
        "last_success_age_seconds",
        "Age of the data in the last good backup when this file was written, counted from the start of its run.",
        |run, now| Some(now.duration_since(run.started).as_secs_f64().max(0.0)),
    ),
    (
        "last_success_duration_seconds",
        "Duration of the last good backup.",
        |run, _| Some(run.duration_seconds()),
    ),
    (
        "last_success_window_seconds",
        "Downtime of the cluster for the last good backup; 0 if nothing was stopped.",
        |run, _| Some(run.window_seconds.unwrap_or(0.0)),
    ),
    (
        "last_success_frozen_seconds",
        "Longest freeze of any node for the last good backup; absent unless that was an instant one.",
        |run, _| Some(run.frozen_ms? as f64 / 1000.0),
    ),
    (
        "last_success_raw_bytes",
        "Size of the files in the last good backup, uncompressed.",
        |run, _| Some(run.raw_bytes as f64),
    ),
    (
        "last_success_stored_bytes",
        "Size of the archives of the last good backup.",
        |run, _| Some(run.stored_bytes as f64),
    ),
];

const OUTCOMES: [Outcome; 9] = [
    Outcome::Done,
    Outcome::Failed,
    Outcome::Usage,
    Outcome::Refused,
    Outcome::NeedsPerson,
    Outcome::Damaged,
    Outcome::Locked,
    Outcome::Attention,
    Outcome::Interrupted,
];

/// Renders the complete textfile.
pub(super) fn textfile(cluster: &str, runs: &[(BackupKind, LastRuns)], now: Timestamp) -> String {
    let mut text = String::new();
    let cluster = escaped(cluster);
    let labels = |kind: &BackupKind| format!("cluster=\"{cluster}\",kind=\"{kind}\"");
    let mut group = |numbers: &[(&str, &str, Number)], chosen: fn(&LastRuns) -> Option<&RunRecord>| {
        for (name, help, number) in numbers {
            let values = runs
                .iter()
                .filter_map(|(kind, runs)| Some((kind, number(chosen(runs)?, now)?)));
            let lines = values.map(|(kind, value)| format!("kbo_backup_{name}{{{}}} {value}\n", labels(kind)));
            text += &metric(&format!("backup_{name}"), help, &lines.collect::<String>());
        }
    };
    group(LAST_RUN, |runs| runs.last.as_ref());
    group(LAST_SUCCESS, |runs| runs.last_success.as_ref());
    let states = runs
        .iter()
        .filter_map(|(kind, runs)| Some((kind, runs.last.as_ref()?.outcome)));
    let states = states.flat_map(|(kind, last)| {
        let labels = labels(kind);
        OUTCOMES.map(|outcome| {
            let is = u8::from(outcome == last);
            format!(
                "kbo_backup_last_run_outcome{{{labels},outcome=\"{}\"}} {is}\n",
                outcome.as_str()
            )
        })
    });
    let help = "1 for the outcome of the last run, 0 for all others.";
    text + &metric("backup_last_run_outcome", help, &states.collect::<String>())
}

/// Renders the metrics of the copies to the second repository, which lacks so many backups.
pub(super) fn of_copies(cluster: &str, runs: &LastRuns, uncopied: Option<u32>) -> String {
    let help = "Backups that the second repository lacked after the last copy, and those made since.";
    let mut text = gauge(cluster, "copy_pending_backups", help, uncopied.map(f64::from));
    let help = "End of the last copy that succeeded; 0 if none has.";
    text += &gauge(cluster, "copy_last_success_timestamp_seconds", help, success_time(runs));
    text + &of_last_run(cluster, "copy", "copy", runs)
}

/// Renders the metrics of the rehearsals; nothing if none was ever begun.
pub(super) fn of_drills(cluster: &str, runs: &LastRuns) -> String {
    if runs.last.is_none() {
        return String::new();
    }
    let gauge = |name, help, value| gauge(cluster, name, help, value);
    let help = "End of the last rehearsal that passed; 0 if none has.";
    let mut text = gauge("drill_last_success_timestamp_seconds", help, success_time(runs));

    let help = "Time until the cluster was operational in the last rehearsal that passed.";
    let success = runs.last_success.as_ref();
    let operational = success.and_then(|run| run.rehearsal.as_ref()?.operational_seconds);
    text += &gauge("drill_last_success_operational_seconds", help, operational);

    let help = "1 if the backup that was rehearsed last has passed, 0 if it has failed.";
    let judged = runs.history.iter().rev().find_map(|run| run.rehearsal.as_ref());
    let passed = judged.map(|rehearsal| f64::from(u8::from(rehearsal.has_passed())));
    text + &gauge("drill_last_passed", help, passed) + &of_last_run(cluster, "drill", "rehearsal", runs)
}

/// Renders the number of damaged copies of backups.
pub(super) fn of_health(cluster: &str, damaged: usize) -> String {
    let help = "Copies of backups in the store and the repository that cannot be read, or have failed a check.";
    let damaged = u32::try_from(damaged).ok().map(f64::from);
    gauge(cluster, "backup_damaged_copies", help, damaged)
}

/// Renders the end, exit code and duration of the last copy or rehearsal.
fn of_last_run(cluster: &str, prefix: &str, noun: &str, runs: &LastRuns) -> String {
    let Some(run) = &runs.last else { return String::new() };
    let gauge = |name, help: String, value| gauge(cluster, &format!("{prefix}_last_run_{name}"), &help, Some(value));
    let help = format!("End of the last {noun}, whatever its outcome.");
    let mut text = gauge("timestamp_seconds", help, seconds(run.ended));
    let help = format!("Exit code of the last {noun}; 0 means success.");
    text += &gauge("exit_code", help, f64::from(run.exit_code));
    let help = format!("Duration of the last {noun}.");
    text + &gauge("duration_seconds", help, run.duration_seconds())
}

fn success_time(runs: &LastRuns) -> Option<f64> {
    Some(runs.last_success.as_ref().map_or(0.0, |run| seconds(run.ended)))
}

/// Renders a metric whose only label is the cluster; nothing without a value.
fn gauge(cluster: &str, name: &str, help: &str, value: Option<f64>) -> String {
    let line = value.map(|value| format!("kbo_{name}{{cluster=\"{}\"}} {value}\n", escaped(cluster)));
    metric(name, help, &line.unwrap_or_default())
}

fn metric(name: &str, help: &str, lines: &str) -> String {
    match lines {
        "" => String::new(),
        _ => format!("# HELP kbo_{name} {help}\n# TYPE kbo_{name} gauge\n{lines}"),
    }
}

/// Escapes the three characters that are special in label values.
fn escaped(text: &str) -> String {
    text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

fn seconds(at: Timestamp) -> f64 {
    at.as_duration().as_secs_f64()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(kind: BackupKind, outcome: Outcome, ended: &str) -> RunRecord {
        let ended: Timestamp = ended.parse().unwrap();
        RunRecord {
            cluster: "dev".parse().unwrap(),
            kind: kind.into(),
            schedule: None,
            started: ended - jiff::SignedDuration::from_millis(12_500),
            ended,
            outcome,
            exit_code: outcome.exit_code(),
            id: None,
            window_seconds: (kind == BackupKind::Cluster).then_some(8.25),
            frozen_ms: None,
            raw_bytes: 1_234_567,
            stored_bytes: 456,
            good: true,
            uncopied: None,
            rehearsal: None,
            reasons: vec![],
            verdict: String::new(),
        }
    }

    #[test]
    fn the_text_is_the_golden_one() {
        let mut cluster = LastRuns::default();
        cluster.take(&run(BackupKind::Cluster, Outcome::Done, "2026-11-25T03:00:12.5Z"));
        cluster.take(&run(BackupKind::Cluster, Outcome::Refused, "2026-11-26T03:00:01Z"));
        let mut config = LastRuns::default();
        config.take(&run(BackupKind::Config, Outcome::Done, "2026-11-26T04:00:02Z"));
        let runs = [
            (BackupKind::Cluster, cluster),
            (BackupKind::Config, config),
            (BackupKind::Data, LastRuns::default()),
        ];
        let text = textfile("dev", &runs, "2026-11-26T04:00:02Z".parse().unwrap());
        assert_eq!(text, include_str!("testdata/metrics.prom"));
    }

    #[test]
    fn nothing_known_is_an_empty_file_and_hostile_labels_are_escaped() {
        assert_eq!(
            textfile("dev", &[(BackupKind::Data, LastRuns::default())], Timestamp::UNIX_EPOCH),
            ""
        );
        assert_eq!(escaped("a\"b\\c\nd"), "a\\\"b\\\\c\\nd");
    }
}
