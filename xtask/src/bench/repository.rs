//! The repository beside restic, borg and tar, and in a bucket. Runs the benchmark of kbo-cli, which prints the tables.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, ExitCode, Stdio};

use anyhow::{Context, Result, bail};

use super::table::machine;
use crate::s3::Running;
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
    /// Keep the brokers' files in /dev/shm, for a machine that does not keep them in its page cache; needs three times --mb of memory
    #[arg(long)]
    in_memory: bool,
}

pub(super) fn run(args: &Args) -> Result<ExitCode> {
    lab::install(&[("borg", "borgbackup")])?;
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
    let mut bench = super::cargo_bench("repository")?;
    bench.args([args.mb.to_string(), args.nights.to_string()]);
    if args.in_memory {
        bench.env("KBO_BROKERS", "/dev/shm");
    }
    recorded(
        "bench repository",
        bench.arg(crate::target_dir()?).env("KBO_RESTIC", programs),
    )
}

/// `cargo xtask bench bucket ...`
#[derive(Debug, clap::Args)]
pub(super) struct BucketArgs {
    /// Data on each of three brokers, in MB; the run needs eight times that on the disk
    #[arg(long, default_value_t = 3334)]
    mb: u64,
}

pub(super) fn bucket(args: &BucketArgs) -> Result<ExitCode> {
    lab::install(&[("aws", "awscli"), ("rclone", "rclone")])?;
    let work = crate::target_dir()?.join("bench-bucket");
    // Of a run that was interrupted.
    let _ = fs::remove_dir_all(&work);
    let server = Running::start(&work.join("server"))?;
    crate::say("bench: a bucket beside a folder, then kbo, rclone and the AWS command line in turn");
    let mut bench = super::cargo_bench("repository")?;
    bench.args(["--bucket", &server.endpoint()]).arg(server.credentials());
    let ended = recorded("bench bucket", bench.arg(args.mb.to_string()).arg(&work));
    drop(server);
    fs::remove_dir_all(&work).with_context(|| format!("cannot remove {}", work.display()))?;
    ended
}

/// Runs the benchmark, and writes its tables into xtask/src/bench/results.md.
fn recorded(task: &str, bench: &mut Command) -> Result<ExitCode> {
    let output = bench
        .stderr(Stdio::inherit())
        .output()
        .context("cannot run cargo bench")?;
    if !output.status.success() {
        crate::print(&String::from_utf8_lossy(&output.stdout));
        bail!("the benchmark failed ({})", output.status);
    }
    let text = format!("{}\n\n{}", machine()?, String::from_utf8_lossy(&output.stdout).trim());
    crate::print(&text);
    reliability::record_figures(task, &text)?;
    Ok(ExitCode::SUCCESS)
}
