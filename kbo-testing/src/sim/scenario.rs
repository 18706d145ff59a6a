//! Scenarios: a cluster, the commands for kbo, and the faults that occur meanwhile. One seed determines all of it.

use std::time::Duration;

use kbo_core::agent::Operation as Asked;
use kbo_core::manifest::BackupKind;
use kbo_core::plan::Mode;
use kbo_core::run::machine::Operation;

use super::draws::{act, between_operations, shape, with_what_it_needs};
use super::topic::{Mishap, SingleTopic};
use crate::Shape;

/// A scenario for one play.
#[derive(Debug, Clone)]
pub struct Scenario {
    /// Shape of the cluster.
    pub shape: Shape,
    /// Restart policy of all containers.
    pub policy: &'static str,
    /// Time that Kafka takes after a start until it listens.
    pub boots_in: Duration,
    /// Whether the log dirs are mount points.
    pub on_mounts: bool,
    /// Whether backups expire at once, so that every rotation deletes all that it may.
    pub expires: bool,
    /// Mode of the backups.
    pub mode: Mode,
    /// If set, restores are held and proven, and the brokers lack so many records of each partition.
    pub lacks: Option<i64>,
    /// If set, the restore is that of one topic.
    pub topic: Option<SingleTopic>,
    /// If set, restores link what the nodes have, and Kafka truncates that on so many of them.
    pub cuts: Option<usize>,
    /// Whether the companions are Streams applications.
    pub has_streams: bool,
    /// Whether every start wipes a node.
    pub wipes: bool,
    /// Whether kbo doubts these starts. In a mount point they then remove its files too.
    pub is_doubted: bool,
    /// The commands for kbo, in order.
    pub acts: Vec<Act>,
    /// Determines the order of tasks that are ready at the same time.
    pub order: u64,
}

/// One command for kbo, with its circumstances.
#[derive(Debug, Clone)]
pub struct Act {
    /// The command that kbo gets.
    pub job: Job,
    /// Pause before it, in seconds.
    pub after: u64,
    /// The faults, with their times.
    pub troubles: Vec<(When, Fault)>,
    /// Numbers of the store's operations that fail.
    pub store_fails: Vec<(usize, StoreFault)>,
    /// A second centre that works at the same time.
    pub beside: Option<Beside>,
}

/// A centre with its own store, which knows nothing about the first one.
#[derive(Debug, Clone, Copy)]
pub struct Beside {
    /// Seconds after the command of the first centre.
    pub after: u64,
    /// Its command, which never changes data.
    pub job: Job,
}

/// A command for kbo.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Job {
    /// `kbo backup`
    Backup(BackupKind),
    /// `kbo restore latest`
    Restore {
        /// `--keep-previous`
        keep: bool,
    },
    /// `kbo stop`, `kbo start`, `kbo restart`
    Power(Operation),
    /// `kbo restart --rolling`
    Rolling,
    /// `kbo recover`
    Recover,
    /// The same, with a kbo.toml that lacks the first node
    RecoverWithoutFirst,
    /// The same, with a kbo.toml that has an unreachable node of another name in its place
    RecoverWithFirstReplaced,
    /// `kbo rotate`
    Rotate,
    /// `kbo previous restore` of the most recently replaced data
    GoBack,
    /// `kbo pin` of the newest backup
    Pin,
    /// `kbo run`
    Create {
        /// `--recreate`
        recreate: bool,
    },
    /// `kbo remove`
    Remove,
    /// `kbo format --yes-delete-data`
    Format,
    /// `kbo certs deploy`
    Deploy,
    /// Producers write. kbo does nothing.
    Produce,
}

/// The operation of the act at which a fault occurs, or its time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum When {
    /// By its number among all operations, counted from 0.
    Number(u64),
    /// By its number among operations of one kind, counted from 0.
    Nth(Asked, u64),
    /// This long after the command began, whatever anybody is waiting for then.
    After(Duration),
    /// This long after the first fault of the act. The centre may be dead by then, and the agents on their own.
    AfterFault(Duration),
}

