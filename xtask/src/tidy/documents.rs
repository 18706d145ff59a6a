//! Checks the documents: the list of dependencies, paths of files, and the terms in docs/contributing/STYLE.md.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use serde_json::Value;

const DEPENDENCIES: &str = "docs/contributing/dependencies.md";
const STYLE: &str = "docs/contributing/STYLE.md";

/// Documents that are not checked: the changelog describes the past, and the reference is generated.
const UNCHECKED: [&str; 2] = ["CHANGELOG.md", "docs/reference/"];

pub(super) fn check(root: &Path, tracked: &[String], metadata: &Value) -> Result<Vec<String>> {
    let read = |name: &str| fs::read_to_string(root.join(name)).with_context(|| format!("cannot read {name}"));
    let mut findings = dependencies(&read(DEPENDENCIES)?, metadata);
    let style = read(STYLE)?;
    let forbidden = forbidden(&style);
    if forbidden.is_empty() {
        findings.push(format!(
            "{STYLE} has no list of terms to avoid: its last table must be `| Write | Not |`"
        ));
    }
    let is_checked = |name: &&String| name.ends_with(".md") && !UNCHECKED.iter().any(|other| name.starts_with(other));
    for name in tracked.iter().filter(is_checked) {
        let text = read(name)?;
        findings.extend(paths(name, &text, tracked));
        if name != STYLE {
            findings.extend(terms(name, &text, &forbidden));
        }
    }
    Ok(findings)
}

/// Compares the dependencies in the document with those that the crates use.
fn dependencies(document: &str, metadata: &Value) -> Vec<String> {
    let packages = || metadata["packages"].as_array().into_iter().flatten();
    let ours: BTreeSet<&str> = packages().filter_map(|package| package["name"].as_str()).collect();
    let used = packages().flat_map(|package| package["dependencies"].as_array().into_iter().flatten());
    let used: BTreeSet<&str> = used
        .filter_map(|dependency| dependency["name"].as_str())
        .filter(|name| !ours.contains(name))
        .collect();
    let table = document.split("\n## Written here").next().unwrap_or_default();
    let rows = table
        .lines()
        .filter_map(|line| line.strip_prefix("| `")?.split_once('`'));
    let named: BTreeSet<&str> = rows.map(|(name, _)| name).collect();
    let lacking = used
        .difference(&named)
        .map(|name| format!("{DEPENDENCIES} does not say why `{name}` is used"));
    let vain = named
        .difference(&used)
        .map(|name| format!("{DEPENDENCIES} lists `{name}`, which no crate uses"));
    lacking.chain(vain).collect()
}

/// Splits a document into code spans and prose. Skips code blocks.
pub(super) fn code_and_prose(text: &str) -> (Vec<&str>, String) {
    let (mut code, mut prose) = (vec![], String::new());
    let mut is_block = false;
    for line in text.lines() {
        if line.trim_start().starts_with("```") {
            is_block = !is_block;
        } else if !is_block && !line.starts_with("    ") {
            for (number, part) in line.split('`').enumerate() {
                match number % 2 {
                    0 => prose.push_str(part),
                    _ => code.push(part),
                }
            }
        }
        prose.push('\n');
    }
    (code, prose)
}

/// Returns paths in a document that do not exist. Source files may be given by the end of their path.
fn paths(name: &str, text: &str, tracked: &[String]) -> Vec<String> {
    let is_path =
        |span: &&str| span.contains('/') && span.chars().all(|c| c.is_ascii_alphanumeric() || "_-./".contains(c));
    let top = |path: &str| path.split_once('/').map(|(top, _)| top.to_owned());
    let tops: BTreeSet<String> = tracked.iter().filter_map(|path| top(path)).collect();
    let is_ours = |span: &&str| span.ends_with(".rs") || top(span).is_some_and(|top| tops.contains(&top));
    let is_there = |span: &str| {
        let folder = format!("{}/", span.trim_end_matches('/'));
        let end = format!("/{span}");
        tracked
            .iter()
            .any(|path| path == span || path.starts_with(&folder) || path.ends_with(&end))
    };
    let (code, _) = code_and_prose(text);
    let spans = code.into_iter().filter(is_path).filter(is_ours);
    let gone: BTreeSet<&str> = spans.filter(|span| !is_there(span)).collect();
    gone.into_iter()
        .map(|span| format!("{name}: `{span}` does not exist"))
        .collect()
}

/// Returns the quoted terms from the second column of the style guide's last table.
fn forbidden(style: &str) -> Vec<&str> {
    let table = style.split("| Write | Not |").nth(1).unwrap_or_default();
    let columns = table.lines().filter_map(|line| line.split('|').nth(2));
    columns
        .flat_map(|column| column.split('"').skip(1).step_by(2))
        .collect()
}

/// Returns the places in prose that use a term to avoid. Code spans may quote kbo's output.
fn terms(name: &str, text: &str, forbidden: &[&str]) -> Vec<String> {
    let (_, prose) = code_and_prose(text);
    let found = prose.lines().enumerate().flat_map(|(number, line)| {
        let terms = forbidden.iter().filter(move |term| line.contains(**term));
        terms.map(move |term| format!("{name}:{}: {term:?} is a term to avoid, see {STYLE}", number + 1))
    });
    found.collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_library_without_a_reason_and_a_reason_without_a_library_are_found() {
        let metadata = json!({"packages": [
            {"name": "kbo-core", "dependencies": [{"name": "serde"}]},
            {"name": "kbo-cli", "dependencies": [{"name": "kbo-core"}, {"name": "clap"}]},
        ]});
        let document =
            "| Library | Why |\n|---|---|\n| `serde` | a |\n| `toml` | b |\n\n## Written here\n| `x/y.rs` | c |\n";
        assert_eq!(
            dependencies(document, &metadata),
            [
                "docs/contributing/dependencies.md does not say why `clap` is used",
                "docs/contributing/dependencies.md lists `toml`, which no crate uses"
            ]
        );
    }

    #[test]
    fn paths_that_are_not_there_are_found_and_those_of_others_are_not() {
        let tracked = ["a/src/x/one.rs", "docs/guide.md"].map(str::to_owned);
        let text = "`a/src/x/` `a/src/x` `x/one.rs` `/var/lib/a` `b/c` `docs/gone.md` `x/two.rs`\n```\n`a/none`\n```\n    `a/none`\n";
        assert_eq!(
            paths("n", text, &tracked),
            ["n: `docs/gone.md` does not exist", "n: `x/two.rs` does not exist"]
        );
    }

    #[test]
    fn forbidden_terms_are_found_in_prose_and_not_in_code() {
        let style = "| Term | Means |\n| a | \"b\" |\n\n| Write | Not |\n|---|---|\n| expired | \"had its time\", \"stale\" |\n";
        assert_eq!(forbidden(style), ["had its time", "stale"]);
        let text = "fine\nit has had its time\n`had its time`\n";
        assert_eq!(
            terms("n", text, &forbidden(style)),
            ["n:2: \"had its time\" is a term to avoid, see docs/contributing/STYLE.md"]
        );
    }
}
