//! `kbo status`

use jiff::Timestamp;
use kbo::cli::backups::{RehearsalRecord, SecondStatus};
use kbo::cli::text::{ago, counted};
use kbo::cli::types::Member;
use kbo::status::Status;

use super::schedule::local;
use super::{Context, Ended};
use crate::answer::Answer;
use crate::args::ScheduleRoot;
use crate::output;
use crate::paint::{Span, Tone};

pub(super) async fn run(context: &Context, args: &ScheduleRoot) -> Ended {
    let status = context.cluster.status(&context.schedules(args)).await?;
    if context.global.json {
        let answer = Answer::new(status.outcome(), &status).verdict(status.verdict());
        return Ok(answer.warnings(status.warnings));
    }
    show(&status, state_heading(context));
    output::warnings(&status.warnings);
    Ok(Answer::silent(status.outcome()).verdict(status.verdict()))
}

/// The heading of the column with the state of each node.
pub(super) fn state_heading(context: &Context) -> &'static str {
    let is_container = |member: Member<'_>| member.runner().is_container();
    let mut members = context.config().cluster.members();
    match (members.clone().all(is_container), members.any(is_container)) {
        (true, _) => "CONTAINER",
        (false, true) => "STATE",
        _ if context.config().pods().next().is_some() => "POD",
        (false, false) => "SERVICE",
    }
}

/// The last rehearsal in a few words.
fn rehearsal(last: Option<&RehearsalRecord>, now: Timestamp) -> Span {
    match last {
        Some(last) => (if last.passed { Tone::Good } else { Tone::Bad }, last.summary(now)),
        None => (Tone::Plain, "never".to_owned()),
    }
}

/// Prints a table of the nodes, the last backup and the next one, and what nodes keep of restores.
fn show(status: &Status, heading: &str) {
    let head = ["NODE", "ROLE", heading].map(str::to_owned).to_vec();
    let rows = status.nodes.iter().chain(&status.companions).map(|node| {
        let state = node.state.as_ref().map(ToString::to_string);
        let state = state.or_else(|| node.error.clone()).unwrap_or_default();
        vec![node.node.to_string(), node.role.clone(), state]
    });
    let rows: Vec<Vec<String>> = std::iter::once(head).chain(rows).collect();
    output::toned_table(&rows, &[], |column, cell| match (column, cell) {
        (2, "running") => Tone::Good,
        (0 | 1, _) => Tone::Plain,
        _ if cell == heading => Tone::Plain,
        _ => Tone::Bad,
    });
    let last = match (status.last_good(), status.late) {
        (None, _) => (Tone::Bad, "none".to_owned()),
        (Some(good), None) => (Tone::Plain, good),
        (Some(good), Some(false)) => (Tone::Good, format!("{good}, on time")),
        (Some(good), Some(true)) => (Tone::Bad, format!("{good}, LATE")),
    };
    output::spans(&output::laid_out(&[
        (Tone::Plain, "last good backup  ".to_owned()),
        last,
    ]));
    let next = match &status.next_backup {
        Some(next) => format!(
            "{}, {} ({} backup of schedule {})",
            local(next.at),
            status.until(next.at),
            next.kind,
            next.schedule
        ),
        None if status.late.is_some() => "only systemd knows when".to_owned(),
        None => "no schedule".to_owned(),
    };
    output::message(&format!("next backup       {next}"));
    let rehearsed = rehearsal(status.last_rehearsal.as_ref(), status.now);
    output::spans(&output::laid_out(&[
        (Tone::Plain, "last rehearsed    ".to_owned()),
        rehearsed,
    ]));
    if let Some(second) = &status.second {
        show_second(second, status.now);
    }
    if let Some(run) = &status.unproven_restore {
        output::message(&format!("the restore of run {run} is unproven; `kbo start` proves it"));
    }
    if !status.holds.is_empty() {
        output::message("retention holds; `kbo release` ends those that are past their end date:");
        status
            .holds
            .iter()
            .for_each(|hold| output::message(&format!("  {hold}")));
    }
    for kept in &status.kept {
        let until = match kept.until_ready {
            true => "kept until all its nodes have been ready",
            false => "kept until you discard them",
        };
        let (since, commands) = (kept.since, kept.commands());
        output::message(&format!("{kept} since {since:.0}, {until}; {commands}:"));
        kept.lines()
            .iter()
            .for_each(|line| output::message(&format!("  {line}")));
    }
}

fn show_second(second: &SecondStatus, now: Timestamp) {
    let held = match second.backups.as_deref() {
        None => "cannot be listed".to_owned(),
        Some([]) => "no backup".to_owned(),
        Some(all @ [.., newest]) => format!("{}, the newest {newest}", counted(all.len(), "backup")),
    };
    output::message(&format!("second repository {}: {held}", second.repository.display()));
    let pending = match second.pending.as_deref() {
        None => (Tone::Bad, "unknown".to_owned()),
        Some([]) => (Tone::Good, "none".to_owned()),
        Some(all @ [oldest, ..]) => (
            Tone::Warning,
            format!("{}, the oldest {oldest}", counted(all.len(), "backup")),
        ),
    };
    output::spans(&output::laid_out(&[
        (Tone::Plain, "not copied yet    ".to_owned()),
        pending,
    ]));
    let last = second.last_successful_copy.as_ref();
    let last = last.map_or_else(
        || "none".to_owned(),
        |run| format!("{:.0}, {}", run.ended, ago(run.ended, now)),
    );
    output::message(&format!("last good copy    {last}"));
}
