//! `cargo xtask test`: runs the test suites and prints a summary. `long/` has what takes longer.

mod ahead;
mod build;
mod near;
mod starts;
mod summary;

use std::process::{Command, ExitCode};

use ahead::Ahead;
use anyhow::{Context, Result, bail, ensure};
pub(crate) use build::{
    artefacts, benchmark, cargo_command, command_without_cargo, example, kbo_for_benchmarks, kbo_for_demo, kbo_program,
    under_test, xtask_program,
};
use clap::ValueEnum;
use near::Near;
use starts::Starts;
pub(crate) use summary::minutes;
use summary::{Ended, Summary};

use crate::e2e::{self, Choice, Tally};
use crate::lab::{self, Kind};
use crate::{dist, reference, restic, s3, tidy, unit};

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

/// The suites that run while the lab's image is built.
const FIRST: &[Suite] = &[Suite::Fmt, Suite::Tidy, Suite::Build, Suite::Reference];
const SECOND: &[Suite] = &[Suite::Lab, Suite::Unit];
/// Two rows of suites that then run side by side, because each waits for half of its time. Those on the machine's engine share a row:
/// some cases look at all its containers and volumes.
const LANES: [&[Suite]; 2] = [&[Suite::Single, Suite::Docker], &[Suite::Ssh]];
/// Kubernetes and its three Kafkas have one share of the processors between them. Beside other suites they starve, and kbo refuses to
/// back up a cluster that has lost its quorum.
const ALONE: &[Suite] = &[Suite::Kubernetes];
const LAST: &[Suite] = &[Suite::Clippy, Suite::Doc];
/// The suites that run only by their name, as in the long tier. Each builds something of its own.
const LONG: &[Suite] = &[Suite::Core, Suite::S3, Suite::Dist, Suite::Restic];

/// A test suite.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Suite {
    /// Formatting.
    Fmt,
    /// Rules for architecture and files.
    Tidy,
    /// kbo, its examples and the test programs.
    Build,
    /// Whether docs/reference is up to date.
    Reference,
    /// The lab's image and client.
    Lab,
    /// Unit, property and conformance tests, including those that need sshd and a container engine.
    Unit,
    /// kbo on one combined node, several cases at once.
    Single,
    /// kbo on clusters of containers on one engine.
    Docker,
    /// kbo on clusters of VMs, over SSH.
    Ssh,
    /// kbo on a Kubernetes (needs micromamba and hybrid cgroups).
    Kubernetes,
    /// Lints.
    Clippy,
    /// kbo-core alone, without features.
    Core,
    /// Documentation of the code, without warnings, the examples in it, and the list of public items.
    Doc,
    /// Repositories in a bucket, on a real S3 server. `cargo xtask s3` has other servers.
    S3,
    /// The package, installed in a clean container.
    Dist,
    /// The repository's tests with a newer restic, which is built from source (needs Go).
    Restic,
}

impl Suite {
    fn title(self) -> &'static str {
        match self {
            Self::Fmt => "cargo fmt --all --check",
            Self::Clippy => "cargo clippy --workspace --all-targets --all-features -- -D warnings",
            Self::Doc => "cargo doc --workspace --no-deps --all-features, and cargo test --doc",
            Self::Core => "cargo check -p kbo-core",
            Self::Tidy => "cargo xtask tidy",
            Self::Build => "build kbo, its examples and the test programs",
            Self::Lab => "build the lab's image and client",
            Self::Reference => "cargo xtask reference --check",
            Self::Unit => "cargo test --workspace --all-features, without the long tests",
            Self::S3 => "cargo xtask s3",
            Self::Dist => "cargo xtask dist --check",
            Self::Restic => "cargo test --test repository, with a newer restic",
            Self::Single => "end-to-end tests, single",
            Self::Ssh => "end-to-end tests, ssh",
            Self::Docker => "end-to-end tests, docker",
            Self::Kubernetes => "end-to-end tests, kubernetes",
        }
    }

    fn needs_lab(self) -> bool {
        self.is_end_to_end() || matches!(self, Self::Lab | Self::S3 | Self::Dist | Self::Restic)
    }

    fn is_end_to_end(self) -> bool {
        matches!(self, Self::Single | Self::Ssh | Self::Docker | Self::Kubernetes)
    }
}

