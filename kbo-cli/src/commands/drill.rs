//! `kbo drill`

use kbo::Wanted;
use kbo::drill::{Drill, DrillEvent, Drilled};
use kbo::hooks::{Job, RunKind};
use kbo::types::Dataset;
use parking_lot::Mutex;

use super::{Context, Ended, Error, Outcome, show};
use crate::answer::Answer;
use crate::args::DrillArgs;
use crate::paint::Tone;
use crate::progress::Progress;
use crate::{interrupt, output, passphrases};

pub(super) async fn run(context: &Context, args: &DrillArgs) -> Ended {
    interrupt::note_no_undo();
    super::schedule::warn(context, args.schedule.as_ref());
    let job = Job::new(RunKind::Drill, &context.file).schedule(args.schedule.clone());
    let hooks = context.cluster.hooks(job);
    let mut drilled = match rehearse(context, args).await {
        Ok(drilled) => drilled,
        Err(error) => return Ok(super::hooks::failed(Some(hooks), error).await),
    };
    if !context.global.json {
        show(&drilled);
    }
    let (outcome, verdict) = (drilled.outcome(), drilled.verdict());
    let warnings = hooks.after_drill(&drilled).await.warnings;
    output::warnings(&warnings);
    drilled.warnings.extend(warnings);
    // cron sends mail about any output.
    let is_scheduled = args.schedule.is_some() && context.global.quiet && !context.global.json;
    if is_scheduled && outcome == Outcome::Done && drilled.warnings.is_empty() {
        return Ok(Answer::silent(outcome));
    }
    let answer = Answer::new(outcome, &drilled).lifted().about(Some(&drilled.id));
    Ok(answer.verdict(verdict).warnings(drilled.warnings))
}

async fn rehearse(context: &Context, args: &DrillArgs) -> Result<Drilled, Error> {
    let mut passphrases = passphrases::asking(context.global.passphrases.as_deref());
    let mut drill = Drill::configured(context.config(), args.on.as_deref(), &mut passphrases)?;
    (drill.keep, drill.image) = (args.keep, args.image.clone());
    drill.sample |= args.sample;
    let finding = show::found(context, &args.backup, Wanted::Datasets(&[Dataset::Data]));
    let id = context.cluster.unless_interrupted(finding).await??.id;
    context
        .cluster
        .drill(&id, &drill, watcher(&context.progress, id.as_str()))
        .await
}

/// Shows the steps of the work on a backup, until it is dropped.
pub(super) fn watcher(progress: &Progress, backup: &str) -> impl Fn(DrillEvent<'_>) + Sync + use<> {
    let (progress, backup, task) = (progress.clone(), backup.to_owned(), Mutex::new(None));
    move |event: DrillEvent<'_>| {
        let mut task = task.lock();
        match event {
            DrillEvent::Step { title, bytes } => {
                // The step before has to end first.
                *task = None;
                *task = Some(progress.step(title, bytes));
            }
            DrillEvent::Read(bytes) => progress.moved(&backup, bytes),
            DrillEvent::Warning(text) => output::error_spans(&[(Tone::Warning, format!("warning: {text}"))]),
            _ => {}
        }
    }
}

fn show(drilled: &Drilled) {
    for finding in &drilled.rehearsal.findings {
        output::message(&format!("  {finding}"));
    }
    if drilled.rehearsal.operational_seconds.is_none() && drilled.kept.is_none() {
        let id = &drilled.id;
        output::error_line(&format!(
            "hint: `kbo verify {id} --deep` may name the file; the same command with --keep leaves the nodes' logs"
        ));
    }
    if let Some(name) = &drilled.kept {
        let (on, brokers) = (&drilled.rehearsal.on, drilled.brokers.join(","));
        output::message(&format!(
            "the containers {name}* keep running on {on}, with the brokers at {brokers}"
        ));
        output::message(&format!("  to look around: docker exec -it {name} sh"));
        output::message(&format!("  to remove them and their data: docker stop {name}"));
    }
}
