//! The figures of all runs so far, and their targets.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use serde::{Deserialize, Serialize};

use super::cell::Cell;
use super::page;
use crate::bench::memory::{AGENT, CENTRE};
use crate::bench::table::Wanted::{self, AtLeast, AtMost};
use crate::bench::table::{Figure, machine};
use crate::lab::Kind;
use crate::played::{self, Played};

const PLAYED: Played = Played("xtask/src/bench/change/played.json");

/// The sizes that the targets name, in MB.
const SMALL: u64 = 400;
const LARGE: u64 = 4000;

/// What a cell has measured, by `STEP.QUANTITY`.
pub(super) type Values = BTreeMap<String, f64>;

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Results {
    pub(super) machine: String,
    pub(super) commit: String,
    pub(super) peers: BTreeSet<String>,
    /// By size and name.
    cells: BTreeMap<u64, BTreeMap<String, Values>>,
    /// Those that belong to no cell, by their names.
    pub(super) figures: BTreeMap<String, Figure>,
}

impl Results {
    /// What played.json has, wherever it was measured.
    pub(super) fn kept() -> Result<Self> {
        PLAYED.load()
    }

    /// Figures of another machine, or of other sources, are dropped.
    pub(super) fn load() -> Result<Self> {
        let (earlier, machine) = (Self::kept()?, machine()?);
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

    pub(super) fn add_figures(&mut self, figures: Vec<Figure>) -> Result<()> {
        self.figures
            .extend(figures.into_iter().map(|figure| (figure.name.clone(), figure)));
        self.record()
    }

    fn record(&self) -> Result<()> {
        PLAYED.keep(self)?;
        page::write(self)
    }

    fn values(&self, cell: Cell) -> Option<&Values> {
        self.cells.get(&cell.mb)?.get(&cell.name())
    }

    /// The cells that have figures, the smallest first.
    pub(super) fn cells(&self) -> impl Iterator<Item = Cell> {
        let of_size = |&mb: &u64| {
            [Kind::Docker, Kind::Ssh].map(|path| {
                [1, 2, 3].map(|replicas| Cell {
                    path,
                    replicas,
                    mb,
                    without_sha: false,
                })
            })
        };
        let all = self.cells.keys().flat_map(of_size).flatten();
        let all = all.flat_map(|cell| [false, true].map(|without_sha| Cell { without_sha, ..cell }));
        all.filter(|cell| self.values(*cell).is_some())
    }

    pub(super) fn value(&self, cell: Cell, key: &str) -> Option<f64> {
        self.values(cell)?.get(key).copied()
    }

    /// The most of a quantity in any step.
    pub(super) fn peak(&self, cell: Cell, quantity: &str) -> Option<f64> {
        let values = self.values(cell)?.iter().filter(|(key, _)| key.ends_with(quantity));
        values.map(|(_, value)| *value).reduce(f64::max)
    }

    /// For the terminal: a line for each target of a cell, and for each other figure.
    pub(super) fn verdicts(&self) -> Vec<String> {
        let of_cells = self.cells().flat_map(|cell| self.verdicts_of(cell));
        of_cells.chain(self.figures.values().map(Figure::line)).collect()
    }

    fn verdicts_of(&self, cell: Cell) -> Vec<String> {
        let of = |key: &str| self.value(cell, key);
        let ratio = |one: &str, other: &str| Some(of(one)? / of(other)?);
        let large = |most| (cell.mb == LARGE).then_some(AtMost(most));
        let rate = match (cell.path, cell.replicas) {
            (Kind::Docker, 1) => Some(AtLeast(2.0)),
            (Kind::Ssh, 1) => Some(AtLeast(1.5)),
            (Kind::Docker, 3) => Some(AtLeast(3.0)),
            (Kind::Ssh, 3) => Some(AtLeast(2.0)),
            _ => None,
        };
        let small = self
            .value(Cell { mb: SMALL, ..cell }, "same.kbo")
            .filter(|_| cell.mb == LARGE);
        let growth = of("same.kbo").zip(small).map(|(large, small)| large / small);
        let mut lines = vec![];
        let mut judge = |name: &str, value: Option<f64>, wanted: Option<Wanted>| {
            if let Some((value, wanted)) = value.zip(wanted) {
                lines.push(format!(
                    "{}, {} MB: {name}: {}",
                    cell.name(),
                    cell.mb,
                    wanted.verdict(value)
                ));
            }
        };
        judge("first, restic / kbo", ratio("first.restic", "first.kbo"), rate);
        judge(
            "first, borg / kbo",
            ratio("first.borg", "first.kbo"),
            Some(AtLeast(1.0)),
        );
        judge(
            "unchanged, kbo / restic",
            ratio("same.kbo", "same.restic"),
            Some(AtMost(1.5)),
        );
        judge("unchanged / the same with 400 MB", growth, Some(AtMost(1.2)));
        judge("unchanged, % read", of("same.read"), Some(AtMost(1.0)));
        judge("1 % more, kbo / restic", ratio("more.kbo", "more.restic"), large(0.15));
        judge("after a restore, % read", of("after.read"), Some(AtMost(1.0)));
        judge("archives, tar / kbo", ratio("tar.peer", "tar.kbo"), Some(AtLeast(0.9)));
        judge(
            "onto empty nodes, restic / kbo",
            ratio("empty.peer", "empty.kbo"),
            Some(AtLeast(1.5)),
        );
        for store in ["repository", "archives"] {
            let restarts = |step: &str| ratio(&format!("{store}.{step}.kbo"), &format!("{store}.restart"));
            for (name, value, most) in [
                ("restore / restart", restarts("restore"), 1.5),
                ("restore, % sent", of(&format!("{store}.restore.sent")), 1.0),
                ("reset / restart", restarts("reset"), 1.25),
                ("reset, % further disk", of(&format!("{store}.reset.disk")), 10.0),
            ] {
                judge(&format!("{store}, {name}"), value, large(most));
            }
        }
        judge(
            "MiB of kbo and its store",
            self.peak(cell, "centre"),
            Some(AtMost(CENTRE)),
        );
        judge("MiB of an agent", self.peak(cell, "agent"), Some(AtMost(AGENT)));
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::Results;

    #[test]
    fn cells_of_separate_runs_are_judged_by_their_own_targets() {
        let played = r#"{"machine": "", "commit": "", "peers": [], "figures": {}, "cells": {
            "400": {"Docker, 3 replicas": {"same.kbo": 1}},
            "4000": {
                "Docker, 3 replicas": {"same.kbo": 1.1, "first.kbo": 5, "first.restic": 10},
                "SSH, 3 replicas": {"first.kbo": 5, "first.restic": 10}}}}"#;
        assert_eq!(
            serde_json::from_str::<Results>(played).unwrap().verdicts(),
            [
                "Docker, 3 replicas, 4000 MB: first, restic / kbo: 2.00 >= 3: MISSED",
                "Docker, 3 replicas, 4000 MB: unchanged / the same with 400 MB: 1.10 <= 1.2: met",
                "SSH, 3 replicas, 4000 MB: first, restic / kbo: 2.00 >= 2: met",
            ]
        );
    }
}
