//! Checks that a topic still has the records that an offset map names.
//!
//! A restore or an unclean election takes a log back to an earlier end, and the topic keeps its id. Once the log has grown again, only the
//! records themselves tell. Such a loss always includes the last records of a partition, so those are compared with the backup.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use kbo_archive::topics::{Watch, cat};
use kbo_core::run::report::Outcome;
use kbo_kafka::files::records::Record;

use super::Replayer;
use super::map::{Map, Place};
use super::sending::fetch;
use super::tail::{Fetched, fingerprint};
use crate::Error;

/// Records that are compared in all partitions together, and at least in each.
const SAMPLE: (u64, u64) = (200_000, 10);
/// Bytes of one request for them.
const FETCHED: i32 = 1 << 20;

/// What a topic has of the records of a map.
pub(super) enum Audit {
    /// All that Kafka has not deleted or compacted.
    All,
    /// Some. It lacks the one at this place.
    Some(Place),
    /// None.
    Gone,
}

/// Which records of each partition are compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Sample {
    First(u64),
    Last(u64),
}

/// What became of the records of a sample.
#[derive(Default)]
struct Counts {
    found: u64,
    compacted: u64,
    /// The first place that has another record.
    other: Option<Place>,
}

impl Replayer<'_> {
    pub(super) fn audit(&mut self, map: &Map) -> Result<Audit, Error> {
        let logs = self.logs()?;
        let count = (SAMPLE.0 / logs.len().max(1) as u64).max(SAMPLE.1);
        let last = self.compare(map, &sample(map, &logs, Sample::Last(count))?)?;
        let short = map.partitions.iter().find_map(|(partition, filled)| {
            let end = logs.get(*partition as usize).map_or(0, |log| log.end);
            (end < filled.next).then_some((*partition, end))
        });
        let Some(lost) = last.other.or(short) else {
            if last.found == 0 && last.compacted > 0 {
                self.warn(format!(
                    "compaction has removed the last records of the replay from topic {}, so the offset map cannot be checked",
                    self.to
                ));
            }
            return Ok(Audit::All);
        };
        if last.found > 0 || self.compare(map, &sample(map, &logs, Sample::First(count))?)?.found > 0 {
            return Ok(Audit::Some(lost));
        }
        Ok(Audit::Gone)
    }

    /// Compares records of the topic with those of the backup.
    fn compare(&self, map: &Map, sample: &BTreeMap<Place, Place>) -> Result<Counts, Error> {
        let originals = self.fingerprints(&sample.values().copied().collect())?;
        let (mut counts, mut partition, mut fetched) = (Counts::default(), None, Fetched::default());
        for (new, old) in sample {
            let original = originals.get(old).ok_or_else(|| map.mismatch())?;
            if partition.replace(new.0) != Some(new.0) || new.1 >= fetched.1 {
                fetched = fetch(&self.target.remote, self.to, *new, FETCHED)?;
            }
            match fetched.0.binary_search_by_key(&new.1, |(offset, _)| *offset) {
                Ok(at) if fetched.0[at].1 == *original => counts.found += 1,
                Ok(_) => counts.other = counts.other.or(Some(*new)),
                Err(_) => counts.compacted += 1,
            }
        }
        Ok(counts)
    }

    /// The fingerprints of some records of the backup.
    fn fingerprints(&self, places: &BTreeSet<Place>) -> Result<BTreeMap<Place, u64>, Error> {
        let mut ranges: BTreeMap<i32, Range<i64>> = BTreeMap::new();
        for &(partition, offset) in places {
            ranges.entry(partition).or_insert(offset..offset).end = offset.saturating_add(1);
        }
        let mut contents = self.only(&ranges.keys().copied().collect::<Vec<_>>());
        for (number, partition) in contents.topics.values_mut().flat_map(|topic| &mut topic.partitions) {
            if let Some(held) = &mut partition.held {
                (held.replica.start, held.replica.end) = (ranges[number].start, ranges[number].end);
            }
        }
        let watch = Watch {
            progress: &|_, _| {},
            cancel: &|| self.target.cancel.is_asked(),
        };
        let mut found = BTreeMap::new();
        let mut take = |partition, record: &Record<'_>| {
            if places.contains(&(partition, record.offset)) {
                found.insert((partition, record.offset), fingerprint(record));
            }
            Ok(found.len() < places.len())
        };
        cat(self.backup, &contents, &self.replay.chosen(), &watch, &mut take)?;
        Ok(found)
    }

    /// The error for a map whose records are there only in part.
    pub(super) fn lost(&self, outcome: Outcome, map: &Map, (partition, offset): Place) -> Error {
        let text = format!(
            "{}-{partition} has lost records of the replay: the one at offset {offset} is gone, as after a restore",
            self.to
        );
        Error::new(outcome, text).hint(format!(
            "to start over, name a new topic with --to; or delete the offset map {} and use --append, which repeats the records that are left",
            map.path.display()
        ))
    }
}

/// Some records of a map that are within `logs`: where each is in the topic, and where in the backup.
pub(super) fn sample(map: &Map, logs: &[Range<i64>], wanted: Sample) -> Result<BTreeMap<Place, Place>, Error> {
    let mut sample = BTreeMap::new();
    // For each partition, the records that have passed, and those that were taken.
    let mut counts: BTreeMap<i32, (u64, u64)> = BTreeMap::new();
    map.spans(|span| {
        let partition = span.new.0;
        let (Some(log), Some(filled)) = (logs.get(partition as usize), map.partitions.get(&partition)) else {
            return;
        };
        let (passed, taken) = counts.entry(partition).or_default();
        let (skipped, most) = match wanted {
            Sample::First(count) => (0, count - *taken),
            Sample::Last(count) => (filled.records.saturating_sub(count).saturating_sub(*passed), count),
        };
        let from = skipped.cast_signed().max(log.start.saturating_sub(span.new.1));
        let to = i64::from(span.count).min(log.end.saturating_sub(span.new.1));
        for at in (from..to).take(most as usize) {
            sample.insert(
                (partition, span.new.1 + at),
                (span.old.0, span.old.1.saturating_add(at)),
            );
            *taken += 1;
        }
        *passed += u64::from(span.count);
    })?;
    Ok(sample)
}
