//! Where groups stand after a restore of topics.
//!
//! Kafka keeps an offset beyond the end of a log, and once the log has grown past it, the group skips the records in between without an
//! error. A group without an offset skips all records by default. So:
//!
//! - The backup's offsets apply if they were asked for, or if the topic was deleted since the backup.
//! - Any other offset in a topic that was created again counts other records, so its group begins at the first restored one.
//! - In the backup's own topic an offset stays, unless it is beyond the restored end. Then it goes back to that end.
//!
//! Consumers commit until they stop, so the run applies these rules to the offsets that it has seen last.

use std::collections::BTreeMap;

use super::{FormerTopic, PlannedTopic, PlannedTopics};
use crate::ports::topics::StagedPartition;
use crate::run::finding::Finding;
use crate::text::some_of;
use crate::topics::Committed;

/// Offsets by group, ordered by topic and partition.
pub(crate) type Offsets = BTreeMap<String, Vec<Committed>>;

/// The two ways in which Kafka remembers how far a group has read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum GroupKind {
    /// It commits offsets.
    Consumer,
    /// It has a start offset, and a state for the records behind that (KIP-932).
    Share,
}

impl GroupKind {
    pub(crate) const ALL: [Self; 2] = [Self::Consumer, Self::Share];

    /// How messages name a group of this kind.
    pub(crate) fn name(self, group: &str) -> String {
        match self {
            Self::Consumer => format!("group {group}"),
            Self::Share => format!("share group {group}"),
        }
    }
}

impl Committed {
    /// An offset without anything that a consumer has noted.
    pub(crate) fn at(topic: &str, partition: i32, offset: i64) -> Self {
        Self {
            topic: topic.to_owned(),
            partition,
            offset,
            epoch: -1,
            metadata: String::new(),
            time: 0,
        }
    }
}

/// The offset that a group has in a partition.
pub(crate) fn offset_of(offsets: &Offsets, group: &str, topic: &str, partition: i32) -> Option<i64> {
    let mut all = offsets.get(group)?.iter();
    let found = all.find(|one| one.topic == topic && one.partition == partition);
    found.map(|one| one.offset)
}

/// Gives a group an offset, in place of the one that it has in that partition.
pub(crate) fn set_offset(offsets: &mut Offsets, group: &str, new: Committed) {
    let all = offsets.entry(group.to_owned()).or_default();
    match all.binary_search_by(|one| (&one.topic, one.partition).cmp(&(&new.topic, new.partition))) {
        Ok(at) => all[at] = new,
        Err(at) => all.insert(at, new),
    }
}

/// Offsets as text.
pub(crate) fn positions(offsets: &[Committed]) -> String {
    let offsets = offsets.iter();
    let offsets = offsets.map(|one| format!("offset {} of {}-{}", one.offset, one.topic, one.partition));
    offsets.collect::<Vec<_>>().join(", ")
}

impl FormerTopic {
    pub(crate) fn offsets(&self, kind: GroupKind) -> &Offsets {
        match kind {
            GroupKind::Consumer => &self.groups,
            GroupKind::Share => &self.shares,
        }
    }

    pub(crate) fn offsets_mut(&mut self, kind: GroupKind) -> &mut Offsets {
        match kind {
            GroupKind::Consumer => &mut self.groups,
            GroupKind::Share => &mut self.shares,
        }
    }
}

impl PlannedTopic {
    pub(super) fn staged(&self, partition: i32) -> Option<&StagedPartition> {
        let (_, staged) = self.partitions.get(usize::try_from(partition).ok()?)?;
        Some(staged)
    }

    /// Whether the run takes records out of a partition, so that a consumer which keeps reading can get to an offset that will not fit.
    fn loses_records(&self, partition: i32) -> bool {
        let Some(former) = &self.former else { return false };
        let end = usize::try_from(partition).ok().and_then(|at| former.ends.get(at));
        let loses_tail = self.staged(partition).is_some_and(|staged| end > Some(&staged.end));
        self.is_created || former.is_original == Some(false) || loses_tail
    }

    /// The same for any of its partitions.
    pub(crate) fn loses_any_records(&self) -> bool {
        (self.partitions.iter()).any(|(_, staged)| self.loses_records(staged.name.number))
    }

