//! Runs the test programs, several at once.

mod long;
mod needs;
mod program;

use std::ffi::OsString;
use std::fs::{self, File};
use std::num::NonZero;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use anyhow::{Context, Result, ensure};
pub(crate) use long::{LONG, Long};
pub(crate) use program::{Program, built};

use crate::lab::{self, Lack};
use crate::test::NICE;

/// Programs that run at once, besides those that only compute. More would slow down the tests that measure time.
const AT_ONCE: usize = 3;

/// Crates whose tests have a fake clock and never wait. They get the processor time that the others leave.
const COMPUTING: [&str; 3] = ["kbo-core", "kbo-testing", "kbo-fuzz"];

/// Programs that share an image on the container engine. They run one after the other.
const ON_THE_ENGINE: [&str; 2] = ["agent_process", "docker_carrier"];

/// Programs that take long and mostly wait, for timeouts and other processes. They start first, with more threads.
const WAITING: [&str; 3] = ["program", "ssh_carrier", "kbo_node"];

/// How a test says that it has left itself out, as `kbo_testing::needs` prints it.
const LEFT_OUT: &str = "NOT RUN: ";

/// Runs the programs, without their long tests. Adds what could not run here to `left_out`.
///
/// # Errors
///
/// Fails if a test does, or if a test program crashed.
pub(crate) fn run(programs: &[Program], left_out: &mut Vec<String>) -> Result<()> {
    // kbo refuses work folders that the group may write.
    rustix::process::umask(0o022.into());
    let mut run = || run_in(&logs()?, programs, left_out);
    // The Docker carrier is tried on a real engine.
    if lab::is_inside() { lab::with_engine(run) } else { run() }
}

/// Runs tests of the long tier.
///
/// # Errors
///
/// Fails if one of them does, or if there is none.
pub(crate) fn run_long(tests: &Long) -> Result<()> {
    let variables = Vec::from_iter(tests.size.map(|(name, size)| (name, size.into())));
    run_part(tests.program, &[tests.filter], &variables)
}

/// Runs the tests that these arguments select. If one leaves itself out, the error is a [`Lack`].
pub(crate) fn run_part(title: &str, arguments: &[&str], variables: &[(&str, OsString)]) -> Result<()> {
    let program = built()?.into_iter().find(|program| program.title() == title);
    let program = program.with_context(|| format!("there is no test program {title}"))?;
    let mut command = program.command();
    command.args(arguments).envs(variables.iter().cloned());
    let outcome = attempt(&logs()?, &program, command)?;
    ensure!(outcome.passed, "tests failed: {}", outcome.failed.join(", "));
    ensure!(outcome.count > 0, "no test is named {}", arguments.join(" "));
    Ok(Lack::unless(outcome.left_out.is_empty(), &outcome.left_out.join("; "))?)
}

/// The folder with the output of each program.
fn logs() -> Result<PathBuf> {
    let logs = crate::target_dir()?.join("unit");
    fs::create_dir_all(&logs).with_context(|| format!("cannot create {}", logs.display()))?;
    Ok(logs)
}

fn run_in(logs: &Path, programs: &[Program], left_out: &mut Vec<String>) -> Result<()> {
    let named =
        |(program, outcome): &(&Program, Outcome)| format!("{} [{}]", program.title(), outcome.failed.join(", "));
    let ended = at_once(logs, programs)?;
    for (program, outcome) in &ended {
        left_out.extend(
            outcome
                .left_out
                .iter()
                .map(|what| format!("{} {what}", program.title())),
        );
    }
    let failed: Vec<String> = ended.iter().filter(|(_, outcome)| !outcome.passed).map(named).collect();
    ensure!(failed.is_empty(), "tests failed: {}", failed.join(", "));
    Ok(())
}

/// Runs every program once.
fn at_once<'a>(logs: &Path, programs: &'a [Program]) -> Result<Vec<(&'a Program, Outcome)>> {
    let is_among = |names: &[&str], name: &str| names.contains(&name);
    let (computing, others): (Vec<_>, Vec<_>) = programs.iter().partition(|one| is_among(&COMPUTING, &one.package));
    let (on_the_engine, mut others): (Vec<_>, Vec<_>) =
        others.into_iter().partition(|one| is_among(&ON_THE_ENGINE, &one.name));
    others.sort_by_key(|one| !is_among(&WAITING, &one.name));
    let queue = Mutex::new(others.into_iter());
    let next = || queue.lock().unwrap_or_else(PoisonError::into_inner).next();

    let processors = std::thread::available_parallelism().map_or(1, NonZero::get);
    let threads = format!("--test-threads={}", 2 * processors);
    let work = |programs: &mut dyn Iterator<Item = &'a Program>| {
        let mut outcomes = vec![];
        for program in programs {
            let more = is_among(&WAITING, &program.name).then_some(threads.as_str());
            let mut command = program.command();
            command.args(more).args(long::skipped(&program.title()));
            let unmet = needs::unmet(&program.title());
            command.args(unmet.iter().flat_map(|(part, _)| ["--skip", part]));
            let mut outcome = if unmet.iter().any(|(part, _)| part.is_empty()) {
                Outcome {
                    passed: true,
                    ..Outcome::default()
                }
            } else {
                attempt(logs, program, command)?
            };
            outcome
                .left_out
                .extend(unmet.iter().map(|(part, lack)| format!("{part}*: {lack}")));
            outcomes.push((program, outcome));
        }
        anyhow::Ok(outcomes)
    };
    std::thread::scope(|scope| {
        let mut lanes = vec![
            scope.spawn(|| {
                // On Linux the priority belongs to the thread, and the programs that it starts inherit it.
                let _ = rustix::process::nice(NICE);
                work(&mut computing.into_iter())
            }),
            scope.spawn(|| work(&mut on_the_engine.into_iter().chain(std::iter::from_fn(next)))),
        ];
        lanes.extend((1..AT_ONCE).map(|_| scope.spawn(|| work(&mut std::iter::from_fn(next)))));
        let mut outcomes = vec![];
        for lane in lanes {
            outcomes.extend(lane.join().ok().context("a thread has panicked")??);
        }
        Ok(outcomes)
    })
}

