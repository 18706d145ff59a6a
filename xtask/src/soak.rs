//! `cargo xtask soak`: continuous backups under transactional load, with restores, and with runs that are killed or
//! interrupted at random moments. At the end, every backup must restore the data from the time when it was made.

use std::fs;
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use serde_json::Value;

use crate::e2e::{World, data};
use crate::lab::{Kind, Lab};
use crate::{print, reliability, say};

/// `cargo xtask soak ...`
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Minutes during which new rounds start; the final restores take additional time
    #[arg(long, default_value_t = 20)]
    minutes: u64,
    /// Seed for the random moments
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

/// Topic that gets the same number of records in each round, while nothing else is running.
const ROUNDS: &str = "soak-rounds";
/// Topic for the load.
const LOAD: &str = "soak-load";
/// Latest time at which a run is killed or interrupted, in milliseconds.
const LONGEST: u64 = 40_000;
/// Number of rounds between two restores.
const BETWEEN_RESTORES: usize = 4;

const HEAD: &str = "| Run | Backups | killed | interrupted | Restores, all as backed up | Producers that completed 40 transactions meanwhile | Memory of kbo, first and last third |";

/// What happens to a run.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fate {
    Done,
    Killed,
    Interrupted,
}

/// A backup, with the number of records in [`ROUNDS`] at the time.
struct Good {
    id: String,
    records: u64,
    /// It has been restored, and had what it should.
    is_proven: bool,
}

#[derive(Default)]
struct Figures {
    done: usize,
    killed: usize,
    interrupted: usize,
    restores: usize,
    /// Peak memory of kbo in each round, in KiB.
    memory: Vec<u64>,
    producers: u64,
}

/// Runs the test and prints a table of the results.
///
/// # Errors
/// Fails if a check does. The output of all runs of kbo is in target/lab/ssh-runs.
pub fn run(args: &Args) -> Result<ExitCode> {
    let program = crate::test::kbo_program()?;
    let was_up = Lab::open(Kind::Ssh).is_ok();
    let mut world = World::new(Lab::up(Kind::Ssh)?, program)?;
    let figures = soak(&mut world, args)?;
    if !was_up {
        drop(world);
        Lab::down(Kind::Ssh)?;
    }
    let third = figures.memory.len().div_ceil(3);
    let most = |part: &[u64]| part.iter().max().copied().unwrap_or_default() / 1024;
    let (first, last) = (
        most(&figures.memory[..third]),
        most(&figures.memory[figures.memory.len() - third..]),
    );
    let row = format!(
        "| {} min, `--seed {}` | {} | {} | {} | {} | {} | {first} MiB, {last} MiB |",
        args.minutes, args.seed, figures.done, figures.killed, figures.interrupted, figures.restores, figures.producers
    );
    print(&format!("{HEAD}\n{row}"));
    reliability::record_rows("soak", HEAD, &[row])?;
    if last > first + first / 4 {
        bail!("the memory of kbo grows with every run");
    }
    Ok(ExitCode::SUCCESS)
}

