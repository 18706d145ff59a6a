//! The commands. Each declares here what it needs, and returns an answer.

mod adopt;
pub(crate) mod agent;
mod backup;
mod branch;
mod branches;
mod by_server;
mod capture;
mod cat;
mod certs;
mod check;
mod completions;
mod conduct;
mod copy;
mod create;
mod diff;
mod drill;
mod format;
mod generate;
mod hooks;
mod import_config;
mod init;
mod list;
mod onto;
mod pin;
mod power;
mod previous;
mod recover;
mod release;
mod replay;
mod report;
mod repository;
mod restore;
mod role;
mod rotate;
mod schedule;
mod show;
mod show_seed;
mod source;
mod ssh_setup;
mod status;
mod topics;
mod transfer;
mod verify;

use std::path::{Path, PathBuf};

use kbo::cli::discovery::{is_note, locate_with_data};
use kbo::cli::hooks::RunHooks;
use kbo::cli::schedule::mount_failure;
use kbo::cli::text::quoted;
use kbo::discovery::Located;
use kbo::schedule::{Mode, Schedules};
use kbo::types::Config;
use kbo::{Accepts, BackupKind, Cancel, Cluster, Locking};
pub(crate) use kbo::{Error, Outcome};
use source::read;

use crate::answer::Answer;
use crate::args::{BackupArgs, BranchSource, Cli, Command, Global, Only, RestoreArgs, ScheduleAction, ScheduleRoot};
use crate::paint::Tone;
use crate::progress::Progress;
use crate::{interrupt, logging, open, output, terminal};

/// What every command receives.
pub(crate) struct Context {
    pub(crate) cluster: Cluster,
    /// The kbo.toml that was loaded.
    pub(crate) file: PathBuf,
    pub(crate) global: Global,
    /// Shows the progress of runs and other long work.
    pub(crate) progress: Progress,
}

impl Context {
    pub(crate) fn config(&self) -> &Config {
        self.cluster.config()
    }

    fn schedules(&self, args: &ScheduleRoot) -> Schedules {
        Schedules::of(&self.file).in_image(args.root.clone())
    }
}

/// The result of a command.
pub(crate) type Ended = Result<Answer, Error>;

/// Runs a command. Returns the exit code of the process.
pub(crate) async fn run(cli: Cli) -> u8 {
    let answer = dispatch(&cli).await.unwrap_or_else(Answer::from);
    answer.print(cli.global.json)
}

/// What a command needs, and what Ctrl-C does to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Needs {
    /// The store only. No keys, passphrases or certificates are read.
    Store,
    /// The store only, for long work. After Ctrl-C it removes unfinished files.
    StoreLong,
    /// The nodes, without changing them. Ctrl-C ends it at once.
    Look,
    /// The nodes, to change them. Ctrl-C undoes the changes.
    Change,
    /// Like `Change`, and volumes of missing containers may be created.
    ChangeVolumes,
    /// Like `Change`, but the nodes are opened later, with the container definitions from a backup.
    ChangeByBackup,
}

fn for_branch(source: &BranchSource) -> Needs {
    match source.is_live() {
        true => Needs::Change,
        false => Needs::StoreLong,
    }
}

