//! `cargo xtask test`: runs all test suites and prints a summary.

mod ahead;
mod near;

use std::path::PathBuf;
use std::process::{Command, ExitCode, Stdio};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use anyhow::{Context, Result, bail};
use clap::ValueEnum;
use serde_json::Value;

use crate::e2e::{self, Choice, Tally};
use crate::lab::{self, Kind};
use crate::{dist, reference, restic, s3, say, tidy, unit};
use ahead::Ahead;
use near::Near;

/// Every test there is. Those that take long or need what is not on every machine are behind a feature, `thorough`: plain `cargo test` leaves
/// them out.
pub(crate) const EVERYTHING: [&str; 3] = ["test", "--workspace", "--all-features"];

/// The lowest priority, for work beside tests that measure times.
pub(crate) const NICE: i32 = 19;

/// The lints, and the documentation.
const CLIPPY: [&str; 7] = [
    "clippy",
    "--workspace",
    "--all-targets",
    "--all-features",
    "--",
    "-D",
    "warnings",
];
const DOC: [&str; 4] = ["doc", "--workspace", "--no-deps", "--all-features"];

/// The suites before the unit tests.
const FIRST: &[Suite] = &[Suite::Fmt, Suite::Core, Suite::Tidy, Suite::Reference];
/// Two rows of suites that run side by side after the unit tests, because each waits for half of its time. Those on the machine's
/// engine share a row: some cases look at all its containers and volumes.
const LANES: [&[Suite]; 2] = [
    &[Suite::Single, Suite::Docker],
    &[Suite::Ssh, Suite::Clippy, Suite::Doc, Suite::S3],
];
/// The suites after these.
const LAST: &[Suite] = &[Suite::Dist, Suite::Restic];

/// A test suite.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Suite {
    /// Formatting.
    Fmt,
    /// kbo-core alone, without features.
    Core,
    /// Rules for architecture and files.
    Tidy,
    /// Whether docs/reference is up to date.
    Reference,
    /// Unit, property and conformance tests, including those that need sshd and a container engine.
    Unit,
    /// kbo on one combined node, several cases at once (needs root).
    Single,
    /// kbo on clusters of containers on one engine (needs root).
    Docker,
    /// kbo on clusters of VMs, over SSH (needs root).
    Ssh,
    /// Lints.
    Clippy,
    /// Documentation of the code, without warnings.
    Doc,
    /// Repositories in a bucket, on a real S3 server. `cargo xtask s3` has other servers.
    S3,
    /// The package, installed in a clean container (needs root).
    Dist,
    /// The repository's tests with a newer restic, which is built from source (needs Go).
    Restic,
}

impl Suite {
    fn title(self) -> &'static str {
        match self {
            Self::Fmt => "cargo fmt --all --check",
            Self::Clippy => "cargo clippy --workspace --all-targets --all-features -- -D warnings",
            Self::Doc => "cargo doc --workspace --no-deps --all-features",
            Self::Core => "cargo check -p kbo-core",
            Self::Tidy => "cargo xtask tidy",
            Self::Reference => "cargo xtask reference --check",
            Self::Unit => "cargo test --workspace --all-features",
            Self::S3 => "cargo xtask s3",
            Self::Dist => "cargo xtask dist --check",
            Self::Restic => "cargo test --test repository, with a newer restic",
            Self::Single => "end-to-end tests, single",
            Self::Ssh => "end-to-end tests, ssh",
            Self::Docker => "end-to-end tests, docker",
        }
    }

    fn is_end_to_end(self) -> bool {
        matches!(self, Self::Single | Self::Ssh | Self::Docker)
    }
}

/// `cargo xtask test ...`
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Only these suites [default: all]
    #[arg(long, value_enum, num_args = 1..)]
    suite: Vec<Suite>,
    /// Only end-to-end cases whose names contain one of these
    #[arg(long, num_args = 1.., value_name = "SUBSTRING")]
    case: Vec<String>,
    /// In the suite single, pull the published images of Kafka instead of building look-alikes
    #[arg(long)]
    real_images: bool,
    /// Skip the end-to-end suites and the packages
    #[arg(long)]
    fast: bool,
    /// Include long end-to-end cases, kbo-core alone and a newer restic, and use six nodes instead of two: takes hours
    #[arg(long, conflicts_with = "fast")]
    all: bool,
    /// Only what your change touches: its crates, the unit tests of those built on them, and the cases that show it best
    #[arg(long, conflicts_with_all = ["suite", "case", "fast", "all"])]
    near: bool,
    /// What the change is compared with, from where this branch has left it; what is not committed counts as well
    #[arg(long, requires = "near", value_name = "REVISION", default_value = "main")]
    base: String,
}

