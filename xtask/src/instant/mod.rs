//! `cargo xtask instant`: instant backups back to back of a cluster that takes records. Each is looked through for effects without
//! their causes, and some are restored: they must give back everything that had been acknowledged when the nodes were frozen.

mod around;
pub(crate) mod clients;
mod cut;
mod derived;
pub(crate) mod history;
mod rounds;
mod table;

use std::process::ExitCode;

use anyhow::{Context, Result, bail};

use crate::e2e::World;
use crate::lab::{Kind, Lab, Shape};
use crate::{print, reliability, say};
use around::Around;
use rounds::Rounds;
use table::Table;

/// `cargo xtask instant ...`
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Number of backups
    #[arg(long, default_value_t = 10)]
    rounds: u32,
    /// Restore and check every Nth backup; the last one is always restored
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..))]
    every: u32,
    /// Use the cluster of VMs instead of the containers
    #[arg(long, conflicts_with_all = ["kafka", "combined", "dynamic_quorum", "log_dirs", "transactions", "librdkafka"])]
    ssh: bool,
    /// Version of Kafka [default: KAFKA_VERSION, or that of the lab]
    #[arg(long, value_name = "VERSION")]
    kafka: Option<String>,
    #[command(flatten)]
    shape: Shape,
    /// Let a client on librdkafka do the same as the one in Java, beside it
    #[arg(long)]
    librdkafka: bool,
    /// What befalls the cluster while its nodes are about to be frozen
    #[arg(long, value_enum, default_value_t = Around::None)]
    around: Around,
    /// Only write the table of all rounds so far
    #[arg(long)]
    table: bool,
}

/// Runs the rounds, and writes the table of all so far into xtask/src/long/results.md.
///
/// # Errors
/// Fails if the cluster does not start.
pub fn run(args: &Args) -> Result<ExitCode> {
    let mut table = Table::load()?;
    if args.table {
        conclude(&table)?;
        return Ok(ExitCode::SUCCESS);
    }
    let kind = if args.ssh { Kind::Ssh } else { Kind::Docker };
    // That client keeps a processor busy while it waits for slow brokers, and thousands of segments pile up. A debug build cannot list
    // them within the limit of a freeze.
    let program = if args.librdkafka {
        crate::test::kbo_for_benchmarks()?
    } else {
        crate::test::kbo_program()?
    };
    let was_up = Lab::open(kind).is_ok();
    let lab = match kind {
        Kind::Ssh => Lab::up(kind),
        Kind::Docker => Lab::up_as(&args.shape, args.kafka.as_deref()),
    };
    let mut world = World::new(lab.context("the cluster did not start")?, program)?;
    world.lab.client_run(["hurry-cleaner"])?;
    let mut rounds = Rounds::begin(args, &mut world)?;
    let mut broken = 0;
    let mut number = 1;
    // Only backups count as rounds. kbo may give up on a disturbed cluster, but not more often than it succeeds.
    for _ in 0..2 * args.rounds {
        if number > args.rounds {
            break;
        }
        let round = rounds.play(number);
        say(&format!("round {number} of {} ... {round}", args.rounds));
        number += u32::from(round.gave_up.is_none());
        let is_broken = round.violations().next().is_some();
        table.note(round)?;
        if is_broken {
            broken += 1;
            if let Err(error) = rounds.mend() {
                say(&format!("no more rounds: the cluster cannot be recreated: {error:#}"));
                break;
            }
        }
    }
    drop(rounds);
    if !was_up {
        Lab::down(kind)?;
    }
    conclude(&table)?;
    Ok(match broken == 0 && number > args.rounds {
        true => ExitCode::SUCCESS,
        false => ExitCode::FAILURE,
    })
}

/// Plays two rounds on the running cluster, restores the second, and records nothing.
///
/// # Errors
/// Fails if one of them does not hold.
pub(crate) fn sample(world: &mut World) -> Result<()> {
    let args = Args {
        rounds: 2,
        every: 2,
        ssh: false,
        kafka: None,
        shape: Shape::default(),
        librdkafka: false,
        around: Around::None,
        table: false,
    };
    let mut rounds = Rounds::begin(&args, world)?;
    let played: Vec<_> = (1..=args.rounds).map(|number| rounds.play(number)).collect();
    drop(rounds);
    for round in played {
        if round.violations().next().is_some() {
            bail!("{round}");
        }
        world.note(round.to_string());
    }
    Ok(())
}

/// The table of all rounds so far, for the person and for the document.
fn conclude(table: &Table) -> Result<()> {
    let table = table.to_string();
    print(&table);
    reliability::record_rows("instant", &table)
}
