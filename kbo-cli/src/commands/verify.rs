//! `kbo verify`

use std::sync::Arc;

use kbo::kbo_repository::{Part, Reading};
use kbo::{Wanted, Which};
use kbo_core::ids::BackupId;
use kbo_core::manifest::Manifest;
use kbo_core::orchestrator::note;
use kbo_core::ports::store::{BackupStore, Listed, StoreError};
use kbo_core::ports::whole::{ArchiveVerdict, Depth, VerifyProgress, VerifyReport};
use kbo_core::report::chain;
use kbo_core::text::{clip, one_line, some_of};
use serde::Serialize;

use super::{Context, Ended, Error, Outcome, repository, show};
use crate::answer::Answer;
use crate::args::VerifyArgs;
use crate::output;
use crate::progress::Task;

#[derive(Default, Serialize)]
struct Verified {
    /// Damage to the store itself, checked with `--all`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    store: Vec<String>,
    /// Damaged files of the repository, checked with `--all`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    repository: Vec<String>,
    backups: Vec<VerifyReport>,
}

pub(super) async fn run(context: &Context, args: &VerifyArgs) -> Ended {
    match args.all {
        true => every_one(context, args).await,
        false => one(context, args).await,
    }
}

/// What was done with an intact backup.
fn how(args: &VerifyArgs) -> &'static str {
    match (args.quick, args.part) {
        (true, _) => "all there, and not read",
        (false, Some(_)) => "every byte of this part verified",
        (false, None) => "every file verified",
    }
}

async fn one(context: &Context, args: &VerifyArgs) -> Ended {
    let found = show::found(context, &args.backup, Wanted::WholeOrAny).await?;
    let damaged_newer = found.passed_over.iter().filter(|passed| passed.is_damaged()).count();
    let id = found.id;
    let warnings = super::readers(context).await;
    let which = context.cluster.stores().which(&id).await?;
    let report = if args.quick {
        glanced(context, which, id).await?
    } else {
        let held: Arc<dyn BackupStore> = match which {
            Which::Store => context.cluster.local_store().backups(),
            Which::Repository => Arc::new(repository::store(context)?),
        };
        let _task = context.progress.task(format!("verifying {id}"), found.stored_bytes);
        verify(context, &*held, id, args.deep).await?
    };
    told(&report);
    if !report.is_ok() && !args.quick && which == Which::Repository {
        repository::keep_damage_from_spreading(context, Reading::Backups(vec![report.id.clone()])).await;
    }
    let verdict = match (report.is_ok(), damaged_newer) {
        (false, _) => format!("DAMAGED: 1 of 1 backups: {}", report.id),
        (true, 0) => format!(
            "backup {} is intact: {} archives, {}",
            report.id,
            report.archives.len(),
            how(args)
        ),
        (true, newer) => format!(
            "DAMAGED: {newer} newer backups (see `kbo list`); backup {} before them is intact",
            report.id
        ),
    };
    let is_bad = !report.is_ok() || damaged_newer > 0;
    let id = report.id.clone();
    let data = Verified {
        backups: vec![report],
        ..Verified::default()
    };
    let answer = ended(is_bad, &data).about(Some(&id));
    Ok(answer.warnings(warnings).verdict(verdict))
}

/// Whether all of a backup is there. A listing does not say that of a bucket, so a repository is checked.
async fn glanced(context: &Context, which: Which, id: BackupId) -> Result<VerifyReport, Error> {
    let reports = match which {
        Which::Store => context
            .cluster
            .local_store()
            .backups()
            .list()
            .await?
            .iter()
            .map(glance)
            .collect(),
        Which::Repository => {
            let inspected = repository::inspect(context, Reading::Nothing).await?;
            repository::store(context)?.reports(&inspected.found).await?
        }
    };
    let report = reports.into_iter().find(|report| report.id == id);
    Ok(report.ok_or(StoreError::NoSuchBackup(id))?)
}

/// What a listing of the store knows of a backup.
fn glance(backup: &Listed) -> VerifyReport {
    let (archives, findings) = match (&backup.manifest, &backup.missing) {
        (Ok(manifest), missing) => (manifest.archives.as_slice(), missing.iter().cloned().collect()),
        (Err(why), _) => (&[][..], vec![why.clone()]),
    };
    let there = |name: &str| ArchiveVerdict {
        name: name.to_owned(),
        ok: true,
        findings: vec![],
    };
    VerifyReport {
        id: backup.id.clone(),
        findings,
        archives: archives.iter().map(|archive| there(&archive.name)).collect(),
        verdicts: vec![],
    }
}

