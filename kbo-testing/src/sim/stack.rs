//! Scenarios with companions.

use super::scenario::Scenario;

/// With and without data, in every position.
const STACKS: [&[usize]; 5] = [&[0], &[1], &[1, 0], &[0, 2, 0], &[1, 0, 1]];

impl Scenario {
    /// A scenario of any other kind, with companions.
    pub fn of_a_stack(seed: u64) -> Self {
        let mut dice = fastrand::Rng::with_seed(seed.rotate_left(24) ^ 0x57ac);
        let mut scenario = match dice.u8(..8) {
            0 => Self::of_a_topic(seed),
            1 => Self::reusing(seed),
            2..=4 => Self::proven(seed),
            _ => Self::played(seed),
        };
        let shape = &mut scenario.shape;
        shape.companions = STACKS[dice.usize(..STACKS.len())];
        // Beside few nodes, more of the faults strike companions.
        if dice.u8(..4) > 0 {
            for count in [&mut shape.controllers, &mut shape.combined, &mut shape.brokers] {
                *count = (*count).min(1);
            }
        }
        scenario
    }
}
