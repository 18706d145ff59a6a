//! `cargo xtask mutants`: small changes of the code, one at a time, each of which a test should find.
//!
//! cargo-mutants says where and what; it would rebuild everything for each of them. Here all are compiled into one program, which is told at
//! its start which one is at work (`rewrite.rs`, `switch.rs`), and only the tests that come by it are run.

mod build;
mod list;
mod rewrite;
mod tests;

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail};

use crate::{print, reliability, say};
use list::{Mutant, PARTS};
use tests::Suite;

/// `cargo xtask mutants ...`
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Only mutants whose names contain one of these, such as a file or a function
    #[arg(long, num_args = 1.., value_name = "SUBSTRING")]
    only: Vec<String>,
    /// Begin no mutant after so many minutes
    #[arg(long)]
    minutes: Option<u64>,
    /// Run nothing: name the mutants
    #[arg(long)]
    list: bool,
}

/// What became of a mutant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fate {
    Killed,
    Excused,
    Survived,
    /// It does not compile, or is in a constant.
    Unbuilt,
}

/// Runs them.
///
/// # Errors
/// The mutants cannot be had or built, or the tests fail without any.
pub fn run(args: &Args) -> Result<ExitCode> {
    let mut mutants = list::mutants()?;
    let is_wanted = |mutant: &Mutant| args.only.is_empty() || args.only.iter().any(|part| mutant.name.contains(part));
    mutants.retain(is_wanted);
    if args.list {
        mutants.iter().for_each(|mutant| print(&mutant.name));
        return Ok(ExitCode::SUCCESS);
    }
    if mutants.is_empty() {
        bail!("no such mutant: `cargo xtask mutants --list` names them");
    }
    let excused = list::excused()?;
    let built = build::build(&mutants)?;
    let scratch = crate::target_dir()?.join("mutants");
    let suites = built.programs.iter().map(|program| Suite::explored(program, &scratch));
    let suites: Vec<Suite> = suites.collect::<Result<_>>()?;
    let wanted: Vec<usize> = built.mutants.iter().copied().collect();
    let deadline = args
        .minutes
        .map(|minutes| Instant::now() + Duration::from_secs(60 * minutes));
    let killed = played(&suites, &mutants, &wanted, deadline)?;

    let mut fates: BTreeMap<usize, Fate> = (0..mutants.len())
        .filter(|number| !built.mutants.contains(number))
        .map(|number| (number, Fate::Unbuilt))
        .collect();
    for (number, is_killed) in killed {
        let mutant = &mutants[number];
        let excuse = excused.get(&mutant.lasting_name());
        let fate = match (is_killed, excuse) {
            (true, _) => Fate::Killed,
            (false, Some(_)) => Fate::Excused,
            (false, None) => Fate::Survived,
        };
        match (fate, excuse) {
            (Fate::Survived, _) => print(&format!("SURVIVED {}", mutant.name)),
            (Fate::Killed, Some(reason)) => say(&format!("{}: killed, though excused: {reason}", mutant.name)),
            _ => {}
        }
        fates.insert(number, fate);
    }
    if fates.len() < mutants.len() {
        say(&format!(
            "{} mutants were not tried: the time is over",
            mutants.len() - fates.len()
        ));
    } else if args.only.is_empty() {
        reliability::record("mutants", &reliability::table(HEAD, &rows(&mutants, &fates)))?;
    }
    let survived = fates.values().filter(|fate| **fate == Fate::Survived).count();
    print(&format!("{HEAD}\n{}", rows(&mutants, &fates).join("\n")));
    Ok(match survived {
        0 => ExitCode::SUCCESS,
        _ => ExitCode::FAILURE,
    })
}

const HEAD: &str = "| Part | Mutants | Killed | Excused | Survived | Not compiled |";

/// A row for each part.
fn rows(mutants: &[Mutant], fates: &BTreeMap<usize, Fate>) -> Vec<String> {
    let row = |part: &&str| {
        let of: Vec<Fate> = (fates.iter())
            .filter(|(number, _)| mutants[**number].file.starts_with(*part))
            .map(|(_, fate)| *fate)
            .collect();
        let count = |wanted| of.iter().filter(|fate| **fate == wanted).count();
        (!of.is_empty()).then(|| {
            format!(
                "| {part} | {} | {} | {} | {} | {} |",
                of.len(),
                count(Fate::Killed),
                count(Fate::Excused),
                count(Fate::Survived),
                count(Fate::Unbuilt)
            )
        })
    };
    PARTS.iter().filter_map(row).collect()
}

/// Tries these mutants on all processors. Whether each was killed; those that the time was too short for are missing.
fn played(
    suites: &[Suite],
    mutants: &[Mutant],
    wanted: &[usize],
    deadline: Option<Instant>,
) -> Result<BTreeMap<usize, bool>> {
    let (next, killed) = (AtomicUsize::new(0), Mutex::new(BTreeMap::new()));
    let work = || -> Result<()> {
        while let Some(number) = wanted.get(next.fetch_add(1, Ordering::Relaxed)) {
            if deadline.is_some_and(|deadline| Instant::now() > deadline) {
                break;
            }
            let is_killed = is_killed(suites, *number)?;
            if !is_killed {
                // Each survivor takes minutes, in which the run would seem to hang.
                say(&format!("mutants: no test has noticed {}", mutants[*number].name));
            }
            let mut killed = killed.lock().map_err(|_| anyhow!("a thread has panicked"))?;
            killed.insert(*number, is_killed);
            if killed.len().is_multiple_of(50) {
                say(&format!("mutants: {} of {}", killed.len(), wanted.len()));
            }
        }
        Ok(())
    };
    crate::on_threads(None, work)?;
    killed.into_inner().ok().context("a thread has panicked")
}

/// The quickest tests come first.
fn is_killed(suites: &[Suite], number: usize) -> Result<bool> {
    for taking in [0.0..0.02, 0.02..0.2, 0.2..2.0, 2.0..f64::MAX] {
        for suite in suites {
            if suite.kills(number, &taking)? {
                return Ok(true);
            }
        }
    }
    Ok(false)
}
