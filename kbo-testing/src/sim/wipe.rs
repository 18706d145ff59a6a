//! A cold backup of nodes whose every start wipes them, although no script shows it.

use std::time::Duration;

use kbo_core::agent::Operation as At;
use kbo_core::inventory::Dataset;
use kbo_core::manifest::BackupKind;
use kbo_core::report::Outcome;

use super::scenario::{Act, Fault, FaultKind, Job, Scenario, When, Who};
use super::stage::Stage;

impl Scenario {
    /// The backup is interrupted or dies once it has all snapshots. A recovery follows at once, or after the agents have acted alone.
    pub fn wiping(seed: u64) -> Self {
        let mut dice = fastrand::Rng::with_seed(seed.rotate_left(36) ^ 0x317e);
        let at = When::Nth([At::Start, At::Archive][dice.usize(..2)], dice.u64(..3));
        let faults = [
            FaultKind::CentreDies,
            FaultKind::CentreDies,
            FaultKind::Interrupt,
            FaultKind::Cut,
        ];
        let (who, what) = (Who::OfTheOperation, faults[dice.usize(..faults.len())]);
        let backup = Act {
            troubles: vec![(at, Fault { who, what })],
            ..Act::quiet(Job::Backup(BackupKind::Cluster), 60)
        };
        Self {
            wipes: true,
            acts: vec![backup, Act::quiet(Job::Recover, [0, 125, 1000][dice.usize(..3)])],
            ..Self::of(seed)
        }
    }
}

/// Judges the end: a run has called it a wipe, and a backup or the nodes have the records.
pub(super) fn judge(stage: &Stage, outcomes: &[Outcome]) -> Result<(), String> {
    let world = stage.cluster.world();
    let mut wiped = world
        .nodes
        .iter()
        .filter(|(_, node)| node.wiped() > Some(Duration::ZERO));
    if wiped.clone().next().is_some() && !outcomes.contains(&Outcome::NeedsPerson) {
        return Err(format!("a start has wiped the data, and the runs ended {outcomes:?}"));
    }
    let has_records = |kept: &crate::state::Previous| {
        let images = kept.images.get(&Dataset::Data).into_iter().flatten();
        images.flatten().any(|image| image.files.len() > 1)
    };
    match wiped.find(|(_, node)| !node.previous.values().any(has_records)) {
        Some((name, _)) if stage.store.visible().is_empty() => Err(format!("the records of {name} are lost")),
        _ => Ok(()),
    }
}