/// Programs that the tests need, besides those of the lab.
const PROGRAMS: &[(&str, &str)] = &[
    ("sshd", "openssh-server"),
    ("ssh-keygen", "openssh-client"),
    ("zstd", "zstd"),
    ("tar", "tar"),
    ("jq", "jq"),
    ("sudo", "sudo"),
    ("useradd", "passwd"),
    ("dockerd", "docker.io"),
    ("systemd-analyze", "systemd"),
    ("cron", "cron"),
    ("mkfs.ext4", "e2fsprogs"),
    ("mkfs.xfs", "xfsprogs"),
    ("fsfreeze", "util-linux"),
    // kbo's keystores are compared with those of other programs. The tests install pyjks, which compiles an
    // extension.
    ("openssl", "openssl"),
    ("keytool", "default-jdk-headless"),
    ("python3-config", "python3-dev"),
    ("python3-config", "python3-venv"),
    // The page of `kbo report` is opened in a browser.
    ("chromium", "chromium"),
    // The second opinions on a repository; modules count by their files.
    ("restic", "restic"),
    (
        "/usr/lib/python3/dist-packages/cryptography/__init__.py",
        "python3-cryptography",
    ),
    (
        "/usr/lib/python3/dist-packages/zstandard/__init__.py",
        "python3-zstandard",
    ),
];

/// What building kbo needs besides Rust and a C compiler, because OpenSSL is built from source. `cpan` indicates a
/// complete Perl. The configure script of librdkafka insists on a C++ compiler.
pub(crate) const BUILD: &[(&str, &str)] = &[("make", "make"), ("cpan", "perl"), ("c++", "g++")];

/// Result of a suite.
enum Ended {
    Ok,
    Failed(String),
    NotRun(String),
}

/// Runs the selected suites.
///
/// # Errors
///
/// Fails if the tests cannot be started. Failed suites only change the exit code.
pub fn run(args: &Args) -> Result<ExitCode> {
    lab::Image::use_real(args.real_images);
    let ci = std::env::var_os("CI").is_some_and(|value| value == "true");
    if ci && args.fast {
        bail!("--fast skips the end-to-end suites, but CI=true requires all suites");
    }
    if ci && (args.near || !(args.suite.is_empty() && args.case.is_empty())) {
        bail!("--suite, --case and --near leave out the rest, and CI=true allows no gaps");
    }
    if args.near {
        return near(&args.base);
    }
    lab::install(BUILD)?;
    let wanted = |suite: &Suite| match args.suite.is_empty() {
        // One uses other features, so all dependencies of kbo-core have to be compiled again. The other one compiles restic.
        true => !matches!(suite, Suite::Core | Suite::Restic) || args.all,
        false => args.suite.contains(suite),
    };
    let is_whole = args.suite.is_empty() && !args.fast;
    BUILDS_ALL.store(is_whole, Ordering::Relaxed);
    let choice = Choice {
        names: args.case.clone(),
        all: args.all,
        again: ci,
    };
    let play = |suites: &[Suite]| {
        let mut summary = Summary::default();
        for suite in suites.iter().copied().filter(wanted) {
            summary.stage(suite, |tally| match suite {
                Suite::Single | Suite::Ssh | Suite::Docker | Suite::Dist | Suite::S3 if args.fast => {
                    Ended::NotRun("skipped by --fast".to_owned())
                }
                Suite::Single | Suite::Ssh | Suite::Docker => end_to_end(suite, &choice, tally),
                Suite::Dist => packages(),
                _ => outcome(plain(suite, ci)),
            });
        }
        summary
    };
    // Each is begun as early as it disturbs nothing, and ended before the first suite that needs it.
    let (lab, tools) = (is_whole.then(Ahead::lab), is_whole.then(Ahead::tools));
    let mut summary = play(FIRST);
    lab.into_iter().for_each(Ahead::end);
    let rest = || {
        summary.add(play(&[Suite::Unit]));
        let lints = is_whole.then(Ahead::lints);
        // Long cases, which a name selects too, measure times and restart the engine. In a partial run, a suite may build kbo again.
        if !is_whole || args.all || !args.case.is_empty() {
            summary.add(play(&LANES.concat()));
        } else {
            let ended =
                std::thread::scope(|scope| LANES.map(|lane| scope.spawn(|| play(lane))).map(|lane| lane.join()));
            for lane in ended {
                summary.add(lane.ok().context("a suite has panicked")?);
            }
        }
        tools.into_iter().chain(lints).for_each(Ahead::end);
        summary.add(play(LAST));
        Ok(())
    };
    // With one engine for all suites, the image is loaded once.
    match is_whole && lab::possible().is_ok() {
        true => lab::with_engine(rest)?,
        false => rest()?,
    }
    Ok(summary.conclude(ci))
}

