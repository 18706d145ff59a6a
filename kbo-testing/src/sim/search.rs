//! Plays many seeds on all CPUs.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

use kbo_core::planted::{self, Planted};
use parking_lot::Mutex;

use super::play::{breaks, play, shrink};
use super::scenario::Scenario;

/// A seed that violates an invariant.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct FailingSeed {
    /// `cargo xtask sim --first SEED --seeds 1` plays it again.
    pub seed: u64,
    /// The violated invariant.
    pub broken: String,
}

impl FailingSeed {
    /// The minimised scenario with its log, for a person.
    pub fn explained(&self, scenario: &Scenario) -> String {
        let small = shrink(scenario);
        let played = play(&small);
        format!(
            "seed {}: {}\nthe minimised scenario: {small:?}\n{}\n{}",
            self.seed,
            self.broken,
            played.trace.join("\n"),
            played.broken.unwrap_or_default()
        )
    }
}

/// The seed that finds a planted fault, according to testdata/planted-seeds.txt.
pub fn recorded_seed(fault: Planted) -> Option<u64> {
    let document = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/planted-seeds.txt")).ok()?;
    let (_, row) = document.split_once(&format!("\n| {} | ", fault.what()))?;
    row.split_once(' ')?.0.parse().ok()
}

/// Plays the seeds, with a planted fault if given, until `enough` of them have violated an invariant. Returns the lowest
/// failing seeds, in order. `told` hears of each as soon as it is found.
pub fn search(
    seeds: Range<u64>,
    scenario: impl Fn(u64) -> Scenario + Sync,
    fault: Option<Planted>,
    enough: usize,
    told: impl Fn(&FailingSeed) + Sync,
) -> Vec<FailingSeed> {
    let next = AtomicU64::new(seeds.start);
    let all = Mutex::new(BTreeSet::new());
    let found = || all.lock();
    let work = || {
        planted::plant(fault);
        // A seed that has been taken is played to its end, so none below a failing one is left out.
        while found().len() < enough {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= seeds.end {
                break;
            }
            if let Some(broken) = breaks(&scenario(seed)) {
                let one = FailingSeed { seed, broken };
                told(&one);
                found().insert(one);
            }
        }
        planted::plant(None);
    };
    let threads = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    std::thread::scope(|scope| (0..threads).for_each(|_| drop(scope.spawn(work))));
    found().iter().take(enough).cloned().collect()
}