async fn dispatch(cli: &Cli) -> Ended {
    let global = &cli.global;
    source::refuse_restore_of_file(cli).await?;
    let is_without_nodes = |source: &BranchSource| !source.is_live();
    if matches!(cli.command, Command::Capture(_) | Command::Export(_))
        || cli.command.branch_source().is_some_and(is_without_nodes)
    {
        interrupt::note_no_nodes();
    }
    match &cli.command {
        // These commands work without a configuration, or create one.
        Command::Completions(args) => Ok(completions::run(args, global.json)),
        Command::Generate(args) => generate::run(args, global.json),
        Command::ImportConfig(args) => import_config::run(args, global),
        Command::SshSetup(args) => ssh_setup::run(args, global).await,
        Command::Role { instant } => role::run(*instant, global).await,
        Command::Init(args) => init::run(args, global).await,
        Command::Branches(args) => branches::run(args, global).await,
        Command::Capture(args) => capture::run(args, global).await,

        Command::List => on(cli, Needs::Store, list::run).await,
        Command::Show { backup, files } => show::run(cli, backup, *files).await,
        Command::Verify(args) if args.server => on(cli, Needs::Store, async |c| by_server::run(c, args).await).await,
        Command::Report(args) => on(cli, Needs::Store, async |c| report::run(c, args).await).await,
        Command::Verify(args) => read(cli, Needs::Store, &args.backup, verify::run, args).await,
        Command::Topics(args) => read(cli, Needs::Store, &args.backup, topics::run, args).await,
        Command::Cat(args) => read(cli, Needs::Store, &args.backup, cat::run, args).await,
        // It opens the nodes of its target itself.
        Command::Replay(args) => read(cli, Needs::StoreLong, &args.backup, replay::run, args).await,
        Command::Branch(args) => read(cli, for_branch(&args.source), &args.source.backup, branch::run, args).await,
        Command::Image(args) => read(cli, for_branch(&args.source), &args.source.backup, branch::image, args).await,
        Command::Diff(args) => diff::run(cli, args).await,
        Command::Drill(args) => on(cli, Needs::StoreLong, async |c| drill::run(c, args).await).await,
        Command::Rotate(args) => on(cli, Needs::Store, async |c| rotate::run(c, args).await).await,
        Command::Adopt(args) => on(cli, Needs::Store, async |c| adopt::run(c, args).await).await,
        Command::Pin(args) => on(cli, Needs::Store, async |c| pin::pin(c, args).await).await,
        Command::Unpin(args) => on(cli, Needs::Store, async |c| pin::unpin(c, &args.backup).await).await,
        Command::Schedule(args) => on(cli, Needs::Store, async |c| schedule::run(c, args).await).await,
        Command::Export(args) => read(cli, Needs::StoreLong, &args.backup, transfer::export, args).await,
        Command::Import(args) => on(cli, Needs::StoreLong, async |c| transfer::import(c, args).await).await,
        Command::Copy(args) => on(cli, Needs::StoreLong, async |c| copy::run(c, args).await).await,
        Command::Repository(args) => on(cli, Needs::Store, async |c| repository::run(c, &args.action).await).await,

        Command::Check => on(cli, Needs::Look, check::run).await,
        Command::Status(args) => on(cli, Needs::Look, async |c| status::run(c, args).await).await,
        Command::Certs(args) => {
            let needs = match &args.action {
                action if action.is_offline() => Needs::Store,
                action if action.is_deployment() => Needs::Change,
                _ => Needs::Look,
            };
            on(cli, needs, async |c| certs::run(c, &args.action).await).await
        }

        Command::Backup(args) => on(cli, Needs::Change, async |c| backup::run(c, args).await).await,
        Command::Restore(args) => match &args.onto {
            // It opens the nodes of the copy itself, and never those of the original.
            Some(file) => on(cli, Needs::StoreLong, async |c| onto::run(c, args, file).await).await,
            None => on(cli, Needs::Change, async |c| restore::run(c, args).await).await,
        },
        Command::Release(args) => on(cli, Needs::Change, async |c| release::run(c, args).await).await,
        Command::Previous(args) => on(cli, Needs::Change, async |c| previous::run(c, &args.action).await).await,
        Command::Start(args) => on(cli, Needs::Change, async |c| power::start(c, args).await).await,
        Command::Stop(args) => on(cli, Needs::Change, async |c| power::stop(c, args).await).await,
        Command::Restart(args) => on(cli, Needs::Change, async |c| power::restart(c, args).await).await,
        Command::Remove(args) => on(cli, Needs::Change, async |c| power::remove(c, args).await).await,
        Command::Recover => on(cli, Needs::Change, recover::run).await,
        Command::Create(args) => {
            let needs = match args.from {
                Some(_) => Needs::ChangeByBackup,
                None => Needs::Change,
            };
            on(cli, needs, async |c| create::run(c, args).await).await
        }
        Command::Format(args) => {
            let needs = match args.dry_run {
                true => Needs::Change,
                false => Needs::ChangeVolumes,
            };
            on(cli, needs, async |c| format::run(c, args).await).await
        }

        // `main` handles these before it starts the runtime.
        Command::Menu
        | Command::Reset(_)
        | Command::Agent(_)
        | Command::FreezeAgent
        | Command::JobAgent
        | Command::AttachAgent { .. }
        | Command::StoreAgent
        | Command::DrillAgent
        | Command::BranchAgent
        | Command::RelayAgent(_)
        | Command::LogAgent(_)
        | Command::Survey(_) => Err(Error::new(Outcome::Usage, "only kbo itself starts this command")),
    }
}

