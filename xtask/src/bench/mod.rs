//! `cargo xtask bench`: measures the figures of xtask/src/bench/results.md on this machine.
//!
//! Absolute figures vary with the machine and its load. So kbo is compared with the simplest tool that does the same work, on the same
//! data, one right after the other, and most targets are ratios.

mod archive;
mod branch;
mod capture;
mod change;
mod commands;
mod copy;
mod drill;
mod files;
mod instant;
mod kbo;
mod load;
mod memory;
mod partitions;
mod proof;
mod records;
mod repository;
mod restores;
mod schemas;
mod ssh;
mod suite;
mod table;
mod usage;
mod windows;

use std::process::{Command, ExitCode};

use anyhow::{Context, Result};
use kbo::Kbo;
use table::Table;

use crate::lab::{Kind, Lab};

/// Options of `cargo xtask bench`.
#[derive(clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct Args {
    #[command(subcommand)]
    only: Option<Only>,
    /// Data sizes in GB per broker, in ascending order
    #[arg(long, value_delimiter = ',', default_value = "1,4")]
    gb: Vec<u64>,
    /// Pairs of runs for each comparison; the median counts
    #[arg(long, default_value_t = 3, value_parser = clap::builder::RangedU64ValueParser::<usize>::new().range(1..))]
    pairs: usize,
    /// Files per broker for the benchmark with many files; 0 skips it
    #[arg(long, default_value_t = 20_000)]
    files: u64,
    /// Only measure the window of a backup for clusters with these numbers of brokers, one node at a time and three
    /// at once; with --instant, the clusters to measure, 3,9 by default
    #[arg(long, value_delimiter = ',', value_parser = clap::value_parser!(u32).range(3..=100), conflicts_with = "local")]
    brokers: Vec<u32>,
    /// Only measure instant backups: how long they freeze a cluster, and how long its clients wait
    #[arg(long, conflicts_with = "local")]
    instant: bool,
    /// With --instant: the numbers of partitions on each broker
    #[arg(long, value_delimiter = ',', default_value = "25,500,4000", requires = "instant")]
    partitions: Vec<u64>,
    /// With --instant: begin no measurement after this many minutes
    #[arg(long, default_value_t = 30, requires = "instant")]
    minutes: u64,
    /// Instead measure a clone (`kbo restore --onto`), in Docker, with the first size of --gb
    #[arg(long, conflicts_with_all = ["local", "brokers", "instant", "records"])]
    copy: bool,
    /// Instead measure `kbo cat`, `kbo replay`, `kbo drill` and `kbo restore --topic`, in Docker, with the last size of --gb
    #[arg(long, conflicts_with_all = ["local", "brokers", "instant"])]
    records: bool,
    /// Only measure the proof of a restore, in Docker, with 4,000 partitions
    #[arg(long, conflicts_with_all = ["local", "brokers", "instant", "records", "copy"])]
    proof: bool,
    /// Only measure the window of a backup of three systemd services
    #[arg(long, conflicts_with_all = ["local", "brokers", "instant", "records", "copy", "proof"])]
    services: bool,
    /// Only measure the restore of an instant backup beside that of a cold one, in Docker
    #[arg(long, conflicts_with_all = ["local", "brokers", "instant", "records", "copy", "proof", "services"])]
    restores: bool,
    /// Only measure `kbo branch` beside a restart of one node, in Docker, with the last size of --gb and a tenth of it
    #[arg(long, conflicts_with_all = ["local", "brokers", "instant", "records", "copy", "proof", "services", "restores"])]
    branch: bool,
    /// Only measure the window and the rate of a backup of three pods in Kubernetes
    #[arg(long, conflicts_with_all = ["local", "brokers", "instant", "records", "copy", "proof", "services", "restores", "branch"])]
    kubernetes: bool,
    /// Only measure the memory of `kbo capture`, in Docker, with the last size of --gb
    #[arg(long, conflicts_with_all = ["local", "brokers", "instant", "records", "copy", "proof", "services", "restores", "branch", "kubernetes"])]
    capture: bool,
    /// Instead run the benchmarks that need no cluster: archive, verify and unpack on this machine
    #[arg(long)]
    pub(crate) local: bool,
}

