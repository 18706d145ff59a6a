//! The second repository: `kbo copy` to it and back, and what `kbo status` says of it.

use std::path::PathBuf;

use jiff::Timestamp;
use kbo::{Copier, Copies, Wanted};
use kbo_core::ids::BackupId;
use kbo_core::last_run::{RunKind, RunRecord};
use kbo_core::orchestrator::{Rotation, RotationRequest};
use kbo_core::ports::control::Control;
use kbo_core::ports::store::Place;
use kbo_core::report::{Requests, chain};
use kbo_core::text::{ago, human};
use serde::Serialize;

use super::attended::Attended;
use super::{Context, Ended, Error, Outcome, health, show};
use crate::answer::Answer;
use crate::args::CopyArgs;
use crate::paint::Tone;
use crate::{open, output};

/// What `kbo copy` has done.
#[derive(Default, Serialize)]
struct Copied {
    to: &'static str,
    copied: Vec<BackupId>,
    failed: Vec<BackupId>,
    /// What the target still lacks.
    pending: Vec<BackupId>,
    /// Backups that are in the store only. They are not copied from there.
    only_in_store: Vec<BackupId>,
    /// Backups that had expired in the second repository.
    removed: Vec<BackupId>,
    added_bytes: u64,
    source_requests: Option<Requests>,
    target_requests: Option<Requests>,
    #[serde(skip)]
    failure: Option<Error>,
    #[serde(skip)]
    warnings: Vec<String>,
}

pub(super) async fn copy(context: &Context, args: &CopyArgs) -> Ended {
    let cancel = context.cluster.cancel().clone();
    let attended = args
        .is_recorded()
        .then(|| Attended::copy(context.config().into(), &context.file, &context.global, cancel, args));
    let mut copied = match (work(context, args).await, &attended) {
        (Ok(copied), _) => copied,
        (Err(error), Some(attended)) => return Ok(attended.failed(error).await),
        (Err(error), None) => return Err(error),
    };
    let outcome = match (&copied.failure, copied.warnings.is_empty()) {
        (Some(error), _) => error.outcome,
        (None, false) => Outcome::Attention,
        (None, true) => Outcome::Done,
    };
    let (verdict, mut warnings) = (copied.verdict(), std::mem::take(&mut copied.warnings));
    for warning in &warnings {
        output::error_line(&format!("warning: {warning}"));
    }
    if let Some(attended) = attended {
        warnings.extend(attended.copied(outcome, verdict.clone(), copied.pending.len()).await);
    }
    // cron mails all output of a job.
    let is_scheduled = args.schedule.is_some() && context.global.quiet && !context.global.json;
    Ok(match is_scheduled && outcome == Outcome::Done && warnings.is_empty() {
        true => Answer::silent(outcome),
        false => Answer::new(outcome, &copied).warnings(warnings).verdict(verdict),
    })
}

async fn work(context: &Context, args: &CopyArgs) -> Result<Copied, Error> {
    let cluster = &context.cluster;
    let copier = cluster.unless_interrupted(cluster.copier()).await??;
    let mut done = Copied {
        to: if context.global.second { "repository" } else { "second" },
        ..Copied::default()
    };
    let before = copier.copies().await?;
    // Afterwards the newest backup there is always recent, even if a clock has jumped.
    let rotates = args.all && !context.global.second && !before.pending.is_empty();
    let doubt = if rotates { doubt(context).await } else { None };
    if let Some(backup) = &args.backup {
        let id = show::found(context, backup, Wanted::WholeOrAny).await?.id;
        if !before.backups.contains(&id) && !done.copies(context, &copier, &id).await? {
            return Err(
                Error::new(Outcome::Usage, format!("backup {id} is not in the repository"))
                    .hint(format!("copy it there first: kbo copy {id} --to repository")),
            );
        }
    }
    // The newest first: it is the one that is missed most.
    for id in before.pending.iter().rev().filter(|_| args.all) {
        let Err(error) = done.copies(context, &copier, id).await else {
            continue;
        };
        // A damaged backup does not keep the others. Whatever else has failed would fail them, too.
        let goes_on =
            error.outcome == Outcome::Damaged || error.outcome == Outcome::Failed && before.damaged.contains(id);
        output::error_line(&format!("{id}: {error}"));
        done.failed.push(id.clone());
        done.failure.get_or_insert(error);
        if !goes_on {
            done.pending = before
                .pending
                .iter()
                .filter(|id| !done.copied.contains(id))
                .cloned()
                .collect();
            return Ok(done);
        }
    }
    let after = copier.copies().await?;
    copier.pin(&after).await?;
    [done.source_requests, done.target_requests] = copier.requests();
    if args.all {
        done.looks_back(context, &after, doubt).await?;
    }
    done.pending = after.pending;
    Ok(done)
}