/// Opens the cluster of kbo.toml and runs a command on it.
async fn on(cli: &Cli, needs: Needs, work: impl AsyncFnOnce(&Context) -> Ended) -> Ended {
    let context = match begin(cli, needs).await {
        Ok(context) => context,
        Err(answer) => return Ok(*answer),
    };
    let ended = match needs {
        // There is nothing to undo.
        Needs::Look | Needs::Store => terminal::interruptible(work(&context)).await,
        _ => work(&context).await,
    };
    if !ended.as_ref().is_ok_and(Answer::is_plain) {
        for (option, name) in cli.global.choosing() {
            output::error_line(&format!(
                "note: commands of kbo in hints need `{option} {}` too",
                quoted(name)
            ));
        }
    }
    let failure = ended.as_ref().err().map(|error| error.outcome);
    if failure != Some(Outcome::Interrupted) {
        hooks::write_metrics(&context, &cli.command, failure == Some(Outcome::Damaged)).await;
    }
    ended.map_err(|error| match &error.hint {
        Some(hint) if kbo::cli::config::names_section(hint) && is_note(&context.file) => {
            let hint = format!("{hint} (`kbo init` writes the kbo.toml of this cluster)");
            error.hint(hint)
        }
        _ => error,
    })
}

/// Opens the cluster. If that fails for a backup, it counts as a failed run: hooks and metrics report it.
async fn begin(cli: &Cli, needs: Needs) -> Result<Context, Box<Answer>> {
    let unmounted = match cli.global.after_failure_of.as_deref().map(mount_failure) {
        None => None,
        Some(Ok(Some(error))) => Some(error),
        // The service has reported its own failure.
        Some(Ok(None)) => return Err(Box::new(Answer::silent(Outcome::Done))),
        Some(Err(error)) => return Err(Box::new(error.into())),
    };
    let mut located = locate_with_data(&cli.global.choice(), &cli.global.with_data).await;
    if let Command::Backup(args) = &cli.command {
        located = located.and_then(|located| located.without_data(&args.without_data));
    }
    let located = match located {
        Ok(located) => located,
        Err(error) => return Err(Box::new(hooks::failed(hooks::without_config(cli), error).await)),
    };
    // This is no failed run of either cluster, so no hook is told of it.
    if (cli.command.replaces_data() || cli.command.is_for_suites())
        && cli.global.choices() == 0
        && let Some(error) = located.ambiguity(cli.global.config.is_some()).await
    {
        return Err(Box::new(error.into()));
    }
    let refusal = unmounted.or(vet(cli, needs, &located).await);
    let Located { config, file, .. } = located.clone();
    let cancel = Cancel::default();
    let prepared = match refusal {
        Some(error) => Err(error),
        None => prepare(cli, needs, config.clone(), file.clone(), cancel.clone()).await,
    };
    let error = match prepared {
        Ok(context) => {
            if matches!(cli.command, Command::Check | Command::Backup(_) | Command::Restore(_))
                || cli.command.branch_source().is_some_and(BranchSource::is_live)
            {
                located.await_start(&context.cluster).await;
            }
            return Ok(context);
        }
        Err(error) => error,
    };
    let is_recorded = !matches!(&cli.command, Command::Copy(args) if !args.is_recorded());
    let job = hooks::job(&cli.command, &file).filter(|_| is_recorded);
    let hooks = job.map(|job| RunHooks::without_cluster(job, &config, cancel));
    Err(Box::new(hooks::failed(hooks, error).await))
}

