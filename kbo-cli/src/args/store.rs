//! Arguments of commands that work on the store alone.

use std::path::PathBuf;

use clap::Args;
use kbo::cli::backups::Part;
use kbo::types::{BackupName, ClusterId};

use super::ScheduleRoot;
use super::repository::{CopyTo, part};

#[derive(Debug, Args)]
pub(crate) struct ReportArgs {
    /// Write the report as one self-contained page; an existing file is replaced
    #[arg(long, value_name = "FILE")]
    pub(crate) html: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) root: ScheduleRoot,
}

#[derive(Debug, Args)]
pub(crate) struct VerifyArgs {
    /// Backup: latest, latest~N, a name, or an id or its prefix; or a seed file, a folder or a running branch
    #[arg(default_value = "latest", value_name = "BACKUP")]
    pub(crate) backup: String,
    /// Verify all backups of the cluster and the store itself
    #[arg(long, conflicts_with = "backup")]
    pub(crate) all: bool,
    /// Check that everything is there, without reading the data; may repair the index of a repository
    #[arg(long, conflicts_with_all = ["deep", "part"])]
    pub(crate) quick: bool,
    /// Also check that Kafka's files are consistent: record batches, indexes, checkpoints, and replicas across brokers
    #[arg(long, conflicts_with = "part")]
    pub(crate) deep: bool,
    /// Read only one part of several: 1/7 today, 2/7 tomorrow
    #[arg(long, value_name = "K/N", requires = "all", value_parser = part)]
    pub(crate) part: Option<Part>,
    /// Only compare with the checksums that the server of the repository's bucket keeps, without downloading the data
    #[arg(long, conflicts_with_all = ["quick", "deep", "part"])]
    pub(crate) server: bool,
}

#[derive(Debug, Args)]
pub(crate) struct RotateArgs {
    /// Show what would be deleted and why the rest are kept, without deleting anything
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Delete them even if the clock looks wrong or unusually many have expired
    #[arg(short, long)]
    pub(crate) yes: bool,
    /// Rotate the backups of another cluster id, for example from before the cluster was reformatted
    #[arg(long, value_name = "CLUSTER_ID", allow_hyphen_values = true)]
    pub(crate) cluster_id: Option<ClusterId>,
}

#[derive(Debug, Args)]
pub(crate) struct AdoptArgs {
    /// The cluster id that `kbo check` reports [default: the id that the store uses]
    #[arg(value_name = "CLUSTER_ID", allow_hyphen_values = true)]
    pub(crate) cluster_id: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct PinArgs {
    /// Backup: latest, latest~N, a name, or an id or its prefix
    #[arg(value_name = "BACKUP")]
    pub(crate) backup: String,
    /// Why the backup is pinned
    #[arg(long, value_name = "TEXT")]
    pub(crate) reason: Option<String>,
    /// Give the backup this name, which works wherever an id does; another backup loses it
    #[arg(long, value_name = "NAME")]
    pub(crate) name: Option<BackupName>,
}

#[derive(Debug, Args)]
pub(crate) struct UnpinArgs {
    /// Backup: latest, latest~N, a name, or an id or its prefix
    #[arg(value_name = "BACKUP")]
    pub(crate) backup: String,
}

#[derive(Debug, Args)]
pub(crate) struct ExportArgs {
    /// Backup: latest, latest~N, a name, or an id or its prefix; or a seed file, a folder or a running branch
    #[arg(value_name = "BACKUP")]
    pub(crate) backup: String,
    /// File to write (- for standard output); a name that ends in / gives a folder of text
    #[arg(value_name = "FILE.tar")]
    pub(crate) file: PathBuf,
    /// Replace an existing file, or the seed in a folder
    #[arg(long)]
    pub(crate) force: bool,
}

#[derive(Debug, Args)]
pub(crate) struct ImportArgs {
    /// File to read (- for standard input)
    #[arg(value_name = "FILE.tar")]
    pub(crate) file: PathBuf,
    /// Where to put it [default: where new backups go]
    #[arg(long, value_enum, value_name = "STORE")]
    pub(crate) to: Option<CopyTo>,
    /// Pin the backup so that it does not expire [default: only if it would expire within a day]
    #[arg(long)]
    pub(crate) pin: bool,
    /// Why the backup is pinned
    #[arg(long, value_name = "TEXT", requires = "pin", default_value = "imported")]
    pub(crate) reason: String,
}