/// Verifies all backups and prints the result of each when it is complete. A damaged backup does not stop the others.
async fn every_one(context: &Context, args: &VerifyArgs) -> Ended {
    // The store's own record may be damaged while its backups are intact.
    let store = context.cluster.local_store().even_if_damaged();
    let listed = match context.global.second {
        true => vec![],
        false => store.backups().list().await?,
    };
    let has_repository = context.config().storage.repository.is_some();
    if listed.is_empty() && !store.is_there() && !has_repository {
        let text = format!("there is no store in {} yet", store.root().display());
        return Err(Error::new(Outcome::Usage, text)
            .hint("the first backup creates it; if there are backups, check that the disk is mounted"));
    }
    let warnings = super::readers(context).await;
    let mut all = Verified {
        store: store.verify().await?,
        ..Verified::default()
    };
    for finding in &all.store {
        output::error_line(&format!("store: {finding}"));
    }
    if args.quick {
        for backup in listed.iter().filter(|backup| is_ours(context, backup)) {
            tell(context, glance(backup), &mut all.backups);
        }
        if has_repository {
            whole_repository(context, Reading::Nothing, &mut all).await?;
        }
    } else {
        let ours = listed.into_iter().filter(|backup| is_ours(context, backup));
        let chosen = ours.filter(|backup| args.part.is_none_or(|part| part.has_backup(&backup.id)));
        let bytes = |backup: &Listed| backup.manifest.as_ref().map_or(0, Manifest::stored_bytes);
        let chosen: Vec<Listed> = chosen.collect();
        let task = context.progress.task("verifying", chosen.iter().map(bytes).sum());
        one_by_one(context, args, store.backups(), chosen, &task, &mut all.backups).await?;
        if has_repository && args.deep {
            // A backup whose snapshot cannot be read was not among those above.
            files_of_repository(context, Reading::Nothing, &mut all).await?;
        } else if has_repository {
            task.is_now("verifying the repository".to_owned());
            whole_repository(context, Reading::Part(args.part.unwrap_or(Part::WHOLE)), &mut all).await?;
        }
    }
    Ok(concluded(context, args, &all).warnings(warnings))
}

/// Whether a backup is of this cluster, or may be.
fn is_ours(context: &Context, backup: &Listed) -> bool {
    let name = context.cluster.name();
    backup
        .manifest
        .as_ref()
        .map_or(true, |manifest| manifest.cluster == *name)
}

/// Reads backups one after the other: those of the store, and with `--deep` those of the repository, too.
async fn one_by_one(
    context: &Context,
    args: &VerifyArgs,
    store: Arc<dyn BackupStore>,
    of_store: Vec<Listed>,
    task: &Task,
    backups: &mut Vec<VerifyReport>,
) -> Result<(), Error> {
    let mut ids: Vec<BackupId> = of_store.into_iter().map(|backup| backup.id).collect();
    ids.dedup();
    let mut held: Vec<_> = ids.into_iter().map(|id| (Arc::clone(&store), id)).collect();
    let (in_store, mut damaged) = (held.len(), vec![]);
    if let (Some(repository), true) = (context.cluster.local_repository(), args.deep) {
        let listed = repository.list().await?.into_iter();
        let repository: Arc<dyn BackupStore> = Arc::new(repository);
        let ours = listed.filter(|backup| is_ours(context, backup));
        held.extend(ours.map(|backup| (Arc::clone(&repository), backup.id)));
    }
    let count = held.len();
    for (number, (held, id)) in held.into_iter().enumerate() {
        task.is_now(format!("verifying {id} ({} of {count})", number + 1));
        let report = verify(context, &*held, id, args.deep).await?;
        if report.findings == [GONE] {
            // A rotation has deleted it since it was listed.
            output::error_line(&format!("{}: {GONE}", report.id));
            continue;
        }
        if number >= in_store && !report.is_ok() {
            damaged.push(report.id.clone());
        }
        tell(context, report, backups);
    }
    if !damaged.is_empty() {
        repository::keep_damage_from_spreading(context, Reading::Backups(damaged)).await;
    }
    Ok(())
}

/// Looks at each chunk of the repository once, and not once for every backup that has it.
async fn whole_repository(context: &Context, read: Reading, all: &mut Verified) -> Result<(), Error> {
    let inspected = files_of_repository(context, read, all).await?;
    for report in repository::store(context)?.reports(&inspected.found).await? {
        tell(context, report, &mut all.backups);
    }
    Ok(())
}

