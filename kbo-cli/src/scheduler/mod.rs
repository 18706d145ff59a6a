//! The schedulers, systemd and cron, and the files that define schedules for them.

pub(crate) mod systemd;
pub(crate) mod users;

use std::fmt;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use clap::ValueEnum;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use kbo_core::ids::{ClusterName, ScheduleName};
use serde::Serialize;

use crate::atomic;
use crate::schedule::{Job, Schedule, Unrenderable, When};

/// What starts scheduled runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Scheduler {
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
    pub(crate) fn of_machine() -> Self {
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

/// Where schedules are installed: on this machine, or in the directory tree of an image.
#[derive(Debug, Clone)]
pub(crate) struct Place {
    root: PathBuf,
    is_image: bool,
}

#[derive(Debug, Clone)]
pub(crate) struct Installed {
    pub(crate) schedule: Schedule,
    pub(crate) scheduler: Scheduler,
    /// The files that make its runs: the timer and its service, or the crontab.
    pub(crate) files: Vec<PathBuf>,
}

/// A file written by kbo whose schedule cannot be parsed.
#[derive(Debug, Clone)]
pub(crate) struct Unclear {
    /// The schedule's name, derived from the file name.
    pub(crate) name: String,
    pub(crate) stem: String,
    pub(crate) scheduler: Scheduler,
    pub(crate) path: PathBuf,
}

impl Place {
    pub(crate) fn at(root: Option<&Path>) -> Self {
        Self {
            root: root.unwrap_or(Path::new("/")).to_owned(),
            is_image: root.is_some(),
        }
    }

    /// This machine, or the image that `KBO_SCHEDULE_ROOT` names.
    pub(crate) fn of_environment() -> Self {
        Self::at(std::env::var_os("KBO_SCHEDULE_ROOT").map(PathBuf::from).as_deref())
    }

    /// The schedule with this name and this kbo.toml, whatever its cluster.
    pub(crate) fn scheduled(&self, name: &ScheduleName, config: &Path) -> Option<Schedule> {
        let files = [Scheduler::Systemd, Scheduler::Cron].into_iter();
        let mut held = files
            .flat_map(|scheduler| self.candidates(scheduler, &mut vec![]))
            .map(|path| read(&path));
        held.find_map(|held| match held {
            Ok(Held::Ours(schedule)) if schedule.name == *name && schedule.config == config => Some(*schedule),
            _ => None,
        })
    }

    /// Whether the files belong to an image, so that no scheduler can be called.
    pub(crate) fn is_image(&self) -> bool {
        self.is_image
    }

    /// The passwd file of an image; `None` for this machine.
    pub(crate) fn image_users(&self) -> Option<PathBuf> {
        self.is_image.then(|| self.of_run(Path::new("/etc/passwd")))
    }

    fn folder(&self, scheduler: Scheduler) -> PathBuf {
        self.root.join(match scheduler {
            Scheduler::Systemd => "etc/systemd/system",
            Scheduler::Cron => "etc/cron.d",
        })
    }

    /// Paths of a schedule's files, starting with the timer or crontab.
    pub(crate) fn paths(&self, scheduler: Scheduler, stem: &str) -> Vec<PathBuf> {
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

    /// A schedule's files with their contents, in the order of [`Place::paths`].
    pub(crate) fn files(&self, scheduler: Scheduler, job: &Job) -> Result<Vec<(PathBuf, String)>, Unrenderable> {
        let texts = match scheduler {
            Scheduler::Systemd => vec![job.timer()?, job.service()?, job.reporter()?],
            Scheduler::Cron => vec![job.crontab()?],
        };
        Ok(self
            .paths(scheduler, &job.schedule.stem())
            .into_iter()
            .zip(texts)
            .collect())
    }

    /// The path under which this process finds a file of the scheduled run.
    pub(crate) fn of_run(&self, path: &Path) -> PathBuf {
        self.root.join(path.strip_prefix("/").unwrap_or(path))
    }

    /// The schedules of a cluster by name, and errors for files that cannot be read.
    pub(crate) fn installed(&self, cluster: &ClusterName) -> (Vec<Installed>, Vec<String>) {
        let (found, _, warnings) = self.all(cluster);
        (found, warnings)
    }

    /// Like [`Place::installed`], with the files that kbo wrote but cannot parse, if their names fit the cluster.
    pub(crate) fn all(&self, cluster: &ClusterName) -> (Vec<Installed>, Vec<Unclear>, Vec<String>) {
        let (mut found, mut unclear, mut warnings) = (vec![], vec![], vec![]);
        let beginning = format!("{}-", Schedule::stem_of(cluster));
        for scheduler in [Scheduler::Systemd, Scheduler::Cron] {
            for path in self.candidates(scheduler, &mut warnings) {
                match read(&path) {
                    Ok(Held::Ours(schedule)) if schedule.cluster == *cluster => {
                        let mut files = self.paths(scheduler, &schedule.stem());
                        files.truncate(2);
                        found.push(Installed {
                            schedule: *schedule,
                            scheduler,
                            files,
                        });
                    }
                    Ok(Held::Unclear(why)) => {
                        warnings.push(format!("{}: {why}", path.display()));
                        let stem = path.file_stem().and_then(|stem| stem.to_str()).unwrap_or_default();
                        if let Some(name) = stem.strip_prefix(&beginning) {
                            unclear.push(Unclear {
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
        unclear.sort_by(|a, b| a.name.cmp(&b.name));
        (found, unclear, warnings)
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
pub(crate) enum Held {
    /// The file does not exist.
    Nothing,
    /// A schedule that kbo has written.
    Ours(Box<Schedule>),
    /// A schedule that this version of kbo cannot parse.
    Unclear(String),
    /// A file that kbo has not written.
    Foreign,
}

/// Reads a schedule file and determines who wrote it.
pub(crate) fn read(path: &Path) -> io::Result<Held> {
    const LONGEST: u64 = 1 << 16;
    let file = match fs::metadata(path) {
        // Opening a pipe would block.
        Ok(seen) if !seen.is_file() => return Ok(Held::Foreign),
        Ok(_) => File::open(path)?,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Held::Nothing),
        Err(error) => return Err(error),
    };
    let mut bytes = vec![];
    file.take(LONGEST).read_to_end(&mut bytes)?;
    Ok(match Schedule::read(&String::from_utf8_lossy(&bytes)) {
        None => Held::Foreign,
        Some(Ok(schedule)) => Held::Ours(Box::new(schedule)),
        Some(Err(why)) => Held::Unclear(format!("the line that describes the schedule cannot be parsed: {why}")),
    })
}

/// Writes a schedule file with mode 0644, since cron ignores files that others may write to.
pub(crate) fn write(path: &Path, text: &str, make_folder: bool) -> anyhow::Result<()> {
    let context = || format!("cannot write {}", path.display());
    if let Some(folder) = path.parent().filter(|folder| !folder.is_dir()) {
        if !make_folder {
            bail!(
                "cannot write {}: {} does not exist; is the scheduler installed?",
                path.display(),
                folder.display()
            );
        }
        fs::create_dir_all(folder).with_context(context)?;
    }
    atomic::replace(path, text, 0o644).with_context(context)
}

/// Removes a file. Returns whether it existed.
pub(crate) fn remove(path: &Path) -> anyhow::Result<bool> {
    match fs::remove_file(path) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error).with_context(|| format!("cannot remove {}", path.display())),
    }
}

/// The time zone of this machine, which timers and cron use. `TZ` only applies to a shell.
pub(crate) fn zone() -> TimeZone {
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
pub(crate) fn next(when: &When, after: Timestamp) -> Option<Timestamp> {
    match when {
        When::Calendar(calendar) => match systemd::next(calendar.as_str(), after) {
            Ok(systemd::Elapse::At(at)) => Some(at),
            _ => None,
        },
        when => when.next(after, &zone()),
    }
}

/// Whether a cron daemon is running on this machine.
pub(crate) fn has_cron() -> bool {
    const NAMES: [&str; 5] = ["cron", "crond", "cronie", "fcron", "systemd-cron"];
    let Ok(processes) = fs::read_dir("/proc") else {
        return true;
    };
    let names = processes
        .flatten()
        .filter_map(|entry| fs::read_to_string(entry.path().join("comm")).ok());
    names.into_iter().any(|name| NAMES.contains(&name.trim()))
}
