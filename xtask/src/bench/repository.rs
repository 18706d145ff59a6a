//! The repository beside restic, borg and tar. Runs the benchmark of kbo-cli, which prints the tables.

use std::path::PathBuf;
use std::process::{ExitCode, Stdio};

use anyhow::{Context, Result, bail};

use super::table::machine;
use crate::test::cargo_command;
use crate::{lab, reliability, restic};

/// `cargo xtask bench repository ...`
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Data on each of three brokers, in MB; the run needs eight times that on the disk
    #[arg(long, default_value_t = 4433)]
    mb: u64,
    /// Nights to simulate, with a part of the data
    #[arg(long, default_value_t = 30)]
    nights: u64,
    /// Also compare with a newer restic: this program, or one that is built from source (needs Go)
    #[arg(long, value_name = "PROGRAM")]
    newer_restic: Option<Option<PathBuf>>,
}

pub(super) fn run(args: &Args) -> Result<ExitCode> {
    lab::install(&[
        ("restic", "restic"),
        ("borg", "borgbackup"),
        ("zstd", "zstd"),
        ("sshd", "openssh-server"),
    ])?;
    let mut programs = "restic".to_owned();
    if let Some(given) = &args.newer_restic {
        let program = match given {
            Some(program) => program
                .canonicalize()
                .with_context(|| format!("cannot find {}", program.display()))?,
            None => restic::built()?,
        };
        programs += &format!(":{}", program.display());
    }
    crate::say("bench: the repository, restic, borg and tar in turn");
    let output = cargo_command()?
        .args(["bench", "-p", "kbo-cli", "--bench", "repository", "--"])
        .args([args.mb.to_string(), args.nights.to_string()])
        .arg(crate::target_dir()?)
        .env("KBO_RESTIC", programs)
        .stderr(Stdio::inherit())
        .output()
        .context("cannot run cargo bench")?;
    if !output.status.success() {
        crate::print(&String::from_utf8_lossy(&output.stdout));
        bail!("the benchmark failed ({})", output.status);
    }
    let text = format!("{}\n\n{}", machine()?, String::from_utf8_lossy(&output.stdout).trim());
    crate::print(&text);
    reliability::record_figures("bench repository", &text)?;
    Ok(ExitCode::SUCCESS)
}
