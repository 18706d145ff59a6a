//! `kbo export`, `kbo import`

use std::fs::File;
use std::io::{IsTerminal, Read};
use std::path::Path;
use std::sync::Arc;

use jiff::Timestamp;
use kbo::{Wanted, Which, new_pin};
use kbo_archive::store::{Transfer, export, export_to_file};
use kbo_core::belonging::Belonging;
use kbo_core::cancel::Urgency;
use kbo_core::health::Verdict;
use kbo_core::manifest::{ArchiveRecord, Manifest};
use kbo_core::orchestrator::note;
use kbo_core::ports::store::{BackupStore, StoreError};
use kbo_core::ports::stream::StreamError;
use kbo_core::ports::whole::MANIFEST;
use kbo_core::text::human;
use serde::Serialize;

use super::{Context, Ended, Error, Outcome, repository, show};
use crate::answer::Answer;
use crate::args::{ExportArgs, ImportArgs};

#[derive(Serialize)]
struct TransferOutput<'a> {
    cluster: &'a str,
    file: String,
    stored_bytes: u64,
    pinned: bool,
}

pub(super) async fn export_backup(context: &Context, args: &ExportArgs) -> Ended {
    let found = show::found(context, &args.backup, Wanted::WholeOrAny).await?;
    let (id, bytes) = (found.id, found.stored_bytes);
    let to_stdout = args.file == Path::new("-");
    if to_stdout && context.global.json {
        let why = "--json and the exported file cannot both go to standard output";
        return Err(Error::new(Outcome::Usage, why));
    }
    if to_stdout && std::io::stdout().is_terminal() {
        let why = "standard output is a terminal; redirect it to a file or a pipe";
        return Err(Error::new(Outcome::Usage, why));
    }
    let cluster = &context.cluster;
    let (store, how, bytes): (Arc<dyn BackupStore>, Transfer, u64) = match cluster.stores().which(&id).await? {
        Which::Store => (cluster.local_store().backups(), transfer(context), bytes),
        // Its archives are compressed during the export, so their size is not known in advance.
        Which::Repository => {
            let how = transfer(context).compressed(cluster.compression());
            (Arc::new(repository::store(context)?), how, 0)
        }
    };
    let task = context.progress.task(format!("exporting {id}"), bytes);
    let manifest = if to_stdout {
        let exporting = export(&*store, &id, Box::new(std::io::stdout()), &how);
        unless_hurried(context, exporting).await
    } else {
        let exporting = export_to_file(&*store, &id, &args.file, args.force, &how);
        unless_hurried(context, exporting).await
    };
    drop(task);
    // Listings read the manifest themselves, and a sound one may be too large for an export.
    let is_of_manifest =
        matches!(&manifest, Err(StoreError::Format { path, .. }) if Path::new(path).ends_with(MANIFEST));
    if let Some(verdict) = Verdict::of_reading("export", manifest.as_ref().err()).filter(|_| !is_of_manifest) {
        note(&*store, &id, &verdict).await;
    }
    let manifest = manifest.map_err(|error| match error {
        StoreError::Taken(file) => {
            Error::new(Outcome::Usage, format!("{file} already exists")).hint("--force overwrites it")
        }
        StoreError::Format { .. } => Error::from(error).hint(format!("nothing was exported; run `kbo verify {id}`")),
        error => error.into(),
    })?;
    let verdict = format!(
        "backup {id} exported: {} archives, {}, all matching the manifest",
        manifest.archives.len(),
        human(manifest.stored_bytes())
    );
    Ok(answer(&manifest, &args.file, false, verdict))
}

