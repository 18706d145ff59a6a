//! `kbo previous`: data that restores have replaced and the nodes still keep.

use std::collections::BTreeSet;

use kbo::Session;
use kbo::cli::text::counted;
use kbo::cli::types::Kept;
use kbo::types::NodeName;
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
        let (kept, unknown) = context
            .cluster
            .discardable(args.run.as_ref(), output::error_line)
            .await?;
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
    let (kept, mut failures) = session.discardable(args.run.as_ref(), output::error_line).await?;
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

fn show(kept: &[Kept]) {
    for kept in kept {
        output::message(&format!("{kept}, since {:.0}:", kept.since));
        kept.lines()
            .iter()
            .for_each(|line| output::message(&format!("  {line}")));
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
            let size = kbo::cli::text::human(bytes);
            (
                Outcome::Done,
                format!("{size} of replaced data removed from {}", counted(nodes.len(), "node")),
            )
        }
        false => (
            Outcome::Failed,
            format!(
                "not everything could be removed: {} failed; run `kbo previous discard` again",
                counted(failures.len(), "node")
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
