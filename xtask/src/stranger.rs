//! `cargo xtask stranger`: the README's commands on a bare Debian 13 with only cgroup v2. `xtask/lab/stranger.sh` has the steps.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::{Command, ExitCode};

use anyhow::{Context, Result, ensure};

use crate::lab::{self, Machine};
use crate::{say, tidy};

const STEPS: [&str; 5] = ["demo", "test", "interruptions", "clean", "guest"];

/// `cargo xtask stranger ...`
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Only these steps
    #[arg(value_parser = STEPS, default_values = STEPS)]
    steps: Vec<String>,
    /// At the end, open the lab's shell, in which the machine is the container `stranger`
    #[arg(long)]
    keep: bool,
}

/// The folders of the host's Rust and of its downloaded crates, which the stranger borrows.
pub(crate) fn toolchain() -> Result<[PathBuf; 2]> {
    let script = r#"rustc --print sysroot; echo "${CARGO_HOME:-$HOME/.cargo}/registry""#;
    let told = String::from_utf8(lab::on_the_host("sh").args(["-ec", script]).output()?.stdout)?;
    let (rust, crates) = told.trim().split_once('\n').context("cannot run rustc")?;
    Ok([rust, crates].map(PathBuf::from))
}

/// Boots the machine, and takes the steps.
///
/// # Errors
///
/// Fails if a step does, or leaves the machine changed.
pub fn run(args: &Args) -> Result<ExitCode> {
    let (checkout, [rust, crates]) = (lab::workspace()?, toolchain()?);
    let [target, build] = tidy::build_folders(&checkout)?;
    let cargo_home = crates.parent().context("cargo has no home")?;
    let certificates = PathBuf::from("/etc/ssl/certs");
    lab::with_engine(|| {
        let lent = BTreeSet::from([&checkout, &rust, &crates, &target, &build, &certificates]);
        let machine = Machine::of_a_stranger(lent)?;
        let mut failed = vec![];
        for step in ["arrival"].into_iter().chain(args.steps.iter().map(String::as_str)) {
            say(&format!("== stranger: {step}"));
            let status = Command::new("docker")
                .args(["exec", &machine.name, "bash"])
                .args([&format!("/lent{}/xtask/lab/stranger.sh", checkout.display()), step])
                .args([checkout.as_path(), &rust, cargo_home, &target, &build])
                .status()?;
            if !status.success() {
                ensure!(step != "arrival", "the stranger's machine cannot be set up ({status})");
                failed.push(step);
            }
        }
        if args.keep {
            let _ = lab::open_shell()?;
        }
        ensure!(
            failed.is_empty(),
            "these steps of the stranger have failed: {}",
            failed.join(", ")
        );
        Ok(ExitCode::SUCCESS)
    })
}
