//! `kbo report`: what is protected, for somebody who does not run kbo. No node is contacted.

mod backups;
mod contents;
mod page;
mod runs;
mod summary;
mod verdict;

use std::path::Path;

use jiff::Timestamp;
use kbo_core::ids::{ClusterId, ClusterName};
use serde::Serialize;

use super::rehearsed::{Rehearsals, Rehearsed};
use super::schedule::look::looks;
use super::second::SecondStatus;
use super::{Context, Ended, Error, Outcome, health};
use crate::answer::Answer;
use crate::args::ReportArgs;
use crate::{output, written};
use backups::{Backup, Space};
use contents::Contents;
use runs::{Failure, Pauses};
use verdict::Verdict;

/// All that the summary, the page and `--json` say.
#[derive(Serialize)]
struct Report {
    cluster: ClusterName,
    cluster_id: Option<ClusterId>,
    generated: Timestamp,
    #[serde(flatten)]
    verdict: Verdict,
    /// What the newest good backup of data holds.
    protected: Option<Contents>,
    space: Space,
    /// Newest first, like the rehearsals and the failures.
    backups: Vec<Backup>,
    #[serde(flatten)]
    pauses: Pauses,
    rehearsals: Vec<Rehearsed>,
    failures: Vec<Failure>,
    second: Option<SecondStatus>,
}

pub(super) async fn run(context: &Context, args: &ReportArgs) -> Ended {
    let report = gather(context, args.root.root.as_deref()).await?;
    match &args.html {
        Some(file) => write(file, &report)?,
        None if !context.global.json => summary::show(&report),
        None => {}
    }
    if let Some(file) = args.html.as_ref().filter(|_| !context.global.quiet) {
        output::error_line(&format!("the report is in {}", file.display()));
    }
    // The exit code says that there is a report, not what it says: a bad one must be handed on, too.
    Ok(Answer::new(Outcome::Done, &report).toned_verdict(report.verdict.level.tone(), &report.verdict.sentence))
}

/// Only the list of backups is essential. Whatever else cannot be read becomes a concern of the report.
async fn gather(context: &Context, schedules: Option<&Path>) -> Result<Report, Error> {
    let (cluster, now) = (&context.cluster, kbo_core::ports::clock::now());
    let listed = cluster.backups().await?;
    let identity = cluster.identity(&listed).await?;
    let mut concerns = vec![];

    // The backups, and what the newest good one holds.
    let rehearsals = Rehearsals::read(cluster.store(), cluster.name(), &mut concerns).await;
    let backups = backups::of(&listed, &identity, &rehearsals);
    let newest = backups::newest(&listed, &identity, now);
    let protected = match newest {
        Some(manifest) => Some(Contents::of(context, manifest, &mut concerns).await),
        None => None,
    };
    let space = Space::of(context, &backups, &identity, &mut concerns).await;

    // The runs, including those that left no backup.
    let runs = runs::read(context, now, &mut concerns).await;
    concerns.extend(health::of_content(&listed, &identity, now).chain(rehearsals.alarm(now)));
    concerns.extend(health::of_bytes(&listed, &identity));
    let restores = runs::restores(context, now, &mut concerns).await;
    concerns.extend(runs::alarms(&runs, now));

    // What should have happened by now.
    concerns.extend(looks(context, schedules).await.warnings);
    let second = SecondStatus::of(context, now, &mut concerns).await;
    if newest.is_some() && second.as_ref().is_some_and(|second| second.backups == Some(vec![])) {
        concerns.push("the second repository has no backup".to_owned());
    }

    let newest = newest.and_then(|manifest| backups.iter().find(|backup| backup.id == manifest.id));
    Ok(Report {
        verdict: Verdict::of(
            cluster.name(),
            newest,
            &backups,
            rehearsals.last().as_ref(),
            concerns,
            now,
        ),
        cluster: identity.name,
        cluster_id: identity.id,
        generated: now,
        protected,
        space,
        pauses: Pauses::of(&backups, &runs),
        backups,
        rehearsals: rehearsals.all().collect(),
        failures: runs::with_restores(runs::failures(&runs), &restores),
        second,
    })
}

fn write(file: &Path, report: &Report) -> Result<(), Error> {
    written::to(file, &page::of(report), true).map_err(|error| match error.outcome {
        Outcome::Usage => error.hint("give --html the name of a file"),
        _ => error,
    })
}

/// A number with its noun: `1 backup`, `12,345 records`.
fn counted(number: impl TryInto<u64>, noun: &str) -> String {
    match number.try_into().unwrap_or(u64::MAX) {
        1 => format!("1 {noun}"),
        number => format!("{} {noun}s", grouped(number)),
    }
}

/// A number with commas between its thousands.
fn grouped(number: u64) -> String {
    match number {
        ..1000 => number.to_string(),
        _ => format!("{},{:03}", grouped(number / 1000), number % 1000),
    }
}
