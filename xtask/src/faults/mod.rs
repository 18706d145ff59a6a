//! `cargo xtask faults`: injects faults in every phase of a run, on the real cluster of VMs.

pub(crate) mod frozen;
mod judge;
mod kinds;
mod network;
mod phases;
mod proxy;
mod stage;
mod table;
mod window;

use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

use crate::lab;
use crate::{print, reliability, say};
use judge::{Before, Seen};
use kinds::{FAULTS, Fault};
use phases::{Of, PHASES, Phase};
use stage::Stage;
use table::{Row, Table};
use window::Watch;

/// `cargo xtask faults ...`
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Only these phases of a run
    #[arg(long, num_args = 1..)]
    phase: Vec<String>,
    /// Only these faults
    #[arg(long, num_args = 1..)]
    fault: Vec<String>,
    /// Only these cells: PHASE/FAULT
    #[arg(long, num_args = 1..)]
    cell: Vec<String>,
    /// The whole matrix instead of the usual cells: takes hours
    #[arg(long)]
    all: bool,
    /// Only cells that have not passed yet
    #[arg(long)]
    rest: bool,
    /// Do not start another cell after this many minutes
    #[arg(long)]
    minutes: Option<u64>,
    /// Only list the names of the cells
    #[arg(long)]
    list: bool,
    /// Only print the table of all results so far, and sum it up in docs/reliability.md
    #[arg(long)]
    table: bool,
}

/// Time limit for the nodes to recover on their own after kbo was killed. Covers the idle timeout, the grace period
/// and the undo.
const ALONE: Duration = Duration::from_secs(120);

/// The faults that run without further arguments, by phase. Every fault and every phase is among them, and they take about an hour.
const USUAL: &[(&str, &str)] = &[
    (
        "start",
        "node-disk-full node-denied store-denied stopped-by-others broker-killed",
    ),
    ("preflight", "centre-killed interrupted store-denied"),
    (
        "stopping",
        "centre-killed centre-gone centre-frozen interrupted interrupted-twice hangup first-broker-killed store-denied store-frozen",
    ),
    (
        "snapshot",
        "centre-killed agent-killed reset started-by-others cable-pulled engine-gone engine-restarted node-rebooted",
    ),
    ("starting", "centre-killed interrupted agent-killed"),
    ("joining", "first-broker-killed"),
    ("archiving", "centre-killed store-full slow agent-corrupt one-way"),
    ("committing", "centre-killed store-full"),
    (
        "freezing",
        "centre-killed interrupted agent-killed engine-gone engine-restarted engine-hung node-rebooted cable-pulled reset",
    ),
    ("rotation", "interrupted clock-days"),
    (
        "staging",
        "centre-killed interrupted hangup node-disk-full node-denied store-denied store-frozen lossy delayed",
    ),
    (
        "swapping",
        "centre-killed centre-gone centre-frozen interrupted-twice agent-killed engine-hung engine-restarted node-rebooted \
         node-disk-frozen node-disk-readonly",
    ),
    ("restarting", "agent-killed"),
    ("rejoining", "first-broker-killed"),
    ("holding", "centre-killed"),
    ("proving", "interrupted"),
    ("topics-deleted", "centre-killed"),
    ("topics-on-trial", "centre-killed agent-killed"),
    ("topics-put-back", "centre-killed"),
    ("settling", "broker-killed"),
    ("cleaning", "centre-killed"),
    (
        "undo",
        "centre-killed centre-frozen interrupted interrupted-twice agent-killed reset engine-restarted node-rebooted store-full store-frozen",
    ),
    (
        "recover",
        "interrupted interrupted-twice clock-hour clock-days clock-behind agent-killed reset engine-restarted node-rebooted",
    ),
];

/// A combination of fault and phase.
struct Cell {
    phase: &'static Phase,
    fault: &'static Fault,
}

impl Cell {
    fn name(&self) -> String {
        format!("{}/{}", self.phase.name, self.fault.name)
    }

    fn is_usual(&self) -> bool {
        let mut of_phase = USUAL.iter().filter(|(phase, _)| *phase == self.phase.name);
        of_phase.any(|(_, faults)| faults.split(' ').any(|fault| fault == self.fault.name))
    }
}

