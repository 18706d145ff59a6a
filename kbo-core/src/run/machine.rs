//! The phases of a run and the permitted transitions between them.

use serde::{Deserialize, Serialize};

/// Phase of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// Not begun.
    Idle,
    /// Checking nodes and store; nothing is changed.
    Preflight,
    /// Unpacking a backup beside the live data; the cluster runs.
    Staging,
    /// Stopping nodes: brokers last to first, then controllers last to first.
    Stopping,
    /// Checking that every node stopped cleanly.
    Proving,
    /// Taking the snapshots.
    Snapshotting,
    /// Linking files for an instant backup; the cluster runs.
    Linking,
    /// Freezing all nodes for an instant; the cluster stands still for some milliseconds.
    Freezing,
    /// Replacing the live data with the staged data.
    Swapping,
    /// Starting nodes: controllers first to last, then brokers, each until it is ready.
    Starting,
    /// Creating containers.
    Creating,
    /// Removing containers.
    Removing,
    /// Restarting one node at a time while the cluster serves. Each node must be ready and every ISR complete before
    /// the next restarts.
    Rolling,
    /// Formatting new log dirs beside the live ones.
    Formatting,
    /// Waiting until every ISR is complete; the cluster serves.
    Settling,
    /// Streaming archives from the snapshots to the store; the cluster runs.
    Archiving,
    /// Writing the manifest.
    Committing,
    /// Removing snapshots, staged data and replaced data.
    Cleaning,
    /// Undoing after a failure or an interruption.
    Undoing,
    /// Finished successfully.
    Done,
    /// Failed or interrupted; the cluster is as it was found.
    RolledBack,
    /// Refused by preflight; nothing was changed.
    Refused,
    /// The undo failed; the operator has to act.
    Stuck,
}

impl std::fmt::Display for Phase {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Phase::Idle => "idle",
            Phase::Preflight => "preflight",
            Phase::Staging => "staging",
            Phase::Stopping => "stopping",
            Phase::Proving => "proving",
            Phase::Snapshotting => "snapshotting",
            Phase::Linking => "linking",
            Phase::Freezing => "freezing",
            Phase::Swapping => "swapping",
            Phase::Starting => "starting",
            Phase::Creating => "creating",
            Phase::Removing => "removing",
            Phase::Rolling => "rolling",
            Phase::Formatting => "formatting",
            Phase::Settling => "settling",
            Phase::Archiving => "archiving",
            Phase::Committing => "committing",
            Phase::Cleaning => "cleaning",
            Phase::Undoing => "undoing",
            Phase::Done => "done",
            Phase::RolledBack => "rolled back",
            Phase::Refused => "refused",
            Phase::Stuck => "stuck",
        })
    }
}

/// The kind of run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Operation {
    /// A backup of data that stops the cluster.
    ColdBackup,
    /// A backup of configuration alone, while the cluster runs.
    HotBackup,
    /// A backup that freezes all nodes for an instant instead of stopping them.
    InstantBackup,
    /// Replace the data or the configuration of nodes with those of a backup.
    Restore,
    /// Stop nodes, and leave them stopped.
    Stop,
    /// Start nodes.
    Start,
    /// Stop nodes and start them again.
    Restart,
    /// Restart one node at a time while the cluster serves.
    RollingRestart,
    /// Create missing containers, replace those that were chosen for it, and start them. The command is `kbo run`, as with Docker,
    /// and journals and `--json` use that name.
    #[serde(rename = "run")]
    Create,
    /// Stop nodes and remove their containers.
    Remove,
    /// Format the log dirs of a stopped cluster.
    Format,
}

impl Operation {
    /// Every operation, for code that has to cover each.
    pub const ALL: [Self; 11] = [
        Operation::ColdBackup,
        Operation::HotBackup,
        Operation::InstantBackup,
        Operation::Restore,
        Operation::Stop,
        Operation::Start,
        Operation::Restart,
        Operation::RollingRestart,
        Operation::Create,
        Operation::Remove,
        Operation::Format,
    ];

    /// Whether the operation produces a backup.
    pub fn makes_backup(self) -> bool {
        matches!(
            self,
            Operation::ColdBackup | Operation::HotBackup | Operation::InstantBackup
        )
    }
}

/// How a backup gets consistent data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    /// Stop the cluster in order and start it again.
    #[default]
    Cold,
    /// Freeze all Kafka processes at the same time, for some milliseconds.
    Instant,
}

/// An event that moves a run to its next phase.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Event {
    /// The first event of every run.
    Begin,
    /// All steps of the phase are done.
    PhaseDone,
    /// Preflight refused the run.
    PreflightRefused,
    /// A step of the current phase failed, and is not tried again.
    StepFailed,
    /// The operator interrupted the run.
    Interrupted,
    /// No step of the undo is left.
    UndoDone,
    /// A step of the undo failed.
    UndoFailed,
}

/// An event that cannot occur in this phase: a bug in kbo.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a {operation:?} run in phase {phase:?} cannot take the event {event:?}")]
pub struct IllegalTransition {
    /// Operation of the run.
    pub operation: Operation,
    /// Phase at the time of the event.
    pub phase: Phase,
    /// The event that the phase does not accept.
    pub event: Event,
}

