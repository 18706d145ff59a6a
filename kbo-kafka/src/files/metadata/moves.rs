//! Finds in the segments of the metadata log when a partition last gave up a replica, on a broker or in a log dir.
//!
//! Segments reach further back than snapshots, so the state at their beginning is unknown. Epochs are counted back from the end.

use std::collections::BTreeMap;

use super::records::{self, PartitionId};
use super::{Image, Malformed, Partition, is_reserved};

/// A point in the history of a partition. The time counts only within an epoch, since a producer can give its records any.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment {
    /// The leader epoch.
    pub epoch: i32,
    /// In milliseconds since 1970.
    pub time: i64,
}

/// The last move of some partitions.
#[derive(Default)]
pub struct Moves {
    /// Only these partitions.
    image: Image,
    last: BTreeMap<PartitionId, Moment>,
    /// The time of the first record.
    horizon: Option<i64>,
}

impl Moves {
    /// Adds a partition, before the first record.
    pub fn watch(&mut self, (topic, number): PartitionId) {
        let topic = self.image.topics.entry(topic).or_default();
        topic.partitions.insert(number, Partition::default());
    }

    fn partition(&self, (topic, number): PartitionId) -> Option<&Partition> {
        self.image.topics.get(&topic)?.partitions.get(&number)
    }

    /// Takes the value of the next record, which was written at `time`.
    pub fn record(&mut self, value: &[u8], time: i64) -> Result<(), Malformed> {
        self.horizon.get_or_insert(time);
        let Some((id, is_created)) = records::subject(value)? else {
            return Ok(());
        };
        let Some(before) = self.partition(id).cloned() else {
            return Ok(());
        };
        records::apply(&mut self.image, value, time)?;
        let (epoch, time) = match self.partition(id) {
            _ if is_created => (i32::MIN, time),
            // Kafka begins an epoch when it takes a replica from a broker, but not for another log dir.
            Some(after) if has_moved(&before, after) => {
                (before.epoch, if after.epoch > before.epoch { i64::MAX } else { time })
            }
            _ => return Ok(()),
        };
        self.last.insert(id, Moment { epoch, time });
        Ok(())
    }

    /// The last moment at which a partition, which is in `epoch` now, may have moved. `is_jbod` is whether a node has several log dirs.
    pub fn last(&self, id: PartitionId, epoch: i32, is_jbod: bool) -> Option<Moment> {
        let unknown = match is_jbod {
            true => Moment {
                epoch: 0,
                time: self.horizon.unwrap_or(i64::MAX),
            },
            false => Moment {
                epoch: -1,
                time: i64::MAX,
            },
        };
        let mut last = self.last.get(&id).copied().unwrap_or(unknown);
        last.epoch = last
            .epoch
            .saturating_add(epoch.saturating_sub(self.partition(id)?.epoch));
        Some(last)
    }
}

fn has_moved(before: &Partition, after: &Partition) -> bool {
    if before.replicas.is_empty() || before.directories.is_empty() && !after.directories.is_empty() {
        // Where the replicas were is unknown.
        return (&before.replicas, &before.directories) != (&after.replicas, &after.directories);
    }
    before.replicas.iter().enumerate().any(|(at, broker)| {
        let dir = before.directories.get(at).filter(|dir| !is_reserved(dir));
        let now = after.replicas.iter().position(|other| other == broker);
        now.is_none_or(|now| dir.is_some() && dir != after.directories.get(now))
    })
}
