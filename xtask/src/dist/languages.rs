//! The wheels, the jar and the npm package. Their sources are in `packaging/languages`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};

use super::{emptied, output, script};
use crate::lab;

/// Each language, with the program that builds its package.
pub(crate) const LANGUAGES: [(&str, &str); 3] = [("python", "python3"), ("java", "mvn"), ("node", "npm")];

/// Writes the packages of one language into `folder`, and returns them.
pub(crate) fn package(language: &str, programs: &Path, folder: &Path) -> Result<Vec<PathBuf>> {
    let stage = emptied(folder.join(format!("stage-{language}")))?;
    let (work, out) = (emptied(stage.join("work"))?, emptied(stage.join("out"))?);
    let mut build = script("packaging/languages/build.sh", &work)?;
    if lab::is_inside() {
        build.env("PATH", format!("{}:/usr/bin", lab::toolchains()?.display()));
    }
    output(build.arg(language).env("PROGRAMS", programs).env("OUT", &out))?;
    let mut packages = vec![];
    for entry in fs::read_dir(out)? {
        let entry = entry?;
        let package = folder.join(entry.file_name());
        fs::rename(entry.path(), &package)?;
        packages.push(package);
    }
    fs::remove_dir_all(stage)?;
    packages.sort();
    Ok(packages)
}

fn provide(tool: &str) -> Result<()> {
    if lab::is_inside() {
        return lab::toolchains().map(drop);
    }
    ensure!(lab::present(tool), "{tool} is not installed");
    // Debian's Python comes without it.
    let has_pip = || output(Command::new("python3").args(["-c", "import ensurepip"])).is_ok();
    ensure!(tool != "python3" || has_pip(), "install python3-venv");
    Ok(())
}

/// Adds those of each language whose tool this machine has. One that fails does not keep the others from being built.
pub(super) fn add(packages: &mut Vec<PathBuf>, programs: &Path, folder: &Path) -> Result<()> {
    let mut outcome = Ok(());
    for (language, tool) in LANGUAGES {
        match provide(tool) {
            Ok(()) => outcome = outcome.and(package(language, programs, folder).map(|built| packages.extend(built))),
            Err(lack) => crate::say(&format!("dist: skipping {language}: {lack}")),
        }
    }
    outcome
}