/// What a change touches: the stages that take seconds, its test programs, its cases.
fn near(base: &str) -> Result<ExitCode> {
    let near = Near::of(base)?;
    near.explain(base);
    // kbo is built together with the tests, or most of it would be compiled twice.
    BUILDS_ALL.store(true, Ordering::Relaxed);
    let mut summary = Summary::default();
    for suite in [Suite::Fmt, Suite::Tidy] {
        summary.stage(suite, |_| outcome(plain(suite, false)));
    }
    summary.stage(Suite::Unit, |_| outcome(near.run()));
    let choice = Choice {
        names: near.cases,
        all: false,
        again: false,
    };
    for (suite, has_cases) in [
        (Suite::Single, choice.has_single()),
        (Suite::Ssh, choice.has_any(Kind::Ssh)),
        (Suite::Docker, choice.has_any(Kind::Docker)),
    ] {
        if !choice.names.is_empty() && has_cases {
            summary.stage(suite, |tally| end_to_end(suite, &choice, tally));
        }
    }
    Ok(summary.conclude(false))
}

/// The stages so far, and how long each took.
#[derive(Default)]
struct Summary {
    stages: Vec<(Suite, Ended, u64)>,
    tally: Tally,
}

impl Ended {
    fn word(&self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Failed(_) => "FAILED",
            Self::NotRun(_) => "NOT RUN",
        }
    }
}

fn outcome(result: Result<()>) -> Ended {
    match result {
        Ok(()) => Ended::Ok,
        Err(error) => Ended::Failed(format!("{error:#}")),
    }
}

/// Runs a suite that needs no cluster.
fn plain(suite: Suite, ci: bool) -> Result<()> {
    match suite {
        Suite::Fmt => cargo(&["fmt", "--all", "--check"]),
        Suite::Clippy => cargo(&CLIPPY),
        Suite::Doc => cargo(&DOC),
        Suite::Core => cargo(&["check", "-p", "kbo-core"]),
        Suite::Tidy => tidy::check(),
        Suite::Reference => reference::check(),
        Suite::Unit => {
            lab::install(PROGRAMS)?;
            let mut programs = unit::built()?;
            programs.push(unit::Program::documentation());
            // The Docker carrier is tried on a real engine.
            lab::with_engine(|| unit::run(&programs, ci))
        }
        Suite::Restic => restic::test(),
        Suite::S3 => s3::tests(s3::Server::default()),
        Suite::Dist | Suite::Single | Suite::Ssh | Suite::Docker => Ok(()),
    }
}

/// Builds and tests the packages, which needs a container engine.
fn packages() -> Ended {
    match lab::possible() {
        Ok(()) => outcome(dist::suite()),
        Err(error) => Ended::NotRun(format!("{error:#}")),
    }
}

fn end_to_end(suite: Suite, choice: &Choice, tally: &mut Tally) -> Ended {
    if let Err(error) = lab::possible().and_then(|()| lab::install(PROGRAMS)) {
        return Ended::NotRun(format!("{error:#}"));
    }
    let played = match suite {
        Suite::Ssh => e2e::suite(Kind::Ssh, choice),
        Suite::Docker => lab::with_engine(|| e2e::suite(Kind::Docker, choice)),
        _ => e2e::single::suite(choice),
    };
    match played {
        Ok(suite) => {
            let (passed, failed) = (suite.passed, suite.failed.len());
            tally.add(suite);
            match failed {
                0 => Ended::Ok,
                _ => Ended::Failed(format!("{failed} of {} cases", passed + failed)),
            }
        }
        Err(error) => {
            tally.failed.push(suite.title().to_owned());
            Ended::Failed(format!("{error:#}"))
        }
    }
}

