//! `cargo xtask sim`: runs the simulation with many seeds, or with planted faults that it has to find.

use std::process::{ExitCode, Stdio};

use anyhow::{Context, Result};

use crate::print;
use crate::test::cargo_command;

/// `cargo xtask sim ...`
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Number of seeds
    #[arg(long, default_value_t = 100_000)]
    seeds: u64,
    /// First seed; with `--seeds 1`, only this one is run, and a failure is explained
    #[arg(long, default_value_t = 0)]
    first: u64,
    /// Search for the planted faults instead, and write their seeds into kbo-testing/testdata
    #[arg(long)]
    faults: bool,
    /// Instead, measure two backups and a restore of a cluster with this many nodes
    #[arg(long, value_name = "COUNT", conflicts_with = "faults")]
    nodes: Option<usize>,
}

/// Builds and runs the simulation.
///
/// # Errors
/// Cargo cannot be run, or the seeds not be written.
pub fn run(args: &Args) -> Result<ExitCode> {
    let mut command = cargo_command()?;
    command.args([
        "run",
        "--profile",
        "simulation",
        "-p",
        "kbo-testing",
        "--example",
        "simulate",
    ]);
    command.args(["--features", "planted", "--"]);
    // An incremental build is not optimised as a whole.
    command.env("CARGO_INCREMENTAL", "0");
    match (args.nodes, args.faults) {
        (Some(nodes), _) => command.args(["nodes", &nodes.to_string()]),
        (None, true) => command.args(["faults", &args.seeds.to_string()]),
        (None, false) => command.args(["seeds", &args.first.to_string(), &args.seeds.to_string()]),
    };
    let output = command.stderr(Stdio::inherit()).output().context("cannot run cargo")?;
    let told = String::from_utf8_lossy(&output.stdout);
    print(told.trim_end());
    if !output.status.success() {
        return Ok(ExitCode::FAILURE);
    }
    if args.faults {
        // The file has each fault and its seed, without the violation.
        let rows = told
            .lines()
            .flat_map(|row| row.split_inclusive('|').take(3).chain(["\n"]));
        let file = crate::lab::workspace()?.join("kbo-testing/testdata/planted-seeds.txt");
        std::fs::write(file, rows.collect::<String>()).context("cannot write the seeds")?;
    }
    Ok(ExitCode::SUCCESS)
}
