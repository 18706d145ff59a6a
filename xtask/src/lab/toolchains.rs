//! The Python, Java and Node that kbo's packages need. Debian's are too old, so they come from conda-forge.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use anyhow::Result;

use super::shell::Cmd;
use super::{Lack, packages, paths};

const PACKAGES: [&str; 5] = ["python=3.15", "pip", "openjdk=25", "maven", "nodejs=26"];

/// Installs them on first use, and returns the folder of their programs.
pub(crate) fn toolchains() -> Result<PathBuf> {
    let _installing = paths::lock()?;
    let prefix = paths::cache_dir()?.join(PACKAGES.join("_").replace('=', "-"));
    let authorities = prefix.join("lib/jvm/lib/security/cacerts");
    if fs::read_link(&authorities).is_ok_and(|target| target.starts_with("/etc")) {
        return Ok(prefix.join("bin"));
    }
    crate::say("lab: installing Python, Java and Node from conda-forge");
    create(&prefix, &PACKAGES)?;
    // Maven has to trust what the host trusts. The link comes last, so it also shows that all is installed.
    fs::remove_file(&authorities)?;
    symlink("/etc/ssl/certs/java/cacerts", authorities)?;
    Ok(prefix.join("bin"))
}

/// Installs packages into a new folder.
pub(super) fn create(prefix: &Path, packages: &[&str]) -> Result<()> {
    Lack::unless(
        packages::present("micromamba"),
        "it needs micromamba in PATH, which gets Python, Java and Node from conda-forge",
    )?;
    Cmd::new("micromamba")
        .args(["create", "--quiet", "--yes", "--channel=conda-forge"])
        .args(["--root-prefix=/var/lab/mamba", "--prefix"])
        .arg(prefix)
        .args(packages)
        .run()
}
