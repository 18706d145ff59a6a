//! All mutants in one copy of the sources, and the test programs made of it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail};
use serde_json::Value;

use super::list::Mutant;
use super::rewrite;
use crate::test::cargo_command;
use crate::{lab, say};

/// The crates whose tests may find a mutant. Only those of a plain `cargo test` count: a mistake should show while it is made.
const CRATES: [&str; 2] = ["kbo-core", "kbo-archive"];
/// The module by which the sources know which mutant is at work.
const SWITCH: &str = include_str!("switch.rs");

/// A test program.
#[derive(Debug)]
pub(super) struct Program {
    pub(super) name: String,
    pub(super) path: PathBuf,
    /// Where its tests expect to run.
    pub(super) dir: PathBuf,
}

/// What was built.
pub(super) struct Built {
    pub(super) programs: Vec<Program>,
    /// The numbers of the mutants in it: those that do not compile, and those of constants, are not.
    pub(super) mutants: BTreeSet<usize>,
}

/// Builds the tests with all mutants that compile.
pub(super) fn build(mutants: &[Mutant]) -> Result<Built> {
    let folder = crate::target_dir()?.join("mutants");
    let tree = folder.join("tree");
    copy(&tree)?;
    let mut left_out = BTreeSet::new();
    loop {
        let files = write(&tree, mutants, &left_out)?;
        say("mutants: building the tests with all mutants in them");
        let output = cargo_command()?
            .args(["test", "--no-run", "--tests", "--message-format=json"])
            .args(CRATES.iter().flat_map(|name| ["--package", name]))
            .current_dir(&tree)
            .env("CARGO_TARGET_DIR", folder.join("build"))
            .stderr(Stdio::inherit())
            .output()
            .context("cannot run cargo test")?;
        let messages: Vec<Value> = (output.stdout.split(|byte| *byte == b'\n'))
            .filter_map(|line| serde_json::from_slice(line).ok())
            .collect();
        if output.status.success() {
            let mutants = files.values().flat_map(|text| rewrite::numbers(text)).collect();
            let programs = messages.iter().filter_map(program).collect();
            return Ok(Built { programs, mutants });
        }
        let before = left_out.len();
        for message in messages.iter().filter(|message| message["message"]["level"] == "error") {
            left_out.extend(to_blame(&files, &message["message"]));
        }
        if left_out.len() == before {
            let told = messages
                .iter()
                .filter_map(|message| message["message"]["rendered"].as_str());
            let errors: Vec<&str> = told.filter(|text| text.starts_with("error")).collect();
            bail!(
                "the sources with mutants in them do not compile:\n{}",
                errors.join("\n")
            );
        }
        say(&format!("mutants: {} do not compile", left_out.len()));
    }
}

/// The tracked files as they are now; their times stay, so that cargo builds only what has changed.
fn copy(tree: &Path) -> Result<()> {
    if tree.exists() {
        fs::remove_dir_all(tree).with_context(|| format!("cannot remove {}", tree.display()))?;
    }
    fs::create_dir_all(tree).with_context(|| format!("cannot create {}", tree.display()))?;
    let copied = Command::new("sh")
        .args([
            "-ec",
            r#"git ls-files -z | xargs -0 cp --archive --parents --target-directory "$0""#,
        ])
        .arg(tree)
        .current_dir(lab::workspace()?)
        .status()
        .context("cannot run sh")?;
    if !copied.success() {
        bail!("the sources cannot be copied to {}", tree.display());
    }
    Ok(())
}

/// Puts the mutants into their files, and into each crate what they ask. Gives the files by their names.
fn write(tree: &Path, mutants: &[Mutant], left_out: &BTreeSet<usize>) -> Result<BTreeMap<String, String>> {
    let mut by_file: BTreeMap<&str, Vec<(usize, &Mutant)>> = BTreeMap::new();
    for (number, mutant) in mutants.iter().enumerate() {
        let here = by_file.entry(&mutant.file).or_default();
        if !left_out.contains(&number) {
            here.push((number, mutant));
        }
    }
    let mut files = BTreeMap::new();
    for (name, mutants) in by_file {
        let source = lab::workspace()?.join(name);
        let text = fs::read_to_string(&source).with_context(|| format!("cannot read {}", source.display()))?;
        let text = rewrite::rewritten(&text, &mutants).with_context(|| format!("cannot read {name}"))?;
        // Cargo builds a crate again whenever one of its files was written.
        if fs::read_to_string(tree.join(name)).ok().as_ref() != Some(&text) {
            fs::write(tree.join(name), &text).with_context(|| format!("cannot write {name}"))?;
        }
        files.insert(name.to_owned(), text);
    }
    let sources: BTreeSet<PathBuf> = (files.keys())
        .filter_map(|name| Some(tree.join(name.split_once("/src/")?.0).join("src")))
        .collect();
    for source in sources {
        let switch = source.join("mutant_switch.rs");
        if !switch.exists() {
            fs::write(&switch, SWITCH).with_context(|| format!("cannot write {}", switch.display()))?;
            let mut lib = fs::OpenOptions::new().append(true).open(source.join("lib.rs"))?;
            lib.write_all(b"\nmod mutant_switch;\n")?;
        }
    }
    Ok(files)
}

/// The mutant that an error is about.
fn to_blame(files: &BTreeMap<String, String>, error: &Value) -> Option<usize> {
    let spans = error["spans"].as_array()?;
    let blamed = |span: &Value| {
        let text = files.get(span["file_name"].as_str()?)?;
        rewrite::to_blame(text, usize::try_from(span["byte_start"].as_u64()?).ok()?)
    };
    let (primary, others): (Vec<&Value>, Vec<&Value>) = spans.iter().partition(|span| span["is_primary"] == true);
    primary.into_iter().chain(others).find_map(blamed)
}

/// The test program that cargo says it has built.
fn program(message: &Value) -> Option<Program> {
    let name = message["target"]["name"].as_str()?;
    let is_test = message["profile"]["test"] == true;
    let path = message["executable"].as_str().filter(|_| is_test)?;
    Some(Program {
        name: name.to_owned(),
        path: path.into(),
        dir: Path::new(message["manifest_path"].as_str()?).parent()?.to_owned(),
    })
}
