//! Schedules: what is backed up when, and the corresponding files for systemd or cron. These files are the only state:
//! each one contains its [`Schedule`] in a comment.

mod cron;
mod folders;
mod install;
mod late;
mod mode;
mod needs;
mod obstacles;
mod remove;
mod render;
mod scheduler;
mod status;
mod systemd;
mod users;

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

pub use cron::Cron;
pub use install::{InstallAction, InstallRequest, Installation};
use jiff::Timestamp;
use jiff::tz::TimeZone;
pub use kbo_core::backups::last_run::RunKind;
use kbo_core::ids::{ClusterName, ScheduleName};
pub use kbo_core::plan::Mode;
pub use obstacles::mount_failure;
pub use remove::{Removal, RemoveRequest};
pub use scheduler::{Scheduler, Schedules};
use serde::{Deserialize, Serialize};
pub use status::ScheduleStatus;
pub(crate) use status::{NextBackup, from_the_future};
pub use users::user_name;

use crate::Error;

/// A text that is not a valid time or name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidSchedule(String);

impl InvalidSchedule {
    fn new(option: &str, text: &str, why: impl fmt::Display, instead: &str) -> Self {
        Self(format!("{option} {text:?}: {why}; write {instead}"))
    }
}

/// The times at which a schedule runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "WhenText", into = "WhenText")]
#[non_exhaustive]
pub enum When {
    /// Every day at these times.
    At(Times),
    /// A calendar expression of systemd, which only systemd can interpret.
    Calendar(Calendar),
    /// Five fields in cron's syntax.
    Cron(Box<Cron>),
}

/// Serialised form of [`When`].
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum WhenText {
    At(String),
    Calendar(String),
    Cron(String),
}

impl TryFrom<WhenText> for When {
    type Error = InvalidSchedule;

    fn try_from(written: WhenText) -> Result<Self, InvalidSchedule> {
        Ok(match written {
            WhenText::At(text) => When::At(text.parse()?),
            WhenText::Calendar(text) => When::Calendar(text.parse()?),
            WhenText::Cron(text) => When::Cron(Box::new(text.parse()?)),
        })
    }
}

impl From<When> for WhenText {
    fn from(when: When) -> Self {
        match when {
            When::At(times) => WhenText::At(times.to_string()),
            When::Calendar(calendar) => WhenText::Calendar(calendar.0),
            When::Cron(cron) => WhenText::Cron(cron.to_string()),
        }
    }
}

impl fmt::Display for When {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            When::At(times) => write!(f, "at {times}"),
            When::Calendar(calendar) => write!(f, "calendar {}", calendar.0),
            When::Cron(cron) => write!(f, "cron {cron}"),
        }
    }
}

impl When {
    /// The corresponding lines of a crontab; `None` for a calendar expression of systemd.
    fn crons(&self) -> Option<Vec<Cron>> {
        match self {
            When::At(times) => Some(times.0.iter().map(|(_, _, cron)| cron.clone()).collect()),
            When::Calendar(_) => None,
            When::Cron(cron) => Some(vec![Cron::clone(cron)]),
        }
    }

    /// The corresponding values of `OnCalendar=`.
    fn on_calendar(&self) -> Vec<String> {
        match self {
            When::At(times) => times
                .0
                .iter()
                .map(|(hour, minute, _)| format!("*-*-* {hour:02}:{minute:02}:00"))
                .collect(),
            When::Calendar(calendar) => vec![calendar.0.clone()],
            When::Cron(cron) => cron.on_calendar(),
        }
    }

    /// The first time after `after`; `None` for a calendar expression of systemd.
    fn next(&self, after: Timestamp, zone: &TimeZone) -> Option<Timestamp> {
        self.crons()?.iter().filter_map(|cron| cron.next(after, zone)).min()
    }
}

/// Times of the day, sorted and without duplicates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Times(Vec<(u8, u8, Cron)>);

impl FromStr for Times {
    type Err = InvalidSchedule;

