//! `kbo schedule install`

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use kbo::config::{load_for, variables};
use kbo_core::config::repository::Password;
use kbo_core::config::{Access, Config};
use kbo_core::ids::ScheduleName;
use kbo_core::plan::Mode;
use serde::Serialize;

use super::super::{Context, Ended, Error, Outcome};
use super::{folders, listed, needs};
use crate::answer::Answer;
use crate::args::{InstallArgs, Kind};
use crate::output;
use crate::schedule::{Job, Schedule, When};
use crate::scheduler::systemd::{Elapse, Systemctl};
use crate::scheduler::{self, Held, Place, Scheduler, systemd, users};

#[derive(Serialize)]
struct ScheduleInstallOutput<'a> {
    scheduler: Scheduler,
    schedule: &'a Schedule,
    changed: bool,
    files: Vec<FileText<'a>>,
}

#[derive(Serialize)]
struct FileText<'a> {
    path: &'a Path,
    text: &'a str,
}

pub(super) fn run(context: &Context, args: &InstallArgs) -> Ended {
    let place = Place::at(args.root.root.as_deref());
    let when = when(args)?;
    let scheduler = scheduler(args, &when, &place)?;
    let mut warnings = vec![];
    if let When::Calendar(calendar) = &when {
        warnings.extend(understood(calendar.as_str())?);
    }
    let owner = owner(args, &place)?;
    if !place.is_image() {
        stays_with_its_owner(&context.file, args, &owner)?;
    }
    let config = config(context, args, &owner)?;
    warnings.extend(owner.warning.clone());
    let mut job = job(&config, &context.file, args, when, &mut warnings)?;
    job.schedule.mode = mode(args)?;
    let unrenderable = |error: crate::schedule::Unrenderable| Error::new(Outcome::Usage, error.to_string());
    let known = ours(&place, scheduler, &job.schedule)?;
    // Reinstalling an unchanged schedule keeps its installation time, so that backups missed in the meantime are
    // still due.
    if let Some(known) = known.as_ref().filter(|known| same(known, &job.schedule)) {
        job.schedule.installed = known.installed;
    }
    let has_same_times = known.is_some_and(|known| known.when == job.schedule.when);
    let files = place.files(scheduler, &job).map_err(unrenderable)?;
    let changed = files
        .iter()
        .any(|(path, text)| std::fs::read_to_string(path).ok().as_ref() != Some(text));
    warnings.extend(surprises(&config, args.kind, &context.file, &place, scheduler));
    if !place.of_run(&job.program).is_file() {
        warnings.push(format!(
            "the program {} does not exist: scheduled runs fail until it does",
            place.of_run(&job.program).display()
        ));
    }
    let paths: Vec<PathBuf> = files.iter().map(|(path, _)| path.clone()).collect();
    let name = &job.schedule.name;
    let verdict = if args.print {
        format!("these files would be written: {}", listed(&paths))
    } else if args.dry_run {
        let verb = match changed {
            true => "would be written",
            false => "are up to date",
        };
        format!("dry run; schedule {name}: {} {verb}", listed(&paths))
    } else {
        remove_other(&place, scheduler, &job.schedule)?;
        if !place.is_image() {
            folders::make(&job.writable, config.metrics_textfile.as_deref(), owner.ids).map_err(|why| failed(&why))?;
        }
        for (path, text) in files.iter().filter(|_| changed) {
            scheduler::write(path, text, place.is_image()).map_err(|why| failed(&why))?;
        }
        if scheduler == Scheduler::Systemd && !place.is_image() {
            enable(&job.schedule, has_same_times, &paths)?;
        }
        let (when, paths) = (&job.schedule.when, listed(&paths));
        match changed {
            true => format!("schedule {name} is installed ({scheduler}, {when}): {paths}"),
            false => format!("schedule {name} was installed already ({scheduler}, {when}); nothing has changed"),
        }
    };
    for warning in &warnings {
        output::error_line(&format!("warning: {warning}"));
    }
    let data = ScheduleInstallOutput {
        scheduler,
        schedule: &job.schedule,
        changed,
        files: files.iter().map(|(path, text)| FileText { path, text }).collect(),
    };
    let answer = Answer::new(Outcome::Done, &data).warnings(warnings).verdict(verdict);
    Ok(match args.print && !context.global.json {
        true => {
            print(&files);
            answer.aside()
        }
        false => answer,
    })
}

