//! `kbo schedule`: installs, shows and removes schedules.

mod folders;
mod install;
pub(super) mod look;
mod needs;
pub(super) mod obstacles;
mod remove;
mod show;

use std::path::PathBuf;

use jiff::Timestamp;
use jiff::tz::TimeZone;

use super::{Context, Ended};
use crate::args::ScheduleAction;
use crate::args::ScheduleArgs;

pub(super) async fn run(context: &Context, args: &ScheduleArgs) -> Ended {
    match &args.action {
        ScheduleAction::Install(args) => install::run(context, args),
        ScheduleAction::Show(args) => show::run(context, args).await,
        ScheduleAction::Remove(args) => remove::run(context, args),
    }
}

/// Formats a time in the time zone of this machine.
pub(super) fn local(at: Timestamp) -> String {
    at.to_zoned(TimeZone::system())
        .strftime("%Y-%m-%d %H:%M:%S %Z")
        .to_string()
}

/// Joins paths with commas.
fn listed(paths: &[PathBuf]) -> String {
    paths
        .iter()
        .map(|path| path.display().to_string())
        .collect::<Vec<_>>()
        .join(", ")
}
