//! What a start has done to the cluster. kbo does not control the scripts and the engine that make a start, so it looks afterwards.

mod baseline;
mod growth;
mod new_containers;
mod ports;
mod producers;
mod safeguard;
mod wipes;

use std::collections::BTreeSet;

use super::run::{Part, Run};
use crate::ids::NodeName;
use crate::restore::served::Ends;

/// The part of a run that compares the cluster before and after its starts.
pub(crate) type Harm<'a> = Part<'a, HarmState>;

impl Run<'_> {
    pub(super) fn harm(&self) -> Harm<'_> {
        self.part()
    }
}

/// What the comparisons have found.
#[derive(Default)]
pub(crate) struct HarmState {
    /// Nodes whose start has formatted a log dir again.
    reformatted: BTreeSet<NodeName>,
    /// Whether one of them has another cluster id now.
    has_new_id: bool,
    /// Whether somebody has replaced a container since the baseline was taken, and perhaps its data.
    is_replaced: bool,
    /// What shows that a start has wiped data.
    pub(super) wipe: Option<String>,
    /// Whether the run has ended before it did anything to Kafka, because producers could have lost records.
    pub(super) is_refused: bool,
    /// Nodes that have wiped restored data. The undo gives them their own back, and leaves them down.
    wipers: BTreeSet<NodeName>,
    /// Why the last comparison has not shown all records.
    pub(super) doubt: Option<String>,
    /// Whether a comparison has had topics to look for.
    has_seen_records: bool,
    /// Whether a partition ends earlier than before the stop.
    is_short: bool,
    /// What the look at the new containers has shown, before the first of them started.
    are_new_containers_harmless: Option<bool>,
    /// The lines that the run has said, so that its undo does not repeat them.
    told: BTreeSet<String>,
    /// The topics before the first companion was started on a restored cluster; `Some(None)` if they are unknown.
    before_companions: Option<Option<Ends>>,
    /// Companions that have no way to show that their start is over.
    pub(super) unprobed: BTreeSet<NodeName>,
}

impl Harm<'_> {
    pub(super) fn has_wiped(&self) -> bool {
        self.state().wipe.is_some()
    }

    pub(super) fn has_reformats(&self) -> bool {
        !self.state().reformatted.is_empty()
    }

    /// Says something unless it has been said.
    fn tell(&self, text: String, needs_attention: bool) {
        let is_new = self.state().told.insert(text.clone());
        match (is_new, needs_attention) {
            (true, true) => self.run.attend(text),
            (true, false) => self.run.warn(text),
            (false, _) => {}
        }
    }
}