pub(super) async fn import(context: &Context, args: &ImportArgs) -> Ended {
    let store = context.cluster.local_store();
    let to = match (args.to, &context.config().storage.repository) {
        (Some(to), _) => to.into(),
        (None, Some(_)) => Which::Repository,
        (None, None) => Which::Store,
    };
    let how = transfer(context);
    let pin = args.pin.then(|| new_pin(&args.reason)).transpose()?;
    // Without a recorded cluster id, the newest backup determines it. An imported backup must not do that.
    let cluster = &context.cluster;
    if let Some(id) = cluster.identity(&cluster.backups().await?).await?.id
        && store.control().adopted_id(cluster.name()).await?.is_none()
    {
        store.control().adopt(cluster.name(), &id).await?;
    }
    // The size of a pipe is unknown.
    let bytes = std::fs::metadata(&args.file).map_or(0, |file| file.len());
    let task = context
        .progress
        .task(format!("importing {}", args.file.display()), bytes);
    let from = input(&args.file)?;
    let imported = match to {
        Which::Store => unless_hurried(context, store.import(from, pin.as_ref(), &how)).await,
        Which::Repository => {
            let repository = repository::store(context)?;
            unless_hurried(context, repository.import(from, pin.as_ref(), &how)).await
        }
    };
    drop(task);
    let manifest = imported.map_err(|error| match error {
        StoreError::Taken(id) => {
            let text = format!("the {} already has a backup {id}; nothing was changed", to.as_str());
            Error::new(Outcome::Usage, text)
        }
        error => error.into(),
    })?;
    let id = &manifest.id;
    let listed = cluster.backups().await?;
    let belonging = cluster.identity(&listed).await?.of(&manifest);
    let is_ours = belonging == Belonging::Own;
    let of_others = match belonging {
        Belonging::Own => String::new(),
        Belonging::OtherId(id) => format!(" of another cluster id ({id})"),
        Belonging::OtherName(name) => format!(" of the cluster {name}, not of {}", context.config().cluster_name),
    };
    let days = Timestamp::now().duration_since(manifest.created).as_secs() / (24 * 3600);
    let is_old = days >= i64::from(context.config().retention.of(manifest.kind).days);
    let goes = if is_old && is_ours && !args.pin {
        format!("; it is {days} days old, and the next rotation may delete it; to keep it, run `kbo pin {id}`")
    } else {
        String::new()
    };
    let verdict = format!(
        "backup {id}{of_others} imported: {} archives, {}, all matching the manifest{goes}",
        manifest.archives.len(),
        human(manifest.stored_bytes())
    );
    Ok(answer(&manifest, &args.file, args.pin, verdict))
}

fn input(file: &Path) -> Result<Box<dyn Read + Send>, Error> {
    if file == Path::new("-") {
        return Ok(Box::new(std::io::stdin()));
    }
    match File::open(file) {
        Ok(file) => Ok(Box::new(file)),
        Err(error) => {
            let text = format!("cannot open {}: {error}", file.display());
            Err(Error::new(Outcome::Usage, text))
        }
    }
}

/// Options of a transfer: Ctrl-C ends it, and its progress is shown.
fn transfer(context: &Context) -> Transfer {
    let progress = context.progress.clone();
    let told = move |archive: &ArchiveRecord, done: u64| progress.moved(&archive.name, done);
    Transfer::new(context.cluster.cancel().clone(), Arc::new(told))
}

/// After the first Ctrl-C a transfer ends by itself and removes unfinished files. If it waits for a pipe without
/// data, the second one ends it.
async fn unless_hurried(
    context: &Context,
    work: impl Future<Output = Result<Manifest, StoreError>>,
) -> Result<Manifest, StoreError> {
    let cancel = context.cluster.cancel();
    let interrupted = || StoreError::from(StreamError::Interrupted);
    tokio::select! {
        done = work => done.map_err(|error| if cancel.is_asked() { interrupted() } else { error }),
        () = cancel.reached(Urgency::Hurry) => Err(interrupted()),
    }
}

fn answer(manifest: &Manifest, file: &Path, pinned: bool, verdict: String) -> Answer {
    let data = TransferOutput {
        cluster: manifest.cluster.as_str(),
        file: file.display().to_string(),
        stored_bytes: manifest.stored_bytes(),
        pinned,
    };
    let answer = Answer::new(Outcome::Done, &data)
        .about(Some(&manifest.id))
        .verdict(verdict);
    // Standard output may carry the exported backup.
    match file == Path::new("-") {
        true => answer.aside(),
        false => answer,
    }
}
