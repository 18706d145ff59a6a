//! What keeps an installed schedule from working. Its files are written once; kbo.toml and the machine change afterwards.

use std::path::{Path, PathBuf};

use kbo::config::load_for;
use kbo_core::config::Config;
use kbo_core::ids::ScheduleName;
use kbo_core::plan::Mode;
use kbo_core::text::quoted;

use super::super::{Context, Error, Outcome};
use super::needs;
use crate::answer::Answer;
use crate::output;
use crate::schedule::{Schedule, When, writable_in};
use crate::scheduler::systemd::{self, Systemctl};
use crate::scheduler::{Installed, Place, Scheduler, users};

/// The obstacles of all schedules of the cluster.
pub(in crate::commands) fn of_cluster(context: &Context) -> Vec<String> {
    let place = Place::of_environment();
    let (installed, _) = place.installed(&context.config().cluster_name);
    installed.iter().flat_map(|found| of(context, &place, found)).collect()
}

/// Prints the obstacles of the schedule that has started this run. Its own error would only name a read-only filesystem.
pub(in crate::commands) fn warn(context: &Context, name: Option<&ScheduleName>) {
    let Some(name) = name else { return };
    let place = Place::of_environment();
    let (installed, _) = place.installed(&context.config().cluster_name);
    let own = installed.iter().filter(|found| found.schedule.name == *name);
    for obstacle in own.flat_map(|found| of_service(&place, found, context.config())) {
        output::error_line(&format!("warning: {obstacle}"));
    }
}

/// Why systemd has not started a service. If no disk is to blame, the service has run and has reported its own failure: then this is the
/// answer with which the command ends.
pub(in crate::commands) fn unmounted(service: &str) -> Result<Error, Box<Answer>> {
    match Systemctl::default().unmounted(service) {
        Ok(points) if points.is_empty() => Err(Box::new(Answer::silent(Outcome::Done))),
        Ok(points) => {
            let text = format!("systemd cannot mount {}, so {service} has not run", points.join(", "));
            Ok(Error::new(Outcome::Failed, text)
                .hint(format!("bring the disk back, then run `systemctl start {service}`")))
        }
        Err(error) => Err(Box::new(Error::new(Outcome::Failed, format!("{error:#}")).into())),
    }
}

/// Why the runs of a schedule fail, each with its remedy.
pub(super) fn of(context: &Context, place: &Place, found: &Installed) -> Vec<String> {
    let schedule = &found.schedule;
    let (name, file) = (&schedule.name, schedule.config.display());
    // The paths of an image are those of another machine, unless it was installed with this kbo.toml.
    if place.is_image() && !std::path::absolute(&context.file).is_ok_and(|ours| ours == schedule.config) {
        return vec![];
    }
    let mut obstacles = vec![];
    if is_missing(&schedule.config) {
        obstacles.push(format!(
            "schedule {name} cannot run: {file} does not exist; put it back, or install the schedule again"
        ));
    }
    let user = match place.image_users() {
        Some(passwd) => users::in_file(&passwd, &schedule.user).ok().flatten(),
        None => users::here(&schedule.user).ok().flatten(),
    };
    let home = user
        .map(|user| user.home)
        .or((schedule.user == "root").then(|| "/root".into()));
    // This user may not be allowed to read it. The run itself reports a kbo.toml that it cannot read.
    if let Ok(config) = load_for(&schedule.config, home.as_deref()) {
        obstacles.extend(of_service(place, found, &config));
        let text = text(found);
        let settings = needs::shell_settings(&config, schedule.kind).into_iter();
        let lacking = settings.filter(|setting| setting.is_server() && !text.contains(setting.variable));
        let lacking = lacking.filter(|_| !text.contains("EnvironmentFile="));
        obstacles.extend(
            lacking.map(|setting| format!("schedule {name} cannot run: {setting}; {} of {file}", setting.remedy())),
        );
    }
    if found.scheduler == Scheduler::Systemd && !place.is_image() {
        let service = format!("{}.service", schedule.stem());
        obstacles.extend(Systemctl::default().unreported_failure(&service).map(|why| {
            format!("the last run of schedule {name} failed without a record or a hook: {why}; see `journalctl -u {service}`")
        }));
    }
    obstacles
}

/// Compares the folders that a systemd service may write to with those that its runs need.
fn of_service(place: &Place, found: &Installed, config: &Config) -> Vec<String> {
    let schedule = &found.schedule;
    if found.scheduler != Scheduler::Systemd {
        return vec![];
    }
    let writable = writable_in(&text(found));
    let needed = needs::folders(config, schedule.kind, &mut vec![]).unwrap_or_default();
    let is_missing = |folder: &Path| is_missing(folder) && is_missing(&place.of_run(folder));
    let again = installation(
        schedule,
        writable
            .iter()
            .map(|(folder, _)| folder)
            .filter(|folder| !needed.contains(folder) && !is_missing(folder)),
    );
    let obstacle = |folder: &Path, why: &str| {
        let (name, folder) = (&schedule.name, folder.display());
        format!("schedule {name} cannot run: {folder} {why} install the schedule again: {again}")
    };
    // A missing folder is created by the run if the service may write above it.
    let is_writable = |folder: &&PathBuf| {
        writable
            .iter()
            .any(|(above, _)| folder.starts_with(above) && !is_missing(above))
    };
    let is_listed = |folder: &&PathBuf| writable.iter().any(|(above, _)| folder.starts_with(above));
    let closed = needed.iter().filter(|folder| !is_listed(folder));
    let closed =
        closed.map(|folder| obstacle(folder, "was added to kbo.toml later, and is read-only for the service;"));
    let is_fatal = |folder: &PathBuf| needed.contains(folder) && !is_writable(&folder);
    let missing = writable
        .iter()
        .filter(|(folder, is_required)| is_missing(folder) && (*is_required || is_fatal(folder)));
    let missing = missing.map(|(folder, _)| obstacle(folder, "does not exist; mount its disk, or"));
    closed.chain(missing).collect()
}

fn is_missing(path: &Path) -> bool {
    matches!(path.try_exists(), Ok(false))
}

/// The file with the schedule's command, and what the operator has added to a service.
fn text(found: &Installed) -> String {
    found
        .files
        .last()
        .map(|file| systemd::with_drop_ins(file))
        .unwrap_or_default()
}

/// The command that installs a schedule as it is.
fn installation<'a>(schedule: &Schedule, writable: impl Iterator<Item = &'a PathBuf>) -> String {
    let path = |path: &Path| quoted(&path.display().to_string());
    let when = match &schedule.when {
        When::At(times) => format!("--at {times}"),
        When::Calendar(calendar) => format!("--calendar {}", quoted(calendar.as_str())),
        When::Cron(cron) => format!("--cron {}", quoted(&cron.to_string())),
    };
    let Schedule { kind, name, user, .. } = schedule;
    let config = path(&schedule.config);
    let mut command = format!(
        "kbo --config {config} schedule install --kind {kind} {when} --name {name} --user {user} --scheduler systemd"
    );
    command += match schedule.mode {
        None => "",
        Some(Mode::Instant) => " --instant",
        Some(Mode::Cold) => " --cold",
    };
    command.extend(writable.map(|folder| format!(" --writable {}", path(folder))));
    command
}
