//! Results of the cells. They are kept between runs of the matrix, printed as a table, and summed up for xtask/src/long/results.md.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use serde::{Deserialize, Serialize};

use super::Cell;
use crate::played::Played;

/// Result of one cell.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Row {
    /// `held`, or `BROKEN: ` with the reason.
    pub(super) verdict: String,
    /// The commit on which it was played.
    pub(super) commit: String,
    /// Exit code of kbo, or `killed`.
    pub(super) exit: String,
    /// Seconds during which fewer than two brokers accepted connections.
    pub(super) window: Option<f64>,
    /// State of the cluster after the run, before any recovery.
    pub(super) after: String,
}

/// Results of all cells so far, by name.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Table(BTreeMap<String, Row>);

const FILE: Played = Played("xtask/src/faults/played.json");

impl Table {
    /// Loads the results of earlier runs.
    pub(super) fn load() -> Result<Self> {
        FILE.load()
    }

    /// Adds a result and saves it immediately, because the matrix may be interrupted at any time.
    pub(super) fn note(&mut self, cell: &Cell, row: Row) -> Result<()> {
        self.0.insert(cell.name(), row);
        FILE.keep(self)
    }

    /// Whether the cell has passed.
    fn holds(&self, cell: &Cell) -> bool {
        self.0.get(&cell.name()).is_some_and(|row| row.verdict == "held")
    }

    /// Counts the cells, and lists those that were played and did not hold.
    pub(super) fn summary(&self, cells: &[Cell]) -> String {
        let held = cells.iter().filter(|cell| self.holds(cell)).count();
        let line = |cell: &Cell| Some(format!("- `{}`: {}", cell.name(), self.0.get(&cell.name())?.verdict));
        let others: Vec<String> = cells.iter().filter(|cell| !self.holds(cell)).filter_map(line).collect();
        let (all, played) = (cells.len(), held + others.len());
        let commits: BTreeSet<&str> = self.0.values().map(|row| row.commit.as_str()).collect();
        format!(
            "Of {all} cells, {played} were played and {held} held. Commits: {}.\n\n{}",
            Vec::from_iter(commits).join(", "),
            others.join("\n")
        )
    }

    /// Returns a Markdown table with a row for each result, in the order of the matrix, and a list of the other
    /// cells.
    pub(super) fn markdown(&self, cells: &[Cell]) -> String {
        let mut text = String::from(
            "| Fault | Phase | Exit code of kbo | Window | Cluster afterwards | Verdict | Commit |\n|---|---|---|---|---|---|---|\n",
        );
        let mut others: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for cell in cells {
            let Some(row) = self.0.get(&cell.name()) else {
                others.entry(cell.fault.name).or_default().push(cell.phase.name);
                continue;
            };
            let window = row.window.map_or_else(String::new, |seconds| format!("{seconds:.0} s"));
            text.push_str(&format!(
                "| {} | {} | {} | {window} | {} | {} | {} |\n",
                cell.fault.what, cell.phase.name, row.exit, row.after, row.verdict, row.commit
            ));
        }
        if !others.is_empty() {
            let count: usize = others.values().map(Vec::len).sum();
            text.push_str(&format!("\nNever played ({count}):\n\n"));
        }
        for (fault, phases) in others {
            text.push_str(&format!("- `{fault}`: {}\n", phases.join(", ")));
        }
        text
    }
}