impl Copied {
    /// Copies a backup. Returns false if the source has no such backup.
    async fn copies(&mut self, context: &Context, copier: &Copier, id: &BackupId) -> Result<bool, Error> {
        let _task = context.progress.task(format!("copying {id}"), 0);
        let progress = context.progress.clone();
        let added = copier.copy(id, move |done| progress.moved("chunks", done)).await?;
        self.added_bytes += added.unwrap_or(0);
        self.copied.extend(added.map(|_| id.clone()));
        Ok(added.is_some())
    }

    /// Names what a copy of all has left out, and rotates the second repository unless there is a `doubt`.
    async fn looks_back(&mut self, context: &Context, copies: &Copies, doubt: Option<String>) -> Result<(), Error> {
        if context.global.second {
            return Ok(());
        }
        let in_store = context.cluster.backups().await?.into_iter().filter(|backup| {
            let is_ours = backup
                .manifest
                .as_ref()
                .is_ok_and(|its| its.cluster == *context.cluster.name());
            is_ours && backup.place == Place::Store && !copies.backups.contains(&backup.id)
        });
        self.only_in_store = in_store.map(|backup| backup.id).collect();
        // As after a backup: while nothing new arrives, nothing old is deleted.
        if self.copied.is_empty() {
            return Ok(());
        }
        let of_second = |text: String| format!("second repository: {text}; see `kbo --second rotate`");
        if let Some(why) = doubt {
            self.warnings.push(of_second(format!("nothing is removed: {why}")));
            return Ok(());
        }
        match rotate(context).await {
            Ok(None) => {}
            Ok(Some((rotation, unpruned))) => {
                let failed = rotation
                    .failed
                    .iter()
                    .map(|(id, why)| format!("cannot remove {id}: {why}"));
                let withheld = rotation.withheld.iter().map(|why| format!("nothing is removed: {why}"));
                self.warnings.extend(
                    rotation
                        .alarms()
                        .chain(withheld)
                        .chain(failed)
                        .chain(unpruned)
                        .map(of_second),
                );
                self.removed = rotation.removed;
            }
            Err(error) => self.warnings.push(of_second(format!("it was not rotated: {error}"))),
        }
        Ok(())
    }

    fn verdict(&self) -> String {
        let place = if self.to == "second" {
            "second repository"
        } else {
            "repository"
        };
        let (copied, added) = (self.copied.len(), human(self.added_bytes));
        let mut parts = vec![match (&self.failure, copied) {
            (None, 0) => format!("nothing to copy to the {place}"),
            (None, _) => format!("{copied} backups copied to the {place}, {added} added"),
            (Some(error), _) => format!("{copied} backups copied to the {place}, NOT ALL: {error}"),
        }];
        let counted = [
            (&self.pending, "are not copied yet"),
            (&self.removed, "had expired there and are removed"),
            (
                &self.only_in_store,
                "are in the store only: `kbo copy --all --to repository` brings them along",
            ),
        ];
        let counted = counted.into_iter().filter(|(ids, _)| !ids.is_empty());
        parts.extend(counted.map(|(ids, what)| format!("{} {what}", ids.len())));
        parts.join("; ")
    }
}

/// Opens the second repository for a rotation; `None` if it is append-only.
async fn rotatable(context: &Context) -> Result<Option<kbo::Cluster>, Error> {
    let config = context.config().clone().on_second().ok_or_else(Error::no_second)?;
    if config.settings.append_only {
        return Ok(None);
    }
    let cancel = context.cluster.cancel().clone();
    let second = open::kbo(config, &context.global, &context.progress, cancel).store_alone();
    Ok(Some(second.open().await?))
}

