//! `kbo replay`

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};

use kbo::Wanted;
use kbo::backups::Contents;
use kbo::cli::replay::Reached;
use kbo::cli::text::counted;
use kbo::prelude::Dataset;
use kbo::replay::{Existing, Replay, ReplayEvent, Replayed, Target};
use serde_json::json;

use super::source::{Reading, Source};
use super::{Context, Ended, Error, Outcome, show};
use crate::answer::Answer;
use crate::args::{ReplayArgs, Time};
use crate::{interrupt, open, output};

pub(super) async fn run(context: &Reading<'_>, args: &ReplayArgs) -> Ended {
    interrupt::note_no_undo();
    if args.topic.len() > 1 && (args.to.is_some() || args.partition.is_some()) {
        return Err(
            Error::new(Outcome::Usage, "--to and --partition are for a single topic")
                .hint("replay one topic at a time"),
        );
    }
    let (seen, topics) = match &context.source {
        Source::Cluster(opened, backup) => {
            opened
                .cluster
                .unless_interrupted(contents(opened, backup, args))
                .await??
        }
        Source::Seed(seed) => {
            let seen = seed.contents().await?;
            let topics = topics(args, &seen).await?;
            (seen, topics)
        }
    };
    let (request, id, mut bytes) = (request(args), seen.id.clone(), 0);
    let mut replays = vec![];
    for topic in topics {
        seen.topic(&topic)?;
        let mut replay = request.clone();
        replay.topic = topic;
        let replicas = replay.check(&seen.picture)?.replicas();
        bytes += replicas
            .filter(|replica| replay.reads(replica.partition))
            .map(|replica| replica.bytes)
            .sum::<u64>();
        replays.push(replay);
    }
    let target = target(context, args).await?;
    let what = match &args.topic[..] {
        [topic] => topic.clone(),
        _ => counted(replays.len(), "topic"),
    };
    let (progress, topics_begun) = (context.progress.clone(), AtomicUsize::new(0));
    let task = progress.task(format!("replaying {what} of {id}"), bytes);
    let watch = move |event: ReplayEvent<'_>| match event {
        ReplayEvent::Topic(_) => _ = topics_begun.fetch_add(1, Ordering::Relaxed),
        ReplayEvent::Read { partition, bytes } => {
            progress.moved(&format!("{}-{partition}", topics_begun.load(Ordering::Relaxed)), bytes)
        }
        ReplayEvent::Warning(text) => output::error_line(&format!("warning: {text}")),
        _ => {}
    };
    let all = match &context.source {
        Source::Cluster(opened, _) => {
            opened
                .cluster
                .replay_each(seen.backup, seen.picture, replays, target, watch)
                .await?
        }
        Source::Seed(seed) => seed.replay_each(seen, replays, target, watch).await?,
    };
    drop(task);
    let failure = all.last().and_then(|last| last.failure.as_ref());
    if !context.global.json && (!context.global.quiet || failure.is_some()) {
        show(&all);
    }
    for text in all.iter().flat_map(|replayed| &replayed.attention) {
        output::error_line(&format!("needs attention: {text}"));
    }
    let mut answer = answer(&all, args.topic.len() == 1);
    if let Some(failure) = failure {
        let first = failure
            .hint
            .as_ref()
            .map(|hint| format!("{hint}; then "))
            .unwrap_or_default();
        let hint = format!(
            "{first}run the same command again with backup {}{}: it writes only what is missing",
            context.name(&id),
            fixed_times(args)
        );
        output::error_line(&format!("hint: {hint}"));
        answer = answer.with("hint", &hint);
    }
    Ok(answer
        .about(Some(&id))
        .warnings(all.into_iter().flat_map(|replayed| replayed.warnings).collect()))
}

/// Each of the topics that are meant, once.
async fn topics(args: &ReplayArgs, seen: &Contents) -> Result<Vec<String>, Error> {
    if !args.all_topics {
        return Ok(BTreeSet::from_iter(&args.topic).into_iter().cloned().collect());
    }
    let (topics, left_out) = seen.topics_to_replay(&args.exclude).await?;
    if !left_out.is_empty() {
        let text = "these topics are a vendor's own or have the configurations of Kafka Connect, and are only replayed with --topic";
        output::warnings(&[format!("{text}: {}", left_out.join(", "))]);
    }
    Ok(Vec::from_iter(topics))
}

