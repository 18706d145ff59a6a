//! Results of the rounds. They are kept in the repository, and printed as the table for xtask/src/long/results.md.

use std::collections::BTreeMap;
use std::fmt;

use anyhow::Result;
use serde::{Deserialize, Serialize};

use super::history::Checked;
use crate::played::{self, Played};

/// Result of one round: a backup, and possibly its restore.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Round {
    /// Type of the cluster and version of Kafka.
    pub(super) cluster: String,
    /// The commit on which it was played.
    pub(super) commit: String,
    /// Longest time that a node was frozen, in milliseconds.
    pub(super) frozen_ms: Option<u64>,
    /// Longest time that a partition went without an acknowledgement during the backup, in milliseconds.
    pub(super) gap_ms: Option<u64>,
    /// What the backup has that does not fit together; `None` if it was not looked through.
    #[serde(default)]
    pub(super) inconsistent: Option<Vec<String>>,
    /// Whether a broker was frozen while compaction replaced segments.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) in_compaction: bool,
    /// Result of the restore; `None` if the backup was not restored.
    pub(super) checked: Option<Checked>,
    /// The error, if the round failed.
    pub(super) broken: Option<String>,
    /// Why there is no backup: kbo gave up and left the cluster as it was.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) gave_up: Option<String>,
    /// How long the round took.
    #[serde(default)]
    pub(super) seconds: u64,
}

impl Round {
    /// Returns everything that went wrong.
    pub(super) fn violations(&self) -> impl Iterator<Item = &String> {
        let found = self.checked.iter().flat_map(|checked| &checked.violations);
        let found = found.chain(self.inconsistent.iter().flatten());
        found.chain(&self.broken)
    }

    /// Returns the verdict as text. Only a restored and checked backup counts as `held`.
    fn verdict(&self) -> String {
        let violations: Vec<&str> = self.violations().map(String::as_str).collect();
        match (violations.as_slice(), &self.checked) {
            ([], Some(checked)) => format!("held: {} records", checked.records),
            ([], None) if self.gave_up.is_some() => format!("gave up: {}", self.gave_up.as_deref().unwrap_or_default()),
            ([], None) => "consistent, not restored".to_owned(),
            (violations, _) => format!("BROKEN: {}", violations.join("; ")),
        }
    }
}

/// The verdict with the figures, for whoever watches.
impl fmt::Display for Round {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (frozen, gap) = (self.frozen_ms.unwrap_or_default(), self.gap_ms.unwrap_or_default());
        write!(
            f,
            "{} [{} s; frozen for {frozen} ms, longest wait for an acknowledgement {gap} ms]",
            self.verdict(),
            self.seconds
        )
    }
}

/// Results of all rounds so far.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Table(Vec<Round>);

const FILE: Played = Played("xtask/src/instant/played.json");

impl Table {
    /// Loads the results of earlier runs.
    pub(super) fn load() -> Result<Self> {
        FILE.load()
    }

    /// Adds a result and saves it immediately, because the run may be interrupted at any time. It replaces the rounds of other commits
    /// on the same cluster.
    pub(super) fn note(&mut self, mut round: Round) -> Result<()> {
        played::commit()?.clone_into(&mut round.commit);
        self.0
            .retain(|other| other.cluster != round.cluster || other.commit == round.commit);
        self.0.push(round);
        FILE.keep(self)
    }
}

/// Returns median and maximum, for example `20 ms, at most 54 ms`.
fn middle_and_most(mut numbers: Vec<u64>) -> String {
    numbers.sort_unstable();
    match (numbers.get(numbers.len() / 2), numbers.last()) {
        (Some(middle), Some(most)) => format!("{middle} ms, at most {most} ms"),
        _ => String::new(),
    }
}

