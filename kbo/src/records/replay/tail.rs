//! Finds the records that an interrupted replay has written, but not noted in its map.
//!
//! They are behind the last noted record of their partition, in their order and without gaps. End offsets alone do not tell how many they
//! are, because others may have written to the topic too. So they are read back and compared with the backup.

use std::collections::VecDeque;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::ops::Range;

use kbo_core::run::report::Outcome;
use kbo_kafka::files::records::Record;

use super::map::Place;
use crate::Error;

/// Most records in a row that may have been removed. It bounds the memory.
const MOST_ASSUMED: usize = 2_000_000;

/// Offsets and fingerprints of some records, and the offset at which to read on.
pub(super) type Fetched = (VecDeque<(i64, u64)>, i64);

/// Equal for a record of the backup and its copy.
pub(super) fn fingerprint(record: &Record<'_>) -> u64 {
    // Up to 0.5, kbo wrote the time 0 as 1 ms.
    let content = (
        record.timestamp.map(|time| time.max(1)),
        record.key,
        record.value,
        &record.headers,
    );
    BuildHasherDefault::<DefaultHasher>::default().hash_one(content)
}

/// The offsets of a partition of which the map says nothing.
pub(super) struct Tail {
    /// Those that have not been compared yet.
    left: Range<i64>,
    fetched: Fetched,
    /// Records whose offsets compaction or retention has emptied. They were there if the next record is at the offset behind them.
    assumed: Vec<(Place, i64)>,
}

impl Tail {
    /// `start` is the first offset that the partition still has.
    pub(super) fn new(left: Range<i64>, start: i64) -> Self {
        Self {
            fetched: (VecDeque::new(), start.max(left.start)),
            left,
            assumed: vec![],
        }
    }

    /// Looks for the next record of the backup. Returns `None` if it has to be written, and otherwise the records whose new offsets are
    /// certain by now.
    pub(super) fn find(
        &mut self,
        old: Place,
        record: &Record<'_>,
        mut fetch: impl FnMut(i64) -> Result<Fetched, Error>,
    ) -> Result<Option<Vec<(Place, i64)>>, Error> {
        let mut wanted = None;
        while let Some(offset) = self.left.next() {
            if offset >= self.fetched.1 {
                self.fetched = fetch(offset)?;
                self.fetched.0.retain(|(at, _)| *at >= offset);
            }
            let Some(&(_, found)) = self.fetched.0.front().filter(|(at, _)| *at == offset) else {
                if self.assumed.len() == MOST_ASSUMED {
                    break;
                }
                self.assumed.push((old, offset));
                return Ok(Some(vec![]));
            };
            self.fetched.0.pop_front();
            if found == *wanted.get_or_insert_with(|| fingerprint(record)) {
                self.assumed.push((old, offset));
                return Ok(Some(std::mem::take(&mut self.assumed)));
            }
            self.is_certain()?;
        }
        self.is_certain().map(|()| None)
    }

    /// Fails if it is unknown whose records were removed.
    pub(super) fn is_certain(&self) -> Result<(), Error> {
        let Some((_, offset)) = self.assumed.first() else {
            return Ok(());
        };
        let text = format!(
            "Kafka has removed records from offset {offset} on, so the progress of the interrupted replay is unknown"
        );
        Err(Error::new(Outcome::Failed, text).hint(super::START_OVER))
    }
}
