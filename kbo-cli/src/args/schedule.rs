//! Arguments of `kbo schedule`.

use std::path::PathBuf;

use clap::{ArgGroup, Args, Subcommand, ValueEnum};
use kbo::cli::schedule::{Calendar, user_name};
use kbo::cli::types::ScheduleName;
use kbo::schedule::{Cron, RunKind, Times};

#[derive(Debug, Args)]
pub(crate) struct ScheduleArgs {
    #[command(subcommand)]
    pub(crate) action: ScheduleAction,
}

/// Subcommands of `kbo schedule`.
#[derive(Debug, Subcommand)]
pub(crate) enum ScheduleAction {
    /// Install or replace a schedule: a systemd service and timer, or a file in /etc/cron.d
    Install(Box<InstallArgs>),
    /// Show schedules with their next run and the outcome of the last one
    Show(ScheduleRoot),
    /// Remove schedules; backups are kept
    Remove(RemoveArgs),
}

/// Where schedules are installed.
#[derive(Debug, Clone, Args)]
pub(crate) struct ScheduleRoot {
    /// Root directory to look for schedules in, for example of an image; systemctl is not called
    #[arg(long, value_name = "DIR", env = "KBO_SCHEDULE_ROOT")]
    pub(crate) root: Option<PathBuf>,
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("when").required(true).args(["at", "calendar", "cron"])))]
pub(crate) struct InstallArgs {
    /// What to back up, `copy` for copies to the second repository, or `drill` for rehearsals; configuration alone needs no stop
    #[arg(long, value_enum)]
    pub(crate) kind: Kind,
    /// Daily at this time, or at several: 03:00,15:00
    #[arg(long, value_name = "HH:MM")]
    pub(crate) at: Option<Times>,
    /// systemd calendar expression: "Mon..Fri 03:00", hourly
    #[arg(long, value_name = "EXPR")]
    pub(crate) calendar: Option<Calendar>,
    /// cron expression: "0 3 * * *", @hourly
    #[arg(long, value_name = "EXPR", allow_hyphen_values = true)]
    pub(crate) cron: Option<Cron>,
    /// Freeze all nodes for some milliseconds instead of stopping them [default: backup.mode of kbo.toml, else instant; where that is impossible, you must name a mode]
    #[arg(long, conflicts_with = "cold")]
    pub(crate) instant: bool,
    /// Stop the nodes in order for the backup and start them again
    #[arg(long)]
    pub(crate) cold: bool,
    /// Name of the schedule [default: the kind]
    #[arg(long)]
    pub(crate) name: Option<ScheduleName>,
    /// User to run as; that user's home directory and keys are used
    #[arg(long, default_value = "root", value_parser = user_name)]
    pub(crate) user: String,
    /// Scheduler to use [default: systemd if it is PID 1, else cron]
    #[arg(long, value_enum)]
    pub(crate) scheduler: Option<Scheduler>,
    /// kbo program to run [default: this one]
    #[arg(long, value_name = "FILE")]
    pub(crate) program: Option<PathBuf>,
    /// Additional directory that hooks may write to (systemd)
    #[arg(long, value_name = "DIR")]
    pub(crate) writable: Vec<PathBuf>,
    #[command(flatten)]
    pub(crate) root: ScheduleRoot,
    /// Print the files without writing them
    #[arg(long)]
    pub(crate) print: bool,
    /// Show what would be done without changing anything
    #[arg(long, conflicts_with = "print")]
    pub(crate) dry_run: bool,
}

#[derive(Debug, Args)]
pub(crate) struct RemoveArgs {
    /// Schedules to remove; optional if there is only one
    #[arg(value_name = "NAME")]
    pub(crate) names: Vec<ScheduleName>,
    /// Same as NAME
    #[arg(long = "name", value_name = "NAME")]
    pub(crate) named: Vec<ScheduleName>,
    /// Remove all schedules of this kind
    #[arg(long, value_enum)]
    pub(crate) kind: Option<Kind>,
    /// Remove all schedules of the cluster
    #[arg(long, conflicts_with_all = ["names", "named", "kind"])]
    pub(crate) all: bool,
    #[command(flatten)]
    pub(crate) root: ScheduleRoot,
    /// Show what would be done without changing anything
    #[arg(long)]
    pub(crate) dry_run: bool,
}

/// What a schedule does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Kind {
    /// Configuration and data.
    Cluster,
    /// Configuration alone.
    Config,
    /// Data alone.
    Data,
    /// No backup: copies to the second repository.
    Copy,
    /// No backup: rehearses the last one.
    Drill,
}

/// What starts scheduled runs.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum Scheduler {
    /// A service and a timer in /etc/systemd/system.
    Systemd,
    /// A file in /etc/cron.d.
    Cron,
}

impl From<Kind> for RunKind {
    fn from(kind: Kind) -> Self {
        match kind {
            Kind::Cluster => RunKind::Cluster,
            Kind::Config => RunKind::Config,
            Kind::Data => RunKind::Data,
            Kind::Copy => RunKind::Copy,
            Kind::Drill => RunKind::Drill,
        }
    }
}