/// Why a rotation of the second repository would be withheld now. If it cannot be asked, the rotation itself says so.
async fn doubt(context: &Context) -> Option<String> {
    let second = rotatable(context).await.ok()??;
    second.plan_rotation(&RotationRequest::default()).await.ok()?.withheld
}

/// Rotates the second repository, as `kbo --second rotate` does. The cluster's lock is taken only if something has expired. The text says
/// why no space was freed.
async fn rotate(context: &Context) -> Result<Option<(Rotation, Option<String>)>, Error> {
    let Some(second) = rotatable(context).await? else {
        return Ok(None);
    };
    let request = RotationRequest::default();
    if second
        .plan_rotation(&request)
        .await?
        .decisions
        .iter()
        .all(|decision| decision.keep)
    {
        return Ok(None);
    }
    let store = second.lock_store("rotate the second repository").await?;
    let rotated = store.rotate(&request).await;
    let unpruned = store.finish().await;
    Ok(Some((rotated?.0, unpruned)))
}

/// The second repository in `kbo status` and `kbo report`.
#[derive(Serialize)]
pub(super) struct SecondStatus {
    pub(super) repository: PathBuf,
    /// The backups that it has and those that it lacks, oldest first; null if it cannot be asked.
    pub(super) backups: Option<Vec<BackupId>>,
    pub(super) pending: Option<Vec<BackupId>>,
    last_copy: Option<RunRecord>,
    pub(super) last_successful_copy: Option<RunRecord>,
}

impl SecondStatus {
    /// Asks the second repository, if there is one. What is wrong with it is added to `warnings`.
    pub(super) async fn of(context: &Context, now: Timestamp, warnings: &mut Vec<String>) -> Option<Self> {
        let (cluster, second) = (&context.cluster, context.config().storage.second.as_ref()?);
        let _task = context.progress.task("asking the second repository", 0);
        let copies = cluster.copies().await.unwrap_or_else(|error| {
            warnings.push(format!("the second repository cannot be listed: {error}"));
            None
        });
        let runs = cluster.store().last_runs(cluster.name(), RunKind::Copy).await;
        let mut runs = runs.unwrap_or_else(|error| {
            warnings.push(format!("the result of the last copy cannot be read: {}", chain(&error)));
            Default::default()
        });
        runs.forget_future(now);
        if let Some(last) = runs.last.as_ref().filter(|last| !last.outcome.is_done()) {
            warnings.push(format!(
                "the last copy failed {}: {}",
                ago(last.ended, now),
                last.verdict
            ));
        }
        let damaged = copies.iter().flat_map(|copies| &copies.damaged_copies);
        warnings.extend(health::alarm("the second repository", damaged.cloned().collect()));
        let (backups, pending) = copies.map(|copies| (copies.backups, copies.pending)).unzip();
        Some(Self {
            repository: second.repository.path.clone(),
            backups,
            pending,
            last_copy: runs.last,
            last_successful_copy: runs.last_success,
        })
    }

    /// What it lacks, in a few words.
    pub(super) fn summary(&self) -> String {
        match self.pending.as_deref() {
            None => "second repository UNKNOWN".to_owned(),
            Some([]) => "second repository up to date".to_owned(),
            Some(pending) => format!("{} backups not copied yet", pending.len()),
        }
    }

    pub(super) fn show(&self, now: Timestamp) {
        let held = match self.backups.as_deref() {
            None => "cannot be listed".to_owned(),
            Some([]) => "no backup".to_owned(),
            Some(all @ [.., newest]) => format!("{} backups, the newest {newest}", all.len()),
        };
        output::line(&format!("second repository {}: {held}", self.repository.display()));
        let pending = match self.pending.as_deref() {
            None => (Tone::Bad, "unknown".to_owned()),
            Some([]) => (Tone::Good, "none".to_owned()),
            Some(all @ [oldest, ..]) => (Tone::Warning, format!("{} backups, the oldest {oldest}", all.len())),
        };
        output::spans(&[(Tone::Plain, "not copied yet    ".to_owned()), pending]);
        let last = self.last_successful_copy.as_ref();
        let last = last.map_or_else(
            || "none".to_owned(),
            |run| format!("{:.0}, {}", run.ended, ago(run.ended, now)),
        );
        output::line(&format!("last good copy    {last}"));
    }
}
