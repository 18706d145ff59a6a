//! `cargo xtask tidy`: checks rules that the compiler does not know.

mod crates;
mod documents;
mod files;
mod imports;
mod manual;
mod troubleshooting;

use std::path::Path;
use std::process::{Command, ExitCode};

use anyhow::{Context, Result, bail};

use crate::lab;

pub(crate) use crates::{build_folders, metadata};

/// Runs all checks and prints the findings.
///
/// # Errors
///
/// Fails if there are findings.
pub fn run() -> Result<ExitCode> {
    check()?;
    crate::say("tidy: no findings");
    Ok(ExitCode::SUCCESS)
}

/// Runs all checks. Prints the findings, and fails if there are any.
pub(crate) fn check() -> Result<()> {
    let root = lab::workspace()?;
    let metadata = metadata(&root)?;
    let mut findings = crates::check(&metadata)?;
    let architecture = std::fs::read_to_string(root.join("docs/contributing/ARCHITECTURE.md"));
    let architecture = architecture.context("cannot read docs/contributing/ARCHITECTURE.md")?;
    findings.extend(crates::diagram(&architecture, &metadata));
    let tracked = tracked(&root)?;
    findings.extend(documents::check(&root, &tracked, &metadata)?);
    findings.extend(files::check(&root, &tracked)?);
    findings.extend(imports::check(&root, &tracked)?);
    findings.extend(manual::check(&root, &tracked)?);
    findings.extend(troubleshooting::check(&root, &tracked)?);
    for finding in &findings {
        crate::say(&format!("tidy: {finding}"));
    }
    if !findings.is_empty() {
        bail!("{} findings", findings.len());
    }
    Ok(())
}

/// Returns the files that git tracks and that exist.
fn tracked(root: &Path) -> Result<Vec<String>> {
    let output = Command::new("git").args(["ls-files", "-z"]).current_dir(root).output();
    let output = output.context("cannot run git")?;
    if !output.status.success() {
        bail!("git ls-files: {}", String::from_utf8_lossy(&output.stderr).trim());
    }
    let names = String::from_utf8(output.stdout).context("a file name is not valid UTF-8")?;
    let present = names
        .split('\0')
        .filter(|name| !name.is_empty() && root.join(name).is_file());
    Ok(present.map(str::to_owned).collect())
}
