//! Arguments of `kbo drill`.

use std::path::PathBuf;

use clap::Args;
use kbo::cli::types::ScheduleName;

#[derive(Debug, Args)]
pub(crate) struct DrillArgs {
    /// Backup: latest, latest~N, a name, or an id or its prefix
    #[arg(default_value = "latest", value_name = "BACKUP")]
    pub(crate) backup: String,
    /// Engine that runs the containers: local, a node of kbo.toml, a host to log in to with SSH, or an address (unix://, tcp://) [default: drill.on of kbo.toml, or local]
    #[arg(long, value_name = "HOST")]
    pub(crate) on: Option<String>,
    /// Leave the containers running, to look around in them
    #[arg(long)]
    pub(crate) keep: bool,
    /// Read only the first and the last records of each partition
    #[arg(long)]
    pub(crate) sample: bool,
    /// Run all nodes in this image instead of their own, to rehearse an upgrade; a backup of services needs one
    #[arg(long, value_name = "IMAGE")]
    pub(crate) image: Option<String>,
    /// Schedule that started this run
    #[arg(long, value_name = "NAME", hide = true)]
    pub(crate) schedule: Option<ScheduleName>,
}

/// Arguments of `kbo relay-agent`.
#[derive(Debug, Args)]
pub(crate) struct RelayAgentArgs {
    /// Socket of the engine
    pub(crate) socket: PathBuf,
}
