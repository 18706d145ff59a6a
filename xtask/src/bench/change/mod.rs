//! `cargo xtask bench change`: whether the cost of whole commands follows the change, and not the size of the data.

mod cell;
mod chart;
mod page;
mod peers;
mod results;
mod scale;
pub(super) mod site;

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Result;

use crate::lab::{self, Kind};
use cell::Cell;
use results::Results;

/// `cargo xtask bench change ...`
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// What to measure; the figures of the other parts stay
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "backup,restore,archives,empty,tar,resets,history,bucket,nodes"
    )]
    part: Vec<Part>,
    /// How kbo reaches the nodes
    #[arg(long, value_delimiter = ',', default_value = "docker,ssh")]
    path: Vec<Kind>,
    /// Replicas, each on a broker of its own
    #[arg(long, value_delimiter = ',', default_value = "1,3", value_parser = clap::value_parser!(u32).range(1..=3))]
    replicas: Vec<u32>,
    /// Data on each broker, in MB; a cell needs up to six times that on the disk
    #[arg(long, value_delimiter = ',', default_value = "400,4000", value_parser = clap::value_parser!(u64).range(30..=1_000_000))]
    mb: Vec<u64>,
    /// Runs of each command in a cell; the median counts
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Measure the cells with the processor's SHA instructions turned off, for kbo and its peers
    #[arg(long)]
    without_sha: bool,
    /// The restic to compare with, instead of one that is built from source (needs Go)
    #[arg(long, value_name = "PROGRAM")]
    restic: Option<PathBuf>,
    /// Measure nothing; write the tables and the chart again from the figures in played.json
    #[arg(long, exclusive = true)]
    rewrite: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Part {
    /// In each cell: a first backup, one without a change, and one after 1 % more
    Backup,
    /// In each cell: restore and reset from a repository
    Restore,
    /// In each cell: the same from a store of archives
    Archives,
    /// In each cell: a restore onto empty, stopped brokers, beside that of restic
    Empty,
    /// In each cell with SSH: writing archives, beside tar and zstd
    Tar,
    /// A reset with the producer ids of the 500th, beside the fifth
    Resets,
    /// Commands with 2,000 backups and with ten
    History,
    /// On each path: the memory of a backup to a bucket and of its restore
    Bucket,
    /// On each path: the memory with 16 nodes at once; over SSH this machine needs 20 GB
    Nodes,
}

pub(super) fn run(args: &Args) -> Result<ExitCode> {
    if args.rewrite {
        page::write(&Results::kept()?)?;
        return Ok(ExitCode::SUCCESS);
    }
    let has = |part| args.part.contains(&part);
    let restic = (has(Part::Backup) || has(Part::Empty)).then(|| {
        lab::install(&[("borg", "borgbackup")])?;
        args.restic.clone().map_or_else(crate::restic::built, Ok)
    });
    let restic = restic.transpose()?;
    let mut results = Results::load()?;
    for &path in &args.path {
        if [Part::Backup, Part::Restore, Part::Archives, Part::Empty, Part::Tar]
            .into_iter()
            .any(has)
        {
            for &replicas in &args.replicas {
                for &mb in &args.mb {
                    let cell = Cell {
                        path,
                        replicas,
                        mb,
                        without_sha: args.without_sha,
                    };
                    cell.measure(args, restic.as_deref(), &mut results)?;
                }
            }
        }
        if has(Part::Bucket) {
            results.add_figures(scale::bucket(path)?)?;
        }
        if has(Part::Nodes) {
            results.add_figures(scale::nodes(path)?)?;
        }
    }
    if has(Part::Resets) {
        results.add_figures(vec![scale::resets(args.rounds)?])?;
    }
    if has(Part::History) {
        results.add_figures(scale::history()?)?;
    }
    crate::print(&format!(
        "{}\n\n{}",
        page::tables(&results),
        results.verdicts().join("\n")
    ));
    Ok(ExitCode::SUCCESS)
}

fn way(path: Kind) -> &'static str {
    match path {
        Kind::Docker => "Docker",
        Kind::Ssh => "SSH",
    }
}