/// Returns all cells, ordered by fault.
fn matrix() -> Vec<Cell> {
    let cells = FAULTS.iter().flat_map(|fault| {
        let phases = PHASES.iter().filter(|phase| fault.phases.contains(&phase.name));
        phases.map(move |phase| Cell { phase, fault })
    });
    cells.collect()
}

/// Reorders the cells, so that every fault is tested once before any is tested again, in varying phases. Then a run
/// with a time limit covers as many faults as possible.
fn in_turns(mut cells: Vec<Cell>) -> Vec<Cell> {
    cells.sort_by_key(|cell| {
        let number = FAULTS.iter().position(|fault| fault.name == cell.fault.name);
        let phases = cell.fault.phases;
        let at = phases.iter().position(|phase| *phase == cell.phase.name);
        (at.unwrap_or(0) + number.unwrap_or(0)) % phases.len()
    });
    cells
}

/// Runs the selected cells.
///
/// # Errors
/// Fails if the cluster does not start, or cannot be repaired after a broken cell.
pub fn run(args: &Args) -> Result<ExitCode> {
    let mut table = Table::load()?;
    let is_wanted = |wanted: &[String], name: &str| wanted.is_empty() || wanted.iter().any(|one| one == name);
    let mut cells = matrix();
    if args.table {
        conclude(&table)?;
        return Ok(ExitCode::SUCCESS);
    }
    let is_chosen = args.all
        || [&args.phase, &args.fault, &args.cell]
            .iter()
            .any(|names| !names.is_empty());
    cells.retain(|cell| {
        (is_chosen || cell.is_usual())
            && is_wanted(&args.phase, cell.phase.name)
            && is_wanted(&args.fault, cell.fault.name)
            && is_wanted(&args.cell, &cell.name())
            && !(args.rest && table.holds(cell))
    });
    if args.list {
        cells.iter().for_each(|cell| print(&cell.name()));
        return Ok(ExitCode::SUCCESS);
    }
    if cells.is_empty() {
        bail!("no such cell; list them with `cargo xtask faults --list`");
    }
    lab::possible()?;
    let begun = Instant::now();
    let mut stage = Stage::set()?;
    let mut broken = 0;
    for cell in &in_turns(cells) {
        if args
            .minutes
            .is_some_and(|minutes| begun.elapsed() > Duration::from_secs(60 * minutes))
        {
            say("time limit reached; run the remaining cells with `--rest`");
            break;
        }
        let begun = Instant::now();
        let (row, run) = play(&mut stage, cell)?;
        let (seconds, run) = (begun.elapsed().as_secs(), run.as_secs());
        let window = row.window.unwrap_or_default();
        say(&format!(
            "{} ... {} ({seconds} s, {run} of them until the run had ended) [kbo ended with {}; window {window:.1} s; then: {}]",
            cell.name(),
            row.verdict,
            row.exit,
            row.after
        ));
        broken += usize::from(row.verdict.starts_with("BROKEN"));
        table.note(cell, row)?;
    }
    stage.strike()?;
    conclude(&table)?;
    Ok(match broken {
        0 => ExitCode::SUCCESS,
        _ => ExitCode::FAILURE,
    })
}

/// The cells that `cargo xtask test` runs. The last one restores the data with which they began.
const SAMPLE: [&str; 3] = ["freezing/centre-killed", "staging/store-denied", "staging/delayed"];

/// Runs a few cells on the running cluster, and records nothing.
///
/// # Errors
/// Fails if one of them does not hold.
pub(crate) fn sample() -> Result<()> {
    let (cells, mut stage) = (matrix(), Stage::set()?);
    let held = SAMPLE.iter().try_for_each(|name| {
        let cell = cells.iter().find(|cell| cell.name() == *name).context("no such cell")?;
        match play(&mut stage, cell)?.0.verdict.as_str() {
            "held" => Ok(()),
            verdict => bail!("{name}: {verdict}"),
        }
    });
    held.and(stage.strike())
}

/// The table of all that was played so far, for the person and for the document.
fn conclude(table: &Table) -> Result<()> {
    let cells = matrix();
    print(&table.markdown(&cells));
    reliability::record("faults", &table.summary(&cells))
}

