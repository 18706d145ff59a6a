//! Reads the batches of a replica: where the cut is, and what lies on either side of it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use kbo_core::ports::topics::PartitionName;
use kbo_core::topics::{ClusterContents, Cut, Replica, Topic, Transaction, Until};
use kbo_disk::error::Error;
use kbo_kafka::files::indexer::is_committed;
use kbo_kafka::files::metadata::Moment;
use kbo_kafka::files::records::records;
use kbo_kafka::files::rules::segment_file;
use kbo_kafka::files::segment::{CONTROL, HEADER, Header, Keep, RecordBatch, TRANSACTIONAL, Verifier};

use crate::topics::look::within;
use crate::topics::opened::{Files, Opened, Watch};

/// How far the clocks of two brokers may differ, in milliseconds.
const SKEW: i64 = 1000;

pub(super) type Scans = BTreeMap<PartitionName, Scan>;

#[derive(Default)]
pub(super) struct Scan {
    replica: Replica,
    /// For a cut by time: that time, in milliseconds.
    time: Option<i64>,
    /// The first offset that is left out. By time, it is the end until the record is found.
    cut: i64,
    /// Whether every offset is a record outside of a transaction, so that the index tells enough of the segments before the cut.
    is_plain: bool,
    /// Position of the current segment among those of the replica.
    segment: usize,
    /// One after the last offset that has passed.
    next: i64,
    /// From the first to the last offset that compaction has removed.
    gaps: Option<Range<i64>>,
    /// The first such offset between the last kept record and the cut.
    gap_at_cut: Option<i64>,
    /// The first offset of each leader epoch.
    epochs: BTreeMap<i32, i64>,
    /// Offset and time of the first record that is left out.
    first_dropped: Option<(i64, Option<i64>)>,
    kept: u64,
    dropped: u64,
    /// Records behind the cut with an earlier time.
    pub(super) stragglers: u64,
    /// The first offset of each producer's transaction that is open at the cut.
    open: BTreeMap<i64, i64>,
    /// Producers whose transaction is open at the current batch.
    running: BTreeSet<i64>,
    /// The markers between the last kept record and the cut, by producer.
    markers: BTreeMap<i64, Marker>,
    /// How many commits of each producer are cut off.
    pub(super) dropped_commits: BTreeMap<i64, u64>,
}

/// The end of a transaction.
struct Marker {
    /// The first offset of the transaction.
    first: i64,
    offset: i64,
    time: i64,
    is_commit: bool,
}

/// Scans the replicas that a restore of these topics takes.
pub(super) fn read(
    backup: &dyn Opened,
    contents: &ClusterContents,
    topics: &[String],
    until: &Until,
    watch: &Watch<'_>,
) -> Result<Scans, Error> {
    let mut scans = Scans::new();
    for archive in &backup.manifest().archives {
        let mut reader = SegmentReader::default();
        for topic in topics.iter().filter_map(|name| contents.topics.get(name)) {
            let all = topic
                .partitions
                .values()
                .filter_map(|partition| partition.held.as_ref());
            for held in all.filter(|held| held.source == archive.name) {
                let scan = Scan::new(topic, &held.replica, until);
                reader.scans.insert(held.replica.folder.clone(), scan);
            }
        }
        let folders: Vec<String> = reader.scans.keys().cloned().collect();
        if !folders.is_empty() {
            let read = backup.read(archive, Some(&folders), &mut reader, watch);
            read.map_err(|error| within(archive, error))?;
        }
        for mut scan in reader.scans.into_values() {
            scan.finish();
            scans.insert(PartitionName::new(&scan.replica.topic, scan.replica.partition), scan);
        }
    }
    Ok(scans)
}

impl Scan {
    fn new(topic: &Topic, replica: &Replica, until: &Until) -> Self {
        let base = replica.segments.first().map_or(0, |segment| segment.base);
        // The index counts messages of Kafka before 0.11 by their offsets, gaps included.
        let compacts = topic
            .config
            .get("cleanup.policy")
            .is_some_and(|policy| policy.contains("compact"));
        let offset = until.offset(replica.partition).unwrap_or(i64::MAX);
        Self {
            time: until.time().map(jiff::Timestamp::as_millisecond),
            cut: offset.max(replica.start).min(replica.end),
            is_plain: !compacts && replica.open.is_empty() && replica.stored_records == replica.end.abs_diff(base),
            next: replica.start,
            replica: replica.clone(),
            ..Self::default()
        }
    }