/// `cargo xtask test ...`
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Only these suites [default: those up to clippy]
    #[arg(long, value_enum, num_args = 1..)]
    suite: Vec<Suite>,
    /// Only end-to-end cases whose names contain one of these, long ones too, or the journeys with these names
    #[arg(long, num_args = 1.., value_name = "SUBSTRING")]
    case: Vec<String>,
    /// In the suite single, pull the published images of Kafka instead of building look-alikes
    #[arg(long)]
    real_images: bool,
    /// Skip the end-to-end suites
    #[arg(long)]
    fast: bool,
    /// Run nothing: list the journeys and their steps
    #[arg(long, conflicts_with_all = ["suite", "fast"])]
    list: bool,
    /// Only what your change touches: its crates, the unit tests of those built on them, and the cases that show it best
    #[arg(long, conflicts_with_all = ["suite", "case", "fast", "list"])]
    near: bool,
    /// What the change is compared with, from where this branch has left it; what is not committed counts as well
    #[arg(long, requires = "near", value_name = "REVISION", default_value = "main")]
    base: String,
}

impl Args {
    pub(crate) fn needs_lab(&self) -> bool {
        let is_served = |suite: &Suite| suite.needs_lab() || *suite == Suite::Unit;
        !self.list && (self.suite.is_empty() || self.suite.iter().any(is_served))
    }
}

/// What building kbo needs besides Rust and a C compiler, because OpenSSL is built from source. `cpan` indicates a
/// complete Perl.
pub(crate) const BUILD: &[(&str, &str)] = &[("make", "make"), ("cpan", "perl")];

/// Runs the selected suites.
///
/// # Errors
///
/// Fails if the tests cannot be started. Failed suites only change the exit code.
pub fn run(args: &Args) -> Result<ExitCode> {
    lab::Image::use_real(args.real_images);
    let choice = Choice {
        names: args.case.clone(),
    };
    if args.list {
        return Ok(list(&choice));
    }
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
    let wanted = |suite: &Suite| match (&args.suite[..], &args.case[..]) {
        ([], []) => !LONG.contains(suite),
        (suites, []) => suites.contains(suite),
        ([], _) => suite.has_any(&choice),
        (suites, _) => suites.contains(suite) && (suite.has_any(&choice) || !suite.is_end_to_end()),
    };
    if !args.case.is_empty()
        && !Suite::value_variants()
            .iter()
            .any(|suite| wanted(suite) && suite.is_end_to_end())
    {
        bail!(
            "no case matches {:?}; `cargo xtask test --list` and `cargo xtask long --list` name them",
            args.case
        );
    }
    let starts = Starts::begin();
    let is_whole = args.suite.is_empty() && args.case.is_empty() && !args.fast;
    let play = |suites: &[Suite]| {
        let mut summary = Summary::default();
        for suite in suites.iter().copied().filter(wanted) {
            summary.stage(suite, |tally| match suite {
                Suite::Lab | Suite::Single | Suite::Ssh | Suite::Docker | Suite::Kubernetes if args.fast => {
                    Ended::NotRun("skipped by --fast".to_owned())
                }
                _ => suite.play(&choice, tally),
            });
        }
        summary
    };
    // Each is begun as early as it disturbs nothing, and ended before the first suite that needs it.
    let lab = is_whole.then(Ahead::lab);
    let mut summary = play(FIRST);
    lab.into_iter().for_each(Ahead::end);
    summary.add(play(SECOND));
    let lints = is_whole.then(Ahead::lints);
    // Long cases, which a name selects too, measure times and restart the engine.
    if is_whole {
        for lane in std::thread::scope(|scope| LANES.map(|lane| scope.spawn(|| play(lane))).map(|lane| lane.join())) {
            summary.add(lane.ok().context("a suite has panicked")?);
        }
    } else {
        summary.add(play(&LANES.concat()));
    }
    lints.into_iter().for_each(Ahead::end);
    summary.add(play(&[ALONE, LAST, LONG].concat()));
    Ok(summary.conclude(ci, starts))
}

