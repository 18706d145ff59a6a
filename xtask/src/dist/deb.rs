//! Builds the Debian package from the release folder, with cargo-deb.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use super::{For, Target, output, tree};
use crate::{lab, say, test};

/// Version to install if cargo-deb is missing.
const CARGO_DEB: &str = "3.8.0";

pub(super) fn make(folder: &Path, from: &Path, target: &Target, epoch: u64, purpose: For) -> Result<PathBuf> {
    let tool = cargo_deb()?;
    // The file paths in Cargo.toml are fixed, so copy the files for this machine type there.
    let stage = folder.join("stage");
    if stage.exists() {
        fs::remove_dir_all(&stage).with_context(|| format!("cannot empty {}", stage.display()))?;
    }
    tree::copy(from, &stage)?;
    let deb = folder.join(format!("kbo_{}_{}.deb", env!("CARGO_PKG_VERSION"), target.debian));
    let mut command = Command::new(tool);
    // Do not strip: the program must be identical to the one in the archive.
    command.args([
        "--quiet",
        "--package",
        "kbo-cli",
        "--no-build",
        "--no-strip",
        "--compress-system",
    ]);
    command.args((purpose == For::Trying).then_some("--fast"));
    command.args(["--target", target.triple, "--output"]).arg(&deb);
    command
        .env("SOURCE_DATE_EPOCH", epoch.to_string())
        .current_dir(lab::workspace()?);
    output(&mut command)?;
    fs::remove_dir_all(&stage).with_context(|| format!("cannot remove {}", stage.display()))?;
    Ok(deb)
}

/// Returns the path of cargo-deb. Installs it below `target` if it is not in PATH.
pub(crate) fn cargo_deb() -> Result<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let own = crate::target_dir()?.join("tools");
    let mut folders: Vec<PathBuf> = std::env::split_paths(&path).collect();
    folders.push(own.join("bin"));
    let find = || {
        folders
            .iter()
            .map(|folder| folder.join("cargo-deb"))
            .find(|file| file.is_file())
    };
    if let Some(tool) = find() {
        return Ok(tool);
    }
    say(&format!(
        "dist: installing cargo-deb {CARGO_DEB} into {} (takes some minutes, once)",
        own.display()
    ));
    let mut command = test::cargo_command()?;
    // A debug build is fast enough, because the system's xz does the compression.
    command.args([
        "install",
        "cargo-deb",
        "--version",
        CARGO_DEB,
        "--locked",
        "--quiet",
        "--debug",
        "--root",
    ]);
    output(command.arg(&own).env("CARGO_PROFILE_DEV_DEBUG", "false"))?;
    find().context("cargo-deb is still missing after its installation")
}
