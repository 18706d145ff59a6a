//! Packs a folder into a capture. The lines of a topic may be in any order of partitions, so their batches wait in a spool.

use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};
use std::path::Path;

use jiff::Timestamp;
use kbo_archive::store::OpenBackup;
use kbo_archive::store::capture::{CaptureFile, LogDir, Spool, Spooled};
use kbo_core::manifest::CapturedSource;
use kbo_core::ports::topics::PartitionName;
use kbo_core::text::counted;
use kbo_kafka::files::encoding::{BatchBuilder, Origin, marker};
use kbo_kafka::files::records::Record;
use kbo_kafka::remote::Settings;
use kbo_schemas::{LineReader, Mistake};

use super::description::TopicEntry;
use super::{DESCRIPTION, Folder, locked, mistake, on_a_deep_stack, staging};
use crate::Error;
use crate::records::replay::partition_of;

/// Those of all topics.
const MOST_PARTITIONS: usize = 200_000;
/// Kafka adds to offsets, and must not overflow.
const LAST_OFFSET: u64 = 1 << 62;
/// The bytes of a batch, and those of all batches that are not full yet.
const BATCH: usize = 64 << 10;
const PENDING: usize = 16 << 20;

struct Topic<'f> {
    name: &'f str,
    entry: &'f TopicEntry,
    file: Option<&'f str>,
    partitions: usize,
    settings: Settings,
    /// Whether its broker gives the records their times.
    is_append_time: bool,
}

/// A partition whose lines are being read.
#[derive(Default)]
struct Lane {
    /// `None` until seed.toml or a record tells it.
    start: Option<i64>,
    next: i64,
    /// Where it ends at least.
    end: i64,
    /// Whether its last line has named an offset.
    is_numbered: bool,
    /// The one time of the batch, if the broker gives the times.
    append_time: Option<i64>,
    /// The records before `next`, as far as they have no gap.
    batch: BatchBuilder,
    /// Batches that are not in the spool yet.
    sealed: Vec<u8>,
    spooled: Spooled,
}

impl Lane {
    fn add(&mut self, record: &Record<'_>, offset: i64, most: usize) {
        let time = self.append_time.map(|_| record.timestamp.unwrap_or(-1));
        if offset != self.next || time != self.append_time || !self.batch.add(record, most) {
            self.seal();
            self.append_time = time;
            self.batch.add(record, most);
        }
        self.start.get_or_insert(offset);
        self.next = offset + 1;
    }

    fn seal(&mut self) {
        let batch = std::mem::take(&mut self.batch);
        if let count @ 1.. = (batch.records() as u64).cast_signed() {
            self.sealed
                .extend(batch.stored(self.next - count, self.append_time.is_some()));
        }
    }

    fn flush(&mut self, name: &PartitionName, spool: &mut Spool) -> Result<(), Error> {
        let batches = std::mem::take(&mut self.sealed);
        Ok(spool.append((name, &mut self.spooled), &batches, Some(vec![]), self.next)?)
    }
}

impl Folder {
    /// This blocks.
    pub(in crate::sandboxes::seed) fn pack(path: &Path) -> Result<OpenBackup, Error> {
        let _lock = locked(path, std::fs::File::lock_shared);
        staging::refuse_half_replaced(path)?;
        on_a_deep_stack(|| Self::open(path)?.packed())
    }

    fn packed(&self) -> Result<OpenBackup, Error> {
        let (described, unnamed) = (&self.description, TopicEntry::default());
        let settings = described.broker_settings()?;
        let topics = self.topics(&unnamed, &settings)?;
        let source = CapturedSource {
            settings,
            // A file says for all its topics whether one replica is meant, and more are the safe side.
            is_branch: topics.iter().any(|topic| topic.entry.replicas.is_none()),
            cluster_id: None,
            is_of_folder: true,
            is_made_up: !described.captured,
        };
        let output = CaptureFile::unnamed(&std::env::temp_dir())?;
        let (mut spool, file) = (output.spool()?, output.reader()?);
        output.write::<Error>(Timestamp::UNIX_EPOCH, source, |dir| {
            let (mut offsets, mut room) = (
                BTreeMap::new(),
                MOST_PARTITIONS - topics.iter().map(|topic| topic.partitions).sum::<usize>(),
            );
            for topic in &topics {
                dir.topic(
                    topic.name,
                    [0; 16],
                    topic.entry.replicas.unwrap_or(1).into(),
                    topic.settings.clone(),
                );
                let lanes = self.read(topic, topic.partitions..=topic.partitions + room, &mut spool)?;
                room -= lanes.len() - topic.partitions;
                offsets.insert(topic.name, drain(lanes, &spool, dir)?);
                spool.clear()?;
            }
            dir.groups(&described.groups(&offsets)?)?;
            dir.schemas = (!self.schemas.is_empty() || self.schemas.has_settings()).then(|| self.schemas.to_json());
            Ok(())
        })?;
        Ok(OpenBackup::of_open(file, &self.path)?)
    }

