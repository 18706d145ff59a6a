//! What Kafka's own topics say: the states of transactions, the offsets of groups, and which replicas are in sync.
//!
//! The formats are those of Kafka's message schemas (`TransactionLogValue`, `OffsetCommitValue`, `PartitionRecord` ...).

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, bail};

use super::log::{Bytes, Record, each_batch};

/// Topic and partition.
pub(super) type Place = (String, i32);

/// How far a transaction is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Status {
    /// It takes data.
    Open,
    /// It is decided, and its markers are being written.
    Decided { commits: bool },
    /// All its markers are written.
    Complete,
}

/// An entry of a transaction coordinator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) producer: i64,
    pub(super) status: Status,
    /// The partitions that it has data in; none once it is complete.
    pub(super) places: BTreeSet<Place>,
}

/// Parses a record of `__transaction_state`; `None` if it says nothing about a transaction.
pub(super) fn entry(record: &Record<'_>) -> Result<Option<Entry>> {
    let Some(value) = record.value else { return Ok(None) };
    let mut value = Bytes(value);
    // The first version with lengths of variable size.
    let is_compact = match value.i16()? {
        0 => false,
        1 => true,
        other => bail!("version {other} of a transaction's state is not supported"),
    };
    let producer = value.i64()?;
    let _epoch_and_timeout: [u8; 6] = value.array()?;
    let [status] = value.array()?;
    let status = match status {
        1 => Status::Open,
        2 => Status::Decided { commits: true },
        3 => Status::Decided { commits: false },
        4 | 5 => Status::Complete,
        // A producer that has begun no transaction yet, or is gone.
        _ => return Ok(None),
    };
    let length = |value: &mut Bytes<'_>, is_text: bool| -> Result<usize> {
        // Compact lengths are one more than they say; zero is null.
        let length = match (is_compact, is_text) {
            (true, _) => i64::try_from(value.unsigned()?)? - 1,
            (false, true) => value.i16()?.into(),
            (false, false) => value.i32()?.into(),
        };
        Ok(usize::try_from(length).unwrap_or(0))
    };
    let mut places = BTreeSet::new();
    for _ in 0..length(&mut value, false)? {
        let size = length(&mut value, true)?;
        let topic = value.text(size)?;
        for _ in 0..length(&mut value, false)? {
            places.insert((topic.clone(), value.i32()?));
        }
        if is_compact && value.unsigned()? != 0 {
            bail!("a partition of a transaction has unknown fields");
        }
    }
    Ok(Some(Entry {
        producer,
        status,
        places,
    }))
}

/// Parses a record of `__consumer_offsets`; `None` if it is not a committed offset.
pub(super) fn committed(record: &Record<'_>) -> Result<Option<(Place, i64)>> {
    let (Some(key), Some(value)) = (record.key, record.value) else {
        return Ok(None);
    };
    let (mut key, mut value) = (Bytes(key), Bytes(value));
    if !matches!(key.i16()?, 0 | 1) {
        return Ok(None);
    }
    let mut text = || -> Result<String> {
        let length = usize::try_from(key.i16()?).context("a name has a negative length")?;
        key.text(length)
    };
    let _group = text()?;
    let topic = text()?;
    let _version = value.i16()?;
    Ok(Some(((topic, key.i32()?), value.i64()?)))
}

/// The replicas in sync of each partition, according to a metadata log from its beginning.
#[derive(Debug, Default)]
pub(super) struct Metadata {
    /// Offset after the last record.
    pub(super) end: i64,
    names: BTreeMap<[u8; 16], String>,
    replicas: BTreeMap<([u8; 16], i32), Replicas>,
}

/// The replicas of a partition that have everything that was acknowledged, by their nodes' ids.
#[derive(Debug, Default)]
struct Replicas {
    in_sync: Vec<i32>,
    /// Those that have left the ISR when it fell below its minimum, since when nothing is acknowledged (KIP-966).
    eligible: Vec<i32>,
}

impl Metadata {
    /// Applies a segment.
    pub(super) fn read(&mut self, segment: &[u8]) -> Result<()> {
        each_batch(segment, |batch| {
            if batch.base > self.end {
                bail!("the records from offset {} on are missing", self.end);
            }
            self.end = batch.last + 1;
            if batch.is_marker {
                return Ok(());
            }
            let mut values = batch.records()?.into_iter().filter_map(|record| record.value);
            values.try_for_each(|value| self.apply(Bytes(value)))
        })
    }