/// Warns of a choice of cluster that may surprise. Returns why the command cannot work on it.
async fn vet(cli: &Cli, needs: Needs, located: &Located) -> Option<Error> {
    if let Some(text) = &located.warning {
        output::error_spans(&[(Tone::Warning, format!("warning: {text}"))]);
    }
    let needs_containers = match &cli.command {
        Command::Recover => false,
        Command::Replay(args) => args.cluster.is_none() && !args.names_brokers(),
        _ => matches!(needs, Needs::Look | Needs::Change | Needs::ChangeVolumes),
    };
    match (&located.absent, &cli.command) {
        (Some(error), _) if needs_containers => Some(error.clone()),
        (_, Command::Schedule(args))
            if matches!(args.action, ScheduleAction::Install(_))
                && !cli.global.with_data.is_empty()
                && is_note(&located.file) =>
        {
            let hint = format!(
                "write a kbo.toml first: kbo init --with-data {}",
                cli.global.with_data.join(",")
            );
            Some(Error::new(Outcome::Usage, "a schedule does not keep --with-data").hint(hint))
        }
        (_, Command::Check | Command::Backup(_) | Command::Import(_)) => located.fleeting_store().await,
        _ => None,
    }
}

async fn prepare(cli: &Cli, needs: Needs, mut config: Config, file: PathBuf, cancel: Cancel) -> Result<Context, Error> {
    if cli.global.second {
        config = config
            .selecting(kbo::cli::RepositoryName::Second)
            .ok_or_else(Error::no_second)?;
    }
    if let Some(nodes) = cli.command.parallel() {
        config.settings.overlap.nodes = nodes;
    }
    config.settings.allow_restart = cli.command.allows_restart();
    let progress = attend(&cli.global, needs, config.log_file.as_deref(), &cancel)?;
    let mut kbo = open::kbo(config, &cli.global, &progress, cancel);
    if let Command::Backup(args) = &cli.command {
        kbo = backup::configured(kbo, args);
    }
    if matches!(
        cli.command,
        Command::Backup(BackupArgs { full: true, .. }) | Command::Restore(RestoreArgs { full: true, .. })
    ) {
        kbo = kbo.read_all();
    }
    let kbo = match needs {
        Needs::Store | Needs::StoreLong | Needs::ChangeByBackup => kbo.store_alone(),
        Needs::ChangeVolumes => kbo.make_volumes(),
        Needs::Look | Needs::Change => kbo,
    };
    Ok(Context {
        cluster: kbo.open().await?,
        file,
        global: cli.global.clone(),
        progress,
    })
}

/// Sets up the log, Ctrl-C and the display of progress.
fn attend(global: &Global, needs: Needs, log: Option<&Path>, cancel: &Cancel) -> Result<Progress, Error> {
    logging::start(global.verbose, global.quiet, log)?;
    if !matches!(needs, Needs::Look | Needs::Store) {
        interrupt::listen(cancel.clone())
            .map_err(|error| Error::new(Outcome::Usage, format!("cannot install the signal handler: {error}")))?;
    }
    Ok(Progress::new(global.progress, global.quiet))
}

/// The lock options of most commands. They accept nodes that are down, since the command may be meant to start them.
fn locking(purpose: impl Into<String>) -> Locking {
    Locking::new(purpose).accepts(Accepts::NodesDown)
}

/// Warns if other users can read the store. Returns the warning.
async fn readers(context: &Context) -> Vec<String> {
    let warning = context.cluster.store_exposure().await;
    if let Some(text) = warning.as_ref().filter(|_| !context.global.quiet) {
        output::error_spans(&[(Tone::Warning, format!("warning: {text}"))]);
    }
    Vec::from_iter(warning)
}

fn kind_of(only: Option<Only>) -> BackupKind {
    match only {
        None => BackupKind::Cluster,
        Some(Only::Config) => BackupKind::Config,
        Some(Only::Data) => BackupKind::Data,
    }
}

fn mode_of(instant: bool, cold: bool) -> Option<Mode> {
    instant.then_some(Mode::Instant).or(cold.then_some(Mode::Cold))
}
