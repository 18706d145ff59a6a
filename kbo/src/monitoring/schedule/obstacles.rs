//! What keeps an installed schedule from working. Its files are written once; kbo.toml and the machine change afterwards.

use std::path::{Path, PathBuf};

use kbo_core::config::Config;
use kbo_core::ids::ScheduleName;
use kbo_core::text::quoted;

use super::render::{mode_option, writable_in};
use super::scheduler::Entry;
use super::systemd::{self, Systemctl};
use super::{Schedule, Scheduler, Schedules, When, needs, users};
use crate::setup::config::load_for;
use crate::{Cluster, Error, Outcome};

impl Schedules {
    /// The obstacles of all schedules of the cluster.
    pub(crate) fn obstacles(&self, cluster: &Cluster) -> Vec<String> {
        let (installed, ..) = self.installed(cluster.name());
        installed.iter().flat_map(|found| of(self, found)).collect()
    }

    /// The folders that the service of a schedule cannot write to, each with its remedy. A run that it has started should print them: its own
    /// error would only name a read-only filesystem.
    #[doc(hidden)]
    pub fn folder_obstacles(&self, config: &Config, name: &ScheduleName) -> Vec<String> {
        let (installed, ..) = self.installed(&config.cluster_name);
        let own = installed.iter().filter(|found| found.schedule.name == *name);
        own.flat_map(|found| of_service(self, found, config)).collect()
    }
}

/// Why systemd has not started a failed service. `None` if no disk is to blame: then the service has run, and has reported its own failure.
///
/// # Errors
/// Fails if systemd cannot be asked.
pub fn mount_failure(service: &str) -> Result<Option<Error>, Error> {
    let points = Systemctl.unmounted(service);
    let points = points.map_err(|error| Error::new(Outcome::Failed, error.to_string()))?;
    let text = format!("systemd cannot mount {}, so {service} has not run", points.join(", "));
    let hint = format!("bring the disk back, then run `systemctl start {service}`");
    Ok((!points.is_empty()).then(|| Error::new(Outcome::Failed, text).hint(hint)))
}

/// Why the runs of a schedule fail, each with its remedy.
pub(super) fn of(schedules: &Schedules, found: &Entry) -> Vec<String> {
    let schedule = &found.schedule;
    let (name, file) = (&schedule.name, schedule.config.display());
    // The paths of an image are those of another machine, unless it was installed with this kbo.toml.
    if schedules.is_image() && !std::path::absolute(&schedules.config).is_ok_and(|ours| ours == schedule.config) {
        return vec![];
    }
    let mut obstacles = vec![];
    if is_missing(&schedule.config) {
        obstacles.push(format!(
            "schedule {name} cannot run: {file} does not exist; put it back, or install the schedule again"
        ));
    }
    let user = schedules.user(&schedule.user).ok().flatten();
    let home = user.or_else(|| users::implied(&schedule.user)).map(|user| user.home);
    // This user may not be allowed to read it. The run itself reports a kbo.toml that it cannot read.
    if let Ok(config) = load_for(&schedule.config, home.as_deref()) {
        obstacles.extend(of_service(schedules, found, &config));
        let text = text(found);
        let settings = needs::shell_settings(&config, schedule.kind).into_iter();
        let lacking = settings.filter(|setting| setting.is_server() && !text.contains(setting.variable));
        let lacking = lacking.filter(|_| !text.contains("EnvironmentFile="));
        obstacles.extend(
            lacking.map(|setting| format!("schedule {name} cannot run: {setting}; {} of {file}", setting.remedy())),
        );
    }
    if found.scheduler == Scheduler::Systemd && !schedules.is_image() {
        let service = format!("{}.service", schedule.stem());
        obstacles.extend(Systemctl.unreported_failure(&service).map(|why| {
            format!("the last run of schedule {name} failed without a record or a hook: {why}; see `journalctl -u {service}`")
        }));
    }
    obstacles
}

/// Compares the folders that a systemd service may write to with those that its runs need.
fn of_service(schedules: &Schedules, found: &Entry, config: &Config) -> Vec<String> {
    let schedule = &found.schedule;
    if found.scheduler != Scheduler::Systemd {
        return vec![];
    }
    let writable = writable_in(&text(found));
    let needed = needs::folders(config, schedule.kind, &mut vec![]).unwrap_or_default();
    let is_missing = |folder: &Path| is_missing(folder) && is_missing(&schedules.of_run(folder));
    let folders = writable.iter().map(|(folder, _)| folder);
    let extra = folders.filter(|folder| !needed.contains(folder) && !is_missing(folder));
    let again = installation(schedule, extra);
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
fn text(found: &Entry) -> String {
    let file = found.files.last();
    file.map(|file| systemd::with_drop_ins(file)).unwrap_or_default()
}

/// The command that installs a schedule as it is.
fn installation<'a>(schedule: &Schedule, writable: impl Iterator<Item = &'a PathBuf>) -> String {
    let path = |path: &Path| quoted(&path.display().to_string());
    let when = match &schedule.when {
        When::At(times) => format!("--at {times}"),
        When::Calendar(calendar) => format!("--calendar {}", quoted(&calendar.0)),
        When::Cron(cron) => format!("--cron {}", quoted(&cron.to_string())),
    };
    let Schedule { kind, name, user, .. } = schedule;
    let config = path(&schedule.config);
    let mut command = format!(
        "kbo --config {config} schedule install --kind {kind} {when} --name {name} --user {user} --scheduler systemd"
    );
    command.extend(schedule.mode.map(|mode| format!(" {}", mode_option(mode))));
    command.extend(writable.map(|folder| format!(" --writable {}", path(folder))));
    command
}
