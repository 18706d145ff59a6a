//! Which tests come by which mutant, and whether they fail with it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::ops::Range;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail};

use super::build::Program;
use crate::say;

/// What a test program may take of memory: a mutant may take all there is.
const MEMORY: &str = "--as=4294967296";
/// For `timeout`. The run without a mutant measures the times from which all limits follow.
const NO_TIME_LIMIT: u64 = 0;

/// A test program, its tests with the seconds that each takes, and which of them come by which mutant.
pub(super) struct Suite<'p> {
    program: &'p Program,
    tests: BTreeMap<String, f64>,
    seen: BTreeMap<usize, BTreeSet<String>>,
}

impl<'p> Suite<'p> {
    /// Runs all tests without any mutant at work.
    pub(super) fn explored(program: &'p Program, scratch: &Path) -> Result<Self> {
        let record = scratch.join(format!("seen-{}", program.name));
        let _ = fs::remove_file(&record);
        say(&format!(
            "mutants: which tests of {} come by which mutant",
            program.name
        ));
        let output = command(program, NO_TIME_LIMIT)
            // Beside others each test has a thread of its own, which has its name.
            .args(["--report-time", "--test-threads", "2"])
            .env("KBO_MUTANTS_SEEN", &record)
            .stderr(Stdio::null())
            .output()
            .with_context(|| format!("cannot run the tests of {}", program.name))?;
        let told = String::from_utf8_lossy(&output.stdout);
        if !output.status.success() {
            bail!("the tests of {} fail without any mutant:\n{told}", program.name);
        }
        let tests: BTreeMap<String, f64> = told.lines().filter_map(timed).collect();
        let mut seen: BTreeMap<usize, BTreeSet<String>> = BTreeMap::new();
        for line in fs::read_to_string(&record).unwrap_or_default().lines() {
            let (number, thread) = line.split_once(' ').context("a line without a test")?;
            let by = seen.entry(number.parse()?).or_default();
            match tests.contains_key(thread) {
                true => drop(by.insert(thread.to_owned())),
                // A thread that some test has begun: nobody knows which.
                false => by.extend(tests.keys().cloned()),
            }
        }
        Ok(Self { program, tests, seen })
    }

    /// Whether a test that reaches the mutant fails with it, or does not end. Only tests that take so many seconds are run.
    pub(super) fn kills(&self, mutant: usize, taking: &Range<f64>) -> Result<bool> {
        let reaching = self.seen.get(&mutant).into_iter().flatten();
        let tests: Vec<&String> = reaching.filter(|test| taking.contains(&self.tests[*test])).collect();
        // The time limit grows with the tests that share it, so one that hangs among many slow ones would be waited for very long.
        #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "some tests")]
        let at_once = (10.0 / taking.end).max(1.0) as usize;
        for some in tests.chunks(at_once) {
            if self.fail(some, mutant)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn fail(&self, tests: &[&String], mutant: usize) -> Result<bool> {
        let seconds: f64 = tests.iter().map(|test| self.tests[*test]).sum();
        // Other work on this machine may slow them down.
        #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "some seconds")]
        let limit = (30.0 + 10.0 * seconds) as u64;
        let status = command(self.program, limit)
            .args(["--test-threads", "1", "--exact"])
            .args(tests)
            .env("KBO_MUTANT", mutant.to_string())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .status()
            .with_context(|| format!("cannot run the tests of {}", self.program.name))?;
        Ok(!status.success())
    }
}

/// A test program that ends with the first failure, and after so many seconds.
fn command(program: &Program, seconds: u64) -> Command {
    let mut command = Command::new("timeout");
    command
        .args(["--signal=KILL", &seconds.to_string(), "prlimit", MEMORY])
        .arg(&program.path)
        .args(["-Zunstable-options", "--fail-fast"])
        .current_dir(&program.dir)
        // The options above are not stable yet; the programs look here.
        .env("RUSTC_BOOTSTRAP", "1");
    command
}

/// `test NAME ... ok <0.003s>`
fn timed(line: &str) -> Option<(String, f64)> {
    let (name, rest) = line.strip_prefix("test ")?.split_once(" ... ok <")?;
    // That a panic is expected stands behind the name.
    let name = name.split(' ').next()?;
    Some((name.to_owned(), rest.strip_suffix("s>")?.parse().ok()?))
}

#[cfg(test)]
mod cases {
    use super::*;

    #[test]
    fn tests_are_read_with_their_times() {
        let read = |line| timed(line).map(|(name, seconds)| (name, seconds.to_string()));
        assert_eq!(
            read("test a::b ... ok <0.003s>"),
            Some(("a::b".to_owned(), "0.003".to_owned()))
        );
        assert_eq!(
            read("test a - should panic ... ok <1.5s>"),
            Some(("a".to_owned(), "1.5".to_owned()))
        );
        assert_eq!(read("test c ... ignored"), None);
    }
}
