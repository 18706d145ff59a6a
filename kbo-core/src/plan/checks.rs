//! What a run looks at and writes down between its steps. The runbook says when.
//!
//! A check is not journalled, and has no undo. Where one has to change a node, it takes a step.

use super::{Plan, Step};
use crate::run::machine::{Operation, Phase};

/// A check before or after the steps of a phase. One that fails ends the run like a failed step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Check {
    /// Tells the store which companions get restored data, and which backup the replaced data need.
    NoteSources,
    /// Takes what a proof needs from preflight, unless the run restores a whole cluster.
    RecallRestore,
    /// Reads the producer ids that the cluster has issued. Preflight is too early: staging may take hours.
    ReadProducerIds,
    /// Reads the settings of the swapped data, and what Kafka must serve of them.
    ReadRestored,
    /// Writes the holds into the restored metadata, and fences the brokers of an instant backup there. Swapping back undoes that.
    AmendMetadata,
    /// Before a controller stops: no node has come back by its own agent.
    StoppedStayDown,
    /// Before a controller stops: nobody has started a broker that was down.
    NoNewBroker,
    /// Before a controller stops: the others are a quorum.
    QuorumSurvives,
    /// No node was started between its stop and its snapshot.
    SnapshotsAtRest,
    /// The records are in the store, if a start could wipe every copy on the nodes.
    RecordsSaved,
    /// Stops again what others have started before the swaps.
    AllAtRest,
    /// No companion has come back by its own agent. One without data has no step that would notice.
    CompanionsStayDown,
    /// Nodes with old and with restored data have not been in contact.
    NoMixedData,
    /// Lets the nodes undo dead runs, which had to wait until the brokers were down.
    UndoDeadRuns,
    /// Stops brokers that others have started before their controllers.
    BrokersWait,
    /// No companion has ended on its restored data.
    RestoredCompanionsRun,
    /// Tells the store whether the next start has something to prove.
    NoteUnproven,
    /// All nodes keep the swapped data, or none.
    PointOfNoReturn,
    /// Withdraws what was said of the starts, because the undo makes them all once more.
    ForgetStarts,
    /// Names the companions that a start could not reach.
    CompanionsReached,
    /// Names the companions that are down. Replaced data stay if there are any.
    CompanionsRun,
    /// A start tries all companions, and fails afterwards if one did.
    AllStarted,
    /// No start has formatted a log dir again.
    NoReformat,
    /// Kafka serves what it has served before the stop.
    RecordsKept,
    /// Whether the start has wiped the restored data. The undo must not start such a node on its own data.
    RestoredWiped,
    /// The same for a restore whose proof has neither failed nor succeeded.
    UnprovenWiped,
    /// Names the ports that the engine has moved.
    PortsKept,
    /// Names the topics that have grown since the companions were started.
    TopicsGrown,
    /// Names the state of Streams applications that kbo could not set aside.
    StateAside,
    /// Lets backups of configuration in: nothing more is stopped or replaced.
    ShareLock,
}

impl Check {
    /// Whether the plan has anything for this check.
    pub(crate) fn is_due(self, plan: &Plan) -> bool {
        let starting = || plan.phase(Phase::Starting).into_iter().flat_map(|one| &one.steps);
        match self {
            Check::RecallRestore => plan.serving.is_some() && !plan.restores_cluster(),
            Check::ReadProducerIds | Check::ReadRestored => plan.restores_cluster(),
            Check::AmendMetadata => plan.serving.is_some() && plan.topics.is_none(),
            Check::StoppedStayDown => plan.steps().filter(|step| matches!(step, Step::Stop { .. })).count() > 1,
            Check::CompanionsStayDown | Check::ForgetStarts => !plan.companions.is_empty(),
            Check::BrokersWait => starting()
                .skip_while(|step| **step != Step::AwaitQuorum)
                .any(|step| matches!(step, Step::Start { .. }) && plan.companion_of(step).is_none()),
            Check::RestoredCompanionsRun => plan.companions.iter().any(|name| plan.starts_on_trial(name)),
            Check::NoReformat | Check::RecordsKept => {
                plan.started_nodes().next().is_some()
                    && !plan.replaces_log_dirs()
                    && (plan.operation != Operation::Create || !plan.safeguard.is_idle())
            }
            Check::RecordsSaved => plan.safeguard.saves_in_window(),
            Check::ShareLock => !plan.safeguard.saves_in_window(),
            Check::TopicsGrown => plan.restores_cluster() && plan.companions.iter().any(|name| plan.starts(name)),
            _ => true,
        }
    }

    /// Its line in a printed plan; `None` for bookkeeping, and where the plan does not show that there is something to check.
    pub(super) fn line(self, plan: &Plan) -> Option<&'static str> {
        let first = plan.steps().find_map(Step::node);
        let has_several = plan.steps().filter_map(Step::node).any(|name| Some(name) != first);
        let has_companions = !plan.companions.is_empty();
        let line = match self {
            Check::StoppedStayDown => "before a controller stops, check that what was stopped is still down",
            Check::NoNewBroker if has_several => "before a controller stops, check that nobody has started a broker",
            Check::QuorumSurvives => "before a controller stops, check that the others are a quorum",
            Check::SnapshotsAtRest => "check that no node has run since its stop",
            Check::RecordsSaved => "save the records in a backup, which goes once the start has proven harmless",
            Check::AllAtRest if plan.stops_anything() => {
                "check that the nodes are still stopped, and stop any that has started"
            }
            Check::CompanionsStayDown => "check that the companions have stayed down",
            Check::NoMixedData if has_several => "check that old and restored data have not run side by side",
            Check::BrokersWait => "check that no broker runs before its controllers",
            Check::RestoredCompanionsRun => "check that the companions still run on their restored data",
            Check::PointOfNoReturn => "check that every node keeps the new data; from here on the run is not undone",
            Check::CompanionsRun if has_companions => "check that the companions still run",
            Check::RecordsKept if plan.stops_anything() => "check that Kafka has the topics and records that it had",
            Check::PortsKept if plan.stops_anything() => "check that ports and advertised addresses work as before",
            Check::TopicsGrown => "name the topics that have grown since the companions started",
            _ => return None,
        };
        self.is_due(plan).then_some(line)
    }
}