fn soak(world: &mut World, args: &Args) -> Result<Figures> {
    let quiet = world.seeded()?;
    for topic in [ROUNDS, LOAD] {
        if data::count(&world.lab, topic)?.is_none() {
            world.lab.client_run(["create", "--topic", topic])?;
        }
    }
    let (mut figures, mut good) = (Figures::default(), vec![]);
    let mut moments = args.seed;
    let end = Instant::now() + Duration::from_secs(args.minutes * 60);
    for round in 1.. {
        world
            .lab
            .client_run(["produce", "--topic", ROUNDS, "--records", "100"])?;
        let records = data::count(&world.lab, ROUNDS)?.context("the topic of the rounds is missing")?;
        moments = moments
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        let (fate, moment) = match (moments >> 60) % 4 {
            0 => (Fate::Killed, (moments >> 20) % LONGEST),
            1 => (Fate::Interrupted, (moments >> 20) % LONGEST),
            _ => (Fate::Done, u64::MAX),
        };
        backup(world, fate, Duration::from_millis(moment), &mut figures).with_context(|| format!("round {round}"))?;
        world.is_whole().with_context(|| format!("round {round}"))?;
        let listed = world.kbo.json(&["list"])?;
        for id in listed["data"]
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(|row| row["id"].as_str())
        {
            if !good.iter().any(|known: &Good| known.id == id) {
                let id = id.to_owned();
                good.push(Good {
                    id,
                    records,
                    is_proven: false,
                });
            }
        }
        say(&format!("soak: round {round}, {} backups", good.len()));
        if Instant::now() >= end {
            break;
        }
        if let (0, Some(last)) = (round % BETWEEN_RESTORES, good.last_mut()) {
            restore(world, last, &quiet, &mut figures)?;
            last.is_proven = true;
        }
    }
    // What has been restored before is looked at once more, and need not be restored again.
    world.kbo.expect(0, &["verify", "--all"])?;
    for backup in good.iter().filter(|backup| !backup.is_proven) {
        restore(world, backup, &quiet, &mut figures)?;
    }
    Ok(figures)
}

/// Makes one backup under load. A killed run is recovered. It must leave either a complete backup or none.
fn backup(world: &World, fate: Fate, moment: Duration, figures: &mut Figures) -> Result<()> {
    let (stop, producers) = (AtomicBool::new(false), AtomicU64::new(0));
    let lab = &world.lab;
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !stop.load(Ordering::Relaxed) {
                let load = [
                    "produce",
                    "--topic",
                    LOAD,
                    "--records",
                    "20000",
                    "--size",
                    "200",
                    "--transactional",
                ];
                // Ignore errors: a stop may interrupt a transaction, and the client has to repeat it.
                if lab.client_run(load).is_ok() {
                    producers.fetch_add(1, Ordering::Relaxed);
                }
            }
        });
        let came = under_load(world, fate, moment, figures);
        stop.store(true, Ordering::Relaxed);
        came
    })?;
    figures.producers += producers.into_inner();
    Ok(())
}

fn under_load(world: &World, fate: Fate, moment: Duration, figures: &mut Figures) -> Result<()> {
    let mut running = world.kbo.spawn(&["backup"])?;
    let (begun, mut most) = (Instant::now(), 0);
    while !running.has_ended()? && (fate == Fate::Done || begun.elapsed() < moment) {
        most = most.max(memory(running.pid()));
        std::thread::sleep(Duration::from_millis(100));
    }
    figures.memory.push(most);
    if running.has_ended()? {
        running.end()?.expect(0)?;
        figures.done += 1;
        return Ok(());
    }
    match fate {
        Fate::Killed => {
            running.kill()?;
            figures.killed += 1;
            world.kbo.expect(0, &["recover"])?;
        }
        Fate::Interrupted => {
            running.interrupt()?;
            running.end()?.expect(130)?;
            figures.interrupted += 1;
        }
        Fate::Done => bail!("the run has ended, but is still in progress"),
    }
    Ok(())
}

/// Returns the peak memory of a process, in KiB.
fn memory(pid: u32) -> u64 {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let number = line.and_then(|line| line.split_whitespace().next());
    number.and_then(|number| number.parse().ok()).unwrap_or_default()
}

fn restore(world: &World, backup: &Good, quiet: &Value, figures: &mut Figures) -> Result<()> {
    world.kbo.expect(0, &["restore", &backup.id, "--yes"])?;
    data::unchanged(&world.lab, quiet).with_context(|| format!("after restoring {}", backup.id))?;
    let records = data::count(&world.lab, ROUNDS)?;
    if records != Some(backup.records) {
        bail!(
            "{} was made with {} records in {ROUNDS}, but the restore returned {records:?}",
            backup.id,
            backup.records
        );
    }
    figures.restores += 1;
    Ok(())
}