/// One cell: its verdict, and how long it took until the run had ended. It leaves a whole cluster for the next one.
fn play(stage: &mut Stage, cell: &Cell) -> Result<(Row, Duration)> {
    let row = |verdict: String| Row {
        verdict,
        exit: String::new(),
        window: None,
        after: String::new(),
    };
    if let Some(lack) = (cell.fault.lacks)(stage) {
        return Ok((row(format!("not possible here: {lack}")), Duration::ZERO));
    }
    let seen_runs = stage.world.kbo.runs();
    let watch = Watch::begin(&stage.world.lab)?;
    let begun = Instant::now();
    let seen = befall(stage, cell);
    let run = begun.elapsed();
    let (exit, judged) = match seen {
        Ok((before, seen)) => {
            let exit = seen
                .ran
                .code()
                .map_or_else(|| "killed".to_owned(), |code| code.to_string());
            (exit, judge::judge(stage, cell, &before, &seen))
        }
        Err(error) => (String::new(), Err(error)),
    };
    let window = Some(watch.end()?.as_secs_f64());
    let row = match judged {
        Ok(after) => Row {
            exit,
            window,
            after,
            ..row("held".to_owned())
        },
        Err(error) => {
            say(stage.world.kbo.output_since(seen_runs).trim_end());
            let verdict = format!("BROKEN: {error:#}").replace('\n', " ");
            say(&format!("{}: {verdict}", cell.name()));
            stage.mend().context("the cluster cannot be repaired")?;
            Row {
                exit,
                window,
                ..row(verdict)
            }
        }
    };
    Ok((row, run))
}

/// Brings a run to the phase, injects the fault, and waits for the run to end.
fn befall(stage: &mut Stage, cell: &Cell) -> Result<(Before, Seen)> {
    match cell.phase.of {
        Of::Restore => stage.write_since()?,
        Of::Topics | Of::TopicsUndo => stage.change_topics()?,
        _ => {}
    }
    let aged = match cell.phase.of {
        Of::Rotation => Some(stage.age()?),
        _ => None,
    };
    let before = Before {
        listed: stage.listed()?,
        aged,
    };
    let kbo = match cell.fault.env {
        Some((name, value)) => stage.kbo.with(name, value),
        None => stage.kbo.clone(),
    };
    (cell.fault.prepare)(stage)?;
    let (run, frozen) = cell
        .phase
        .reach(stage, &kbo)
        .inspect_err(|_| drop((cell.fault.lift)(stage)))?;
    let hold = |name: &str| match cell.fault.held || frozen.is_some() {
        true => run.signal(name),
        false => Ok(()),
    };
    let planted = hold("-STOP").and_then(|()| (cell.fault.plant)(stage, &run));
    // The fault may have killed kbo, or the run may have ended.
    let _ = hold("-CONT");
    let ended = planted.context("cannot inject the fault").and_then(|()| run.end());
    let down = stage.down();
    let alone = match &ended {
        Ok(ran) if ran.code().is_none() && !down.is_empty() => {
            let begun = Instant::now();
            stage.is_up_within(ALONE).then(|| begun.elapsed())
        }
        _ => None,
    };
    let lifted = (cell.fault.lift)(stage).context("cannot remove the fault");
    let ran = ended?;
    lifted?;
    let frozen = frozen.map(frozen::Frozen::end).transpose()?;
    let seen = Seen {
        ran,
        down,
        alone,
        frozen,
    };
    Ok((before, seen))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_fault_comes_in_phases_that_there_are_and_no_two_cells_share_a_name() {
        let named: usize = FAULTS.iter().map(|fault| fault.phases.len()).sum();
        let names: BTreeSet<String> = matrix().iter().map(Cell::name).collect();
        assert_eq!(names.len(), named);
    }

    #[test]
    fn the_usual_cells_exist_and_have_every_fault_and_every_phase() {
        let usual: Vec<Cell> = matrix().into_iter().filter(Cell::is_usual).collect();
        let listed: usize = USUAL.iter().map(|(_, faults)| faults.split(' ').count()).sum();
        assert_eq!(usual.len(), listed);
        assert!(listed >= 80, "{listed} cells");
        let faults: BTreeSet<&str> = usual.iter().map(|cell| cell.fault.name).collect();
        let phases: BTreeSet<&str> = usual.iter().map(|cell| cell.phase.name).collect();
        // All but the fault `none`.
        assert_eq!((faults.len(), phases.len()), (FAULTS.len() - 1, PHASES.len()));
    }
}
