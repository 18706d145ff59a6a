//! What the processes of a benchmark cost, wherever they are below it.

use std::collections::HashMap;
use std::process::Command;
use std::time::Instant;
use std::{fmt, fs};

use kbo_core::run::report::Requests;
use serde::{Deserialize, Serialize};

/// Of one backup or restore.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Cost {
    pub(crate) seconds: f64,
    /// Seconds of all processors together, which other work on the machine hardly changes.
    pub(crate) processor: f64,
    /// Known for kbo only.
    pub(crate) memory: Memory,
    /// Known for kbo with a bucket only.
    pub(crate) requests: Option<Requests>,
}

impl fmt::Display for Cost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.1} s ({:.1} s)", self.seconds, self.processor)
    }
}

/// Peak resident sets, in MiB.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Memory {
    /// kbo and the process of its store together.
    pub(crate) centre: u64,
    /// The largest agent.
    pub(crate) agent: u64,
}

/// Runs a program that has to succeed. Returns its output.
pub(crate) fn run(command: &mut Command) -> String {
    let output = command.output().unwrap();
    let [printed, errors] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    assert!(output.status.success(), "{command:?}: {printed}{errors}");
    printed.into_owned()
}

/// Keeps processes below this one if their parent ends first, so that their time counts.
pub(crate) fn adopt_orphans() {
    rustix::process::set_child_subreaper(Some(rustix::process::getpid())).unwrap();
}

/// Runs a program, and measures it. kbo prints its [`Memory`] and its requests.
pub(crate) fn measure(command: &mut Command) -> Cost {
    let processor = || below(std::process::id()).values().sum::<f64>();
    let (before, begun) = (processor(), Instant::now());
    let (memory, requests) = serde_json::from_str(&run(command)).unwrap_or_default();
    Cost {
        seconds: begun.elapsed().as_secs_f64(),
        processor: processor() - before,
        memory,
        requests,
    }
}

/// A process and all below it, each with its processor seconds and those of the children that it has waited for.
fn below(root: u32) -> HashMap<u32, f64> {
    let read = |entry: fs::DirEntry| {
        let pid: u32 = entry.file_name().to_str()?.parse().ok()?;
        let stat = fs::read_to_string(entry.path().join("stat")).ok()?;
        // proc(5), from the state on; times are in hundredths of a second.
        let fields: Vec<&str> = stat.rsplit(')').next()?.split_whitespace().collect();
        let ticks: f64 = fields[11..15].iter().map(|ticks| ticks.parse::<f64>().unwrap()).sum();
        Some((pid, (fields[1].parse::<u32>().ok()?, ticks / 100.0)))
    };
    let all: HashMap<u32, (u32, f64)> = fs::read_dir("/proc").unwrap().flatten().filter_map(read).collect();
    let is_below = |pid: u32| std::iter::successors(Some(pid), |pid| Some(all.get(pid)?.0)).any(|pid| pid == root);
    let below = all.iter().filter(|(pid, _)| is_below(**pid));
    below.map(|(pid, (_, seconds))| (*pid, *seconds)).collect()
}

/// The memory of this process, which plays the central machine, and of those that the benchmark has started for it. They must still run.
pub(crate) fn memory() -> Memory {
    let peak = |pid: u32| -> Option<u64> {
        let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
        let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?;
        Some(line.split_whitespace().next()?.parse::<u64>().ok()?.div_ceil(1024))
    };
    let mut memory = Memory {
        centre: peak(std::process::id()).unwrap(),
        agent: 0,
    };
    for pid in below(std::os::unix::process::parent_id()).into_keys() {
        let command = fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        match (command.split('\0').nth(1), peak(pid)) {
            (Some("store-agent"), Some(peak)) => memory.centre += peak,
            (Some("agent"), Some(peak)) => memory.agent = memory.agent.max(peak),
            _ => {}
        }
    }
    memory
}
