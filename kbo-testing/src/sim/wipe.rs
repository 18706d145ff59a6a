//! Nodes whose every start wipes them, although no script shows it for certain.

use std::time::Duration;

use kbo_core::agent::Operation as At;
use kbo_core::inventory::Dataset;
use kbo_core::manifest::BackupKind;
use kbo_core::run::machine::{Mode, Operation};
use kbo_core::run::report::Outcome;

use super::invariants::{Content, is_whole};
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

    /// kbo doubts the starts, and they remove all within their reach. Any command that starts a node is disturbed at any moment.
    pub fn doubting(seed: u64) -> Self {
        let mut dice = fastrand::Rng::with_seed(seed.rotate_left(29) ^ 0xd0b7);
        let (backup, restore) = (Job::Backup(BackupKind::Cluster), Job::Restore { keep: dice.bool() });
        let (start, restart) = (Job::Power(Operation::Start), Job::Power(Operation::Restart));
        let job = [backup, restore, start, restart, Job::Rolling][dice.usize(..5)];
        let faults = [
            FaultKind::CentreDies,
            FaultKind::CentreDies,
            FaultKind::AgentsKilled,
            FaultKind::Interrupt,
            FaultKind::Cut,
            FaultKind::StoreFull,
            FaultKind::DiskFull(Duration::from_secs(200)),
            FaultKind::CentreFrozen(Duration::from_secs(300)),
        ];
        let at = [
            At::Stop,
            At::Snapshot,
            At::Archive,
            At::Swap,
            At::Start,
            At::Kafka,
            At::Clean,
        ][dice.usize(..7)];
        let first = When::Nth(at, dice.u64(..3));
        let moments = [first, When::AfterFault(Duration::from_secs(dice.u64(..200)))];
        let troubles = moments.map(|when| {
            let (who, what) = (Who::OfTheOperation, faults[dice.usize(..faults.len())]);
            (when, Fault { who, what })
        });
        let before = [
            (job == restore).then_some(backup),
            Some(Job::Produce),
            (job == start).then_some(Job::Power(Operation::Stop)),
        ];
        let mut acts = Vec::from_iter(before.into_iter().flatten().map(|job| Act::quiet(job, 60)));
        acts.push(Act {
            troubles: troubles.into(),
            ..Act::quiet(job, 60)
        });
        acts.extend([
            Act::quiet(Job::Recover, [0, 125, 1000][dice.usize(..3)]),
            Act::quiet(start, 300),
        ]);
        Self {
            wipes: true,
            is_doubted: true,
            on_mounts: dice.bool(),
            lacks: Some(0),
            mode: if job == restore { Mode::Instant } else { Mode::Cold },
            acts,
            ..Self::of(seed)
        }
    }
}

/// Judges the end: a backup or the nodes have the records. Where kbo had no doubt to warn of, a run has called it a wipe.
pub(super) fn judge(stage: &Stage, outcomes: &[Outcome], records: &Content) -> Result<(), String> {
    let is_saved = stage
        .store
        .visible()
        .iter()
        .any(|id| is_whole(&stage.store, id, records).is_ok());
    for (name, node) in &stage.cluster.world().nodes {
        let own = &records[&(name.clone(), Dataset::Data)];
        if node.files(Dataset::Data) == *own {
            continue;
        }
        if node.start_risk.is_none() && !outcomes.contains(&Outcome::NeedsPerson) {
            return Err(format!("a start has wiped the data, and the runs ended {outcomes:?}"));
        }
        let mut kept = node
            .previous
            .values()
            .filter_map(|kept| kept.images.get(&Dataset::Data));
        if !is_saved && !kept.any(|images| images.iter().flatten().map(|image| &image.files).eq(own)) {
            return Err(format!("the records of {name} are lost"));
        }
    }
    Ok(())
}
