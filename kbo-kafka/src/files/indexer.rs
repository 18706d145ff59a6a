//! Notes what an archive holds while its files pass.

use std::collections::{BTreeMap, BTreeSet};

use kbo_core::topics::{COMMITS, Codec, Deletion, Metadata, Replica, Segment, Transaction};
use serde::{Deserialize, Serialize};

use super::commits::Commits;
use super::epochs::Epochs;
use super::index::{Line, Lines, Offsets};
use super::meta_properties;
use super::metadata::{Malformed, Reader};
use super::records::records;
use super::rules::{DirClass, dir_class, segment_file};
use super::segment::{CODEC, CONTROL, DELETE_HORIZON, HEADER, Header, Keep, RecordBatch, TRANSACTIONAL};

/// Longest text that is noted. The checkpoint of a hundred thousand partitions takes a few megabytes.
const LONGEST_TEXT: usize = 32 << 20;

/// Commits that are noted for each replica. The markers of a transaction reach its partitions within moments of each other.
const LATEST_COMMITS: usize = 32;

/// Takes notes of the files of an archive, in its order. Only the current replica is in memory; the others are in the index, compressed.
#[derive(Default)]
pub struct Indexer {
    index: Lines,
    replica: Option<ReplicaScan>,
    text: Option<(Text, Vec<u8>)>,
    /// When the current file was written, in milliseconds since 1970.
    modified: Option<i64>,
}

/// A small file that is noted.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Text {
    /// The id of the current replica's topic.
    TopicId,
    /// The current replica's leader epochs.
    Epochs,
    /// The `node.id` in `meta.properties`.
    Node,
    /// Offsets of all replicas in a log dir.
    Offsets(Offsets),
}

impl Indexer {
    /// A file begins.
    pub fn begin(&mut self, path: &str, size: u64) {
        let (folder, file) = path.rsplit_once('/').unwrap_or(("", path));
        if self
            .replica
            .as_ref()
            .is_none_or(|replica| replica.found.folder != folder)
        {
            self.leave();
            self.replica = ReplicaScan::new(folder);
        }
        let text = match (&mut self.replica, segment_file(file)) {
            (Some(replica), Some((base, "log"))) => {
                replica.segment(base, size);
                None
            }
            (Some(_), _) if file == "leader-epoch-checkpoint" => Some(Text::Epochs),
            (Some(_), _) => (file == "partition.metadata").then_some(Text::TopicId),
            (None, _) if file == "meta.properties" => Some(Text::Node),
            (None, _) => Offsets::of(folder, file).map(Text::Offsets),
        };
        self.text = text.map(|text| (text, vec![]));
        self.modified = None;
    }

    /// Tells when the file was written, in milliseconds since 1970.
    pub fn modified(&mut self, time: i64) {
        self.modified = Some(time);
    }

    /// The header of the last batch of a replica whose segments do not pass.
    pub fn tail(&mut self, header: &Header) {
        if let Some(replica) = &mut self.replica {
            replica.found.end = replica.found.end.max(header.last_offset.saturating_add(1));
            replica.found.last_batch = (!header.may_be_rewritten()).then_some(header.crc);
        }
    }

    /// Notes the last batch of the oldest segment, which is not read. Retention counts from its time, or from a later one.
    pub fn oldest(&mut self, header: &Header) {
        if let Some(segment) = self
            .replica
            .as_mut()
            .and_then(|replica| replica.found.segments.first_mut())
        {
            segment.latest = segment.latest.or(Some(header.max_timestamp).filter(|time| *time >= 0));
        }
    }

    /// What a verifier has to keep of the file's batches.
    pub fn keep(&self) -> Keep {
        match &self.replica {
            None => Keep::Nothing,
            Some(replica) if replica.scan.context.commits.is_some() => Keep::All,
            Some(_) => Keep::Heads,
        }
    }

    /// Whether the file is a text that is noted.
    pub fn wants_text(&self) -> bool {
        self.text.is_some()
    }

