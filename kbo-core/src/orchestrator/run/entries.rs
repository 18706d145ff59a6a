//! What a run has done so far, by the entries of its journal.

use parking_lot::{Mutex, MutexGuard};

use super::Shared;
use crate::ids::NodeName;
use crate::plan::{Step, TopicTask};
use crate::ports::node::StopOutcome;
use crate::run::journal::{Entry, StepOutcome};

/// The journal in memory. It also has entries that could not be written.
#[derive(Default)]
pub(crate) struct Entries(Shared<Vec<Entry>>);

impl Entries {
    pub(super) fn of(entries: Vec<Entry>) -> Self {
        Self(Shared(Mutex::new(entries)))
    }

    pub(crate) fn all(&self) -> MutexGuard<'_, Vec<Entry>> {
        self.0.lock()
    }

    /// Whether the run has passed its point of no return, and was not swapped back since. After that it only checks and cleans up.
    pub(crate) fn is_kept(&self) -> bool {
        self.all().iter().fold(false, |kept, entry| match entry {
            Entry::Kept { .. } => true,
            Entry::Intent { step, .. } => kept && !matches!(step, Step::SwapBack { .. }),
            _ => kept,
        })
    }

    /// Whether this run found the container running and stopped it.
    pub(crate) fn has_stopped(&self, node: &NodeName) -> bool {
        let is_stop = |entry: &Entry| {
            matches!(entry, Entry::Done {
                step: Step::Stop { node: stopped },
                outcome: StepOutcome::Stop(StopOutcome::Stopped),
                ..
            } if stopped == node)
        };
        self.all().iter().any(is_stop)
    }

    pub(crate) fn is_taken_over(&self) -> bool {
        self.all().iter().any(|entry| matches!(entry, Entry::TakenOver { .. }))
    }

    pub(crate) fn has_begun(&self, is_it: impl Fn(&Step) -> bool) -> bool {
        let is_intent = |entry: &Entry| matches!(entry, Entry::Intent { step, .. } if is_it(step));
        self.all().iter().any(is_intent)
    }

    /// Whether the run has begun to start a member, and has not stopped it since.
    pub(crate) fn may_run_since_its_start(&self, name: &NodeName) -> bool {
        let last = self.all().iter().rev().find_map(|entry| match entry {
            Entry::Intent { step, .. } if *step == Step::start(name) => Some(true),
            Entry::Done { step, .. } if *step == Step::stop(name) => Some(false),
            _ => None,
        });
        last == Some(true)
    }

    pub(crate) fn has_done(&self, task: TopicTask) -> bool {
        self.has_finished(&task.into())
    }

    pub(crate) fn has_finished(&self, wanted: &Step) -> bool {
        let is_done = |entry: &Entry| matches!(entry, Entry::Done { step, .. } if step == wanted);
        self.all().iter().any(is_done)
    }

    /// Removes the intent of a step that was not begun, so that later changes on the node are attributed to others. The
    /// journal on disk may still contain it, for a recovery that knows less.
    pub(crate) fn withdraw_intent(&self, step: &Step) {
        let is_it = |entry: &Entry| matches!(entry, Entry::Intent { step: intended, .. } if intended == step);
        let mut entries = self.all();
        if let Some(at) = entries.iter().rposition(is_it) {
            entries.remove(at);
        }
    }

    /// The end offsets that were noted for a topic; `None` if the run has neither found nor created the one with this id.
    pub(crate) fn ends_of(&self, topic_id: &str) -> Option<Vec<i64>> {
        self.all().iter().find_map(|entry| match entry {
            Entry::Topic { id: Some(id), ends, .. } if id == topic_id => Some(ends.clone()),
            _ => None,
        })
    }

    /// Whether the run has requested a topic of this name, and has not learnt its id.
    pub(crate) fn is_awaited(&self, topic: &str) -> bool {
        let last = self.all().iter().rev().find_map(|entry| match entry {
            Entry::Topic { name, id, .. } if name == topic => Some(id.is_none()),
            _ => None,
        });
        last.unwrap_or(false)
    }
}
