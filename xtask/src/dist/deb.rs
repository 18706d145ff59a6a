//! Builds the Debian package from the release folder, with cargo-deb.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use super::{For, Target, output, tree};
use crate::lab;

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
    crate::tool::installed("cargo-deb", CARGO_DEB)
}
