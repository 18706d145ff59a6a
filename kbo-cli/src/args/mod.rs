//! Command-line arguments.

mod branch;
mod capture;
mod certs;
mod containers;
#[cfg(test)]
mod documents;
mod drill;
mod generate;
pub(crate) mod help;
mod previous;
mod repository;
mod schedule;
mod setup;
mod store;
mod time;
mod topics;

use std::path::PathBuf;

pub(crate) use branch::{BranchArgs, BranchSource, BranchesAction, BranchesArgs, ImageArgs};
pub(crate) use capture::CaptureArgs;
pub(crate) use certs::{CertsAction, CertsArgs, CertsCheckArgs, CertsDeployArgs, CertsMakeArgs, RestartAfter};
use clap::parser::ValueSource;
use clap::{Args, CommandFactory, Parser, Subcommand, ValueEnum};
pub(crate) use containers::{CreateArgs, FormatArgs, OrderArgs, PowerArgs, RestartArgs};
pub(crate) use drill::{DrillArgs, RelayAgentArgs};
pub(crate) use generate::{CompletionsArgs, GenerateArgs, Generated};
use kbo::cli::types::ScheduleName;
use kbo::discovery::Choice;
use kbo::types::BackupName;
pub(crate) use previous::{PreviousAction, PreviousArgs, ReleaseArgs, ReplacedArgs};
pub(crate) use repository::{CopyArgs, CopyTarget, KeyAction, RepositoryAction, RepositoryArgs, RepositoryCheckArgs};
pub(crate) use schedule::{InstallArgs, RemoveArgs, ScheduleAction, ScheduleArgs, ScheduleRoot, Scheduler};
pub(crate) use setup::{ImportConfigArgs, InitArgs, SshSetupArgs, SurveyArgs};
pub(crate) use store::{AdoptArgs, ExportArgs, ImportArgs, PinArgs, ReportArgs, RotateArgs, UnpinArgs, VerifyArgs};
pub(crate) use time::{Bound, Time};
pub(crate) use topics::{CatArgs, DiffArgs, Format, Isolation, ReplayArgs, TopicsArgs};

use crate::progress::ProgressMode;

/// Back up a Kafka cluster and restore it exactly, or give each test a Kafka of its own
#[derive(Debug, Parser)]
#[command(name = "kbo", version, max_term_width = 110)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) global: Global,
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// Options that commands share. Each command takes all, and its help shows those that it uses.
#[derive(Debug, Clone, Args)]
pub(crate) struct Global {
    /// Configuration file [default: ./kbo.toml, ~/.config/kbo/kbo.toml, /etc/kbo/kbo.toml; without any, this folder's Compose project]
    #[arg(long, global = true, env = "KBO_CONFIG", value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Work on the Kafka nodes of this Compose project, without a kbo.toml
    #[arg(long, global = true, value_name = "PROJECT")]
    pub(crate) compose: Option<String>,
    /// Work on the cluster of this Kafka container, without a kbo.toml
    #[arg(long, global = true, value_name = "NAME", conflicts_with = "compose")]
    pub(crate) container: Option<String>,
    /// Work on the Kafka pods of this Kubernetes namespace, without a kbo.toml
    #[arg(long, global = true, value_name = "NAMESPACE")]
    pub(crate) namespace: Option<String>,
    /// Context of kubectl, with --namespace [default: the current one]
    #[arg(long, global = true, value_name = "CONTEXT")]
    pub(crate) context: Option<String>,
    /// Also back up the volumes of this Compose service, such as a database, and with SERVICE:/PATH a directory of its container; later backups do so too, and a restore replaces them
    #[arg(long, global = true, value_name = "SERVICE", value_delimiter = ',')]
    pub(crate) with_data: Vec<String>,
    /// Stop and start nodes even if their command, scripts or ports look as if that did harm
    #[arg(long, global = true, env = "KBO_TRUST_RESTART", value_parser = clap::builder::FalseyValueParser::new())]
    pub(crate) trust_restart: bool,
    /// Work on the backups of the second repository
    // `kbo diff` has an argument with the id `second`.
    #[arg(id = "on_second", long = "second", global = true)]
    pub(crate) second: bool,
    /// Print the result as one JSON document on stdout; progress goes to stderr
    #[arg(long, global = true)]
    pub(crate) json: bool,
    /// Show more detail (-vv for everything)
    #[arg(short, long, global = true, action = clap::ArgAction::Count)]
    pub(crate) verbose: u8,
    /// Print only the result
    #[arg(short, long, global = true, conflicts_with = "verbose")]
    pub(crate) quiet: bool,
    /// How to show progress on stderr
    #[arg(long, global = true, value_enum, default_value_t, value_name = "HOW")]
    pub(crate) progress: ProgressMode,
    /// Pipe with passphrases that were already typed (the menu passes it by itself)
    #[arg(long, global = true, hide = true, value_name = "PIPE")]
    pub(crate) passphrases: Option<PathBuf>,
    /// Do not run; report a failed run if this systemd service lacks a disk (schedules pass it by themselves)
    #[arg(long, hide = true, value_name = "SERVICE")]
    pub(crate) after_failure_of: Option<String>,
}

