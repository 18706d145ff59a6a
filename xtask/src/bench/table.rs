//! The results, as a Markdown table and as JSON.

use std::fmt;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};
use serde::Serialize;

/// Target for a figure.
#[derive(Debug, Clone, Copy, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Wanted {
    AtMost(f64),
    AtLeast(f64),
}

impl Wanted {
    /// What follows the value in a table.
    pub(super) fn mark(self, value: f64) -> &'static str {
        if self.is_met(value) { "" } else { " **missed**" }
    }

    fn is_met(self, value: f64) -> bool {
        match self {
            Wanted::AtMost(limit) => value <= limit,
            Wanted::AtLeast(limit) => value >= limit,
        }
    }
}

impl fmt::Display for Wanted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Wanted::AtMost(limit) => write!(f, "<= {limit}"),
            Wanted::AtLeast(limit) => write!(f, ">= {limit}"),
        }
    }
}

/// One result.
#[derive(Debug, Serialize)]
pub(super) struct Figure {
    pub(super) name: String,
    pub(super) value: f64,
    pub(super) unit: &'static str,
    pub(super) wanted: Option<Wanted>,
    pub(super) detail: String,
}

pub(super) const HEAD: &str = "| What | Figure | Target | Measured |";

impl Figure {
    /// Its line below [`HEAD`].
    pub(super) fn row(&self) -> String {
        let (name, value, detail) = (&self.name, self.value, &self.detail);
        let mark = self.wanted.map_or("", |wanted| wanted.mark(value));
        let wanted = self.wanted.map(|wanted| wanted.to_string()).unwrap_or_default();
        let value = match self.unit {
            "ratio" => format!("{value:.2}"),
            "s" => format!("{value:.2} s"),
            unit => format!("{value:.0} {unit}"),
        };
        format!("| {name} | {value}{mark} | {wanted} | {detail} |")
    }
}

/// All results of a run, with a description of the machine.
#[derive(Debug, Serialize)]
pub(super) struct Table {
    machine: String,
    figures: Vec<Figure>,
    /// What could not be measured, each with the reason.
    left_out: Vec<String>,
}

/// A line about this machine.
pub(super) fn machine() -> Result<String> {
    let cpus = std::thread::available_parallelism().context("cannot determine the number of processors")?;
    let model = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model = model
        .lines()
        .find_map(|line| line.strip_prefix("model name"))
        .unwrap_or_default();
    let model = model.trim_start_matches([' ', '\t', ':']);
    let memory = fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let kib = memory
        .split_whitespace()
        .nth(1)
        .and_then(|text| text.parse::<u64>().ok())
        .unwrap_or(0);
    let kernel = Command::new("uname").arg("-r").output().context("cannot run uname")?;
    let kernel = String::from_utf8_lossy(&kernel.stdout).trim().to_owned();
    Ok(format!(
        "{cpus} processors ({model}), {} GiB of memory, Linux {kernel}",
        kib / (1 << 20)
    ))
}

impl Table {
    pub(super) fn new() -> Result<Self> {
        Ok(Self {
            machine: machine()?,
            figures: Vec::new(),
            left_out: Vec::new(),
        })
    }

    pub(super) fn add(&mut self, figure: Figure) {
        crate::say(&format!("bench: {}", line(&figure)));
        self.figures.push(figure);
    }

    /// Notes that something was not measured.
    pub(super) fn leave_out(&mut self, what: &str, why: &str) {
        crate::say(&format!("bench: {what}: not measured: {why}"));
        self.left_out.push(format!("{what}: {why}"));
    }

    /// Writes the results to `target/bench/`, in a file named after the task.
    pub(super) fn write(&self, task: &str) -> Result<PathBuf> {
        let dir = crate::target_dir()?.join("bench");
        fs::create_dir_all(&dir).with_context(|| format!("cannot create {}", dir.display()))?;
        let file = dir.join(format!("{}.json", task.replace(" --", "-")));
        let text = serde_json::to_string_pretty(self)?;
        fs::write(&file, text).with_context(|| format!("cannot write {}", file.display()))?;
        Ok(file)
    }
}

fn line(figure: &Figure) -> String {
    let verdict = match figure.wanted {
        Some(wanted) if wanted.is_met(figure.value) => format!("{wanted}: met"),
        Some(wanted) => format!("{wanted}: MISSED"),
        None => String::new(),
    };
    format!(
        "{}: {:.2} {} {verdict} {}",
        figure.name, figure.value, figure.unit, figure.detail
    )
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}\n", self.machine)?;
        writeln!(f, "{HEAD}\n|---|---|---|---|")?;
        for figure in &self.figures {
            writeln!(f, "{}", figure.row())?;
        }
        if !self.left_out.is_empty() {
            writeln!(f, "\nNot measured:\n")?;
        }
        self.left_out.iter().try_for_each(|left| writeln!(f, "- {left}"))
    }
}
