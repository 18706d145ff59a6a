//! When each check of the long tier last passed, and so whose turn it is.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Result;
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::checks::Check;
use crate::e2e::{Miss, Verdict};
use crate::played::{self, Played};
use crate::reliability;

const FILE: Played = Played("xtask/src/long/played.json");

/// By the names of the checks.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Record(BTreeMap<String, Entry>);

#[derive(Default, Serialize, Deserialize)]
struct Entry {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    passed: Option<Pass>,
    /// A failure since that pass.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    failed: Option<Failure>,
}

#[derive(Serialize, Deserialize)]
struct Pass {
    commit: String,
    /// In UTC, so that times sort as text.
    time: String,
    seconds: u64,
}

#[derive(Serialize, Deserialize)]
struct Failure {
    commit: String,
    error: String,
}

impl Record {
    /// Forgets the checks that no longer exist.
    pub(super) fn load(all: &[Check]) -> Result<Self> {
        let mut record: Self = FILE.load()?;
        record.0.retain(|name, _| all.iter().any(|check| check.name == *name));
        Ok(record)
    }

    fn pass(&self, check: &Check) -> Option<&Pass> {
        self.0.get(&check.name)?.passed.as_ref()
    }

    fn failure(&self, check: &Check) -> Option<&Failure> {
        self.0.get(&check.name)?.failed.as_ref()
    }

    /// The last pass, unless the check has failed since.
    fn holding(&self, check: &Check) -> Option<&Pass> {
        self.pass(check).filter(|_| self.failure(check).is_none())
    }

    /// The last failure, if no pass could make up for it yet.
    pub(super) fn standing_failure(&self, check: &Check) -> Option<String> {
        let Failure { commit, error } = self.failure(check)?;
        played::has_the_sources_of(commit)
            .then(|| format!("on {commit}, whose sources these are, and not repeated: {error}"))
    }

