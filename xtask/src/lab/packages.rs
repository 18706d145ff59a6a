//! Programs that only some tasks need. `xtask/lab/sandbox/system.sh` has those that every lab has.

use std::path::PathBuf;

use anyhow::{Result, ensure};

use super::shell::Cmd;
use super::{paths, sandbox};

/// Installs these programs into the sandbox, each from its Debian package.
///
/// # Errors
///
/// Fails if that does not work. On the host it installs nothing, and fails if one is missing.
pub fn install(needs: &[(&str, &str)]) -> Result<()> {
    let missing = needs.iter().filter(|(program, _)| !present(program));
    let packages = Vec::from_iter(missing.map(|(_, package)| *package));
    if packages.is_empty() {
        return Ok(());
    }
    let names = packages.join(" ");
    ensure!(
        sandbox::is_inside(),
        "programs are missing; on Debian and Ubuntu, install them as root with `apt-get install {names}`"
    );
    // apt does not wait for another apt.
    let _installing = paths::lock()?;
    crate::say(&format!("lab: installing {names}"));
    let apt = || Cmd::new("apt-get").env("DEBIAN_FRONTEND", "noninteractive").arg("-qq");
    apt().arg("update").run()?;
    apt().arg("install").args(packages).run()
}

pub(crate) fn present(program: &str) -> bool {
    find(program).is_some()
}

/// Finds a program in PATH.
pub(super) fn find(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut files = std::env::split_paths(&path).map(|dir| dir.join(program));
    files.find(|file| file.is_file())
}
