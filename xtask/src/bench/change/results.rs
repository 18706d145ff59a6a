//! The figures of all runs so far, their targets, and their tables.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use serde::{Deserialize, Serialize};

use super::cell::Cell;
use crate::bench::memory::{AGENT, CENTRE};
use crate::bench::table::Wanted::{self, AtLeast, AtMost};
use crate::bench::table::{Figure, HEAD, machine};
use crate::lab::Kind;
use crate::played::{self, Played};
use crate::reliability::{record_figures, table};

const PLAYED: Played = Played("xtask/src/bench/change/played.json");

/// The sizes that the targets name, in MB.
const SMALL: u64 = 400;
const LARGE: u64 = 4000;

/// What a cell has measured, by `STEP.QUANTITY`.
pub(super) type Values = BTreeMap<String, f64>;

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Results {
    machine: String,
    #[serde(default)]
    commit: String,
    pub(super) peers: BTreeSet<String>,
    /// By size and column.
    cells: BTreeMap<u64, BTreeMap<String, Values>>,
    /// Rows that belong to no cell, by their names.
    rows: BTreeMap<String, String>,
}

/// A value with its text.
type Entry = Option<(f64, String)>;

fn times(one: Option<f64>, other: Option<f64>) -> Entry {
    let (one, other) = one.zip(other)?;
    Some((one / other, format!("{:.2} = {one:.2} s / {other:.2} s", one / other)))
}

impl Results {
    /// Figures of another machine, or of other sources, are dropped.
    pub(super) fn load() -> Result<Self> {
        let (earlier, machine) = (PLAYED.load::<Self>()?, machine()?);
        let commit = played::commit()?.to_owned();
        let is_same = earlier.commit == commit || played::has_the_sources_of(&earlier.commit);
        Ok(if earlier.machine == machine && is_same {
            earlier
        } else {
            Self {
                machine,
                commit,
                ..Self::default()
            }
        })
    }

    pub(super) fn add_values(&mut self, cell: Cell, values: Values) -> Result<()> {
        let rounded = values
            .into_iter()
            .map(|(key, value)| (key, (value * 1e3).round() / 1e3));
        self.cells
            .entry(cell.mb)
            .or_default()
            .entry(cell.name())
            .or_default()
            .extend(rounded);
        self.record()
    }

    pub(super) fn add_figures(&mut self, figures: &[Figure]) -> Result<()> {
        self.rows
            .extend(figures.iter().map(|figure| (figure.name.clone(), figure.row())));
        self.record()
    }

    fn record(&self) -> Result<()> {
        PLAYED.keep(self)?;
        record_figures("bench change", &self.markdown())
    }

    fn values(&self, cell: Cell) -> Option<&Values> {
        self.cells.get(&cell.mb)?.get(&cell.name())
    }

