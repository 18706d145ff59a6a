//! Checks that the sources still contain the messages that docs/troubleshooting.md explains.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};

const DOCUMENT: &str = "docs/troubleshooting.md";

pub(super) fn check(root: &Path, tracked: &[String]) -> Result<Vec<String>> {
    let document = fs::read_to_string(root.join(DOCUMENT)).with_context(|| format!("cannot read {DOCUMENT}"))?;
    let mut said = String::new();
    for name in tracked.iter().filter(|name| is_source(name)) {
        let text = fs::read_to_string(root.join(name)).with_context(|| format!("cannot read {name}"))?;
        said.push_str(&texts(&text));
        said.push('\n');
    }
    let quoted = quoted(&document);
    let unsaid = quoted.iter().filter(|text| !said.contains(text.as_str()));
    let mut findings: Vec<String> = unsaid
        .map(|text| format!("{DOCUMENT} explains `{text}`, which no source contains"))
        .collect();
    if quoted.is_empty() {
        findings.push(format!(
            "{DOCUMENT} explains no message: entries need headings such as ### `text`"
        ));
    }
    Ok(findings)
}

/// Whether the file belongs to kbo itself, and not to its tests.
fn is_source(name: &str) -> bool {
    name.ends_with(".rs")
        && name
            .split_once("/src/")
            .is_some_and(|(package, _)| package.starts_with("kbo") && package != "kbo-testing")
        && !name.contains("/tests")
        && !name.contains("/testing/")
}

/// Returns a source file with its strings as users see them: `…` replaces placeholders, and continued lines are
/// joined.
fn texts(source: &str) -> String {
    let source = source.split("#[cfg(test)]\nmod tests {").next().unwrap_or(source);
    let mut joined = String::with_capacity(source.len());
    for line in source.lines() {
        match line.strip_suffix('\\') {
            Some(begun) if joined.ends_with('\n') => joined.push_str(begun),
            Some(begun) => joined.push_str(begun.trim_start()),
            None if joined.ends_with('\n') => {
                joined.push_str(line);
                joined.push('\n');
            }
            None => {
                joined.push_str(line.trim_start());
                joined.push('\n');
            }
        }
    }
    filled(&joined.replace("\\\"", "\""))
}

/// Replaces every `{...}` on a line with `…`. Several in a row become one.
fn filled(text: &str) -> String {
    let mut result = String::with_capacity(text.len());
    let mut rest = text;
    while let Some((before, behind)) = rest.split_once('{') {
        result.push_str(before);
        match behind.find(['{', '}', '\n']) {
            Some(end) if behind[end..].starts_with('}') => {
                if !result.ends_with('…') {
                    result.push('…');
                }
                rest = &behind[end + 1..];
            }
            _ => rest = behind,
        }
    }
    result.push_str(rest);
    result
}

/// Returns the messages in the headings of the document.
fn quoted(document: &str) -> Vec<String> {
    let headings = document.lines().filter_map(|line| line.strip_prefix("### "));
    let code = headings.filter_map(|heading| {
        let heading = heading.trim();
        let double = heading.strip_prefix("`` ").and_then(|text| text.strip_suffix(" ``"));
        double.or_else(|| heading.strip_prefix('`').and_then(|text| text.strip_suffix('`')))
    });
    code.map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headings_are_found_in_what_sources_say_and_not_in_their_tests() {
        let source = "fn f() {\n    format!(\"ssh {}: the {a}{b} is \\\n             \\\"{c:?}\\\" and gone\", x)\n}\n\
                      #[cfg(test)]\nmod tests {\n    \"only a test\"\n}\n";
        let said = texts(source);
        assert!(said.contains("ssh …: the … is \"…\" and gone"), "{said}");
        assert!(!said.contains("only a test"), "{said}");
    }

    #[test]
    fn entries_are_headings_of_code() {
        let document = "## Part\n### `a … b`\ntext\n### `` `…` names ``\n### About\n";
        assert_eq!(quoted(document), ["a … b", "`…` names"]);
    }

    #[test]
    fn braces_that_hold_no_value_stay_out_of_the_way() {
        assert_eq!(filled("if x {\n  \"a {b} c\"\n}"), "if x \n  \"a … c\"\n}");
    }
}