    /// Puts first what has failed or never passed, and then what passed longest ago.
    pub(super) fn in_turn<'a>(&self, mut checks: Vec<&'a Check>) -> Vec<&'a Check> {
        checks.sort_by_key(|check| self.holding(check).map(|pass| &pass.time));
        checks
    }

    /// How long a check should take.
    pub(super) fn seconds(&self, check: &Check) -> u64 {
        self.pass(check).map_or(check.guess, |pass| pass.seconds)
    }

    /// Keeps how a check has ended on a commit, and returns what that counts as.
    pub(super) fn note(&mut self, check: &Check, commit: &str, time: Duration, verdict: Verdict) -> Result<Verdict> {
        let pass = Pass {
            commit: commit.to_owned(),
            time: OffsetDateTime::now_utc().replace_nanosecond(0)?.format(&Rfc3339)?,
            seconds: time.as_secs(),
        };
        let verdict = self.enter(check, pass, verdict, played::has_the_sources_of);
        FILE.keep(self).map(|()| verdict)
    }

    /// A pass does not make up for a failure of the same sources: what fails now and then may be a race that loses data.
    fn enter(&mut self, check: &Check, pass: Pass, verdict: Verdict, is_unchanged: fn(&str) -> bool) -> Verdict {
        if matches!(verdict, Err(Miss::LeftOut(_))) {
            return verdict;
        }
        let entry = self.0.entry(check.name.clone()).or_default();
        if let Err(Miss::Failed(error)) = &verdict {
            let (commit, error) = (pass.commit, format!("{error:.300}"));
            entry.failed = Some(Failure { commit, error });
            return verdict;
        }
        if let Some(Failure { commit, error }) = entry.failed.as_ref().filter(|failure| is_unchanged(&failure.commit)) {
            return Err(Miss::Failed(format!(
                "{}: this pass does not count, because the sources are those of its failure on {commit}; find the cause of: {error}",
                check.name
            )));
        }
        (entry.passed, entry.failed) = (Some(pass), None);
        Ok(())
    }

    /// A check and its last pass, for `--list`.
    pub(super) fn line(&self, check: &Check) -> String {
        let passed = self.pass(check).map(|pass| format!("{} {}", pass.time, pass.commit));
        let failed = self
            .failure(check)
            .map(|failure| format!("  FAILED on {}", failure.commit));
        let (passed, seconds) = (passed.as_deref().unwrap_or("never"), self.seconds(check));
        format!(
            "{passed:<29} {seconds:>5} s  {}{}",
            check.name,
            failed.unwrap_or_default()
        )
    }

    /// A row for each group, and a list of the checks whose last run failed. Only passes on current commits count.
    pub(super) fn table(&self, all: &[Check], is_current: impl Fn(&str) -> bool) -> String {
        let row = |group: &[Check]| {
            let passes = group.iter().filter_map(|check| self.holding(check));
            let passes = Vec::from_iter(passes.filter(|pass| is_current(&pass.commit)));
            format!(
                "| {} | {} | {} | {} |",
                group[0].group,
                group.len(),
                passes.len(),
                passes.iter().map(|pass| pass.seconds).sum::<u64>().div_ceil(60)
            )
        };
        let rows: Vec<String> = all.chunk_by(|one, next| one.group == next.group).map(row).collect();
        let failed = |check: &Check| {
            Some(format!(
                "\n- `{}` failed on {}.",
                check.name,
                self.failure(check)?.commit
            ))
        };
        format!(
            "{}\n{}",
            reliability::table("| Group | Checks | Passed on this version | Their minutes |", &rows),
            all.iter().filter_map(failed).collect::<String>()
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::long::checks::Work;

    fn checks() -> [Check; 3] {
        ["a", "b", "c"].map(|name| Check {
            group: "task",
            name: name.to_owned(),
            guess: 60,
            subjects: vec![],
            work: Work::Task(String::new()),
        })
    }

    fn on(commit: &str, day: u8) -> Pass {
        Pass {
            commit: commit.to_owned(),
            time: format!("2026-01-{day:02}T00:00:00Z"),
            seconds: 90,
        }
    }

    #[test]
    fn what_has_gone_longest_without_a_pass_comes_first() {
        let (checks, mut record) = (checks(), Record::default());
        let turn = |record: &Record| -> String {
            let queue = record.in_turn(checks.iter().collect());
            queue.iter().map(|check| check.name.as_str()).collect()
        };
        assert_eq!(turn(&record), "abc");
        record.enter(&checks[0], on("new", 10), Ok(()), |_| false).unwrap();
        record.enter(&checks[2], on("old", 9), Ok(()), |_| false).unwrap();
        assert_eq!(turn(&record), "bca");
        assert_eq!(checks.each_ref().map(|check| record.seconds(check)), [90, 60, 90]);
        assert!(record.table(&checks, |_| true).contains("| task | 3 | 2 | 3 |"));
        let table = record.table(&checks, |commit| commit == "new");
        assert!(table.contains("| task | 3 | 1 | 2 |"), "{table}");
        record
            .enter(&checks[0], on("newer", 11), Err(Miss::Failed(String::new())), |_| false)
            .unwrap_err();
        assert_eq!(turn(&record), "abc");
    }

    #[test]
    fn what_did_not_run_has_neither_passed_nor_failed() {
        let (checks, mut record) = (checks(), Record::default());
        let left_out = Err(Miss::LeftOut("no micromamba".to_owned()));
        assert_eq!(
            record.enter(&checks[0], on("first", 1), left_out.clone(), |_| true),
            left_out
        );
        assert!(record.0.is_empty());
    }

    #[test]
    fn a_failure_stands_until_the_sources_change() {
        let (checks, mut record) = (checks(), Record::default());
        let check = &checks[0];
        record.enter(check, on("first", 1), Ok(()), |_| true).unwrap();
        let lost = Err(Miss::Failed("a record is lost".to_owned()));
        assert_eq!(record.enter(check, on("second", 2), lost.clone(), |_| true), lost);
        let repeated = record.enter(check, on("second", 3), Ok(()), |commit| commit == "second");
        assert!(matches!(repeated, Err(Miss::Failed(why)) if why.contains("a record is lost")));
        let table = record.table(&checks, |_| true);
        assert!(
            table.contains("| 3 | 0 |") && table.ends_with("- `a` failed on second."),
            "{table}"
        );
        assert!(record.line(check).contains("first"));

        record.enter(check, on("third", 4), Ok(()), |_| false).unwrap();
        assert!(record.table(&checks, |_| true).ends_with("| task | 3 | 1 | 2 |\n"));
    }
}
