//! `kbo rotate`

use kbo_core::ids::BackupId;
use kbo_core::orchestrator::{Rotation, RotationRequest};
use serde::Serialize;

use super::{Context, Ended, Error, Outcome};
use crate::answer::Answer;
use crate::args::RotateArgs;
use crate::output;

#[derive(Serialize)]
struct RotateOutput<'a> {
    #[serde(flatten)]
    rotation: &'a Rotation,
    /// Unfinished backups of dead runs and interrupted deletions, which are removed first.
    swept: &'a [BackupId],
}

pub(super) async fn run(context: &Context, args: &RotateArgs) -> Ended {
    let request = RotationRequest::default()
        .cluster_id(args.cluster_id.clone())
        .confirmed(args.yes);
    let cluster = &context.cluster;
    if args.dry_run || args.cluster_id.is_some() {
        let preview = if args.dry_run {
            request.clone().reading()
        } else {
            request.clone()
        };
        let rotation = cluster.plan_rotation(&preview).await?;
        if let Some(id) = args.cluster_id.as_ref().filter(|_| rotation.decisions.is_empty()) {
            let text = format!("no backup of {} has the cluster id {id}", cluster.name());
            return Err(Error::new(Outcome::Usage, text).hint("`kbo list` shows the other cluster ids"));
        }
        if args.dry_run {
            return Ok(show(context, &rotation, &[], None));
        }
    }
    let store = cluster.lock_store("rotate").await?;
    let rotated = store.rotate(&request).await;
    let unpruned = store.finish().await;
    let (rotation, swept) = rotated?;
    Ok(show(context, &rotation, &swept, unpruned))
}

fn show(context: &Context, rotation: &Rotation, swept: &[BackupId], unpruned: Option<String>) -> Answer {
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
    let answer = Answer::new(outcome, &RotateOutput { rotation, swept });
    let answer = answer.warnings(unpruned.into_iter().collect()).verdict(verdict);
    if context.global.json {
        return answer;
    }
    let head = ["ID", "KIND", "AGE", "", "WHY"].map(str::to_owned).to_vec();
    let rows = rotation.decisions.iter().map(|decision| {
        let verdict = match (decision.keep, rotation.removed.contains(&decision.id)) {
            (true, _) => "kept",
            (false, true) => "removed",
            (false, false) if rotation.withheld.is_some() => "withheld",
            (false, false) => "expired",
        };
        vec![
            decision.id.to_string(),
            decision.kind.to_string(),
            decision
                .age_days
                .map_or_else(|| "?".to_owned(), |days| format!("{days} d")),
            verdict.to_owned(),
            decision.reasons.join(", "),
        ]
    });
    output::table(&std::iter::once(head).chain(rows).collect::<Vec<_>>(), &[2]);
    for id in swept {
        output::error_line(&format!("removed {id}, left unfinished by a dead run"));
    }
    for (id, why) in &rotation.failed {
        output::error_line(&format!("failed: remove {id}: {why}"));
    }
    answer
}
