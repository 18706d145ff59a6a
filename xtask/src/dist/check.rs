//! Tests the package in a clean Debian: installs it, runs it, checks its files and removes it.

use anyhow::{Context, Result, bail};

use super::{Made, sign};
use crate::{lab, say};

/// Runs in the container; `$1` is the version. The first failure ends it, and its last line names the step.
const SCRIPT: &str = include_str!("check.sh");

pub(super) fn installed(made: &Made) -> Result<()> {
    sign::tried(made.deb.parent().context("the package has no parent directory")?)?;
    say("dist: the signature of the checksums is valid");
    say("dist: installing the package in a clean container");
    let mounts = [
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
