//! Holds the batches of compacted partitions until the end of the capture is certain.
//!
//! While such a partition is read, the cleaner may remove a key's value for a later one that lies beyond the end. Then the ends of all
//! partitions have to move, and the file takes each partition in one piece. So these are read first.
//!
//! The cleaner may also remove an aborted transaction with its marker between two fetches. The batches that were read before would then
//! belong to the producer's next transaction, so they go too.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use kbo_core::ports::topics::PartitionName;
use kbo_disk::error::{At, Error};
use kbo_kafka::files::records::records_of;
use kbo_kafka::files::segment::{CONTROL, TRANSACTIONAL};

use super::PartitionLog;
use super::fetched::{Batch, batches, no_batch};

/// The key of a marker that aborts: its version and its type.
const ABORT: [u8; 4] = [0; 4];

/// A file without a name, beside the capture.
pub struct Spool {
    file: File,
    folder: PathBuf,
    length: u64,
}

/// What the spool has of a partition.
#[derive(Debug, Default)]
pub struct Spooled {
    /// The offset to fetch next.
    pub next: i64,
    /// The capture must not end before this offset, or a key could lack its value.
    pub least_end: i64,
    /// The last offset of the last batch.
    pub last_batch: Option<i64>,
    /// The latest time of any record.
    pub latest: Option<i64>,
    /// Where its batches are in the spool, an answer each.
    runs: Vec<Range<u64>>,
    /// By producer: where the batches of an aborted transaction begin whose marker has not come, and whether a gap has followed them.
    aborted: BTreeMap<i64, (Vec<u64>, bool)>,
    /// The same for those whose marker is gone.
    dropped: BTreeSet<u64>,
    /// Whether it has batches whose transactions were still open.
    has_undecided: bool,
    /// Whether a gap has followed those. It may have had their marker, so the partition has to be read again.
    pub is_outdated: bool,
}

impl Spooled {
    pub fn starting_at(next: i64) -> Self {
        Self {
            next,
            ..Self::default()
        }
    }

    /// Notes that compaction has removed records, when the partition had this end.
    pub fn saw_gap(&mut self, high_watermark: i64) {
        self.least_end = self.least_end.max(high_watermark);
        self.is_outdated |= self.has_undecided;
        self.aborted.values_mut().for_each(|(_, has_gap)| *has_gap = true);
    }

    /// `aborted` has the producer and the first offset of the aborted transactions in this answer that have not ended yet.
    fn follow_transactions(&mut self, batch: &Batch<'_>, at: u64, aborted: &mut Vec<(i64, i64)>) {
        let Some(header) = batch.header.filter(|header| header.attributes & TRANSACTIONAL != 0) else {
            return;
        };
        let has_begun = |(producer, first): &(i64, i64)| *producer == header.producer && *first <= batch.last;
        if header.attributes & CONTROL == 0 {
            if aborted.iter().any(has_begun) {
                self.aborted.entry(header.producer).or_default().0.push(at);
            }
            return;
        }
        aborted.retain(|transaction| !has_begun(transaction));
        if let Some((places, _)) = self.aborted.remove(&header.producer) {
            let mut aborts = false;
            // The capture itself reports damage.
            let _ = records_of(batch.bytes, &mut |record| aborts |= record.key == Some(&ABORT));
            self.dropped.extend(places.into_iter().filter(|_| !aborts));
        }
    }
}

impl Spool {
    pub(super) fn new(folder: PathBuf) -> Result<Self, Error> {
        let file = tempfile::tempfile_in(&folder).at("create a file in", &folder)?;
        Ok(Self {
            file,
            folder,
            length: 0,
        })
    }

    /// Takes the answer to a fetch, with its high watermark and, if they are known, its aborted transactions.
    pub fn append(
        &mut self,
        (name, partition): (&PartitionName, &mut Spooled),
        bytes: &[u8],
        aborted: Option<Vec<(i64, i64)>>,
        high_watermark: i64,
    ) -> Result<(), Error> {
        let (begin, mut skipped) = (self.length, 0);
        let (mut taken, is_undecided, mut aborted) = (0, aborted.is_none(), aborted.unwrap_or_default());
        for batch in batches(bytes) {
            let batch = batch.ok_or_else(|| no_batch(name, partition.next))?;
            if batch.last < partition.next && taken == 0 {
                skipped += batch.bytes.len();
                continue;
            }
            if batch
                .header
                .is_none_or(|header| header.base_offset > partition.next || header.is_compacted())
            {
                partition.saw_gap(high_watermark);
            }
            partition.follow_transactions(&batch, begin + taken as u64, &mut aborted);
            partition.latest = partition.latest.max(batch.header.map(|header| header.max_timestamp));
            (partition.last_batch, partition.next) = (Some(batch.last), batch.last.saturating_add(1));
            taken += batch.bytes.len();
        }
        let written = self.file.write_all_at(&bytes[skipped..skipped + taken], begin);
        written.at("write a file in", &self.folder)?;
        self.length += taken as u64;
        partition.has_undecided |= is_undecided;
        partition.runs.push(begin..self.length);
        Ok(())
    }

    /// Makes room for further partitions, once all are drained.
    pub fn clear(&mut self) -> Result<(), Error> {
        self.length = 0;
        self.file.set_len(0).at("empty a file in", &self.folder)
    }

    /// Passes a partition's batches on, as far as the log wants them.
    pub fn drain(&self, mut partition: Spooled, log: &mut PartitionLog<'_, '_, '_>) -> Result<(), Error> {
        // Without its marker, a transaction would count as open, and hide all that follows it.
        let unended = partition.aborted.into_values().filter(|(_, has_gap)| *has_gap);
        partition.dropped.extend(unended.flat_map(|(places, _)| places));
        for run in partition.runs {
            let (mut bytes, mut at) = (vec![0; (run.end - run.start) as usize], run.start);
            let read = self.file.read_exact_at(&mut bytes, at);
            read.at("read a file in", &self.folder)?;
            for batch in batches(&bytes).flatten() {
                if !partition.dropped.contains(&at) {
                    log.append(batch.bytes)?;
                }
                at += batch.bytes.len() as u64;
            }
        }
        Ok(())
    }
}
