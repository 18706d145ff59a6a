//! `kbo capture`

use std::path::Path;

use kbo::cli::text::{counted, human};
use kbo::seed::{Capture, Captured};

use super::drill::watcher;
use super::{Ended, Error, Needs, Outcome};
use crate::answer::Answer;
use crate::args::{CaptureArgs, Global, Time};
use crate::progress::Progress;
use crate::{open, output};

pub(super) async fn run(args: &CaptureArgs, global: &Global) -> Ended {
    if args.file.as_os_str() == "-" {
        return Err(Error::new(Outcome::Usage, "a capture cannot be written to standard output").hint("name a file"));
    }
    let mut capture = Capture::of(&args.bootstrap);
    (capture.command_config, capture.topics) = (args.command_config.clone(), args.topic.clone());
    (capture.since, capture.last) = (Time::range(args.since, None).0, args.last);
    (capture.rate, capture.force, capture.connect_configs) = (args.rate, args.force, args.connect_configs);
    (capture.token_command, capture.excluded) = (args.token_command.clone(), args.exclude.clone());
    (capture.schema_registry, capture.no_schemas) = (args.schema_registry.clone(), args.no_schemas);
    let progress = super::attend(global, Needs::StoreLong, None, &capture.cancel)?;
    if !capture.names_brokers()? {
        capture = Box::pin(found(capture, global, &progress)).await?;
    }
    let captured = capture.run(&args.file, watcher(&progress, "capture")).await?;
    let answer = Answer::new(Outcome::Done, &captured).lifted().about(Some(&captured.id));
    Ok(answer.verdict(summary(&captured)).warnings(captured.warnings))
}

/// Points a capture at the cluster that the other commands would take, or at a broker in its place that only a client can read.
async fn found(mut capture: Capture, global: &Global, progress: &Progress) -> Result<Capture, Error> {
    let choice = global.choice();
    let located = match kbo::discovery::locate(&choice).await {
        Ok(located) if located.absent.is_none() => located,
        _ if capture.find_other_broker(&choice).await => return Ok(capture),
        Ok(located) => located,
        Err(error) => return Err(error.hint("name the cluster with --bootstrap HOST:PORT")),
    };
    output::warnings(located.warning.as_slice());
    let config = located.absent.map_or(Ok(located.config), Err)?;
    let cluster = open::kbo(config, global, progress, capture.cancel.clone())
        .open()
        .await?;
    capture.of_cluster(&cluster).await
}

pub(super) fn summary(captured: &Captured) -> String {
    let counts = [captured.topics.len(), captured.groups.len(), captured.schemas];
    verdict(
        &captured.file,
        counts,
        captured.bytes,
        captured.undecoded,
        captured.is_made_up,
    )
}

/// Only a folder has a number of `undecoded` records.
pub(super) fn verdict(
    seed: &Path,
    [topics, groups, schemas]: [usize; 3],
    bytes: u64,
    undecoded: Option<u64>,
    is_made_up: bool,
) -> String {
    let mut parts = vec![counted(topics, "topic"), counted(groups, "group")];
    parts.extend((schemas > 0).then(|| counted(schemas, "schema")));
    parts.push(human(bytes));
    parts.extend(undecoded.map(|count| format!("{} not decoded", counted(count, "record"))));
    let caution = match undecoded {
        _ if is_made_up => "",
        Some(_) => "; it holds real records",
        None => "; it holds real records, aborted ones too",
    };
    format!("{} written: {}{caution}", seed.display(), parts.join(", "))
}
