//! Installs a schedule, after checking that its runs can work without this shell.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use kbo_core::config::repository::Password;
use kbo_core::config::{Access, Config};
use kbo_core::ids::ScheduleName;
use serde::Serialize;

use super::render::Job;
use super::scheduler::{self, Content, listed};
use super::systemd::{self, Elapse, Systemctl};
use super::users::{self, User};
use super::{Mode, RunKind, Schedule, Scheduler, Schedules, When, folders, needs};
use crate::error::OrUsage;
use crate::setup::config::{load_for, variables};
use crate::{Error, Outcome};

/// What [`Schedules::install`] installs.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct InstallRequest {
    /// What its runs do.
    pub kind: RunKind,
    /// In the time zone of the machine.
    pub when: When,
    /// For backups of data. Without it, kbo.toml decides at each run.
    pub mode: Option<Mode>,
    /// By default that of the kind. A schedule with the same name is replaced.
    pub name: Option<ScheduleName>,
    /// Whose home directory and keys the runs use; by default root.
    pub user: String,
    /// By default systemd if it is PID 1, else cron.
    pub scheduler: Option<Scheduler>,
    /// The program `kbo` that the scheduler starts; by default `/usr/bin/kbo`.
    pub program: PathBuf,
    /// More directories that hooks may write to under systemd.
    pub writable: Vec<PathBuf>,
    /// Whether anything is changed.
    pub action: InstallAction,
}

impl InstallRequest {
    /// A schedule with the defaults that the fields name.
    pub fn new(kind: RunKind, when: When) -> Self {
        Self {
            kind,
            when,
            mode: None,
            name: None,
            user: "root".to_owned(),
            scheduler: None,
            program: "/usr/bin/kbo".into(),
            writable: vec![],
            action: InstallAction::Write,
        }
    }
}

/// What happens to the files of a schedule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum InstallAction {
    /// They are written, and the scheduler is told.
    Write,
    /// They are only compared with those that are installed.
    DryRun,
    /// They are only returned, and need not suit this machine.
    Render,
}

/// What [`Schedules::install`] has done, or would do.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Installation {
    /// The one that was requested, or else chosen.
    pub scheduler: Scheduler,
    /// With all defaults filled in.
    pub schedule: Schedule,
    /// Whether the files differ from those that were installed before.
    pub changed: bool,
    /// The timer and its services, or the crontab.
    pub files: Vec<ScheduleFile>,
    /// What may keep the runs from working.
    #[serde(skip)]
    pub warnings: Vec<String>,
    /// The result in one sentence.
    pub verdict: String,
}

/// A unit of systemd, or a crontab.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct ScheduleFile {
    /// For an image, it begins with the root of the image.
    pub path: PathBuf,
    /// Ends with a line break.
    pub text: String,
}

impl Schedules {
    /// The configuration as the runs of that schedule will see it.
    pub(super) fn config_of_runs(&self, request: &InstallRequest) -> Result<Config, Error> {
        let home = owner(&request.user, self, &mut vec![])?.map(|user| user.home);
        config(&self.config, request, home.as_deref())
    }

