//! `kbo backup`

use std::time::Duration;

use kbo::Kbo;
use kbo::hooks::Job;
use kbo::types::Severity;

use super::{Context, Ended, Outcome, conduct, hooks, kind_of, mode_of, schedule};
use crate::answer::Answer;
use crate::args::{BackupArgs, Only};

/// Puts the options on top of kbo.toml.
pub(super) fn configured(mut kbo: Kbo, args: &BackupArgs) -> Kbo {
    if let Some(name) = &args.name {
        kbo = kbo.backup_name(name.clone());
    }
    kbo.configure(|config| {
        config.settings.only_backs_up = args.only != Some(Only::Config);
        config.settings.allow_unclean = args.allow_unclean;
        config.settings.allow_degraded |= args.allow_degraded;
        config.settings.mode = mode_of(args.instant, args.cold).or(config.settings.mode);
    })
}

pub(super) async fn run(context: &Context, args: &BackupArgs) -> Ended {
    let kind = kind_of(args.only);
    if args.dry_run {
        // A dry run changes nothing and takes no lock, so it also works while a backup is running.
        return Ok(conduct::dry_run(context, &context.cluster.plan_backup(kind).await?));
    }
    schedule::warn(context, args.schedule.as_ref());
    let mut job = Job::new(kind.into(), &context.file).schedule(args.schedule.clone());
    job.wait = Duration::from_secs(args.wait.into());
    let run = |session, plan| conduct::executed(context, session, plan);
    let (ended, hooks) = context.cluster.back_up_with(job, run).await;
    // cron mails all output of a job. A successful run is not worth a mail; anything else is, including a warning.
    let is_well = ended.as_ref().is_ok_and(|report| {
        let warned = report.findings.iter().any(|one| one.severity == Severity::Warning);
        report.outcome == Outcome::Done && report.warnings.is_empty() && hooks.warnings.is_empty() && !warned
    });
    if is_well && args.schedule.is_some() && context.global.quiet && !context.global.json {
        return Ok(Answer::silent(Outcome::Done));
    }
    let is_done = ended.as_ref().is_ok_and(|report| report.outcome.is_done());
    Ok(hooks::answer(context, ended, hooks).named(args.name.as_ref().filter(|_| is_done)))
}
