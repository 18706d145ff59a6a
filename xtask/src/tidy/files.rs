//! Checks files: their length, machine-specific paths, unfinished merges, and commands without documentation.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};

/// Maximum number of lines in a source file.
const LONGEST: usize = 600;

/// Exceptions, with the reason.
const LONG_FILES: &[(&str, &str)] = &[("xtask/lab/LabClient.java", "a single-file program")];

/// Lines of a function beyond which it should be cut. A test may be a table.
const LONGEST_FUNCTION: usize = 100;

/// Generated files and files from others, which are not checked.
const FOREIGN: &[&str] = &["Cargo.lock", "LICENSE"];

/// The users whose homes may be named: those of examples, of the lab and of Kafka's images.
const EXAMPLE_USERS: &[&str] = &["me", "ops", "backup", "kbo", "appuser"];

pub(super) fn check(root: &Path, tracked: &[String]) -> Result<Vec<String>> {
    let mut findings = vec![];
    for name in tracked.iter().filter(|name| !FOREIGN.contains(&name.as_str())) {
        // Skip binary files, such as archives for tests.
        let bytes = fs::read(root.join(name)).with_context(|| format!("cannot read {name}"))?;
        let Ok(text) = String::from_utf8(bytes) else { continue };
        if name.ends_with(".rs") || name.ends_with(".java") {
            findings.extend(length(name, &text));
            findings.extend(long_functions(name, &text));
        }
        if !name.starts_with("xtask/src/tidy/") {
            findings.extend(foreign_places(root, name, &text));
        }
        if text.lines().any(|line| line.starts_with("<<<<<<< ")) {
            findings.push(format!("{name} has the markers of a merge conflict"));
        }
    }
    findings.extend(commands(root)?);
    Ok(findings)
}

fn length(name: &str, text: &str) -> Option<String> {
    let lines = text.lines().count();
    let excused = LONG_FILES.iter().any(|(file, _)| *file == name);
    (lines > LONGEST && !excused).then(|| format!("{name}: {lines} lines, more than {LONGEST}; split it by topic"))
}

/// Functions that are too long, by the way rustfmt sets them: what begins at an indentation ends at it.
fn long_functions(name: &str, text: &str) -> Vec<String> {
    if name.contains("/tests") || name.contains("/benches/") {
        return vec![];
    }
    let lines: Vec<&str> = text.lines().collect();
    let mut findings = vec![];
    for (begin, line) in lines.iter().enumerate() {
        let Some((indentation, function)) = function(line) else {
            continue;
        };
        // A declaration in a trait ends with a semicolon.
        let is_end = |line: &&str| match line.strip_prefix(indentation) {
            Some(rest) => rest == "}" || !rest.starts_with(' ') && rest.ends_with(';'),
            None => false,
        };
        let length = lines[begin..].iter().position(is_end).unwrap_or(0) + 1;
        if length > LONGEST_FUNCTION {
            findings.push(format!(
                "{name}:{}: {function} has {length} lines, more than {LONGEST_FUNCTION}: cut it by its steps",
                begin + 1
            ));
        }
    }
    findings
}

/// The indentation and the name of the function that a line begins.
fn function(line: &str) -> Option<(&str, &str)> {
    let head = line.trim_start();
    let (before, behind) = head.split_once("fn ")?;
    let is_head = before
        .split_whitespace()
        .all(|word| word.starts_with("pub") || word.ends_with(')') || ["const", "async", "unsafe"].contains(&word));
    let name = behind.split(|c: char| !c.is_alphanumeric() && c != '_').next()?;
    // One on a single line has ended already.
    (is_head && !name.is_empty() && !line.ends_with('}')).then(|| (&line[..line.len() - head.len()], name))
}

/// Returns paths and hosts that only exist on a particular machine.
fn foreign_places(root: &Path, name: &str, text: &str) -> Vec<String> {
    let findings = text.lines().zip(1..).flat_map(|(line, number)| {
        let words = line.split(|c: char| !c.is_alphanumeric() && !"/._-~})>*".contains(c));
        let foreign = words.filter(|word| is_foreign(root, word.trim_end_matches(['.', ')'])));
        foreign.map(move |word| format!("{name}:{number}: {word} only exists on a particular machine"))
    });
    findings.collect()
}

