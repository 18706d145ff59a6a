//! `cargo xtask soak`: continuous backups under transactional load, with restores, and with runs that are killed or
//! interrupted at random moments. At the end, every backup must restore the data from the time when it was made.

use std::fs;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use serde_json::Value;

use crate::e2e::kbo::Running;
use crate::e2e::{World, data, left_in_store};
use crate::instant::clients::{Clients, Work, at_rest, now};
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

/// Latest time at which a run is killed or interrupted, in milliseconds: about as long as one takes.
const LONGEST: u64 = 25_000;
/// Number of rounds between two restores.
const BETWEEN_RESTORES: usize = 4;

const HEAD: &str = "| Run | Runs that ended by themselves | killed | interrupted | Backups, all restored | Acknowledged records found in them | Memory of kbo, first and last third |";

/// What happens to a run.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fate {
    Done,
    Killed(Duration),
    Interrupted(Duration),
}

/// The fates of one run after the other: half of them are left alone.
struct Fates(u64);

impl Fates {
    fn draw(&mut self) -> Fate {
        self.0 = (self.0.wrapping_mul(6_364_136_223_846_793_005)).wrapping_add(1_442_695_040_888_963_407);
        let moment = Duration::from_millis((self.0 >> 20) % LONGEST);
        match (self.0 >> 60) % 4 {
            0 => Fate::Killed(moment),
            1 => Fate::Interrupted(moment),
            _ => Fate::Done,
        }
    }
}

/// A backup that has not been restored yet, with the clients that were at work while it was made.
struct Unproven {
    id: String,
    work: Work,
    /// When its run began, in microseconds since 1970.
    begun: i64,
}

#[derive(Default)]
struct Figures {
    done: usize,
    killed: usize,
    interrupted: usize,
    backups: usize,
    records: usize,
    /// Peak memory of kbo in each backup that ended by itself, in KiB.
    memory: Vec<u64>,
}

/// Runs the test and prints a table of the results.
///
/// # Errors
/// Fails if a check does. The output of all runs of kbo is in `ssh-runs` among the lab's files.
pub fn run(args: &Args) -> Result<ExitCode> {
    let program = crate::test::kbo_program()?;
    let was_up = Lab::open(Kind::Ssh).is_ok();
    let mut world = World::new(Lab::up(Kind::Ssh)?, program)?;
    let figures = soak(&mut world, args)?;
    if !was_up {
        drop(world);
        Lab::down(Kind::Ssh)?;
    }
    if figures.memory.len() < 3 {
        bail!(
            "only {} backups ended by themselves: give it more --minutes",
            figures.memory.len()
        );
    }
    let third = figures.memory.len().div_ceil(3);
    let most = |part: &[u64]| part.iter().max().copied().unwrap_or_default() / 1024;
    let (first, last) = (
        most(&figures.memory[..third]),
        most(&figures.memory[figures.memory.len() - third..]),
    );
    let row = format!(
        "| {} min, `--seed {}` | {} | {} | {} | {} | {} | {first} MiB, {last} MiB |",
        args.minutes, args.seed, figures.done, figures.killed, figures.interrupted, figures.backups, figures.records
    );
    print(&format!("{HEAD}\n{row}"));
    if last > first + first / 4 {
        bail!("the memory of kbo grows with every run");
    }
    reliability::record("soak", &reliability::table(HEAD, &[row]))?;
    Ok(ExitCode::SUCCESS)
}

fn soak(world: &mut World, args: &Args) -> Result<Figures> {
    data::seed(&world.lab)?;
    let quiet = at_rest(|args| world.lab.client_run(args))?;
    let (mut figures, mut unproven, mut fates) = (Figures::default(), vec![], Fates(args.seed));
    let end = Instant::now() + Duration::from_secs(args.minutes * 60);
    for round in 1.. {
        let made = backup(world, fates.draw(), &mut figures).with_context(|| format!("round {round}"))?;
        figures.backups += usize::from(made.is_some());
        unproven.extend(made);
        say(&format!("soak: round {round}, {} backups", figures.backups));
        if Instant::now() >= end {
            break;
        }
        if let Some(last) = unproven.pop_if(|_| round % BETWEEN_RESTORES == 0) {
            restore(world, &last, fates.draw(), &quiet, &mut figures)?;
        }
    }
    world.kbo.expect(0, &["verify", "--all"])?;
    for backup in &unproven {
        restore(world, backup, Fate::Done, &quiet, &mut figures)?;
    }
    world.is_whole()?;
    let left = left_in_store(&world.lab.dir().join("store"));
    if !left.is_empty() {
        bail!("left in the store: {}", left.join("; "));
    }
    Ok(figures)
}

