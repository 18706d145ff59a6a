//! `kbo restore`

use kbo::{Accepts, Locking, Outcome, Plan, Restore, Session, Wanted};
use kbo_core::inventory::Dataset;
use kbo_core::plan::{PlannedTopics, Previous};

use super::attended::Attended;
use super::{Context, Ended, Error, clients, conduct};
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
        [] => Wanted::Whole,
        datasets => Wanted::Datasets(datasets),
    };
    let backup = context.cluster.find(&args.backup, wanted).await?;
    let id = backup.id.clone();
    let attended = Attended::of_restore(context, only, &backup);
    let mut restore = Restore::of(backup)
        .only(datasets)
        .other_cluster(args.other_cluster)
        .replace_config(args.replace_config)
        .let_expire(args.let_expire)
        .previous(match (args.keep_previous, args.discard_previous) {
            (true, _) => Previous::Keep,
            (false, true) => Previous::Discard,
            (false, false) => Previous::UntilReady,
        });
    if !is_whole {
        restore = restore.topics(&args.topic).groups(args.groups);
    }
    if args.dry_run {
        return Ok(conduct::dry_run(
            context,
            &clients::plan_before_hooks(&context.cluster, &restore).await?,
        ));
    }
    let accepts = if is_whole { Accepts::Unfinished } else { Accepts::Whole };
    let how = Locking::new(format!("restore {id}")).accepts(accepts);
    let plan = async |session: &Session| planned(context, args, &attended, session, restore).await;
    let ended = conduct::run(context, how, plan).await;
    Ok(attended.end(context, ended).await)
}

/// Makes the plan, asks for confirmation, and runs the `before` hooks.
async fn planned(
    context: &Context,
    args: &RestoreArgs,
    attended: &Attended,
    session: &Session,
    restore: Restore,
) -> Result<Plan, Error> {
    let mut plan = clients::plan_before_hooks(session, &restore).await?;
    if !args.yes && !plan.is_refused() {
        attended.asks();
        plan = agreed(context, attended, session, restore.clone(), plan).await?;
    }
    if !plan.is_refused() {
        // Hooks may print to the same terminal.
        context.progress.closes();
        attended.before().await?;
        if let Some(replanned) = clients::plan_after_hooks(session, &restore, &plan).await? {
            let is_same = replanned.steps().phases == plan.steps().phases;
            plan = replanned;
            if !args.yes && !is_same && !plan.is_refused() {
                plan = agreed(context, attended, session, restore, plan).await?;
            }
        }
    }
    if args.yes && !context.global.quiet {
        plan.steps().about.iter().for_each(|line| output::error_line(line));
    }
    Ok(plan)
}

/// Asks for confirmation, and returns the confirmed plan in its current state.
async fn agreed(
    context: &Context,
    attended: &Attended,
    session: &Session,
    restore: Restore,
    mut plan: Plan,
) -> Result<Plan, Error> {
    if context.global.json {
        return Err(Error::new(
            Outcome::Usage,
            "a restore replaces live data; --json requires --yes",
        ));
    }
    loop {
        conduct::show_plan(context, &plan);
        let topics = |plan: &Plan| plan.steps().topics.as_ref().map(PlannedTopics::lines);
        let what = if topics(&plan).is_some() {
            "these topics"
        } else {
            "what is on the nodes"
        };
        let question = format!("Replace {what} with {}?", plan.replaces_by().unwrap_or_default());
        let asking = tokio::task::spawn_blocking(move || output::confirm(&question));
        match session.unless_interrupted(asking).await?.unwrap_or(None) {
            Some(true) => attended.is_answered(),
            Some(false) => return Err(Error::new(Outcome::Refused, "not confirmed; nothing was touched")),
            None => {
                return Err(Error::new(
                    Outcome::Usage,
                    "a restore replaces live data, and there is no terminal to ask on",
                )
                .hint("--yes restores without asking; --dry-run shows the plan"));
            }
        }
        // The answer may have taken hours, so the containers and the topics are checked again.
        let moved = session.moved(&plan).await?;
        if moved.is_empty() && topics(&plan).is_none() {
            return Ok(plan);
        }
        for finding in &moved {
            output::error_line(&format!("making a new plan: {}", finding.message));
        }
        let replanned = clients::plan_before_hooks(session, &restore).await?;
        let is_same = replanned.steps().phases == plan.steps().phases && topics(&replanned) == topics(&plan);
        plan = replanned;
        if is_same || plan.is_refused() {
            return Ok(plan);
        }
    }
}
