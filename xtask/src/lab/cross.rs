//! `cargo xtask cross`: kbo for other machines than this one. `xtask/lab/cross` has the steps.

use std::process::ExitCode;

use anyhow::{Result, ensure};

use super::shell::Cmd;
use super::{Lack, Single, image, packages, paths};

/// What builds a program for ARM64, and a machine for it.
const FOR_ARM64: &[(&str, &str)] = &[
    ("aarch64-linux-gnu-gcc", "crossbuild-essential-arm64"),
    ("qemu-system-aarch64", "qemu-system-arm"),
    ("qemu-aarch64", "qemu-user"),
    ("depmod", "kmod"),
    ("cpio", "cpio"),
];

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
pub(crate) enum Platform {
    /// Run tests of the crates on an emulated Linux, and back up and restore its Kafka from this machine
    Arm64,
    /// Lint and link for Apple Silicon, and lint the workflow that builds on a Mac
    Macos,
}

pub(crate) fn run(platform: Platform) -> Result<ExitCode> {
    Lack::unless(cfg!(target_arch = "x86_64"), "it needs an x86-64 machine")?;
    Lack::unless(
        packages::present("micromamba"),
        "it needs micromamba in PATH, which gets Rust's other targets from conda-forge",
    )?;
    packages::install(crate::test::BUILD)?;
    let bash = Cmd::new("bash").env("CHECKOUT", paths::workspace()?);
    let steps = match platform {
        Platform::Macos => bash.arg(paths::source("cross/macos.sh")?),
        Platform::Arm64 => {
            packages::install(FOR_ARM64)?;
            let script = paths::source("cross/arm64.sh")?;
            bash.args([script, crate::test::kbo_program()?, image::jars(&Single::version())?])
        }
    };
    let status = steps.attached()?;
    ensure!(status.success(), "a step has failed ({status})");
    Ok(ExitCode::SUCCESS)
}
