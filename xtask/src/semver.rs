//! `cargo xtask semver`: checks that a program written against the last release still compiles.

use std::process::{Command, ExitCode};

use anyhow::{Context, Result};

use crate::played::RELEASE;
use crate::{lab, tool};

/// Version to install if cargo-semver-checks is missing. It has to know the format of this Rust's rustdoc.
const TOOL: &str = "0.51.0";

/// The crates that other programs use. Their manifests name the changes that they may make nevertheless.
const LIBRARIES: [&str; 6] = [
    "kbo",
    "kbo-core",
    "kbo-archive",
    "kbo-certs",
    "kbo-repository",
    "kbo-transport",
];

/// `cargo xtask semver`
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Commit to compare with
    #[arg(long, value_name = "REVISION", default_value = RELEASE)]
    base: String,
}

/// Compares the libraries with the release, by the rules for a minor release.
///
/// # Errors
///
/// Fails if cargo-semver-checks cannot be installed or started. A breaking change only changes the exit code.
pub fn run(args: &Args) -> Result<ExitCode> {
    let status = Command::new(tool::installed("cargo-semver-checks", TOOL)?)
        .args(["semver-checks", "--baseline-rev", &args.base])
        // By the version numbers alone, a new 0.x would be allowed to break anything.
        .args(["--release-type", "minor"])
        // The tool would take `host-tuple` of .cargo/config.toml for the name of a folder.
        .args(["--target", &format!("{}-unknown-linux-gnu", std::env::consts::ARCH)])
        .args(LIBRARIES.into_iter().flat_map(|name| ["--package", name]))
        // It would also pass crt-static on to procedural macros, which cannot be static.
        .env("RUSTFLAGS", "--cap-lints=allow")
        // Each crate and version would otherwise build OpenSSL and all other dependencies again.
        .env(
            "CARGO_BUILD_BUILD_DIR",
            crate::target_dir()?.join("semver-checks/build"),
        )
        .current_dir(lab::workspace()?)
        .status()
        .context("cannot run cargo-semver-checks")?;
    Ok(if status.success() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}
