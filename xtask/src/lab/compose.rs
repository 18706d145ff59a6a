//! Docker Compose, installed if it is missing.

use std::ffi::OsString;
use std::path::Path;
use std::sync::OnceLock;

use anyhow::Result;

use super::shell::Cmd;
use super::{engine, packages, paths};

/// Runs Compose in the folder of a project, and returns its standard output.
pub(crate) fn compose(folder: &Path, args: &[&str]) -> Result<String> {
    static PROGRAM: OnceLock<Result<Vec<OsString>>> = OnceLock::new();
    let program = PROGRAM.get_or_init(program).as_ref();
    let program = program.map_err(|error| anyhow::anyhow!("cannot install Compose: {error:#}"))?;
    // These variables would choose a project of the developer.
    Cmd::new("env")
        .args([
            "--unset=COMPOSE_FILE",
            "--unset=COMPOSE_PROJECT_NAME",
            "--unset=DOCKER_CONTEXT",
        ])
        .args(["--unset=IMAGE", "--unset=PORT", "--chdir"])
        .arg(folder)
        .env("DOCKER_HOST", engine::SOCKET)
        .args(program)
        .args(args)
        .output()
}

/// Docker's plugin, else conda-forge's program, else Debian's, which is still version 1 in Debian 12.
fn program() -> Result<Vec<OsString>> {
    if engine::docker().args(["compose", "version"]).succeeds() {
        return Ok(vec!["docker".into(), "compose".into()]);
    }
    if !packages::present("micromamba") {
        packages::ensure(&[("docker-compose", "docker-compose")])?;
        return Ok(vec!["docker-compose".into()]);
    }
    let prefix = paths::cache_dir()?.join("compose");
    let program = prefix.join("bin/docker-compose");
    if !program.exists() {
        crate::say("lab: installing Compose from conda-forge");
        let create = ["create", "-y", "-c", "conda-forge", "docker-compose=2", "-p"];
        Cmd::new("micromamba").args(create).arg(prefix).run()?;
    }
    Ok(vec![program.into()])
}
