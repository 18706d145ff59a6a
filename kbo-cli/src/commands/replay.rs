//! `kbo replay`

use kbo::Wanted;
use kbo::backups::Contents;
use kbo::cli::replay::Reached;
use kbo::prelude::Dataset;
use kbo::replay::{Existing, Replay, ReplayEvent, Replayed, Target};

use super::source::{Reading, Source};
use super::{Context, Ended, Error, Outcome, show};
use crate::answer::Answer;
use crate::args::{ReplayArgs, Time};
use crate::{interrupt, open, output};

pub(super) async fn run(context: &Reading<'_>, args: &ReplayArgs) -> Ended {
    interrupt::note_no_undo();
    let seen = match &context.source {
        Source::Cluster(opened, backup) => {
            opened
                .cluster
                .unless_interrupted(contents(opened, backup, &args.topic))
                .await??
        }
        Source::File(seed) => seed.contents().await?,
    };
    seen.topic(&args.topic)?;
    let replay = request(args);
    let replicas = replay.check(&seen.picture)?.replicas();
    let bytes = replicas
        .filter(|replica| replay.reads(replica.partition))
        .map(|replica| replica.bytes)
        .sum();
    let target = target(context, args).await?;

    let progress = context.progress.clone();
    let task = progress.task(format!("replaying {} of {}", args.topic, seen.id), bytes);
    let watch = move |event: ReplayEvent<'_>| match event {
        ReplayEvent::Read { partition, bytes } => progress.moved(&partition.to_string(), bytes),
        ReplayEvent::Warning(text) => output::error_line(&format!("warning: {text}")),
        _ => {}
    };
    let replayed = match &context.source {
        Source::Cluster(opened, _) => {
            opened
                .cluster
                .replay(seen.backup, seen.picture, replay, target, watch)
                .await?
        }
        Source::File(seed) => seed.replay(replay, target, watch).await?,
    };
    drop(task);

    if !context.global.json && (!context.global.quiet || replayed.failure.is_some()) {
        show(&replayed);
    }
    for text in &replayed.attention {
        output::error_line(&format!("needs attention: {text}"));
    }
    let mut answer = Answer::new(replayed.outcome(), &replayed).lifted();
    if let Some(failure) = &replayed.failure {
        let first = failure
            .hint
            .as_ref()
            .map(|hint| format!("{hint}; then "))
            .unwrap_or_default();
        let hint = format!(
            "{first}run the same command again with backup {}{}: it writes only what is missing",
            context.name(&seen.id),
            fixed_times(args)
        );
        output::error_line(&format!("hint: {hint}"));
        answer = answer.with("hint", &hint);
    }
    Ok(answer
        .about(Some(&seen.id))
        .verdict(replayed.verdict())
        .warnings(replayed.warnings))
}

/// What the backup holds, unless it is `latest` and only an earlier one has records of the topic.
async fn contents(context: &Context, backup: &str, topic: &String) -> Result<Contents, Error> {
    let backup = show::found(context, backup, Wanted::Datasets(&[Dataset::Data])).await?;
    let seen = context.catalog().contents(backup.id.clone(), "replay").await?;
    let topics = std::slice::from_ref(topic);
    let Some(refusal) = context.cluster.emptied(&backup, &seen.picture, topics).await?.pop() else {
        return Ok(seen);
    };
    let outcome = seen.topic(topic).map_or(Outcome::Usage, |_| Outcome::Refused);
    Err(Error::new(outcome, refusal.message).hint(refusal.hint.unwrap_or_default()))
}

/// The times that relative ones stand for. A later run would take `1h` for other records.
fn fixed_times(args: &ReplayArgs) -> String {
    let times = [("--since", args.since), ("--until", args.until)].into_iter();
    times
        .filter_map(|(option, time)| Some(format!(" {option} {}", time.filter(|time| time.is_relative)?.at)))
        .collect()
}

fn request(args: &ReplayArgs) -> Replay {
    let fixed = fixed_times(args);
    if !fixed.is_empty() {
        output::error_line(&format!(
            "note: to continue this replay after an interruption, write{fixed}"
        ));
    }
    let mut replay = Replay::of(&args.topic);
    replay.to = args.to.clone();
    replay.partition = args.partition;
    (replay.since, replay.until) = Time::range(args.since, args.until);
    replay.partitions = args.partitions;
    replay.settings = args.set.iter().cloned().collect();
    replay.groups = args.groups;
    replay.lets_expire = args.let_expire;
    replay.existing = match (args.create, args.append) {
        (true, _) => Existing::Refuse,
        (_, true) => Existing::Append,
        _ => Existing::IfEmpty,
    };
    replay.maps = args.maps.clone();
    replay
}

async fn target(context: &Reading<'_>, args: &ReplayArgs) -> Result<Target, Error> {
    let cancel = context.cancel.clone();
    if !args.bootstrap.is_empty() {
        return Target::at(args.bootstrap.clone(), args.command_config.clone(), cancel).await;
    }
    let config = match (&args.cluster, &context.source) {
        // The variables of this shell are meant for the first cluster.
        (Some(file), _) => kbo::config::load_for(file, std::env::home_dir().as_deref())?,
        (None, Source::Cluster(opened, _)) => opened.config().clone(),
        (None, Source::File(_)) => {
            let located = kbo::discovery::locate(&context.global.choice()).await;
            let located =
                located.map_err(|error| error.hint("name the cluster that gets the records with --bootstrap"))?;
            let ambiguity = if context.global.choices() == 0 {
                located.ambiguity(context.global.config.is_some()).await
            } else {
                None
            };
            ambiguity.or(located.absent).map_or(Ok(located.config), Err)?
        }
    };
    Target::of(
        &open::kbo(config, context.global, &context.progress, cancel)
            .open()
            .await?,
    )
    .await
}

fn show(replayed: &Replayed) {
    let head = ["PARTITION", "RECORDS", "NEW OFFSETS", "LAST RECORD, IN THE BACKUP"]
        .map(str::to_owned)
        .to_vec();
    let row = |reached: &Reached| {
        vec![
            format!("{}-{}", replayed.topic, reached.partition),
            reached.records.to_string(),
            format!("{}..{}", reached.start, reached.end),
            reached.last.map_or_else(
                || "-".to_owned(),
                |(partition, offset)| format!("partition {partition}, offset {offset}"),
            ),
        ]
    };
    let rows = std::iter::once(head).chain(replayed.partitions.iter().map(row));
    output::table(&rows.collect::<Vec<_>>(), &[1]);
    for (group, offsets) in &replayed.groups {
        let offsets: Vec<String> = offsets
            .iter()
            .map(|(partition, offset)| format!("{partition}:{offset}"))
            .collect();
        output::message(&format!("group {group} continues at {}", offsets.join(" ")));
    }
    output::message(&format!("offset map: {}", replayed.map.display()));
}
