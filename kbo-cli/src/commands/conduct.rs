//! The common parts of all runs: lock, plan and report.

use kbo::types::{Finding, Severity};
use kbo::{Error, Locking, Outcome, Plan, Report, Session};
use serde::Serialize;

use super::Context;
use crate::answer::Answer;
use crate::layout::with_hint;
use crate::output;
use crate::paint::Tone;

/// The JSON data of `--dry-run`.
#[derive(Serialize)]
struct DryRun<'a> {
    plan: &'a kbo::cli::types::Plan,
    findings: &'a [Finding],
}

/// Takes the lock, makes a plan, and runs it.
pub(super) async fn run(
    context: &Context,
    how: Locking,
    plan: impl AsyncFnOnce(&Session) -> Result<Plan, Error>,
) -> Result<Report, Error> {
    let session = context.cluster.lock_as(how).await?;
    match plan(&session).await {
        Ok(plan) => Ok(executed(context, session, plan).await),
        Err(error) => {
            session.release().await;
            Err(error)
        }
    }
}

/// Prints the plan with the findings of preflight.
pub(super) fn show_plan(context: &Context, plan: &Plan) {
    context.progress.closes();
    output::message(&described(plan));
}

/// The plan, with the hints of its findings on lines of their own.
pub(super) fn described(plan: &Plan) -> String {
    let findings = plan.findings().iter().map(output::finding);
    Vec::from_iter(std::iter::once(plan.outline()).chain(findings)).join("\n")
}

/// The answer of a dry run.
pub(super) fn dry_run(context: &Context, plan: &Plan) -> Answer {
    context.progress.pauses();
    if !context.global.json {
        show_plan(context, plan);
    }
    let data = DryRun {
        plan: plan.steps(),
        findings: plan.findings(),
    };
    dry_answer(plan.is_refused(), &data)
}

pub(super) fn dry_answer(is_refused: bool, data: &impl Serialize) -> Answer {
    let (outcome, verdict) = match is_refused {
        true => (Outcome::Refused, "preflight would refuse this; nothing was touched"),
        false => (Outcome::Done, "dry run; nothing was touched"),
    };
    Answer::new(outcome, data).verdict(verdict)
}

/// Runs a plan. The caller prints the report.
pub(super) async fn executed(context: &Context, session: Session, plan: Plan) -> Report {
    // The reasons of a refusal follow the verdict.
    show_findings(plan.findings().iter().filter(|one| one.severity == Severity::Warning));
    let report = session.run(plan).await;
    end_run(context, &report.warnings, &report.attention);
    report
}

/// Warnings and the reasons for a refusal are part of the result, so they are printed even with -q.
pub(super) fn show_findings<'a>(findings: impl IntoIterator<Item = &'a Finding>) {
    let findings = findings.into_iter().filter(|finding| finding.severity > Severity::Note);
    findings.for_each(|finding| output::error_line(&output::finding(finding)));
}

pub(super) fn end_run(context: &Context, warnings: &[String], attention: &[String]) {
    // A refused run has entered only one phase.
    context.progress.closes();
    // They were already printed during the run, except with -q. For a cron job, its mail is all that anybody sees.
    if context.global.quiet {
        output::warnings(&[warnings, attention].concat());
    }
}

/// The verdict of a run, with the refusals and failures that it does not name below it.
pub(super) fn answer(context: &Context, report: &Report) -> Answer {
    if let Some(rotation) = &report.rotation
        && !context.global.quiet
    {
        output::error_line(&format!("rotation: {}", rotation.summary()));
    }
    if let Some(requests) = report.requests.filter(|_| !context.global.quiet) {
        output::error_line(&format!("requests to the bucket: {requests}"));
    }
    if !context.global.quiet && !context.global.json {
        for kept in &report.discarded {
            output::error_line(&format!("removed: {kept}; all their nodes are ready on the new data"));
        }
        for kept in report.kept.iter().filter(|kept| kept.run == report.run) {
            kept.lines()
                .iter()
                .for_each(|line| output::error_line(&format!("kept: {line}")));
        }
    }
    tracing::info!(outcome = ?report.outcome, "{}", report.verdict);
    let refusals = report.findings.iter().filter(|one| one.severity == Severity::Refusal);
    let cited = report
        .cited
        .as_ref()
        .and_then(|cited| Some((report.failures.get(cited.failure)?, &cited.verdict)));
    // Whoever discards stdout, as a cron job may, must still learn of a failure.
    let is_seen = context.global.json || output::is_one_stream();
    let failures = report
        .failures
        .iter()
        .filter(|failure| !is_seen || cited.is_none_or(|(cited, _)| cited != *failure));
    let failures = failures.map(|failure| with_hint(format!("failed: {}", failure.bare()), failure.hint.as_deref()));
    let verdict = match cited {
        Some((failure, verdict)) => with_hint(verdict.clone(), failure.hint.as_deref()),
        None => report.verdict.clone(),
    };
    let reasons = refusals.map(output::finding).chain(failures);
    reasons
        .fold(Answer::new(report.outcome, report), |answer, reason| {
            answer.below(&reason)
        })
        .lifted()
        .about(report.id.as_ref())
        .warnings(report.warnings.clone())
        .toned_verdict(tone(report.outcome), verdict)
}

pub(super) fn tone(outcome: Outcome) -> Tone {
    match outcome {
        Outcome::Done => Tone::Good,
        Outcome::Attention => Tone::Warning,
        _ => Tone::Bad,
    }
}

/// Asks for confirmation, and fails unless the answer is yes. `unasked` is the error without a terminal.
pub(super) async fn confirm(context: &Context, question: String, unasked: Error) -> Result<(), Error> {
    let asking = tokio::task::spawn_blocking(move || output::confirm(&question));
    match context.cluster.unless_interrupted(asking).await?.unwrap_or(None) {
        Some(true) => Ok(()),
        Some(false) => Err(Error::new(Outcome::Refused, "not confirmed; nothing was touched")),
        None => Err(unasked),
    }
}

/// Shows the plan of a restore and asks for confirmation. `why` says what is at stake.
pub(super) async fn confirm_restore(context: &Context, why: &str, plan: String, question: String) -> Result<(), Error> {
    if context.global.json {
        return Err(Error::new(Outcome::Usage, format!("{why}; --json requires --yes")));
    }
    context.progress.closes();
    output::message(&plan);
    let unasked = Error::new(Outcome::Usage, format!("{why}, and there is no terminal to ask on"))
        .hint("--yes restores without asking; --dry-run shows the plan");
    confirm(context, question, unasked).await
}
