//! Merges the partitions of a coordinator's topic. Kafka gives each such topic fifty, which are most of the start of a small cluster.
//!
//! A coordinator finds a key's partition by its hash and the number of partitions, and needs an order only among the records of one
//! partition. No transaction of a template is open. So the logs can follow each other, with new offsets, which no checksum covers.

use std::fs;

use kbo_core::ports::topics::PartitionName;

use super::{Template, is_segment, segment, write};
use crate::error::{At, Error};
use crate::kafka::metadata::OneNode;
use crate::kafka::segment::{Header, extent};
use crate::node::partitions::TOPIC_ID;

/// Bytes of the largest topic that is merged, which happens in memory. With more, loading the records takes longer than the partitions.
const LARGEST: u64 = 16 << 20;

impl Template {
    /// Leaves a topic with one partition that has all its records, unless it is large or has messages of an old format.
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
            let replica = &self.partitions[name];
            let files = replica.files.iter().filter(|(file, _)| is_segment(file));
            files.map(|(file, (size, ..))| (self.dir(name).join(file), *size, replica.offsets.start))
        });
        if segments.clone().map(|(_, size, _)| size).sum::<u64>() > LARGEST {
            return Ok(None);
        }
        let (mut log, mut end) = (vec![], 0_i64);
        for (path, _, start) in segments {
            let bytes = fs::read(&path).at("read", &path)?;
            let mut rest = &bytes[..];
            while !rest.is_empty() {
                match next_batch(&mut rest) {
                    Some((header, _)) if header.last_offset < start => {}
                    Some((header, batch)) if header.base_offset >= start => {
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

fn next_batch<'a>(rest: &mut &'a [u8]) -> Option<(Header, &'a [u8])> {
    let header = *rest.first_chunk()?;
    Some((Header::parse(&header), rest.split_off(..extent(&header)?.0)?))
}
