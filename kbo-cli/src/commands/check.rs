//! `kbo check`: the preflight of a backup, and what else would fail it.

use kbo::check::CheckReport;
use kbo::cli::status::role_of;
use kbo::cli::text::human;
use kbo::schedule::Schedules;

use super::status::state_heading;
use super::{Context, Ended, Error, show};
use crate::answer::Answer;
use crate::output;

pub(super) async fn run(context: &Context) -> Ended {
    let report = report(context).await?;
    if context.global.json {
        return Ok(Answer::new(report.outcome, &report).verdict(report.verdict));
    }
    Ok(print(context, &report))
}

/// Checks the cluster without printing the result.
pub(super) async fn report(context: &Context) -> Result<CheckReport, Error> {
    let report = context.cluster.check(&Schedules::of(&context.file)).await?;
    context.progress.pauses();
    Ok(report)
}

/// Prints everything but the verdict.
pub(super) fn print(context: &Context, report: &CheckReport) -> Answer {
    let head = [
        "NODE",
        "ROLE",
        "ENGINE",
        state_heading(context),
        "FILES",
        "DATA",
        "FREE",
    ];
    let checked = || report.nodes.iter().chain(&report.companions);
    let rows = context.config().cluster.members().filter_map(|member| {
        let facts = checked().find(|one| one.node == *member.name())?.facts.as_ref()?;
        let container = facts.container.as_ref().ok().and_then(Option::as_ref);
        let of_dirs = |text: String| if facts.dirs.is_empty() { "-".to_owned() } else { text };
        Some(vec![
            member.name().to_string(),
            role_of(member),
            facts.engine.as_ref().map_or("-", |engine| &engine.version).to_owned(),
            container.map_or_else(|| "-".to_owned(), |container| container.state.to_string()),
            of_dirs(facts.dirs.iter().map(|dir| dir.files).sum::<u64>().to_string()),
            of_dirs(human(facts.dirs.iter().map(|dir| dir.bytes).sum())),
            of_dirs(human(facts.dirs.iter().map(|dir| dir.free).min().unwrap_or(0))),
        ])
    });
    show::table(&head, rows, &[4, 5, 6]);
    for one in checked() {
        if let (node, Some(address)) = (&one.node, &one.reached_at) {
            output::line(&format!("{node} is reached at {address}, according to ~/.ssh/config"));
        }
    }
    for line in &report.not_followed {
        output::message(&format!(
            "note: kbo does not follow {line}; if the host needs it, set it in kbo.toml (`jump` under [ssh])"
        ));
    }
    let findings = report.findings.iter();
    findings.for_each(|finding| output::message(&output::finding(finding)));
    Answer::silent(report.outcome).verdict(report.verdict)
}