    /// The next bytes of a file without batches.
    pub fn text(&mut self, bytes: &[u8]) {
        if let Some((_, text)) = &mut self.text {
            let room = LONGEST_TEXT - text.len();
            text.extend_from_slice(&bytes[..bytes.len().min(room)]);
        }
    }

    /// The next batch of a segment.
    pub fn batch(&mut self, batch: &RecordBatch<'_>) {
        if let Some(replica) = &mut self.replica {
            replica.batch(batch);
        }
    }

    /// All that the scan of the segment that has just begun depends on, besides its bytes.
    pub fn premise(&self) -> impl Serialize {
        self.replica
            .as_ref()
            .map(|replica| (replica.found.end, &replica.scan.context))
    }

    /// The scan of the current segment so far; `None` outside a replica.
    pub fn scan(&self) -> Option<SegmentScan> {
        self.replica.as_ref().map(|replica| replica.scan.clone())
    }

    /// Takes an earlier scan in place of the segment's first batches. It must have had the same [`Indexer::premise`].
    pub fn resume(&mut self, scan: Option<SegmentScan>) {
        if let (Some(replica), Some(scan)) = (&mut self.replica, scan) {
            replica.scan = scan;
        }
    }

    /// The file is complete.
    pub fn end(&mut self) {
        if let Some(replica) = &mut self.replica {
            replica.add_tally();
        }
        let Some((kind, text)) = self.text.take() else { return };
        let (text, modified) = (String::from_utf8(text).unwrap_or_default(), self.modified);
        match (kind, &mut self.replica) {
            (Text::TopicId, Some(replica)) => {
                let id = text.lines().find_map(|line| line.strip_prefix("topic_id:"));
                replica.found.topic_id = id.map(|id| id.trim().to_owned());
            }
            (Text::Epochs, Some(replica)) => {
                let first = Epochs::parse(&text).ok().and_then(|epochs| epochs.first());
                replica.first_epoch = first.zip(modified);
            }
            (Text::Node, _) => self.index.add(&Line::Node(meta_properties::parse(&text).node_id)),
            (Text::Offsets(of), _) => self.index.add(&Line::Offsets { of, text, modified }),
            (Text::TopicId | Text::Epochs, None) => {}
        }
    }

    fn leave(&mut self) {
        if let Some(replica) = self.replica.take() {
            self.index.add(&Line::Replica(Box::new(replica.finish())));
        }
    }

    /// The compressed index of the archive; empty if it holds nothing of Kafka's data.
    pub fn finish(mut self, metadata: Option<Metadata>) -> Vec<u8> {
        self.leave();
        if let Some(metadata) = metadata {
            self.index.add(&Line::Metadata(metadata));
        }
        self.index.finish()
    }
}

/// What the batches of a segment have told. Backups keep it in their notes (`kbo-node/src/data/writer/notes.rs`), whose format rises if it changes.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct SegmentScan {
    context: Context,
    tally: Tally,
}

/// What one segment hands on to the next.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct Context {
    /// First offset and producer epoch of each producer's open transaction.
    open: BTreeMap<i64, (i64, i16)>,
    /// Only for partitions of [`COMMITS`].
    commits: Option<Commits>,
}

/// What one segment adds to its [`Replica`]. It stays true when Kafka deletes or compacts the others.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct Tally {
    end: i64,
    epoch: Option<i32>,
    /// The first offset of each leader epoch.
    epochs: BTreeMap<i32, i64>,
    /// The checksum of the last batch, and whether compaction has changed it.
    last_batch: Option<(u32, bool)>,
    producer: Option<i64>,
    records: u64,
    codecs: BTreeSet<Codec>,
    earliest: Option<i64>,
    latest: Option<i64>,
    aborted: Vec<Transaction>,
    commits: Vec<(i64, i16)>,
}

