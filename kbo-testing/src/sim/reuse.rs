//! Scenarios in which restores share segments with the data that they replace.

use super::scenario::{FaultKind, Scenario};

impl Scenario {
    /// [`Scenario::proven`] with reuse. In two of three, Kafka truncates what it shares, on one node or on all.
    pub fn reusing(seed: u64) -> Self {
        let cuts = [0, 1, usize::MAX][(seed % 3) as usize];
        let mut scenario = Self {
            cuts: Some(cuts),
            ..Self::proven(seed)
        };
        // Nothing brings back what both Kafka and the store have lost.
        for act in scenario.acts.iter_mut().filter(|_| cuts > 0) {
            act.troubles
                .retain(|(_, fault)| !matches!(fault.what, FaultKind::BitFlips));
        }
        scenario
    }
}