    /// Installs or replaces a schedule. On this machine that takes root. Call [`Self::check_mode`] first.
    ///
    /// # Errors
    /// Fails if its runs could not work, if its files belong to something else, or if they cannot be written or enabled.
    pub fn install(&self, request: &InstallRequest) -> Result<Installation, Error> {
        let scheduler = scheduler(request, self)?;
        let mut warnings = vec![];
        if let When::Calendar(calendar) = &request.when {
            warnings.extend(understood(&calendar.0)?);
        }
        let owner = owner(&request.user, self, &mut warnings)?;
        let (home, ids) = owner.map(|user| (user.home, user.ids)).unzip();
        if !self.is_image() {
            stays_with_its_owner(&self.config, request, ids)?;
        }
        let config = config(&self.config, request, home.as_deref())?;
        let mut job = job(&config, &self.config, request, &mut warnings)?;
        let known = ours(self, scheduler, &job.schedule)?;
        // Reinstalling an unchanged schedule keeps its installation time, so that backups missed in the meantime are
        // still due.
        if let Some(known) = known.as_ref().filter(|known| same(known, &job.schedule)) {
            job.schedule.installed = known.installed;
        }
        let paths = self.paths(scheduler, &job.schedule.stem());
        let texts = match scheduler {
            Scheduler::Systemd => vec![job.timer()?, job.service()?, job.reporter()?],
            Scheduler::Cron => vec![job.crontab()?],
        };
        let files = paths.iter().cloned().zip(texts);
        let files: Vec<_> = files.map(|(path, text)| ScheduleFile { path, text }).collect();
        let is_current = |file: &ScheduleFile| std::fs::read_to_string(&file.path).is_ok_and(|text| text == file.text);
        let changed = !files.iter().all(is_current);
        warnings.extend(surprises(&config, request.kind, self, scheduler));
        if !self.of_run(&job.program).is_file() {
            warnings.push(format!(
                "the program {} does not exist: scheduled runs fail until it does",
                self.of_run(&job.program).display()
            ));
        }
        let (name, when, paths) = (&job.schedule.name, &request.when, listed(&paths));
        if request.action == InstallAction::Write {
            remove_other(self, scheduler, &job.schedule)?;
            if !self.is_image() {
                folders::make(&job.writable, config.metrics_textfile.as_deref(), ids).map_err(failed)?;
            }
            for file in files.iter().filter(|_| changed) {
                scheduler::write(&file.path, &file.text, self.is_image()).map_err(failed)?;
            }
            if scheduler == Scheduler::Systemd && !self.is_image() {
                enable(&job.schedule, known.is_some_and(|known| known.when == *when), &paths)?;
            }
        }
        let verdict = match request.action {
            InstallAction::Render => format!("these files would be written: {paths}"),
            InstallAction::DryRun if changed => format!("dry run; schedule {name}: {paths} would be written"),
            InstallAction::DryRun => format!("dry run; schedule {name}: {paths} are up to date"),
            InstallAction::Write if changed => format!("schedule {name} is installed ({scheduler}, {when}): {paths}"),
            InstallAction::Write => {
                format!("schedule {name} was installed already ({scheduler}, {when}); nothing has changed")
            }
        };
        Ok(Installation {
            scheduler,
            schedule: job.schedule,
            changed,
            files,
            warnings,
            verdict,
        })
    }
}

/// Takes away what the other scheduler has of this schedule, before this one gets it: at no moment do both begin a run.
fn remove_other(schedules: &Schedules, scheduler: Scheduler, schedule: &Schedule) -> Result<(), Error> {
    let other = match scheduler {
        Scheduler::Systemd => Scheduler::Cron,
        Scheduler::Cron => Scheduler::Systemd,
    };
    match ours(schedules, other, schedule)? {
        Some(before) => super::remove::take_away(schedules, other, &before.stem()).map_err(failed),
        None => Ok(()),
    }
}

/// Has systemd read the timer. One with the same times keeps what was missed meanwhile.
fn enable(schedule: &Schedule, has_same_times: bool, paths: &str) -> Result<(), Error> {
    let timer = format!("{}.timer", schedule.stem());
    let systemctl = Systemctl;
    let taken = match has_same_times {
        true => systemctl.ensure_enabled(&timer),
        false => systemctl.enable(&timer),
    };
    taken.map_err(|error| {
        let text = format!("{paths} were written but could not be enabled: {error}");
        Error::new(Outcome::Failed, text)
            .hint("correct the cause and run the command again, or run `kbo schedule remove`")
    })
}

fn failed(error: io::Error) -> Error {
    let denied = error.kind() == io::ErrorKind::PermissionDenied;
    let hint = "schedules belong to root: run it with sudo, or use --print and install the files by hand";
    Error::new(Outcome::Failed, error.to_string()).maybe_hint(denied.then_some(hint))
}

