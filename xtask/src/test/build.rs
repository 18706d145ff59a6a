//! Builds the programs that tests run. All have the features of the whole workspace, so that no crate is compiled twice.

use std::ffi::OsStr;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::OnceLock;

use anyhow::{Context, Result, bail};
use serde_json::Value;

use crate::{lab, say};

/// cargo, in the workspace.
pub(crate) fn cargo_command() -> Result<Command> {
    let mut command = command_without_cargo(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.current_dir(lab::workspace()?);
    Ok(command)
}

/// A program without the variables that `cargo run` has set for xtask.
pub(crate) fn command_without_cargo(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    // These come from .cargo/config.toml, which `cargo install --git` must do without.
    command.env_remove("OPENSSL_SRC_PERL").env_remove("MAKEFILES");
    // The build script of ring watches these, so all that depends on it would be compiled again.
    for (name, _) in std::env::vars_os() {
        if name
            .to_str()
            .is_some_and(|name| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_"))
        {
            command.env_remove(name);
        }
    }
    command
}

/// Builds xtask as its alias does.
pub(crate) fn xtask_program() -> Result<PathBuf> {
    program(&build(&["--package", "xtask"])?, "xtask")
}

/// Builds a benchmark of a crate. Cargo itself would run it outside the lab.
pub(crate) fn benchmark(name: &str, options: &[&str]) -> Result<Command> {
    let messages = build(&[options, &["--bench", name]].concat())?;
    let mut benchmarks = messages
        .iter()
        .filter(|message| message["target"]["kind"][0] == "bench");
    let program = benchmarks.find_map(|message| message["executable"].as_str());
    Ok(Command::new(
        program.with_context(|| format!("cargo did not report a benchmark {name}"))?,
    ))
}

/// Builds kbo and returns the path of the program. If KBO_UNDER_TEST is set, returns that path instead.
pub(crate) fn kbo_program() -> Result<PathBuf> {
    under_test().map_or_else(|| program(programs()?, "kbo"), Ok)
}

/// The program that KBO_UNDER_TEST names.
pub(crate) fn under_test() -> Option<PathBuf> {
    let program = std::env::var_os("KBO_UNDER_TEST").filter(|program| !program.is_empty());
    program.map(PathBuf::from)
}

/// Builds kbo as a release has it.
pub(crate) fn kbo_for_benchmarks() -> Result<PathBuf> {
    under_test().map_or_else(|| program(&build(&["--release", "-p", "kbo-cli"])?, "kbo"), Ok)
}

/// Builds kbo as quickly as possible: without optimisation and S3, and with the machine's OpenSSL where that links.
pub(crate) fn kbo_for_demo() -> Result<PathBuf> {
    const QUICKLY: [&str; 4] = ["-p", "kbo-cli", "--no-default-features", "--profile=demo"];
    if let Some(program) = under_test() {
        return Ok(program);
    }
    let folder = format!("/usr/lib/{}-linux-gnu", std::env::consts::ARCH);
    let library = format!("{folder}/libcrypto.a");
    if lab::on_the_host("test").args(["-e", &library]).status()?.success() {
        let openssl = [
            "--config=env.OPENSSL_NO_VENDOR='1'",
            "--config=env.OPENSSL_STATIC='1'",
            "--config=env.OPENSSL_INCLUDE_DIR='/usr/include'",
            &format!("--config=env.OPENSSL_LIB_DIR='{folder}'"),
        ];
        match build(&[QUICKLY, openssl].concat()).and_then(|built| program(&built, "kbo")) {
            Ok(program) => return Ok(program),
            Err(_) => say("trying again with OpenSSL built from source"),
        }
    }
    program(&build(&QUICKLY)?, "kbo")
}

/// Builds an example of the library and returns its path.
pub(crate) fn example(name: &str) -> Result<PathBuf> {
    let beside = under_test().map(|program| program.with_file_name("examples"));
    match beside.map(|folder| folder.join(name)).filter(|built| built.is_file()) {
        Some(built) => Ok(built),
        None => program(programs()?, name),
    }
}

/// Cargo is asked only once, because it would wait for the lints that run beside the tests.
static EVERYTHING: OnceLock<Vec<Value>> = OnceLock::new();
static PROGRAMS: OnceLock<Vec<Value>> = OnceLock::new();

/// With the examples, cargo turns on the features that only tests need.
const SELECTION: [&str; 5] = ["--workspace", "--all-features", "--bin", "kbo", "--examples"];

/// Builds kbo, the examples and all test programs, and returns what cargo tells of them.
pub(crate) fn artefacts() -> Result<&'static [Value]> {
    once(&EVERYTHING, &[&SELECTION[..], &["--tests"]].concat())
}

/// The same without the test programs, unless they are built already.
fn programs() -> Result<&'static [Value]> {
    EVERYTHING
        .get()
        .map_or_else(|| once(&PROGRAMS, &SELECTION), |built| Ok(built))
}

fn once(cell: &'static OnceLock<Vec<Value>>, selection: &[&str]) -> Result<&'static [Value]> {
    if let Some(built) = cell.get() {
        return Ok(built);
    }
    let built = build(selection)?;
    Ok(cell.get_or_init(|| built))
}

/// The path of the program called `name` in cargo's messages.
fn program(messages: &[Value], name: &str) -> Result<PathBuf> {
    let is_it = |message: &&Value| message["target"]["name"] == name && message["profile"]["test"] == false;
    let program = messages
        .iter()
        .filter(is_it)
        .find_map(|message| message["executable"].as_str());
    Ok(program
        .with_context(|| format!("cargo did not report a program {name}"))?
        .into())
}

/// Runs `cargo build`, and returns its messages.
fn build(selection: &[&str]) -> Result<Vec<Value>> {
    let output = cargo_command()?
        .args(["build", "--message-format=json-render-diagnostics"])
        .args(selection)
        .stderr(Stdio::inherit())
        .output()
        .context("cannot run cargo build")?;
    if !output.status.success() {
        bail!("cargo build ended with {}", output.status);
    }
    let text = String::from_utf8_lossy(&output.stdout);
    Ok(text
        .lines()
        .filter_map(|line| serde_json::from_str(line).ok())
        .collect())
}
