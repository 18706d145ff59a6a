//! Programs from crates.io that a task needs.

use std::path::PathBuf;

use anyhow::{Context, Result, ensure};

use crate::{say, test};

/// Returns the path of a crate's program. Installs this version below `target` if it is not in PATH.
pub(crate) fn installed(name: &str, version: &str) -> Result<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let own = crate::target_dir()?.join("tools");
    let folders: Vec<PathBuf> = std::env::split_paths(&path).chain([own.join("bin")]).collect();
    let find = || {
        folders
            .iter()
            .map(|folder| folder.join(name))
            .find(|file| file.is_file())
    };
    if let Some(tool) = find() {
        return Ok(tool);
    }
    say(&format!(
        "installing {name} {version} into {} (takes some minutes, once)",
        own.display()
    ));
    // Optimising would take longer than the tool runs.
    let output = test::cargo_command()?
        .args([
            "install",
            name,
            "--version",
            version,
            "--locked",
            "--quiet",
            "--debug",
            "--root",
        ])
        .arg(&own)
        .env("CARGO_PROFILE_DEV_DEBUG", "false")
        .output()
        .context("cannot run cargo install")?;
    ensure!(
        output.status.success(),
        "cannot install {name} {version}: {}",
        String::from_utf8_lossy(&output.stderr).trim()
    );
    find().with_context(|| format!("{name} is still missing after its installation"))
}