/// Takes away what the other scheduler has of this schedule, before this one gets it: at no moment do both begin a run.
fn remove_other(place: &Place, scheduler: Scheduler, schedule: &Schedule) -> Result<(), Error> {
    let other = match scheduler {
        Scheduler::Systemd => Scheduler::Cron,
        Scheduler::Cron => Scheduler::Systemd,
    };
    match ours(place, other, schedule)? {
        Some(before) => super::remove::take_away(place, other, &before.stem()).map_err(|why| failed(&why)),
        None => Ok(()),
    }
}

/// Has systemd read the timer. One with the same times keeps what was missed meanwhile.
fn enable(schedule: &Schedule, has_same_times: bool, paths: &[PathBuf]) -> Result<(), Error> {
    let timer = format!("{}.timer", schedule.stem());
    let systemctl = Systemctl::default();
    let taken = match has_same_times {
        true => systemctl.keep(&timer),
        false => systemctl.enable(&timer),
    };
    taken.map_err(|error| {
        let text = format!("{} were written but could not be enabled: {error:#}", listed(paths));
        Error::new(Outcome::Failed, text)
            .hint("correct the cause and run the command again, or run `kbo schedule remove`")
    })
}

/// Prints the files to stdout and nothing else, so that a single file can be redirected to its place.
fn print(files: &[(PathBuf, String)]) {
    for (path, text) in files {
        if files.len() > 1 {
            output::line(&format!("# {}", path.display()));
        }
        // `line` adds the final line break.
        output::line(text.strip_suffix('\n').unwrap_or(text));
    }
}

fn failed(error: &anyhow::Error) -> Error {
    let denied = error
        .downcast_ref::<std::io::Error>()
        .is_some_and(|cause| cause.kind() == std::io::ErrorKind::PermissionDenied);
    let hint = "schedules belong to root: run it with sudo, or use --print and install the files by hand";
    Error::new(Outcome::Failed, format!("{error:#}")).maybe_hint(denied.then_some(hint))
}

fn when(args: &InstallArgs) -> Result<When, Error> {
    let at = args.at.clone().map(When::At);
    let calendar = args.calendar.clone().map(When::Calendar);
    let cron = args.cron.clone().map(|cron| When::Cron(Box::new(cron)));
    let given = at.or(calendar).or(cron);
    given.ok_or_else(|| Error::new(Outcome::Usage, "one of --at, --calendar and --cron is required"))
}

/// How the backups get consistent data, where that is not left to kbo.toml.
fn mode(args: &InstallArgs) -> Result<Option<Mode>, Error> {
    let mode = match (args.instant, args.cold) {
        (true, _) => Mode::Instant,
        (false, true) => Mode::Cold,
        (false, false) => return Ok(None),
    };
    match args.kind {
        Kind::Config | Kind::Copy | Kind::Drill => {
            let why = "--instant and --cold only apply to backups of data: a backup of the configuration stops nothing, nor does a copy or a rehearsal";
            Err(Error::new(Outcome::Usage, why).hint("leave the option out"))
        }
        Kind::Cluster | Kind::Data => Ok(Some(mode)),
    }
}

fn scheduler(args: &InstallArgs, when: &When, place: &Place) -> Result<Scheduler, Error> {
    let of_machine = Scheduler::of_machine();
    let is_calendar = matches!(when, When::Calendar(_));
    // Files for an image, or printed ones, need not suit this machine.
    let elsewhere = place.is_image() || args.print;
    let scheduler = args.scheduler.unwrap_or(if is_calendar && elsewhere {
        Scheduler::Systemd
    } else {
        of_machine
    });
    if is_calendar && scheduler == Scheduler::Cron {
        let why = "--calendar takes a systemd expression, but systemd is not PID 1 here, and cron does not support such expressions";
        return Err(Error::new(Outcome::Usage, why).hint("use --cron \"0 3 * * *\" or --at \"03:00\" instead"));
    }
    if scheduler == Scheduler::Systemd && of_machine == Scheduler::Cron && !elsewhere && !args.dry_run {
        let why = "systemd is not PID 1 here, so no timer would ever run";
        return Err(Error::new(Outcome::Usage, why).hint("leave out --scheduler, or install into an image with --root"));
    }
    Ok(scheduler)
}