impl Global {
    /// The choice of `--compose`, `--container` or `--namespace`.
    pub(crate) fn containers(&self) -> Option<Choice> {
        self.compose
            .clone()
            .map(Choice::Compose)
            .or(self.container.clone().map(Choice::Container))
            .or_else(|| {
                let mut pods = kbo::discovery::Pods::named(self.namespace.as_ref()?);
                pods.context.clone_from(&self.context);
                Some(Choice::Namespace(pods))
            })
    }

    /// The options that choose a cluster without a kbo.toml, with their values.
    pub(crate) fn choosing(&self) -> impl Iterator<Item = (&'static str, &String)> {
        let all = [
            ("--compose", &self.compose),
            ("--container", &self.container),
            ("--namespace", &self.namespace),
            ("--context", &self.context),
        ];
        all.into_iter()
            .filter_map(|(option, value)| Some((option, value.as_ref()?)))
    }

    /// Which cluster is meant. Options win over `KBO_CONFIG`.
    pub(crate) fn choice(&self) -> Choice {
        self.containers()
            .or(self.config.clone().map(Choice::File))
            .unwrap_or(Choice::Here)
    }

    /// How many options on the command line choose a cluster. clap would count `KBO_CONFIG` as one.
    pub(crate) fn choices(&self) -> usize {
        let has_file = self.config.is_some()
            && (self.config != std::env::var_os("KBO_CONFIG").map(PathBuf::from)
                || self.containers().is_none() && is_typed("config"));
        usize::from(has_file)
            + self
                .compose
                .iter()
                .chain(&self.container)
                .chain(&self.namespace)
                .count()
    }
}