    fn apply(&mut self, mut value: Bytes<'_>) -> Result<()> {
        let _frame = value.unsigned()?;
        let (kind, _version) = (value.unsigned()?, value.unsigned()?);
        match kind {
            // TopicRecord
            2 => {
                let length = usize::try_from(value.unsigned()?)?.saturating_sub(1);
                let name = value.text(length)?;
                self.names.insert(value.array()?, name);
            }
            // PartitionRecord
            3 => {
                let partition = value.i32()?;
                let topic = value.array()?;
                let _all = ids(&mut value)?;
                let replicas = Replicas {
                    in_sync: ids(&mut value)?,
                    eligible: vec![],
                };
                self.replicas.insert((topic, partition), replicas);
            }
            // PartitionChangeRecord: all other fields are tagged.
            5 => {
                let partition = value.i32()?;
                let topic = value.array()?;
                let replicas = self.replicas.entry((topic, partition)).or_default();
                for _ in 0..value.unsigned()? {
                    let (tag, size) = (value.unsigned()?, usize::try_from(value.unsigned()?)?);
                    let mut field = Bytes(value.take(size)?);
                    match tag {
                        0 => replicas.in_sync = ids(&mut field)?,
                        6 => replicas.eligible = ids(&mut field)?,
                        _ => {}
                    }
                }
            }
            // RemoveTopicRecord
            9 => {
                let topic: [u8; 16] = value.array()?;
                self.names.remove(&topic);
                self.replicas.retain(|(of, _), _| *of != topic);
            }
            _ => {}
        }
        Ok(())
    }

    /// Returns the nodes whose replicas of a partition have everything that was acknowledged, by their ids.
    pub(super) fn in_sync(&self) -> BTreeMap<Place, Vec<i32>> {
        let named = |((topic, partition), replicas): (&([u8; 16], i32), &Replicas)| {
            let nodes = [&replicas.in_sync[..], &replicas.eligible].concat();
            Some(((self.names.get(topic)?.clone(), *partition), nodes))
        };
        self.replicas.iter().filter_map(named).collect()
    }
}

fn ids(value: &mut Bytes<'_>) -> Result<Vec<i32>> {
    let count = value.unsigned()?.saturating_sub(1);
    (0..count).map(|_| value.i32()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Applies a function to all records but the markers of a segment.
    fn all<T>(segment: &[u8], parse: fn(&Record<'_>) -> Result<Option<T>>) -> Vec<T> {
        let mut found = vec![];
        each_batch(segment, |batch| {
            if !batch.is_marker {
                for record in batch.records()? {
                    found.extend(parse(&record)?);
                }
            }
            Ok(())
        })
        .unwrap();
        found
    }

    #[test]
    fn states_of_transactions_are_read_in_both_versions() {
        let entries = all(include_bytes!("testdata/transactions.log"), entry);
        let places: BTreeSet<Place> = [("__consumer_offsets", 4), ("out", 0), ("out", 1)]
            .map(|(topic, partition)| (topic.to_owned(), partition))
            .into();
        let states = [Status::Open, Status::Decided { commits: true }, Status::Complete];
        for (entry, status) in entries.iter().zip(states.iter().chain(&states)) {
            let places = match status {
                Status::Complete => BTreeSet::new(),
                _ => places.clone(),
            };
            let producer = 7;
            assert_eq!(
                *entry,
                Entry {
                    producer,
                    status: *status,
                    places
                }
            );
        }
        assert_eq!(entries.len(), 6);
    }

    #[test]
    fn committed_offsets_are_read_and_other_records_of_groups_are_not() {
        let commits = all(include_bytes!("testdata/offsets.log"), committed);
        let place = ("in".to_owned(), 2);
        assert_eq!(commits, [(place.clone(), 5), (place.clone(), 6), (place, 7)]);
    }

    #[test]
    fn the_replicas_in_sync_are_those_that_the_metadata_log_named_last() {
        let log = include_bytes!("../../../../kbo-kafka/tests/metadata/kafka-4.1.1/00000000000000000000.log");
        let mut metadata = Metadata::default();
        metadata.read(log).unwrap();
        let in_sync = metadata.in_sync();
        let orders = in_sync.keys().filter(|(topic, _)| topic == "orders").count();
        assert_eq!(orders, 4, "{in_sync:?}");
        assert!(
            !in_sync.keys().any(|(topic, _)| topic == "gone"),
            "it was deleted: {in_sync:?}"
        );
    }
}
