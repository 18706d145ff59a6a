//! The runbook: what each operation does and checks, from top to bottom.
//!
//! A plan records the steps of each section. Its checks follow from the operation, so no journal has them.

use super::checks::Check::{self, *};
use super::work::Work;
use super::{Plan, PlannedPhase, Step};
use crate::ids::RunId;
use crate::run::machine::{Operation, Phase};

/// If the plan's safeguard asks for it, the archives and the commit come before the start.
const COLD_BACKUP: &[Section] = &[
    STOP,
    // Make sure that every node has stopped cleanly.
    Section::new(Phase::Proving, |work| work.prove()),
    SNAPSHOT.after(&[SnapshotsAtRest]),
    START,
    SETTLE,
    ARCHIVE.before(&[ShareLock]),
    COMMIT,
    CLEAN.manner(Manner::Unpinning),
];

const INSTANT_BACKUP: &[Section] = &[
    // Link the files. The cluster runs.
    Section::new(Phase::Linking, |work| work.link()),
    // Freeze all nodes at one instant, take what has changed since, and thaw them.
    Section::new(Phase::Freezing, |_| vec![Step::Fence]),
    ARCHIVE.before(&[ShareLock]),
    COMMIT,
    CLEAN.manner(Manner::Unpinning),
];

const HOT_BACKUP: &[Section] = &[SNAPSHOT, ARCHIVE, COMMIT, CLEAN.manner(Manner::Unpinning)];

const RESTORE: &[Section] = &[
    // Unpack the backup beside the live data, and verify it. The cluster runs.
    Section::new(Phase::Staging, |work| work.stage())
        .before(&[NoteSources])
        .manner(Manner::Watched),
    STOP.before(&[RecallRestore, ReadProducerIds]),
    SWAP.before(&[AllAtRest, RecordsSaved])
        .after(&[CompanionsStayDown, NoMixedData]),
    // Its steps include the proof that Kafka serves the backup.
    START
        .before(&[ReadRestored, UndoDeadRuns, BrokersWait, AmendMetadata])
        .after(&[UnprovenWiped, RestoredCompanionsRun, NoteUnproven, PointOfNoReturn])
        .on_failure(&[ForgetStarts, RestoredWiped]),
    SETTLE.after(&[
        RecordsKept,
        NoteUnproven,
        TopicsGrown,
        CompanionsRun,
        PortsKept,
        StateAside,
    ]),
    CLEAN,
];

const STOP_NODES: &[Section] = &[STOP.guards(&[StoppedStayDown, NoNewBroker])];

const START_NODES: &[Section] = &[
    START.before(&[RecallRestore, UndoDeadRuns, BrokersWait, RecordsSaved, AmendMetadata]),
    SETTLE.after(&[RecordsKept, NoteUnproven, CompanionsReached, CompanionsRun, AllStarted]),
];

const RESTART: &[Section] = &[
    STOP.guards(&[StoppedStayDown, NoNewBroker]),
    START.before(&[UndoDeadRuns, BrokersWait, RecordsSaved, AmendMetadata]),
    SETTLE,
];

const ROLLING_RESTART: &[Section] = &[
    // Restart one node at a time, each ready and every ISR whole before the next.
    Section::new(Phase::Rolling, |work| work.roll())
        .guards(&[QuorumSurvives])
        .turns(&[NoReformat, RecordsKept])
        .after(&[PortsKept]),
];

const CREATE: &[Section] = &[
    STOP,
    // Create containers. A container that is replaced is set aside.
    Section::new(Phase::Creating, |work| work.create()).before(&[RecordsSaved]),
    START,
    SETTLE,
    CLEAN,
];

const REMOVE: &[Section] = &[
    STOP,
    // Remove containers. Their data stay.
    Section::new(Phase::Removing, |work| work.remove()),
];

const FORMAT: &[Section] = &[
    // Format new log dirs beside those in place. The nodes are down.
    Section::new(Phase::Formatting, |work| work.format()),
    SWAP.after(&[NoteUnproven, PointOfNoReturn]),
    CLEAN,
];

/// Stop the companions and then the brokers, last to first, then the controllers. The cluster is down from here on.
const STOP: Section = Section::new(Phase::Stopping, |work| work.stopping())
    .before(&[RecallRestore])
    .guards(&[StoppedStayDown]);

/// Take the snapshots: hardlinks, in milliseconds.
const SNAPSHOT: Section = Section::new(Phase::Snapshotting, |work| work.snapshot());

/// Replace the live data with the staged data: one rename per directory. The previous data are kept.
const SWAP: Section = Section::new(Phase::Swapping, |work| work.swap());

