//! Tests the package in a clean Debian: installs it, runs it, checks its files and removes it.

use std::process::Command;

use anyhow::{Context, Result, bail};

use super::{For, Made, output, sign, ways};
use crate::{lab, say};

/// Runs in the container; `$1` is the version. The first failure ends it, and its last line names the step.
const SCRIPT: &str = include_str!("check.sh");

pub(super) fn installed(made: &Made, purpose: For) -> Result<()> {
    lab::with_engine(|| package(made).and_then(|()| ways::work(made, purpose)))
}

fn package(made: &Made) -> Result<()> {
    sign::tried(made.deb.parent().context("the package has no parent directory")?)?;
    say("dist: the signature of the checksums is valid");
    say("dist: installing the package in a clean container");
    let module = crate::target_dir()?.join("nss-module.so");
    let source = lab::workspace()?.join("xtask/src/dist/module.c");
    output(Command::new("cc").args(["-shared", "-o"]).arg(&module).arg(source))?;
    let mounts = [
        (module.as_path(), "/dist/nss/libnss_myhostname.so.2"),
        (module.as_path(), "/dist/nss/libnss_systemd.so.2"),
        (made.deb.as_path(), "/dist/kbo.deb"),
        (made.tree.as_path(), "/dist/tree"),
    ];
    let output = lab::in_debian(&mounts, SCRIPT, &[env!("CARGO_PKG_VERSION")])?;
    if !output.status.success() {
        let said = format!("{}{}", output.stdout, output.stderr);
        bail!("the package check failed ({}):\n{}", output.status, said.trim());
    }
    let verdict = output.stdout.lines().last().context("the container printed nothing")?;
    say(&format!("dist: {verdict}"));
    Ok(())
}