fn answer(all: &[Replayed], is_one_topic: bool) -> Answer {
    if let ([replayed], true) = (all, is_one_topic) {
        return Answer::new(replayed.outcome(), replayed)
            .lifted()
            .verdict(replayed.verdict());
    }
    let records: u64 = all.iter().map(|replayed| replayed.records).sum();
    let complete = all.iter().filter(|replayed| replayed.failure.is_none()).count();
    let done = format!(
        "{} replayed into {}",
        counted(records, "record"),
        counted(complete, "topic")
    );
    let verdict = match all.last().and_then(|last| Some((&last.topic, last.failure.as_ref()?))) {
        Some((topic, failure)) => format!("the replay has ended at topic {topic}: {failure}; {done}"),
        None => done,
    };
    let outcome = all
        .iter()
        .rev()
        .map(Replayed::outcome)
        .find(|outcome| *outcome != Outcome::Done);
    Answer::new(
        outcome.unwrap_or(Outcome::Done),
        &json!({ "records": records, "topics": all }),
    )
    .lifted()
    .verdict(verdict)
}

/// What the backup holds, unless it is `latest` and only an earlier one has records of one of the topics.
async fn contents(context: &Context, backup: &str, args: &ReplayArgs) -> Result<(Contents, Vec<String>), Error> {
    let backup = show::found(context, backup, Wanted::Datasets(&[Dataset::Data])).await?;
    let seen = context.catalog().contents(backup.id.clone(), "replay").await?;
    let topics = topics(args, &seen).await?;
    let Some(refusal) = context.cluster.emptied(&backup, &seen.picture, &topics).await?.pop() else {
        return Ok((seen, topics));
    };
    let outcome = if topics.iter().all(|topic| seen.topic(topic).is_ok()) {
        Outcome::Refused
    } else {
        Outcome::Usage
    };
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
    let mut replay = Replay::default();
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
    (replay.schema_registry, replay.same_schemas) = (args.schema_registry.clone(), args.same_schemas);
    replay
}

async fn target(context: &Reading<'_>, args: &ReplayArgs) -> Result<Target, Error> {
    let cancel = context.cancel.clone();
    if args.names_brokers() {
        return Target::with_tokens(
            args.bootstrap.clone(),
            args.command_config.clone(),
            args.token_command.clone(),
            cancel,
        )
        .await;
    }
    let config = match (&args.cluster, &context.source) {
        // The variables of this shell are meant for the first cluster.
        (Some(file), _) => kbo::config::load_for(file, std::env::home_dir().as_deref())?,
        (None, Source::Cluster(opened, _)) => opened.config().clone(),
        (None, Source::Seed(_)) => {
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
    Target::of_unshared(
        open::kbo(config, context.global, &context.progress, cancel)
            .open()
            .await?,
    )
    .await
}

fn show(all: &[Replayed]) {
    let head = ["PARTITION", "RECORDS", "NEW OFFSETS", "LAST RECORD, IN THE BACKUP"]
        .map(str::to_owned)
        .to_vec();
    let row = |replayed: &Replayed, reached: &Reached| {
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
    let rows = std::iter::once(head).chain(
        all.iter()
            .flat_map(|replayed| replayed.partitions.iter().map(move |reached| row(replayed, reached))),
    );
    output::table(&rows.collect::<Vec<_>>(), &[1]);
    for replayed in all {
        let of_topic = if all.len() > 1 {
            format!(" of {}", replayed.topic)
        } else {
            String::new()
        };
        for (group, offsets) in &replayed.groups {
            let offsets = Vec::from_iter(
                offsets
                    .iter()
                    .map(|(partition, offset)| format!("{partition}:{offset}")),
            );
            output::message(&format!("group {group} continues at {}{of_topic}", offsets.join(" ")));
        }
    }
    match all {
        [only] => output::message(&format!("offset map: {}", only.map.display())),
        [first, ..] => output::message(&format!(
            "offset maps: {}",
            first.map.ancestors().nth(2).unwrap_or(&first.map).display()
        )),
        [] => {}
    }
}
