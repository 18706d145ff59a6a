//! What `kbo status`, the report and the metrics say of the backups' health. All of it comes from a listing.

use jiff::Timestamp;
use kbo_core::belonging::Identity;
use kbo_core::health::{damaged_copies, ours};
use kbo_core::ids::BackupId;
use kbo_core::ports::store::{Listed, Place};
use kbo_core::text::{ago, clip, one_line};

use super::Context;
use crate::args::{Command, RepositoryAction};
use crate::{metrics, output, terminal};

/// A warning for each check of its content that a backup has failed.
pub(super) fn of_content<'a>(
    listed: &'a [Listed],
    identity: &'a Identity,
    now: Timestamp,
) -> impl Iterator<Item = String> {
    ours(listed, identity).flat_map(move |backup| {
        backup.health.of_content().map(move |fault| {
            let what = if fault.check.is_rehearsal() {
                "its rehearsal"
            } else if fault.check == kbo_core::health::Check::Served {
                "the proof of its restore"
            } else {
                "`kbo verify --deep`"
            };
            let (when, finding) = (ago(fault.since, now), one_line(&fault.finding));
            format!("backup {} FAILED {what} {when}: {}", backup.id, clip(&finding, 200))
        })
    })
}

/// A warning for each store that has copies which cannot be restored.
pub(super) fn of_bytes(listed: &[Listed], identity: &Identity) -> Vec<String> {
    let (mut in_store, mut in_repository) = (vec![], vec![]);
    for (backup, place, why) in damaged_copies(listed, identity) {
        let is_worse_copy = backup.worse_copy.as_ref().is_some_and(|(worse, _)| *worse == place);
        if is_worse_copy || backup.manifest.is_err() || backup.missing.is_some() {
            let copies = if place == Place::Store {
                &mut in_store
            } else {
                &mut in_repository
            };
            copies.push((backup.id.clone(), why));
        }
    }
    let alarms = [alarm("the store", in_store), alarm("the repository", in_repository)];
    alarms.into_iter().flatten().collect()
}

/// One warning about the damaged copies in a place. A lost pack may hit hundreds of them.
pub(super) fn alarm(place: &str, damaged: Vec<(BackupId, String)>) -> Option<String> {
    let more = match damaged.len() {
        ..=1 => String::new(),
        all => format!(", like {} older ones", all - 1),
    };
    let (id, why) = damaged.into_iter().max()?;
    Some(format!(
        "backup {id} is DAMAGED in {place}{more}: {}",
        clip(&one_line(&why), 400)
    ))
}

/// Rewrites the metrics after a command that may have changed the record of a backup. Backups, rehearsals and copies of all backups
/// write them with their run.
pub(super) async fn publish(context: &Context, command: &Command, is_damaged: bool) {
    let (cluster, config) = (&context.cluster, context.config());
    let Some(path) = &config.metrics_textfile else { return };
    let is_due = match command {
        Command::Verify(_) | Command::Export(_) | Command::Replay(_) => true,
        Command::Repository(args) => matches!(args.action, RepositoryAction::Check(_) | RepositoryAction::Copy(_)),
        Command::Copy(args) => !args.is_recorded(),
        Command::Restore(args) => !args.dry_run,
        Command::Topics(_) | Command::Cat(_) | Command::Diff(_) => is_damaged,
        Command::Rotate(args) => !args.dry_run,
        _ => false,
    };
    // The metrics are about the first repository. A store that does not answer has been reported, and is not waited for again.
    if !is_due
        || context.global.second
        || cluster.cancel().is_asked()
        || !cluster.store().is_there().await.unwrap_or(false)
    {
        return;
    }
    let source = metrics::Source {
        store: cluster.store(),
        backups: cluster.stores(),
        cluster: cluster.name(),
        configured: config.cluster_id.as_ref(),
        has_second: config.storage.second.is_some(),
    };
    let writing = async { Ok(metrics::write(path, &source, None).await) };
    if let Ok(Err(error)) = terminal::interruptible(writing).await {
        output::error_line(&format!("warning: {error:#}"));
    }
}
