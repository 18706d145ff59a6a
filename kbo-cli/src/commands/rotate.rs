//! `kbo rotate`

use kbo::cli::types::RotationRequest;

use super::{Context, Ended, Outcome, show};
use crate::answer::Answer;
use crate::args::RotateArgs;
use crate::output;

pub(super) async fn run(context: &Context, args: &RotateArgs) -> Ended {
    let request = RotationRequest::default()
        .cluster_id(args.cluster_id.clone())
        .confirmed(args.yes);
    let report = context.catalog().rotate(request, args.dry_run).await?;
    let (rotation, unpruned) = (&report.rotation, report.unpruned.clone());
    let outcome = match (rotation.failed.is_empty(), &rotation.withheld) {
        (false, _) => Outcome::Failed,
        (true, Some(_)) => Outcome::Attention,
        (true, None) if !rotation.unreliable.is_empty() || unpruned.is_some() => Outcome::Attention,
        (true, None) => Outcome::Done,
    };
    for text in rotation.alarms() {
        output::error_line(&text);
    }
    let verdict = match rotation.withheld {
        Some(_) => format!("rotation {}", rotation.summary()),
        None if unpruned.is_some() => format!("{}; the repository was NOT PRUNED", rotation.summary()),
        None => rotation.summary(),
    };
    let answer = Answer::new(outcome, &report);
    let answer = answer.warnings(unpruned.into_iter().collect()).verdict(verdict);
    if context.global.json {
        return Ok(answer);
    }
    let rows = rotation.decisions.iter().map(|decision| {
        let verdict = match (decision.keep, rotation.removed.contains(&decision.id)) {
            (true, _) => "kept",
            (false, true) => "removed",
            (false, false) if rotation.withheld.is_some() => "withheld",
            (false, false) => "expired",
        };
        let (id, kind) = (decision.id.to_string(), decision.kind.to_string());
        let age = decision.age_days.map_or("?".to_owned(), |days| format!("{days} d"));
        vec![id, kind, age, verdict.to_owned(), decision.reasons.join(", ")]
    });
    show::table(&["ID", "KIND", "AGE", "", "WHY"], rows, &[2]);
    for id in &report.swept {
        output::error_line(&format!("removed {id}, left unfinished by a dead run"));
    }
    for (id, why) in &rotation.failed {
        output::error_line(&format!("failed: remove {id}: {why}"));
    }
    Ok(answer)
}
