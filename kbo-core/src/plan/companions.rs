//! The place of companions in a plan. They stop before anything happens to Kafka, and start after all that is done to it.

use std::time::Duration;

use super::work::{Replaced, Work};
use super::{Plan, Prior, Step, Streams};
use crate::ids::NodeName;
use crate::inventory::Companion;
use crate::planted::{self, Planted};
use crate::ports::node::Turn;
use crate::run::machine::{Operation, Phase};

/// How long Kafka usually needs to come back by the agents of its nodes.
const KAFKA_STARTS: Duration = Duration::from_secs(10);
/// The same if they swap back first. A companion that started earlier would read the restored data.
const KAFKA_SWAPS_BACK: Duration = Duration::from_secs(40);
/// The head start of a companion over the next one.
const HEAD_START: Duration = Duration::from_secs(3);

impl Work<'_> {
    /// Stops the running companions that match, and starts them again.
    pub(super) fn restarting(mut self, prior: &Prior, matches: impl Fn(&Companion) -> bool) -> Self {
        for companion in self.cluster.companions() {
            if super::was_up(prior, companion) && matches(companion) {
                self.stopped.insert(companion.name.clone());
                self.started.insert(companion.name.clone());
            }
        }
        self
    }

    /// Sets the state of Streams applications aside. It is only a cache, so the restore does not depend on their readiness.
    pub(super) fn setting_aside(mut self, streams: Streams) -> Self {
        let is_kept = self.cleaned.values().any(|replaced| *replaced == Replaced::Kept);
        for name in streams.keys() {
            self.swapped.entry(name.clone()).or_default();
            let replaced = if is_kept { Replaced::Kept } else { Replaced::Deleted };
            self.cleaned.entry(name.clone()).or_insert(replaced);
        }
        Self { streams, ..self }
    }

    pub(super) fn stop_companions(&self) -> Vec<Step> {
        let names = self.cluster.companions().iter().rev().map(|companion| &companion.name);
        names
            .filter(|name| self.stopped.contains(*name))
            .filter(|name| {
                !planted::is(Planted::CompanionsRunOn) || self.swapped.is_empty() || self.swapped.contains_key(*name)
            })
            .map(Step::stop)
            .collect()
    }

    /// Adds the starts of companions to Kafka's steps of [`Phase::Starting`] and [`Phase::Settling`]. A restore has its point of no
    /// return between the two.
    pub(super) fn start_companions(&self, start: Vec<Step>, settle: Vec<Step>) -> (Vec<Step>, Vec<Step>) {
        let names = self.cluster.companions().iter().map(|companion| &companion.name);
        let mut steps: Vec<Step> = names
            .filter(|name| self.started.contains(*name))
            .map(Step::start)
            .collect();
        let is_swapped = |step: &Step| step.node().is_some_and(|name| self.swapped.contains_key(name));
        match steps.iter().rposition(is_swapped) {
            Some(last) => {
                let later = steps.split_off(last + 1);
                ([start, settle, steps].concat(), later)
            }
            // Their clients are running, and wait for them.
            None if self.operation == Operation::ColdBackup => ([start, steps].concat(), settle),
            None => (start, [settle, steps].concat()),
        }
    }
}

impl Plan {
    /// The companion that the step acts on.
    pub(crate) fn companion_of<'s>(&self, step: &'s Step) -> Option<&'s NodeName> {
        step.node().filter(|name| self.companions.contains(name))
    }

    /// The companion that the step starts and waits for.
    pub(crate) fn companion_started_by<'s>(&self, step: &'s Step) -> Option<&'s NodeName> {
        self.companion_of(step).filter(|_| matches!(step, Step::Start { .. }))
    }

    /// Whether this is a companion whose data, if it has any, stay in place.
    pub(crate) fn is_unswapped_companion(&self, name: &NodeName) -> bool {
        self.companions.contains(name) && self.swapped_datasets(name).is_empty()
    }

    /// Whether a restore starts this companion before its point of no return.
    pub(crate) fn starts_on_trial(&self, name: &NodeName) -> bool {
        self.operation == Operation::Restore && self.starts_companion_in(Phase::Starting, name)
    }

    /// Whether this companion starts only after the point of no return, if the run has one.
    pub(crate) fn starts_late(&self, name: &NodeName) -> bool {
        self.starts_companion_in(Phase::Settling, name)
    }

    fn starts_companion_in(&self, phase: Phase, name: &NodeName) -> bool {
        let mut steps = self.phase(phase).into_iter().flat_map(|planned| &planned.steps);
        steps.any(|step| self.companion_started_by(step) == Some(name))
    }

    /// How a companion comes back if kbo disappears; the default for a node.
    pub(crate) fn turn(&self, name: &NodeName) -> Turn {
        let Some((place, _)) = (0_u32..).zip(&self.companions).find(|(_, known)| *known == name) else {
            return Turn::default();
        };
        let kafka = match self.operation {
            Operation::Restore => KAFKA_SWAPS_BACK,
            _ => KAFKA_STARTS,
        };
        Turn {
            delay: kafka + HEAD_START * place,
            on_trial: self.starts_on_trial(name),
            ..Turn::default()
        }
    }
}
