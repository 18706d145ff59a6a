//! The command line.

use std::process::ExitCode;

use clap::{Parser, Subcommand};

use crate::lab;

/// The arguments of `cargo xtask`.
#[derive(Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask", about = "Development tasks of kbo")]
#[command(after_help = "Tasks on real clusters run in the lab, a throwaway Debian. It needs Docker or sudo.")]
pub struct Cli {
    #[command(subcommand)]
    task: Task,
}

#[derive(Subcommand)]
enum Task {
    /// Show kbo at work: start a real cluster, back it up, destroy data, restore it and compare all records.
    Demo(crate::demo::Args),
    /// Run the tests: formatting, lints, unit tests, and kbo on real clusters.
    Test(crate::test::Args),
    /// Run the checks that take long, first those that have gone longest without a pass, and record them.
    Long(crate::long::Args),
    /// Run the tests of repositories in a bucket on a real S3 server, which is built first.
    S3(crate::s3::Args),
    /// Check rules that the compiler does not know: crate dependencies, lints, licences, file lengths and links.
    Tidy,
    /// Check the dependencies against deny.toml: licences, sources and known vulnerabilities (needs cargo-deny).
    Audit(crate::audit::Args),
    /// Generate docs/reference, the tables of commands and keys, from the code.
    Reference(crate::reference::Args),
    /// Write kbo/public-items.txt, the list of what the crate kbo offers.
    Surface,
    /// Run the manual's sessions on a real Kafka and compare or rewrite their output, or build its site.
    Manual(crate::manual::Args),
    /// Build the packages: .tar.zst, .deb, container image, wheel, jar and npm package.
    Dist(crate::dist::Args),
    /// Run real Kafka clusters on this machine to try kbo.
    Lab {
        #[command(subcommand)]
        command: crate::lab::Command,
    },
    /// Run kbo on every supported image and version of Kafka, and write docs/supported.md.
    Matrix(crate::matrix::Args),
    /// Follow the README on a bare Debian 13, and check that the machine stays as it was.
    Stranger(crate::stranger::Args),
    /// Test kbo for ARM64 on an emulated machine, or lint and link it for macOS.
    Cross { platform: lab::cross::Platform },
    /// Run the simulation, which tests all of kbo in memory with random faults.
    Sim(crate::sim::Args),
    /// Change the code in small ways, one at a time, and see that a test finds each.
    Mutants(crate::mutants::Args),
    /// Run the fuzz targets with libFuzzer.
    Fuzz(crate::fuzz::Args),
    /// Damage a store in many ways, and check that kbo finds the damage and does not restore it.
    Damage(crate::damage::Args),
    /// Inject faults into every phase of a run, on the real cluster of VMs.
    Faults(crate::faults::Args),
    /// Run backups and restores under load for a long time, and kill kbo at random moments, on the real cluster of
    /// VMs.
    Soak(crate::soak::Args),
    /// Run instant backups under load, and check that restores have every acknowledged record.
    Instant(crate::instant::Args),
    /// Measure speed and memory, and compare them with the targets.
    Bench(crate::bench::Args),
}

impl Cli {
    pub(crate) fn needs_lab(&self) -> bool {
        match &self.task {
            Task::Test(args) => args.needs_lab(),
            Task::Faults(args) => args.needs_lab(),
            Task::Long(args) => !args.list,
            Task::Manual(args) => !args.site,
            Task::Bench(args) => !args.local,
            Task::Dist(args) => args.check,
            Task::Cross { .. } => true,
            Task::Lab { command } => matches!(command, lab::Command::Shell | lab::Command::Up { .. }),
            Task::Demo(_) | Task::S3(_) | Task::Matrix(_) | Task::Stranger(_) | Task::Soak(_) | Task::Instant(_) => {
                true
            }
            Task::Tidy | Task::Surface | Task::Audit(_) | Task::Reference(_) => false,
            Task::Sim(_) | Task::Mutants(_) | Task::Fuzz(_) | Task::Damage(_) => false,
        }
    }

    /// Runs the task.
    ///
    /// # Errors
    ///
    /// Those of the task.
    pub fn run(self) -> anyhow::Result<ExitCode> {
        if self.needs_lab() && !lab::is_inside() {
            lab::install(crate::test::BUILD)?;
            if let Some(code) = lab::enter()? {
                return Ok(code);
            }
            match (lab::possible(), &self.task) {
                (Err(lack), Task::Test(_)) => crate::say(&format!("running only the tests that need no lab: {lack}")),
                (possible, _) => possible?,
            }
        }
        let ended = match self.task {
            Task::Demo(args) => crate::demo::run(&args),
            Task::Test(args) => crate::test::run(&args),
            Task::Long(args) => crate::long::run(&args),
            Task::S3(args) => crate::s3::run(&args),
            Task::Tidy => crate::tidy::run(),
            Task::Surface => crate::surface::run(),
            Task::Audit(args) => crate::audit::run(&args),
            Task::Dist(args) => crate::dist::run(&args),
            Task::Reference(args) => crate::reference::run(&args),
            Task::Manual(args) => crate::manual::run(&args),
            Task::Lab { command } => crate::lab::run(command),
            Task::Matrix(args) => crate::matrix::run(&args),
            Task::Stranger(args) => crate::stranger::run(&args),
            Task::Cross { platform } => lab::cross::run(platform),
            Task::Sim(args) => crate::sim::run(&args),
            Task::Mutants(args) => crate::mutants::run(&args),
            Task::Fuzz(args) => crate::fuzz::run(&args),
            Task::Damage(args) => crate::damage::run(&args),
            Task::Faults(args) => crate::faults::run(&args),
            Task::Soak(args) => crate::soak::run(&args),
            Task::Instant(args) => crate::instant::run(&args),
            Task::Bench(args) => crate::bench::run(&args),
        };
        match ended {
            Err(lack) if lack.is::<lab::Lack>() && crate::long::is_recording() => {
                crate::say(&format!("NOT RUN: {lack:#}"));
                Ok(ExitCode::from(crate::long::NOT_RUN))
            }
            ended => ended,
        }
    }
}