/// Checks the expression with systemd. If systemd-analyze is missing, returns a warning.
fn understood(expression: &str) -> Result<Option<String>, Error> {
    let usage = |text: String| Error::new(Outcome::Usage, text).hint("see man systemd.time");
    match systemd::next(expression, Timestamp::now()) {
        Ok(Elapse::At(_)) => Ok(None),
        Ok(Elapse::Never) => Err(usage(format!("--calendar {expression:?}: it never elapses again"))),
        Ok(Elapse::Unknown) => Ok(Some(format!(
            "systemd-analyze is missing: {expression:?} was not checked"
        ))),
        Err(error) => Err(usage(format!("--calendar {expression:?}: {error:#}"))),
    }
}

/// The user of the scheduled runs.
struct Owner {
    /// The home directory, for `~` in kbo.toml.
    home: Option<PathBuf>,
    /// Owner of the directories created here.
    ids: Option<(u32, u32)>,
    warning: Option<String>,
}

fn owner(args: &InstallArgs, place: &Place) -> Result<Owner, Error> {
    let name = &args.user;
    // An image has its own users.
    let found = match place.image_users() {
        Some(passwd) => users::in_file(&passwd, name).map_err(anyhow::Error::from),
        None => users::here(name),
    };
    let found = found.map_err(|error| Error::new(Outcome::Failed, format!("--user {name}: {error:#}")))?;
    match found {
        Some(user) => Ok(Owner {
            home: Some(user.home),
            ids: Some(user.ids),
            warning: None,
        }),
        None if name == "root" => Ok(Owner {
            home: Some("/root".into()),
            ids: Some((0, 0)),
            warning: None,
        }),
        None if !place.is_image() => Err(Error::new(
            Outcome::Usage,
            format!("--user {name}: there is no such user on this machine"),
        )
        .hint("create the user first, or choose another one")),
        None => Ok(Owner {
            home: None,
            ids: None,
            warning: Some(format!(
                "the image has no user {name}; without it no run will start there"
            )),
        }),
    }
}

/// A store without a kbo.toml is its user's. Plain sudo would lead to root's store, and runs of root would lock the user out of it.
fn stays_with_its_owner(file: &Path, args: &InstallArgs, owner: &Owner) -> Result<(), Error> {
    let Some(meta) = file.metadata().ok().filter(|_| kbo::discovery::is_note(file)) else {
        return Ok(());
    };
    let may_install = rustix::process::geteuid().is_root() || args.print || args.dry_run;
    if may_install && owner.ids.is_some_and(|(uid, _)| uid == meta.uid()) {
        return Ok(());
    }
    let (file, uid) = (kbo_core::text::quoted(&file.display().to_string()), meta.uid());
    Err(Error::new(Outcome::Usage, "root installs a schedule, and it has to run as the owner of the store").hint(format!(
        "run `sudo \"$(command -v kbo)\" --config {file} schedule install --user \"$(id -nu {uid})\"` with the same kind and times"
    )))
}

/// The configuration as the scheduled run sees it: without environment variables, and with the home directory of its
/// user.
fn config(context: &Context, args: &InstallArgs, owner: &Owner) -> Result<Config, Error> {
    let file = &context.file;
    let usage = |text: String| Error::new(Outcome::Usage, text);
    if let Some(variable) = variables()
        .into_iter()
        .find(|name| name == "KBO_STORAGE_COLD" || name == "KBO_CLUSTER_NAME")
    {
        return Err(usage(format!(
            "{variable} is set here but not for the scheduled run, which would use another store or cluster"
        ))
        .hint(format!("put its value into {} and unset it", file.display())));
    }
    let config = load_for(file, owner.home.as_deref()).map_err(|error| {
        usage(format!("the scheduled run cannot read its configuration: {error}"))
            .hint("variables that are set here do not apply to it")
    })?;
    if args.kind == Kind::Copy && config.storage.second.is_none() {
        return Err(Error::no_second());
    }
    let settings = needs::shell_settings(&config, args.kind.into());
    if let Some(setting) = settings.iter().find(|setting| setting.is_server()) {
        let hint = format!("{} of {}", setting.remedy(), file.display());
        return Err(usage(setting.to_string()).hint(hint));
    }
    let paths = [
        Some(&config.storage.cold),
        config.log_file.as_ref(),
        config.metrics_textfile.as_ref(),
    ];
    if let Some(path) = paths.into_iter().flatten().find(|path| path.starts_with("~")) {
        return Err(usage(format!(
            "{}: the home directory of user {} is unknown here",
            path.display(),
            args.user
        ))
        .hint(format!("use an absolute path in {}", file.display())));
    }
    Ok(config)
}