    /// A segment begins. Returns whether it has to be read.
    fn begin(&mut self, base: i64) -> bool {
        let segments = &mut self.replica.segments;
        self.segment = segments.partition_point(|segment| segment.base < base);
        let end = segments
            .get(self.segment + 1)
            .map_or(self.replica.end, |next| next.base);
        let latest = segments.get_mut(self.segment).and_then(|segment| segment.latest.take());
        let is_known = self.is_plain && end <= self.cut && !self.is_late(latest);
        if is_known {
            self.keep(base..end, latest);
        }
        !is_known
    }

    fn is_late(&self, time: Option<i64>) -> bool {
        self.time.is_some() && time >= self.time
    }

    fn batch(&mut self, batch: &RecordBatch<'_>) -> Result<(), Error> {
        let header = <&[u8; HEADER]>::try_from(batch.header).ok().map(Header::parse);
        let offsets = batch.first..batch.last.saturating_add(1);
        self.epochs.entry(batch.epoch).or_insert(batch.first);
        let has_head = match header.filter(|_| batch.is_sound) {
            // A marker has the broker's time, which says nothing of the records' own.
            Some(header) if header.attributes & CONTROL != 0 => {
                self.pass(offsets);
                if let Ok(Some(is_commit)) = is_committed(batch.content) {
                    self.end_transaction(header.producer, batch.last, header.max_timestamp, is_commit);
                }
                return Ok(());
            }
            Some(_) if !batch.is_compacted && batch.last < self.cut && !self.is_late(batch.max_timestamp) => {
                self.keep(offsets, batch.max_timestamp);
                true
            }
            _ => self.each_record(batch)? || batch.last < self.cut,
        };
        if let Some(header) = header.filter(|header| header.attributes & TRANSACTIONAL != 0) {
            self.running.insert(header.producer);
            if has_head {
                self.open.entry(header.producer).or_insert(batch.first);
            }
        }
        Ok(())
    }

    /// Returns whether the batch has a record before the cut.
    fn each_record(&mut self, batch: &RecordBatch<'_>) -> Result<bool, Error> {
        let (is_in_tail, mut has_head) = (self.next >= self.cut, false);
        let read = records(batch, &mut |entry| {
            let (offset, time) = (entry.record.offset, entry.record.timestamp);
            if offset >= self.replica.start && self.is_late(time) {
                self.cut = self.cut.min(offset);
            }
            if offset < self.cut {
                self.keep(offset..offset + 1, time);
                has_head = true;
            } else {
                self.pass(offset..offset.saturating_add(1));
                self.dropped += 1;
                self.first_dropped.get_or_insert((offset, time));
                self.stragglers += u64::from(time.is_some() && time < self.time);
            }
            Ok(())
        });
        // A batch that nobody can read may be the very reason for the cut.
        if is_in_tail {
            Ok(has_head)
        } else {
            read.map(|()| has_head)
        }
    }

    /// Notes offsets that the log has, and the gap before them.
    fn pass(&mut self, offsets: Range<i64>) {
        if self.next < offsets.start {
            self.gaps.get_or_insert(self.next..offsets.start).end = offsets.start;
            if self.next < self.cut {
                self.gap_at_cut.get_or_insert(self.next);
            }
        }
        self.next = self.next.max(offsets.end);
    }

    /// Notes records before the cut.
    fn keep(&mut self, offsets: Range<i64>, latest: Option<i64>) {
        let visible = offsets.end.saturating_sub(offsets.start.max(self.replica.start));
        self.kept = self.kept.saturating_add_signed(visible.max(0));
        self.pass(offsets);
        self.gap_at_cut = None;
        self.markers.clear();
        if let Some(segment) = self.replica.segments.get_mut(self.segment) {
            segment.latest = segment.latest.max(latest.filter(|time| *time >= 0));
        }
    }

    fn end_transaction(&mut self, producer: i64, offset: i64, time: i64, is_commit: bool) {
        let has_records = self.running.remove(&producer);
        if offset >= self.cut && self.cut < self.replica.end {
            if has_records && is_commit {
                *self.dropped_commits.entry(producer).or_default() += 1;
            }
        } else if let Some(first) = self.open.remove(&producer)
            && offset >= self.replica.start
        {
            self.markers.insert(
                producer,
                Marker {
                    first,
                    offset,
                    time,
                    is_commit,
                },
            );
        }
    }

    fn finish(&mut self) {
        let end = self.replica.end;
        self.pass(end..end);
        for producer in std::mem::take(&mut self.replica.endings.decided) {
            self.end_transaction(producer, end, i64::MAX, true);
        }
    }