    /// What has to be set in place of an offset of today's topic; `None` if nothing.
    fn fitted(&self, kind: GroupKind, one: &Committed) -> Option<Committed> {
        let staged = self.staged(one.partition)?;
        if !self.former.as_ref()?.is_original? {
            return Some(Committed::at(&one.topic, one.partition, staged.start));
        }
        if one.offset > staged.end {
            return Some(Committed::at(&one.topic, one.partition, staged.end));
        }
        let is_set_again = match kind {
            // Kafka deletes the offsets with the topic.
            GroupKind::Consumer => self.is_created,
            // It may have acknowledged any record behind its start, and setting the start makes it forget that.
            GroupKind::Share => self.loses_records(one.partition),
        };
        (is_set_again && one.offset >= 0).then(|| one.clone())
    }
}

impl PlannedTopics {
    fn of_backup(&self, kind: GroupKind) -> &Offsets {
        match kind {
            GroupKind::Consumer => &self.groups,
            GroupKind::Share => &self.shares,
        }
    }

    /// Today's offsets, each with its topic and its group.
    fn found(&self, kind: GroupKind) -> impl Iterator<Item = (&PlannedTopic, &String, &Committed)> {
        self.topics.values().flat_map(move |topic| {
            let groups = topic.former.iter().flat_map(move |former| former.offsets(kind));
            groups.flat_map(move |(group, offsets)| offsets.iter().map(move |one| (topic, group, one)))
        })
    }

    /// All offsets that the run sets.
    pub(crate) fn due(&self, kind: GroupKind) -> Offsets {
        let mut due = self.of_backup(kind).clone();
        for (topic, group, one) in self.found(kind) {
            if offset_of(&due, group, &one.topic, one.partition).is_none()
                && let Some(fitted) = topic.fitted(kind, one)
            {
                set_offset(&mut due, group, fitted);
            }
        }
        due
    }

    /// Those of them that change an offset of today, and are not the backup's.
    fn taken_back(&self, kind: GroupKind) -> Offsets {
        let mut taken = Offsets::new();
        for (topic, group, one) in self.found(kind) {
            if offset_of(self.of_backup(kind), group, &one.topic, one.partition).is_none()
                && let Some(fitted) = topic.fitted(kind, one).filter(|fitted| fitted.offset != one.offset)
            {
                set_offset(&mut taken, group, fitted);
            }
        }
        taken
    }

    /// The groups that read a partition which loses records, each with the name of one such partition.
    pub(crate) fn readers(&self, kind: GroupKind) -> BTreeMap<&String, String> {
        let found = self.found(kind);
        let found = found.filter(|(topic, _, one)| topic.loses_records(one.partition));
        found
            .map(|(_, group, one)| (group, format!("{}-{}", one.topic, one.partition)))
            .collect()
    }

    /// Whether the run may have to set offsets. A group can still begin to read a topic that exists.
    pub(crate) fn may_set_offsets(&self) -> bool {
        !self.groups.is_empty() || !self.shares.is_empty() || self.topics.values().any(|topic| topic.former.is_some())
    }

    /// A line for each group that gets the backup's offsets, and for each that is taken back.
    pub(super) fn group_lines(&self) -> Vec<String> {
        let mut lines = vec![];
        for kind in GroupKind::ALL {
            for (group, offsets) in self.of_backup(kind) {
                let place = if kind == GroupKind::Share || self.rewinds() {
                    positions(offsets)
                } else {
                    "its offsets in these topics".to_owned()
                };
                lines.push(format!("{} goes back to {place}", kind.name(group)));
            }
            for (group, offsets) in self.taken_back(kind) {
                lines.push(format!("{} goes back to {}", kind.name(&group), positions(&offsets)));
            }
        }
        lines
    }

    /// Names the groups that are taken back.
    pub(crate) fn warning_of_groups(&self) -> Option<Finding> {
        let names = GroupKind::ALL.map(|kind| Vec::from_iter(self.taken_back(kind).into_keys()));
        let names = names.concat();
        let text = "these groups have read records that the restore removes, and go back so that they skip no others";
        (!names.is_empty()).then(|| Finding::warning(format!("{text}: {}", some_of(&names))))
    }
}
