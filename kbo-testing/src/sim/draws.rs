//! Draws the parts of a scenario: the cluster, the commands, and what goes wrong when.

use std::time::Duration;

use kbo_core::agent::Operation as Asked;
use kbo_core::manifest::BackupKind;
use kbo_core::run::machine::Operation;

use super::scenario::{Act, Beside, Fault, FaultKind, Job, StoreFault, When, Who};
use crate::Shape;

/// Approximate number of operations in an act.
const OPERATIONS: u64 = 220;

pub(super) fn shape(dice: &mut fastrand::Rng) -> Shape {
    let (controllers, combined, brokers) = match dice.u8(..4) {
        0 => (0, dice.usize(1..4), 0),
        1 => (0, dice.usize(1..4), dice.usize(..4)),
        2 => (dice.usize(1..4), dice.usize(..3), dice.usize(1..4)),
        _ => (3, 0, 3),
    };
    Shape {
        data_dirs: dice.usize(1..3),
        ..Shape::new(controllers, combined, brokers)
    }
}

/// Only stopped nodes can be formatted.
pub(super) fn with_what_it_needs(act: Act) -> Vec<Act> {
    match act.job {
        Job::Format => vec![Act::quiet(Job::Power(Operation::Stop), 30), act],
        _ => vec![act],
    }
}

fn beside(dice: &mut fastrand::Rng) -> Beside {
    Beside {
        after: [0, 0, 5, 20, 60, 300][dice.usize(..6)],
        job: match dice.u8(..4) {
            0 => Job::Power(Operation::Restart),
            1 => Job::Recover,
            _ => Job::Backup(BackupKind::Cluster),
        },
    }
}

pub(super) fn act(dice: &mut fastrand::Rng) -> Act {
    let job = match dice.u8(..24) {
        0..=3 => Job::Backup(BackupKind::Cluster),
        4 => Job::Backup(BackupKind::Config),
        5..=9 => Job::Restore { keep: dice.bool() },
        10 => Job::Power(Operation::Restart),
        11 => Job::Rolling,
        12 => Job::Recover,
        13 => Job::Rotate,
        14 => Job::Power(Operation::Stop),
        15 => Job::Produce,
        16 | 17 => Job::GoBack,
        18 => Job::Pin,
        19 => Job::Create { recreate: true },
        20 => Job::Create { recreate: false },
        21 => Job::Remove,
        22 => Job::Format,
        _ => Job::Deploy,
    };
    let count = [0, 1, 1, 1, 2, 2, 3][dice.usize(..7)];
    let troubles = (0..count).map(|_| (when(dice), befallen(dice))).collect();
    let count = [0, 0, 0, 0, 1, 1][dice.usize(..6)];
    let store_fails = (0..count).map(|_| {
        let what = match dice.u8(..5) {
            0 | 1 => StoreFault::Fails,
            2 | 3 => StoreFault::Hangs,
            _ => StoreFault::WritesShort,
        };
        (dice.usize(..90), what)
    });
    let store_fails = store_fails.collect();
    Act {
        job,
        after: [1, 30, 100, 125, 150, 600, 86_400][dice.usize(..7)],
        troubles,
        store_fails,
        beside: (dice.u8(..8) == 0).then(|| beside(dice)),
    }
}

/// More faults for an act, mostly none.
pub(super) fn between_operations(dice: &mut fastrand::Rng) -> Vec<(When, Fault)> {
    let millis = |dice: &mut fastrand::Rng, seconds: u64| Duration::from_millis(dice.u64(..seconds * 1000));
    let on_a_node = |dice: &mut fastrand::Rng, what| Fault {
        who: Who::Node(dice.usize(..9)),
        what,
    };
    let timed = |dice: &mut fastrand::Rng| {
        let what = match befallen(dice).what {
            // These need a request.
            FaultKind::Slow(_) | FaultKind::BitFlips => FaultKind::OperatorStartsAndStops,
            FaultKind::AnswerLost => FaultKind::AgentsKilled,
            what => what,
        };
        on_a_node(dice, what)
    };
    match dice.u8(..20) {
        0 | 1 => vec![(When::After(millis(dice, 60)), timed(dice))],
        2 | 3 => {
            let kinds = [Asked::Stop, Asked::Snapshot, Asked::Swap, Asked::Start, Asked::Agree];
            let at = When::Nth(kinds[dice.usize(..kinds.len())], dice.u64(..4));
            // The agents wait for the grace period, and take some seconds for their undo.
            let undoing = Duration::from_secs(115) + millis(dice, 40);
            vec![
                (at, on_a_node(dice, FaultKind::CentreDies)),
                (When::AfterFault(undoing), timed(dice)),
            ]
        }
        4 => vec![(when(dice), on_a_node(dice, FaultKind::OperatorStartsAndStops))],
        5 => {
            let at = When::Nth([Asked::Stop, Asked::Swap][dice.usize(..2)], dice.u64(..4));
            let what = FaultKind::AgentsKilledAfter(millis(dice, 2));
            let who = Who::OfTheOperation;
            vec![(at, Fault { who, what })]
        }
        _ => vec![],
    }
}

fn when(dice: &mut fastrand::Rng) -> When {
    use Asked::*;
    let kinds = [
        Look, Stop, Start, Kafka, ProveClean, Snapshot, Archive, Stage, Swap, SwapBack, Holds, Agree, EndLease, Clean,
        Claim,
    ];
    match dice.u8(..3) {
        0 => When::Number(dice.u64(..OPERATIONS)),
        _ => When::Nth(kinds[dice.usize(..kinds.len())], dice.u64(..12)),
    }
}

fn befallen(dice: &mut fastrand::Rng) -> Fault {
    let time = Duration::from_secs([2, 20, 100, 400][dice.usize(..4)]);
    let skew = [3600, -3600, 60 * 86_400, -60 * 86_400][dice.usize(..4)];
    let what = match dice.u8(..31) {
        0 => FaultKind::Cut,
        1 | 2 => FaultKind::HalfOpen,
        3 => FaultKind::Away(time),
        4 => FaultKind::Slow(time),
        5 | 6 => FaultKind::AnswerLost,
        7 => FaultKind::Reboot(Duration::from_secs(20) + time),
        8 => FaultKind::AgentsKilled,
        9 => FaultKind::EngineRestarts(time),
        10 => FaultKind::EngineHangs(time),
        11 => FaultKind::ContainerDies,
        12 => FaultKind::RefusesToStart(time),
        13 => FaultKind::StopsSlowly,
        14 => FaultKind::DiskFull(time),
        15 => FaultKind::DiskHangs(time),
        16 => FaultKind::NodeClock(skew),
        17 => FaultKind::CentreClock(skew),
        18 => FaultKind::OperatorStops,
        19 => FaultKind::OperatorStarts,
        20 => FaultKind::StoreFull,
        21 | 22 => FaultKind::Interrupt,
        23 | 24 => FaultKind::CentreDies,
        25 => FaultKind::CentreLosesPower,
        26 | 27 => FaultKind::CentreFrozen(time),
        28 => FaultKind::LinksRefused,
        29 => FaultKind::BitFlips,
        _ => FaultKind::NeverInSync(time),
    };
    let who = match dice.bool() {
        true => Who::OfTheOperation,
        false => Who::Node(dice.usize(..9)),
    };
    Fault { who, what }
}
