//! Development tasks, run as `cargo xtask TASK`.

use std::process::ExitCode;

use clap::{Parser, Subcommand};

#[derive(Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask", about = "Development tasks of kbo")]
struct Cli {
    #[command(subcommand)]
    task: Task,
}

#[derive(Subcommand)]
enum Task {
    /// Show kbo at work: start a real cluster, back it up, destroy data, restore it and compare all records (needs
    /// root).
    Demo(xtask::demo::Args),
    /// Run all tests: formatting, lints, documentation, unit tests, and kbo on real clusters (these need root).
    Test(xtask::test::Args),
    /// Run the tests of repositories in a bucket on a real S3 server, which is built first.
    S3(xtask::s3::Args),
    /// Check rules that the compiler does not know: crate dependencies, lints, licences, file lengths and links.
    Tidy,
    /// Check the dependencies against deny.toml: licences, sources and known vulnerabilities (needs cargo-deny).
    Audit(xtask::audit::Args),
    /// Check that the libraries have no breaking change since the last release (installs cargo-semver-checks).
    Semver(xtask::semver::Args),
    /// Generate docs/reference, the tables of commands and keys, from the code.
    Reference(xtask::reference::Args),
    /// Build the packages: .tar.zst and .deb, with a static binary, manual pages, completions, units and examples.
    Dist(xtask::dist::Args),
    /// Run real Kafka clusters on this machine to try kbo (needs root).
    Lab {
        #[command(subcommand)]
        command: xtask::lab::Command,
    },
    /// Run kbo on every supported image and version of Kafka, and write docs/supported.md (needs root).
    Matrix(xtask::matrix::Args),
    /// Run the simulation, which tests all of kbo in memory with random faults.
    Sim(xtask::sim::Args),
    /// Change the code in small ways, one at a time, and see that a test finds each.
    Mutants(xtask::mutants::Args),
    /// Run the fuzz targets with libFuzzer.
    Fuzz(xtask::fuzz::Args),
    /// Damage a store in many ways, and check that kbo finds the damage and does not restore it.
    Damage(xtask::damage::Args),
    /// Inject faults into every phase of a run, on the real cluster of VMs (needs root).
    Faults(xtask::faults::Args),
    /// Run backups and restores under load for a long time, and kill kbo at random moments, on the real cluster of
    /// VMs (needs root).
    Soak(xtask::soak::Args),
    /// Run instant backups under load, and check that restores have every acknowledged record (needs root).
    Instant(xtask::instant::Args),
    /// Measure speed and memory, and compare them with the targets (needs root for benchmarks on a cluster).
    Bench(xtask::bench::Args),
}

fn main() -> ExitCode {
    let cli = Cli::parse();
    let result = match cli.task {
        Task::Demo(args) => xtask::demo::run(&args),
        Task::Test(args) => xtask::test::run(&args),
        Task::S3(args) => xtask::s3::run(&args),
        Task::Tidy => xtask::tidy::run(),
        Task::Audit(args) => xtask::audit::run(&args),
        Task::Semver(args) => xtask::semver::run(&args),
        Task::Dist(args) => xtask::dist::run(&args),
        Task::Reference(args) => xtask::reference::run(&args),
        Task::Lab { command } => xtask::lab::run(command),
        Task::Matrix(args) => xtask::matrix::run(&args),
        Task::Sim(args) => xtask::sim::run(&args),
        Task::Mutants(args) => xtask::mutants::run(&args),
        Task::Fuzz(args) => xtask::fuzz::run(&args),
        Task::Damage(args) => xtask::damage::run(&args),
        Task::Faults(args) => xtask::faults::run(&args),
        Task::Soak(args) => xtask::soak::run(&args),
        Task::Instant(args) => xtask::instant::run(&args),
        Task::Bench(args) => xtask::bench::run(&args),
    };
    match result {
        Ok(code) => code,
        Err(error) => {
            xtask::say(&format!("error: {error:#}"));
            ExitCode::FAILURE
        }
    }
}
