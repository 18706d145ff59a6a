//! What a release printed with `--json`, compared with what kbo prints now. xtask uses this too, for commands that need a cluster.
//!
//! A file has a line of JSON for each command. With `KBO_RECORD` set, the answers are written into it instead of being compared.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Lists whose entries depend on the machine and on what kbo finds worth saying.
const ADVICE: [&str; 4] = ["findings", "warnings", "caveats", "attention"];

/// Keys that only some entries of those lists have.
const OPTIONAL: [&str; 2] = ["node", "hint"];

/// The key of what the container engine says about a container, which depends on the engine.
const FOREIGN: &str = "definition";

#[derive(Serialize, Deserialize)]
struct Answer {
    /// The arguments of kbo. Words in braces stand for what differs from run to run.
    command: String,
    /// Whether the values have to be the same too, because they come from golden files.
    #[serde(default)]
    same_values: bool,
    code: Option<i32>,
    /// The documents on standard output.
    #[serde(default)]
    printed: Vec<Value>,
}

/// What has to be as it was.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kept {
    Values,
    /// Keys, and the types of their values. Every entry of a list has one like it.
    Types,
    /// The same, but a value may be null, a list empty, and an optional key missing.
    Keys,
}

/// Runs the commands of a file in order. `kbo` returns exit code and standard output; `words` are what the braces stand for.
pub(crate) fn compare(
    file: &Path,
    words: &[(&str, &str)],
    mut kbo: impl FnMut(&[&str]) -> Result<(Option<i32>, String)>,
) -> Result<()> {
    let text = fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))?;
    let (mut faults, mut recorded) = (vec![], String::new());
    for line in text.lines() {
        let old: Answer = serde_json::from_str(line)?;
        let filled = |word: &str| {
            words
                .iter()
                .fold(word.to_owned(), |word, (name, is)| word.replace(name, is))
        };
        let arguments: Vec<String> = old.command.split(' ').map(filled).collect();
        let arguments: Vec<&str> = ["--json"]
            .into_iter()
            .chain(arguments.iter().map(String::as_str))
            .collect();
        let (code, output) = kbo(&arguments)?;
        let output = words.iter().fold(output, |output, (name, is)| output.replace(is, name));
        let printed = serde_json::Deserializer::from_str(&output).into_iter();
        let printed: Vec<Value> = printed.collect::<Result<_, _>>().with_context(|| old.command.clone())?;
        let found = if code == old.code {
            let kept = if old.same_values { Kept::Values } else { Kept::Types };
            changes("", &old.printed.clone().into(), &printed.clone().into(), kept)
        } else {
            let verdict = printed.last().map_or(&Value::Null, |last| &last["data"]["verdict"]);
            vec![format!("the exit code was {:?}, and is {code:?}: {verdict}", old.code)]
        };
        faults.extend(found.iter().map(|fault| format!("kbo {}: {fault}", old.command)));
        recorded += &(serde_json::to_string(&Answer { code, printed, ..old })? + "\n");
    }
    if std::env::var_os("KBO_RECORD").is_some() {
        return fs::write(file, recorded).with_context(|| format!("cannot write {}", file.display()));
    }
    ensure!(faults.is_empty(), "scripts would break:\n{}", faults.join("\n"));
    Ok(())
}

/// What `new` lacks of `old`, each with its path. New keys are no change.
pub(crate) fn changes(path: &str, old: &Value, new: &Value, kept: Kept) -> Vec<String> {
    let is_kept = match (old, new) {
        (Value::Object(old), Value::Object(new)) => {
            let of_key = |(key, old): (&String, &Value)| {
                let kept = match kept {
                    _ if ADVICE.contains(&key.as_str()) => Kept::Keys,
                    Kept::Values if key == "verdict" => Kept::Types,
                    kept => kept,
                };
                match new.get(key) {
                    Some(new) if key == FOREIGN && old.is_object() && new.is_object() => vec![],
                    Some(new) => changes(&format!("{path}.{key}"), old, new, kept),
                    None if kept == Kept::Keys && OPTIONAL.contains(&key.as_str()) => vec![],
                    None => vec![format!("{path}.{key} is missing")],
                }
            };
            return old.iter().flat_map(of_key).collect();
        }
        (Value::Array(old), Value::Array(new)) if kept == Kept::Values && old.len() == new.len() => {
            let pairs = old.iter().zip(new).enumerate();
            let of_pair = |(at, (old, new))| changes(&format!("{path}[{at}]"), old, new, kept);
            return pairs.flat_map(of_pair).collect();
        }
        _ if kept == Kept::Values => old == new,
        (Value::Array(old), Value::Array(new)) if !new.is_empty() => {
            let path = format!("{path}[]");
            let to_closest = |old| {
                new.iter()
                    .map(|new| changes(&path, old, new, kept))
                    .min_by_key(Vec::len)
            };
            let mut found: Vec<String> = old.iter().filter_map(to_closest).flatten().collect();
            found.dedup();
            return found;
        }
        (Value::Array(old), Value::Array(_)) => old.is_empty() || kept == Kept::Keys,
        (Value::Null, _) | (Value::Bool(_), Value::Bool(_)) | (Value::String(_), Value::String(_)) => true,
        (Value::Number(old), Value::Number(new)) => old.is_f64() == new.is_f64(),
        (_, new) => new.is_null() && kept == Kept::Keys,
    };
    if is_kept {
        vec![]
    } else {
        vec![format!("{path} was {old}, and is {new}")]
    }
}