    /// Moves a cut by time before the producer's last commit, which was decided at this time. Returns false if that would cost a record.
    pub(super) fn revoke(&mut self, producer: i64, decided: i64) -> bool {
        let is_it = |marker: &&mut Marker| marker.is_commit && marker.time >= decided.saturating_sub(SKEW);
        let (Some(marker), Some(_)) = (self.markers.get_mut(&producer).filter(is_it), self.time) else {
            return false;
        };
        marker.is_commit = false;
        self.cut = self.cut.min(marker.offset);
        *self.dropped_commits.entry(producer).or_default() += 1;
        true
    }

    /// Producer and first offset of the transactions that the restore ends, and whether it commits them.
    fn unended(&self) -> impl Iterator<Item = (i64, i64, bool)> {
        let open = self.open.iter().map(|(producer, first)| (*producer, *first, false));
        let markers = self.markers.iter().filter(|(_, marker)| marker.offset >= self.cut);
        open.chain(markers.map(|(producer, marker)| (*producer, marker.first, marker.is_commit)))
    }

    /// If compaction has removed records before the cut: the first offset whose record the restore takes back. `taken` is the backup's time.
    pub(super) fn doubtful_from(&self, taken: i64) -> Option<i64> {
        self.gaps.as_ref().filter(|gaps| gaps.start < self.cut)?;
        let cut = Some(self.cut).filter(|cut| *cut < self.replica.end);
        // The first records from that time on may be gone themselves, as tombstones are after a day.
        let gap = self
            .gap_at_cut
            .filter(|_| self.time.is_some_and(|time| cut.is_some() || time < taken));
        let revoked = self
            .unended()
            .filter(|(producer, ..)| self.dropped_commits.contains_key(producer));
        revoked.map(|(_, first, _)| first).chain(cut).chain(gap).min()
    }

    /// When an offset was written, at the earliest. A time after the backup's, `taken`, is not that of a clock.
    pub(super) fn written(&self, offset: i64, taken: i64) -> Moment {
        let epoch = self.epochs.iter().rfind(|(_, first)| **first <= offset);
        let time = self
            .first_dropped
            .and_then(|(first, time)| time.filter(|time| first == offset && *time < taken.saturating_add(SKEW)));
        Moment {
            epoch: epoch.map_or(-1, |(epoch, _)| *epoch),
            time: time.unwrap_or(i64::MIN),
        }
    }

    pub(super) fn has_gap_in_active_segment(&self) -> bool {
        let active = self.replica.segments.last().map(|segment| segment.base);
        self.gaps.as_ref().map(|gaps| gaps.end) > active
    }

    /// The replica without its tail.
    pub(super) fn into_replica(self) -> Replica {
        let mut cut = Cut::default();
        (cut.offset, cut.backup_end, cut.records) = (self.cut, self.replica.end, self.dropped);
        let has_log = cut.is_empty() || cut.offset > self.replica.start;
        let unended: Vec<_> = self.unended().filter(|_| has_log).collect();
        let mut replica = Replica {
            end: cut.offset,
            records: self.kept,
            open: vec![],
            cut: Some(cut),
            ..self.replica
        };
        replica.segments.retain(|segment| has_log && segment.base < cut.offset);
        for (producer, first, is_commit) in unended {
            let last = cut.offset.saturating_sub(1);
            replica.open.push(Transaction { producer, first, last });
            replica.endings.decided.extend(is_commit.then_some(producer));
        }
        replica
    }
}

#[derive(Default)]
struct SegmentReader {
    /// By their folders in the archive.
    scans: BTreeMap<String, Scan>,
    /// That of the segment that is passing.
    folder: String,
    verifier: Verifier,
}

impl Files for SegmentReader {
    fn begin(&mut self, path: &str, _: u64) -> Result<bool, Error> {
        let (folder, file) = path.rsplit_once('/').unwrap_or(("", path));
        let (Some(scan), Some((base, "log"))) = (self.scans.get_mut(folder), segment_file(file)) else {
            return Ok(false);
        };
        (self.folder, self.verifier) = (folder.to_owned(), Verifier::default().keeping(Keep::All));
        Ok(scan.begin(base))
    }

    fn content(&mut self, bytes: &[u8]) -> Result<(), Error> {
        let Some(scan) = self.scans.get_mut(&self.folder) else {
            return Ok(());
        };
        self.verifier
            .try_feed(bytes, |batch| scan.batch(batch))
            .map_err(|error| match error {
                Error::Damaged(damage) => Error::Damaged(format!("{}: {damage}", self.folder)),
                error => error,
            })
    }

    fn end(&mut self) -> Result<(), Error> {
        let is_kept = self.scans.get(&self.folder).is_some_and(|scan| scan.next < scan.cut);
        match std::mem::take(&mut self.verifier).finish_unclean() {
            Some(damage) if is_kept => Err(Error::Damaged(format!("{}: {damage}", self.folder))),
            _ => Ok(()),
        }
    }
}
