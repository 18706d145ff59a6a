//! Records that wait for librdkafka, which gets one batch of a partition at a time.
//!
//! Its idempotent producer sends nothing to a partition while five records are unconfirmed, and meanwhile its thread spins if more are
//! queued (`rd_kafka_toppar_producer_serve`, 2.16). That took a whole processor.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Records of a batch: librdkafka's `batch.num.messages`.
const RECORDS: usize = 10_000;

/// The records of all partitions, each with its size in a batch.
pub(super) struct Batches<T> {
    /// Bytes of a batch, unless a single record is larger.
    most: usize,
    partitions: BTreeMap<i32, Partition<T>>,
    /// The partitions that have records waiting and none under way.
    due: BTreeSet<i32>,
}

struct Partition<T> {
    waiting: VecDeque<(T, usize)>,
    under_way: usize,
    is_new: bool,
}

impl<T> Batches<T> {
    pub(super) fn new(most: usize) -> Self {
        Self {
            most,
            partitions: BTreeMap::new(),
            due: BTreeSet::new(),
        }
    }

    pub(super) fn add(&mut self, number: i32, record: T, bytes: usize) {
        let partition = self.partitions.entry(number).or_insert_with(|| Partition {
            waiting: VecDeque::new(),
            under_way: 0,
            is_new: true,
        });
        partition.waiting.push_back((record, bytes));
        if partition.under_way == 0 {
            self.due.insert(number);
        }
    }

    /// A batch that may be sent now, with its partition.
    pub(super) fn next(&mut self) -> Option<(i32, Vec<T>)> {
        let number = self.due.pop_first()?;
        let partition = self.partitions.get_mut(&number)?;
        // A broker takes any sequence number from a producer that it does not know. So if it refused the first request, as it does while it
        // creates the partition, a second one could overtake it. Only a single record is certain to be one request.
        let records = if std::mem::take(&mut partition.is_new) {
            1
        } else {
            RECORDS
        };
        let mut sum = 0;
        let fitting = partition.waiting.iter().take(records).take_while(|(_, bytes)| {
            sum += bytes;
            sum <= self.most
        });
        partition.under_way = fitting.count().max(1);
        let batch = partition
            .waiting
            .drain(..partition.under_way)
            .map(|(record, _)| record)
            .collect();
        if partition.waiting.is_empty() {
            partition.waiting.shrink_to_fit();
        }
        Some((number, batch))
    }

    /// Kafka has confirmed a record.
    pub(super) fn confirmed(&mut self, number: i32) {
        if let Some(partition) = self.partitions.get_mut(&number) {
            partition.under_way = partition.under_way.saturating_sub(1);
            if partition.under_way == 0 && !partition.waiting.is_empty() {
                self.due.insert(number);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Batches;

    #[test]
    fn a_partition_begins_with_one_record_and_has_one_batch_under_way() {
        let mut batches = Batches::new(100);
        for (record, bytes) in [('a', 10), ('b', 50), ('c', 50), ('d', 1), ('e', 500)] {
            batches.add(0, record, bytes);
        }
        batches.add(1, 'z', 10);
        assert_eq!(batches.next(), Some((0, vec!['a'])));
        assert_eq!(batches.next(), Some((1, vec!['z'])));
        assert_eq!(batches.next(), None);
        batches.confirmed(0);
        assert_eq!(batches.next(), Some((0, vec!['b', 'c'])));
        batches.confirmed(0);
        batches.confirmed(1);
        assert_eq!(batches.next(), None);
        for wanted in ['d', 'e'] {
            batches.confirmed(0);
            assert_eq!(batches.next(), Some((0, vec![wanted])));
        }
    }
}
