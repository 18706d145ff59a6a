//! The lab's programs in Python. Their packages are installed on first use, into an environment of their own.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use super::paths;
use super::shell::Cmd;

/// Modules, each with the package that has it.
const PACKAGES: [(&str, &str); 6] = [
    ("pytest", "pytest==9.2.0"),
    ("confluent_kafka", "confluent-kafka==2.17.0"),
    ("fastavro", "confluent-kafka[avro,json,protobuf]==2.17.0"),
    ("grpc_tools", "grpcio-tools==1.86.1"),
    ("testcontainers", "testcontainers==4.16.0"),
    // Its module for Kafka imports this without asking for it.
    ("testcontainers", "packaging"),
];

/// Returns the command that starts the lab's client on librdkafka.
pub(super) fn librdkafka_client() -> Result<Cmd> {
    Ok(Cmd::new(python(&["confluent_kafka"])?).arg(paths::source("librdkafka_client.py")?))
}

/// Returns Debian's Python with these modules.
pub(crate) fn python(modules: &[&str]) -> Result<PathBuf> {
    environment("python", Path::new("python3"), modules)
}

/// Returns a Python with these modules that is new enough for kbo's wheel.
pub(crate) fn python_for_the_wheel(modules: &[&str]) -> Result<PathBuf> {
    environment("python-for-the-wheel", &super::toolchains()?.join("python3"), modules)
}

fn environment(name: &str, base: &Path, modules: &[&str]) -> Result<PathBuf> {
    let _installing = paths::lock()?;
    let made = paths::cache_dir()?.join(name);
    let python = made.join("bin/python");
    if Cmd::new(&python)
        .args(["-c", &format!("import {}", modules.join(", "))])
        .succeeds()
    {
        return Ok(python);
    }
    crate::say(&format!("lab: installing {}", modules.join(" and ")));
    Cmd::new(base)
        .args(["-m", "venv"])
        .arg(&made)
        .run()
        .context("cannot create an environment for Python")?;
    let wanted = PACKAGES.iter().filter(|(module, _)| modules.contains(module));
    Cmd::new(&python)
        .args(["-m", "pip", "install", "--quiet", "--disable-pip-version-check"])
        .args(wanted.map(|(_, package)| package))
        .run()
        .context("cannot install packages for Python")?;
    Ok(python)
}
