//! Looks for recent batches without a producer id. Their producers may not wait for all replicas, so a stop could lose their records.
//!
//! Kafka does not note when it has appended a batch. The last one is as old as its file. For the others there are only the timestamps,
//! which producers choose: a batch counts as recent if it or one before it has a recent timestamp.

use std::fs::{self, File};
use std::io::{self, BufReader, Read, Seek, SeekFrom};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use kbo_core::inventory::DirSpec;
use kbo_core::ports::kafka::RECENT;
use kbo_core::ports::topics::PartitionName;
use kbo_disk::error::{At, Error};
use kbo_disk::regular;
use kbo_kafka::files::rules;
use kbo_kafka::files::rules::DirClass;
use kbo_kafka::files::segment::{HEADER, Header, OffsetIndex};

/// The users' partitions that have such a batch, each with the last offset of the latest.
///
/// # Errors
/// Fails if a directory or a segment cannot be read.
pub fn recent(log_dirs: &[DirSpec], now: SystemTime) -> Result<Vec<(PartitionName, i64)>, Error> {
    let mut found = vec![];
    for dir in log_dirs {
        for (name, path) in entries(&dir.path).at("read", &dir.path)? {
            if let DirClass::Partition { topic, partition } = rules::dir_class(&name)
                && !rules::is_internal(&topic)
                && let Some(offset) = in_partition(&path, now).at("read", &path)?
            {
                found.push((PartitionName::new(&topic, partition), offset));
            }
        }
    }
    Ok(found)
}

/// Kafka is running, and may delete anything between two calls.
fn unless_gone<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => Ok(None),
        other => other.map(Some),
    }
}

fn entries(dir: &Path) -> io::Result<Vec<(String, PathBuf)>> {
    let entries = unless_gone(fs::read_dir(dir))?.into_iter().flatten();
    let named = |entry: fs::DirEntry| (entry.file_name().to_string_lossy().into_owned(), entry.path());
    entries.map(|entry| entry.map(named)).collect()
}

fn in_partition(dir: &Path, now: SystemTime) -> io::Result<Option<i64>> {
    let mut segments = entries(dir)?;
    segments.retain(|(name, _)| matches!(rules::segment_file(name), Some((_, "log"))));
    segments.sort_unstable();
    let millis = |time: SystemTime| {
        let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
        i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
    };
    // The clock of a producer may be ahead. A timestamp that lies further in the future says nothing.
    let recent = millis(now - RECENT)..millis(now + RECENT);
    for (_, path) in segments.iter().rev() {
        let Some(log) = unless_gone(regular::open(path))? else {
            continue;
        };
        if !recent.contains(&millis(log.metadata()?.modified()?)) {
            break;
        }
        let index = unless_gone(regular::open(&path.with_extension("index")))?;
        if let Some(offset) = in_segment(&log, index.as_ref(), &recent)? {
            return Ok(Some(offset));
        }
    }
    Ok(None)
}

fn in_segment(log: &File, index: Option<&File>, recent: &Range<i64>) -> io::Result<Option<i64>> {
    let (len, mut reader) = (log.metadata()?.len(), BufReader::new(log));
    let mut at = index.map_or(Ok(0), |index| before_recent_batches(log, len, index, recent))?;
    reader.seek(SeekFrom::Start(at))?;
    let (mut is_recent, mut found, mut last) = (false, None, None);
    let mut bytes = [0; HEADER];
    while at + HEADER as u64 <= len {
        reader.read_exact(&mut bytes)?;
        let header = Header::parse(&bytes);
        // The rest of a preallocated segment has only zeros.
        if !header.is_plausible() {
            break;
        }
        is_recent |= recent.contains(&header.max_timestamp);
        last = (header.producer < 0).then_some(header.last_offset);
        found = last.filter(|_| is_recent).or(found);
        at += header.total;
        reader.seek_relative((header.total - HEADER as u64).cast_signed())?;
    }
    Ok(last.or(found))
}