#[derive(clap::Subcommand)]
enum Only {
    /// Measure whole backups, restores and resets after a small change, beside restic and borg; write the tables into xtask/src/bench/results.md
    Change(change::Args),
    /// Compare the repository with restic, borg and tar, and write the tables into xtask/src/bench/results.md
    Repository(repository::Args),
    /// Compare a bucket with a folder, and uploads with rclone and the AWS command line; write the tables into xtask/src/bench/results.md
    Bucket(repository::BucketArgs),
    /// Back up and restore brokers with very many files and partitions, and write the table into xtask/src/bench/results.md
    Load(load::Args),
    /// Measure `kbo branch` with 200 and 2,000 partitions, beside a restart
    Partitions(Rounds),
    /// Measure a suite of pytest with a branch for each test, beside Testcontainers
    Suite {
        #[command(flatten)]
        rounds: Rounds,
        /// Tests in the suite
        #[arg(long, default_value_t = 40)]
        tests: u32,
    },
    /// Measure backup, cat, capture, diff and replay of one topic, each beside the plain tool for its job
    Commands(Rounds),
    /// Measure the same with other sizes, records, codecs and numbers of partitions
    Inputs {
        #[command(flatten)]
        rounds: Rounds,
        /// Only inputs whose names contain one of these; nothing is recorded
        #[arg(long, num_args = 1.., value_name = "SUBSTRING")]
        only: Vec<String>,
    },
    /// Measure a branch with 500 schemas beside one without, `kbo cat --decode` beside confluent-kafka, and packing a folder beside kcat
    Schemas {
        #[command(flatten)]
        rounds: Rounds,
        /// Size of the Avro records to decode, and of the folders to pack
        #[arg(long, default_value_t = 1000)]
        megabytes: u32,
    },
}

#[derive(clap::Args)]
struct Rounds {
    /// Pairs of runs; the median counts
    #[arg(long, default_value = "3")]
    pairs: std::num::NonZeroUsize,
}