/// Whether a word is the absolute path of a home, a toolchain or a checkout, or the address of a mirror of packages.
fn is_foreign(root: &Path, word: &str) -> bool {
    let parts: Vec<&str> = word.split('/').collect();
    match parts[..] {
        ["", "", host, ..] if !host.is_empty() => {
            let is_mirror = |label| ["registry", "artifactory", "nexus"].contains(&label);
            host.split('.').any(is_mirror) && !host.contains(".example")
        }
        ["", "home" | "Users", user, ..] if !user.is_empty() && !EXAMPLE_USERS.contains(&user) => true,
        ["", ref path @ ..] => {
            // A checkout in /data or /opt/kbo has a path that examples use for something else.
            let is_distinct = root.iter().count() > 2 && !root.ends_with("kbo");
            let is_of_build = |at| match path[at..] {
                [".cargo" | ".rustup", ..] | ["target", "debug" | "release", ..] => true,
                [package, "src", ..] => package.starts_with("kbo") || package == "xtask",
                _ => false,
            };
            (is_distinct && Path::new(word).starts_with(root))
                || (path.first() != Some(&"..") && (1..path.len()).any(is_of_build))
        }
        _ => false,
    }
}

/// Returns commands of kbo that neither the README nor the documents mention.
fn commands(root: &Path) -> Result<Vec<String>> {
    let args = fs::read_to_string(root.join("kbo-cli/src/args/mod.rs")).context("cannot read kbo's arguments")?;
    let mut documents = fs::read_to_string(root.join("README.md")).context("cannot read README.md")?;
    for entry in fs::read_dir(root.join("docs")).context("cannot read docs")? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "md") {
            documents.push_str(&fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?);
        }
    }
    let unnamed = command_names(&args)
        .into_iter()
        .filter(|name| !documents.contains(&format!("kbo {name}")));
    Ok(unnamed
        .map(|name| format!("no document mentions `kbo {name}`"))
        .collect())
}

/// Returns the names of all commands that are not hidden, as typed on the command line.
fn command_names(args: &str) -> Vec<String> {
    let body = args.split("enum Command {").nth(1).unwrap_or_default();
    let body = body.split("\n}").next().unwrap_or_default();
    let mut names = vec![];
    let (mut hidden, mut renamed) = (false, None);
    for line in body.lines() {
        // Variants have one level of indentation, their fields more.
        let Some(item) = line.strip_prefix("    ").filter(|item| !item.starts_with(' ')) else {
            continue;
        };
        if item.starts_with("#[command(") {
            hidden |= item.contains("hide = true");
            renamed = item
                .split("name = \"")
                .nth(1)
                .and_then(|rest| rest.split('"').next())
                .or(renamed);
        } else if item.starts_with(|c: char| c.is_ascii_uppercase()) {
            let name: String = item.chars().take_while(|c| c.is_alphanumeric()).collect();
            let name = renamed.take().map_or_else(|| kebab(&name), str::to_owned);
            if !std::mem::take(&mut hidden) {
                names.push(name);
            }
        }
    }
    names
}

fn kebab(name: &str) -> String {
    let mut text = String::new();
    for c in name.chars() {
        if c.is_ascii_uppercase() && !text.is_empty() {
            text.push('-');
        }
        text.push(c.to_ascii_lowercase());
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_file_is_found_and_a_short_one_is_not() {
        assert!(length("a.rs", &"x\n".repeat(LONGEST)).is_none());
        assert!(length("a.rs", &"x\n".repeat(LONGEST + 1)).is_some());
        assert!(length(LONG_FILES[0].0, &"x\n".repeat(LONGEST + 1)).is_none());
    }

    #[test]
    fn a_long_function_is_found_with_its_line_and_a_declaration_is_none() {
        let body = "        x();\n".repeat(LONGEST_FUNCTION);
        let text =
            format!("impl X {{\n    fn declared(&self);\n    pub(super) async fn long(&self) {{\n{body}    }}\n}}\n");
        let found = long_functions("a/src/b.rs", &text);
        assert_eq!(found.len(), 1, "{found:?}");
        assert!(found[0].starts_with("a/src/b.rs:3: long has 102 lines"), "{found:?}");
        assert!(long_functions("a/tests/b.rs", &text).is_empty());
    }

    #[test]
    fn a_place_of_one_machine_is_found_with_its_line() {
        let found = |text: &str| foreign_places(Path::new("/some/checkout"), "a", &format!("ok\nsee {text}.\n"));
        for place in [
            "/some/checkout",
            "`/other/kbo-core/src/lib.rs`",
            "/home/somebody/x",
            "/opt/.cargo/bin",
            "https://nexus.internal/x",
        ] {
            assert!(matches!(&found(place)[..], [one] if one.starts_with("a:2:")), "{place}");
        }
        assert!(found("target/some/checkout, ~/.cargo/bin, /home/me/.ssh and /var/lib/kafka").is_empty());
    }

    #[test]
    fn commands_are_read_off_the_arguments() {
        let args = "enum Command {\n    /// Look\n    Check,\n    SshSetup(Args),\n    Show {\n        /// Which\n        Id: u8,\n    },\n    \
                    #[command(hide = true)]\n    Agent,\n}\nenum Other {\n    X,\n}\n";
        assert_eq!(command_names(args), ["check", "ssh-setup", "show"]);
    }
}
