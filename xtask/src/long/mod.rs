//! `cargo xtask long`: the checks that `cargo xtask test` has no time for. All of them take many hours, so a run takes those that
//! have gone longest without a pass, and records how each has ended.

mod checks;
mod record;
mod stand;

use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use crate::e2e::Tally;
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
    list: bool,
}

/// Runs the checks whose turn it is.
///
/// # Errors
///
/// Fails if no check matches, or if the record cannot be kept. Failed checks only change the exit code.
pub fn run(args: &Args) -> Result<ExitCode> {
    let all = checks::all();
    let mut record = Record::load(&all)?;
    let is_wanted = |check: &&Check| args.only.is_empty() || args.only.iter().any(|part| check.name.contains(part));
    let queue = record.in_turn(all.iter().filter(is_wanted).collect());
    ensure!(
        !queue.is_empty(),
        "no check matches; `cargo xtask long --list` names them"
    );
    if args.list {
        queue.iter().for_each(|check| print(&record.line(check)));
        return Ok(ExitCode::SUCCESS);
    }

    lab::possible()?;
    ensure!(
        test::under_test().is_none(),
        "the record is about this clone's kbo; unset KBO_UNDER_TEST"
    );
    let commit = played::commit()?;
    test::prepare()?;
    let (begun, mut tally, mut left) = (Instant::now(), Tally::default(), vec![]);
    let limit = args.minutes.map(|minutes| 60 * u64::from(minutes));
    lab::with_engine(|| {
        let mut stand = Stand::default();
        let played = queue.into_iter().try_for_each(|check| {
            if let Some(failure) = record.standing_failure(check).filter(|_| args.only.is_empty()) {
                tally.failed.push(failure);
                return Ok(());
            }
            if limit.is_some_and(|limit| begun.elapsed().as_secs() + record.seconds(check) > limit) {
                left.push(check);
                return Ok(());
            }
            say(&format!("== {}", check.name));
            let played = stand.play(check);
            // Tasks build again, and would have tested the changes.
            ensure!(
                played::has_the_sources_of(commit),
                "the sources have changed since the run began, so `{}` is not recorded; to work meanwhile, run it in another clone",
                check.name
            );
            match played {
                Ok((verdict, time)) => tally.count(record.note(check, commit, time, verdict)?),
                // kbo has not run, so the check may be repeated.
                Err(error) => tally.failed.push(format!("{}: the lab failed: {error:#}", check.name)),
            }
            reliability::record_rows("long", &record.table(&all))
        });
        played.and(stand.clear())
    })?;

    say("");
    tally
        .failed
        .iter()
        .for_each(|case| say(&format!("!! FAILED: {case:.400}")));
    say_what_is_left(&left, &record, limit.unwrap_or_default());
    print(&format!(
        "{} passed, {} failed, in {} on {commit}",
        tally.passed,
        tally.failed.len(),
        test::minutes(begun.elapsed())
    ));
    Ok(if tally.failed.is_empty() {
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
