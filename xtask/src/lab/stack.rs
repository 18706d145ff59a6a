//! The programs around Kafka: a Connect worker and a writer with its database driver (`xtask/lab/stack`), and the clients in
//! `xtask/lab/applications`.

use std::path::Path;

use anyhow::{Context, Result};

use super::shell::Cmd;
use super::{image, paths};

/// Copies a jar from Maven into a folder. The version may end in `:jar:CLASSIFIER`.
fn fetch(group: &str, name: &str, version: &str, to: &Path) -> Result<()> {
    let (_lock, cache) = (paths::lock()?, paths::cache_dir()?.join("stack"));
    let jar = cache.join(format!("{name}-{}.jar", version.replace(":jar:", "-")));
    if !jar.exists() {
        Cmd::new("mvn")
            .args(["--quiet", "--batch-mode", "dependency:copy"])
            .arg(format!("-Dartifact={group}:{name}:{version}"))
            .arg(format!("-DoutputDirectory={}", cache.display()))
            .run()?;
    }
    Cmd::new("cp").arg(jar).arg(to).run()
}

/// Copies the jar with Kafka's own plugin for tests of tiered storage to this file.
pub(crate) fn tiered_storage(version: &str, to: &Path) -> Result<()> {
    fetch(
        "org.apache.kafka",
        "kafka-storage",
        &format!("{version}:jar:test-fixtures"),
        to,
    )
}

/// Creates the folder with the applications and what they need beside Kafka's jars. Returns their class path on this machine.
pub(crate) fn applications(version: &str, to: &Path) -> Result<String> {
    Cmd::new("cp")
        .arg("-r")
        .arg(paths::source("applications")?)
        .arg(to)
        .run()?;
    fetch("org.apache.kafka", "kafka-streams", version, to)?;
    fetch("org.rocksdb", "rocksdbjni", "10.1.3", to)?;
    let classes = format!("{0}:{0}/*:{1}/*", to.display(), image::jars(version)?.display());
    let javac = Cmd::new("javac").args(["--release", "17", "-proc:none", "-cp", &classes]);
    let compiled = javac.arg(to.join("Applications.java")).run();
    compiled.context("cannot compile the applications").map(|()| classes)
}

/// The words of a command that makes an HTTP request wherever there is a bash. It prints the body of the answer, and fails with an error's.
pub(crate) fn request<'a>(method: &'a str, url: &'a str, json: &'a str) -> [&'a str; 7] {
    let script = include_str!("../../lab/stack/request");
    ["bash", "-c", script, "request", method, url, json]
}

/// Makes that request from this machine.
pub(crate) fn ask(method: &str, url: &str, json: &str) -> Result<String> {
    let [program, arguments @ ..] = request(method, url, json);
    Cmd::new(program).args(arguments).output()
}

/// Creates the folder that the containers of the stack mount. The worker itself is among Kafka's jars.
pub(crate) fn stack_programs(version: &str, to: &Path) -> Result<()> {
    Cmd::new("cp").arg("-r").arg(paths::source("stack")?).arg(to).run()?;
    fetch("org.apache.kafka", "connect-file", "3.9.1", to)?;
    fetch("org.postgresql", "postgresql", "42.7.7", to)?;
    Cmd::new("javac")
        .args(["--release", "17", "-cp"])
        .arg(image::jars(version)?.join(format!("kafka-clients-{version}.jar")))
        .arg("-d")
        .args([to, &to.join("Writer.java"), &to.join("AppInfoParser.java")])
        .run()
        .context("cannot compile the stack's writer")
}
