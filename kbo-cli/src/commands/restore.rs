//! `kbo restore`, `kbo reset`

use kbo::hooks::{Job, RunHooks, plan_after_hooks, plan_before_hooks};
use kbo::types::{Dataset, PlannedTopics, Previous};
use kbo::{Accepts, Backup, Locking, Outcome, Plan, Restore, Session, Wanted};

use super::{Context, Ended, Error, conduct, hooks, kind_of};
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
    let backup = chosen(context, args, wanted).await?;
    let (id, name) = (backup.id.clone(), backup.name.clone());
    let mut job = Job::new(only.map_or(backup.kind, |_| kind_of(only)).into(), &context.file);
    job.restores = Some(id.clone());
    let mut hooks = context.cluster.hooks(job);
    let mut restore = Restore::of(backup)
        .reset(args.is_reset)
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
    if let Some(until) = &args.until {
        restore = restore.until(until.told());
    }
    if args.dry_run {
        let plan = plan_before_hooks(&context.cluster, &restore).await?;
        return Ok(conduct::dry_run(context, &plan));
    }
    let accepts = if is_whole { Accepts::Unfinished } else { Accepts::Whole };
    let how = Locking::new(format!("restore {id}")).accepts(accepts);
    let mut unanswered = false;
    let plan = async |session: &Session| {
        let mut plan = plan_before_hooks(session, &restore).await?;
        if !args.yes && !plan.is_refused() {
            unanswered = true;
            plan = agreed(context, &restore, plan, || unanswered = false).await?;
        }
        run_hooks(context, args, &mut hooks, &restore, plan).await
    };
    match conduct::run(context, how, plan).await {
        // A prompt that was not answered with yes is not reported as a failure.
        Err(error) if unanswered => Ok(error.into()),
        ended => {
            let hooks = hooks.after_run(ended.as_ref()).await;
            Ok(hooks::answer(context, ended, hooks).named(name.as_ref()))
        }
    }
}

/// The backup that the arguments choose.
pub(super) async fn chosen(context: &Context, args: &RestoreArgs, wanted: Wanted<'_>) -> Result<Backup, Error> {
    let (cluster, text) = (&context.cluster, args.backup.as_deref().unwrap_or_default());
    match args.at {
        Some(time) => cluster.find_at(time.told("--at"), wanted).await,
        None => cluster.find(text, wanted).await,
    }
}

/// Runs the `before` hooks. Returns the plan that holds afterwards, confirmed again if it has changed.
async fn run_hooks(
    context: &Context,
    args: &RestoreArgs,
    hooks: &mut RunHooks,
    restore: &Restore,
    mut plan: Plan,
) -> Result<Plan, Error> {
    if !plan.is_refused() {
        // Hooks may print to the same terminal.
        context.progress.closes();
        hooks.before().await?;
        if let Some(replanned) = plan_after_hooks(&context.cluster, restore, &plan).await? {
            let is_same = replanned.steps().phases == plan.steps().phases;
            plan = replanned;
            if !args.yes && !is_same && !plan.is_refused() {
                plan = agreed(context, restore, plan, || ()).await?;
            }
        }
    }
    if args.yes && !context.global.quiet {
        plan.steps().about.iter().for_each(|line| output::error_line(line));
    }
    Ok(plan)
}

/// Asks for confirmation, and returns the confirmed plan in its current state.
async fn agreed(context: &Context, restore: &Restore, mut plan: Plan, mut on_yes: impl FnMut()) -> Result<Plan, Error> {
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
        let why = "a restore replaces live data, and there is no terminal to ask on";
        let unasked = Error::new(Outcome::Usage, why).hint("--yes restores without asking; --dry-run shows the plan");
        conduct::confirm(context, question, unasked).await?;
        on_yes();
        // The answer may have taken hours, so the containers and the topics are checked again.
        let moved = context.cluster.moved(&plan).await?;
        if moved.is_empty() && topics(&plan).is_none() {
            return Ok(plan);
        }
        for finding in &moved {
            output::error_line(&format!("making a new plan: {}", finding.message));
        }
        let replanned = plan_before_hooks(&context.cluster, restore).await?;
        let is_same = replanned.steps().phases == plan.steps().phases && topics(&replanned) == topics(&plan);
        plan = replanned;
        if is_same || plan.is_refused() {
            return Ok(plan);
        }
    }
}