/// Where to begin, so that a segment of a gigabyte is not read for its last minute. It goes back through the index in steps that
/// double, until several batches in a row are old: a single one may be of a producer that dates its records back.
fn before_recent_batches(log: &File, len: u64, index: &File, recent: &Range<i64>) -> io::Result<u64> {
    const OLD_IN_A_ROW: u32 = 6;
    let index = OffsetIndex::of(index, len, 0, i64::MAX)?;
    let (mut back, mut old, mut bytes) = (1, 0, [0; HEADER]);
    while let Some(position) = index.position(back)? {
        let is_old = log.read_exact_at(&mut bytes, position).is_ok() && {
            let header = Header::parse(&bytes);
            header.is_plausible() && !recent.contains(&header.max_timestamp)
        };
        old = if is_old { old + 1 } else { 0 };
        if old == OLD_IN_A_ROW {
            return Ok(position);
        }
        back *= 2;
    }
    Ok(0)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use kbo_core::inventory::Dataset;
    use kbo_kafka::files::segment::testing;

    use super::*;

    const ANONYMOUS: i64 = -1;

    /// Writes batches, given as (producer id, age of the timestamp in seconds), and returns the offset that is found.
    fn found_in(folder: &str, written_ago: u64, batches: &[(i64, i64)]) -> Option<i64> {
        let (dir, now) = (
            tempfile::tempdir().unwrap(),
            UNIX_EPOCH + Duration::from_secs(1_800_000_000),
        );
        let (mut log, mut index) = (vec![], vec![]);
        for (offset, (producer, age)) in (0_i32..).zip(batches) {
            let mut batch = testing::batch(offset.into(), 1, 0, b"x");
            batch[35..43].copy_from_slice(&((1_800_000_000 - age) * 1000).to_be_bytes());
            batch[43..51].copy_from_slice(&producer.to_be_bytes());
            index.extend(
                [offset, i32::try_from(log.len()).unwrap()]
                    .map(i32::to_be_bytes)
                    .concat(),
            );
            log.extend(batch);
        }
        // Both files as Kafka preallocates them.
        log.extend([0; 200]);
        index.extend([0; 800]);
        let path = dir.path().join(folder).join("00000000000000000000.log");
        fs::create_dir(path.parent().unwrap()).unwrap();
        fs::write(&path, log).unwrap();
        fs::write(path.with_extension("index"), index).unwrap();
        let written = now - Duration::from_secs(written_ago);
        File::open(&path).unwrap().set_modified(written).unwrap();
        let spec = DirSpec {
            dataset: Dataset::Data,
            label: String::new(),
            path: dir.path().to_owned(),
            name: None,
            of_companion: false,
        };
        recent(&[spec], now).unwrap().pop().map(|(_, offset)| offset)
    }

    #[test]
    fn only_anonymous_batches_of_the_last_minute_in_a_users_topic_count() {
        let found = |batches: &[(i64, i64)]| found_in("orders-0", 1, batches);
        assert_eq!(found(&[(ANONYMOUS, 50), (ANONYMOUS, 30), (7, 1)]), Some(1));
        assert_eq!(found(&[(ANONYMOUS, 70), (7, 1)]), None);
        assert_eq!(found_in("orders-0", 70, &[(ANONYMOUS, 1)]), None);
        assert_eq!(found_in("__consumer_offsets-0", 1, &[(ANONYMOUS, 1)]), None);
    }

    #[test]
    fn a_producers_own_timestamps_do_not_hide_its_batches() {
        let found = |batches: &[(i64, i64)]| found_in("orders-0", 1, batches);
        assert_eq!(found(&[(ANONYMOUS, 86_400)]), Some(0));
        assert_eq!(found(&[(ANONYMOUS, -86_400)]), Some(0));
        assert_eq!(found(&[(7, 9), (ANONYMOUS, 86_400), (7, 1)]), Some(1));
        assert_eq!(found(&[(ANONYMOUS, -86_400), (7, 1)]), None);
    }

    #[test]
    fn one_batch_is_found_behind_thousands() {
        let batches = [
            vec![(ANONYMOUS, 600); 100_000],
            vec![(ANONYMOUS, 59)],
            vec![(7, 5); 1000],
        ]
        .concat();
        assert_eq!(found_in("orders-0", 1, &batches), Some(100_000));
    }
}
