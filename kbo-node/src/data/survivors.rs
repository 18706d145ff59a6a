//! Looks for records that a node has written before its latest start. They show that a start does not wipe.
//!
//! The times of records prove nothing, because a wiped replica fetches them again, and a script may unpack them. So this goes by the
//! files: no program can set a time of birth.

use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use kbo_archive::format::chunk::has_batches;
use kbo_core::inventory::DirSpec;
use kbo_kafka::files::rules;
use kbo_kafka::files::rules::DirClass;

/// An engine may note a start a moment after the first script has begun.
const MARGIN: Duration = Duration::from_secs(1);

/// The time in which a node ran as it is set up now, before its latest start.
#[derive(Debug, Clone, Copy)]
pub struct Tenure {
    /// When its container, unit or template was made.
    pub from: SystemTime,
    /// When its latest start began.
    pub restarted: SystemTime,
    /// Whether a Kafka with another set-up may have stopped in that time.
    pub has_predecessor: bool,
}

/// What the files of some partitions show.
#[derive(Default, Clone, Copy)]
struct Traces {
    has_records: bool,
    /// A segment is older than the latest start, and its partition was written to in the tenure.
    has_survived: bool,
    /// Kafka has run on them since, so they were in place during that start.
    was_opened: bool,
}

impl Traces {
    fn add(&mut self, partition: &Path, tenure: Tenure) {
        let (mut is_old, mut was_written) = (false, false);
        for entry in fs::read_dir(partition).into_iter().flatten().flatten() {
            let (Ok(meta), path) = (entry.metadata(), entry.path()) else {
                continue;
            };
            let (born, written) = (birth(&meta), meta.modified().unwrap_or(UNIX_EPOCH));
            let is_of_tenure = [born, written]
                .iter()
                .any(|time| (tenure.from..tenure.restarted).contains(time));
            match path.extension().and_then(|kind| kind.to_str()) {
                Some("log") if meta.len() > 0 && has_batches(&path.to_string_lossy()) => {
                    self.has_records = true;
                    is_old |= born + MARGIN < tenure.restarted;
                    was_written |= is_of_tenure;
                }
                // Kafka writes one at its stop if the partition has grown.
                Some("snapshot") => was_written |= is_of_tenure && !tenure.has_predecessor,
                None | Some("index" | "timeindex") => self.was_opened |= written > tenure.restarted,
                Some(_) => {}
            }
        }
        self.has_survived |= is_old && was_written;
    }
}

/// Where a filesystem keeps none, the last change of the inode is a time that is not earlier.
fn birth(meta: &Metadata) -> SystemTime {
    let changed = UNIX_EPOCH + Duration::from_secs(meta.ctime().unsigned_abs().min(u32::MAX.into()));
    meta.created().ok().filter(|born| *born > UNIX_EPOCH).unwrap_or(changed)
}

/// Whether each log dir with records of clients has such records. A node without any is judged by its metadata log.
pub fn exist(log_dirs: &[DirSpec], tenure: Tenure) -> bool {
    let (mut metadata, mut has_records) = (Traces::default(), false);
    for dir in log_dirs {
        let mut of_clients = Traces::default();
        for entry in fs::read_dir(&dir.path).into_iter().flatten().flatten() {
            match rules::dir_class(&entry.file_name().to_string_lossy()) {
                DirClass::Metadata => metadata.add(&entry.path(), tenure),
                DirClass::Partition { topic, .. } if !rules::is_internal(&topic) && !of_clients.has_survived => {
                    of_clients.add(&entry.path(), tenure);
                }
                _ => {}
            }
        }
        if of_clients.has_records && !of_clients.has_survived {
            return false;
        }
        has_records |= of_clients.has_records;
    }
    metadata.was_opened && (has_records || metadata.has_survived)
}

#[cfg(test)]
mod tests {
    use kbo_core::inventory::Dataset;

    use super::*;

    #[test]
    fn only_records_of_the_tenure_that_were_in_place_at_the_start_count() {
        let (dir, now) = (tempfile::tempdir().unwrap(), SystemTime::now());
        // The files are born in minute 10.
        let minute = |number: u64| now - Duration::from_secs(600) + Duration::from_secs(60 * number);
        let survives = |from, restarted, written, opened| {
            for (name, at) in [
                ("orders-0/00000000000000000000.log", written),
                ("orders-0/stray.log", 12),
                ("__cluster_metadata-0/quorum-state", opened),
            ] {
                let path = dir.path().join(name);
                fs::create_dir_all(path.parent().unwrap()).unwrap();
                fs::write(&path, "x").unwrap();
                fs::File::open(path).unwrap().set_modified(minute(at)).unwrap();
            }
            let spec = DirSpec {
                dataset: Dataset::Data,
                label: String::new(),
                path: dir.path().to_owned(),
                name: None,
                of_companion: false,
            };
            let tenure = Tenure {
                from: minute(from),
                restarted: minute(restarted),
                has_predecessor: false,
            };
            exist(&[spec], tenure)
        };
        assert!(survives(5, 15, 20, 16));
        assert!(survives(11, 15, 12, 16), "it has appended to an older segment");
        assert!(!survives(11, 15, 20, 16), "they are of an earlier container");
        assert!(!survives(1, 5, 3, 6), "the start has unpacked them");
        assert!(!survives(5, 15, 12, 12), "they were put back after the start");
    }
}
