//! `kbo copy`: backups from one store into another.

use kbo::Which;
use kbo::backups::CopyReport;
use kbo::hooks::{Job, RunKind};
use kbo::text::human;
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
        CopyTarget::Store => backups.copy(backup, Which::Store).await,
        CopyTarget::Repository => backups.copy(backup, Which::Repository).await,
        CopyTarget::Second => backups.copy_to_second(backup).await,
    };
    let report = match report {
        Err(error) if hooks.is_some() => return Ok(super::hooks::failed(hooks, error).await),
        report => report?,
    };
    let outcome = match &report.failure {
        Some(error) => error.outcome,
        None if report.warnings.is_empty() => Outcome::Done,
        None => Outcome::Attention,
    };
    if let (Some(there), to) = (report.there, report.to) {
        let data = json!({ "to": to, "copied": report.copied, "there": there, "failed": report.failed });
        let verdict = match (report.copied.len(), report.failed.len()) {
            (0, 0) => format!("nothing to copy: the {to} has it already"),
            (copied, 0) => format!("{copied} backups copied to the {to}; the source is kept"),
            (copied, failed) => format!("{copied} backups copied to the {to}, {failed} could not be"),
        };
        return Ok(Answer::new(outcome, &data).verdict(verdict));
    }
    let (verdict, mut warnings) = (verdict(&report, context.global.second), report.warnings.clone());
    output::warnings(&warnings);
    if let Some(hooks) = hooks {
        let hooks = hooks.after_copy(outcome, verdict.clone(), report.pending.len()).await;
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

/// The verdict on a copy between the two repositories.
fn verdict(report: &CopyReport, is_back: bool) -> String {
    let place = if is_back { "repository" } else { "second repository" };
    let (copied, added) = (report.copied.len(), human(report.added_bytes));
    let mut parts = vec![match (&report.failure, copied) {
        (None, 0) => format!("nothing to copy to the {place}"),
        (None, _) => format!("{copied} backups copied to the {place}, {added} added"),
        (Some(error), _) => format!("{copied} backups copied to the {place}, NOT ALL: {error}"),
    }];
    let counted = [
        (&report.pending, "are not copied yet"),
        (&report.removed, "had expired there and are removed"),
        (
            &report.only_in_store,
            "are in the store only: `kbo copy --all --to repository` brings them along",
        ),
    ];
    let counted = counted.into_iter().filter(|(ids, _)| !ids.is_empty());
    parts.extend(counted.map(|(ids, what)| format!("{} {what}", ids.len())));
    parts.join("; ")
}
