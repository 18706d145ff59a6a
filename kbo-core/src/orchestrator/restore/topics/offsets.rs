//! The offsets of groups just before a topic changes. The plan has older ones: consumers commit until they stop.

use std::collections::BTreeMap;

use super::TopicRestore;
use super::brokers::Brokers;
use super::readers::{offset_among, offset_in};
use crate::journal::Entry;
use crate::orchestrator::run::StepError;
use crate::plan::FormerTopic;
use crate::report::chain;
use crate::topics::Committed;

/// In the journal: the offset is as in the plan.
const UNMOVED: i64 = -1;

impl TopicRestore<'_> {
    /// Journals the offsets that have moved since the plan, in the topics that are deleted or cut.
    pub(super) async fn note_offsets(&self) -> Result<(), StepError> {
        let topics = self
            .plan
            .topics
            .iter()
            .filter(|(_, topic)| topic.is_created || self.plan.rewinds());
        let topics = Vec::from_iter(topics.filter_map(|(name, topic)| Some((name, topic.former.as_ref()?))));
        if topics.is_empty() {
            return Ok(());
        }
        let brokers = Brokers::new(self.o, self.plan, super::PREFLIGHT);
        let states = async {
            let mut groups = brokers.groups().await?;
            groups.retain(|group| group.shares.is_empty());
            let names = groups.into_iter().map(|group| group.name).collect();
            brokers.states(names).await
        };
        let states = match states.await {
            Ok(states) => states,
            Err(error @ StepError::Interrupted(_)) => return Err(error),
            // A group that has nothing to do with the topics must not prevent their restore.
            Err(error) => {
                let why = chain(&error);
                self.run.warn(format!(
                    "an undo would give groups their offsets from the start of the run: {why}"
                ));
                return Ok(());
            }
        };
        for (name, former) in topics {
            for (group, state) in &states {
                let moved = |partition| {
                    let planned = offset_among(former.groups.get(group), name, partition);
                    offset_in(state, name, partition)
                        .filter(|now| Some(*now) != planned)
                        .unwrap_or(UNMOVED)
                };
                let offsets: Vec<i64> = (0..).take(former.shape.replicas.len()).map(moved).collect();
                if offsets.iter().any(|offset| *offset != UNMOVED) {
                    self.note_topic(&format!("{name}/{group}"), None, offsets).await?;
                }
            }
        }
        Ok(())
    }

    /// The offsets that each group had in a topic before the run changed it.
    pub(super) fn last_offsets(&self, name: &str, former: &FormerTopic) -> BTreeMap<String, Vec<Committed>> {
        amended(former.groups.clone(), name, &self.entries.all())
    }
}

fn amended(
    mut groups: BTreeMap<String, Vec<Committed>>,
    topic: &str,
    entries: &[Entry],
) -> BTreeMap<String, Vec<Committed>> {
    for entry in entries {
        let Entry::Topic { at, name, ends, .. } = entry else {
            continue;
        };
        let Some((_, group)) = name.split_once('/').filter(|(of, _)| *of == topic) else {
            continue;
        };
        for (partition, &offset) in (0..).zip(ends).filter(|(_, offset)| **offset != UNMOVED) {
            let offsets = groups.entry(group.to_owned()).or_default();
            offsets.retain(|one| one.partition != partition);
            offsets.push(Committed {
                topic: topic.to_owned(),
                partition,
                offset,
                epoch: -1,
                // That of the plan describes another offset.
                metadata: String::new(),
                time: at.as_millisecond(),
            });
        }
    }
    groups
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_lines_move_only_the_offsets_that_they_name() {
        let lines = include_str!("../../../../testdata/journal-offsets.jsonl").lines();
        let entries: Vec<Entry> = lines.map(|line| serde_json::from_str(line).unwrap()).collect();
        let groups = amended(BTreeMap::new(), "orders", &entries);
        assert_eq!(Vec::from_iter(groups.keys()), ["eu/billing"]);
        let offsets = [0, 1, 2].map(|partition| offset_among(groups.get("eu/billing"), "orders", partition));
        assert_eq!(offsets, [Some(7), None, Some(0)]);
    }
}
