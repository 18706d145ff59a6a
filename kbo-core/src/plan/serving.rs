//! The part of a plan that proves a restore, and keeps Kafka from deleting it.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::{Plan, Step, TopicTask};
use crate::restore::hold::Hold;
use crate::run::machine::Phase;
use crate::text::some_of;

/// What a run does so that Kafka serves restored data. The run extends holds by the time that it takes to get there, and judges by the
/// restored settings: it may hold further topics, and its report has them all.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedServing {
    /// The time of the restored data.
    pub taken: Timestamp,
    /// Whether retention and groups are left as they are.
    pub lets_expire: bool,
    /// The topics whose retention is extended.
    pub holds: Vec<Hold>,
    /// The groups that get a new period.
    pub renewed: Vec<String>,
    /// No producer id below this may be issued afterwards; `None` if that cannot happen anyway.
    pub producer_floor: Option<i64>,
    /// Whether the members that the backup has in its groups are removed before the companions start.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dismisses: bool,
    /// For single topics: whether their records have producer ids that the cluster would issue again.
    pub(crate) ids_collide: bool,
    /// The holds that were in force in the restored data.
    pub(crate) earlier: Vec<Hold>,
}

impl PlannedServing {
    pub(super) fn lines(&self) -> Vec<String> {
        let groups =
            (!self.renewed.is_empty()).then(|| format!("a new period for the offsets of {}", some_of(&self.renewed)));
        self.holds.iter().map(Hold::to_string).chain(groups).collect()
    }
}

impl Plan {
    /// Adds the steps for a whole cluster that runs after this plan, as far as its controllers and brokers do. They change the restored
    /// data only, so swapping back undoes them.
    pub(crate) fn prove(&mut self, has_quorum: bool, has_brokers: bool, has_groups: bool) {
        let is_of_companion = |step: &Step| step.node().is_some_and(|name| self.companions.contains(name));
        let mut commit = (has_brokers && has_groups).then_some(Step::from(TopicTask::Commit));
        for planned in self.phases.iter_mut().filter(|_| has_quorum) {
            let steps = &mut planned.steps;
            match planned.phase {
                Phase::Starting => {
                    // Before the first broker starts, unless it is a controller too.
                    let quorum = steps.iter().position(|step| *step == Step::AwaitQuorum);
                    steps.insert(quorum.map_or(0, |at| at + 1), TopicTask::Prepare.into());
                    // As soon as the brokers are ready.
                    let next = steps
                        .iter()
                        .position(|step| *step == Step::AwaitIsr || is_of_companion(step));
                    let at = next.unwrap_or(steps.len());
                    steps.splice(at..at, has_brokers.then_some(Step::from(TopicTask::Verify)));
                }
                Phase::Settling => {}
                _ => continue,
            }
            // Kafka takes no offsets for a group that has members, so this precedes the first companion.
            let end = (planned.phase == Phase::Settling).then_some(steps.len());
            if let Some(at) = steps.iter().position(is_of_companion).or(end) {
                steps.splice(at..at, commit.take());
            }
        }
    }
}
