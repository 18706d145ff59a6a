//! `kbo previous`: data that restores have replaced and the nodes still keep.

use std::collections::BTreeSet;

use kbo::Session;
use kbo::types::{Kept, NodeName, RunId};
use serde::Serialize;

use super::{Context, Ended, Error, Outcome, conduct, locking};
use crate::answer::Answer;
use crate::args::{PreviousAction, ReplacedArgs};
use crate::output;

#[derive(Serialize)]
struct PreviousOutput<'a> {
    /// What a dry run would delete.
    #[serde(skip_serializing_if = "<[Kept]>::is_empty")]
    kept: &'a [Kept],
    discarded: &'a [Kept],
    failures: &'a [String],
}

pub(super) async fn run(context: &Context, action: &PreviousAction) -> Ended {
    match action {
        PreviousAction::Restore(args) => restore(context, &args.replaced).await,
        PreviousAction::Discard(args) => discard(context, args).await,
    }
}

async fn restore(context: &Context, args: &ReplacedArgs) -> Ended {
    if args.dry_run {
        let plan = context.cluster.plan_return(args.run.as_ref()).await?;
        return Ok(conduct::dry_run(context, &plan));
    }
    let how = locking("return to replaced data");
    let plan = async |session: &Session| {
        let plan = session.plan_return(args.run.as_ref()).await?;
        if !args.yes && !plan.is_refused() {
            if context.global.json {
                let text = "`kbo previous restore` replaces live data; --json requires --yes";
                return Err(Error::new(Outcome::Usage, text));
            }
            conduct::show_plan(context, &plan);
            agreed(context, "Put the replaced data back?".to_owned()).await?;
        }
        Ok(plan)
    };
    let report = conduct::run(context, how, plan).await?;
    Ok(conduct::answer(context, &report))
}

/// Asks for confirmation. Fails unless the answer is yes.
async fn agreed(context: &Context, question: String) -> Result<(), Error> {
    let unasked = Error::new(Outcome::Usage, "there is no terminal to ask on")
        .hint("--yes continues without asking; --dry-run shows what would be done");
    conduct::confirm(context, question, unasked).await
}

async fn discard(context: &Context, args: &ReplacedArgs) -> Ended {
    if args.dry_run {
        let (kept, unknown) = chosen(context, args.run.as_ref()).await?;
        if !context.global.json {
            show(&kept);
        }
        let data = PreviousOutput {
            kept: &kept,
            discarded: &[],
            failures: &unknown,
        };
        return Ok(Answer::new(Outcome::Done, &data).verdict("dry run; nothing was touched"));
    }
    if context.global.json && !args.yes {
        return Err(Error::new(
            Outcome::Usage,
            "`kbo previous discard` deletes data; --json requires --yes",
        ));
    }
    let how = locking("discard replaced data");
    let session = context.cluster.lock_as(how).await?;
    let discarded = discarded(context, &session, args).await;
    session.release().await;
    discarded
}

async fn discarded(context: &Context, session: &Session, args: &ReplacedArgs) -> Ended {
    // A node that does not answer may still keep data after all others have deleted theirs.
    let (kept, mut failures) = chosen(context, args.run.as_ref()).await?;
    if !args.yes {
        show(&kept);
        agreed(context, "Delete these data permanently?".to_owned()).await?;
    }
    for kept in &kept {
        let failed = session.discard(kept).await;
        failures.extend(failed.iter().map(|(name, error)| format!("{name}: {error}")));
    }
    Ok(answer(&kept, &failures))
}

/// The data to delete: of the given run, or of the only one. Also returns an error for each node that could not tell
/// what it keeps.
async fn chosen(context: &Context, of: Option<&RunId>) -> Result<(Vec<Kept>, Vec<String>), Error> {
    let cluster = &context.cluster;
    let (mut kept, unknown) = cluster.unless_interrupted(cluster.kept()).await?;
    let unknown: Vec<String> = unknown
        .iter()
        .map(|(name, error)| format!("{name}: it is unknown what the node keeps: {error}"))
        .collect();
    unknown.iter().for_each(|why| output::error_line(why));
    let runs: BTreeSet<String> = kept.iter().map(|kept| kept.run.to_string()).collect();
    if let Some(of) = of {
        kept.retain(|kept| kept.run == *of);
    }
    match (of, kept.is_empty()) {
        (None, _) if runs.len() > 1 => {
            let named: Vec<String> = runs.into_iter().collect();
            let text = format!("the nodes keep data replaced by different runs: {}", named.join(", "));
            Err(Error::new(Outcome::Usage, text).hint("name one of them: kbo previous discard RUN"))
        }
        (_, false) => Ok((kept, unknown)),
        (Some(of), true) => Err(Error::new(
            Outcome::Usage,
            format!("no reachable node keeps data that run {of} replaced"),
        )
        .hint("`kbo status` shows what is kept")),
        (None, true) => Err(Error::new(
            Outcome::Usage,
            "no reachable node keeps data that a restore replaced",
        )),
    }
}

fn show(kept: &[Kept]) {
    for kept in kept {
        output::line(&format!("{kept}, since {:.0}:", kept.since));
        kept.lines().iter().for_each(|line| output::line(&format!("  {line}")));
    }
}

fn answer(kept: &[Kept], failures: &[String]) -> Answer {
    failures
        .iter()
        .for_each(|failure| output::error_line(&format!("failed: {failure}")));
    let (outcome, verdict) = match failures.is_empty() {
        true => {
            let nodes: BTreeSet<&NodeName> = kept.iter().flat_map(Kept::nodes).collect();
            let bytes = kept.iter().map(|kept| kept.bytes).sum();
            let size = kbo::text::human(bytes);
            (
                Outcome::Done,
                format!("{size} of replaced data removed from {} nodes", nodes.len()),
            )
        }
        false => (
            Outcome::Failed,
            format!(
                "not everything could be removed: {} nodes failed; run `kbo previous discard` again",
                failures.len()
            ),
        ),
    };
    let data = PreviousOutput {
        kept: &[],
        discarded: kept,
        failures,
    };
    Answer::new(outcome, &data).verdict(verdict)
}