impl Summary {
    fn add(&mut self, other: Self) {
        self.stages.extend(other.stages);
        self.tally.add(other.tally);
    }

    fn stage(&mut self, suite: Suite, work: impl FnOnce(&mut Tally) -> Ended) {
        say(&format!("== {}", suite.title()));
        let begun = Instant::now();
        let ended = work(&mut self.tally);
        let seconds = begun.elapsed().as_secs();
        say(&format!("== {}: {} ({seconds} s)", suite.title(), ended.word()));
        self.stages.push((suite, ended, seconds));
    }

    /// Says how each stage ended, with the tally on a line of its own, and gives the verdict.
    fn conclude(&self, ci: bool) -> ExitCode {
        say("");
        let mut bad = false;
        for (suite, ended, seconds) in &self.stages {
            let why = match ended {
                Ended::Ok => String::new(),
                Ended::Failed(why) => {
                    bad = true;
                    format!(": {why}")
                }
                Ended::NotRun(why) => {
                    bad |= ci;
                    format!(": {why}")
                }
            };
            say(&format!("{:<8} {seconds:>5} s  {}{why}", ended.word(), suite.title()));
        }
        if self
            .stages
            .iter()
            .any(|(_, ended, _)| matches!(ended, Ended::NotRun(_)))
        {
            say("!! INCOMPLETE: the suites marked NOT RUN were skipped");
        }
        let tally = &self.tally;
        for (verdict, cases) in [("FLAKY, passed when repeated", &tally.flaky), ("FAILED", &tally.failed)] {
            for case in cases {
                say(&format!("!! {verdict}: {case:.400}"));
            }
        }
        if tally.left > 0 {
            say(&format!(
                "{} long cases were skipped; run them with `cargo xtask test --all`",
                tally.left
            ));
        }
        if self.stages.iter().any(|(suite, ..)| suite.is_end_to_end()) {
            crate::print(&format!("{} passed, {} failed", tally.passed, tally.failed.len()));
        }
        match bad {
            true => ExitCode::FAILURE,
            false => ExitCode::SUCCESS,
        }
    }
}

