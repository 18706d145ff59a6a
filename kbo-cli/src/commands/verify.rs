//! `kbo verify`

use kbo::Wanted;
use kbo::backups::VerifyMode;
use kbo::cli::backups::Part;
use kbo::cli::text::{agreeing, counted, one_line, quoted, some_of};
use kbo::seed::Seed;
use serde_json::json;

use super::source::{Reading, Source};
use super::{Context, Ended, Error, Outcome, show};
use crate::answer::Answer;
use crate::args::VerifyArgs;
use crate::output;

pub(super) async fn run(reading: &Reading<'_>, args: &VerifyArgs) -> Ended {
    let (mode, how) = match args.part {
        _ if args.quick => (VerifyMode::Quick, "all there, and not read"),
        Some(part) => (VerifyMode::Bytes(part), "every byte of this part verified"),
        None if args.deep => (VerifyMode::Deep, "every file verified"),
        None => (VerifyMode::Bytes(Part::WHOLE), "every file verified"),
    };
    let context = match &reading.source {
        Source::Cluster(context, _) => *context,
        Source::Seed(seed) => return file(reading, seed, mode, how).await,
    };
    if args.all {
        return all(context, mode, how).await;
    }
    let backup = show::found(context, &args.backup, Wanted::WholeOrAny).await?;
    let newer = backup.passed_over.iter().filter(|passed| passed.is_damaged()).count();
    let warnings = super::readers(context).await;
    let (id, report) = (&backup.id, context.catalog().verify(&backup, mode).await?);
    let verdict = match (report.is_ok(), newer) {
        (false, _) => format!("DAMAGED: 1 of 1 backup: {id}"),
        (true, 0) => format!(
            "backup {id} is {}: {}, {how}",
            sound(mode),
            counted(report.archives.len(), "archive")
        ),
        (true, _) => format!(
            "DAMAGED: {} (see `kbo list`); backup {id} before {} is {}",
            counted(newer, "newer backup"),
            agreeing(newer, "it|them"),
            sound(mode)
        ),
    };
    let answer = Answer::new(outcome(report.is_ok() && newer == 0), &json!({ "backups": [report] }));
    Ok(answer.about(Some(id)).warnings(warnings).verdict(verdict))
}

async fn file(reading: &Reading<'_>, seed: &Seed, mode: VerifyMode, how: &str) -> Ended {
    let _task = reading.progress.task(format!("verifying {seed}"), 0);
    let report = seed.verify(mode).await?;
    for finding in report
        .archives
        .iter()
        .flat_map(|archive| archive.named_findings())
        .chain(report.findings.clone())
    {
        output::error_line(&one_line(&format!("{seed}: {finding}")));
    }
    let verdict = if report.is_ok() {
        format!(
            "{seed} is {}: {}, {how}",
            sound(mode),
            counted(report.archives.len(), "archive")
        )
    } else {
        format!("DAMAGED: {seed}")
    };
    let mut warnings = vec![];
    if report.is_ok() && mode != VerifyMode::Quick {
        let hidden = seed.hidden_records().await?;
        let places = Vec::from_iter(hidden.iter().map(|(name, count)| format!("{count} in {name}")));
        if !places.is_empty() {
            warnings.push(format!(
                "{seed} holds hidden records, which lie before the start of their partitions: {}; `kbo branch {} --save NEW -- true` writes a seed without them",
                places.join(", "),
                quoted(&seed.to_string())
            ));
        }
    }
    output::warnings(&warnings);
    Ok(Answer::new(outcome(report.is_ok()), &json!({ "backups": [report] }))
        .about(Some(seed.id()))
        .warnings(warnings)
        .verdict(verdict))
}

async fn all(context: &Context, mode: VerifyMode, how: &str) -> Ended {
    let warnings = super::readers(context).await;
    let all = context.catalog().verify_all(mode).await?;
    let (backups, count) = (&all.backups, all.backups.len());
    let bad = backups.iter().filter(|report| !report.is_ok());
    let bad: Vec<String> = bad.map(|report| report.id.to_string()).collect();
    let archives: usize = backups.iter().map(|report| report.archives.len()).sum();
    let archives = counted(archives, "archive");
    let beyond = match (all.store.is_empty(), all.repository.is_empty()) {
        (true, true) => "",
        (false, _) => "; THE STORE ITSELF IS DAMAGED",
        (true, false) => "; THE REPOSITORY HAS DAMAGED FILES",
    };
    // With few backups, some parts have none.
    let is_part = matches!(mode, VerifyMode::Bytes(part) if part != Part::WHOLE);
    let (name, sound) = (context.cluster.name(), sound(mode));
    let verdict = match (bad.len(), &backups[..]) {
        (0, []) if is_part => format!("this part has no backup of cluster {name} to verify"),
        (0, []) if beyond.is_empty() => return Err(nothing_to_verify(context)),
        (0, []) => format!("there is no backup of cluster {name} to verify"),
        (0, [one]) => format!("backup {} is {sound}: {archives}, {how}", one.id),
        (0, _) => format!("{count} backups are {sound}: {archives}, {how}"),
        (damaged, _) => format!("DAMAGED: {damaged} of {}: {}", counted(count, "backup"), some_of(&bad)),
    };
    let answer = Answer::new(outcome(bad.is_empty() && beyond.is_empty()), &all);
    Ok(answer.warnings(warnings).verdict(verdict + beyond))
}

/// What a backup is that has passed. Only one that was read is known to be intact.
fn sound(mode: VerifyMode) -> &'static str {
    if mode == VerifyMode::Quick {
        "complete"
    } else {
        "intact"
    }
}

pub(super) fn nothing_to_verify(context: &Context) -> Error {
    let text = format!("there is no backup of cluster {} to verify", context.cluster.name());
    Error::new(Outcome::Usage, text)
        .hint("`kbo backup` takes one; if there are backups, check that their disk is mounted")
}

pub(super) fn outcome(is_intact: bool) -> Outcome {
    if is_intact { Outcome::Done } else { Outcome::Damaged }
}