/// Prints a Markdown table with a row for each cluster, and a list of all violations.
impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return f.write_str("No rounds have been run yet.\n");
        }
        let mut clusters: BTreeMap<&str, Vec<&Round>> = BTreeMap::new();
        for round in &self.0 {
            clusters.entry(&round.cluster).or_default().push(round);
        }
        f.write_str(
            "| Cluster | Backups | Looked through | Frozen for | Longest wait for an acknowledgement | Restored and checked | \
             Records checked | Violations | Commit |\n|---|---|---|---|---|---|---|---|---|\n",
        )?;
        for (cluster, rounds) in &clusters {
            let of = |figure: fn(&Round) -> Option<u64>| {
                middle_and_most(rounds.iter().filter_map(|round| figure(round)).collect())
            };
            let checked = || rounds.iter().filter_map(|round| round.checked.as_ref());
            let given_up = rounds.iter().filter(|round| round.gave_up.is_some()).count();
            let backups = match given_up {
                0 => rounds.len().to_string(),
                _ => format!("{}, and {given_up} given up", rounds.len() - given_up),
            };
            let restored = match rounds.iter().filter(|round| round.in_compaction).count() {
                0 => checked().count().to_string(),
                some => format!("{}, {some} frozen in a compaction", checked().count()),
            };
            writeln!(
                f,
                "| {cluster} | {backups} | {} | {} | {} | {restored} | {} | {} | {} |",
                rounds.iter().filter(|round| round.inconsistent.is_some()).count(),
                of(|round| round.frozen_ms),
                of(|round| round.gap_ms),
                checked().map(|checked| checked.records).sum::<usize>(),
                rounds.iter().flat_map(|round| round.violations()).count(),
                rounds[0].commit
            )?;
        }
        let mut violations = clusters
            .iter()
            .flat_map(|(cluster, rounds)| rounds.iter().map(move |round| (cluster, round)))
            .flat_map(|(cluster, round)| round.violations().map(move |violation| (cluster, violation)))
            .peekable();
        if violations.peek().is_some() {
            f.write_str("\n")?;
        }
        violations.try_for_each(|(cluster, violation)| writeln!(f, "- {cluster}: {violation}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn round(frozen: u64, checked: Option<Checked>) -> Round {
        Round {
            cluster: "docker, Kafka 4.1.1".to_owned(),
            commit: "0badcafe".to_owned(),
            frozen_ms: Some(frozen),
            gap_ms: Some(2 * frozen),
            checked,
            ..Round::default()
        }
    }

    #[test]
    fn only_what_was_restored_and_checked_is_called_held() {
        let mut checked = Checked {
            records: 7,
            ..Checked::default()
        };
        assert_eq!(round(1, Some(checked.clone())).verdict(), "held: 7 records");
        assert_eq!(round(1, None).verdict(), "consistent, not restored");
        checked.violations.push("1 duplicate records: 0@3".to_owned());
        assert_eq!(round(1, Some(checked)).verdict(), "BROKEN: 1 duplicate records: 0@3");
        let given_up = Round {
            gave_up: Some("a broker was killed".to_owned()),
            ..round(0, None)
        };
        assert_eq!(given_up.verdict(), "gave up: a broker was killed");
        assert!(
            Table(vec![given_up, round(1, None)])
                .to_string()
                .contains("| 1, and 1 given up |")
        );
        let torn = Round {
            inconsistent: Some(vec!["a key differs".to_owned()]),
            ..round(1, None)
        };
        assert_eq!(torn.verdict(), "BROKEN: a key differs");
    }

    #[test]
    fn the_table_sums_up_each_cluster_and_names_each_violation() {
        let checked = |records| Checked {
            records,
            ..Checked::default()
        };
        let broken = Round {
            broken: Some("kbo failed".to_owned()),
            frozen_ms: None,
            gap_ms: None,
            ..round(0, None)
        };
        let table = Table(vec![
            round(20, Some(checked(100))),
            round(54, Some(checked(50))),
            Round {
                inconsistent: Some(vec![]),
                ..round(10, None)
            },
            broken,
        ]);
        let text = table.to_string();
        let row =
            "| docker, Kafka 4.1.1 | 4 | 1 | 20 ms, at most 54 ms | 40 ms, at most 108 ms | 2 | 150 | 1 | 0badcafe |\n";
        assert!(text.contains(row), "{text}");
        assert!(text.ends_with("\n\n- docker, Kafka 4.1.1: kbo failed\n"), "{text}");
        assert_eq!(Table::default().to_string(), "No rounds have been run yet.\n");
    }
}
