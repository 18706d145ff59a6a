//! `cargo xtask fuzz`: the fuzz targets with libFuzzer, which goes where new code is reached. Stable Rust can do it: cargo-fuzz wants
//! nightly for its address sanitizer alone, and what is fuzzed here is safe Rust.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::num::NonZero;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode, ExitStatus};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail};
use rustix::process::{Pid, WaitId, WaitIdOptions, waitid};

use crate::test::cargo_command;
use crate::{lab, print, reliability, say};

/// `cargo xtask fuzz ...`
#[derive(Debug, clap::Args)]
pub struct Args {
    /// How long each target runs
    #[arg(long, default_value_t = 10)]
    minutes: u64,
    /// How many targets run at once [default: the number of processors]
    #[arg(long)]
    jobs: Option<NonZero<usize>>,
    /// Seconds that one input may take; raise it on a busy machine
    #[arg(long, default_value_t = 20)]
    timeout: u64,
    /// Only these [default: all]
    #[arg(value_name = "TARGET")]
    targets: Vec<String>,
}

/// What has LLVM count the ways that the code goes, as cargo-fuzz has it.
const COVERAGE: &str = "--cfg fuzzing -Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-level=4 \
                        -Cllvm-args=-sanitizer-coverage-inline-8bit-counters -Cllvm-args=-sanitizer-coverage-pc-table \
                        -Cllvm-args=-sanitizer-coverage-trace-compares";
/// Optimised, and with overflow checks.
const PROFILE: &str = "fuzz";
const MEMORY_LIMIT: &str = "-rss_limit_mb=2048";

const HEAD: &str = "| Target | Minutes | Of them on a processor | Inputs | Result |";

/// What a target came to.
struct Came {
    target: String,
    minutes: u64,
    /// Far less than the minutes if the machine was busy.
    processor: Duration,
    inputs: u64,
    /// The input that broke it, and the log.
    broken: Option<(Option<PathBuf>, PathBuf)>,
}

/// Runs the targets, and records the result if all of them ran.
///
/// # Errors
/// They do not build, or there is no such target.
pub fn run(args: &Args) -> Result<ExitCode> {
    let all = targets()?;
    if let Some(unknown) = args.targets.iter().find(|name| !all.contains(*name)) {
        let names: Vec<&str> = all.iter().map(String::as_str).collect();
        bail!("there is no fuzz target {unknown}; there are {}", names.join(", "));
    }
    let wanted: Vec<String> = match args.targets.as_slice() {
        [] => all.into_iter().collect(),
        chosen => chosen.to_vec(),
    };
    let folder = crate::target_dir()?.join("fuzz");
    let programs = build(&folder, &wanted)?;
    let (next, came) = (Mutex::new(wanted.iter()), Mutex::new(vec![]));
    let work = || -> Result<()> {
        loop {
            let Some(target) = next.lock().map_err(|_| anyhow!("a thread has panicked"))?.next() else {
                return Ok(());
            };
            let one = fuzzed(&programs, &folder, target, args)?;
            say(&format!("{target}: {} inputs, {}", one.inputs, one.result()));
            came.lock().map_err(|_| anyhow!("a thread has panicked"))?.push(one);
        }
    };
    crate::on_threads(args.jobs, work)?;
    let mut came = came.into_inner().map_err(|_| anyhow!("a thread has panicked"))?;
    came.sort_by(|one, other| one.target.cmp(&other.target));
    let rows: Vec<String> = came.iter().map(Came::row).collect();
    print(&format!("{HEAD}\n{}", rows.join("\n")));
    if args.targets.is_empty() {
        let summary = format!(
            "{} targets tried {} inputs in {:.0} processor minutes together, and {} of them failed.",
            came.len(),
            came.iter().map(|one| one.inputs).sum::<u64>(),
            came.iter().map(|one| one.processor.as_secs_f64() / 60.0).sum::<f64>(),
            came.iter().filter(|one| one.broken.is_some()).count()
        );
        reliability::record("fuzz", &summary)?;
    }
    for (input, log) in came.iter().filter_map(|one| one.broken.as_ref()) {
        let input = input.as_ref().map(|input| input.display().to_string());
        say(&format!("broken by {}: {}", input.unwrap_or_default(), log.display()));
    }
    Ok(match came.iter().any(|one| one.broken.is_some()) {
        false => ExitCode::SUCCESS,
        true => ExitCode::FAILURE,
    })
}

impl Came {
    fn result(&self) -> &'static str {
        match self.broken {
            None => "nothing found",
            Some(_) => "BROKEN",
        }
    }

    fn row(&self) -> String {
        let Self {
            target,
            minutes,
            inputs,
            ..
        } = self;
        let processor = self.processor.as_secs_f64() / 60.0;
        format!(
            "| `{target}` | {minutes} | {processor:.1} | {inputs} | {} |",
            self.result()
        )
    }
}

/// Each has a program of its name.
fn targets() -> Result<BTreeSet<String>> {
    let folder = lab::workspace()?.join("fuzz/fuzz_targets");
    let entries = fs::read_dir(&folder).with_context(|| format!("cannot read {}", folder.display()))?;
    let name = |entry: fs::DirEntry| Some(entry.path().file_stem()?.to_str()?.to_owned());
    Ok(entries.flatten().filter_map(name).collect())
}