/// Runs the benchmarks and prints their tables. Also writes them into xtask/src/bench/results.md, and as JSON to `target/bench/`.
///
/// # Errors
///
/// Fails if something cannot be measured. A missed target is no error, only marked on the terminal.
pub fn run(args: &Args) -> Result<ExitCode> {
    match &args.only {
        Some(Only::Change(args)) => return change::run(args),
        Some(Only::Repository(args)) => return repository::run(args),
        Some(Only::Bucket(args)) => return repository::bucket(args),
        Some(Only::Load(args)) => return load::run(args),
        Some(Only::Partitions(rounds)) => {
            return on_engine("bench partitions", |table| {
                partitions::measure(table, rounds.pairs.get())
            });
        }
        Some(Only::Suite { rounds, tests }) => {
            return on_engine("bench suite", |table| suite::measure(table, *tests, rounds.pairs.get()));
        }
        Some(Only::Schemas { rounds, megabytes }) => {
            return on_engine("bench schemas", |table| {
                schemas::measure(table, *megabytes, rounds.pairs.get())
            });
        }
        Some(Only::Commands(rounds)) => return commands::usual(rounds.pairs.get()),
        Some(Only::Inputs { rounds, only }) => return commands::others(rounds.pairs.get(), only),
        None => {}
    }
    let (first_gb, last_gb) = args.gb.first().zip(args.gb.last()).context("--gb needs a number")?;
    if args.instant {
        record("bench --instant", |table| instant::measure(table, args))?;
    } else if !args.brokers.is_empty() {
        record("bench --brokers", |table| {
            windows::by_size(table, &args.brokers, args.pairs)
        })?;
    } else if args.proof {
        record("bench --proof", |table| proof::measure(table, args.pairs))?;
    } else if args.services {
        record("bench --services", |table| windows::of_services(table, args.pairs))?;
    } else if args.kubernetes {
        record("bench --kubernetes", |table| windows::of_pods(table, args.pairs))?;
    } else if args.restores {
        record("bench --restores", |table| restores::measure(table, args.pairs))?;
    } else if args.branch {
        record("bench --branch", |table| branch::measure(table, *last_gb, args.pairs))?;
    } else if args.capture {
        record("bench --capture", |table| capture::measure(table, *last_gb))?;
    } else if args.copy {
        record("bench --copy", |table| copy::measure(table, *first_gb, args.pairs))?;
    } else if args.records {
        record("bench --records", |table| records::measure(table, *last_gb, args.pairs))?;
    } else if args.local {
        record("bench --local", archive::measure)?;
    } else {
        record("bench", |table| cluster(args, table))?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Measures, and replaces the task's table in the document.
fn record(task: &str, measure: impl FnOnce(&mut Table) -> Result<()>) -> Result<()> {
    let mut table = Table::new()?;
    measure(&mut table)?;
    crate::print(&format!("{table}\nwritten to {}", table.write(task)?.display()));
    crate::reliability::record_figures(task, &table.to_string())
}

/// The same for a benchmark that starts its containers itself.
fn on_engine(task: &str, measure: impl FnOnce(&mut Table) -> Result<()>) -> Result<ExitCode> {
    crate::lab::with_engine(|| record(task, measure)).map(|()| ExitCode::SUCCESS)
}

fn cluster(args: &Args, table: &mut Table) -> Result<()> {
    // Use a fresh lab: existing data would distort the results.
    Lab::down(Kind::Ssh)?;
    let lab = Lab::up(Kind::Ssh)?;
    let kbo = Kbo::release(&lab)?;
    if args.files > 0 {
        let made = files::fill(&lab, args.files)?;
        windows::backup(&kbo, table, &format!("{made} files a broker"), args.pairs, 1.10)?;
        memory::record(&kbo, table, &format!("{made} files a broker"));
        lab.client_run(["delete", "--topic", files::TOPIC])?;
    }
    let mut have = 0;
    let last = args.gb.last().copied();
    lab.client_run(["create", "--topic", "bench", "--partitions", "6"])?;
    for gb in &args.gb {
        let more = gb.checked_sub(have).context("--gb needs ascending numbers")?;
        crate::say(&format!("bench: producing {more} GB a broker"));
        let bytes = (more * 1_000_000_000).to_string();
        lab.client_run([
            "produce",
            "--topic",
            "bench",
            "--bytes",
            &bytes,
            "--size",
            "1000",
            "--seed",
            &gb.to_string(),
        ])?;
        have = *gb;
        let what = format!("{gb} GB a broker");
        windows::backup(&kbo, table, &what, args.pairs, 1.05)?;
        if Some(*gb) == last {
            ssh::measure(&lab, &kbo, table, &what)?;
        }
        windows::restore(&kbo, table, &what, args.pairs)?;
        memory::record(&kbo, table, &what);
    }
    Lab::down(Kind::Ssh)
}

/// A benchmark of a crate, before its arguments. With the same packages for all, Cargo builds their dependencies only once.
fn cargo_bench(name: &str) -> Result<Command> {
    crate::test::benchmark(name, &["--profile=bench", "-p", "kbo-cli", "-p", "kbo-node"])
}

/// Returns the median; the upper one if the count is even.
fn median(mut numbers: Vec<f64>) -> f64 {
    numbers.sort_by(f64::total_cmp);
    numbers.get(numbers.len() / 2).copied().unwrap_or(f64::NAN)
}

#[cfg(test)]
mod tests {
    use super::median;

    #[test]
    fn the_median_is_the_middle_one() {
        assert_eq!(median(vec![3.0, 1.0, 2.0]).to_bits(), 2.0_f64.to_bits());
        assert!(median(vec![]).is_nan());
    }
}