/// A replica whose files are passing.
#[derive(Debug)]
struct ReplicaScan {
    found: Replica,
    scan: SegmentScan,
    /// The first offset of each leader epoch, by the batches.
    epochs: BTreeMap<i32, i64>,
    /// The first entry of its checkpoint of epochs, and when that was written.
    first_epoch: Option<((i32, i64), i64)>,
}

impl ReplicaScan {
    /// For a directory in an archive; `None` if it is not a replica, or one that is being moved or was left behind.
    fn new(folder: &str) -> Option<Self> {
        let name = folder.rsplit('/').next().unwrap_or(folder);
        let DirClass::Partition { topic, partition } = dir_class(name) else {
            return None;
        };
        if name != format!("{topic}-{partition}") {
            return None;
        }
        let mut scan = SegmentScan::default();
        scan.context.commits = (topic == COMMITS).then(Commits::default);
        Some(Self {
            scan,
            epochs: BTreeMap::new(),
            first_epoch: None,
            found: Replica {
                topic,
                partition,
                folder: folder.to_owned(),
                epoch: -1,
                ..Replica::default()
            },
        })
    }

    fn segment(&mut self, base: i64, bytes: u64) {
        if self.found.segments.is_empty() {
            self.found.start = base;
        }
        self.found.end = self.found.end.max(base);
        self.found.bytes += bytes;
        self.found.segments.push(Segment {
            base,
            bytes,
            ..Segment::default()
        });
    }

    /// Adds the current segment to the replica.
    fn add_tally(&mut self) {
        let (found, tally) = (&mut self.found, std::mem::take(&mut self.scan.tally));
        found.end = found.end.max(tally.end);
        found.epoch = tally.epoch.unwrap_or(found.epoch);
        for (epoch, first) in tally.epochs {
            self.epochs.entry(epoch).or_insert(first);
        }
        if let Some((crc, is_compacted)) = tally.last_batch {
            found.last_batch = (!is_compacted).then_some(crc);
        }
        found.producer = found.producer.max(tally.producer);
        found.records = found.records.saturating_add(tally.records);
        found.codecs.extend(tally.codecs);
        found.earliest = found.earliest.into_iter().chain(tally.earliest).min();
        found.latest = found.latest.max(tally.latest);
        if let Some(segment) = found.segments.last_mut() {
            segment.latest = segment.latest.max(tally.latest);
        }
        found.aborted.extend(tally.aborted);
        for commit in tally.commits {
            add_commit(&mut found.endings.commits, commit);
        }
    }

    fn batch(&mut self, batch: &RecordBatch<'_>) {
        match <&[u8; HEADER]>::try_from(batch.header) {
            Ok(header) => self.records(&Header::parse(header), batch),
            Err(_) => self.message(batch),
        }
        let tally = &mut self.scan.tally;
        if batch.epoch >= 0 && tally.epoch.replace(batch.epoch) < Some(batch.epoch) {
            tally.epochs.entry(batch.epoch).or_insert(batch.first);
        }
        tally.end = tally.end.max(batch.last.saturating_add(1));
    }

    fn records(&mut self, header: &Header, batch: &RecordBatch<'_>) {
        let producer = (header.attributes & TRANSACTIONAL != 0).then_some(header.producer);
        self.scan.tally.last_batch = Some((header.crc, header.may_be_rewritten()));
        if header.attributes & CONTROL != 0 {
            if let (Some(_), Ok(Some(is_committed))) = (producer, is_committed(batch.content)) {
                self.end_transaction(header, is_committed);
            }
            return;
        }
        if let Some(producer) = producer {
            let (_, epoch) = self.scan.context.open.entry(producer).or_insert((batch.first, 0));
            *epoch = header.producer_epoch;
        }
        self.scan.tally.producer = self.scan.tally.producer.max(Some(header.producer));
        let count = u64::try_from(header.count).unwrap_or(0);
        // Compaction puts another time into the field of the first one.
        let earliest = (header.attributes & DELETE_HORIZON == 0).then_some(header.base_timestamp);
        self.count(count, header.attributes, earliest, Some(header.max_timestamp));
        if let Some(commits) = &mut self.scan.context.commits {
            // A damaged batch is reported by whoever verifies it.
            let _ = records(batch, &mut |entry| {
                commits.add(&entry.record, producer);
                Ok(())
            });
        }
    }

