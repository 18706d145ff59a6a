//! `kbo capture`

use kbo::cli::text::{counted, human};
use kbo::seed::{Capture, Captured};

use super::drill::watcher;
use super::{Ended, Error, Needs, Outcome};
use crate::answer::Answer;
use crate::args::{CaptureArgs, Global, Time};

pub(super) async fn run(args: &CaptureArgs, global: &Global) -> Ended {
    if args.file.as_os_str() == "-" {
        return Err(Error::new(Outcome::Usage, "a capture cannot be written to standard output").hint("name a file"));
    }
    let mut capture = Capture::of(&args.bootstrap);
    (capture.command_config, capture.topics) = (args.command_config.clone(), args.topic.clone());
    (capture.since, capture.last) = (Time::range(args.since, None).0, args.last);
    (capture.rate, capture.force, capture.connect_configs) = (args.rate, args.force, args.connect_configs);
    let progress = super::attend(global, Needs::StoreLong, None, &capture.cancel)?;
    let captured = capture.run(&args.file, watcher(&progress, "capture")).await?;
    let verdict = format!("{}; it holds real records, aborted ones too", verdict(&captured));
    let answer = Answer::new(Outcome::Done, &captured).lifted().about(Some(&captured.id));
    Ok(answer.verdict(verdict).warnings(captured.warnings))
}

pub(super) fn verdict(captured: &Captured) -> String {
    let (topics, groups) = (
        counted(captured.topics.len(), "topic"),
        counted(captured.groups.len(), "group"),
    );
    format!(
        "{} written: {topics}, {groups}, {}",
        captured.file.display(),
        human(captured.bytes)
    )
}
