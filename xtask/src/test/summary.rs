//! How each stage of a run has ended, and what the run has cost.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::Result;

use super::Suite;
use super::starts::Starts;
use crate::e2e::Tally;
use crate::lab::Lack;
use crate::{long, say};

/// Result of a suite.
pub(super) enum Ended {
    Ok,
    /// What ran has passed, but some of its tests did not run.
    InPart,
    Failed(String),
    NotRun(String),
}

impl Ended {
    fn word(&self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::InPart => "IN PART",
            Self::Failed(_) => "FAILED",
            Self::NotRun(_) => "NOT RUN",
        }
    }
}

impl From<Result<()>> for Ended {
    fn from(result: Result<()>) -> Self {
        match result {
            Ok(()) => Self::Ok,
            Err(error) if error.is::<Lack>() => Self::NotRun(format!("{error:#}")),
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
        let left_out = self.tally.left_out.len();
        let ended = match work(&mut self.tally) {
            Ended::Ok if self.tally.left_out.len() > left_out => Ended::InPart,
            ended => ended,
        };
        let time = begun.elapsed();
        say(&format!("== {}: {} ({})", suite.title(), ended.word(), minutes(time)));
        self.stages.push((suite, ended, time));
    }

    /// Says how each stage ended, with the tally on a line of its own, and gives the verdict.
    pub(super) fn conclude(&self, ci: bool, starts: Starts) -> ExitCode {
        say("");
        self.tally.say_misses();
        let (mut bad, mut is_incomplete) = (false, false);
        for (suite, ended, time) in &self.stages {
            let why = match ended {
                Ended::Ok | Ended::InPart => String::new(),
                Ended::Failed(why) | Ended::NotRun(why) => format!(": {why}"),
            };
            bad |= matches!(ended, Ended::Failed(_));
            is_incomplete |= matches!(ended, Ended::NotRun(_) | Ended::InPart);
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
            say("!! INCOMPLETE: what is marked NOT RUN has not passed");
        }
        if let Ok(files) = crate::lab::files()
            && bad
        {
            say(&format!(
                "the lab's files are in {} until the next run",
                files.display()
            ));
        }
        say("`cargo xtask long` has the checks that take longer");
        let has_cases =
            |(suite, ended, _): &(Suite, Ended, _)| suite.is_end_to_end() && !matches!(ended, Ended::NotRun(_));
        if self.stages.iter().any(has_cases) {
            crate::print(&self.tally.to_string());
        }
        if bad || ci && is_incomplete {
            ExitCode::FAILURE
        } else if is_incomplete && long::is_recording() {
            ExitCode::from(long::NOT_RUN)
        } else {
            ExitCode::SUCCESS
        }
    }
}