/// Inspects the repository, and reports its damaged files.
async fn files_of_repository(
    context: &Context,
    read: Reading,
    all: &mut Verified,
) -> Result<kbo::kbo_repository::Inspected, Error> {
    let inspected = repository::inspect(context, read).await?;
    for finding in &inspected.found.files {
        output::error_line(&one_line(&format!("repository: {finding}")));
    }
    all.repository.clone_from(&inspected.found.files);
    Ok(inspected)
}

/// Prints the result of a backup, and adds it to the others.
fn tell(context: &Context, report: VerifyReport, backups: &mut Vec<VerifyReport>) {
    told(&report);
    if !context.global.json && !context.global.quiet {
        let verdict = match report.is_ok() {
            true => format!("intact, {} archives", report.archives.len()),
            false => "DAMAGED".to_owned(),
        };
        output::line(&format!("{}  {verdict}", report.id));
    }
    backups.push(report);
}

fn concluded(context: &Context, args: &VerifyArgs, all: &Verified) -> Answer {
    let backups = &all.backups;
    let bad = backups.iter().filter(|report| !report.is_ok());
    let bad: Vec<String> = bad.map(|report| report.id.to_string()).collect();
    let archives: usize = backups.iter().map(|report| report.archives.len()).sum();
    let beyond = match (all.store.is_empty(), all.repository.is_empty()) {
        (true, true) => "",
        (false, _) => "; THE STORE ITSELF IS DAMAGED",
        (true, false) => "; THE REPOSITORY HAS DAMAGED FILES",
    };
    let how = how(args);
    let verdict = match (bad.len(), &backups[..]) {
        (0, []) => format!(
            "there is no backup of cluster {} to verify{beyond}",
            context.cluster.name()
        ),
        (0, [one]) => format!("backup {} is intact: {archives} archives, {how}{beyond}", one.id),
        (0, several) => format!(
            "{} backups are intact: {archives} archives, {how}{beyond}",
            several.len()
        ),
        (damaged, several) => format!(
            "DAMAGED: {damaged} of {} backups: {}{beyond}",
            several.len(),
            some_of(&bad)
        ),
    };
    ended(!bad.is_empty() || !beyond.is_empty(), all).verdict(verdict)
}

/// Prints the damage found in a backup.
fn told(report: &VerifyReport) {
    for finding in &report.findings {
        output::error_line(&one_line(&format!("{}: {finding}", report.id)));
    }
    for archive in report.archives.iter().filter(|archive| !archive.ok) {
        for finding in &archive.findings {
            output::error_line(&one_line(&format!("{}: {}: {finding}", report.id, archive.name)));
        }
    }
}

fn ended(is_bad: bool, data: &Verified) -> Answer {
    let outcome = match is_bad {
        true => Outcome::Damaged,
        false => Outcome::Done,
    };
    Answer::new(outcome, data)
}

/// The finding for a backup that was deleted in the meantime.
const GONE: &str = "it no longer exists";

/// Verifies one backup, and records the result. Errors while reading it count as damage, so that the remaining backups are still verified. A
/// repository that stays locked says nothing about its backups.
async fn verify(
    context: &Context,
    store: &dyn BackupStore,
    id: BackupId,
    deep: bool,
) -> Result<VerifyReport, StoreError> {
    let (progress, of) = (context.progress.clone(), id.clone());
    let moved: VerifyProgress = Arc::new(move |archive, done, _| progress.moved(&format!("{of}/{archive}"), done));
    let depth = match deep {
        true => Depth::Records,
        false => Depth::Bytes,
    };
    let findings = match store.verify(&id, depth, &moved).await {
        Ok(report) => {
            for verdict in &report.verdicts {
                let all_copies: &dyn BackupStore = context.cluster.stores();
                let copies = if verdict.check.is_of_content() {
                    all_copies
                } else {
                    store
                };
                note(copies, &id, verdict).await;
            }
            return Ok(report);
        }
        Err(error @ StoreError::RepositoryLocked { .. }) => return Err(error),
        Err(StoreError::NoSuchBackup(_)) => vec![GONE.to_owned()],
        Err(error) => vec![clip(&chain(&error), 400).into_owned()],
    };
    Ok(VerifyReport {
        id,
        findings,
        archives: vec![],
        verdicts: vec![],
    })
}
