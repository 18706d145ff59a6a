//! `kbo copy`: backups from one store into the other.

use std::sync::Arc;

use kbo::{CopyProgress, Wanted, Which};
use kbo_core::ids::BackupId;
use kbo_core::manifest::ArchiveRecord;
use kbo_core::ports::store::{BackupStore, Place};
use serde_json::json;

use super::{Context, Ended, Error, Outcome, second, show};
use crate::answer::Answer;
use crate::args::{CopyArgs, CopyTarget};
use crate::output;

pub(super) async fn run(context: &Context, args: &CopyArgs) -> Ended {
    super::schedule::obstacles::warn(context, args.schedule.as_ref());
    let to = match args.to {
        CopyTarget::Store => Which::Store,
        CopyTarget::Repository if !context.global.second => Which::Repository,
        CopyTarget::Repository | CopyTarget::Second => return second::copy(context, args).await,
    };
    let chosen = match &args.backup {
        Some(backup) => vec![show::found(context, backup, Wanted::WholeOrAny).await?.id],
        None => all(context, to).await?,
    };
    let (mut copied, mut failed): (Vec<BackupId>, Vec<(BackupId, Error)>) = (vec![], vec![]);
    for id in &chosen {
        match one(context, id, to).await {
            Ok(true) => copied.push(id.clone()),
            Ok(false) => {}
            // If one backup cannot be copied, the others still are.
            Err(error) if args.all && error.outcome != Outcome::Interrupted => {
                output::error_line(&format!("{id}: {error}"));
                failed.push((id.clone(), error));
            }
            Err(error) => return Err(error),
        }
    }
    let place = to.as_str();
    let there = chosen.len() - copied.len() - failed.len();
    let verdict = match (copied.len(), there, failed.len()) {
        (0, _, 0) => format!("nothing to copy: the {place} has it already"),
        (copied, _, 0) => format!("{copied} backups copied to the {place}; the source is kept"),
        (copied, _, failed) => format!("{copied} backups copied to the {place}, {failed} could not be"),
    };
    let outcome = failed.first().map_or(Outcome::Done, |(_, error)| error.outcome);
    let data = json!({ "to": place, "copied": copied, "there": there, "failed": failed.iter().map(|(id, _)| id).collect::<Vec<_>>() });
    Ok(Answer::new(outcome, &data).verdict(verdict))
}

/// The cluster's backups of which the target has no whole copy.
async fn all(context: &Context, to: Which) -> Result<Vec<BackupId>, Error> {
    let name = context.cluster.name();
    let listed = context.cluster.backups().await?;
    let mut there = match context.cluster.stores().get(to) {
        Some(target) => target.list().await?,
        None => vec![],
    };
    there.retain(|copy| copy.missing.is_some());
    let ours = listed.iter().filter(|backup| {
        let is_ours = backup.manifest.as_ref().is_ok_and(|manifest| manifest.cluster == *name);
        let is_due = match backup.place {
            Place::Store => to == Which::Repository,
            Place::Repository { .. } => to == Which::Store,
            Place::Both { .. } => there.iter().any(|damaged| damaged.id == backup.id),
        };
        is_ours && is_due
    });
    Ok(ours.map(|backup| backup.id.clone()).collect())
}

/// Each under a lock of its own, so that a backup that is due waits for one copy and not for all.
async fn one(context: &Context, id: &BackupId, to: Which) -> Result<bool, Error> {
    let task = context.progress.task(format!("copying {id}"), 0);
    let progress = context.progress.clone();
    let told: CopyProgress = Arc::new(move |archive: &ArchiveRecord, done| progress.moved(&archive.name, done));
    let store = context.cluster.lock_store("copy").await?;
    let copied = store.copy(id, to, told).await;
    store.release().await;
    drop(task);
    copied
}
