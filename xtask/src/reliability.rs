//! Writes the tables of the long tasks and the benchmarks into the `results.md` beside them, and two summaries into the manual. Each has
//! its place between `<!-- cargo xtask TASK -->` and `<!-- end -->`.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result};

const END: &str = "<!-- end -->";

const RELIABILITY: &str = "docs/reliability.md";
const RESULTS: &str = "xtask/src/long/results.md";
const PERFORMANCE: &str = "xtask/src/bench/results.md";
const SUPPORTED: &str = "docs/supported.md";

fn path(document: &str) -> Result<PathBuf> {
    Ok(crate::lab::workspace()?.join(document))
}

/// Replaces what a task has written there, and names the commit.
///
/// # Errors
/// The document cannot be read or written, or has no place for the task.
pub(crate) fn record(task: &str, text: &str) -> Result<()> {
    record_rows(task, &with_commit(text)?)
}

/// The same for results of several runs, which name their commits themselves.
///
/// # Errors
/// As [`record`].
pub(crate) fn record_rows(task: &str, text: &str) -> Result<()> {
    change(RESULTS, task, |_| text.to_owned())
}

/// Replaces the summary of the long tier in docs/reliability.md.
///
/// # Errors
/// As [`record`].
pub(crate) fn record_summary(text: &str) -> Result<()> {
    change(RELIABILITY, "long", |_| text.to_owned())
}

/// The same as [`record`] for the figures of a benchmark.
///
/// # Errors
/// As [`record`].
pub(crate) fn record_figures(task: &str, text: &str) -> Result<()> {
    replace_figures(task, &with_commit(text)?)
}

/// The same for figures that name their commit themselves.
///
/// # Errors
/// As [`record`].
pub(crate) fn replace_figures(task: &str, text: &str) -> Result<()> {
    change(PERFORMANCE, task, |_| text.to_owned())
}

fn with_commit(text: &str) -> Result<String> {
    Ok(format!(
        "{}\n\nMeasured on commit {}.",
        text.trim(),
        crate::played::commit()?
    ))
}

/// A Markdown table of these rows alone.
pub(crate) fn table(head: &str, rows: &[String]) -> String {
    merged("", head, rows)
}

/// Takes a row into the table of docs/supported.md, which stays sorted.
///
/// # Errors
/// As [`record`].
pub(crate) fn record_supported(task: &str, head: &str, row: String) -> Result<()> {
    change(SUPPORTED, task, |old| {
        let table = merged(old, head, &[row]);
        let mut lines: Vec<&str> = table.lines().collect();
        lines[2..].sort_unstable();
        lines.join("\n")
    })
}

fn change(document: &str, task: &str, new: impl FnOnce(&str) -> String) -> Result<()> {
    let path = path(document)?;
    let text = fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
    let text = replaced(&text, task, new).with_context(|| format!("{} has no place for `{task}`", path.display()))?;
    fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()))?;
    crate::say(&format!("{task}: recorded in {}", path.display()));
    Ok(())
}

/// The document with a task's part replaced.
fn replaced(text: &str, task: &str, new: impl FnOnce(&str) -> String) -> Option<String> {
    let mark = text.find(&format!("<!-- cargo xtask {task} -->"))?;
    let begin = mark + text[mark..].find('\n')? + 1;
    let end = begin + text[begin..].find(END)?;
    let new = new(text[begin..end].trim());
    Some(format!("{}\n{}\n\n{}", &text[..begin], new.trim(), &text[end..]))
}

fn merged(old: &str, head: &str, rows: &[String]) -> String {
    let first = |row: &str| row.split('|').nth(1).unwrap_or_default().trim().to_owned();
    let mut all: Vec<&str> = old.lines().filter(|line| line.starts_with('|')).skip(2).collect();
    for row in rows {
        match all.iter_mut().find(|other| first(other) == first(row)) {
            Some(other) => *other = row,
            None => all.push(row),
        }
    }
    let columns = head.matches('|').count() - 1;
    format!("{head}\n|{}\n{}", "---|".repeat(columns), all.join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "a\n\n<!-- cargo xtask fuzz -->\n\nNothing yet.\n\n<!-- end -->\n\nb\n";

    #[test]
    fn rows_replace_those_of_the_same_name_and_leave_the_others() {
        let put = |text: &str, rows: &[&str]| {
            let rows: Vec<String> = rows.iter().map(|row| (*row).to_owned()).collect();
            replaced(text, "fuzz", |old| merged(old, "| Target | Runs |", &rows)).unwrap()
        };
        let once = put(TEXT, &["| a | 1 |", "| b | 2 |"]);
        let twice = put(&once, &["| b | 30 |", "| c | 4 |"]);
        assert_eq!(
            twice,
            "a\n\n<!-- cargo xtask fuzz -->\n\n| Target | Runs |\n|---|---|\n| a | 1 |\n| b | 30 |\n| c | 4 |\n\n<!-- end -->\n\nb\n"
        );
    }

    #[test]
    fn a_document_without_the_place_is_not_changed() {
        assert_eq!(replaced(TEXT, "soak", |_| String::new()), None);
    }

    #[test]
    fn the_documents_have_a_place_for_each_task() {
        let has_place = |document: &str, task: &str| {
            let text = fs::read_to_string(path(document).unwrap()).unwrap();
            replaced(&text, task, str::to_owned).is_some()
        };
        for task in ["mutants", "faults", "instant", "damage", "fuzz", "soak"] {
            assert!(has_place(RESULTS, task), "{task}");
        }
        assert!(has_place(RELIABILITY, "long"));
        assert!(has_place(SUPPORTED, "matrix"));
        for task in [
            "bench",
            "bench --local",
            "bench --brokers",
            "bench --proof",
            "bench --services",
            "bench --records",
            "bench --copy",
            "bench --instant",
            "bench --restores",
            "bench --branch",
            "bench --capture",
            "bench repository",
            "bench bucket",
            "bench load",
            "bench partitions",
            "bench commands",
            "bench schemas",
            "bench suite",
            "bench change",
        ] {
            assert!(has_place(PERFORMANCE, task), "{task}");
        }
    }
}