/// Builds their programs, and gives the folder that they are in.
fn build(folder: &Path, targets: &[String]) -> Result<PathBuf> {
    say("fuzz: building the targets; the first time it takes some minutes");
    let status = cargo_command()?
        .args(["build", "--quiet", "--package", "kbo-fuzz", "--profile", PROFILE])
        .args(targets.iter().flat_map(|name| ["--bin", name]))
        .env("RUSTFLAGS", COVERAGE)
        .env("CARGO_TARGET_DIR", folder)
        .status()
        .context("cannot run cargo")?;
    if !status.success() {
        bail!("the fuzz targets do not build ({status})");
    }
    // The programs lie below the name of the machine that they are for.
    let entries = fs::read_dir(folder).with_context(|| format!("cannot read {}", folder.display()))?;
    let mut built = entries.flatten().map(|entry| entry.path().join(PROFILE));
    built
        .find(|built| targets.iter().all(|name| built.join(name).is_file()))
        .with_context(|| format!("cargo has left no programs in {}", folder.display()))
}

/// One target. What it has learnt stays for the next time.
fn fuzzed(programs: &Path, folder: &Path, target: &str, args: &Args) -> Result<Came> {
    let Args { minutes, timeout, .. } = args;
    let (corpus, crashes) = (folder.join("corpus").join(target), folder.join("crashes").join(target));
    for folder in [&corpus, &crashes] {
        fs::create_dir_all(folder).with_context(|| format!("cannot create {}", folder.display()))?;
    }
    let log = crashes.with_extension("log");
    let output = File::create(&log).with_context(|| format!("cannot create {}", log.display()))?;
    let begun = Instant::now();
    let child = Command::new(programs.join(target))
        .arg(MEMORY_LIMIT)
        .arg(format!("-timeout={timeout}"))
        .arg(format!("-max_total_time={}", 60 * minutes))
        .arg("-print_final_stats=1")
        .arg(format!("-artifact_prefix={}/", crashes.display()))
        .arg(&corpus)
        .env("KBO_FUZZ_SEEDS", &corpus)
        .stdout(output.try_clone().context("cannot share the log")?)
        .stderr(output)
        .spawn()
        .with_context(|| format!("cannot run {target}"))?;
    let (status, processor) = ended(child).with_context(|| format!("cannot wait for {target}"))?;
    let told = String::from_utf8_lossy(&fs::read(&log).with_context(|| format!("cannot read {}", log.display()))?)
        .into_owned();
    let stopped_early = begun.elapsed() < Duration::from_secs(60 * minutes);
    if status.success() && stopped_early {
        bail!("{target} ended before its time; its log is {}", log.display());
    }
    Ok(Came {
        target: target.to_owned(),
        minutes: begun.elapsed().as_secs() / 60,
        processor,
        inputs: inputs(&told),
        broken: (!status.success()).then(|| (broken_by(&told), log)),
    })
}

/// Waits for a process. Returns how it ended, and the processor time that it used.
fn ended(mut child: Child) -> Result<(ExitStatus, Duration)> {
    // Its figures are gone once it has been reaped.
    waitid(
        WaitId::Pid(Pid::from_child(&child)),
        WaitIdOptions::EXITED | WaitIdOptions::NOWAIT,
    )?;
    let stat = fs::read_to_string(format!("/proc/{}/stat", child.id()))?;
    let processor = processor_time(&stat).with_context(|| format!("no processor time in {stat:?}"))?;
    Ok((child.wait()?, processor))
}

/// The sum of `utime` and `stime`, which proc_pid_stat(5) gives in hundredths of a second.
fn processor_time(stat: &str) -> Option<Duration> {
    let mut after_name = stat.rsplit_once(')')?.1.split_whitespace().skip(11);
    let mut ticks = || after_name.next()?.parse::<u64>().ok();
    Some(Duration::from_millis(10 * (ticks()? + ticks()?)))
}

/// How many inputs libFuzzer says that it has tried; after a crash, by its last line of progress.
fn inputs(told: &str) -> u64 {
    let total = told
        .lines()
        .find_map(|line| line.strip_prefix("stat::number_of_executed_units:"));
    let progress = || {
        told.lines()
            .rev()
            .find_map(|line| line.strip_prefix('#')?.split_whitespace().next())
    };
    total
        .or_else(progress)
        .and_then(|number| number.trim().parse().ok())
        .unwrap_or_default()
}

/// The file that libFuzzer has written the input to.
fn broken_by(told: &str) -> Option<PathBuf> {
    told.lines()
        .find_map(|line| Some(line.split_once("Test unit written to ")?.1.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn processor_time_is_that_in_the_program_and_in_the_kernel() {
        let stat = "7 (a b) c) Z 1 7 7 0 -1 4194304 90 0 0 0 250 50 9 9 20 0 1 0 1234";
        assert_eq!(processor_time(stat), Some(Duration::from_secs(3)));
    }

    #[test]
    fn the_log_tells_how_many_inputs_there_were_and_which_one_broke_the_target() {
        let done =
            "#2\tINITED cov: 5\n#4096\tpulse\nDone 5000 runs in 61 second(s)\nstat::number_of_executed_units: 5000\n";
        assert_eq!((inputs(done), broken_by(done)), (5000, None));
        let crashed =
            "#2\tINITED cov: 5\n#4096\tpulse\n==7== ERROR\nartifact_prefix='/c/'; Test unit written to /c/crash-1\n";
        assert_eq!((inputs(crashed), broken_by(crashed)), (4096, Some("/c/crash-1".into())));
    }
}
