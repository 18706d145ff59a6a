//! The programs around Kafka in `xtask/lab/stack`: a Connect worker, and a writer with its database driver.

use std::path::Path;

use anyhow::{Context, Result};

use super::shell::Cmd;
use super::{image, packages, paths};

/// Creates the folder that the containers of the stack mount. The worker itself is among Kafka's jars.
pub(crate) fn stack_programs(version: &str, to: &Path) -> Result<()> {
    Cmd::new("cp").arg("-r").arg(paths::source("stack")?).arg(to).run()?;
    let cache = paths::cache_dir()?.join("stack");
    for (group, name, version) in [
        ("org.apache.kafka", "connect-file", "3.9.1"),
        ("org.postgresql", "postgresql", "42.7.7"),
    ] {
        let _lock = paths::lock()?;
        let jar = cache.join(format!("{name}-{version}.jar"));
        if !jar.exists() {
            packages::ensure(packages::IMAGE)?;
            Cmd::new("mvn")
                .args(["--quiet", "--batch-mode", "dependency:copy"])
                .arg(format!("-Dartifact={group}:{name}:{version}"))
                .arg(format!("-DoutputDirectory={}", cache.display()))
                .run()?;
        }
        Cmd::new("cp").arg(jar).arg(to).run()?;
    }
    Cmd::new("javac")
        .args(["--release", "17", "-cp"])
        .arg(image::jars(version)?.join(format!("kafka-clients-{version}.jar")))
        .arg("-d")
        .args([to, &to.join("Writer.java"), &to.join("AppInfoParser.java")])
        .run()
        .context("cannot compile the stack's writer")
}