    /// A topic has as many partitions as the `broker` gives, unless seed.toml has another number.
    fn topics<'f>(&'f self, unnamed: &'f TopicEntry, broker: &Settings) -> Result<Vec<Topic<'f>>, Error> {
        let (mut topics, mut all) = (vec![], 0);
        let usual: usize = broker
            .get("num.partitions")
            .and_then(|number| number.parse().ok())
            .unwrap_or(1);
        for (name, file) in self.topic_files()? {
            let entry = self.description.topics.get(name).unwrap_or(unnamed);
            let wrong = |key, why: &str| Err(self.description.mistake(&format!("topics.{name}.{key}"), why));
            let lists = [
                ("start_offsets", &entry.start_offsets),
                ("end_offsets", &entry.end_offsets),
            ];
            let named = usual.max(entry.start_offsets.len()).max(entry.end_offsets.len());
            let partitions = entry.partitions.map_or(named, |number| number as usize);
            all += partitions;
            if partitions == 0 || all > MOST_PARTITIONS {
                return wrong("partitions", "a topic has at least one, and a seed at most 200,000");
            } else if entry.replicas == Some(0) {
                return wrong("replicas", "a topic has at least one");
            } else if let Some((key, _)) = lists
                .iter()
                .find(|(_, list)| list.len() > partitions || list.iter().any(|offset| *offset > LAST_OFFSET))
            {
                return wrong(
                    key,
                    "it has more offsets than the topic has partitions, or one that is too large",
                );
            }
            let settings = self.description.topic_settings(name)?;
            let times = settings
                .get("message.timestamp.type")
                .or(broker.get("log.message.timestamp.type"));
            topics.push(Topic {
                is_append_time: times.is_some_and(|kind| kind == "LogAppendTime"),
                settings,
                name,
                entry,
                file,
                partitions,
            });
        }
        Ok(topics)
    }

    /// Unless seed.toml has the number of partitions, the lines may name further ones, within `counts`.
    fn read(&self, topic: &Topic<'_>, counts: RangeInclusive<usize>, spool: &mut Spool) -> Result<Vec<Lane>, Error> {
        let lane = |number| {
            let start = topic
                .entry
                .start_offsets
                .get(number)
                .map(|start: &u64| start.cast_signed());
            Lane {
                start,
                next: start.unwrap_or(0),
                end: topic
                    .entry
                    .end_offsets
                    .get(number)
                    .map_or(0, |end: &u64| end.cast_signed()),
                append_time: topic.is_append_time.then_some(0),
                ..Lane::default()
            }
        };
        let mut lanes = Vec::from_iter((0..*counts.start()).map(lane));
        let Some(file) = topic.file else { return Ok(lanes) };
        let (count, mut has_hashed) = (i32::try_from(lanes.len()).unwrap_or(i32::MAX), false);
        let mut doubted = None;
        self.lines(topic.name, file, |number, line| {
            let wrong = |why: Mistake| mistake(&self.path.join(file), Some(number), why);
            has_hashed |= line.partition.is_none() && line.record.key.is_some();
            let partition = line
                .partition
                .or_else(|| Some(partition_of(line.record.key?, count)))
                .unwrap_or(0);
            let position = partition.unsigned_abs() as usize;
            if topic.entry.partitions.is_none() && position < *counts.end() {
                lanes.extend((lanes.len()..=position).map(lane));
            }
            // Only the final number of partitions tells where those keys belong.
            if has_hashed && lanes.len() > *counts.start() {
                return Ok(true);
            }
            let most = BATCH.min(PENDING / lanes.len());
            let lane = lanes.get_mut(position).ok_or_else(|| {
                let why = format!("the topic has {}, and they count from 0", counted(count, "partition"));
                wrong(Mistake::new(why).within("partition"))
                    .hint(format!("set `partitions` of the topic in {DESCRIPTION}"))
            })?;
            // A line that is added to captured ones goes behind the last marker, where the groups stand.
            let was_numbered = std::mem::replace(&mut lane.is_numbered, line.offset.is_some());
            let offset = line.offset.unwrap_or(if was_numbered {
                lane.next.max(lane.end)
            } else {
                lane.next
            });
            if offset < lane.next {
                let why = format!(
                    "it must be at least {}, by the earlier lines and the start of partition {partition}",
                    lane.next
                );
                let error =
                    wrong(Mistake::new(why).within("offset")).hint("without the field, a record gets the next offset");
                if !has_hashed || topic.entry.partitions.is_some() {
                    return Err(error);
                }
                // A later line may show that the key belongs elsewhere.
                doubted.get_or_insert(error);
                return Ok(true);
            }
            lane.add(&line.record, offset, most);
            if lane.sealed.len() > most / 2 {
                lane.flush(&PartitionName::new(topic.name, partition), spool)?;
            }
            Ok(true)
        })?;
        if has_hashed && lanes.len() > *counts.start() {
            spool.clear()?;
            return self.read(topic, lanes.len()..=*counts.end(), spool);
        }
        doubted.map_or(Ok(lanes), Err)
    }
}

/// Writes the partitions of a topic, and returns their offsets.
fn drain(lanes: Vec<Lane>, spool: &Spool, dir: &mut LogDir<'_, '_>) -> Result<Vec<Range<i64>>, Error> {
    let mut all = vec![];
    for (number, mut lane) in (0..).zip(lanes) {
        let end = lane.end.max(lane.next);
        let start = lane.start.unwrap_or(end);
        lane.seal();
        if start.max(lane.next) < end {
            // A consumer gets past a gap only if a batch follows it, and it does not show a marker.
            let producer = Origin {
                id: 0,
                epoch: 0,
                sequence: -1,
            };
            lane.sealed
                .extend(marker(end - 1, 0, producer, LineReader::USUAL_TIME, true));
        }
        let mut log = dir.partition(number, start..end)?;
        spool.drain(lane.spooled, &mut log)?;
        log.append(&lane.sealed)?;
        log.finish()?;
        all.push(start..end);
    }
    Ok(all)
}
