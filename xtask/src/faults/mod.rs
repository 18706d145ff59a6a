//! `cargo xtask faults`: injects faults in every phase of a run, on the real cluster of VMs.

pub(crate) mod frozen;
mod judge;
mod kinds;
mod machine;
mod network;
mod phases;
mod proxy;
mod stage;
mod table;
mod window;

use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};

use crate::lab;
use crate::{played, print, reliability, say};
use judge::{Before, Seen};
use kinds::{FAULTS, Fault};
use phases::{Of, PHASES, Phase};
pub(crate) use stage::Stage;
use table::{Row, Table};
use window::Watch;

/// `cargo xtask faults ...`. All cells take hours; `cargo xtask long` plays them in slices.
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
    /// With the system's ssh as the client; the table of results stays that of the built-in one
    #[arg(long)]
    openssh: bool,
    /// Only list the names of the cells
    #[arg(long)]
    list: bool,
    /// Only print the table of all results so far
    #[arg(long)]
    table: bool,
}

impl Args {
    pub(crate) fn needs_lab(&self) -> bool {
        !self.list && !self.table
    }
}

/// Time limit for the nodes to recover on their own after kbo was killed. Covers the idle timeout, the grace period
/// and the undo.
const ALONE: Duration = Duration::from_secs(120);

/// A combination of fault and phase.
pub(crate) struct Cell {
    phase: &'static Phase,
    fault: &'static Fault,
}

impl Cell {
    /// `PHASE/FAULT`
    pub(crate) fn name(&self) -> String {
        format!("{}/{}", self.phase.name, self.fault.name)
    }

    /// What a release touches once each.
    pub(crate) fn subjects(&self) -> Vec<String> {
        vec![
            format!("phase {}", self.phase.name),
            format!("fault {}", self.fault.name),
        ]
    }

    /// Fails if this machine cannot have the cell's fault.
    pub(crate) fn is_possible(&self, stage: &Stage) -> Result<()> {
        (self.fault.lacks)(stage).map_or(Ok(()), |lack| Err(lab::Lack::new(lack).into()))
    }

    /// Plays the cell, and records its row. After a failure the stage needs [`Stage::mend`].
    ///
    /// # Errors
    /// Fails unless the cell holds.
    pub(crate) fn hold(&self, stage: &mut Stage) -> Result<()> {
        if stage.backup.is_empty() {
            stage.back_up().context("the backup that the cells begin with")?;
        }
        let begun = Instant::now();
        let (row, run) = play(stage, self)?;
        let (seconds, run) = (begun.elapsed().as_secs(), run.as_secs());
        let window = row.window.unwrap_or_default();
        say(&format!(
            "{} ... {} ({seconds} s, {run} of them until the run had ended) [kbo ended with {}; window {window:.1} s; then: {}]",
            self.name(),
            row.verdict,
            row.exit,
            row.after
        ));
        let (verdict, mut table) = (row.verdict.clone(), Table::load()?);
        if !stage.uses_openssh {
            table.note(self, row)?;
            reliability::record_rows("faults", &table.summary(&matrix()))?;
        }
        ensure!(verdict == "held", "{verdict}");
        Ok(())
    }
}

/// Returns all cells, ordered by fault.
pub(crate) fn matrix() -> Vec<Cell> {
    let cells = FAULTS.iter().flat_map(|fault| {
        let phases = PHASES.iter().filter(|phase| fault.phases.contains(&phase.name));
        phases.map(move |phase| Cell { phase, fault })
    });
    cells.collect()
}

/// Reorders the cells, so that every fault is tested once before any is tested again, in varying phases. Then a run
/// with a time limit covers as many faults as possible.
pub(crate) fn in_turns(mut cells: Vec<Cell>) -> Vec<Cell> {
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
    let is_wanted = |wanted: &[String], name: &str| wanted.is_empty() || wanted.iter().any(|one| one == name);
    let mut cells = matrix();
    if args.table {
        print(&Table::load()?.markdown(&cells));
        return Ok(ExitCode::SUCCESS);
    }
    cells.retain(|cell| {
        is_wanted(&args.phase, cell.phase.name)
            && is_wanted(&args.fault, cell.fault.name)
            && is_wanted(&args.cell, &cell.name())
    });
    if args.list {
        cells.iter().for_each(|cell| print(&cell.name()));
        return Ok(ExitCode::SUCCESS);
    }
    if cells.is_empty() {
        bail!("no such cell; list them with `cargo xtask faults --list`");
    }
    let (mut stage, mut code) = (Stage::set()?, ExitCode::SUCCESS);
    if args.openssh {
        (stage.kbo, stage.uses_openssh) = (stage.kbo.with("KBO_SSH_CLIENT", "openssh"), true);
    }
    for cell in &in_turns(cells) {
        if let Err(error) = cell.is_possible(&stage) {
            say(&format!("!! NOT RUN: {}: {error:#}", cell.name()));
            code = ExitCode::FAILURE;
        } else if let Err(error) = cell.hold(&mut stage) {
            say(&format!("!! FAILED: {}: {error:#}", cell.name()));
            code = ExitCode::FAILURE;
            stage.mend().context("the cluster cannot be repaired")?;
        }
    }
    stage.strike().map(|()| code)
}

/// One cell: its verdict, and how long it took until the run had ended.
fn play(stage: &mut Stage, cell: &Cell) -> Result<(Row, Duration)> {
    let commit = played::commit()?;
    let row = |verdict: String| Row {
        commit: commit.to_owned(),
        verdict,
        exit: String::new(),
        window: None,
        after: String::new(),
    };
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
        Ok(ran) if ran.code().is_none() && !down.is_empty() && !cell.fault.awaits_recovery => {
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
}
