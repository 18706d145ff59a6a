//! A newer restic than Debian has, built from source: the second opinion on a repository, once more.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, bail};

use crate::{s3, unit};

const VERSION: &str = "0.18.1";

/// Runs the tests of the repository with that restic.
pub(crate) fn test() -> Result<()> {
    let variables = [("KBO_RESTIC", built()?.into())];
    unit::run_part("kbo-repository/repository", &["--skip", "bucket::"], &variables)
}

/// The program in `target/restic`, which takes ten minutes to build the first time.
pub(crate) fn built() -> Result<PathBuf> {
    let folder = crate::target_dir()?.join("restic");
    let program = folder.join("restic");
    let version = Command::new(&program).arg("version").output();
    if version.is_ok_and(|output| String::from_utf8_lossy(&output.stdout).contains(VERSION)) {
        return Ok(program);
    }
    s3::require_go()?;
    crate::say(&format!("building restic {VERSION} (about ten minutes)"));
    let status = Command::new("go")
        .arg("install")
        .arg(format!("github.com/restic/restic/cmd/restic@v{VERSION}"))
        .env("GOBIN", &folder)
        // The lab has another C library than the host.
        .env("CGO_ENABLED", "0")
        .status()
        .context("cannot run go")?;
    if !status.success() {
        bail!("go install restic ended with {status}");
    }
    Ok(program)
}
