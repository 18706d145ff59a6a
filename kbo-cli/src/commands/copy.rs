//! `kbo copy`: backups from one store into another.

use kbo::cli::StoreKind;
use kbo::hooks::{Job, RunKind};
use serde_json::json;

use super::{Context, Ended, Outcome};
use crate::answer::Answer;
use crate::args::{CopyArgs, CopyTarget};
use crate::output;

pub(super) async fn run(context: &Context, args: &CopyArgs) -> Ended {
    super::schedule::warn(context, args.schedule.as_ref());
    let job = Job::new(RunKind::Copy, &context.file).schedule(args.schedule.clone());
    let hooks = args.is_recorded().then(|| context.cluster.hooks(job));
    let (backups, backup) = (context.catalog(), args.backup.as_deref());
    let report = match args.to {
        CopyTarget::Store => backups.copy(backup, StoreKind::Store).await,
        CopyTarget::Repository => backups.copy(backup, StoreKind::Repository).await,
        CopyTarget::Second => backups.copy_to_second(backup).await,
    };
    let report = match report {
        Err(error) if hooks.is_some() => return Ok(super::hooks::failed(hooks, error).await),
        report => report?,
    };
    let (outcome, verdict, mut warnings) = (report.outcome(), report.verdict(), report.warnings.clone());
    if let (Some(there), to) = (report.there, report.to) {
        let data = json!({ "to": to, "copied": report.copied, "there": there, "failed": report.failed });
        return Ok(Answer::new(outcome, &data).verdict(verdict));
    }
    output::warnings(&warnings);
    if let Some(hooks) = hooks {
        let hooks = hooks.after_copy(&report).await;
        output::warnings(&hooks.warnings);
        warnings.extend(hooks.warnings);
    }
    // cron mails all output of a job.
    let is_scheduled = args.schedule.is_some() && context.global.quiet && !context.global.json;
    Ok(match is_scheduled && outcome == Outcome::Done && warnings.is_empty() {
        true => Answer::silent(outcome),
        false => Answer::new(outcome, &report).warnings(warnings).verdict(verdict),
    })
}
