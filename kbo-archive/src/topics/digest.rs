//! Digests of the records at some offsets of a partition, wherever they are read.
//!
//! Unlike a [`Tally`](super::Tally), a digest does not depend on batches, compression or leader epochs: a restore of a topic and a replay
//! change those. It is never stored, and guards against no forgery, so its hash is a fast one.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use kbo_core::topics::{ClusterContents, Held};
use kbo_disk::error::Error;
use kbo_kafka::files::records::{Record, records};
use kbo_kafka::files::rules::segment_file;
use kbo_kafka::files::segment::{CONTROL, HEADER, Header, Keep, RecordBatch, Verifier};
use twox_hash::XxHash3_128;

use super::cat::{Chosen, cat};
use super::look::within;
use super::opened::{Files, Opened, Watch};

/// A replica, and some of its offsets.
pub type Excerpt = (Held, Range<i64>);

/// Sums up offsets, timestamps, keys, values and headers of the records in a range, and how its transactions end.
#[derive(Clone)]
pub struct Digest {
    offsets: Range<i64>,
    records: u64,
    earliest: Option<i64>,
    hasher: XxHash3_128,
}

impl Digest {
    /// Begins one without records.
    pub fn new(offsets: Range<i64>) -> Self {
        Self {
            offsets,
            records: 0,
            earliest: None,
            hasher: XxHash3_128::new(),
        }
    }

    /// Number of records, without the markers of transactions.
    pub fn records(&self) -> u64 {
        self.records
    }

    /// The earliest time of a record, in milliseconds since 1970.
    pub(super) fn earliest(&self) -> Option<i64> {
        self.earliest
    }

    /// Whether both have taken the same records.
    pub fn is_like(&self, other: &Self) -> bool {
        self.hasher.finish_128() == other.hasher.finish_128()
    }

    /// Takes the next whole batches, as a broker serves them.
    ///
    /// # Errors
    /// [`Error::Damaged`] for a batch that no client could read.
    pub fn add_batches(&mut self, bytes: &[u8]) -> Result<(), Error> {
        let mut verifier = Verifier::default().keeping(Keep::All);
        verifier.try_feed(bytes, |batch| self.add(batch))?;
        verifier.finish().map_or(Ok(()), |damage| Err(Error::Damaged(damage)))
    }

    fn add(&mut self, batch: &RecordBatch<'_>) -> Result<(), Error> {
        let header = <&[u8; HEADER]>::try_from(batch.header).ok().map(Header::parse);
        // A compressed message of the old formats does not tell its first offset.
        if batch.last < self.offsets.start || header.is_some() && batch.first >= self.offsets.end {
            return Ok(());
        }
        let is_marker = header.is_some_and(|header| header.attributes & CONTROL != 0);
        records(batch, &mut |entry| {
            if self.offsets.contains(&entry.record.offset) {
                self.add_record(&entry.record, entry.headers, is_marker);
            }
            Ok(())
        })
    }

    fn add_record(&mut self, record: &Record<'_>, headers: &[u8], is_marker: bool) {
        // The key of a marker says how its transaction ended. The rest is about its coordinator.
        let (time, value) = if is_marker {
            (-2, None)
        } else {
            self.records += 1;
            if let Some(time) = record.timestamp {
                self.earliest = Some(self.earliest.unwrap_or(time).min(time));
            }
            (record.timestamp.unwrap_or(-1), record.value)
        };
        let parts = [record.key, value, Some(headers)];
        let [key, value, headers] = parts.map(|bytes| bytes.map_or(-1, |bytes| bytes.len() as i64));
        let numbers = [record.offset, time, key, value, headers];
        self.hasher.write(numbers.map(i64::to_be_bytes).as_flattened());
        for bytes in parts {
            self.hasher.write(bytes.unwrap_or_default());
        }
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sum = self.hasher.finish_128() as u32;
        write!(f, "{} at {:?}, digest {sum:08x}", self.records, self.offsets)
    }
}

/// The digest of each excerpt of a backup. Every archive is read once, and of it only the segments that are needed.
///
/// # Errors
/// Fails if records are damaged, or an archive cannot be read.
pub fn digests(backup: &dyn Opened, excerpts: &[Excerpt], watch: &Watch<'_>) -> Result<Vec<Digest>, Error> {
    let mut reader = Segments {
        excerpts,
        digests: excerpts
            .iter()
            .map(|(_, offsets)| Digest::new(offsets.clone()))
            .collect(),
        folders: BTreeMap::new(),
        segment: None,
    };
    for archive in &backup.manifest().archives {
        reader.folders.clear();
        let of_archive = excerpts.iter().enumerate();
        for (at, (held, _)) in of_archive.filter(|(_, (held, _))| held.source == archive.name) {
            reader.folders.entry(held.replica.folder.clone()).or_default().push(at);
        }
        let folders: Vec<String> = reader.folders.keys().cloned().collect();
        if !folders.is_empty() {
            let read = backup.read(archive, Some(&folders), &mut reader, watch);
            read.map_err(|error| within(archive, error))?;
        }
    }
    Ok(reader.digests)
}

