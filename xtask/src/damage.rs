//! `cargo xtask damage`: flips bits all over a store and a repository, then applies every kind of damage at every place of a store
//! and records how the next command reacts.
//! These are tests of the workspace, built as all of them are.

use std::fs;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, Result};

use crate::reliability;
use crate::test::cargo_command;

/// `cargo xtask damage ...`
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Number of bits to flip, one at a time
    #[arg(long, default_value_t = 10_000)]
    flips: u32,
    /// Seed that selects the bits
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

/// Runs the tests, prints their tables, and records the result in xtask/src/long/results.md.
///
/// # Errors
/// Fails if cargo cannot be run, or if a test did not write its table.
pub fn run(args: &Args) -> Result<ExitCode> {
    let tests = [("store", "flips::"), ("repository", "flips::"), ("program", "damage::")];
    let table = |name: &str| crate::target_dir().map(|dir| dir.join(format!("damage-{name}.md")));
    let (flips, repository, matrix) = (table("flips")?, table("repository")?, table("matrix")?);
    for (test, name) in tests {
        let mut command = cargo_command()?;
        command.args(["test", "--workspace", "--all-features", "--test", test, name]);
        command.env("KBO_DAMAGE_FLIPS", args.flips.to_string());
        command.env("KBO_DAMAGE_SEED", args.seed.to_string());
        command
            .env("KBO_DAMAGE_TABLE", &flips)
            .env("KBO_DAMAGE_REPOSITORY", &repository)
            .env("KBO_DAMAGE_MATRIX", &matrix);
        if !command.status().context("cannot run cargo")?.success() {
            return Ok(ExitCode::FAILURE);
        }
    }
    let read = |table: &PathBuf| fs::read_to_string(table).with_context(|| format!("cannot read {}", table.display()));
    let text = format!(
        "{} bits, one at a time (`--seed {}`):\n\n{}\nAs many in a repository:\n\n{}\n\
         Each kind of damage to a store, and how the next command reacts:\n\n{}",
        args.flips,
        args.seed,
        read(&flips)?,
        read(&repository)?,
        read(&matrix)?
    );
    crate::print(&text);
    let expected = crate::lab::workspace()?.join("kbo-cli/testdata/damage.txt");
    fs::copy(&matrix, &expected).with_context(|| format!("cannot write {}", expected.display()))?;
    // The tests fail on any other result.
    let summary = format!(
        "All {} flips in a store and as many in a repository were found, \
         and no damaged archive or manifest was restored (`--seed {}`).",
        args.flips, args.seed
    );
    reliability::record("damage", &summary)?;
    Ok(ExitCode::SUCCESS)
}
