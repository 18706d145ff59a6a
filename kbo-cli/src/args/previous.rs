//! Arguments of the commands for what restores leave behind: `kbo previous` and `kbo release`.

use clap::{Args, Subcommand};
use kbo::types::RunId;

use super::OrderArgs;

#[derive(Debug, Args)]
pub(crate) struct PreviousArgs {
    #[command(subcommand)]
    pub(crate) action: PreviousAction,
}

/// Subcommands of `kbo previous`, for data that a restore replaced and the nodes still keep.
#[derive(Debug, Subcommand)]
pub(crate) enum PreviousAction {
    /// Put the replaced data back, on all nodes or none
    Restore(PreviousRestoreArgs),
    /// Delete the replaced data for good
    Discard(ReplacedArgs),
}

/// Arguments of `kbo previous restore`.
#[derive(Debug, Args)]
pub(crate) struct PreviousRestoreArgs {
    #[command(flatten)]
    pub(crate) replaced: ReplacedArgs,
    /// For records of single topics: restart the brokers although other topics could lose records
    #[arg(long)]
    pub(crate) allow_restart: bool,
    #[command(flatten)]
    pub(crate) order: OrderArgs,
}

/// The run that replaced the data, and how to proceed.
#[derive(Debug, Args)]
pub(crate) struct ReplacedArgs {
    /// Run that replaced the data, as shown by `kbo status` [default: the only one]
    #[arg(value_name = "RUN")]
    pub(crate) run: Option<RunId>,
    /// Show what would be done without changing anything
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub(crate) yes: bool,
}

#[derive(Debug, Args)]
pub(crate) struct ReleaseArgs {
    /// Topics whose retention is held, as shown by `kbo status` [default: those whose hold is past its end date]
    #[arg(value_name = "TOPIC")]
    pub(crate) topics: Vec<String>,
    /// End all holds now; Kafka then deletes the restored records that have expired
    #[arg(long, conflicts_with_all = ["topics", "ended"])]
    pub(crate) all: bool,
    /// Also of named topics, only holds that are past their end date, so that no restored record expires early
    #[arg(long)]
    pub(crate) ended: bool,
    /// Show what would be done without changing anything
    #[arg(long)]
    pub(crate) dry_run: bool,
}