/// The commands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Check that a backup would succeed: nodes, logins, containers or services, directories, space, clocks, quorum
    Check,
    /// Show the state of the cluster, its last backup and the next one
    Status(ScheduleRoot),
    /// Summarise what is protected, how old and how large it is, rehearsals and failures; also as a page to hand on
    Report(ReportArgs),
    /// Back up the cluster: stop or freeze it briefly, and read its data while it runs again
    Backup(BackupArgs),
    /// Restore a backup: unpack and verify it while the cluster runs, then restart the nodes on it
    Restore(RestoreArgs),
    /// Return to a named backup between tests: restore it without asking, and wait until Kafka serves it
    Reset(ResetArgs),
    /// Start a private Kafka that serves a backup, and print its address or run a command with it
    Branch(BranchArgs),
    /// List the branches of this cluster, or of all clusters where none is meant
    Branches(BranchesArgs),
    /// Make a container image whose Kafka serves a backup, for people and jobs without kbo
    Image(ImageArgs),
    /// Read topics and groups of any Kafka as a client, and write them with their offsets into a seed file
    Capture(CaptureArgs),
    /// Return to the data that a restore replaced, or delete it
    Previous(PreviousArgs),
    /// Give topics their original retention again, which a restore has extended
    Release(ReleaseArgs),
    /// List the backups
    List,
    /// Show the details of a backup or a seed, or what was written to a branch
    Show {
        /// Backup: latest, latest~N, a name, or an id or its prefix; or a seed file, a folder or a running branch
        #[arg(default_value = "latest", value_name = "BACKUP")]
        backup: String,
        /// List the files in every archive
        #[arg(long)]
        files: bool,
    },
    /// Show the topics in a backup, their partitions, and the consumer groups
    Topics(TopicsArgs),
    /// Print the records of a backup, a seed or a branch
    Cat(CatArgs),
    /// Compare two backups, or a backup with the cluster: topics, settings, offsets, records, groups, ACLs and users
    Diff(DiffArgs),
    /// Write the records of topics from a backup into a running cluster; nothing is stopped
    Replay(ReplayArgs),
    /// Verify a backup: every archive and every file in it
    Verify(VerifyArgs),
    /// Rehearse a backup: start it in throwaway containers, and compare every record that it serves
    Drill(DrillArgs),
    /// Delete expired backups and explain why the rest are kept
    Rotate(RotateArgs),
    /// Accept that the cluster was reformatted, with a new cluster id or with its old one
    Adopt(AdoptArgs),
    /// Pin a backup so that it never expires, or give it a name
    Pin(PinArgs),
    /// Unpin a backup so that it can expire; it loses its name
    Unpin(UnpinArgs),
    /// Export a backup as a single file that tar can read
    Export(ExportArgs),
    /// Import an exported backup into the repository, or into the store if there is none
    Import(ImportArgs),
    /// Copy backups to the second repository, or between the store and the repository
    Copy(CopyArgs),
    /// Create, check and maintain the deduplicating repository
    Repository(RepositoryArgs),
    /// Start nodes and then companions in order, waiting until each is operational
    Start(PowerArgs),
    /// Stop companions and then nodes in order
    Stop(PowerArgs),
    /// Restart nodes and companions in order
    Restart(RestartArgs),
    /// Create missing containers and start them in order
    #[command(name = "run")]
    Create(CreateArgs),
    /// Stop nodes in order and remove their containers; data is kept
    Remove(PowerArgs),
    /// Format the log dirs of a new cluster; asks before it deletes data
    Format(FormatArgs),
    /// Clean up after an interrupted run and bring the cluster back
    Recover,
    /// Find Kafka in the containers and systemd services of the nodes, or in the pods of a namespace, and write a kbo.toml for it
    Init(InitArgs),
    /// Set up SSH logins: create a key, confirm host keys, and install the key on every node
    SshSetup(SshSetupArgs),
    /// Print the Role that kbo needs in a Kubernetes namespace, with its service account, for `kubectl apply`
    Role {
        /// Leave out the rights to stop pods; instant backups do not need them
        #[arg(long)]
        instant: bool,
    },
    /// Convert the older tool's config.ini or Ansible inventory into a kbo.toml, and list what is not converted
    ImportConfig(ImportConfigArgs),
    /// Schedule backups with systemd or cron, and show or remove schedules
    Schedule(ScheduleArgs),
    /// Check certificates, create keystores and truststores for Kafka, and deploy them
    Certs(CertsArgs),
    /// Open the menu (also the default when no command is given)
    Menu,
    /// Print shell completions
    Completions(CompletionsArgs),
    /// Generate manual pages, completions or the reference
    #[command(hide = true)]
    Generate(GenerateArgs),
    /// Serve a node over stdin and stdout (kbo starts this on the nodes by itself)
    #[command(hide = true)]
    Agent(AgentArgs),
    /// Freeze a container, and thaw it on request or when its time is up (kbo starts this on the nodes by itself)
    #[command(hide = true)]
    FreezeAgent,
    /// Keep the pod of a Job until its agents are done (kbo starts this in Kubernetes by itself)
    #[command(hide = true)]
    JobAgent,
    /// End a stopping broker's wait for a quorum that is gone (kbo starts this in Kafka's pod by itself)
    #[command(hide = true)]
    AttachAgent {
        /// Kafka's process id
        pid: i32,
    },
    /// Access the store's disk for another process, over stdin and stdout (kbo starts this by itself)
    #[command(hide = true)]
    StoreAgent,
    /// Append stdin to a log file, for another process (kbo starts this by itself)
    #[command(hide = true)]
    LogAgent(LogAgentArgs),
    /// List the Kafka containers of an engine (kbo init starts this on the nodes by itself)
    #[command(hide = true)]
    Survey(SurveyArgs),
    /// Hold the containers of a rehearsal (kbo drill starts this in a container by itself)
    #[command(hide = true)]
    DrillAgent,
    /// Host branches (kbo branch starts this in a container by itself)
    #[command(hide = true)]
    BranchAgent,
    /// Connect stdin and stdout with an engine (kbo drill starts this on a host by itself)
    #[command(hide = true)]
    RelayAgent(RelayAgentArgs),
}

