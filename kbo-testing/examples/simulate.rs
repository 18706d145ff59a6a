//! Plays seeds of the simulation. `cargo xtask sim` runs this program.
//!
//! - `simulate seeds FIRST COUNT [KIND]...` plays a range, as scenarios of all kinds or of these: plain, proven, topic, reuse, stack, services,
//!   streams, wipe, doubt.
//! - `simulate faults COUNT [NAME]...` prints a table of the planted faults and the seeds that find them.
//! - `simulate nodes COUNT` measures runs on a large cluster.
//! - `simulate digest COUNT` prints a hash of all that happens in the first plays. It shows whether a faster simulation
//!   still does the same.
#![expect(clippy::print_stdout, clippy::print_stderr, reason = "a command-line program")]

use std::process::ExitCode;
use std::time::{Duration, Instant};

use kbo_core::manifest::BackupKind;
use kbo_core::plan::Mode;
use kbo_core::planted::Planted;
use kbo_testing::sim::{Act, Job, Scenario, breaks, play, recorded_seed, search};
use kbo_testing::{Shape, sha256};

/// A search names up to this many failing seeds, and explains the first.
const ENOUGH: usize = 30;

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = args.iter().map(String::as_str).collect();
    let number = |text: &str| text.parse::<u64>().ok();
    match words.as_slice() {
        ["seeds", first, count, kinds @ ..] => match (number(first), number(count)) {
            (Some(first), Some(count)) => seeds(first, count, kinds),
            _ => usage(),
        },
        ["digest", count] => match number(count) {
            Some(count) => digest(count),
            None => usage(),
        },
        ["nodes", count] => match count.parse() {
            Ok(count) => nodes(count),
            Err(_) => usage(),
        },
        ["faults", count, names @ ..] => match number(count) {
            Some(count) => faults(count, names),
            None => usage(),
        },
        _ => usage(),
    }
}

fn usage() -> ExitCode {
    println!(
        "simulate seeds FIRST COUNT [KIND]... | simulate faults COUNT [NAME]... | simulate nodes COUNT | simulate digest COUNT"
    );
    ExitCode::from(2)
}

fn seeds(first: u64, count: u64, kinds: &[&str]) -> ExitCode {
    let begun = Instant::now();
    let scenarios = [
        Scenario::played,
        Scenario::proven,
        Scenario::of_a_topic,
        Scenario::reusing,
        Scenario::of_a_stack,
        Scenario::of_services,
        Scenario::of_pods,
        Scenario::of_streams,
        Scenario::wiping,
        Scenario::doubting,
    ];
    let all = [
        "plain", "proven", "topic", "reuse", "stack", "services", "pods", "streams", "wipe", "doubt",
    ]
    .into_iter()
    .zip(scenarios);
    let mut has_failed = false;
    for (kind, scenario) in all.filter(|(kind, _)| kinds.is_empty() || kinds.contains(kind)) {
        let found = search(first..first + count, scenario, None, ENOUGH, |found| {
            eprintln!("{kind} seed {}: {}", found.seed, found.broken);
        });
        if let Some(found) = found.first() {
            println!("{}", found.explained(&scenario(found.seed)));
            has_failed = true;
        }
    }
    if has_failed {
        return ExitCode::FAILURE;
    }
    let seconds = begun.elapsed().as_secs_f64();
    println!("{count} seeds from {first} on in {seconds:.0} s: no invariant was violated");
    ExitCode::SUCCESS
}

fn digest(count: u64) -> ExitCode {
    let mut told = String::new();
    for seed in 0..count {
        let played = play(&Scenario::played(seed));
        told.push_str(&format!("{seed} {:?}\n{}\n", played.broken, played.trace.join("\n")));
    }
    println!("{}", sha256(told.as_bytes()));
    ExitCode::SUCCESS
}

/// Backs up a cluster of this many nodes, restores it, and backs it up again. Prints the time and the memory that this
/// takes, including those of the simulated nodes.
fn nodes(count: usize) -> ExitCode {
    let act = |job| Act {
        job,
        after: 60,
        troubles: vec![],
        store_fails: vec![],
        beside: None,
    };
    let scenario = Scenario {
        lacks: None,
        cuts: None,
        has_streams: false,
        wipes: false,
        is_doubted: false,
        topic: None,
        shape: Shape::new(3, 0, count.saturating_sub(3).max(1)),
        policy: "no",
        boots_in: Duration::from_secs(2),
        on_mounts: false,
        expires: false,
        mode: Mode::Cold,
        acts: vec![act(Job::Backup(BackupKind::Cluster)), act(Job::Restore { keep: false })],
        order: 1,
    };
    let begun = Instant::now();
    if let Some(broken) = breaks(&scenario) {
        println!("{broken}");
        return ExitCode::FAILURE;
    }
    let seconds = begun.elapsed().as_secs_f64();
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let peak = peak.map_or("unknown", str::trim);
    println!("{count} nodes: two backups and a restore in {seconds:.2} s, peak memory {peak}");
    ExitCode::SUCCESS
}

/// Plays all planted faults, or only those with the given names.
fn faults(count: u64, names: &[&str]) -> ExitCode {
    let mut all = true;
    println!("| Planted fault | Found by seed | As |\n|---|---|---|");
    let is_wanted = |fault: &Planted| names.is_empty() || names.iter().any(|name| format!("{fault:?}").contains(name));
    for fault in Planted::ALL.iter().copied().filter(is_wanted) {
        eprintln!("{fault:?}");
        let first = |seeds| search(seeds, |seed| Scenario::seeking(fault, seed), Some(fault), 1, |_| ()).pop();
        // A search may take thousands of seeds, so the one that is known is tried first.
        let again = recorded_seed(fault).and_then(|seed| first(seed..seed + 1));
        match again.or_else(|| first(0..count)) {
            Some(found) if breaks(&Scenario::seeking(fault, found.seed)).is_some() => {
                all = false;
                println!(
                    "without {fault:?}, too: {}",
                    found.explained(&Scenario::seeking(fault, found.seed))
                );
            }
            Some(found) => println!("| {} | {} | {} |", fault.what(), found.seed, found.broken),
            None => {
                all = false;
                println!("| {} | **none of {count}** | {fault:?} |", fault.what());
            }
        }
    }
    if all { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
