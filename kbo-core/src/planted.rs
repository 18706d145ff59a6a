//! Faults that the simulation must find. They are planted in the production code, one at a time, to prove that the
//! simulation would catch the same mistake in earnest.
//!
//! They exist only with the feature `planted`, and only tests activate them. kbo-testing has a seed for each.

macro_rules! faults {
    ($($name:ident: $what:literal,)*) => {
        /// A fault that can be planted.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Planted {
            $(#[doc = $what] $name,)*
        }

        impl Planted {
            /// All faults.
            pub const ALL: &[Planted] = &[$(Planted::$name),*];

            /// Description of the fault.
            pub fn what(self) -> &'static str {
                match self {
                    $(Planted::$name => $what,)*
                }
            }
        }
    };
}

faults! {
    ReconnectTakesNothing: "after a reconnect, the new agent does not take over the run's lease",
    LostLeaseUnnoticed: "a run continues after losing its lease",
    FiredLeaseGoesOn: "a run takes back a lease that an agent has begun to undo, and continues",
    UndoneAloneUnknown: "a run whose nodes have undone it alone undoes it once more",
    UndoUnbound: "an undo continues although the nodes have undone the run on their own",
    BrokersBackUnnoticed: "controllers stop although a broker has restarted itself",
    RunsByName: "a run takes any lease with its name, whoever owns it",
    TwoUndoers: "an agent undoes a lease that somebody has taken from it",
    NotSwappedBackAlone: "an agent that undoes starts the node on the restored data",
    SwapNotInLease: "a swap is not noted in the lease",
    LeaseOutlivesItsEnd: "a lease that is given up stays, and fires",
    AgreementForgotten: "an agent swaps back what all nodes have agreed to keep",
    LeaseStartsAnything: "an agent starts what somebody else has stopped",
    NoGrace: "an agent undoes as soon as it has lost its client",
    StopTakesNoLease: "a stop is not noted in the lease",
    DeadAreLeft: "the leases of dead agents are not undone",
    OrphansOfTheLiving: "a sweep removes work folders that have a lease",
    NoIntents: "a step is not journalled before it is taken",
    BrokersFirst: "brokers start before the controllers",
    ControllersStopFirst: "controllers stop before the brokers",
    NoWaitForQuorum: "nobody waits for the quorum",
    NothingSwappedBack: "an undo leaves restored data in place",
    StartedThoughDownBefore: "an undo starts a node that was down before the run",
    OthersStopsIgnored: "a run starts again what somebody else has stopped",
    VoidSnapshotKept: "a node that was started in the window is still backed up",
    NoPointOfNoReturn: "nodes agree to keep restored data, and are never told that all did",
    DoneThoughFailed: "a run that was undone says that it is done",
    DeadRunsForgotten: "a run begins before a dead one is undone",
    StopUndoneAfterAll: "a stop whose last line is missing is undone by the next run",
    ReadyForgotten: "a start that finds its container running makes it count as not ready yet",
    EndedAgainUntold: "a container that ends again after an undo has started it is not reported",
    RollingWithoutQuorum: "a rolling restart begins without a quorum",
    RotatedToNothing: "a rotation removes what it was to keep",
    KindsMixed: "a newer backup of the configuration displaces the last one with data",
    AttentionUntold: "what others did to the cluster is not reported",
    ReplacedGoAtOnce: "replaced data are deleted before their nodes are ready",
    OldBesideNew: "nodes start while others may still run on restored data",
    NothingSwept: "work folders are not swept",
    JournalLeftOpen: "a journal is not closed",
    VoidFenceKept: "an instant backup is kept though a node had to thaw before all were frozen",
    ThawedEarly: "a node is thawed before all were frozen",
    BarrierByClocks: "nodes are thawed when all should be frozen by the clock",
    SwitchNeverFires: "the switch that thaws a node never fires",
    ControllersStopForTheDead: "a controller stops for a dead run of another centre while brokers run",
    RecoveryUnreported: "a recovery whose store fails does not report the runs that it has ended",
    SwapOutlivesUndo: "a swap that hangs takes effect after another agent has undone the run",
    UnfinishedStay: "an unfinished backup is not removed",
    DownUnnamed: "a run that needs a person does not name all nodes that are down",
    LastVotersOneByOne: "the last combined nodes stop one by one, and the very last waits minutes for a quorum",
    StopOfTheDeadForgotten: "a container counts as running while the engine completes the stop of a dead agent",
    IntentTakenForStart: "somebody else's start and stop in the window is taken for the start that the run is about to make",
    ProofIgnored: "a restore is kept although Kafka does not serve it",
    UnprovenForgotten: "no start proves a restore onto stopped nodes",
    HeldTooLate: "retention is held only once the brokers run",
    ProducerIdsStay: "the producer ids are not moved on after a restore",
    NothingSetAside: "a topic is deleted before its partitions are set aside",
    UndoKeepsNoTopic: "an undo deletes or fills a topic without keeping what clients write to it",
    DisplacedUncompared: "an undo removes displaced partitions without looking for their records in the topics",
    LateRecordsDropped: "records written during a topic's restore are removed without a word",
    RetentionStaysOff: "an undo leaves a topic without its retention",
    NothingRepaired: "replaced data do not get back what Kafka has cut from a shared segment",
    CompanionsRunOn: "companions without data run on through a restore",
    CompanionUnawaited: "nobody waits for a companion",
    CompanionsLeftDown: "an undo does not start the companions",
    UndoneBehindCompanions: "a companion that has read restored data runs on through the undo",
    StateStays: "a Streams application keeps its state through a restore",
    MembersStay: "a companion has to wait for the members that a backup has left in its group",
    NothingRenewed: "the offsets of an old backup get no new period",
    WipedSnapshotDropped: "an agent removes the snapshot of a node that a start has wiped",
    StartUnguarded: "a node whose start is in doubt is started on the only copy of its records",
    StartBesideRestored: "an agent starts its node on the old data while a controller runs on restored data",
}

#[cfg(feature = "planted")]
thread_local! {
    static NOW: std::cell::Cell<Option<Planted>> = const { std::cell::Cell::new(None) };
}

/// Plants a fault in the current thread, or removes it.
#[cfg(feature = "planted")]
pub fn plant(fault: Option<Planted>) {
    NOW.set(fault);
}

/// Whether this fault is planted in the current thread.
#[cfg(feature = "planted")]
pub(crate) fn is(fault: Planted) -> bool {
    NOW.get() == Some(fault)
}

/// Without the feature nothing is planted.
#[cfg(not(feature = "planted"))]
pub(crate) fn is(_: Planted) -> bool {
    false
}
