//! What an undo does about a companion that it cannot stop.

use super::Undo;
use crate::ids::NodeName;
use crate::plan::Step;
use crate::run::undo::undo_steps;

impl Undo<'_> {
    /// Whether the undo can go on beside a member that does not stop. A Streams application would keep the state that it has built from
    /// the restored records.
    pub(super) fn may_run_on(&self, name: &NodeName) -> bool {
        self.plan.is_unswapped_companion(name) && !self.has_to_swap_back(name)
    }

    pub(super) fn has_to_swap_back(&self, name: &NodeName) -> bool {
        let swaps_back = |step: &Step| matches!(step, Step::SwapBack { node, .. } if node == name);
        undo_steps(&self.entries.all(), &self.o.cluster).iter().any(swaps_back)
    }

    /// Whether the undo waits for a member that does not answer to its stop. A Streams application that the run has not started has
    /// built no state.
    pub(super) fn is_awaited(&self, name: &NodeName) -> bool {
        !self.plan.is_unswapped_companion(name) || self.entries.may_run_since_its_start(name) && !self.may_run_on(name)
    }

    /// Agents do not wait for each other, so after a failed undo only a person can keep a companion from meeting Kafka's old data.
    pub(super) fn urge_stops(&self) {
        let left = undo_steps(&self.entries.all(), &self.o.cluster);
        let swapped = left.iter().filter(|step| matches!(step, Step::SwapBack { .. }));
        for name in swapped.filter_map(|step| self.plan.companion_of(step)) {
            if self.entries.may_run_since_its_start(name) {
                self.run.warn(format!(
                    "{name} may still run with data or state of the restore, which do not fit Kafka's old records: stop {name} by hand \
                     now, then run `kbo recover`; nodes that still have restored data go back on their own {} s after kbo has ended",
                    self.o.settings.lease_grace.as_secs()
                ));
            }
        }
    }
}
