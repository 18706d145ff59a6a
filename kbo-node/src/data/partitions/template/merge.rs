//! Merges the partitions of a coordinator's topic. Kafka gives each such topic fifty, which are most of the start of a small cluster.
//!
//! A coordinator finds a key's partition by its hash and the number of partitions, and needs an order only among the records of one
//! partition. No transaction of a template is open. So the logs can follow each other, with new offsets, which no checksum covers.

use std::collections::HashMap;
use std::fs;
use std::hash::{BuildHasher, RandomState};

use kbo_core::ports::topics::PartitionName;
use kbo_disk::error::{At, Error};
use kbo_kafka::files::metadata::OneNode;
use kbo_kafka::files::records::records_of;
use kbo_kafka::files::segment::{CONTROL, Header, extent};

use super::{Template, is_segment, segment, write};
use crate::data::partitions::TOPIC_ID;

/// Bytes of the largest topic that is merged, which happens in memory. With more, loading the records takes longer than the partitions.
const LARGEST: u64 = 16 << 20;
/// Only compression fits more keys into that size.
const MOST_KEYS: usize = 400_000;

impl Template {
    /// Leaves a topic with one partition that has all its records, unless it is large or anything about it is in doubt.
    pub fn merge(&mut self, topic: &str, metadata: &mut OneNode) -> Result<(), Error> {
        let names = Vec::from_iter(self.partitions().filter(|name| name.topic == topic).cloned());
        let (Some((_, epochs)), [first @ PartitionName { number: 0, .. }, _, ..]) =
            (metadata.topics.get_mut(topic), &names[..])
        else {
            return Ok(());
        };
        let Some(log) = self.concatenation(&names)? else {
            return Ok(());
        };
        let dir = self.dir(first);
        let id = fs::read(dir.join(TOPIC_ID));
        for name in &names {
            fs::remove_dir_all(self.dir(name)).at("remove", self.dir(name))?;
            self.partitions.remove(name);
        }
        fs::create_dir(&dir).at("create", &dir)?;
        // A running broker may not have written it yet.
        if let Ok(id) = id {
            write(&dir.join(TOPIC_ID), id)?;
        }
        write(&dir.join(segment(0)), log)?;
        // It is also the epoch of the coordinator, which must not fall behind any earlier one.
        *epochs = [(0, epochs.values().copied().fold(1, i32::max))].into();
        self.index(first, 0, true)
    }

    /// The batches of these partitions as one segment that begins at offset 0, if they can be one.
    fn concatenation(&self, names: &[PartitionName]) -> Result<Option<Vec<u8>>, Error> {
        let segments = names.iter().flat_map(|name| {
            let files = self.partitions[name].files.iter().filter(|(file, _)| is_segment(file));
            files.map(move |(file, (size, ..))| (self.dir(name).join(file), *size, name))
        });
        if segments.clone().map(|(_, size, _)| size).sum::<u64>() > LARGEST {
            return Ok(None);
        }
        let (mut log, mut end, mut keys) = (vec![], 0_i64, Keys::default());
        for (path, _, name) in segments {
            let bytes = fs::read(&path).at("read", &path)?;
            let (mut rest, start) = (&bytes[..], self.partitions[name].offsets.start);
            while !rest.is_empty() {
                match next_batch(&mut rest) {
                    Some((header, _)) if header.last_offset < start => {}
                    Some((header, batch)) if header.base_offset >= start && keys.admit(name.number, &header, batch) => {
                        log.extend(end.to_be_bytes());
                        log.extend_from_slice(&batch[size_of::<i64>()..]);
                        end += i64::from(header.last_offset_delta) + 1;
                    }
                    _ => return Ok(None),
                }
            }
        }
        Ok(i32::try_from(end).is_ok().then_some(log))
    }
}

/// The partition of each key so far, by its hash.
#[derive(Default)]
struct Keys(HashMap<u64, i32>, RandomState);

impl Keys {
    /// Whether a batch can follow the others. Damage in it would fail all groups instead of a few. And if somebody has added partitions,
    /// a key may have outdated records in its former one.
    fn admit(&mut self, partition: i32, header: &Header, batch: &[u8]) -> bool {
        let mut fits = true;
        let read = records_of(batch, &mut |record| {
            if header.attributes & CONTROL != 0 {
                return;
            }
            let key = self.1.hash_one(record.key);
            fits = fits && self.0.len() < MOST_KEYS && *self.0.entry(key).or_insert(partition) == partition;
        });
        read.is_ok() && fits
    }
}

fn next_batch<'a>(rest: &mut &'a [u8]) -> Option<(Header, &'a [u8])> {
    let header = *rest.first_chunk()?;
    Some((Header::parse(&header), rest.split_off(..extent(&header)?.0)?))
}
