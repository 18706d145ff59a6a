//! Arguments of the commands for branches and images.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use kbo::branch::Branching;

#[derive(Debug, Args)]
pub(crate) struct BranchArgs {
    #[command(flatten)]
    pub(crate) source: BranchSource,
    /// Start without any topics, in place of a backup
    #[arg(long, conflicts_with = "backup")]
    pub(crate) empty: bool,
    /// Capture the branch into this seed once the command has succeeded; a name that ends in / gives a folder of text
    #[arg(long, value_name = "FILE", requires = "command")]
    pub(crate) save: Option<PathBuf>,
    /// Replace the seed of --save if it exists
    #[arg(long, requires = "save")]
    pub(crate) force: bool,
    /// Listen on this network of the engine instead of 127.0.0.1, for clients in containers
    #[arg(long, value_name = "NETWORK")]
    pub(crate) network: Option<String>,
    /// The name by which clients find the branch; with --network, containers use it, and 127.0.0.1 is served too
    #[arg(long, value_name = "NAME")]
    pub(crate) hostname: Option<String>,
    /// Listen on this port, where the clients of an earlier Kafka can write too [default: a new one; 9092 for a name on a network]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) port: Option<u16>,
    /// Listen on all interfaces of the engine's machine, without a password
    #[arg(long)]
    pub(crate) publish: bool,
    /// Let every user of this machine connect, even if only you may read the backup or the file
    #[arg(long)]
    pub(crate) all_users: bool,
    /// Set SCHEMA_REGISTRY_URL even if the seed has no schemas; a new id may be one that its old records name
    #[arg(long)]
    pub(crate) with_registry: bool,
    /// Keep the branch and its template until you remove them, also after a command
    #[arg(long)]
    pub(crate) keep: bool,
    /// If the command fails, keep the branch until it is idle
    #[arg(long, env = "KBO_KEEP_FAILED", value_parser = clap::builder::FalseyValueParser::new())]
    pub(crate) keep_failed: bool,
    /// Remove the branch after this long without a client, and its template after this long without a branch
    #[arg(long, value_name = "SECONDS", default_value_t = Branching::default().idle.as_secs(), value_parser = clap::value_parser!(u64).range(1..), conflicts_with = "keep")]
    pub(crate) idle: u64,
    /// Run this with the addresses in KAFKA_BOOTSTRAP_SERVERS and SCHEMA_REGISTRY_URL, then remove the branch and end with the command's exit code
    #[arg(last = true, value_name = "COMMAND")]
    pub(crate) command: Vec<OsString>,
}

#[derive(Debug, Args)]
pub(crate) struct BranchSource {
    /// Backup: latest, latest~N, a name, an id or its prefix, or live for an instant backup of now that is not kept; or a seed file, a folder or a running branch
    #[arg(default_value = "latest", value_name = "BACKUP")]
    pub(crate) backup: String,
    /// Use this image instead of the brokers' own; a backup of services needs one
    #[arg(long, value_name = "IMAGE")]
    pub(crate) image: Option<String>,
    /// Let Kafka delete and compact records as their topics say
    #[arg(long)]
    pub(crate) let_expire: bool,
    /// Give the broker a setting, such as auto.create.topics.enable=false; repeat it for more
    #[arg(long, value_name = "KEY=VALUE", value_parser = super::topics::setting)]
    pub(crate) set: Vec<(String, String)>,
    /// Keep the records in the configuration topic of Kafka Connect; they have passwords, and a worker would run the connectors
    #[arg(long)]
    pub(crate) connect_configs: bool,
}

impl BranchSource {
    pub(crate) fn is_live(&self) -> bool {
        self.backup == kbo::cli::branch::LIVE
    }
}

#[derive(Debug, Args)]
pub(crate) struct ImageArgs {
    #[command(flatten)]
    pub(crate) source: BranchSource,
    /// Name of the new image, such as shop-kafka:4.1.1
    #[arg(long, short, value_name = "NAME")]
    pub(crate) tag: String,
}

#[derive(Debug, Args)]
pub(crate) struct BranchesArgs {
    #[command(subcommand)]
    pub(crate) action: Option<BranchesAction>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum BranchesAction {
    /// Take a branch back to its seed, at the same address; create its clients again afterwards
    Reset {
        /// Name or address of the branch
        #[arg(value_name = "NAME")]
        name: String,
    },
    /// Remove branches with all that was written to them
    Remove {
        /// Names or addresses of branches
        #[arg(value_name = "NAME", required_unless_present = "all")]
        names: Vec<String>,
        /// Remove all that `kbo branches` lists, with the templates and their containers
        #[arg(long, conflicts_with = "names")]
        all: bool,
    },
}
