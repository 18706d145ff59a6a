//! Checks the manual as a whole: its contents, its links, and that a page explains kbo's own terms before it relies on them.

use std::fs;
use std::path::{Component, Path, PathBuf};

use anyhow::{Context, Result};

use super::documents::code_and_prose;

const CONTENTS: &str = "docs/SUMMARY.md";

/// The terms of the glossary that nobody could guess.
const TERMS: [&str; 8] = [
    "window",
    "lease",
    "proof",
    "retention hold",
    "void",
    "rolling share",
    "preflight",
    "companion",
];

/// Pages that define the terms, are generated, or are for developers.
const OWN_TERMS: [&str; 4] = ["concepts.md", "SUMMARY.md", "reference/", "contributing/"];

/// Files that may name pages which are gone: what releases have written, the text of a marker in stores, and the tests of these checks.
const FROZEN: [&str; 3] = ["/testdata/", "kbo-archive/src/store/sweep.rs", "xtask/src/tidy/"];

pub(super) fn check(root: &Path, tracked: &[String]) -> Result<Vec<String>> {
    let read = |name: &str| fs::read_to_string(root.join(name)).with_context(|| format!("cannot read {name}"));
    let (contents, mut findings) = (read(CONTENTS)?, vec![]);
    for name in tracked.iter().filter(|name| name.ends_with(".md")) {
        let text = read(name)?;
        findings.extend(links(root, name, &text));
        let Some(page) = name.strip_prefix("docs/") else {
            continue;
        };
        if name != CONTENTS && !contents.contains(&format!("]({page})")) {
            findings.push(format!("{name} is missing in {CONTENTS}"));
        }
        if !OWN_TERMS.iter().any(|start| page.starts_with(start)) {
            let unexplained = unexplained(&text).into_iter();
            findings.extend(unexplained.map(|term| format!("{name}: the first {term:?} is no link to the glossary")));
        }
    }
    for name in tracked
        .iter()
        .filter(|name| !FROZEN.iter().any(|part| name.contains(part)))
    {
        // Some files are not text.
        findings.extend(mentions(root, name, &read(name).unwrap_or_default()));
    }
    Ok(findings)
}

/// Finds pages that a message, an example or a comment names, and that do not exist.
fn mentions(root: &Path, name: &str, text: &str) -> Vec<String> {
    let paths = text.match_indices("docs/").filter_map(|(at, _)| {
        text[at..]
            .split(|c: char| !c.is_alphanumeric() && !"/._-#".contains(c))
            .next()
    });
    let is_missing = |path: &&str| {
        let (file, anchor) = path.split_once('#').unwrap_or((path, ""));
        file.ends_with(".md") && !exists(&root.join(file), anchor)
    };
    paths
        .map(|path| path.trim_end_matches('.'))
        .filter(is_missing)
        .map(|path| format!("{name} names {path}, which does not exist"))
        .collect()
}

fn exists(path: &Path, anchor: &str) -> bool {
    if anchor.is_empty() {
        path.exists()
    } else {
        fs::read_to_string(path).is_ok_and(|text| anchors(&text).any(|one| one == anchor))
    }
}

fn links(root: &Path, name: &str, text: &str) -> Vec<String> {
    let (_, prose) = code_and_prose(text);
    let targets = prose
        .split("](")
        .skip(1)
        .filter_map(|rest| Some(rest.split_once(')')?.0));
    let fault = |target: &str| {
        let (file, anchor) = target.split_once('#').unwrap_or((target, ""));
        let path = if file.is_empty() {
            name.into()
        } else {
            beside(name, file)
        };
        if !exists(&root.join(&path), anchor) {
            return Some(format!("{name}: broken link to {target}"));
        }
        (name.starts_with("docs/") && !path.starts_with("docs"))
            .then(|| format!("{name}: {target} is not part of the site"))
    };
    targets
        .filter(|target| !target.contains("://"))
        .filter_map(fault)
        .collect()
}

/// The path of a link's target from the root.
fn beside(name: &str, target: &str) -> PathBuf {
    let mut path = PathBuf::new();
    for part in Path::new(name).with_file_name(target).components() {
        match part {
            Component::ParentDir => drop(path.pop()),
            part => path.push(part),
        }
    }
    path
}

/// The anchors of the headings, as GitHub and mdBook make them.
fn anchors(text: &str) -> impl Iterator<Item = String> {
    let headings = text.lines().filter(|line| line.starts_with('#'));
    headings.map(|line| {
        let kept = line
            .trim_start_matches('#')
            .trim()
            .chars()
            .filter(|c| c.is_alphanumeric() || " -_".contains(*c));
        kept.collect::<String>().to_lowercase().replace(' ', "-")
    })
}

/// The terms whose first use is not in a link to the glossary. Headings and generated tables cannot have one.
fn unexplained(text: &str) -> Vec<&'static str> {
    let written = text
        .split("<!-- cargo xtask")
        .map(|part| part.split_once("<!-- end -->").map_or(part, |(_, rest)| rest));
    let (_, prose) = code_and_prose(&written.collect::<String>().replace("Windows", ""));
    let prose = Vec::from_iter(prose.lines().filter(|line| !line.starts_with(['#', '<'])))
        .join(" ")
        .to_lowercase();
    let is_unexplained = |term: &&str| {
        let is_word = |at: &usize| !prose[..*at].ends_with(|c: char| c.is_alphanumeric() || "(#/-".contains(c));
        let first = prose.match_indices(*term).map(|(at, _)| at).find(is_word);
        first.is_some_and(|at| {
            let (words, link) = prose[at..].split_once("](").unwrap_or(("[", ""));
            words.contains('[') || !link.trim_start_matches("../").starts_with("concepts.md#")
        })
    };
    TERMS.into_iter().filter(is_unexplained).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_to_nowhere_and_out_of_the_site_are_found() {
        let root = crate::lab::workspace().unwrap();
        let text =
            "[a](concepts.md#log-dir) [b](https://example.org) [c](concepts.md#no) [d](no.md) [e](../Cargo.toml)";
        let found = [
            "docs/a.md: broken link to concepts.md#no",
            "docs/a.md: broken link to no.md",
            "docs/a.md: ../Cargo.toml is not part of the site",
        ];
        assert_eq!(links(&root, "docs/a.md", text), found);
    }

    #[test]
    fn a_hint_that_names_a_missing_page_or_section_is_found() {
        let text = r#"hint("see docs/concepts.md#lease, docs/concepts.md#no (docs/limits.md) and docs/gone.md.")"#;
        let found =
            ["docs/concepts.md#no", "docs/gone.md"].map(|page| format!("a.rs names {page}, which does not exist"));
        assert_eq!(mentions(&crate::lab::workspace().unwrap(), "a.rs", text), found);
    }

    #[test]
    fn a_term_is_linked_where_it_is_first_used() {
        let text = "# The window\nAvoid `lease`. A [window](../concepts.md#window), a window, a proof and a [proof](concepts.md#proof).";
        assert_eq!(unexplained(text), ["proof"]);
    }
}