pub(crate) fn cargo_command() -> Result<Command> {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.current_dir(lab::workspace()?);
    // `cargo run` has set these for xtask. The build script of ring watches them, so all that depends on it would be compiled again.
    for (name, _) in std::env::vars_os() {
        if name
            .to_str()
            .is_some_and(|name| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_"))
        {
            command.env_remove(name);
        }
    }
    Ok(command)
}

fn cargo_with(args: &[&str]) -> Result<Command> {
    let mut command = cargo_command()?;
    command.args(args).env("RUSTDOCFLAGS", "-Dwarnings");
    Ok(command)
}

fn cargo(args: &[&str]) -> Result<()> {
    let status = cargo_with(args)?.status().context("cannot run cargo")?;
    if !status.success() {
        bail!("cargo {} ended with {status}", args[0]);
    }
    Ok(())
}

/// Builds kbo and returns the path of the program. If KBO_UNDER_TEST is set, returns that path instead.
pub(crate) fn kbo_program() -> Result<PathBuf> {
    kbo_with(&[])
}

/// The program that KBO_UNDER_TEST names.
pub(crate) fn under_test() -> Option<PathBuf> {
    let program = std::env::var_os("KBO_UNDER_TEST").filter(|program| !program.is_empty());
    program.map(PathBuf::from)
}

/// Whether to build kbo together with all tests. If the tests run too, this avoids compiling most dependencies twice
/// with different features.
static BUILDS_ALL: AtomicBool = AtomicBool::new(false);

/// Builds kbo with additional features, which releases do not have.
pub(crate) fn kbo_with(features: &[&str]) -> Result<PathBuf> {
    if let Some(program) = under_test() {
        return Ok(program);
    }
    built(&["-p", "kbo-cli", "--features", &features.join(",")], "kbo")
}

/// Builds kbo as quickly as possible: without optimisation, librdkafka and S3, and with the machine's OpenSSL where that links.
pub(crate) fn kbo_for_demo() -> Result<PathBuf> {
    const QUICKLY: [&str; 4] = ["-p", "kbo-cli", "--no-default-features", "--profile=demo"];
    if let Some(program) = under_test() {
        return Ok(program);
    }
    let folder = format!("/usr/lib/{}-linux-gnu", std::env::consts::ARCH);
    if PathBuf::from(&folder).join("libcrypto.a").exists() {
        let openssl = [
            "--config=env.OPENSSL_NO_VENDOR='1'",
            "--config=env.OPENSSL_STATIC='1'",
            "--config=env.OPENSSL_INCLUDE_DIR='/usr/include'",
            &format!("--config=env.OPENSSL_LIB_DIR='{folder}'"),
        ];
        match built(&[QUICKLY, openssl].concat(), "kbo") {
            Ok(program) => return Ok(program),
            Err(_) => say("trying again with OpenSSL built from source"),
        }
    }
    built(&QUICKLY, "kbo")
}

/// Builds an example of the library and returns its path. kbo is built in the same command, so that both use the same
/// features of their dependencies.
pub(crate) fn example(name: &str) -> Result<PathBuf> {
    let beside = under_test().map(|program| program.with_file_name("examples"));
    if let Some(built) = beside.map(|folder| folder.join(name)).filter(|built| built.is_file()) {
        return Ok(built);
    }
    built(&["-p", "kbo-cli", "-p", "kbo", "--bin", "kbo", "--example", name], name)
}

/// Runs `cargo build` with these arguments, and returns the path of the program called `name`.
fn built(selection: &[&str], name: &str) -> Result<PathBuf> {
    /// Cargo is asked only once, because it would wait for the lints that run beside the clusters.
    static ALL: OnceLock<String> = OnceLock::new();
    let text = match (BUILDS_ALL.load(Ordering::Relaxed), ALL.get()) {
        (true, Some(text)) => text.clone(),
        (true, None) => {
            let text = build(
                &["--workspace", "--all-features", "--bin", "kbo", "--tests", "--examples"],
                name,
            )?;
            ALL.get_or_init(|| text).clone()
        }
        (false, _) => build(selection, name)?,
    };
    let messages = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let mut programs =
        messages.filter(|message| message["target"]["name"] == name && message["profile"]["test"] == false);
    let program = programs.find_map(|message| message["executable"].as_str().map(PathBuf::from));
    program.with_context(|| format!("cargo did not report a program {name}"))
}

/// Runs `cargo build`, and returns its messages.
fn build(selection: &[&str], name: &str) -> Result<String> {
    let output = cargo_command()?
        .args(["build", "--message-format=json-render-diagnostics"])
        .args(selection)
        .stderr(Stdio::inherit())
        .output()
        .context("cannot run cargo build")?;
    if !output.status.success() {
        bail!("{name} does not build ({})", output.status);
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    /// The test programs that are built with features alone.
    fn left_out() -> Vec<String> {
        let metadata = tidy::metadata(&lab::workspace().unwrap()).unwrap();
        let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
        let targets = list(&metadata["packages"])
            .into_iter()
            .flat_map(|one| list(&one["targets"]));
        let left = targets.filter(|one| one["kind"][0] == "test" && !list(&one["required-features"]).is_empty());
        left.filter_map(|target| Some(target["name"].as_str()?.to_owned()))
            .collect()
    }

    #[test]
    fn who_leaves_tests_out_is_told_and_on_ci_nobody_does() {
        let left = left_out();
        assert!(left.len() > 3, "{left:?}");
        if cfg!(feature = "thorough") {
            return;
        }
        assert!(
            std::env::var_os("CI").is_none_or(|ci| ci != "true"),
            "CI=true, and without --all-features"
        );
        // Not by a macro: those are captured, and what is left out must be seen.
        let _ = writeln!(
            std::io::stderr(),
            "\n!! LEFT OUT of this quick run: {}, and what is marked as ignored. `cargo xtask test` runs everything.",
            left.join(", ")
        );
    }

    #[test]
    fn every_suite_has_one_turn() {
        let mut turns = [FIRST, &[Suite::Unit], &LANES.concat(), LAST].concat();
        turns.sort_by_key(|suite| *suite as u8);
        assert_eq!(turns, Suite::value_variants());
    }

    #[test]
    fn the_tests_that_ci_runs_are_all_there_are() {
        let ci = std::fs::read_to_string(lab::workspace().unwrap().join(".ci/run")).unwrap();
        assert!(
            ci.contains("export CI=true") && ci.trim_end().ends_with("exec cargo xtask test"),
            "{ci}"
        );
        // With them each test program is built, and no test is ignored.
        assert_eq!(EVERYTHING, ["test", "--workspace", "--all-features"]);
    }
}