/// Result of a test program.
#[derive(Debug, Default, PartialEq, Eq)]
struct Outcome {
    passed: bool,
    /// Names of the failed tests.
    failed: Vec<String>,
    /// How many tests it has begun.
    count: usize,
    /// The tests that did not run, each with the reason.
    left_out: Vec<String>,
}

/// Runs a program, and prints its output in one piece.
fn attempt(logs: &Path, program: &Program, mut command: Command) -> Result<Outcome> {
    let (title, begun) = (program.title(), Instant::now());
    // Not a pipe: a process that a test leaves behind would keep that open.
    let path = logs.join(title.replace('/', "-")).with_extension("log");
    let log = File::create(&path).with_context(|| format!("cannot create {}", path.display()))?;
    let status = command
        .arg("--quiet")
        .stdin(Stdio::null())
        .stdout(log.try_clone()?)
        .stderr(log)
        .status()
        .with_context(|| format!("cannot run {title}"))?;
    let output = fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
    let output = String::from_utf8_lossy(&output);
    crate::print(&format!(
        "-- {title} ({} s)\n{}",
        begun.elapsed().as_secs(),
        output.trim()
    ));
    Ok(Outcome {
        passed: status.success(),
        ..read(output.lines().map(str::to_owned))
    })
}

/// Parses the output of the test programs. At its end, each lists its failed tests below `failures:`.
fn read(lines: impl Iterator<Item = String>) -> Outcome {
    let mut outcome = Outcome::default();
    let mut in_list = false;
    for line in lines {
        match line.strip_prefix("    ") {
            Some(name) if in_list => outcome.failed.push(name.to_owned()),
            _ => in_list = line == "failures:",
        }
        let count = line
            .strip_prefix("running ")
            .and_then(|rest| rest.split(' ').next()?.parse().ok());
        outcome.count += count.unwrap_or(0);
        let left_out = line.split_once(LEFT_OUT).map(|(_, what)| what.to_owned());
        outcome
            .left_out
            .extend(left_out.filter(|what| !outcome.left_out.contains(what)));
    }
    outcome
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outcome(text: &str) -> Outcome {
        read(text.lines().map(str::to_owned))
    }

    #[test]
    fn the_tests_that_failed_are_listed_by_name() {
        let text = "\nrunning 3 tests\n.F.\nfailures:\n\n---- a::one stdout ----\n    left: 1\n\n\nfailures:\n    a::one\n    b.rs - two (line 3)\n\n\
                    test result: FAILED. 1 passed; 2 failed\n\nrunning 1 test\n.\ntest result: ok. 1 passed\n";
        let read = outcome(text);
        assert_eq!(read.failed, ["a::one", "b.rs - two (line 3)"]);
        assert_eq!(read.count, 4);
    }

    #[test]
    fn a_test_that_leaves_itself_out_is_named() {
        let (temp, mut left_out) = (tempfile::tempdir().unwrap(), vec![]);
        let programs = [Program::script(
            temp.path(),
            "kbo",
            "tests",
            "echo '..NOT RUN: a::one: no sshd'",
        )];
        run_in(temp.path(), &programs, &mut left_out).unwrap();
        assert_eq!(left_out, ["kbo/tests a::one: no sshd"]);
    }

    #[test]
    fn programs_run_at_once_unless_they_share_the_engine() {
        let temp = tempfile::tempdir().unwrap();
        let script = |package, name, script: &str| Program::script(temp.path(), package, name, script);
        let meet =
            "touch \"$0.up\"; for _ in $(seq 600); do [ $(ls *.up | wc -l) = 3 ] && exit; sleep 0.1; done; exit 1";
        let alone = "mkdir engine && sleep 0.2 && rmdir engine && touch \"$0.ran\"";
        let programs = [
            script("kbo-core", "computing", meet),
            script("kbo-cli", "program", meet),
            script("kbo", "other", meet),
            script("kbo", ON_THE_ENGINE[0], alone),
            script("kbo", ON_THE_ENGINE[1], alone),
        ];
        run_in(temp.path(), &programs, &mut vec![]).unwrap();
        for name in ON_THE_ENGINE {
            assert!(temp.path().join(name).with_extension("ran").exists(), "{name}");
        }
    }

    #[test]
    fn a_failure_counts_although_a_second_attempt_would_pass_and_so_does_a_crash() {
        let temp = tempfile::tempdir().unwrap();
        let verdict = |script: &str| {
            let programs = [Program::script(temp.path(), "kbo", "tests", script)];
            run_in(temp.path(), &programs, &mut vec![]).unwrap_err().to_string()
        };
        let once = "mkdir failed || exit 0; printf 'running 2 tests\\nfailures:\\n    a::one\\n'; exit 101";
        assert_eq!(verdict(once), "tests failed: kbo/tests [a::one]");
        assert_eq!(
            verdict("echo 'running 2 tests'; exit 134"),
            "tests failed: kbo/tests []"
        );
    }
}