impl Operation {
    /// The phases of a successful run in order, without `Idle` and `Done`.
    pub fn phases(self) -> &'static [Phase] {
        use Phase::*;
        match self {
            Operation::ColdBackup => &[
                Preflight,
                Stopping,
                Proving,
                Snapshotting,
                Starting,
                Settling,
                Archiving,
                Committing,
                Cleaning,
            ],
            Operation::HotBackup => &[Preflight, Snapshotting, Archiving, Committing, Cleaning],
            Operation::InstantBackup => &[Preflight, Linking, Freezing, Archiving, Committing, Cleaning],
            Operation::Restore => &[Preflight, Staging, Stopping, Swapping, Starting, Settling, Cleaning],
            Operation::Stop => &[Preflight, Stopping],
            Operation::Start => &[Preflight, Starting, Settling],
            Operation::Restart => &[Preflight, Stopping, Starting, Settling],
            Operation::RollingRestart => &[Preflight, Rolling],
            Operation::Create => &[Preflight, Stopping, Creating, Starting, Settling, Cleaning],
            Operation::Remove => &[Preflight, Stopping, Removing],
            Operation::Format => &[Preflight, Formatting, Swapping, Cleaning],
        }
    }
}

/// The phase that follows `phase` after `event`.
///
/// # Errors
/// [`IllegalTransition`] if the event cannot occur in this phase.
pub fn next(operation: Operation, phase: Phase, event: Event) -> Result<Phase, IllegalTransition> {
    next_in(operation.phases(), operation, phase, event)
}

/// The same for a run whose phases have this order.
pub(crate) fn next_in(
    phases: &[Phase],
    operation: Operation,
    phase: Phase,
    event: Event,
) -> Result<Phase, IllegalTransition> {
    use Event::*;
    let position = phases.iter().position(|p| *p == phase);
    match (phase, event, position) {
        (Phase::Idle, Begin, _) => Ok(phases[0]),
        (Phase::Preflight, PreflightRefused | StepFailed, Some(_)) => Ok(Phase::Refused),
        (Phase::Preflight, Interrupted, Some(_)) => Ok(Phase::RolledBack),
        (_, PhaseDone, Some(at)) => Ok(phases.get(at + 1).copied().unwrap_or(Phase::Done)),
        // The manifest is written, or the restored cluster is up. Only cleaning is left, and that is not worth an undo.
        (Phase::Cleaning, StepFailed | Interrupted, Some(_)) => Ok(Phase::Done),
        (_, StepFailed | Interrupted, Some(_)) => Ok(Phase::Undoing),
        (Phase::Undoing, UndoDone, _) => Ok(Phase::RolledBack),
        (Phase::Undoing, UndoFailed, _) => Ok(Phase::Stuck),
        _ => Err(IllegalTransition {
            operation,
            phase,
            event,
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_undisturbed_run_passes_its_phases_in_order() {
        for operation in Operation::ALL {
            let mut phase = next(operation, Phase::Idle, Event::Begin).unwrap();
            for expected in operation.phases() {
                assert_eq!(phase, *expected);
                phase = next(operation, phase, Event::PhaseDone).unwrap();
            }
            assert_eq!(phase, Phase::Done);
        }
    }

    #[test]
    fn a_failure_after_preflight_is_undone_and_before_it_touches_nothing() {
        for operation in Operation::ALL {
            for phase in operation.phases() {
                let after = next(operation, *phase, Event::StepFailed).unwrap();
                let expected = match phase {
                    Phase::Preflight => Phase::Refused,
                    Phase::Cleaning => Phase::Done,
                    _ => Phase::Undoing,
                };
                assert_eq!(after, expected, "{operation:?} {phase:?}");
            }
        }
        assert_eq!(
            next(Operation::Stop, Phase::Undoing, Event::UndoDone),
            Ok(Phase::RolledBack)
        );
        assert_eq!(
            next(Operation::Stop, Phase::Undoing, Event::UndoFailed),
            Ok(Phase::Stuck)
        );
    }

    #[test]
    fn an_interrupted_preflight_has_nothing_to_undo() {
        for operation in Operation::ALL {
            assert_eq!(
                next(operation, Phase::Preflight, Event::Interrupted),
                Ok(Phase::RolledBack)
            );
        }
    }

    #[test]
    fn no_data_is_read_or_replaced_before_everything_is_stopped() {
        for (operation, touching) in [
            (Operation::ColdBackup, Phase::Snapshotting),
            (Operation::Restore, Phase::Swapping),
        ] {
            let phases = operation.phases();
            let at = |phase| phases.iter().position(|p| *p == phase).unwrap();
            assert!(at(Phase::Stopping) < at(touching) && at(touching) < at(Phase::Starting));
        }
    }

    #[test]
    fn ends_and_foreign_phases_take_no_event() {
        for operation in Operation::ALL {
            for phase in [Phase::Done, Phase::RolledBack, Phase::Refused, Phase::Stuck] {
                for event in [
                    Event::Begin,
                    Event::PhaseDone,
                    Event::StepFailed,
                    Event::UndoDone,
                    Event::Interrupted,
                ] {
                    assert!(next(operation, phase, event).is_err(), "{phase:?} {event:?}");
                }
            }
        }
        assert!(next(Operation::Stop, Phase::Swapping, Event::PhaseDone).is_err());
    }
}