impl Command {
    /// The command that this one is another name for, or itself.
    pub(crate) fn unaliased(self) -> Self {
        match self {
            Self::Repository(RepositoryArgs {
                action: RepositoryAction::Copy(args),
            }) => Self::Copy(args),
            Self::Reset(args) => Self::Restore(RestoreArgs {
                backup: Some(args.backup),
                is_reset: true,
                yes: true,
                only: args.only.map(|_| Only::Data),
                full: args.full,
                dry_run: args.dry_run,
                replace_config: args.replace_config,
                other_cluster: args.other_cluster,
                kafka_only: args.kafka_only,
                let_expire: args.let_expire,
                wait: args.wait,
                order: args.order,
                ..RestoreArgs::default()
            }),
            command => command,
        }
    }

    /// Whether `--second` means anything to it. New backups always go to the first repository.
    pub(crate) fn works_on_second(&self) -> bool {
        match self {
            Command::List | Command::Show { .. } | Command::Verify(_) | Command::Repository(_) => true,
            Command::Topics(_) | Command::Cat(_) | Command::Diff(_) | Command::Replay(_) => true,
            Command::Rotate(_) | Command::Pin(_) | Command::Unpin(_) | Command::Export(_) => true,
            Command::Restore(_) | Command::Create(_) | Command::Drill(_) => true,
            Command::Copy(args) => args.to != CopyTarget::Second,
            _ => self.branch_source().is_some_and(|source| !source.is_live()),
        }
    }

    /// Whether it can stop, freeze or write to a cluster.
    pub(crate) fn may_change_cluster(&self) -> bool {
        match self {
            Command::Backup(_) | Command::Restore(_) | Command::Reset(_) | Command::Previous(_) => true,
            Command::Release(_) | Command::Replay(_) | Command::Recover | Command::Certs(_) => true,
            Command::Start(_) | Command::Stop(_) | Command::Restart(_) => true,
            Command::Create(_) | Command::Remove(_) | Command::Format(_) => true,
            _ => self.branch_source().is_some_and(BranchSource::is_live),
        }
    }

    /// What a branch or an image is to be made of.
    pub(crate) fn branch_source(&self) -> Option<&BranchSource> {
        match self {
            Command::Branch(BranchArgs { source, .. }) | Command::Image(ImageArgs { source, .. }) => Some(source),
            _ => None,
        }
    }

    /// Whether it replaces or deletes what is on the nodes.
    pub(crate) fn replaces_data(&self) -> bool {
        match self {
            Command::Restore(_) | Command::Previous(_) | Command::Replay(_) | Command::Release(_) => true,
            Command::Format(_) | Command::Remove(_) => true,
            Command::Create(args) => args.recreate,
            Command::Stop(args) => args.force,
            Command::Certs(args) => args.action.is_deployment(),
            _ => false,
        }
    }

    /// Whether test suites run it. They restart a cluster or decide by its answer, and nobody would read a warning that it is the wrong one.
    pub(crate) fn is_for_suites(&self) -> bool {
        match self {
            Command::Show { backup, .. } | Command::Unpin(UnpinArgs { backup }) => backup.parse::<BackupName>().is_ok(),
            Command::Pin(args) => args.name.is_some(),
            Command::Backup(args) => args.name.is_some(),
            Command::Restore(args) => args.is_reset,
            Command::Branch(_) | Command::Image(_) => true,
            _ => false,
        }
    }

    /// The value of `--parallel`, for commands that have it.
    pub(crate) fn parallel(&self) -> Option<usize> {
        let order = match self {
            Command::Backup(args) => &args.order,
            Command::Restore(args) => &args.order,
            Command::Previous(PreviousArgs {
                action: PreviousAction::Restore(args),
            }) => &args.order,
            Command::Start(args) | Command::Stop(args) | Command::Remove(args) => &args.order,
            Command::Restart(args) => &args.power.order,
            Command::Create(args) => &args.order,
            _ => return None,
        };
        order.parallel
    }

    /// Whether it has `--allow-restart`.
    pub(crate) fn allows_restart(&self) -> bool {
        match self {
            Command::Restore(args) => args.allow_restart,
            Command::Previous(PreviousArgs {
                action: PreviousAction::Restore(args),
            }) => args.allow_restart,
            _ => false,
        }
    }
}

