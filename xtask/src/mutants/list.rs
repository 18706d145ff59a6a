//! The mutants, as cargo-mutants finds them, and those that may survive.

use std::collections::BTreeMap;
use std::fs;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail};
use serde::Deserialize;

use crate::{lab, say};

/// What is mutated: the file of this name, and the folder.
pub(super) const PARTS: [&str; 5] = [
    "kbo-core/src/run/machine",
    "kbo-core/src/run/undo",
    "kbo-core/src/plan",
    "kbo-core/src/backups/retention",
    "kbo-archive/src/store/select",
];

/// The kinds of mutation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
pub(super) enum Genre {
    FnValue,
    BinaryOperator,
    UnaryOperator,
    MatchArm,
    MatchArmGuard,
    StructField,
}

/// A place in a file, counted from one, in characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
pub(super) struct Place {
    pub(super) line: usize,
    pub(super) column: usize,
}

#[derive(Clone, Debug, Deserialize)]
pub(super) struct Span {
    pub(super) start: Place,
}

/// One change of one place.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct Mutant {
    /// `FILE:LINE:COLUMN: what is changed`
    pub(super) name: String,
    pub(super) file: String,
    pub(super) span: Span,
    pub(super) replacement: String,
    pub(super) genre: Genre,
}

impl Mutant {
    /// Its name without the place, which moves with every line above it.
    pub(super) fn lasting_name(&self) -> String {
        let place = format!("{}:{}:{}: ", self.file, self.span.start.line, self.span.start.column);
        let what = self.name.strip_prefix(&place).unwrap_or(&self.name);
        format!("{}: {what}", self.file)
    }
}

/// All mutants of the parts.
pub(super) fn mutants() -> Result<Vec<Mutant>> {
    if !cargo_mutants()
        .arg("--version")
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status()
        .is_ok_and(|status| status.success())
    {
        say("mutants: installing cargo-mutants, which finds them");
        // It only makes a list: unoptimised it is there in half the time.
        let installed = Command::new("cargo")
            .args(["install", "--quiet", "--locked", "--debug", "cargo-mutants"])
            .status();
        if !installed.context("cannot run cargo install")?.success() {
            bail!("cargo-mutants cannot be installed: cargo install --locked cargo-mutants");
        }
    }
    let mut command = cargo_mutants();
    command
        .args(["--list", "--json", "--workspace", "--dir"])
        .arg(lab::workspace()?);
    for part in PARTS {
        command.args(["--file", &format!("{part}.rs"), "--file", &format!("{part}/**/*.rs")]);
    }
    let output = command
        .stderr(Stdio::inherit())
        .output()
        .context("cannot run cargo mutants")?;
    if !output.status.success() {
        bail!("cargo mutants ended with {}", output.status);
    }
    serde_json::from_slice(&output.stdout).context("cargo mutants lists its mutants in a form that is not known here")
}

fn cargo_mutants() -> Command {
    let mut command = Command::new("cargo");
    command.arg("mutants");
    command
}

/// Why mutants may survive, by their lasting names.
pub(super) fn excused() -> Result<BTreeMap<String, String>> {
    let path = lab::workspace()?.join("xtask/src/mutants/excused.txt");
    let text = fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
    read_excuses(&text)
}

fn read_excuses(text: &str) -> Result<BTreeMap<String, String>> {
    let lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    let excuse = |line: &str| {
        let (mutant, reason) = line
            .rsplit_once(" | ")
            .with_context(|| format!("no reason is given: {line}"))?;
        Ok((mutant.to_owned(), reason.to_owned()))
    };
    lines.map(excuse).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_excuse_names_its_mutant_wherever_that_has_moved() {
        let listed = r#"{"name": "a/src/b.rs:7:12: replace | with & in c", "package": "a", "file": "a/src/b.rs", "function": null,
            "span": {"start": {"line": 7, "column": 12}, "end": {"line": 7, "column": 13}}, "replacement": "&", "genre": "BinaryOperator"}"#;
        let mutant: Mutant = serde_json::from_str(listed).unwrap();
        let excuses = read_excuses("# why\n\na/src/b.rs: replace | with & in c | the bits never overlap\n").unwrap();
        assert_eq!(excuses[&mutant.lasting_name()], "the bits never overlap");
        assert!(read_excuses("a/src/b.rs: replace x\n").is_err());
    }
}
