//! Which commands have hooks and write metrics, and how their results are printed.

use std::path::Path;

use kbo::Report;
use kbo::cli::hooks::RunHooks;
use kbo::hooks::{HookReport, Job, RunKind};

use super::{Context, Error, conduct, kind_of};
use crate::answer::Answer;
use crate::args::{Cli, Command, RepositoryAction};
use crate::{logging, output, terminal};

/// The job of a command that a schedule can start.
pub(super) fn job(command: &Command, file: &Path) -> Option<Job> {
    let (kind, schedule) = match command {
        Command::Backup(args) if !args.dry_run => (kind_of(args.only).into(), &args.schedule),
        Command::Copy(args) => (RunKind::Copy, &args.schedule),
        Command::Drill(args) => (RunKind::Drill, &args.schedule),
        _ => return None,
    };
    Some(Job::new(kind, file).schedule(schedule.clone()))
}

/// The hooks of a scheduled command whose kbo.toml cannot be loaded.
pub(super) fn without_config(cli: &Cli) -> Option<RunHooks> {
    let hooks = RunHooks::without_config(job(&cli.command, cli.global.config.as_ref()?)?)?;
    // Errors while reporting go to standard error.
    logging::start(cli.global.verbose, cli.global.quiet, None).ok()?;
    Some(hooks)
}

/// Reports a run that failed before it had a result.
pub(super) async fn failed(hooks: Option<RunHooks>, error: Error) -> Answer {
    let Some(hooks) = hooks else { return error.into() };
    let hooks = hooks.after_run(Err(&error)).await;
    output::warnings(&hooks.warnings);
    Answer::from(error).warnings(hooks.warnings).hooks(&hooks.runs)
}

/// The answer of a backup or restore whose hooks have run.
pub(super) fn answer(context: &Context, ended: Result<Report, Error>, hooks: HookReport) -> Answer {
    output::warnings(&hooks.warnings);
    match ended {
        Ok(mut report) => {
            report.warnings.extend(hooks.warnings);
            conduct::answer(context, &report).hooks(&hooks.runs)
        }
        Err(error) => Answer::from(error).warnings(hooks.warnings).hooks(&hooks.runs),
    }
}

/// Rewrites the metrics after a command that may have changed the record of a backup. Backups, rehearsals and copies of all backups
/// write them with their run.
pub(super) async fn write_metrics(context: &Context, command: &Command, is_damaged: bool) {
    let is_due = match command {
        Command::Verify(_) | Command::Export(_) | Command::Replay(_) => true,
        Command::Repository(args) => matches!(args.action, RepositoryAction::Check(_) | RepositoryAction::Copy(_)),
        Command::Copy(args) => !args.is_recorded(),
        Command::Restore(args) => !args.dry_run,
        Command::Topics(_) | Command::Cat(_) | Command::Diff(_) | Command::Branch(_) | Command::Image(_) => is_damaged,
        Command::Rotate(args) => !args.dry_run,
        _ => false,
    };
    // The metrics are about the first repository.
    let has_metrics = context.config().metrics_textfile.is_some() && !context.global.second;
    if !is_due || !has_metrics || context.cluster.cancel().is_asked() {
        return;
    }
    if let Ok(Err(error)) = terminal::interruptible(async { Ok(context.cluster.write_metrics().await) }).await {
        output::warnings(&[error.message]);
    }
}
