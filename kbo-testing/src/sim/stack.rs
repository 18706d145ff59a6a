//! Scenarios with companions, with services, and with pods.

use kbo_core::run::machine::Operation;

use super::scenario::{FaultKind, Job, Scenario};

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

    /// The same with Streams applications in all companions.
    pub fn of_streams(seed: u64) -> Self {
        Self {
            has_streams: true,
            ..Self::of_a_stack(seed)
        }
    }

    /// A scenario of any other kind with pods, without what leaves a node down: only kbo's hold does that to a pod.
    pub fn of_pods(seed: u64) -> Self {
        use FaultKind::*;
        let mut scenario = Self::of_services(seed);
        scenario.shape.pods = true;
        let is_refused = |job: Job| matches!(job, Job::Power(Operation::Stop) | Job::Format | Job::Deploy);
        scenario.acts.retain(|act| !is_refused(act.job));
        for act in &mut scenario.acts {
            act.beside.take_if(|beside| is_refused(beside.job));
            act.troubles.retain(|(_, fault)| {
                !matches!(
                    fault.what,
                    Reboot(_)
                        | EngineRestarts(_)
                        | ContainerDies
                        | RefusesToStart(_)
                        | EndsLikeAJob(_)
                        | OperatorStops
                        | OperatorStartsAndStops
                        | OperatorStopsInView
                )
            });
        }
        scenario
    }

    /// A scenario of any other kind in which some nodes, or all, are services.
    pub fn of_services(seed: u64) -> Self {
        let mut dice = fastrand::Rng::with_seed(seed.rotate_left(12) ^ 0x5e7f);
        let kinds = [
            Self::played,
            Self::played,
            Self::proven,
            Self::of_a_topic,
            Self::of_a_stack,
        ];
        let mut scenario = kinds[dice.usize(..kinds.len())](seed);
        scenario.shape.services = if dice.bool() { u32::MAX } else { dice.u32(..) };
        let is_for_containers = |job: Job| matches!(job, Job::Create { .. } | Job::Remove);
        scenario.acts.retain(|act| !is_for_containers(act.job));
        for act in &mut scenario.acts {
            act.beside.take_if(|beside| is_for_containers(beside.job));
        }
        scenario
    }
}
