//! The schedulers, systemd and cron, and the files that define schedules for them.

use std::fmt;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use jiff::tz::TimeZone;
use kbo_core::ids::{ClusterName, ScheduleName};
use serde::Serialize;

use super::users::{self, User};
use super::{Schedule, When, systemd};
use crate::files::atomic;

/// What starts scheduled runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Scheduler {
    /// A service and a timer in /etc/systemd/system.
    Systemd,
    /// A file in /etc/cron.d.
    Cron,
}

impl fmt::Display for Scheduler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Scheduler::Systemd => "systemd",
            Scheduler::Cron => "cron",
        })
    }
}

impl Scheduler {
    /// The scheduler of this machine.
    pub(super) fn of_machine() -> Self {
        // systemd itself tests for this directory. A container may see the one of its host, so the name of PID 1 is
        // checked too.
        let booted = Path::new("/run/systemd/system").is_dir();
        let is_first = fs::read_to_string("/proc/1/comm").map_or(true, |name| name.trim() == "systemd");
        if booted && is_first {
            Scheduler::Systemd
        } else {
            Scheduler::Cron
        }
    }
}

/// The schedules on this machine, or in the directory tree of an image, as seen from one kbo.toml.
///
/// Its methods block while they read files and call `systemctl`.
#[derive(Debug, Clone)]
pub struct Schedules {
    pub(super) config: PathBuf,
    image: Option<PathBuf>,
}

/// A schedule that is installed.
#[derive(Debug, Clone)]
pub(super) struct Entry {
    pub(super) schedule: Schedule,
    pub(super) scheduler: Scheduler,
    /// The files that make its runs: the timer and its service, or the crontab.
    pub(super) files: Vec<PathBuf>,
}

/// A file written by kbo whose schedule cannot be parsed.
#[derive(Debug, Clone)]
pub(super) struct Unparsable {
    /// The schedule's name, derived from the file name.
    pub(super) name: String,
    pub(super) stem: String,
    pub(super) scheduler: Scheduler,
    pub(super) path: PathBuf,
}

impl Schedules {
    /// Those of this machine, or of the image that `KBO_SCHEDULE_ROOT` names. New schedules use the kbo.toml `config`.
    pub fn of(config: impl Into<PathBuf>) -> Self {
        Self {
            config: config.into(),
            image: std::env::var_os("KBO_SCHEDULE_ROOT").map(PathBuf::from),
        }
    }

    /// Those below the root directory of an image, for which no scheduler is called; with `None`, those of this machine.
    #[must_use]
    #[doc(hidden)]
    pub fn in_image(self, image: Option<PathBuf>) -> Self {
        Self { image, ..self }
    }

    /// The schedule with this name and this kbo.toml, whatever its cluster.
    pub(crate) fn named(&self, name: &ScheduleName) -> Option<Schedule> {
        let schedulers = [Scheduler::Systemd, Scheduler::Cron].into_iter();
        let mut files = schedulers.flat_map(|scheduler| self.candidates(scheduler, &mut vec![]));
        files.find_map(|path| match read(&path) {
            Ok(Content::Ours(schedule)) if schedule.name == *name && schedule.config == self.config => Some(*schedule),
            _ => None,
        })
    }

    /// Whether the files belong to an image, so that no scheduler can be called.
    pub(super) fn is_image(&self) -> bool {
        self.image.is_some()
    }

    /// Looks up a user. An image has its own.
    pub(super) fn user(&self, name: &str) -> io::Result<Option<User>> {
        match self.image {
            Some(_) => users::in_file(&self.of_run(Path::new("/etc/passwd")), name),
            None => users::here(name),
        }
    }

    fn folder(&self, scheduler: Scheduler) -> PathBuf {
        self.of_run(Path::new(match scheduler {
            Scheduler::Systemd => "/etc/systemd/system",
            Scheduler::Cron => "/etc/cron.d",
        }))
    }

    /// Paths of a schedule's files, starting with the timer or crontab.
    pub(super) fn paths(&self, scheduler: Scheduler, stem: &str) -> Vec<PathBuf> {
        let folder = self.folder(scheduler);
        match scheduler {
            Scheduler::Systemd => vec![
                folder.join(format!("{stem}.timer")),
                folder.join(format!("{stem}.service")),
                folder.join(format!("{stem}.failed.service")),
            ],
            Scheduler::Cron => vec![folder.join(stem)],
        }
    }

    /// The path under which this process finds a file of the scheduled run.
    pub(super) fn of_run(&self, path: &Path) -> PathBuf {
        let root = self.image.as_deref().unwrap_or(Path::new("/"));
        root.join(path.strip_prefix("/").unwrap_or(path))
    }

    /// The schedules of a cluster by name, the files that kbo wrote but cannot parse if their names fit the cluster, and warnings for
    /// files that cannot be read.
    pub(super) fn installed(&self, cluster: &ClusterName) -> (Vec<Entry>, Vec<Unparsable>, Vec<String>) {
        let (mut found, mut unparsable, mut warnings) = (vec![], vec![], vec![]);
        let beginning = format!("{}-", Schedule::stem_of(cluster));
        for scheduler in [Scheduler::Systemd, Scheduler::Cron] {
            for path in self.candidates(scheduler, &mut warnings) {
                match read(&path) {
                    Ok(Content::Ours(schedule)) if schedule.cluster == *cluster => {
                        let mut files = self.paths(scheduler, &schedule.stem());
                        files.truncate(2);
                        found.push(Entry {
                            schedule: *schedule,
                            scheduler,
                            files,
                        });
                    }
                    Ok(Content::Unparsable(why)) => {
                        warnings.push(format!("{}: {why}", path.display()));
                        let stem = path.file_stem().and_then(|stem| stem.to_str()).unwrap_or_default();
                        if let Some(name) = stem.strip_prefix(&beginning) {
                            unparsable.push(Unparsable {
                                name: name.to_owned(),
                                stem: stem.to_owned(),
                                scheduler,
                                path: path.clone(),
                            });
                        }
                    }
                    Ok(_) => {}
                    Err(error) => warnings.push(format!("cannot read {}: {error}", path.display())),
                }
            }
        }
        found.sort_by(|a, b| a.schedule.name.cmp(&b.schedule.name));
        unparsable.sort_by(|a, b| a.name.cmp(&b.name));
        (found, unparsable, warnings)
    }

