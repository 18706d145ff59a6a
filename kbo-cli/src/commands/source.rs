//! The commands that read one backup, and take a seed file in its place.

use std::path::Path;

use kbo::backups::Contents;
use kbo::discovery::locate;
use kbo::seed::Seed;
use kbo::{Cancel, Wanted};

use super::{Context, Ended, Error, Needs, Outcome};
use crate::args::{Cli, Command, Global, RestoreArgs};
use crate::progress::Progress;
use crate::{open, terminal};

/// What such a command receives.
pub(super) struct Reading<'a> {
    pub(super) source: Source<'a>,
    pub(super) global: &'a Global,
    pub(super) progress: Progress,
    pub(super) cancel: Cancel,
}

pub(super) enum Source<'a> {
    /// With the backup as the user has named it.
    Cluster(&'a Context, &'a str),
    File(Seed),
}

impl Reading<'_> {
    pub(super) async fn contents(&self, by: &str) -> Result<Contents, Error> {
        match &self.source {
            Source::Cluster(context, backup) => super::topics::seen(context, backup, by).await,
            Source::File(seed) => seed.contents().await,
        }
    }

    /// How messages and hints name the backup with this id.
    pub(super) fn name(&self, id: &impl ToString) -> String {
        match &self.source {
            Source::Cluster(..) => id.to_string(),
            Source::File(seed) => seed.to_string(),
        }
    }
}

/// Runs a command on the backup or the file that `text` names.
pub(super) async fn read<A>(
    cli: &Cli,
    needs: Needs,
    text: &str,
    work: impl AsyncFnOnce(&Reading<'_>, &A) -> Ended,
    args: &A,
) -> Ended {
    let work = async |reading: &Reading<'_>| work(reading, args).await;
    let global = &cli.global;
    let seed = if matches!(&cli.command, Command::Branch(args) if args.empty) {
        Seed::empty().await?
    } else if Box::pin(is_file(text, global)).await? {
        Seed::open(text).await?
    } else {
        let on_cluster = async |context: &Context| {
            let (progress, cancel) = (context.progress.clone(), context.cluster.cancel().clone());
            work(&Reading {
                source: Source::Cluster(context, text),
                global,
                progress,
                cancel,
            })
            .await
        };
        return super::on(cli, needs, on_cluster).await;
    };
    let cancel = Cancel::default();
    let progress = super::attend(global, needs, None, &cancel)?;
    let reading = Reading {
        source: Source::File(seed.program_is_this().cancel(cancel.clone())),
        global,
        progress,
        cancel,
    };
    if needs == Needs::Store {
        terminal::interruptible(work(&reading)).await
    } else {
        work(&reading).await
    }
}

/// Refuses a file in the place of a backup that is to be restored, and the import of a capture, even without a configuration.
pub(super) async fn refuse_restore_of_file(cli: &Cli) -> Result<(), Error> {
    if let Command::Import(args) = &cli.command
        && args.file.as_os_str() != "-"
        && args.file.is_file()
    {
        return match Seed::open(&args.file).await {
            Ok(seed) => refuse_capture(&seed),
            Err(_) => kbo::cli::seed::mangled(&args.file).map_or(Ok(()), Err),
        };
    }
    let Command::Restore(RestoreArgs { backup: Some(text), .. }) = &cli.command else {
        return Ok(());
    };
    if !Path::new(text).is_file() || !Box::pin(is_file(text, &cli.global)).await? {
        return Ok(());
    }
    let (seed, file) = (Seed::open(text).await?, kbo::cli::text::quoted(text));
    refuse_capture(&seed)?;
    Err(Error::new(
        Outcome::Usage,
        format!("{seed} is a file, and kbo restores from its store"),
    )
    .hint(format!("run `kbo import {file}`, and restore {}", seed.id())))
}

fn refuse_capture(seed: &Seed) -> Result<(), Error> {
    if !seed.is_capture() {
        return Ok(());
    }
    let text = format!("{seed} is a capture, which has no node's files to restore");
    Err(Error::new(Outcome::Usage, text).hint(format!(
        "`kbo replay {} --all-topics` writes its records into the cluster",
        kbo::cli::text::quoted(&seed.to_string())
    )))
}

/// What names a backup wins over a file. No backup has a slash.
async fn is_file(text: &str, global: &Global) -> Result<bool, Error> {
    let exists = Path::new(text).is_file();
    if text.contains('/') || matches!(text, "latest" | kbo::cli::branch::LIVE) || !exists && !text.ends_with(".tar") {
        return Ok(text.contains('/'));
    }
    let doubt = |error: Error| error.hint(format!("if you mean a file, write ./{text}"));
    let config = match locate(&global.choice()).await {
        Err(_) if global.choices() == 0 && kbo::cli::config::is_absent() => return Ok(true),
        _ if !exists || global.second => return Ok(false),
        located => located.map_err(doubt)?.config,
    };
    let kbo = open::kbo(config, global, &Progress::new(global.progress, true), Cancel::default());
    match kbo
        .store_alone()
        .open()
        .await
        .map_err(doubt)?
        .find(text, Wanted::WholeOrAny)
        .await
    {
        Ok(_) => Ok(false),
        Err(error) if error.outcome == Outcome::Usage => Ok(true),
        Err(error) => Err(doubt(error)),
    }
}
