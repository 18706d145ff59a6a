//! Moves the counter of producer ids in the metadata log of a controller that is not running.
//!
//! Kafka gives out 1,000 ids for a request, but takes any higher value from its log. The record continues the last epoch, as if its leader
//! had written one more before it stopped. That is safe only if no node has a later batch: two logs with the same offset and epoch must
//! have the same record there. If a controller without the record is elected, the others drop it, like any that was not committed.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

use kbo_core::ports::serving::LogEnd;
use rustix::fs::{Mode, OFlags};

use super::log::{base_of, end_of_snapshot};
use crate::disk::folder::Folder;
use crate::error::{At, Error};
use crate::kafka::encoding::batch;
use crate::kafka::lock::DirLock;
use crate::kafka::segment::{Header, whole_batches};

/// The last segment, its length and its last batch. `None` unless that batch is whole, and the end of all that the node knows.
fn tail(log_dir: &Path, access: OFlags) -> Option<(File, u64, Header)> {
    let path = log_dir.join("__cluster_metadata-0");
    let folder = Folder::open(&path, &path).ok()??;
    let names = folder.names().ok()?;
    let (base, name) = names.iter().filter_map(|name| Some((base_of(name)?, name))).max()?;
    // Kafka's user can put links here.
    let flags = OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let dir = rustix::fs::open(&path, flags | OFlags::DIRECTORY, Mode::empty()).ok()?;
    let log = File::from(rustix::fs::openat(dir, name, flags | access, Mode::empty()).ok()?);
    let (length, index) = (
        log.metadata().ok()?.len(),
        folder.read(&format!("{base:020}.index")).ok()?,
    );
    let whole = whole_batches(&log, length, base, index.as_ref().map(|(file, _)| file)).ok()??;
    let last = Header::parse(&whole.tail);
    let mut snapshots = names.iter().filter_map(|name| end_of_snapshot(name));
    let is_latest = snapshots.all(|(end, epoch)| end <= last.last_offset.saturating_add(1) && epoch <= last.epoch);
    (whole.end == length && is_latest).then_some((log, length, last))
}

/// Where the metadata log in a log dir ends, if that is certain.
pub fn log_end(log_dir: &Path) -> Option<LogEnd> {
    tail(log_dir, OFlags::RDONLY).map(|(.., last)| (last.epoch, last.last_offset))
}

/// Makes `next` the first producer id that was not issued, if the log ends at `end`. So a second call does nothing.
///
/// # Errors
/// Fails if Kafka has locked the log dir, or if the log cannot be written.
pub fn append_producer_ids(log_dir: &Path, end: LogEnd, next: i64) -> Result<(), Error> {
    let _lock = DirLock::take(log_dir)?;
    let found = tail(log_dir, OFlags::RDWR).filter(|(.., last)| (last.epoch, last.last_offset) == end);
    let Some((log, length, last)) = found else {
        return Ok(());
    };
    // A ProducerIdsRecord without a broker and its epoch, as in Kafka's own snapshots.
    let record = [&[1, 15, 0][..], &[0xff; 4 + 8], &next.to_be_bytes(), &[0]].concat();
    let bytes = batch(
        last.last_offset.saturating_add(1),
        last.epoch,
        0,
        last.max_timestamp,
        &[[None, Some(&record)]],
    );
    let written = log.write_all_at(&bytes, length).and_then(|()| log.sync_data());
    written
        .inspect_err(|_| drop(log.set_len(length)))
        .at("append to the metadata log in", log_dir)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::kafka::metadata::read_in;

    #[test]
    fn the_counter_moves_once_and_only_at_the_certain_end_of_a_log() {
        let temp = tempfile::tempdir().unwrap();
        let (dir, no_op) = (temp.path(), batch(0, 3, 0, 1, &[[None, Some(&[1, 20, 0, 0])]]));
        let log = dir.join(format!("__cluster_metadata-0/{:020}.log", 0));
        fs::create_dir(log.parent().unwrap()).unwrap();
        fs::write(&log, [&no_op, &no_op[..20]].concat()).unwrap();
        assert_eq!(log_end(dir), None);
        fs::write(&log, &no_op).unwrap();
        for (end, next, found) in [
            ((2, 0), 7000, 0),
            ((3, 1), 7000, 0),
            ((3, 0), 8000, 8000),
            ((3, 0), 9000, 8000),
        ] {
            append_producer_ids(dir, end, next).unwrap();
            assert_eq!(read_in(dir).unwrap().unwrap().next_producer_id, found);
        }
        assert_eq!(log_end(dir), Some((3, 1)));
        fs::write(log.with_file_name(format!("{:020}-{:010}.checkpoint", 9, 3)), "").unwrap();
        assert_eq!(log_end(dir), None);
    }
}