/// A fault and its target.
#[derive(Debug, Clone)]
pub struct Fault {
    /// The target.
    pub who: Who,
    /// What happens to the target.
    pub what: FaultKind,
}

/// The target of a fault.
#[derive(Debug, Clone, Copy)]
pub enum Who {
    /// The node of the current operation; the first node if the fault is timed.
    OfTheOperation,
    /// A fixed node, by its number.
    Node(usize),
}

/// The fault itself.
#[derive(Debug, Clone, Copy)]
#[expect(missing_docs, reason = "the names are self-explanatory")]
pub enum FaultKind {
    Cut,
    HalfOpen,
    Away(Duration),
    Slow(Duration),
    AnswerLost,
    Reboot(Duration),
    AgentsKilled,
    AgentsKilledAfter(Duration),
    EngineRestarts(Duration),
    EngineHangs(Duration),
    ContainerDies,
    RefusesToStart(Duration),
    EndsLikeAJob(Duration),
    StopsSlowly,
    DiskFull(Duration),
    DiskHangs(Duration),
    WorkUnreadable(Duration),
    NodeClock(i64),
    CentreClock(i64),
    OperatorStops,
    OperatorStarts,
    OperatorStartsAndStops,
    /// Only for moments after which kbo looks at the node again. It has to report the stop, and to respect it.
    OperatorStopsInView,
    StoreFull,
    Interrupt,
    CentreDies,
    CentreLosesPower,
    CentreFrozen(Duration),
    NeverInSync(Duration),
    LinksRefused,
    BitFlips,
    FreezesLate(Duration),
    CannotFreeze(Duration),
    OperatorPauses(Duration),
}

/// A fault of the store.
#[derive(Debug, Clone, Copy)]
pub enum StoreFault {
    /// One operation fails.
    Fails,
    /// The disk hangs, and the store gives up.
    Hangs,
    /// The next chunk is written incompletely without an error.
    WritesShort,
}

impl Job {
    /// The kind of backup that it makes.
    pub(super) fn makes_backup(self) -> Option<BackupKind> {
        match self {
            Job::Backup(kind) => Some(kind),
            _ => None,
        }
    }

    /// Whether a person has requested the start of nodes that are down.
    pub(super) fn starts_what_is_down(self) -> bool {
        matches!(self, Job::Create { .. } | Job::Power(Operation::Start))
    }
}

impl Act {
    /// Creates an act without faults.
    pub(super) fn quiet(job: Job, after: u64) -> Self {
        Self {
            job,
            after,
            troubles: vec![],
            store_fails: vec![],
            beside: None,
        }
    }

    /// Whether there are no faults and no second centre.
    pub(super) fn is_calm(&self) -> bool {
        self.is_faultless() && self.beside.is_none()
    }

    /// Whether there are no faults.
    pub(super) fn is_faultless(&self) -> bool {
        self.troubles.is_empty() && self.store_fails.is_empty()
    }

    /// Whether a container does not come up, and its start may lack a record because the store hangs or kbo is suspended.
    pub(super) fn fail_unrecorded(acts: &[Self]) -> bool {
        let has = |act: &Self, is_it: fn(&FaultKind) -> bool| act.troubles.iter().any(|(_, fault)| is_it(&fault.what));
        let mut since_refusal =
            (acts.iter()).skip_while(|act| !has(act, |what| matches!(what, FaultKind::RefusesToStart(_))));
        since_refusal.any(|act| {
            act.store_fails.iter().any(|(_, how)| matches!(how, StoreFault::Hangs))
                || has(act, |what| matches!(what, FaultKind::CentreFrozen(_)))
        })
    }

    /// Whether the only faults are lost connections during repeatable requests. They must not make a run fail.
    pub(super) fn must_succeed(&self) -> bool {
        let is_harmless = |(when, befallen): &(When, Fault)| {
            let at = matches!(when, When::Nth(Asked::Kafka, _)) && matches!(befallen.who, Who::OfTheOperation);
            at && matches!(befallen.what, FaultKind::Cut)
        };
        self.beside.is_none() && self.store_fails.is_empty() && self.troubles.iter().all(is_harmless)
    }

