//! `cargo xtask long`: the checks that `cargo xtask test` has no time for. All of them take many hours, so a run takes those that
//! have gone longest without a pass, and records how each has ended.

mod checks;
mod record;
mod release;
mod stand;

use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use parking_lot::Mutex;

use crate::e2e::{Miss, Tally, single};
use crate::{lab, played, print, reliability, say, test};
use checks::Check;
use record::Record;
use stand::Stand;

/// `cargo xtask long ...`
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Begin only checks that should end within so many minutes, counted from the end of the build [default: run all]
    #[arg(long)]
    minutes: Option<u32>,
    /// Only checks whose names contain one of these
    #[arg(long, num_args = 1.., value_name = "SUBSTRING")]
    only: Vec<String>,
    /// Run nothing: list the checks in their turn, each with its last pass
    #[arg(long)]
    pub(crate) list: bool,
    /// Touch each subject once, with the checks whose turn it is
    #[arg(long, conflicts_with_all = ["minutes", "only"])]
    release: bool,
}

/// The variable that tells a task that it runs as a check.
const RECORDING: &str = "LAB_RECORDING";
/// The exit code of such a task if it has left something out.
pub(crate) const NOT_RUN: u8 = 77;

pub(crate) fn is_recording() -> bool {
    std::env::var_os(RECORDING).is_some()
}

/// Runs the checks whose turn it is.
///
/// # Errors
///
/// Fails if no check matches, or if the record cannot be kept. Failed checks only change the exit code.
pub fn run(args: &Args) -> Result<ExitCode> {
    let all = checks::all();
    let record = Record::load(&all)?;
    let is_wanted = |check: &&Check| args.only.is_empty() || args.only.iter().any(|part| check.name.contains(part));
    let mut queue = record.in_turn(all.iter().filter(is_wanted).collect());
    if args.release {
        let timed = Vec::from_iter(queue.iter().map(|check| (*check, record.seconds(check))));
        queue = release::choose(&timed, release::BUDGET);
        // In this order they share their clusters.
        queue.sort_by_key(|check| all.iter().position(|other| other.name == check.name));
    }
    ensure!(
        !queue.is_empty(),
        "no check matches; `cargo xtask long --list` names them"
    );
    if args.list {
        queue.iter().for_each(|check| print(&record.line(check)));
        return Ok(ExitCode::SUCCESS);
    }

    ensure!(
        test::under_test().is_none(),
        "the record is about this clone's kbo; unset KBO_UNDER_TEST"
    );
    let commit = played::commit()?;
    let is_current = played::since_the_release()?;
    test::prepare()?;
    let (begun, limit) = (Instant::now(), args.minutes.map(|minutes| 60 * u64::from(minutes)));
    let (stand, progress) = (Stand::default(), Mutex::new((record, Tally::default(), vec![])));
    let play = |&check: &_| {
        {
            let (record, tally, left) = &mut *progress.lock();
            if let Some(failure) = record.standing_failure(check).filter(|_| args.only.is_empty()) {
                tally.failed.push(failure);
                return Ok(());
            }
            if limit.is_some_and(|limit| begun.elapsed().as_secs() + record.seconds(check) > limit) {
                left.push(check);
                return Ok(());
            }
        }
        say(&format!("== {}", check.name));
        let played = stand.play(check);
        let (record, tally, _) = &mut *progress.lock();
        // Tasks build again, and would have tested the changes.
        ensure!(
            played::has_the_sources_of(commit),
            "the sources have changed since the run began, so `{}` is not recorded; to work meanwhile, run it in another clone",
            check.name
        );
        match played {
            Ok((verdict, time)) => tally.count(record.note(check, commit, time, verdict)?),
            Err(error) if error.is::<lab::Lack>() => tally.count(Err(Miss::of(&check.name, &error))),
            // kbo has not run, so the check may be repeated.
            Err(error) => tally.failed.push(format!("{}: the lab failed: {error:#}", check.name)),
        }
        reliability::record_summary(&record.table(&all, &is_current))
    };
    lab::with_engine(|| {
        let mut batches = queue.chunk_by(|one, next| one.has_its_own_node() && next.has_its_own_node());
        let played = batches.try_for_each(|batch| single::side_by_side(batch, play).map(drop));
        played.and(stand.clear())
    })?;

    let (record, tally, left) = progress.into_inner();
    say("");
    tally.say_misses();
    say_what_is_left(&left, &record, limit.unwrap_or_default());
    print(&format!("{tally}, in {} on {commit}", test::minutes(begun.elapsed())));
    // A slice takes what this host can run.
    let is_complete = tally.left_out.is_empty() || args.minutes.is_some();
    Ok(if tally.failed.is_empty() && is_complete {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

/// Also names the checks whose turn never comes with this limit.
fn say_what_is_left(left: &[&Check], record: &Record, limit: u64) {
    let time = |seconds| test::minutes(Duration::from_secs(seconds));
    let Some(longest) = left.iter().max_by_key(|check| record.seconds(check)) else {
        return;
    };
    let seconds = left.iter().map(|check| record.seconds(check)).sum();
    say(&format!(
        "{} checks are left for later runs, and need about {}",
        left.len(),
        time(seconds)
    ));
    let too_long = left.iter().filter(|check| record.seconds(check) > limit).count();
    if too_long > 0 {
        let most = time(record.seconds(longest));
        say(&format!(
            "{too_long} of them need more --minutes, up to {most} for `{}`",
            longest.name
        ));
    }
}
