//! The commands that read one backup, and take a seed file, a folder or a running branch in its place.

use std::path::Path;

use kbo::backups::Contents;
use kbo::cli::branch::{Branches, Extent, Running};
use kbo::discovery::locate;
use kbo::seed::Seed;
use kbo::{Cancel, Wanted};

use super::{Context, Ended, Error, Needs, Outcome};
use crate::args::{Cli, Command, Global, RestoreArgs};
use crate::progress::Progress;
use crate::{open, output, terminal};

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
    Seed(Seed),
}

/// What a word on the command line names.
pub(super) enum Named {
    /// Only the store can tell whether it has one.
    Backup,
    Path,
    Branch(Box<Running>),
}

impl Reading<'_> {
    pub(super) async fn contents(&self, by: &str) -> Result<Contents, Error> {
        match &self.source {
            Source::Cluster(context, backup) => super::topics::seen(context, backup, by).await,
            Source::Seed(seed) => seed.contents().await,
        }
    }

    /// How messages and hints name the backup with this id.
    pub(super) fn name(&self, id: &impl ToString) -> String {
        match &self.source {
            Source::Cluster(..) => id.to_string(),
            Source::Seed(seed) => seed.to_string(),
        }
    }
}

impl Named {
    /// A file or a folder wins over a branch, and a backup over a file or a folder without a slash.
    pub(super) async fn by(text: &str, global: &Global) -> Result<Self, Error> {
        if Box::pin(is_path(text, global)).await? {
            return Ok(Self::Path);
        }
        let is_address = text
            .rsplit_once(':')
            .is_some_and(|(_, port)| port.parse::<u16>().is_ok());
        let tag = text.rsplit_once('-').map_or("", |(_, tag)| tag);
        if !is_address && (tag.len() != 8 || !tag.bytes().all(|digit| digit.is_ascii_hexdigit())) {
            return Ok(Self::Backup);
        }
        // The search for a cluster takes longer than reading a branch, and only tells of another engine.
        let mut found = Branches::all().find(text).await;
        let has_config = global.choices() > 0 || !kbo::cli::config::is_absent();
        if !matches!(found, Ok(Some(_)))
            && let Ok(branches) = Box::pin(Branches::chosen(&global.choice())).await
        {
            found = branches.find(text).await;
        }
        match found {
            Ok(Some(branch)) => Ok(Self::Branch(Box::new(branch))),
            // A backup can have a name such as `nightly-20270108`.
            _ if !is_address && (has_config || Box::pin(locate(&global.choice())).await.is_ok()) => Ok(Self::Backup),
            Ok(None) => {
                Err(Error::new(Outcome::Usage, format!("there is no branch {text}"))
                    .hint("`kbo branches` shows the names"))
            }
            Err(error) => Err(error),
        }
    }

    /// `None` for a backup.
    pub(super) async fn seed(self, text: &str, extent: Extent) -> Result<Option<Seed>, Error> {
        let seed = match self {
            Self::Branch(branch) => Box::pin(branch.read(extent)).await?,
            _ if extent == Extent::New => {
                let error = Error::new(
                    Outcome::Usage,
                    format!("--new is for a running branch, and {text} is none"),
                );
                return Err(error.hint("`kbo branches` shows the names"));
            }
            Self::Path => Seed::open(text).await?,
            Self::Backup => return Ok(None),
        };
        output::warnings(seed.warnings());
        Ok(Some(seed))
    }
}

/// Runs a command on what `text` names.
pub(super) async fn read<A>(
    cli: &Cli,
    needs: Needs,
    text: &str,
    work: impl AsyncFnOnce(&Reading<'_>, &A) -> Ended,
    args: &A,
) -> Ended {
    let work = async |reading: &Reading<'_>| work(reading, args).await;
    let global = &cli.global;
    let seed = match &cli.command {
        Command::Branch(args) if args.empty => Some(Seed::empty().await?),
        command => {
            let extent = if matches!(command, Command::Cat(args) if args.new) {
                Extent::New
            } else {
                Extent::All
            };
            Named::by(text, global).await?.seed(text, extent).await?
        }
    };
    let Some(seed) = seed else {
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
        source: Source::Seed(seed.program_is_this().cancel(cancel.clone())),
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
    if !Path::new(text).exists() || !Box::pin(is_path(text, &cli.global)).await? {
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

/// No backup has a slash.
async fn is_path(text: &str, global: &Global) -> Result<bool, Error> {
    let exists = Path::new(text).is_file() || Path::new(text).is_dir();
    if text.contains('/') || matches!(text, "latest" | kbo::cli::branch::LIVE) || !exists && !text.ends_with(".tar") {
        return Ok(text.contains('/'));
    }
    let doubt = |error: Error| error.hint(format!("if you mean a file or a folder, write ./{text}"));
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