fn scheduler(request: &InstallRequest, schedules: &Schedules) -> Result<Scheduler, Error> {
    let of_machine = Scheduler::of_machine();
    let is_calendar = matches!(request.when, When::Calendar(_));
    // Files for an image, or printed ones, need not suit this machine.
    let elsewhere = schedules.is_image() || request.action == InstallAction::Render;
    if !kbo_disk::system::IS_LINUX && !elsewhere {
        let why = "kbo cannot install a schedule on macOS, which has neither systemd nor /etc/cron.d";
        return Err(Error::usage(why).hint("run `kbo backup` from a job of launchd, or from your own crontab"));
    }
    let scheduler = request.scheduler.unwrap_or(if is_calendar && elsewhere {
        Scheduler::Systemd
    } else {
        of_machine
    });
    if is_calendar && scheduler == Scheduler::Cron {
        let why = "--calendar takes a systemd expression, but systemd is not PID 1 here, and cron does not support such expressions";
        return Err(Error::usage(why).hint("use --cron \"0 3 * * *\" or --at \"03:00\" instead"));
    }
    let is_written_here = !elsewhere && request.action == InstallAction::Write;
    if scheduler == Scheduler::Systemd && of_machine == Scheduler::Cron && is_written_here {
        let why = "systemd is not PID 1 here, so no timer would ever run";
        return Err(Error::usage(why).hint("leave out --scheduler, or install into an image with --root"));
    }
    Ok(scheduler)
}

/// Checks the expression with systemd. If systemd-analyze is missing, returns a warning.
fn understood(expression: &str) -> Result<Option<String>, Error> {
    let usage = |text: String| Error::usage(text).hint("see man systemd.time");
    match systemd::next(expression, Timestamp::now()) {
        Ok(Elapse::At(_)) => Ok(None),
        Ok(Elapse::Never) => Err(usage(format!("--calendar {expression:?}: it never elapses again"))),
        Ok(Elapse::Unknown) => Ok(Some(format!(
            "systemd-analyze is missing: {expression:?} was not checked"
        ))),
        Err(error) => Err(usage(format!("--calendar {expression:?}: {error}"))),
    }
}

/// The user of the scheduled runs; `None` if an image lacks it.
fn owner(name: &str, schedules: &Schedules, warnings: &mut Vec<String>) -> Result<Option<User>, Error> {
    users::user_name(name).or_usage(|| format!("--user {name:?}"))?;
    let failed = |error| Error::new(Outcome::Failed, format!("--user {name}: {error}"));
    let found = schedules.user(name).map_err(failed)?.or_else(|| users::implied(name));
    if found.is_none() {
        if !schedules.is_image() {
            let text = format!("--user {name}: there is no such user on this machine");
            return Err(Error::usage(text).hint("create the user first, or choose another one"));
        }
        warnings.push(format!(
            "the image has no user {name}; without it no run will start there"
        ));
    }
    Ok(found)
}

/// A store without a kbo.toml is its user's. Plain sudo would lead to root's store, and runs of root would lock the user out of it.
fn stays_with_its_owner(file: &Path, request: &InstallRequest, ids: Option<(u32, u32)>) -> Result<(), Error> {
    let Some(meta) = file.metadata().ok().filter(|_| crate::setup::discovery::is_note(file)) else {
        return Ok(());
    };
    let may_install = rustix::process::geteuid().is_root() || request.action != InstallAction::Write;
    if may_install && ids.is_some_and(|(uid, _)| uid == meta.uid()) {
        return Ok(());
    }
    let (file, uid) = (kbo_core::text::quoted(&file.display().to_string()), meta.uid());
    Err(Error::usage("root installs a schedule, and it has to run as the owner of the store").hint(format!(
        "run `sudo \"$(command -v kbo)\" --config {file} schedule install --user \"$(id -nu {uid})\"` with the same kind and times"
    )))
}