fn job(config: &Config, file: &Path, args: &InstallArgs, when: When, warnings: &mut Vec<String>) -> Result<Job, Error> {
    let usage = |text: String| Error::new(Outcome::Usage, text);
    let absolute = |path: &Path| {
        std::path::absolute(path).map_err(|error| usage(format!("{} has no absolute path: {error}", path.display())))
    };
    let program = match &args.program {
        Some(program) => absolute(program)?,
        None => std::env::current_exe().map_err(|error| {
            usage(format!(
                "cannot find the running program: {error}; set it with --program"
            ))
        })?,
    };
    let kind = args.kind.into();
    let store = absolute(&config.storage.cold)?;
    let mut writable = needs::folders(config, kind, warnings)
        .map_err(|error| usage(format!("a folder in {} has no absolute path: {error}", file.display())))?;
    let mut secrets = vec![];
    for repository in needs::repositories(config, kind) {
        if let Password::File(file) = &repository.password
            && !file.starts_with("~")
        {
            secrets.push(absolute(file)?);
        }
    }
    secrets.dedup();
    for folder in &args.writable {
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
    Ok(Job {
        schedule: Schedule {
            name: args.name.clone().unwrap_or_else(|| ScheduleName::of(kind)),
            cluster: config.cluster_name.clone(),
            kind,
            mode: None,
            when,
            config: absolute(file)?,
            store,
            metrics: config.metrics_textfile.clone(),
            user: args.user.clone(),
            installed: now_in_seconds(),
        },
        program,
        writable,
        readable,
        secrets,
        has_local_node: needs::local_nodes(config, kind).next().is_some(),
    })
}

fn now_in_seconds() -> Timestamp {
    let now = Timestamp::now();
    Timestamp::from_second(now.as_second()).unwrap_or(now)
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
fn ours(place: &Place, scheduler: Scheduler, schedule: &Schedule) -> Result<Option<Schedule>, Error> {
    let mut found = None;
    for path in place.paths(scheduler, &schedule.stem()) {
        let refused = |why: String| {
            Error::new(
                Outcome::Refused,
                format!("{}: {why}; nothing was touched", path.display()),
            )
            .hint("give this schedule another name with --name")
        };
        match scheduler::read(&path) {
            Ok(Held::Nothing | Held::Unclear(_)) => {}
            Ok(Held::Foreign) => return Err(refused("the file exists, and kbo did not create it".to_owned())),
            Ok(Held::Ours(known)) if known.cluster != schedule.cluster => {
                return Err(refused(format!(
                    "it is the schedule of another cluster, {}",
                    known.cluster
                )));
            }
            Ok(Held::Ours(known)) => found = Some(*known),
            Err(error) => {
                return Err(Error::new(
                    Outcome::Failed,
                    format!("cannot read {}: {error}", path.display()),
                ));
            }
        }
    }
    Ok(found)
}

/// Warnings about differences between this shell and the scheduled run, which has no terminal, no ssh-agent and none
/// of the shell's variables.
fn surprises(config: &Config, kind: Kind, file: &Path, place: &Place, scheduler: Scheduler) -> Vec<String> {
    let mut warnings = vec![];
    let variables = variables();
    if !variables.is_empty() {
        warnings.push(format!(
            "{} set here but not for the scheduled run: put the values into {}",
            variables.join(", "),
            file.display()
        ));
    }
    let settings = needs::shell_settings(config, kind.into());
    warnings.extend(
        settings
            .iter()
            .map(|setting| format!("{setting}: {}", setting.remedy())),
    );
    let (is_drill, on) = (kind == Kind::Drill, &config.drill.on);
    if is_drill && on == "local" && std::env::var_os("DOCKER_HOST").is_some() {
        warnings.push("DOCKER_HOST is set here but not for the scheduled run: set `on` under [drill]".to_owned());
    }
    let logs_in = kind.is_backup() || is_drill && on != "local" && !on.contains("://");
    let hosts = config.access.values().filter_map(|access| match access {
        Access::Ssh(ssh) if logs_in => Some(ssh.way()),
        _ => None,
    });
    let (mut agent, mut locked) = (false, vec![]);
    for host in hosts.flatten() {
        agent |= host.keys.is_empty();
        let is_locked = |key: &&PathBuf| host.passphrase_file.is_none() && kbo_transport::ssh::key_is_encrypted(key);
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
    if scheduler == Scheduler::Cron && !place.is_image() && !scheduler::has_cron() {
        warnings
            .push("no cron daemon is running on this machine, and without one the schedule does not run".to_owned());
    }
    warnings
}