/// The subcommand of this process as typed, such as `schedule install`. `None` if the arguments do not name one.
pub(crate) fn called() -> Option<String> {
    let matches = Cli::command().ignore_errors(true).try_get_matches().ok()?;
    let (mut names, mut at) = (vec![], &matches);
    while let Some((name, below)) = at.subcommand() {
        names.push(name);
        at = below;
    }
    (!names.is_empty()).then(|| names.join(" "))
}

/// Whether a global option is on the command line.
fn is_typed(option: &str) -> bool {
    let matches = Cli::command().try_get_matches();
    matches.is_ok_and(|matches| matches.value_source(option) == Some(ValueSource::CommandLine))
}

/// Arguments of `kbo agent`.
#[derive(Debug, Args)]
pub(crate) struct AgentArgs {
    /// Treat the client as gone after this many seconds without a message
    #[arg(long, value_name = "SECONDS", default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) silence: u64,
}

/// Arguments of `kbo log-agent`.
#[derive(Debug, Args)]
pub(crate) struct LogAgentArgs {
    /// File to append to
    pub(crate) file: PathBuf,
}

/// One of the two datasets of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Only {
    /// The configuration directories.
    Config,
    /// Kafka's log.dirs.
    Data,
}

#[derive(Debug, Default, Args)]
pub(crate) struct BackupArgs {
    /// Keep the backup under this name, which works wherever an id does. An earlier backup loses the name. The backup is cold if a stop is harmless, and else instant
    #[arg(long, value_name = "NAME")]
    pub(crate) name: Option<BackupName>,
    /// Back up only this dataset; configuration alone needs no stop
    #[arg(long, value_enum)]
    pub(crate) only: Option<Only>,
    /// Freeze all nodes for some milliseconds instead of stopping them, or else fail [default: backup.mode of kbo.toml, else instant where that is possible]
    #[arg(long, conflicts_with = "cold")]
    pub(crate) instant: bool,
    /// Stop the nodes in order for the backup and start them again, even if producers without acks=all could lose records
    #[arg(long)]
    pub(crate) cold: bool,
    /// Read all data again, also those that the previous backup in the repository has
    #[arg(long)]
    pub(crate) full: bool,
    /// Print the plan without running it
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Leave the data of this Compose service out of this and later backups, after an earlier --with-data
    #[arg(long, value_name = "SERVICE", value_delimiter = ',')]
    pub(crate) without_data: Vec<String>,
    /// Accept nodes that did not stop cleanly; the backup is marked as unclean
    #[arg(long)]
    pub(crate) allow_unclean: bool,
    /// Back up a degraded cluster: a dead broker, an offline log dir, partitions without a leader
    #[arg(long)]
    pub(crate) allow_degraded: bool,
    #[command(flatten)]
    pub(crate) order: OrderArgs,
    /// Wait this long if another run holds the lock
    #[arg(long, value_name = "SECONDS", default_value_t = 0)]
    pub(crate) wait: u32,
    /// Schedule that started this run
    #[arg(long, value_name = "NAME", hide = true)]
    pub(crate) schedule: Option<ScheduleName>,
}

#[derive(Debug, Args)]
pub(crate) struct ResetArgs {
    /// Backup: a name from `kbo backup --name`, latest, latest~N, or an id or its prefix
    #[arg(value_name = "BACKUP")]
    backup: String,
    /// Print the plan without running it
    #[arg(long)]
    dry_run: bool,
    /// Fetch the whole backup, and reuse nothing that the nodes have
    #[arg(long)]
    full: bool,
    /// Leave the configuration as it is
    #[arg(long, value_parser = ["data"], conflicts_with = "replace_config")]
    only: Option<String>,
    /// Accepted as for a restore; a reset never asks
    #[arg(short = 'y', long = "yes", hide = true)]
    _yes: bool,
    /// Also replace the configuration directories that are not empty, such as mounted secrets
    #[arg(long)]
    replace_config: bool,
    /// Allow a backup of another cluster id, or replacing another node's data
    #[arg(long)]
    other_cluster: bool,
    /// Leave the data of companions as they are; they still stop and start
    #[arg(long)]
    kafka_only: bool,
    /// Let Kafka delete the records and offsets that have expired since the backup, instead of extending their retention
    #[arg(long)]
    let_expire: bool,
    /// Wait this long if another run holds the lock
    #[arg(long, value_name = "SECONDS", default_value_t = 0)]
    wait: u32,
    #[command(flatten)]
    order: OrderArgs,
}

