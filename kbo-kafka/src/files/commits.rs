//! The offsets that consumer groups have committed, from the records of a partition of `__consumer_offsets`.

use std::collections::BTreeMap;

use kbo_core::topics::Committed;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::metadata::{Malformed, Reader};
use super::records::Record;

/// A partition of a topic, by its names.
type Place = (String, i32);

/// Offsets by group. Each with the offset of the record that committed it.
type Groups = BTreeMap<String, BTreeMap<Place, (i64, Committed)>>;

/// Offsets committed so far.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Commits {
    #[serde(serialize_with = "to_lists", deserialize_with = "from_lists")]
    groups: Groups,
    /// Offsets committed in transactions that have not ended, by producer.
    pending: BTreeMap<i64, Vec<Change>>,
}

/// JSON has no pairs as keys. Groups without offsets are left out, so that compaction does not change the result.
fn to_lists<S: Serializer>(groups: &Groups, serializer: S) -> Result<S::Ok, S::Error> {
    let groups = groups.iter().filter(|(_, offsets)| !offsets.is_empty());
    serializer.collect_map(groups.map(|(group, offsets)| (group, Vec::from_iter(offsets.values()))))
}

fn from_lists<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Groups, D::Error> {
    let placed = |offset: (i64, Committed)| ((offset.1.topic.clone(), offset.1.partition), offset);
    let lists = BTreeMap::<String, Vec<_>>::deserialize(deserializer)?.into_iter();
    Ok(lists
        .map(|(group, list)| (group, list.into_iter().map(placed).collect()))
        .collect())
}

/// An offset committed, or deleted.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Change {
    at: i64,
    group: String,
    place: Place,
    committed: Option<Committed>,
}

impl Commits {
    /// Applies a record. `producer` is given for one in a transaction.
    pub(super) fn add(&mut self, record: &Record<'_>, producer: Option<i64>) {
        // Other records are about the members of groups.
        let Ok(Some(change)) = change(record) else { return };
        match producer {
            Some(producer) => self.pending.entry(producer).or_default().push(change),
            None => self.apply(change),
        }
    }

    /// A producer's transaction has ended.
    pub(super) fn end(&mut self, producer: i64, is_committed: bool) {
        let changes = self.pending.remove(&producer).unwrap_or_default();
        if is_committed {
            changes.into_iter().for_each(|change| self.apply(change));
        }
    }

    /// Takes over a change, unless a later record has changed the same offset before the transaction ended.
    fn apply(&mut self, change: Change) {
        let group = self.groups.entry(change.group).or_default();
        if group.get(&change.place).is_some_and(|(at, _)| *at > change.at) {
            return;
        }
        match change.committed {
            Some(committed) => drop(group.insert(change.place, (change.at, committed))),
            None => drop(group.remove(&change.place)),
        }
    }

    /// The offsets that each open transaction would commit, with their groups.
    pub(super) fn pending(&self) -> BTreeMap<i64, Vec<(String, Committed)>> {
        let offset = |change: &Change| {
            let current = self
                .groups
                .get(&change.group)
                .and_then(|group| group.get(&change.place));
            let is_newest = current.is_none_or(|(at, _)| *at < change.at);
            Some((change.group.clone(), change.committed.clone().filter(|_| is_newest)?))
        };
        let pending = self.pending.iter();
        pending
            .map(|(producer, changes)| (*producer, changes.iter().filter_map(offset).collect()))
            .collect()
    }

    pub(super) fn finish(self) -> BTreeMap<String, Vec<Committed>> {
        let groups = self.groups.into_iter().filter(|(_, offsets)| !offsets.is_empty());
        groups
            .map(|(group, offsets)| (group, offsets.into_values().map(|(_, committed)| committed).collect()))
            .collect()
    }
}

/// Parses `OffsetCommitKey` and `OffsetCommitValue`, versions 0 to 4. Returns `None` for records of other kinds.
fn change(record: &Record<'_>) -> Result<Option<Change>, Malformed> {
    let mut key = Reader(record.key.unwrap_or_default());
    if !matches!(key.i16()?, 0 | 1) {
        return Ok(None);
    }
    let group = key.short_text()?.to_owned();
    let (topic, partition) = (key.short_text()?.to_owned(), key.i32()?);
    let committed = match record.value {
        None => None,
        Some(value) => {
            let mut value = Reader(value);
            let version = value.i16()?;
            let offset = value.i64()?;
            let epoch = if version >= 3 { value.i32()? } else { -1 };
            let metadata = if version >= 4 {
                value.text()?
            } else {
                value.short_text()?
            };
            Some(Committed {
                topic: topic.clone(),
                partition,
                offset,
                epoch,
                metadata: metadata.to_owned(),
                time: value.i64()?,
            })
        }
    };
    Ok(Some(Change {
        at: record.offset,
        group,
        place: (topic, partition),
        committed,
    }))
}