    fn candidates(&self, scheduler: Scheduler, warnings: &mut Vec<String>) -> Vec<PathBuf> {
        let folder = self.folder(scheduler);
        let entries = match fs::read_dir(&folder) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return vec![],
            Err(error) => {
                warnings.push(format!("cannot read {}: {error}", folder.display()));
                return vec![];
            }
        };
        let ending = match scheduler {
            Scheduler::Systemd => Some("timer"),
            Scheduler::Cron => None,
        };
        let paths = entries.flatten().map(|entry| entry.path());
        paths
            .filter(|path| path.extension().and_then(|ending| ending.to_str()) == ending)
            .filter(|path| {
                path.file_name()
                    .is_some_and(|name| name.as_encoded_bytes().starts_with(b"kbo-"))
            })
            .collect()
    }
}

/// Contents of a schedule file.
#[derive(Debug)]
pub(super) enum Content {
    /// The file does not exist.
    Nothing,
    /// A schedule that kbo has written.
    Ours(Box<Schedule>),
    /// A schedule that this version of kbo cannot parse.
    Unparsable(String),
    /// A file that kbo has not written.
    Foreign,
}

/// Reads a schedule file and determines who wrote it.
pub(super) fn read(path: &Path) -> io::Result<Content> {
    const LONGEST: u64 = 1 << 16;
    let file = match fs::metadata(path) {
        // Opening a pipe would block.
        Ok(seen) if !seen.is_file() => return Ok(Content::Foreign),
        Ok(_) => File::open(path)?,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Content::Nothing),
        Err(error) => return Err(error),
    };
    let mut bytes = vec![];
    file.take(LONGEST).read_to_end(&mut bytes)?;
    Ok(match Schedule::read(&String::from_utf8_lossy(&bytes)) {
        None => Content::Foreign,
        Some(Ok(schedule)) => Content::Ours(Box::new(schedule)),
        Some(Err(why)) => Content::Unparsable(format!("the line that describes the schedule cannot be parsed: {why}")),
    })
}

/// Writes a schedule file with mode 0644, since cron ignores files that others may write to.
pub(super) fn write(path: &Path, text: &str, make_folder: bool) -> io::Result<()> {
    if let Some(folder) = path.parent().filter(|folder| !folder.is_dir()) {
        if !make_folder {
            let why = format!("{} does not exist; is the scheduler installed?", folder.display());
            return Err(io::Error::other(why)).map_err(cannot("write", path.display()));
        }
        fs::create_dir_all(folder).map_err(cannot("write", path.display()))?;
    }
    atomic::replace(path, text, 0o644).map_err(cannot("write", path.display()))
}

/// Removes a file if it exists.
pub(super) fn remove(path: &Path) -> io::Result<()> {
    match atomic::remove(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(cannot("remove", path.display())),
    }
}

/// Adds to an error what could not be done. Its kind stays.
pub(super) fn cannot(verb: &str, what: impl fmt::Display) -> impl FnOnce(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("cannot {verb} {what}: {error}"))
}

/// Joins paths with commas.
pub(super) fn listed(paths: &[PathBuf]) -> String {
    let paths: Vec<_> = paths.iter().map(|path| path.to_string_lossy()).collect();
    paths.join(", ")
}

/// The time zone of this machine, which timers and cron use. `TZ` only applies to a shell.
pub(super) fn zone() -> TimeZone {
    if std::env::var_os("TZ").is_none() {
        return TimeZone::system();
    }
    let Ok(file) = fs::canonicalize("/etc/localtime") else {
        return TimeZone::UTC;
    };
    let file = file.display().to_string();
    let name = file.split_once("zoneinfo/").map(|(_, name)| name);
    name.and_then(|name| TimeZone::get(name).ok())
        .unwrap_or_else(TimeZone::system)
}

/// The next time after `after` that a schedule is due. `None` if only systemd can tell and it is not available.
pub(super) fn next(when: &When, after: Timestamp) -> Option<Timestamp> {
    match when {
        When::Calendar(calendar) => match systemd::next(&calendar.0, after) {
            Ok(systemd::Elapse::At(at)) => Some(at),
            _ => None,
        },
        when => when.next(after, &zone()),
    }
}

/// Whether a cron daemon is running on this machine.
pub(super) fn has_cron() -> bool {
    const NAMES: [&str; 5] = ["cron", "crond", "cronie", "fcron", "systemd-cron"];
    let Ok(processes) = fs::read_dir("/proc") else {
        return true;
    };
    let names = processes
        .flatten()
        .filter_map(|entry| fs::read_to_string(entry.path().join("comm")).ok());
    names.into_iter().any(|name| NAMES.contains(&name.trim()))
}