/// Start the controllers, wait for their quorum, then start the brokers one by one. The cluster is up again.
const START: Section =
    Section::new(Phase::Starting, |work| work.comeback().0).before(&[UndoDeadRuns, BrokersWait, AmendMetadata]);

/// Wait until every partition has its leader and its ISR. Then start the companions; those with data have come before.
const SETTLE: Section = Section::new(Phase::Settling, |work| work.comeback().1)
    .before(&[NoReformat])
    .after(&[RecordsKept, NoteUnproven, CompanionsRun, PortsKept]);

/// Stream the archives into the store. Each node's snapshot goes as soon as its archives are durable.
const ARCHIVE: Section = Section::new(Phase::Archiving, |work| work.archive()).manner(Manner::Watched);

/// Write the manifest: from here on there is a backup.
const COMMIT: Section = Section::new(Phase::Committing, |_| vec![Step::Commit]);

/// Remove the work folders, and the replaced data unless it is kept.
const CLEAN: Section = Section::new(Phase::Cleaning, |work| work.clean()).manner(Manner::Sweeping);

/// One phase of an operation.
pub(crate) struct Section {
    phase: Phase,
    pub(crate) before: &'static [Check],
    steps: fn(&Work<'_>) -> Vec<Step>,
    /// Before each stop of a controller.
    pub(crate) guards: &'static [Check],
    /// After each node's turn in a rolling restart.
    pub(crate) turns: &'static [Check],
    pub(crate) manner: Manner,
    pub(crate) after: &'static [Check],
    /// Before the undo, if the phase has failed or was interrupted.
    pub(crate) on_failure: &'static [Check],
}

/// How the steps of a section are taken.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Manner {
    /// The first failure ends the phase.
    Strict,
    /// So does a disk that runs full. A snapshot that cannot be removed does not: that is tried again at the end.
    Watched,
    /// A failure is only a warning, since the next run cleans up.
    Sweeping,
    /// The same, for the snapshots that are still there.
    Unpinning,
}

impl Section {
    /// The section of an operation for this phase, if it has one.
    pub(crate) fn of(operation: Operation, phase: Phase) -> Option<&'static Self> {
        sections(operation).iter().find(|section| section.phase == phase)
    }

    const fn new(phase: Phase, steps: fn(&Work<'_>) -> Vec<Step>) -> Self {
        Self {
            phase,
            before: &[],
            steps,
            guards: &[],
            turns: &[],
            manner: Manner::Strict,
            after: &[],
            on_failure: &[],
        }
    }

    const fn before(self, before: &'static [Check]) -> Self {
        Self { before, ..self }
    }

    const fn guards(self, guards: &'static [Check]) -> Self {
        Self { guards, ..self }
    }

    const fn turns(self, turns: &'static [Check]) -> Self {
        Self { turns, ..self }
    }

    const fn manner(self, manner: Manner) -> Self {
        Self { manner, ..self }
    }

    const fn after(self, after: &'static [Check]) -> Self {
        Self { after, ..self }
    }

    const fn on_failure(self, on_failure: &'static [Check]) -> Self {
        Self { on_failure, ..self }
    }
}

fn sections(operation: Operation) -> &'static [Section] {
    match operation {
        Operation::ColdBackup => COLD_BACKUP,
        Operation::InstantBackup => INSTANT_BACKUP,
        Operation::HotBackup => HOT_BACKUP,
        Operation::Restore => RESTORE,
        Operation::Stop => STOP_NODES,
        Operation::Start => START_NODES,
        Operation::Restart => RESTART,
        Operation::RollingRestart => ROLLING_RESTART,
        Operation::Create => CREATE,
        Operation::Remove => REMOVE,
        Operation::Format => FORMAT,
    }
}

impl Plan {
    /// The plan that does this work.
    pub(super) fn of(run: RunId, work: &Work<'_>) -> Self {
        let phases = sections(work.operation).iter().map(|section| PlannedPhase {
            phase: section.phase,
            steps: (section.steps)(work),
        });
        let plan = Self::new(run, work.operation, phases.collect());
        let names = work.cluster.companions().iter().map(|companion| companion.name.clone());
        let companions = names
            .filter(|name| plan.steps().any(|step| step.node() == Some(name)))
            .collect();
        let unready = work.unready.intersection(&work.started);
        let notes = unready.map(|name| format!("{name} is up but not ready: its start is only a wait"));
        Self {
            companions,
            streams: work.streams.clone(),
            notes: notes.collect(),
            ..plan
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_runbook_has_every_phase_of_every_operation_in_its_order() {
        for operation in Operation::ALL {
            let phases: Vec<Phase> = sections(operation).iter().map(|section| section.phase).collect();
            assert_eq!(phases, operation.phases()[1..], "{operation:?}");
        }
    }
}