/// The configuration as the scheduled run sees it: without environment variables, and with the home directory of its
/// user.
fn config(file: &Path, request: &InstallRequest, home: Option<&Path>) -> Result<Config, Error> {
    const DECISIVE: [&str; 6] = [
        "KBO_STORAGE_COLD",
        "KBO_STORAGE_REPOSITORY",
        "KBO_STORAGE_RETENTION_DAYS",
        "KBO_CLUSTER_NAME",
        "KBO_BACKUP_MODE",
        "KBO_RETENTION_",
    ];
    if let Some(variable) = variables()
        .into_iter()
        .find(|name| DECISIVE.iter().any(|start| name.starts_with(start)))
    {
        return Err(Error::usage(format!(
            "{variable} is set here but not for the scheduled run, which would use another store, cluster, mode or retention"
        ))
        .hint(format!("put its value into {} and unset it", file.display())));
    }
    let config = load_for(file, home).map_err(|error| {
        let closed = home.and_then(|home| std::fs::File::open(home.join(".ssh/config")).err());
        if closed.is_some_and(|error| error.kind() == std::io::ErrorKind::PermissionDenied) {
            let user = &request.user;
            return Error::usage(format!("cannot read the configuration as {user} will see it: {error}"))
                .hint("repeat this command with sudo, or name yourself with --user");
        }
        Error::usage(format!("the scheduled run cannot read its configuration: {error}"))
            .hint("variables that are set here do not apply to it")
    })?;
    if request.kind == RunKind::Copy && config.storage.copy_target().is_none() {
        return Err(Error::no_second());
    }
    let settings = needs::shell_settings(&config, request.kind);
    if let Some(setting) = settings.iter().find(|setting| setting.is_server()) {
        let hint = format!("{} of {}", setting.remedy(), file.display());
        return Err(Error::usage(setting.to_string()).hint(hint));
    }
    let paths = [
        Some(&config.storage.cold),
        config.log_file.as_ref(),
        config.metrics_textfile.as_ref(),
    ];
    if let Some(path) = paths.into_iter().flatten().find(|path| path.starts_with("~")) {
        return Err(Error::usage(format!(
            "{}: the home directory of user {} is unknown here",
            path.display(),
            request.user
        ))
        .hint(format!("use an absolute path in {}", file.display())));
    }
    Ok(config)
}

fn job(config: &Config, file: &Path, request: &InstallRequest, warnings: &mut Vec<String>) -> Result<Job, Error> {
    let absolute =
        |path: &Path| std::path::absolute(path).or_usage(|| format!("{} has no absolute path", path.display()));
    let program = absolute(&request.program)?;
    let kind = request.kind;
    let store = absolute(&config.storage.cold)?;
    let mut writable = needs::folders(config, kind, warnings)
        .or_usage(|| format!("a folder in {} has no absolute path", file.display()))?;
    let mut secrets = vec![];
    for repository in needs::repositories(config, kind) {
        if let Password::File(file) = &repository.password
            && !file.starts_with("~")
        {
            secrets.push(absolute(file)?);
        }
    }
    secrets.dedup();
    for folder in &request.writable {
        writable.push(absolute(folder)?);
    }
    let mut readable = vec![program.clone()];
    readable.extend(config.files());
    // The home directory of a user in an image may be unknown here.
    readable.retain(|path| !path.starts_with("~"));
    for path in &mut readable {
        *path = absolute(path)?;
    }
    writable.sort();
    writable.dedup();
    if request.mode.is_some() && !matches!(kind, RunKind::Cluster | RunKind::Data) {
        let why = "--instant and --cold only apply to backups of data: a backup of the configuration stops nothing, nor does a copy or a rehearsal";
        return Err(Error::usage(why).hint("leave the option out"));
    }
    let now = Timestamp::now();
    Ok(Job {
        schedule: Schedule {
            name: request.name.clone().unwrap_or_else(|| ScheduleName::of(kind)),
            cluster: config.cluster_name.clone(),
            kind,
            mode: request.mode,
            when: request.when.clone(),
            config: absolute(file)?,
            store,
            metrics: config.metrics_textfile.clone(),
            user: request.user.clone(),
            installed: Timestamp::from_second(now.as_second()).unwrap_or(now),
        },
        program,
        writable,
        readable,
        secrets,
        has_local_node: needs::local_nodes(config, kind).next().is_some(),
    })
}

