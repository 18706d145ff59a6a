//! Arguments of commands that work on containers.

use clap::Args;
use kbo::cli::flaw::Invalid;

/// How many nodes stop or start at the same time.
#[derive(Debug, Default, Clone, Copy, Args)]
pub(crate) struct OrderArgs {
    /// Stop and start up to N nodes at a time, never two in the same rack [default: order.parallel of kbo.toml, or 1]
    #[arg(long, value_name = "N", value_parser = nodes_at_once)]
    pub(crate) parallel: Option<usize>,
}

fn nodes_at_once(text: &str) -> Result<usize, Invalid> {
    match text.parse() {
        Ok(nodes) if nodes > 0 => Ok(nodes),
        _ => Err("must be a number of nodes, at least 1".into()),
    }
}

#[derive(Debug, Args)]
pub(crate) struct PowerArgs {
    /// Nodes to act on [default: all]
    #[arg(value_name = "NODE")]
    pub(crate) nodes: Vec<String>,
    /// Print the plan without running it
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Continue even if brokers are left without a controller quorum, a stop empties a tmpfs volume, or a removal leaves an anonymous volume behind
    #[arg(long)]
    pub(crate) force: bool,
    #[command(flatten)]
    pub(crate) order: OrderArgs,
}

#[derive(Debug, Args)]
pub(crate) struct RestartArgs {
    #[command(flatten)]
    pub(crate) power: PowerArgs,
    /// Restart one node at a time, waiting until it is ready and all replicas are in sync; the cluster keeps serving
    #[arg(long, conflicts_with = "parallel")]
    pub(crate) rolling: bool,
}

#[derive(Debug, Args)]
pub(crate) struct CreateArgs {
    /// Nodes to act on [default: all]
    #[arg(value_name = "NODE")]
    pub(crate) nodes: Vec<String>,
    /// Create the containers recorded in this backup instead of those defined in kbo.toml
    #[arg(long, value_name = "BACKUP")]
    pub(crate) from: Option<String>,
    /// Replace containers that differ from their definition; on failure the old ones are put back
    #[arg(long)]
    pub(crate) recreate: bool,
    /// Create without starting, for example before a restore onto a new machine
    #[arg(long)]
    pub(crate) no_start: bool,
    /// Print the plan without running it
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Continue even if brokers are left without a controller quorum
    #[arg(long)]
    pub(crate) force: bool,
    #[command(flatten)]
    pub(crate) order: OrderArgs,
}

#[derive(Debug, Args)]
pub(crate) struct FormatArgs {
    /// Nodes to act on [default: all]
    #[arg(value_name = "NODE")]
    pub(crate) nodes: Vec<String>,
    /// Cluster id to write [default: cluster.id of kbo.toml, or a new one]
    #[arg(long, value_name = "ID")]
    pub(crate) cluster_id: Option<String>,
    /// Create a dynamic quorum with the first controller as its only voter; the others join later
    #[arg(long, conflicts_with = "initial_controllers")]
    pub(crate) standalone: bool,
    /// Create a dynamic quorum of all controllers, or of the ones listed
    #[arg(long, value_name = "ID@HOST:PORT:DIRECTORY,...", num_args = 0..=1)]
    #[expect(clippy::option_option, reason = "given, given with a value, or not given")]
    pub(crate) initial_controllers: Option<Option<String>>,
    /// Delete existing data in the log dirs; pass the cluster's name to confirm [default: ask]
    #[arg(long, value_name = "CLUSTER")]
    pub(crate) yes_delete_data: Option<String>,
    /// Print the plan without running it
    #[arg(long)]
    pub(crate) dry_run: bool,
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use crate::args::Cli;

    #[test]
    fn every_command_that_stops_or_starts_a_cluster_takes_how_many_nodes_go_at_once() {
        let parsed = |line: &str| Cli::try_parse_from(line.split(' ')).map(|cli| cli.command.parallel());
        for command in [
            "backup",
            "restore latest",
            "previous restore",
            "start",
            "stop",
            "restart",
            "run",
            "remove",
        ] {
            let given = parsed(&format!("kbo {command} --parallel 3"));
            assert_eq!(given.unwrap(), Some(3), "{command}");
            assert_eq!(parsed(&format!("kbo {command}")).unwrap(), None, "{command}");
        }
        for wrong in [
            "stop --parallel 0",
            "stop --parallel many",
            "restart --rolling --parallel 2",
        ] {
            assert!(parsed(&format!("kbo {wrong}")).is_err(), "{wrong}");
        }
    }
}
