//! Scenarios for planted faults that only show when several faults coincide, which random scenarios rarely arrange. The
//! command and the kinds of fault are fixed. The seed chooses the cluster, the nodes, the moments and the order of tasks.

use std::ops::Range;
use std::time::Duration;

use kbo_core::agent::Operation as At;
use kbo_core::manifest::BackupKind;
use kbo_core::planted::Planted;
use kbo_core::run::machine::Operation;

use super::scenario::{Act, Beside, Fault, FaultKind, Job, Scenario, StoreFault, When, Who};
use crate::Shape;

const BACKUP: Job = Job::Backup(BackupKind::Cluster);
const RESTORE: Job = Job::Restore { keep: false };
const LONG: Duration = Duration::from_secs(400);

impl Scenario {
    /// The centre of a restore dies at one of its starts, and so do the agents of some nodes.
    fn abandoned(seed: u64, shape: Shape, start: u64, agentless: &[usize], beside: Option<Beside>) -> Self {
        let agents = agentless.iter().map(|node| (Who::Node(*node), FaultKind::AgentsKilled));
        let faults = agents.chain([(Who::OfTheOperation, FaultKind::CentreDies)]);
        let restore = Act {
            troubles: faults
                .map(|(who, what)| (When::Nth(At::Start, start), Fault { who, what }))
                .collect(),
            beside,
            ..Act::quiet(RESTORE, 30)
        };
        Self {
            shape,
            acts: vec![Act::quiet(BACKUP, 60), restore],
            ..Self::of(seed)
        }
    }

    /// The scenario in which a planted fault is sought.
    pub fn seeking(fault: Planted, seed: u64) -> Self {
        use Planted::{BarrierByClocks, SwitchNeverFires, ThawedEarly, VoidFenceKept};
        match fault {
            Planted::DeadAreLeft | Planted::ControllersStopForTheDead => {
                // The only controller and the first broker run on.
                let (after, job) = (900, BACKUP);
                return Self::abandoned(seed, Shape::new(0, 1, 3), 2, &[0, 3], Some(Beside { after, job }));
            }
            Planted::ProofIgnored | Planted::NothingRenewed | Planted::HeldTooLate | Planted::ProducerIdsStay => {
                return Self::proven(seed);
            }
            Planted::UnprovenForgotten => {
                let jobs = [
                    BACKUP,
                    Job::Power(Operation::Stop),
                    RESTORE,
                    Job::Power(Operation::Start),
                ];
                return Self {
                    acts: jobs.map(|job| Act::quiet(job, 60)).into(),
                    ..Self::proven(seed)
                };
            }
            Planted::NothingRepaired => {
                return Self {
                    acts: [BACKUP, Job::Produce, RESTORE].map(|job| Act::quiet(job, 60)).into(),
                    ..Self::reusing(seed)
                };
            }
            Planted::CompanionsRunOn | Planted::CompanionUnawaited | Planted::CompanionsLeftDown => {
                return Self::of_a_stack(seed);
            }
            Planted::StateStays | Planted::MembersStay => {
                return Self {
                    acts: [BACKUP, RESTORE].map(|job| Act::quiet(job, 60)).into(),
                    ..Self::of_streams(seed)
                };
            }
            Planted::WipedSnapshotDropped => return Self::wiping(seed),
            Planted::StartUnguarded => return Self::doubting(seed),
            // The fourth start is that of the broker. One controller then loses its agent too, and runs on.
            Planted::StartBesideRestored => return Self::abandoned(seed, Shape::new(3, 0, 1), 3, &[3], None),
            Planted::UndoneBehindCompanions => {
                // The third start is that of the database, so the application runs already.
                let (who, what) = (Who::OfTheOperation, FaultKind::Interrupt);
                let restore = Act {
                    troubles: vec![(When::Nth(At::Start, 2), Fault { who, what })],
                    ..Act::quiet(RESTORE, 30)
                };
                return Self {
                    shape: Shape::SINGLE.with_companions(&[0, 1]),
                    acts: vec![Act::quiet(BACKUP, 60), restore],
                    ..Self::of(seed)
                };
            }
            Planted::NothingSetAside
            | Planted::UndoKeepsNoTopic
            | Planted::DisplacedUncompared
            | Planted::LateRecordsDropped
            | Planted::RetentionStaysOff => return Self::of_a_topic(seed),
            _ => {}
        }
        let scenario = Self::of(seed);
        if matches!(fault, BarrierByClocks | SwitchNeverFires | ThawedEarly | VoidFenceKept) {
            return scenario.instantly();
        }
        match Aim(fastrand::Rng::with_seed(!seed)).acts(fault, scenario.nodes()) {
            Some(acts) => Self {
                expires: fault == Planted::KindsMixed,
                acts: [vec![Act::quiet(BACKUP, 60), Act::quiet(Job::Produce, 60)], acts].concat(),
                ..scenario
            },
            None => scenario,
        }
    }
}

struct Aim(fastrand::Rng);

impl Aim {
    /// A restore whose undo is suspended during its claims, which are the third round of them.
    fn suspended_undo(&mut self, nodes: u64) -> Act {
        let at = [At::Stop, At::Swap, At::Start][self.0.usize(..3)];
        let frozen = FaultKind::CentreFrozen(Duration::from_secs(self.0.u64(119..300)));
        self.among(
            RESTORE,
            [
                (at, 0..nodes, FaultKind::Interrupt),
                (At::Claim, 2 * nodes..3 * nodes, frozen),
            ],
        )
    }

