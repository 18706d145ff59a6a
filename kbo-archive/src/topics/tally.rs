//! Digests of ranges of a log, to compare what a broker serves with the files that it was started on.
//!
//! Brokers serve record batches byte for byte as they are in the segments, so the digests cover whole batches.

use std::fs;
use std::io::Read;
use std::ops::Range;
use std::path::Path;

use kbo_disk::error::{At, Error};
use kbo_disk::regular;
use kbo_kafka::files::records::records;
use kbo_kafka::files::rules::segment_file;
use kbo_kafka::files::segment::{CONTROL, HEADER, Header, Keep, RecordBatch, Verifier};
use sha2::Digest;

/// Sums up the batches that have offsets in a range.
#[derive(Debug, Clone)]
pub struct Tally {
    range: Range<i64>,
    /// The offset after the last batch that was taken.
    next: i64,
    /// Offsets of the range that are in some batch.
    covered: i64,
    records: u64,
    hasher: sha2::Sha256,
}

impl Tally {
    /// Begins one without batches.
    pub fn new(range: Range<i64>) -> Self {
        Self {
            next: range.start,
            range,
            covered: 0,
            records: 0,
            hasher: sha2::Sha256::new(),
        }
    }

    /// The offsets that it is about.
    pub fn range(&self) -> Range<i64> {
        self.range.clone()
    }

    /// The offset to fetch next; `None` at the end of the range.
    pub fn next_offset(&self) -> Option<i64> {
        (self.next < self.range.end).then_some(self.next)
    }

    /// How many offsets of the range are in no batch.
    pub fn gaps(&self) -> i64 {
        self.range.end - self.range.start - self.covered
    }

    /// The records of the range that [`Self::fetched`] has read, without control records.
    pub fn records(&self) -> u64 {
        self.records
    }

    /// Whether both have taken the same batches.
    pub fn is_like(&self, other: &Self) -> bool {
        self.hasher.clone().finalize() == other.hasher.clone().finalize()
    }

    /// Takes the response to a fetch, and reads every record in it. Its last batch may be cut off. Returns whether it had a new batch.
    ///
    /// # Errors
    /// [`Error::Damaged`] for a batch that no client could read.
    pub fn fetched(&mut self, bytes: &[u8]) -> Result<bool, Error> {
        let (before, mut read) = (self.next, Ok(()));
        let mut verifier = Verifier::default().keeping(Keep::All);
        verifier.feed_each(bytes, &mut |batch| {
            if read.is_ok() && self.take(&batch) {
                let counts = header(&batch).is_none_or(|header| header.attributes & CONTROL == 0);
                read = records(&batch, &mut |entry| {
                    self.records += u64::from(counts && self.range.contains(&entry.record.offset));
                    Ok(())
                });
            }
        });
        read?;
        match verifier.finish_unclean() {
            // What follows the range is not judged.
            Some(damage) if self.next_offset().is_some() => Err(Error::Damaged(damage)),
            _ => Ok(self.next > before),
        }
    }

    /// Returns false for a batch that is outside the range, or was taken before.
    fn take(&mut self, batch: &RecordBatch<'_>) -> bool {
        if batch.last < self.next || batch.first >= self.range.end {
            return false;
        }
        let end = batch.last.saturating_add(1);
        self.covered += end.min(self.range.end) - batch.first.max(self.next);
        self.next = end;
        self.hasher.update(batch.header);
        self.hasher.update(batch.content);
        true
    }
}

fn header(batch: &RecordBatch<'_>) -> Option<Header> {
    <&[u8; HEADER]>::try_from(batch.header).ok().map(Header::parse)
}

/// What the segments of a replica hold, counted as for the index of an archive.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Counted {
    /// Number of records, without control records.
    pub records: u64,
    /// One after the last offset.
    pub end: i64,
    /// The first damage that is not the torn end of the log, with the name of its segment.
    pub damage: Option<String>,
    /// Whether compaction was exchanging segments. Kafka completes that when it starts, and then serves other batches.
    pub is_swapping: bool,
}

/// Reads the segments in the directory of a replica into `tallies`. Unless `whole`, it leaves out those that no tally is about, and the
/// counts are of no use. `progress` is told of each piece that was read.
///
/// # Errors
/// Fails if the directory or a segment cannot be read.
pub fn tally(dir: &Path, tallies: &mut [Tally], whole: bool, progress: &dyn Fn(u64)) -> Result<Counted, Error> {
    let (mut counted, mut segments) = (Counted::default(), vec![]);
    for entry in fs::read_dir(dir).at("read", dir)? {
        let name = entry.at("read", dir)?.file_name().to_string_lossy().into_owned();
        counted.is_swapping |= name.ends_with(".swap");
        if let Some((base, _)) = segment_file(&name).filter(|_| name.ends_with(".log")) {
            segments.push((base, name));
        }
    }
    segments.sort();
    let mut buffer = vec![0; 1 << 20];
    for (at, (base, name)) in segments.iter().enumerate() {
        let next = segments.get(at + 1).map(|(base, _)| *base);
        let is_wanted = |tally: &Tally| *base < tally.range.end && next.is_none_or(|next| next > tally.range.start);
        if !whole && !tallies.iter().any(is_wanted) {
            continue;
        }
        counted.end = counted.end.max(*base);
        let path = dir.join(name);
        let mut file = regular::open(&path).at("open", &path)?;
        let mut verifier = Verifier::default().keeping(Keep::All);
        while let length @ 1.. = file.read(&mut buffer).at("read", &path)? {
            verifier.feed_each(&buffer[..length], &mut |batch| {
                counted.add(&batch);
                tallies.iter_mut().for_each(|tally| _ = tally.take(&batch));
            });
            progress(length as u64);
        }
        let damage = match next {
            Some(_) => verifier.finish(),
            None => verifier.finish_unclean(),
        };
        counted.damage = counted.damage.or(damage.map(|damage| format!("{name}: {damage}")));
    }
    Ok(counted)
}

impl Counted {
    fn add(&mut self, batch: &RecordBatch<'_>) {
        let end = batch.last.saturating_add(1);
        let count = match header(batch) {
            Some(header) if header.attributes & CONTROL != 0 => 0,
            Some(header) => i64::from(header.count),
            // A compressed message contains all messages since the one before it.
            None => end.saturating_sub(self.end),
        };
        self.records += u64::try_from(count).unwrap_or(0);
        self.end = self.end.max(end);
    }
}