    /// Whether the faults only affect the centre and the connections. The nodes' leases then undo unfinished runs.
    pub(super) fn leaves_nodes_alone(&self) -> bool {
        use FaultKind::{AnswerLost, CentreDies, CentreFrozen, CentreLosesPower, Cut, HalfOpen, Slow};
        let is_far = |what| {
            matches!(
                what,
                AnswerLost | CentreDies | CentreFrozen(_) | CentreLosesPower | Cut | HalfOpen | Slow(_)
            )
        };
        self.store_fails.is_empty() && self.troubles.iter().all(|(_, befallen)| is_far(befallen.what))
    }
}

impl Scenario {
    /// Creates the scenario of a seed.
    pub fn of(seed: u64) -> Self {
        let mut dice = fastrand::Rng::with_seed(seed);
        let acts = dice.usize(1..5);
        let mut acts: Vec<Act> = (0..acts).flat_map(|_| with_what_it_needs(act(&mut dice))).collect();
        if dice.u8(..4) > 0 {
            // Most plays start with an undisturbed backup. Otherwise there would be nothing to restore.
            acts.insert(0, Act::quiet(Job::Backup(BackupKind::Cluster), 60));
        }
        Self {
            shape: shape(&mut dice),
            lacks: None,
            cuts: None,
            has_streams: false,
            wipes: false,
            is_doubted: false,
            topic: None,
            policy: ["no", "no", "unless-stopped", "always"][dice.usize(..4)],
            boots_in: Duration::from_secs([2, 2, 2, 150][dice.usize(..4)]),
            on_mounts: false,
            expires: false,
            mode: Mode::Cold,
            acts,
            order: dice.u64(..),
        }
    }

    /// The same on a cluster that may stop and start several nodes at once. This is drawn separately, so that existing
    /// seeds still find the planted faults.
    #[must_use]
    pub fn in_groups(mut self, seed: u64) -> Self {
        let mut dice = fastrand::Rng::with_seed(!seed);
        self.shape.parallel = [1, 1, 2, 3][dice.usize(..4)];
        self.shape.racks = [0, 2][dice.usize(..2)];
        self
    }
}

impl Scenario {
    /// The scenario of a seed, with all kinds of faults and commands.
    pub fn played(seed: u64) -> Self {
        Self::basic(seed).widened(seed).expiring(seed)
    }

    /// The same with holds and proofs. In one of four the proof fails.
    pub fn proven(seed: u64) -> Self {
        Self {
            lacks: Some(i64::from((seed / 4).is_multiple_of(4))),
            ..Self::played(seed)
        }
    }

    /// The restore of one topic. Most are interrupted or die, so that further faults strike their undo and their recovery.
    pub fn of_a_topic(seed: u64) -> Self {
        let mut dice = fastrand::Rng::with_seed(seed.rotate_left(48) ^ 0x70b1);
        let [mut restore, recover] = [Job::Restore { keep: false }, Job::Recover].map(|job| {
            let mut act = Act {
                job,
                beside: None,
                ..act(&mut dice)
            };
            let mut troubles = act.troubles.iter_mut();
            if let Some((when, _)) = troubles.next().filter(|_| dice.bool()) {
                *when = When::Nth(Asked::Topics, dice.u64(..90));
            }
            act
        });
        let at = When::Nth(
            [Asked::Stop, Asked::Swap, Asked::Start, Asked::Start][dice.usize(..4)],
            dice.u64(..3),
        );
        let ends = [FaultKind::Interrupt, FaultKind::Interrupt, FaultKind::CentreDies];
        let end = ends.get(dice.usize(..4)).map(|&what| {
            (
                at,
                Fault {
                    who: Who::OfTheOperation,
                    what,
                },
            )
        });
        restore.troubles.extend(end);
        let mishap = [Mishap::Polluted, Mishap::Deleted, Mishap::Recreated][dice.usize(..3)];
        Self {
            lacks: Some(0),
            topic: Some(SingleTopic {
                mishap,
                rate: [0, 2, 10, 50][dice.usize(..4)],
            }),
            acts: vec![Act::quiet(Job::Backup(BackupKind::Cluster), 60), restore, recover],
            ..Self::of(seed).in_groups(seed)
        }
    }