/// The same of what a consumer with `read_committed` sees, without the markers of transactions.
///
/// # Errors
/// As for [`digests`].
pub fn committed_digests(
    backup: &dyn Opened,
    contents: &ClusterContents,
    excerpts: &[Excerpt],
    watch: &Watch<'_>,
) -> Result<Vec<Digest>, Error> {
    let mut digests = Vec::from_iter(excerpts.iter().map(|(_, offsets)| Digest::new(offsets.clone())));
    let mut topics = BTreeMap::<&str, BTreeMap<i32, &mut Digest>>::new();
    for ((held, _), digest) in excerpts.iter().zip(&mut digests) {
        let of_topic = topics.entry(&held.replica.topic).or_default();
        of_topic.insert(held.replica.partition, digest);
    }
    for (name, mut of_topic) in topics {
        // All partitions in one pass, which decompresses their frames once.
        let mut topic = contents.topics.get(name).cloned().unwrap_or_default();
        topic.partitions.retain(|number, _| of_topic.contains_key(number));
        for (number, partition) in &mut topic.partitions {
            if let Some(Held { replica, .. }) = &mut partition.held {
                let offsets = &of_topic[number].offsets;
                (replica.start, replica.end) = (replica.start.max(offsets.start), replica.end.min(offsets.end));
            }
        }
        let wanted = ClusterContents {
            topics: [(name.to_owned(), topic)].into(),
            ..ClusterContents::default()
        };
        let chosen = Chosen {
            committed_only: true,
            ..Chosen::all_of(name)
        };
        cat(backup, &wanted, &chosen, watch, &mut |partition, record| {
            if let Some(digest) = of_topic.get_mut(&partition) {
                let headers = if record.headers.is_empty() {
                    String::new()
                } else {
                    format!("{:?}", record.headers)
                };
                digest.add_record(record, headers.as_bytes(), false);
            }
            Ok(true)
        })?;
    }
    Ok(digests)
}

/// Passes the segments of an archive to the digests that want them.
struct Segments<'a> {
    excerpts: &'a [Excerpt],
    digests: Vec<Digest>,
    /// The numbers of the excerpts in each folder of the archive.
    folders: BTreeMap<String, Vec<usize>>,
    /// The path of the segment that is passing, and the excerpts in it.
    segment: Option<(String, Vec<usize>, Verifier)>,
}

impl Files for Segments<'_> {
    fn begin(&mut self, path: &str, _: u64) -> Result<bool, Error> {
        let (folder, file) = path.rsplit_once('/').unwrap_or(("", path));
        let (Some(numbers), Some((base, "log"))) = (self.folders.get(folder), segment_file(file)) else {
            return Ok(false);
        };
        let is_inside = |at: &usize| {
            let (held, offsets) = &self.excerpts[*at];
            base < offsets.end && end_of_segment(held, base) > offsets.start
        };
        let numbers: Vec<usize> = numbers.iter().copied().filter(is_inside).collect();
        let verifier = Verifier::default().keeping(Keep::All);
        self.segment = (!numbers.is_empty()).then(|| (path.to_owned(), numbers, verifier));
        Ok(self.segment.is_some())
    }

    fn content(&mut self, bytes: &[u8]) -> Result<(), Error> {
        let Some((_, numbers, verifier)) = &mut self.segment else {
            return Ok(());
        };
        verifier.try_feed(bytes, |batch| {
            numbers.iter().try_for_each(|at| self.digests[*at].add(batch))
        })
    }

    fn end(&mut self) -> Result<(), Error> {
        let Some((path, _, verifier)) = self.segment.take() else {
            return Ok(());
        };
        let damage = verifier.finish_unclean();
        damage.map_or(Ok(()), |damage| Err(Error::Damaged(format!("{path}: {damage}"))))
    }
}

/// One after the last offset of the segment that has `offset`.
pub(super) fn end_of_segment(held: &Held, offset: i64) -> i64 {
    let segments = &held.replica.segments;
    let next = segments.get(segments.partition_point(|segment| segment.base <= offset));
    next.map_or(held.replica.end, |next| next.base)
}
