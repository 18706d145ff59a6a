//! The log dir of a capture. Its segments have the fetched batches, byte for byte, except that the first one loses what lies before the
//! start. There are no indexes: a template builds those, and ends the open transactions, as it does after a crash. The
//! groups' offsets are records in a single partition of `__consumer_offsets`, and the
//! topics with their settings are a snapshot of the metadata.

use std::collections::BTreeMap;
use std::ops::Range;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jiff::Timestamp;
use kbo_core::ports::topics::PartitionName;
use kbo_core::topics::{COMMITS, ClusterContents, Committed, Metadata};
use kbo_disk::error::Error;
use kbo_disk::hash;
use kbo_kafka::files::checkpoint::Offsets;
use kbo_kafka::files::encoding::batch;
use kbo_kafka::files::metadata::{Broker, Image, OneNode, Partition, Topic, Uuid};
use kbo_kafka::files::segment::{Keep, Verifier};
use kbo_kafka::files::trim::part_of;

use super::fetched::{batches, no_batch};
use crate::format::writer::memory::Entries;

/// A tar has a file's size before its content, so a segment is in memory until it is complete.
const SEGMENT: usize = 16 << 20;
/// At least so many brokers are registered, so that tests can create topics with the usual replication factor.
const BROKERS: i32 = 3;
/// The file with the schemas, beside the folders of the partitions.
pub const SCHEMAS_FILE: &str = "schemas.json";

/// Takes the topics one after the other.
pub struct LogDir<'a, 'b> {
    entries: &'a mut Entries<'b>,
    cluster: Uuid,
    image: Image,
    /// The id of the current topic.
    topic: Uuid,
    replicas: Vec<i32>,
    starts: Offsets,
    ends: Offsets,
    segment: Vec<u8>,
    /// The content of [`SCHEMAS_FILE`], if the capture is to have it.
    pub schemas: Option<Vec<u8>>,
}

/// Takes the batches of a partition, in their order.
pub struct PartitionLog<'d, 'a, 'b> {
    dir: &'d mut LogDir<'a, 'b>,
    name: PartitionName,
    offsets: Range<i64>,
    /// The base offset of the current segment.
    base: i64,
    /// The offset after the last batch, if there was one.
    after: Option<i64>,
    /// Whether a segment of it is in the file.
    is_written: bool,
    /// Whether a batch beyond the end has shown that none is left before it.
    is_complete: bool,
}

/// An id that follows from a text. Kafka takes none that begins with a dash.
pub(super) fn derived_id(text: &str) -> Uuid {
    let sum = hash::of(text.as_bytes()).0;
    std::array::from_fn(|at| if at == 0 { sum[0] >> 1 } else { sum[at] })
}

/// An id as Kafka writes it.
pub fn id_text(id: Uuid) -> String {
    URL_SAFE_NO_PAD.encode(id)
}

impl<'a, 'b> LogDir<'a, 'b> {
    pub(super) fn new(entries: &'a mut Entries<'b>, cluster: Uuid, time: Timestamp) -> Self {
        let image = Image {
            // A snapshot leaves out one of them, for the node that will register itself.
            brokers: (0..=BROKERS).map(|id| (id, Broker::default())).collect(),
            time: time.as_millisecond(),
            ..Image::default()
        };
        Self {
            entries,
            cluster,
            image,
            topic: Uuid::default(),
            replicas: vec![],
            starts: Offsets::default(),
            ends: Offsets::default(),
            segment: vec![],
            schemas: None,
        }
    }

    /// Begins a topic. An id of zeros is what clusters have that give their topics none.
    pub fn topic(&mut self, name: &str, id: Uuid, replication: usize, settings: BTreeMap<String, String>) {
        self.replicas = (1..).take(replication.max(1)).collect();
        self.image
            .brokers
            .extend(self.replicas.iter().map(|id| (*id, Broker::default())));
        self.topic = if id == Uuid::default() { derived_id(name) } else { id };
        self.image.topics.insert(
            self.topic,
            Topic {
                name: name.to_owned(),
                ..Topic::default()
            },
        );
        self.image.configs.insert(name.to_owned(), settings);
    }

