//! Development tasks, run as `cargo xtask TASK`.

use std::process::ExitCode;

use clap::Parser;

fn main() -> ExitCode {
    xtask::Cli::parse().run().unwrap_or_else(|error| {
        xtask::say(&format!("error: {error:#}"));
        ExitCode::FAILURE
    })
}