    fn from_str(text: &str) -> Result<Self, InvalidSchedule> {
        let mut times = vec![];
        for one in text.split(',').map(str::trim) {
            let wrong =
                |why: &str| InvalidSchedule::new("--at", text, why, "a time such as \"03:00\", or several with commas");
            let (hour, minute) = one
                .split_once(':')
                .ok_or_else(|| wrong("a time consists of hours and minutes"))?;
            let number = |digits: &str, most: usize, below: u8| {
                let plain = (1..=most).contains(&digits.len()) && digits.bytes().all(|c| c.is_ascii_digit());
                digits.parse::<u8>().ok().filter(|value| plain && *value < below)
            };
            let hour = number(hour, 2, 24).ok_or_else(|| wrong("the hour is not 0 to 23"))?;
            let minute = number(minute, 2, 60).filter(|_| minute.len() == 2);
            let minute = minute.ok_or_else(|| wrong("the minutes are not 00 to 59"))?;
            times.push((hour, minute));
        }
        times.sort_unstable();
        times.dedup();
        let daily = |(hour, minute)| Ok((hour, minute, Cron::daily(hour, minute)?));
        Ok(Self(
            times.into_iter().map(daily).collect::<Result<_, InvalidSchedule>>()?,
        ))
    }
}

impl fmt::Display for Times {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let times: Vec<String> = self
            .0
            .iter()
            .map(|(hour, minute, _)| format!("{hour:02}:{minute:02}"))
            .collect();
        f.write_str(&times.join(","))
    }
}

/// A calendar expression of systemd. Only its characters are validated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Calendar(String);

impl FromStr for Calendar {
    type Err = InvalidSchedule;

    fn from_str(text: &str) -> Result<Self, InvalidSchedule> {
        const LONGEST: usize = 300;
        let wrong =
            |why: &str| InvalidSchedule::new("--calendar", text, why, "an expression such as \"Mon..Fri 03:00\"");
        let trimmed = text.trim_matches(' ');
        let known = |c: char| c.is_ascii_alphanumeric() || " *:-,./~_+".contains(c);
        match trimmed {
            "" => Err(wrong("it is empty")),
            _ if trimmed.len() > LONGEST => Err(wrong("it is too long")),
            _ if !trimmed.chars().all(known) => {
                Err(wrong("it has characters that are invalid in a calendar expression"))
            }
            _ => Ok(Self(trimmed.to_owned())),
        }
    }
}

/// A schedule as stored in its files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Schedule {
    /// Unique among the schedules of its cluster.
    pub name: ScheduleName,
    /// Cluster to back up.
    pub cluster: ClusterName,
    /// What it does.
    pub kind: RunKind,
    /// How its backups get consistent data. Without it, kbo.toml says so at each run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<Mode>,
    /// In the time zone of the machine.
    pub when: When,
    /// The kbo.toml that it uses.
    pub config: PathBuf,
    /// The store in that kbo.toml, where the results of its runs are recorded.
    pub store: PathBuf,
    /// The metrics textfile in that kbo.toml. A run that can no longer read kbo.toml reports this there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metrics: Option<PathBuf>,
    /// Its runs have the home directory and the keys of this user.
    pub user: String,
    /// Time of installation. A backup that was due earlier does not count as late.
    pub installed: Timestamp,
}

/// Prefix of the comment that contains the schedule.
const MARK: &str = "# kbo-schedule: ";

impl Schedule {
    /// Name of its files without an extension. Dots are replaced, since cron ignores files with a dot in their name.
    fn stem(&self) -> String {
        format!("{}-{}", Self::stem_of(&self.cluster), self.name)
    }

    /// Common prefix of the files of all schedules of a cluster.
    fn stem_of(cluster: &ClusterName) -> String {
        format!("kbo-{}", cluster.as_str().replace('.', "_"))
    }

    /// Reads the schedule from the content of a file; `None` if the file was not made by kbo.
    ///
    /// # Errors
    /// Fails if kbo made the file but cannot parse it: it is from a later version or was edited by hand.
    fn read(text: &str) -> Option<Result<Self, String>> {
        let line = text.lines().find_map(|line| line.strip_prefix(MARK))?;
        Some(serde_json::from_str(line).map_err(|error| error.to_string()))
    }

    /// The comment by which [`Schedule::read`] recognises the file.
    fn mark(&self) -> Result<String, Error> {
        let json = serde_json::to_string(self).map_err(|error| Error::usage(error.to_string()))?;
        Ok(format!("{MARK}{json}\n"))
    }
}

#[cfg(test)]
mod tests;
