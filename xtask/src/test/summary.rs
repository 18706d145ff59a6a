//! How each stage of a run has ended, and what the run has cost.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::Result;

use super::Suite;
use super::starts::Starts;
use crate::e2e::Tally;
use crate::say;

/// Result of a suite.
pub(super) enum Ended {
    Ok,
    Failed(String),
    NotRun(String),
}

impl Ended {
    fn word(&self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Failed(_) => "FAILED",
            Self::NotRun(_) => "NOT RUN",
        }
    }
}

impl From<Result<()>> for Ended {
    fn from(result: Result<()>) -> Self {
        match result {
            Ok(()) => Self::Ok,
            Err(error) => Self::Failed(format!("{error:#}")),
        }
    }
}

/// The stages so far, and how long each took.
#[derive(Default)]
pub(super) struct Summary {
    stages: Vec<(Suite, Ended, Duration)>,
    tally: Tally,
}

/// A time as people read it in the summary.
pub(crate) fn minutes(time: Duration) -> String {
    format!("{:.1} min", time.as_secs_f64() / 60.0)
}

impl Summary {
    pub(super) fn add(&mut self, other: Self) {
        self.stages.extend(other.stages);
        self.tally.add(other.tally);
    }

    pub(super) fn stage(&mut self, suite: Suite, work: impl FnOnce(&mut Tally) -> Ended) {
        say(&format!("== {}", suite.title()));
        let begun = Instant::now();
        let ended = work(&mut self.tally);
        let time = begun.elapsed();
        say(&format!("== {}: {} ({})", suite.title(), ended.word(), minutes(time)));
        self.stages.push((suite, ended, time));
    }

    /// Says how each stage ended, with the tally on a line of its own, and gives the verdict.
    pub(super) fn conclude(&self, ci: bool, starts: Starts) -> ExitCode {
        say("");
        let (mut bad, mut is_incomplete) = (false, false);
        for (suite, ended, time) in &self.stages {
            let why = match ended {
                Ended::Ok => String::new(),
                Ended::Failed(why) | Ended::NotRun(why) => format!(": {why}"),
            };
            bad |= matches!(ended, Ended::Failed(_));
            is_incomplete |= matches!(ended, Ended::NotRun(_));
            say(&format!(
                "{:<8} {:>9}  {}{why}",
                ended.word(),
                minutes(*time),
                suite.title()
            ));
        }
        let (time, count) = starts.end();
        say(&format!(
            "{:<8} {:>9}  in all, with some stages side by side; Kafka started {count} times",
            "",
            minutes(time)
        ));
        if is_incomplete {
            say("!! INCOMPLETE: the suites marked NOT RUN were skipped");
        }
        for case in &self.tally.failed {
            say(&format!("!! FAILED: {case:.700}"));
        }
        say("`cargo xtask long` has the checks that take longer");
        if self.stages.iter().any(|(suite, ..)| suite.is_end_to_end()) {
            crate::print(&format!(
                "{} passed, {} failed",
                self.tally.passed,
                self.tally.failed.len()
            ));
        }
        if bad || ci && is_incomplete {
            ExitCode::FAILURE
        } else {
            ExitCode::SUCCESS
        }
    }
}
