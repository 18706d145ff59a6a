//! Checks that the simulation finds the planted faults. A fault that it misses would also go unnoticed as a real
//! mistake. The seeds are those in testdata/planted-seeds.txt; `cargo xtask sim --faults` searches for new ones.

use kbo_core::planted::{Planted, plant};
use kbo_testing::sim::{Scenario, breaks, recorded_seed};

#[test]
fn every_planted_fault_is_found_by_its_seed_which_breaks_nothing_without_it() {
    let mut missed = vec![];
    for &fault in Planted::ALL {
        let seed = recorded_seed(fault).filter(|seed| *seed < 10_000);
        let seed = seed.unwrap_or_else(|| panic!("testdata/planted-seeds.txt has no seed below 10,000 for {fault:?}"));
        let scenario = Scenario::seeking(fault, seed);
        assert_eq!(breaks(&scenario), None, "seed {seed} without {fault:?}");
        plant(Some(fault));
        if breaks(&scenario).is_none() {
            missed.push(format!("seed {seed} does not find {fault:?}: {}", fault.what()));
        }
        plant(None);
    }
    assert!(missed.is_empty(), "{}", missed.join("\n"));
    assert!(Planted::ALL.len() >= 25);
}