/// Whether two schedules are equal except for the installation time.
fn same(known: &Schedule, new: &Schedule) -> bool {
    let mut known = known.clone();
    known.installed = new.installed;
    // Older versions of kbo did not record it.
    known.metrics.clone_from(&new.metrics);
    known == *new
}

/// The installed schedule with this name. Fails if another program or cluster owns its files.
fn ours(schedules: &Schedules, scheduler: Scheduler, schedule: &Schedule) -> Result<Option<Schedule>, Error> {
    let mut found = None;
    for path in schedules.paths(scheduler, &schedule.stem()) {
        let unreadable =
            |error| Error::new(Outcome::Failed, format!("cannot read {}: {error}", path.display())).caused_by(error);
        let why = match scheduler::read(&path).map_err(unreadable)? {
            Content::Nothing | Content::Unparsable(_) => continue,
            Content::Ours(known) if known.cluster == schedule.cluster => {
                found = Some(*known);
                continue;
            }
            Content::Ours(known) => format!("it is the schedule of another cluster, {}", known.cluster),
            Content::Foreign => "the file exists, and kbo did not create it".to_owned(),
        };
        let text = format!("{}: {why}; nothing was touched", path.display());
        return Err(Error::new(Outcome::Refused, text).hint("give this schedule another name with --name"));
    }
    Ok(found)
}

/// Warnings about differences between this shell and the scheduled run, which has no terminal, no ssh-agent and none
/// of the shell's variables.
fn surprises(config: &Config, kind: RunKind, schedules: &Schedules, scheduler: Scheduler) -> Vec<String> {
    let mut warnings = vec![];
    let variables = variables();
    if !variables.is_empty() {
        warnings.push(format!(
            "{} set here but not for the scheduled run: put the values into {}",
            variables.join(", "),
            schedules.config.display()
        ));
    }
    for setting in needs::shell_settings(config, kind) {
        warnings.push(format!("{setting}: {}", setting.remedy()));
    }
    let (is_drill, on) = (kind == RunKind::Drill, &config.drill.on);
    if is_drill && on == "local" && std::env::var_os("DOCKER_HOST").is_some() {
        warnings.push("DOCKER_HOST is set here but not for the scheduled run: set `on` under [drill]".to_owned());
    }
    warnings.extend(kind.backup().map(|_| needs::of_kubectl(config)).unwrap_or_default());
    let logs_in = kind.backup().is_some() || is_drill && on != "local" && !on.contains("://");
    let hosts = config.access.values().filter_map(|access| match access {
        Access::Ssh(ssh) if logs_in => Some(ssh.way()),
        _ => None,
    });
    let (mut agent, mut locked) = (false, vec![]);
    for host in hosts.flatten() {
        agent |= host.keys.is_empty();
        let is_locked =
            |key: &&PathBuf| host.passphrase_file.is_none() && kbo_transport::carriers::ssh::key_is_encrypted(key);
        locked.extend(host.keys.iter().filter(is_locked).map(|key| key.display().to_string()));
    }
    if agent {
        warnings.push("the scheduled run has no ssh-agent: set ssh.key to a key file".to_owned());
    }
    locked.sort();
    locked.dedup();
    for key in locked {
        warnings.push(format!(
            "{key} has a passphrase, and a scheduled run cannot prompt for it: set ssh.passphrase_file"
        ));
    }
    if scheduler == Scheduler::Cron && !schedules.is_image() && !scheduler::has_cron() {
        warnings
            .push("no cron daemon is running on this machine, and without one the schedule does not run".to_owned());
    }
    warnings
}
