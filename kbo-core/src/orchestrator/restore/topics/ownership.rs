//! Which topics are the run's own, by its journal. A name says nothing: anybody can delete a topic and create another.

use std::collections::BTreeSet;

use super::TopicRestore;
use crate::orchestrator::run::StepError;
use crate::plan::{PlannedTopic, Step};
use crate::ports::topics::{Admin, Shape};
use crate::run::journal::Entry;

/// The setting by which a run knows a topic that it has created. It has no effect while compaction is suspended.
const SIGNATURE: &str = "delete.retention.ms";

/// Whether all nodes have kept what an undo has swapped into a topic that it has created again. This is the undo's point of no return. A
/// node keeps what it has swapped by cleaning up.
pub(super) fn is_filled(entries: &[Entry], topic_id: &str) -> bool {
    let is_creation =
        |entry: &Entry| matches!(entry, Entry::Topic { id: Some(id), ends, .. } if id == topic_id && !ends.is_empty());
    let since = entries.iter().skip_while(|entry| !is_creation(entry));
    let mut swapped = BTreeSet::new();
    for entry in since.take_while(|entry| !matches!(entry, Entry::UndoStarted { .. } | Entry::TakenOver { .. })) {
        match entry {
            Entry::Intent {
                step: Step::Swap { node, .. },
                ..
            } => _ = swapped.insert(node),
            Entry::Done {
                step: Step::Clean { node, .. },
                ..
            } if swapped.remove(node) && swapped.is_empty() => return true,
            _ => {}
        }
    }
    false
}

/// Whether a topic with these end offsets has nothing but what an undo may have filled it with, perhaps without a journal. If clients have
/// written exactly as much, their records are displaced and kept.
pub(super) fn is_untouched(ends: &[i64], set_aside: &[i64]) -> bool {
    let mut ends = ends.iter().enumerate();
    ends.all(|(number, end)| *end == 0 || set_aside.get(number) == Some(end))
}

impl TopicRestore<'_> {
    /// Writes an [`Entry::Topic`].
    pub(super) async fn note_topic(&self, name: &str, id: Option<&String>, ends: Vec<i64>) -> Result<(), StepError> {
        let (at, name, id) = (self.o.clock.now(), name.to_owned(), id.cloned());
        Ok(self.run.journal(Entry::Topic { at, name, id, ends }).await?)
    }

    /// The shape with the time of the run in a setting, in case the run dies before it has noted the topic's id.
    pub(super) fn signed(&self, shape: &Shape) -> Shape {
        shape.with(&[(SIGNATURE, &self.run.id().time().as_millisecond().to_string())])
    }

    /// Whether the topic with this id is one that the run has found or created. Asks for attention if not.
    pub(super) async fn may_change(&self, name: &str, topic: &PlannedTopic, id: &str) -> Result<bool, StepError> {
        if topic.former.as_ref().is_some_and(|former| former.id == id) || self.entries.ends_of(id).is_some() {
            return Ok(true);
        }
        if self.entries.is_awaited(name) {
            let config = self.brokers.config(Admin::Config(name.to_owned())).await?;
            let mut requested = Shape::default().suspended();
            // The plan of kbo 0.2 has no such part, and its topics have no signature.
            if self.run.plan.serving.is_some() || self.plan.displaced_by.is_some() {
                requested = self.signed(&requested);
            }
            if requested
                .config
                .iter()
                .all(|(key, value)| config.get(key) == Some(value))
            {
                // The undo changes its settings, and may die too.
                self.note_topic(name, Some(&id.to_owned()), vec![]).await?;
                return Ok(true);
            }
        }
        self.run.attend(format!(
            "{name} stays as it is: somebody else may have created it; check its records, configuration and groups"
        ));
        Ok(false)
    }
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::*;
    use crate::run::journal::StepOutcome;

    #[test]
    fn a_topic_is_back_once_every_node_that_has_swapped_has_cleaned_up() {
        let at = Timestamp::UNIX_EPOCH;
        let intent = |step| Entry::Intent {
            at,
            step,
            container: None,
        };
        let swap = |node: &str| {
            intent(Step::Swap {
                node: node.parse().unwrap(),
                datasets: vec![],
                previous_of: None,
            })
        };
        let clean = |node: &str| Step::Clean {
            node: node.parse().unwrap(),
            keep_previous: false,
            until_ready: false,
        };
        let done = |step| Entry::Done {
            at,
            step,
            outcome: StepOutcome::Done,
            container: None,
        };
        let created = Entry::Topic {
            at,
            name: "t".to_owned(),
            id: Some("new".to_owned()),
            ends: vec![7],
        };
        let all = [
            created,
            swap("b1"),
            swap("b2"),
            intent(clean("b1")),
            done(clean("b1")),
            done(clean("b2")),
        ];
        for (written, wanted) in [(1, false), (3, false), (4, false), (5, false), (6, true)] {
            // A recovery cleans up too, after it has swapped back.
            let recovery = [Entry::UndoStarted { at }, done(clean("b1")), done(clean("b2"))];
            assert_eq!(
                is_filled(&[&all[..written], &recovery].concat(), "new"),
                wanted,
                "after {written} entries"
            );
        }
        assert!(!is_filled(&all, "another"));
    }

    #[test]
    fn records_are_kbos_own_only_where_it_may_have_left_exactly_so_many() {
        assert!(is_untouched(&[0, 0], &[7, 8]));
        assert!(!is_untouched(&[7, 0], &[]));
        assert!(is_untouched(&[7, 0], &[7, 8]));
        assert!(!is_untouched(&[7, 3], &[7, 8]));
        assert!(!is_untouched(&[7, 9], &[7, 8]));
    }
}