#[derive(Debug, Default, Args)]
pub(crate) struct RestoreArgs {
    /// Backup: latest, latest~N, a name, or an id or its prefix
    #[arg(value_name = "BACKUP", required_unless_present = "at")]
    pub(crate) backup: Option<String>,
    /// Instead of BACKUP: the newest good backup that began at or before this time, such as 2026-11-22T03:00:00Z or "10 min ago"
    #[arg(long, value_name = "TIME", conflicts_with = "backup")]
    pub(crate) at: Option<Time>,
    #[arg(skip)]
    pub(crate) is_reset: bool,
    /// Restore only these topics, with their offsets and configuration; all others stay as they are
    #[arg(long, help_heading = "Single topics", value_name = "NAME", num_args = 1.., conflicts_with_all = ["only", "keep_previous", "discard_previous", "other_cluster"])]
    pub(crate) topic: Vec<String>,
    /// With --topic: give all groups the backup's offsets in these topics, also where their own are still valid
    #[arg(long, help_heading = "Single topics", requires = "topic", conflicts_with_all = ["only", "keep_previous", "discard_previous", "other_cluster"])]
    pub(crate) groups: bool,
    /// With --topic: leave out each partition's tail, from this time or offset on: 2026-11-22T03:00:00Z, 10m, 1500, or by partition 0=1500,2=1320
    #[arg(long, help_heading = "Single topics", value_name = "TIME|OFFSET", requires = "topic", conflicts_with_all = ["onto", "only", "keep_previous", "discard_previous", "other_cluster", "replace_config"])]
    pub(crate) until: Option<Bound>,
    /// With --topic: restart the brokers although other topics could lose records
    #[arg(long, help_heading = "Single topics", requires = "topic")]
    pub(crate) allow_restart: bool,
    /// Restore onto the nodes of this other kbo.toml: a clone that can run beside the cluster
    #[arg(long, help_heading = "A clone", value_name = "FILE", conflicts_with_all = ["topic", "only", "keep_previous", "discard_previous"])]
    pub(crate) onto: Option<PathBuf>,
    /// With --onto: give the clone a cluster id of its own, that of its kbo.toml or a random one
    #[arg(long, help_heading = "A clone", requires = "onto")]
    pub(crate) new_cluster_id: bool,
    /// With --onto: run all nodes in this image; a backup of services needs one
    #[arg(long, help_heading = "A clone", value_name = "IMAGE", requires = "onto")]
    pub(crate) image: Option<String>,
    /// Restore only this dataset
    #[arg(long, value_enum)]
    pub(crate) only: Option<Only>,
    /// Print the plan without running it
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub(crate) yes: bool,
    /// Also replace the configuration directories that are not empty, such as mounted secrets
    #[arg(long, conflicts_with_all = ["topic", "onto", "only"])]
    pub(crate) replace_config: bool,
    /// Fetch the whole backup, and reuse nothing that the nodes have
    #[arg(long)]
    pub(crate) full: bool,
    /// Keep the replaced data until `kbo previous discard`
    #[arg(long)]
    pub(crate) keep_previous: bool,
    /// Delete the replaced data at the end, even on nodes that were not started or are not ready
    #[arg(long, conflicts_with = "keep_previous")]
    pub(crate) discard_previous: bool,
    /// Let Kafka delete the records and offsets that have expired since the backup, instead of extending their retention
    #[arg(long)]
    pub(crate) let_expire: bool,
    /// Allow a backup of another cluster id, or replacing another node's data
    #[arg(long)]
    pub(crate) other_cluster: bool,
    /// Leave the data of companions as they are; they still stop and start
    #[arg(long)]
    pub(crate) kafka_only: bool,
    /// Wait this long if another run holds the lock
    #[arg(long, value_name = "SECONDS", default_value_t = 0, conflicts_with = "onto")]
    pub(crate) wait: u32,
    #[command(flatten)]
    pub(crate) order: OrderArgs,
}
