//! `kbo restore`, `kbo reset`

use std::time::Duration;

use kbo::cli::hooks::{Confirm, plan_before_hooks};
use kbo::types::{Dataset, NodeName, Previous};
use kbo::{Backup, Plan, Restore, Wanted};

use super::{Context, Ended, Error, conduct, hooks};
use crate::args::{Only, RestoreArgs};
use crate::output;

pub(super) async fn run(context: &Context, args: &RestoreArgs) -> Ended {
    let is_whole = args.topic.is_empty();
    let only = if is_whole { args.only } else { Some(Only::Data) };
    let datasets: &[Dataset] = match only {
        None => &[],
        Some(Only::Config) => &[Dataset::Config],
        Some(Only::Data) => &[Dataset::Data],
    };
    let wanted = match datasets {
        [] if args.is_reset => Wanted::Datasets(&[Dataset::Data]),
        [] => Wanted::Whole,
        datasets => Wanted::Datasets(datasets),
    };
    // The agents of a reset start while the repository derives its key. Preflight reports the nodes that do not answer.
    let connect = async {
        if args.is_reset {
            context.cluster.unless_interrupted(context.cluster.states()).await.ok();
        }
    };
    let backup = tokio::join!(chosen(context, args, wanted), connect).0?;
    let name = backup.name.clone();
    let mut restore = Restore::of(backup)
        .reset(args.is_reset)
        .only(datasets)
        .other_cluster(args.other_cluster)
        .replace_config(args.replace_config)
        .kafka_only(args.kafka_only)
        .let_expire(args.let_expire)
        .wait(Duration::from_secs(args.wait.into()))
        .previous(match (args.keep_previous, args.discard_previous) {
            (true, _) => Previous::Keep,
            (false, true) => Previous::Discard,
            (false, false) => Previous::UntilReady,
        });
    if !is_whole {
        restore = restore.topics(&args.topic).groups(args.groups);
    }
    if let Some(until) = &args.until {
        restore = restore.until(until.until());
    }
    if args.dry_run {
        let plan = plan_before_hooks(&context.cluster, &restore).await?;
        return Ok(conduct::dry_run(context, &plan));
    }
    let confirm: Confirm = &|plan| Box::pin(agreed(context, plan));
    let run = |session, plan: Plan| {
        if args.yes && !context.global.quiet {
            plan.steps().about.iter().for_each(|line| output::error_line(line));
        }
        conduct::executed(context, session, plan)
    };
    let (cluster, confirm) = (&context.cluster, (!args.yes).then_some(confirm));
    Ok(
        match cluster.restore_with(&restore, &context.file, confirm, run).await {
            Ok((ended, hooks)) => hooks::answer(context, ended, hooks).named(name.as_ref()),
            Err(declined) => declined.into(),
        },
    )
}

/// The backup that the arguments choose.
pub(super) async fn chosen(context: &Context, args: &RestoreArgs, wanted: Wanted<'_>) -> Result<Backup, Error> {
    let (cluster, text) = (&context.cluster, args.backup.as_deref().unwrap_or_default());
    match args.at {
        Some(time) => cluster.find_at(time.at, wanted).await,
        None => cluster.find(text, wanted).await,
    }
}

/// Shows the plan and asks for confirmation.
fn agreed<'a>(context: &'a Context, plan: &Plan) -> impl Future<Output = Result<(), Error>> + use<'a> {
    let what = match plan.steps().topics {
        Some(_) => "these topics",
        None => "what is on the nodes",
    };
    let companions: Vec<&str> = plan.replaced_companions().into_iter().map(NodeName::as_str).collect();
    let also = match companions.is_empty() {
        true => String::new(),
        false => format!(", and the data of {},", companions.join(", ")),
    };
    let question = format!("Replace {what}{also} with {}?", plan.replaces_by().unwrap_or_default());
    conduct::confirm_restore(
        context,
        "a restore replaces live data",
        conduct::described(plan),
        question,
    )
}