    /// The name, the figure and the target of each row.
    fn column(&self, cell: Cell) -> Vec<(String, Entry, Option<Wanted>)> {
        let of = |cell: Cell, key: &str| self.values(cell)?.get(key).copied();
        let ratio = |one: &str, other: &str| times(of(cell, one), of(cell, other));
        let share = |key: &str| of(cell, key).map(|percent| (percent, format!("{percent:.2} %")));
        let all = |quantity: &'static str| {
            let values = self.values(cell).into_iter().flatten();
            values
                .filter(move |(key, _)| key.ends_with(quantity))
                .map(|(_, value)| *value)
        };
        let peak = |quantity| all(quantity).reduce(f64::max).map(|mib| (mib, format!("{mib:.0} MiB")));
        let engine = |wanted| (cell.path == Kind::Docker).then_some(wanted);
        let large = |most| (cell.mb == LARGE).then_some(AtMost(most));
        let rate = match (cell.path, cell.replicas) {
            (Kind::Docker, 1) => Some(AtLeast(1.4)),
            (Kind::Docker, 3) => Some(AtLeast(3.0)),
            (Kind::Ssh, 3) => Some(AtLeast(1.7)),
            _ => None,
        };
        let small = of(Cell { mb: SMALL, ..cell }, "same.kbo").filter(|_| cell.mb == LARGE);
        let mut rows = vec![];
        let mut row = |name: &str, entry, wanted| rows.push((name.to_owned(), entry, wanted));
        row("first backup, restic / kbo", ratio("first.restic", "first.kbo"), rate);
        row(
            "first backup, borg / kbo",
            ratio("first.borg", "first.kbo"),
            engine(AtLeast(1.0)),
        );
        row(
            "nothing changed, kbo / restic",
            ratio("same.kbo", "same.restic"),
            engine(AtMost(2.0)),
        );
        row("nothing changed, kbo / borg", ratio("same.kbo", "same.borg"), None);
        row(
            "nothing changed / the same with 400 MB",
            times(of(cell, "same.kbo"), small),
            engine(AtMost(1.2)),
        );
        row("nothing changed, read", share("same.read"), Some(AtMost(1.0)));
        row("1 % more, kbo / restic", ratio("more.kbo", "more.restic"), large(0.3));
        row("1 % more, kbo / borg", ratio("more.kbo", "more.borg"), None);
        row("1 % more, read", share("more.read"), None);
        for store in ["repository", "archives"] {
            let restarts = |step: &str| ratio(&format!("{store}.{step}.kbo"), &format!("{store}.restart"));
            for (name, entry, wanted) in [
                ("restore / restart", restarts("restore"), large(2.0)),
                ("restore, sent", share(&format!("{store}.restore.sent")), large(1.0)),
                ("first reset / restart", restarts("first-reset"), None),
                ("reset / restart", restarts("reset"), large(1.25)),
                (
                    "reset, further disk",
                    share(&format!("{store}.reset.disk")),
                    large(10.0),
                ),
            ] {
                row(&format!("{store}: {name}"), entry, wanted);
            }
        }
        row(
            "memory of kbo and its store's process",
            peak("centre"),
            Some(AtMost(CENTRE)),
        );
        row("memory of an agent", peak("agent"), Some(AtMost(AGENT)));
        let rounds = all("rounds").reduce(f64::min);
        row(
            "rounds, at least",
            rounds.map(|rounds| (rounds, rounds.to_string())),
            None,
        );
        rows
    }

    /// A column for each cell of this size, and the rows that one of them has.
    fn table(&self, mb: u64) -> String {
        let cells = [Kind::Docker, Kind::Ssh].map(|path| [1, 2, 3].map(|replicas| Cell { path, replicas, mb }));
        let cells = cells.into_iter().flatten().filter(|cell| self.values(*cell).is_some());
        let (names, columns): (Vec<_>, Vec<_>) = cells.map(|cell| (cell.name(), self.column(cell))).unzip();
        let mut rows = vec![];
        for (at, (name, ..)) in columns.first().into_iter().flatten().enumerate() {
            let texts = columns.iter().map(|column| match &column[at] {
                (_, Some((value, text)), Some(wanted)) => format!("{text} ({wanted}){}", wanted.mark(*value)),
                (_, Some((_, text)), None) => text.clone(),
                (_, None, _) => "not measured".to_owned(),
            });
            if columns.iter().any(|column| column[at].1.is_some()) {
                rows.push(format!("| {name} | {} |", texts.collect::<Vec<_>>().join(" | ")));
            }
        }
        table(&format!("| {mb} MB a broker | {} |", names.join(" | ")), &rows)
    }

    pub(super) fn markdown(&self) -> String {
        let setting: Vec<_> = std::iter::once(&self.machine).chain(&self.peers).cloned().collect();
        let mut parts = vec![setting.join(", ")];
        parts.extend(self.cells.keys().map(|mb| self.table(*mb)));
        if !self.rows.is_empty() {
            parts.push(table(HEAD, &self.rows.values().cloned().collect::<Vec<_>>()));
        }
        parts.join("\n\n")
    }
}

#[cfg(test)]
mod tests {
    use super::Results;

    #[test]
    fn cells_of_separate_runs_are_judged_by_their_own_targets() {
        let played = r#"{"machine": "", "peers": [], "rows": {}, "cells": {
            "400": {"one engine, 3 replicas": {"same.kbo": 1}},
            "4000": {
                "one engine, 3 replicas": {"same.kbo": 1.1, "first.kbo": 5, "first.restic": 10},
                "SSH, 3 replicas": {"first.kbo": 5, "first.restic": 10}}}}"#;
        assert_eq!(
            serde_json::from_str::<Results>(played).unwrap().table(4000),
            "| 4000 MB a broker | one engine, 3 replicas | SSH, 3 replicas |\n|---|---|---|\n\
             | first backup, restic / kbo | 2.00 = 10.00 s / 5.00 s (>= 3) **missed** | 2.00 = 10.00 s / 5.00 s (>= 1.7) |\n\
             | nothing changed / the same with 400 MB | 1.10 = 1.10 s / 1.00 s (<= 1.2) | not measured |"
        );
    }
}
