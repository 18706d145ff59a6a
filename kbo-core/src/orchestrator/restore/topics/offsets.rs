//! The offsets of groups just before a topic changes. The plan has older ones: consumers commit until they stop.

use super::TopicRestore;
use super::brokers::Brokers;
use super::readers::Standings;
use crate::orchestrator::run::StepError;
use crate::plan::{GroupKind, PlannedTopic, PlannedTopics, offset_of, set_offset};
use crate::run::journal::Entry;
use crate::run::report::chain;
use crate::topics::Committed;

/// In the journal: the offset is as it was known before.
const UNMOVED: i64 = -1;

/// What stands between the topic and the group in the name of an entry. No topic has it in its name.
fn separator(kind: GroupKind) -> char {
    match kind {
        GroupKind::Consumer => '/',
        GroupKind::Share => ':',
    }
}

impl TopicRestore<'_> {
    /// Journals the offsets that have moved, in those of the topics that lose records and are wanted.
    pub(super) async fn note_offsets(&self, is_wanted: fn(&PlannedTopic) -> bool) -> Result<(), StepError> {
        let mut known = self.last_seen();
        (known.topics).retain(|_, topic| is_wanted(topic) && topic.loses_any_records());
        if known.topics.is_empty() {
            return Ok(());
        }
        let brokers = Brokers::new(self.o, self.plan, super::PREFLIGHT);
        let standings = async { brokers.standings(&brokers.groups().await?).await };
        let standings = match standings.await {
            Ok(standings) => standings,
            Err(error @ StepError::Interrupted(_)) => return Err(error),
            // A group that has nothing to do with the topics must not undo their restore.
            Err(error) => {
                let why = chain(&error);
                self.run.warn(format!(
                    "kbo goes by the offsets that groups had earlier in the run: {why}"
                ));
                return Ok(());
            }
        };
        for (name, offsets) in moved(&known, &standings) {
            self.note_topic(&name, None, offsets).await?;
        }
        Ok(())
    }

    /// The plan with the ends and the offsets that the topics had when the run saw them last.
    pub(super) fn last_seen(&self) -> PlannedTopics {
        let mut plan = self.plan.clone();
        for (name, topic) in &mut plan.topics {
            let Some(former) = &mut topic.former else { continue };
            if let Some(ends) = self.entries.ends_of(&former.id) {
                former.ends = ends;
            }
            for kind in GroupKind::ALL {
                for (group, one) in noted(&self.entries.all(), name, kind) {
                    set_offset(former.offsets_mut(kind), group, one);
                }
            }
        }
        plan
    }
}

/// Name and offsets of an entry for each group that has moved in a topic.
fn moved(known: &PlannedTopics, standings: &Standings) -> Vec<(String, Vec<i64>)> {
    let mut entries = vec![];
    for (name, topic) in &known.topics {
        let Some(former) = &topic.former else { continue };
        for ((kind, group), topics) in standings {
            let Some(now) = topics.get(name) else { continue };
            let moved = |partition| {
                let before = offset_of(former.offsets(*kind), group, name, partition);
                let now = now.get(&partition).copied();
                now.filter(|now| Some(*now) != before).unwrap_or(UNMOVED)
            };
            let offsets: Vec<i64> = (0..).take(former.shape.replicas.len()).map(moved).collect();
            if offsets.iter().any(|offset| *offset != UNMOVED) {
                entries.push((format!("{name}{}{group}", separator(*kind)), offsets));
            }
        }
    }
    entries
}

/// The offsets in a topic that the journal has, oldest first. They have no metadata: that of the plan describes another offset.
fn noted<'e>(entries: &'e [Entry], topic: &str, kind: GroupKind) -> Vec<(&'e str, Committed)> {
    let mut all = vec![];
    for entry in entries {
        if let Entry::Topic { name, ends, .. } = entry
            && let Some((_, group)) = name.split_once(separator(kind)).filter(|(of, _)| *of == topic)
        {
            let offsets = (0..).zip(ends).filter(|(_, offset)| **offset != UNMOVED);
            all.extend(offsets.map(|(partition, offset)| (group, Committed::at(topic, partition, *offset))));
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_lines_move_only_the_offsets_that_they_name() {
        let lines = include_str!("../../../../testdata/journal-offsets.jsonl").lines();
        let entries: Vec<Entry> = lines.map(|line| serde_json::from_str(line).unwrap()).collect();
        let at = |partition, offset| ("eu/billing", Committed::at("orders", partition, offset));
        assert_eq!(noted(&entries, "orders", GroupKind::Consumer), [at(0, 7), at(2, 0)]);
        assert_eq!(noted(&entries, "orders", GroupKind::Share), []);
    }
}