    /// [`Scenario::played`] with faults only at operations, and without `kbo start`, mount points and expiry. One in four has instant backups.
    pub fn basic(seed: u64) -> Self {
        let scenario = Self::of(seed).in_groups(seed);
        match seed % 4 {
            3 => scenario.instantly(),
            _ => scenario,
        }
    }

    /// Adds mount points, `kbo start`, and faults between the operations, each to some scenarios. They have dice of their
    /// own, so that [`Scenario::basic`] stays what it is for every seed.
    fn widened(mut self, seed: u64) -> Self {
        let mut dice = fastrand::Rng::with_seed(seed.rotate_left(32) ^ 0x5eed);
        self.on_mounts = dice.u8(..4) == 0;
        if dice.u8(..8) == 0 {
            let start = Act {
                job: Job::Power(Operation::Start),
                ..act(&mut dice)
            };
            // Otherwise it finds what the acts before it have left down, if anything.
            let stop = dice.bool().then(|| Act::quiet(Job::Power(Operation::Stop), 30));
            let at = dice.usize(1..=self.acts.len());
            self.acts.splice(at..at, stop.into_iter().chain([start]));
        }
        // Two central machines do not survive all of these: `orchestrator/run/claim.rs` of kbo-core says which.
        if self.acts.iter().any(|act| act.beside.is_some()) {
            return self;
        }
        for act in self.acts.iter_mut().skip(1).filter(|act| act.job != Job::Produce) {
            act.troubles.extend(between_operations(&mut dice));
        }
        self
    }

    /// Lets the backups of one scenario in four expire at once. Such a scenario ends with pins, backups or rotations, which
    /// would otherwise rarely find anything to delete.
    fn expiring(mut self, seed: u64) -> Self {
        let mut dice = fastrand::Rng::with_seed(seed.rotate_left(16) ^ 0xda75);
        self.expires = dice.u8(..4) == 0;
        if self.expires {
            let backup = Job::Backup([BackupKind::Cluster, BackupKind::Config][dice.usize(..2)]);
            let first = [Job::Pin, Job::Rotate][dice.usize(..2)];
            for job in [first, backup] {
                let store_fails = act(&mut dice).store_fails;
                self.acts.push(Act {
                    store_fails,
                    ..Act::quiet(job, 30)
                });
            }
        }
        self
    }

    pub(super) fn nodes(&self) -> u64 {
        (self.shape.controllers + self.shape.combined + self.shape.brokers) as u64
    }

    /// The same with instant backups. Faults at a stop, a proof, a snapshot or a start of a backup occur while its nodes
    /// are linked, frozen, thawed or kept instead. Faults of stops and starts become those of a freeze.
    #[must_use]
    pub fn instantly(mut self) -> Self {
        self.mode = Mode::Instant;
        let nodes = self.nodes();
        let backups = self
            .acts
            .iter_mut()
            .filter(|act| act.job == Job::Backup(BackupKind::Cluster));
        for (when, befallen) in backups.flat_map(|act| &mut act.troubles) {
            let step = match when {
                When::Nth(Asked::Stop, at) => Some((0, *at)),
                When::Nth(Asked::ProveClean, at) => Some((1, *at)),
                When::Nth(Asked::Snapshot, at) => Some((2, *at)),
                When::Nth(Asked::Start, at) => Some((3, *at)),
                _ => None,
            };
            if let Some((step, at)) = step {
                *when = When::Nth(Asked::Fence, step * nodes + at % nodes);
            }
            befallen.what = match befallen.what {
                FaultKind::StopsSlowly => FaultKind::FreezesLate(Duration::from_secs(5)),
                FaultKind::RefusesToStart(time) => FaultKind::CannotFreeze(time),
                FaultKind::OperatorStarts => FaultKind::OperatorPauses(Duration::from_secs(20)),
                what => what,
            };
        }
        self
    }
}