    /// Begins a partition of the current topic, which is to have these offsets.
    pub fn partition(&mut self, number: i32, offsets: Range<i64>) -> Result<PartitionLog<'_, 'a, 'b>, Error> {
        let topic = self.image.topics.entry(self.topic).or_default();
        topic.partitions.insert(
            number,
            Partition {
                replicas: self.replicas.clone(),
                isr: vec![1],
                leader: 1,
                ..Partition::default()
            },
        );
        let name = PartitionName::new(&topic.name, number);
        self.entries.folder(&name.to_string())?;
        Ok(PartitionLog {
            dir: self,
            name,
            base: offsets.start,
            offsets,
            after: None,
            is_written: false,
            is_complete: false,
        })
    }

    /// Adds the offsets of all groups.
    pub fn groups(&mut self, groups: &BTreeMap<String, Vec<Committed>>) -> Result<(), Error> {
        let text = |text: &str| match i16::try_from(text.len()) {
            Ok(length) => Ok([&length.to_be_bytes(), text.as_bytes()].concat()),
            Err(_) => Err(Error::state("a group has a name or metadata of more than 32 KiB")),
        };
        let all = || {
            groups
                .iter()
                .flat_map(|(group, offsets)| offsets.iter().map(move |offset| (group, offset)))
        };
        self.topic(
            COMMITS,
            Uuid::default(),
            1,
            [("cleanup.policy".to_owned(), "compact".to_owned())].into(),
        );
        let mut log = self.partition(0, 0..(all().count() as u64).cast_signed())?;
        for (offset, (group, one)) in (0..).zip(all()) {
            // `OffsetCommitKey` in version 1, and `OffsetCommitValue` in version 3.
            let key = [
                &[0, 1][..],
                &text(group)?,
                &text(&one.topic)?,
                &one.partition.to_be_bytes(),
            ]
            .concat();
            let value = [
                &[0, 3][..],
                &one.offset.to_be_bytes(),
                &one.epoch.to_be_bytes(),
                &text(&one.metadata)?,
                &one.time.to_be_bytes(),
            ]
            .concat();
            log.append(&batch(offset, 0, 0, one.time, &[[Some(&key), Some(&value)]]))?;
        }
        log.finish()
    }

    pub(super) fn finish(self) -> Result<Metadata, Error> {
        const LOG: &str = "__cluster_metadata-0";
        let (metadata, end) = (self.image.metadata(), self.image.end + 1);
        let (name, snapshot) = OneNode::of(self.image, &ClusterContents::default()).snapshot_with_replicas();
        self.entries.folder(LOG)?;
        self.entries.file(&format!("{LOG}/{name}"), &snapshot)?;
        self.entries.file(&format!("{LOG}/{end:020}.log"), &[])?;
        self.entries
            .file("log-start-offset-checkpoint", self.starts.text().as_bytes())?;
        self.entries
            .file("replication-offset-checkpoint", self.ends.text().as_bytes())?;
        if let Some(schemas) = &self.schemas {
            self.entries.file(SCHEMAS_FILE, schemas)?;
        }
        let properties = format!("version=1\nnode.id=1\ncluster.id={}\n", id_text(self.cluster));
        self.entries
            .file("meta.properties", properties.as_bytes())
            .map(|()| metadata)
    }
}

impl PartitionLog<'_, '_, '_> {
    /// The offset to fetch next; `None` at the end.
    pub fn wanted(&self) -> Option<i64> {
        Some(self.offsets.start.max(self.after.unwrap_or(0)))
            .filter(|next| *next < self.offsets.end && !self.is_complete)
    }

    /// Lets the partition begin later, because the source has deleted what lies before. It would have a hole otherwise. Returns
    /// `false` if the file has such records already.
    #[must_use]
    pub fn begin_at(&mut self, start: i64) -> bool {
        self.offsets.start = start.clamp(self.offsets.start, self.offsets.end);
        (self.base, self.after) = (self.offsets.start, None);
        self.dir.segment.clear();
        !self.is_written
    }

    /// Takes the answer to a fetch, whose last batch may be cut off.
    pub fn append(&mut self, bytes: &[u8]) -> Result<(), Error> {
        for batch in batches(bytes) {
            let Some(next) = self.wanted() else { break };
            let batch = batch.ok_or_else(|| no_batch(&self.name, next))?;
            if batch.last < next {
                continue;
            }
            if batch.first.is_some_and(|first| first >= self.offsets.end) {
                self.is_complete = true;
                break;
            }
            self.dir.image.next_producer_id = self.dir.image.next_producer_id.max(batch.producer());
            if self.after.is_none() && batch.first.is_none_or(|first| first < next) {
                self.add(&self.trimmed(batch.bytes)?, next, batch.last)?;
            } else {
                self.add(batch.bytes, batch.first.unwrap_or(next), batch.last)?;
            }
        }
        Ok(())
    }

    fn trimmed(&self, batch: &[u8]) -> Result<Vec<u8>, Error> {
        let mut part = None;
        Verifier::default().keeping(Keep::All).feed_each(batch, &mut |batch| {
            part = Some(part_of(&batch, self.offsets.start..i64::MAX));
        });
        part.ok_or_else(|| no_batch(&self.name, self.offsets.start))?
            .map_err(|error| {
                Error::Damaged(format!(
                    "the cluster has served damaged records of {}: {error}",
                    self.name
                ))
            })
    }

    fn add(&mut self, batch: &[u8], first: i64, last: i64) -> Result<(), Error> {
        // Kafka's indexes count 31 bits from the base offset, and the markers of open transactions are still to come.
        let is_full = self.after.is_some() && self.dir.segment.len() + batch.len() > SEGMENT;
        if (is_full || last - self.base > 1 << 30) && first > self.base {
            self.roll(first)?;
        }
        self.dir.segment.extend_from_slice(batch);
        self.after = Some(last.saturating_add(1));
        Ok(())
    }

    fn roll(&mut self, base: i64) -> Result<(), Error> {
        self.dir
            .entries
            .file(&format!("{}/{:020}.log", self.name, self.base), &self.dir.segment)?;
        self.dir.segment.clear();
        (self.base, self.is_written) = (base, true);
        Ok(())
    }

    pub fn finish(mut self) -> Result<(), Error> {
        let Range { start, end } = self.offsets.clone();
        // Trimming may have left nothing of the only batch.
        let reached = self.after.filter(|_| !self.dir.segment.is_empty()).unwrap_or(self.base);
        self.roll(end)?;
        if reached < end {
            // An empty segment keeps the end offset of a log that ends in a gap.
            self.roll(end)?;
        }
        self.dir.starts.set(&self.name.topic, self.name.number, Some(start));
        self.dir.ends.set(&self.name.topic, self.name.number, Some(end));
        let id = format!("version: 0\ntopic_id: {}", id_text(self.dir.topic));
        self.dir
            .entries
            .file(&format!("{}/partition.metadata", self.name), id.as_bytes())
    }
}