    /// A message of magic 0 or 1.
    fn message(&mut self, batch: &RecordBatch<'_>) {
        let mut r = Reader(batch.content);
        let Ok(attributes) = r.i8() else { return };
        let timestamp = match batch.header.last() {
            Some(1) => r.i64().ok(),
            _ => None,
        };
        // A compressed one contains all messages since the one before it.
        let end = self.found.end.max(self.scan.tally.end);
        let count = u64::try_from(batch.last.saturating_add(1).saturating_sub(end)).unwrap_or(0);
        self.count(count, i16::from(attributes), timestamp, timestamp);
    }

    /// Counts records that are not control records.
    fn count(&mut self, records: u64, attributes: i16, earliest: Option<i64>, latest: Option<i64>) {
        let known = |time: Option<i64>| time.filter(|time| *time >= 0);
        let (earliest, latest) = (known(earliest), known(latest));
        let tally = &mut self.scan.tally;
        if records == 0 {
            return;
        }
        tally.records = tally.records.saturating_add(records);
        tally.codecs.extend(Codec::of(attributes & CODEC));
        tally.earliest = tally.earliest.into_iter().chain(earliest).min();
        tally.latest = tally.latest.max(latest);
    }

    fn end_transaction(&mut self, marker: &Header, is_committed: bool) {
        let (producer, last) = (marker.producer, marker.last_offset);
        if let Some(commits) = &mut self.scan.context.commits {
            commits.end(producer, is_committed);
        }
        let Some((first, epoch)) = self.scan.context.open.remove(&producer) else {
            return;
        };
        if !is_committed {
            self.scan.tally.aborted.push(Transaction { producer, first, last });
        } else if epoch < marker.producer_epoch {
            add_commit(&mut self.scan.tally.commits, (producer, epoch));
        }
    }

    fn finish(mut self) -> Replica {
        let last = self.found.end.saturating_sub(1);
        let Context { open, commits } = self.scan.context;
        for (producer, (first, epoch)) in open {
            self.found.open.push(Transaction { producer, first, last });
            self.found.endings.epochs.insert(producer, epoch);
        }
        if let Some(((epoch, before), time)) = self.first_epoch
            && self.found.start < before
            && before <= self.found.end
        {
            let deletion = self.found.deletion.insert(Deletion::default());
            (deletion.before, deletion.time) = (before, time);
            deletion.is_certain = self.epochs.get(&epoch).is_some_and(|first| *first < before);
        }
        self.found.endings.offsets = commits.as_ref().map(Commits::pending).unwrap_or_default();
        self.found.committed = commits.map(Commits::finish).unwrap_or_default();
        self.found
    }
}

/// Adds a producer and its epoch to the latest commits.
fn add_commit(commits: &mut Vec<(i64, i16)>, commit: (i64, i16)) {
    commits.retain(|(producer, _)| *producer != commit.0);
    if commits.len() == LATEST_COMMITS {
        commits.remove(0);
    }
    commits.push(commit);
}

/// How the transaction ended that a control batch ends; `None` for control batches of other kinds. The batch is never compressed.
pub fn is_committed(content: &[u8]) -> Result<Option<bool>, Malformed> {
    let mut r = Reader(content);
    r.signed()?;
    r.i8()?;
    // Time, offset, and the length of the key.
    for _ in 0..3 {
        r.signed()?;
    }
    let _version = r.i16()?;
    Ok(match r.i16()? {
        0 => Some(false),
        1 => Some(true),
        _ => None,
    })
}
