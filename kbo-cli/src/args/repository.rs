//! Arguments of the deduplicating repository, and of copying between it and the store.

use std::path::PathBuf;
use std::str::FromStr;

use clap::{Args, Subcommand, ValueEnum};
use kbo::cli::StoreKind;
use kbo::cli::backups::Part;
use kbo::cli::flaw::Invalid;
use kbo::cli::types::ScheduleName;

#[derive(Debug, Args)]
pub(crate) struct RepositoryArgs {
    #[command(subcommand)]
    pub(crate) action: RepositoryAction,
}

/// What to do with the repository.
#[derive(Debug, Subcommand)]
pub(crate) enum RepositoryAction {
    /// Create the repository configured in kbo.toml, its password file if that is missing, and a second password to keep offline
    Init,
    /// Check that the repository contains everything its backups need
    Check(RepositoryCheckArgs),
    /// Show how much data the repository contains and how much space it uses
    Stats,
    /// Copy backups to or from the repository; the same as `kbo copy`
    Copy(CopyArgs),
    /// Free the space of deleted backups
    Prune,
    /// Remove the locks of processes that have died
    Unlock {
        /// Remove all locks, even those of running processes
        #[arg(long)]
        all: bool,
    },
    /// Add, list or remove passwords
    Key {
        #[command(subcommand)]
        action: KeyAction,
    },
}

#[derive(Debug, Args)]
pub(crate) struct RepositoryCheckArgs {
    /// Also read and verify every stored byte
    #[arg(long)]
    pub(crate) read_data: bool,
    /// Read only one part of several: 1/7 today, 2/7 tomorrow
    #[arg(long, value_name = "K/N", requires = "read_data", value_parser = part)]
    pub(crate) part: Option<Part>,
}

pub(super) fn part(text: &str) -> Result<Part, Invalid> {
    let parsed = text.split_once('/').and_then(|(number, of)| {
        let (number, of) = (u32::from_str(number).ok()?, u32::from_str(of).ok()?);
        (1..=of).contains(&number).then_some(Part { number, of })
    });
    parsed.ok_or_else(|| "write K/N with K from 1 to N, such as 1/7".into())
}

/// What to do with the repository's passwords.
#[derive(Debug, Subcommand)]
pub(crate) enum KeyAction {
    /// Add a password: from a file, or a generated one that is printed once
    Add {
        /// File whose first line is the password; only its owner may read it
        #[arg(long, value_name = "FILE")]
        password_file: Option<PathBuf>,
    },
    /// List the keys, one for each password
    List,
    /// Remove a password
    Remove {
        /// Key id, or its prefix, as shown by `kbo repository key list`
        #[arg(value_name = "KEY")]
        key: String,
    },
}

#[derive(Debug, Args)]
pub(crate) struct CopyArgs {
    /// Backup: latest, latest~N, a name, or an id or its prefix
    #[arg(value_name = "BACKUP", required_unless_present = "all")]
    pub(crate) backup: Option<String>,
    /// Copy all backups of the cluster that the target lacks
    #[arg(long, conflicts_with = "backup")]
    pub(crate) all: bool,
    /// Where to copy them; the source is kept
    #[arg(long, value_enum, default_value = "second")]
    pub(crate) to: CopyTarget,
    /// Schedule that started this run
    #[arg(long, value_name = "NAME", hide = true, requires = "all")]
    pub(crate) schedule: Option<ScheduleName>,
}

impl CopyArgs {
    /// Whether it brings the second repository up to date. Only such a run is recorded, and told to hooks and metrics.
    pub(crate) fn is_recorded(&self) -> bool {
        self.all && self.to == CopyTarget::Second
    }
}

/// Where `kbo copy` copies to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum CopyTarget {
    /// The second repository (second.repository), from the first
    Second,
    /// The store of archives (storage.cold)
    Store,
    /// The deduplicating repository (storage.repository), from the store; with --second, from the second repository
    Repository,
}

/// One of the two stores.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum CopyTo {
    /// The store of archives (storage.cold)
    Store,
    /// The deduplicating repository (storage.repository)
    Repository,
}

impl From<CopyTo> for StoreKind {
    fn from(to: CopyTo) -> Self {
        match to {
            CopyTo::Store => StoreKind::Store,
            CopyTo::Repository => StoreKind::Repository,
        }
    }
}