/// Prints the selected journeys with their steps.
fn list(choice: &Choice) -> ExitCode {
    let suites = [None, Some(Kind::Docker), Some(Kind::Ssh)]
        .map(|kind| (kind.map_or("single", Kind::name), e2e::listed(kind, choice)));
    for (suite, journeys) in suites
        .into_iter()
        .chain([("kubernetes", e2e::kubernetes::listed(choice))])
    {
        for (journey, steps) in journeys {
            crate::print(&format!("{suite} {journey}"));
            let steps = steps.iter().filter(|step| **step != journey);
            steps.for_each(|step| crate::print(&format!("    {step}")));
        }
    }
    ExitCode::SUCCESS
}

/// What a change touches: the stages that take seconds, its test programs, its cases.
fn near(base: &str) -> Result<ExitCode> {
    let (near, starts) = (Near::of(base)?, Starts::begin());
    near.explain(base);
    let choice = Choice {
        names: near.cases.clone(),
    };
    let mut summary = Summary::default();
    for suite in [Suite::Fmt, Suite::Tidy] {
        summary.stage(suite, |tally| suite.play(&choice, tally));
    }
    summary.stage(Suite::Unit, |tally| near.run(&mut tally.left_out).into());
    for suite in [&LANES.concat(), ALONE].concat() {
        if !choice.names.is_empty() && suite.has_any(&choice) {
            summary.stage(suite, |tally| suite.play(&choice, tally));
        }
    }
    Ok(summary.conclude(false, starts))
}

/// Builds what all tests need.
pub(crate) fn prepare() -> Result<()> {
    artefacts()?;
    lab::prepare()
}

impl Suite {
    /// Whether it has any of the selected cases.
    fn has_any(self, choice: &Choice) -> bool {
        let kind = match self {
            Self::Single => None,
            Self::Ssh => Some(Kind::Ssh),
            Self::Docker => Some(Kind::Docker),
            Self::Kubernetes => return !e2e::kubernetes::listed(choice).is_empty(),
            _ => return false,
        };
        !e2e::listed(kind, choice).is_empty()
    }

    fn play(self, choice: &Choice, tally: &mut Tally) -> Ended {
        let of_suite = || (self == Self::Kubernetes).then(lab::Kubernetes::possible).transpose();
        if self.needs_lab()
            && let Err(lack) = lab::possible().and_then(|()| of_suite())
        {
            return Ended::NotRun(lack.to_string());
        }
        let mut count = |played: Result<Tally>| {
            let played = played.inspect_err(|_| tally.failed.push(self.title().to_owned()))?;
            let (passed, failed) = (played.passed, played.failed.len());
            tally.add(played);
            ensure!(failed == 0, "{failed} of {} cases", passed + failed);
            Ok(())
        };
        Ended::from(match self {
            Self::Fmt => cargo(&["fmt", "--all", "--check"]),
            Self::Tidy => tidy::check(),
            Self::Build => artefacts().map(drop),
            Self::Reference => reference::check(),
            Self::Lab => lab::prepare(),
            Self::Unit => unit::built().and_then(|programs| unit::run(&programs, &mut tally.left_out)),
            Self::Single => count(e2e::single::suite(choice)),
            Self::Docker => count(lab::with_engine(|| e2e::suite(Kind::Docker, choice))),
            Self::Ssh => count(e2e::suite(Kind::Ssh, choice)),
            Self::Kubernetes => count(lab::with_engine(|| e2e::kubernetes::suite(choice))),
            Self::Clippy => cargo(&CLIPPY),
            Self::Core => cargo(&["check", "-p", "kbo-core"]),
            Self::Doc => crate::surface::check().and_then(|()| cargo(&[&EVERYTHING[..], &["--doc"]].concat())),
            Self::S3 => s3::tests(s3::Server::default()),
            Self::Dist => dist::suite(),
            Self::Restic => restic::test(),
        })
    }
}

/// Builds the documentation of the code, and fails at a warning.
pub(crate) fn document() -> Result<()> {
    cargo(&DOC)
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

#[cfg(test)]
mod tests {
    use std::io::Write;

    use serde_json::Value;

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
            "\n!! LEFT OUT of this quick run: {}, and what is marked as ignored. `cargo xtask test` and `cargo xtask long` run them.",
            left.join(", ")
        );
    }

    #[test]
    fn every_suite_has_one_turn() {
        let mut turns = [FIRST, SECOND, &LANES.concat(), ALONE, LAST, LONG].concat();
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
