//! Faults that the simulation must find. They are planted in the production code, one at a time, to prove that the
//! simulation would catch the same mistake in earnest.
//!
//! They exist only with the feature `planted`, and only tests activate them.

macro_rules! faults {
    ($($name:ident($seed:expr): $what:literal,)*) => {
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

            /// A seed of the simulation that finds it; `None` if no seed is known.
            pub fn found_by(self) -> Option<u64> {
                match self {
                    $(Planted::$name => $seed,)*
                }
            }
        }
    };
}

faults! {
    ReconnectTakesNothing(Some(2860)): "an agent whose client comes again does not take the run's lease from the agent before it",
    LostLeaseUnnoticed(Some(1149)): "a run whose lease is gone goes on",
    FiredLeaseGoesOn(Some(1495)): "a run takes a lease back that an agent has begun to undo, and goes on",
    UndoneAloneUnknown(Some(364)): "a run whose nodes have undone it alone undoes it once more",
    UndoUnbound(None): "an undo goes on though the nodes have undone the run alone meanwhile",
    BrokersBackUnnoticed(Some(9775)): "controllers stop though a broker has put itself back",
    RunsByName(None): "a lease is a run's own if it has the run's name, whose ever it is",
    TwoUndoers(None): "an agent undoes a lease that somebody has taken from it",
    NotSwappedBackAlone(Some(129)): "an agent that undoes starts the node on the restored data",
    SwapNotInLease(Some(42)): "a swap is not noted in the lease",
    LeaseOutlivesItsEnd(Some(29)): "a lease that is given up stays, and fires",
    AgreementForgotten(None): "an agent swaps back what all nodes have agreed to keep",
    LeaseStartsAnything(Some(0)): "an agent starts what somebody else has stopped",
    NoGrace(Some(336)): "an agent undoes as soon as it has lost its client",
    StopTakesNoLease(Some(2156)): "a stop is not noted in the lease",
    DeadAreLeft(Some(71)): "what dead agents have left to undo is not undone",
    OrphansOfTheLiving(Some(2200)): "a sweep takes work folders that leases speak of",
    NoIntents(Some(0)): "a step is not journalled before it is taken",
    BrokersFirst(Some(3)): "brokers start before the controllers",
    ControllersStopFirst(Some(0)): "controllers stop before the brokers",
    NoWaitForQuorum(Some(6)): "nobody waits for the quorum",
    NothingSwappedBack(Some(129)): "an undo leaves restored data in place",
    StartedThoughDownBefore(Some(73)): "an undo starts what was down when the run came",
    OthersStopsIgnored(Some(553)): "a run starts again what somebody else has stopped",
    VoidSnapshotKept(Some(0)): "a node that was started in the window is backed up all the same",
    NoPointOfNoReturn(Some(29)): "nodes agree to keep restored data, and are never told that all did",
    DoneThoughFailed(Some(0)): "a run that was undone says that it is done",
    DeadRunsForgotten(Some(233)): "a run begins on top of what a dead one has left",
    StopUndoneAfterAll(Some(2053)): "a stop whose last line is missing is undone by the next run",
    ReadyForgotten(None): "a start that finds its container running makes it count as not ready yet",
    EndedAgainUntold(None): "a container that ends again after an undo has started it is not told",
    RollingWithoutQuorum(Some(3)): "a rolling restart begins without a quorum",
    RotatedToNothing(Some(0)): "a rotation removes what it was to keep",
    AttentionUntold(Some(0)): "what others did to the cluster is not told",
    ReplacedGoAtOnce(Some(1)): "replaced data go before their nodes are proven ready",
    OldBesideNew(Some(748)): "nodes start while others may still run on restored data",
    NothingSwept(Some(5)): "work folders are not swept",
    JournalLeftOpen(Some(0)): "a journal is not closed",
    VoidFenceKept(Some(17)): "an instant backup is kept though a node had to thaw before all were frozen",
    ThawedEarly(Some(17)): "a node is thawed before all were frozen",
    BarrierByClocks(Some(17)): "nodes are thawed when all should be frozen by the clock",
    SwitchNeverFires(Some(104)): "the switch that thaws a node never fires",
    ControllersStopForTheDead(Some(71)): "a controller stops for a dead run of another centre while brokers run",
    RecoveryUnreported(Some(95)): "a recovery whose store fails does not report the runs that it has ended",
    SwapOutlivesUndo(Some(4)): "a swap that hangs takes effect after another agent has undone the run",
    UnfinishedStay(Some(0)): "an unfinished backup is not removed",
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
pub(crate) const fn is(_: Planted) -> bool {
    false
}