    /// `None` if random scenarios find the fault.
    fn acts(&mut self, fault: Planted, nodes: u64) -> Option<Vec<Act>> {
        use FaultKind::{
            CentreDies, CentreFrozen, Interrupt, OperatorStartsAndStops, OperatorStops, OperatorStopsInView,
            RefusesToStart,
        };
        let meddled = [(At::Snapshot, OperatorStartsAndStops), (At::Snapshot, CentreDies)];
        Some(match fault {
            Planted::UndoUnbound => vec![self.among(
                RESTORE,
                [(At::Start, 0..1, Interrupt), (At::Look, 0..100, CentreFrozen(LONG))],
            )],
            Planted::UndoneAloneUnknown => vec![self.suspended_undo(nodes)],
            // The run is back just after the grace period, while the agents undo it.
            Planted::FiredLeaseGoesOn => {
                let away = Duration::from_millis(self.0.u64(119_000..150_000));
                let at = [At::Stop, At::Swap, At::Start][self.0.usize(..3)];
                let first = [FaultKind::Cut, FaultKind::Away(away)][self.0.usize(..2)];
                vec![self.act(RESTORE, &[(at, first), (at, CentreFrozen(away))])]
            }
            Planted::RunsByName => vec![Act {
                beside: Some(Beside { after: 0, job: BACKUP }),
                ..self.act(BACKUP, &[])
            }],
            Planted::TwoUndoers => vec![
                self.act(RESTORE, &[(At::Start, CentreDies)]),
                // The claim arrives after the agent's last look at its lease, and before the grace period ends.
                Act {
                    after: 119,
                    ..self.act(
                        Job::Recover,
                        &[(At::Claim, FaultKind::Slow(Duration::from_millis(700)))],
                    )
                },
            ],
            Planted::LeaseOutlivesItsEnd | Planted::NoPointOfNoReturn => {
                vec![self.act(RESTORE, &[(At::Clean, OperatorStops), (At::Clean, CentreDies)])]
            }
            Planted::AgreementForgotten => vec![self.act(RESTORE, &[(At::EndLease, FaultKind::Away(LONG))])],
            // A node that is still down when its start comes would fail the run anyway.
            Planted::VoidSnapshotKept => vec![self.act(
                BACKUP,
                &[
                    (At::Snapshot, OperatorStartsAndStops),
                    (At::Start, FaultKind::OperatorStarts),
                ],
            )],
            Planted::EndedAgainUntold => vec![self.among(
                BACKUP,
                [(At::Snapshot, 0..1, Interrupt), (At::Clean, 0..1, OperatorStopsInView)],
            )],
            // The second round of starts is that of the undo.
            Planted::ReadyForgotten => vec![self.among(
                BACKUP,
                [
                    (At::Archive, 0..1, Interrupt),
                    (At::Start, nodes..2 * nodes, OperatorStopsInView),
                ],
            )],
            Planted::StopOfTheDeadForgotten => {
                let killed = FaultKind::AgentsKilledAfter(Duration::from_millis(500));
                vec![self.act(Job::Rolling, &[(At::Stop, killed)])]
            }
            Planted::IntentTakenForStart => vec![self.act(BACKUP, &[(At::Start, OperatorStartsAndStops)])],
            Planted::DownUnnamed => vec![self.act(BACKUP, &[(At::Stop, RefusesToStart(10 * LONG))])],
            Planted::RollingWithoutQuorum => vec![
                self.act(Job::Recover, &[(At::Claim, OperatorStops)]),
                self.act(Job::Rolling, &[]),
            ],
            Planted::LeaseStartsAnything | Planted::AttentionUntold => vec![self.act(BACKUP, &meddled)],
            Planted::NothingSwept => {
                vec![self.act(
                    BACKUP,
                    &[(At::Archive, Interrupt), (At::Clean, FaultKind::Reboot(LONG))],
                )]
            }
            Planted::SwapOutlivesUndo => vec![self.act(RESTORE, &[(At::Swap, FaultKind::DiskHangs(LONG))])],
            Planted::KindsMixed => vec![self.act(Job::Backup(BackupKind::Config), &[])],
            Planted::UnfinishedStay => vec![self.act(BACKUP, &[(At::Stop, CentreDies)])],
            Planted::RecoveryUnreported => vec![
                self.act(BACKUP, &meddled),
                Act {
                    store_fails: vec![(self.0.usize(..24), StoreFault::Fails)],
                    ..Act::quiet(Job::Recover, 30)
                },
            ],
            _ => return None,
        })
    }

    /// A command whose faults each strike any node, at one of these operations of a kind.
    fn among(&mut self, job: Job, faults: [(At, Range<u64>, FaultKind); 2]) -> Act {
        let drawn = |(at, among, what): (At, Range<u64>, FaultKind)| {
            let who = Who::Node(self.0.usize(..9));
            (When::Nth(at, self.0.u64(among)), Fault { who, what })
        };
        Act {
            troubles: faults.map(drawn).into(),
            ..Act::quiet(job, 30)
        }
    }

    /// A command whose faults all strike one node.
    fn act(&mut self, job: Job, faults: &[(At, FaultKind)]) -> Act {
        let who = Who::Node(self.0.usize(..9));
        let timed = |&(at, what): &(At, FaultKind)| (When::Nth(at, self.0.u64(..4)), Fault { who, what });
        Act {
            troubles: faults.iter().map(timed).collect(),
            ..Act::quiet(job, 30)
        }
    }
}
