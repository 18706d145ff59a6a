//! Which topics are the run's own, by its journal. A name says nothing: anybody can delete a topic and create another.

use super::brokers::Brokers;
use crate::journal::Entry;
use crate::orchestrator::run::{Run, StepError};
use crate::plan::PlannedTopic;
use crate::ports::topics::Admin;

/// Whether no client has written to a topic that kbo has created. Each partition is then empty, or has exactly what was set aside: an
/// undo that was killed may have filled only some replicas.
pub(super) fn is_untouched(ends: &[i64], set_aside: &[i64]) -> bool {
    let mut ends = ends.iter().enumerate();
    ends.all(|(number, end)| *end == 0 || set_aside.get(number) == Some(end))
}

impl Run<'_> {
    /// Writes an [`Entry::Topic`].
    pub(super) async fn note_topic(&self, name: &str, id: Option<&String>, ends: Vec<i64>) -> Result<(), StepError> {
        let (at, name, id) = (self.o.clock.now(), name.to_owned(), id.cloned());
        Ok(self.journal(Entry::Topic { at, name, id, ends }).await?)
    }

    /// The end offsets that were noted for a topic; `None` if the run has neither found nor created the one with this id.
    pub(super) fn ends_of(&self, topic_id: &str) -> Option<Vec<i64>> {
        self.results().entries.iter().find_map(|entry| match entry {
            Entry::Topic { id: Some(id), ends, .. } if id == topic_id => Some(ends.clone()),
            _ => None,
        })
    }

    /// Whether the run has requested a topic of this name, and has not learnt its id.
    fn is_awaited(&self, topic: &str) -> bool {
        let last = self.results().entries.iter().rev().find_map(|entry| match entry {
            Entry::Topic { name, id, .. } if name == topic => Some(id.is_none()),
            _ => None,
        });
        last.unwrap_or(false)
    }

    /// Whether the topic with this id is one that the run has found or created. Asks for attention if not.
    pub(super) async fn may_change(
        &self,
        brokers: &Brokers<'_>,
        name: &str,
        topic: &PlannedTopic,
        id: &str,
    ) -> Result<bool, StepError> {
        if topic.former.as_ref().is_some_and(|former| former.id == id) || self.ends_of(id).is_some() {
            return Ok(true);
        }
        if self.is_awaited(name) {
            // kbo creates a topic with suspended retention.
            let config = brokers.config(Admin::Config(name.to_owned())).await?;
            let is_suspended = |key: &str| config.get(key).is_some_and(|value| value == "-1");
            if is_suspended("retention.ms") && is_suspended("retention.bytes") {
                return Ok(true);
            }
        }
        self.attend(format!(
            "{name} stays as it is: somebody else may have created it; check its records, configuration and groups"
        ));
        Ok(false)
    }
}

#[cfg(test)]
mod tests {
    use super::is_untouched;

    #[test]
    fn a_topic_is_untouched_if_each_partition_is_empty_or_as_it_was_set_aside() {
        assert!(is_untouched(&[0, 0], &[]));
        assert!(is_untouched(&[7, 0, 9], &[7, 8, 9]));
        assert!(!is_untouched(&[0, 1], &[]));
        assert!(!is_untouched(&[7, 3], &[7, 8]));
        assert!(!is_untouched(&[7, 9], &[7, 8]));
    }
}