/// Makes one backup under load. A run that is ended must leave either a complete backup or none.
fn backup(world: &World, fate: Fate, figures: &mut Figures) -> Result<Option<Unproven>> {
    let before = newest(world)?;
    let clients = Clients::begin(&world.lab, world.kbo.scratch(), true)?;
    let begun = now()?;
    let memory = meet(world, world.kbo.spawn(&["backup", "--cold"])?, fate, figures)?;
    let work = clients.finish()?;
    world.is_whole()?;
    let id = newest(world)?.filter(|id| before.as_ref() != Some(id));
    if memory.is_some() && id.is_none() {
        bail!("kbo reported success, but lists no new backup");
    }
    figures.memory.extend(memory);
    Ok(id.map(|id| Unproven { id, work, begun }))
}

fn newest(world: &World) -> Result<Option<String>> {
    let listed = world.kbo.json(&["list"])?;
    let rows = listed["data"].as_array().into_iter().flatten();
    Ok(rows.filter_map(|row| row["id"].as_str()).max().map(str::to_owned))
}

/// Lets a run meet its fate, and recovers after a kill. Returns its peak memory in KiB if it ended by itself.
fn meet(world: &World, mut running: Running, fate: Fate, figures: &mut Figures) -> Result<Option<u64>> {
    let (begun, mut most) = (Instant::now(), 0);
    while !running.has_ended()? {
        match fate {
            Fate::Killed(moment) if begun.elapsed() > moment => {
                running.kill()?;
                figures.killed += 1;
                let recovered = world.kbo.run(&["recover"])?;
                // A restore that had been accepted is closed, and asks for a look.
                if recovered.code() != Some(7) {
                    recovered.expect(0)?;
                }
                return Ok(None);
            }
            Fate::Interrupted(moment) if begun.elapsed() > moment => {
                running.interrupt()?;
                figures.interrupted += 1;
                let ran = running.end()?;
                // Past its commit a run goes on to its end.
                if !ran.is_done() {
                    ran.expect(130)?;
                }
                return Ok(None);
            }
            _ => most = most.max(memory(running.pid())),
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    running.end()?.expect(0)?;
    figures.done += 1;
    Ok(Some(most))
}

/// Returns the peak memory of a process, in KiB.
fn memory(pid: u32) -> u64 {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let number = line.and_then(|line| line.split_whitespace().next());
    number.and_then(|number| number.parse().ok()).unwrap_or_default()
}

/// Restores a backup, a second time if the first run was ended. It must have all that had been acknowledged when it began.
fn restore(world: &World, backup: &Unproven, fate: Fate, quiet: &Value, figures: &mut Figures) -> Result<()> {
    let restore = ["restore", &backup.id, "--yes", "--parallel", "3"];
    if meet(world, world.kbo.spawn(&restore)?, fate, figures)?.is_none() {
        world.lab.wait_ready(crate::e2e::WHOLE)?;
        meet(world, world.kbo.spawn(&restore)?, Fate::Done, figures)?;
    }
    let mut client = world.lab.client_serving()?;
    let after = || format!("after restoring {}", backup.id);
    data::same(quiet, &at_rest(|args| client.run(args))?).with_context(after)?;
    let checked = backup
        .work
        .check(|args| client.run(args), backup.begun)
        .with_context(after)?;
    if !checked.violations.is_empty() {
        bail!("{}: {}", after(), checked.violations.join("; "));
    }
    figures.records += checked.records;
    say(&format!("soak: {} has its {} records", backup.id, checked.records));
    Ok(())
}
