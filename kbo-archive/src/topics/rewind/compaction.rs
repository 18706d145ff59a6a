//! Judges whether compaction may have removed a value in favour of one that is cut off.
//!
//! The cleaner removes a record only for one in a closed segment. But a replica copies a compacted log into segments of its own, so the proof
//! takes every replica that has ever had the tail. The cleaner's checkpoint is no evidence: that is written after the segments are replaced,
//! and does not move with a replica.
//!
//! The log itself decides, whatever `cleanup.policy` is today. A cut is safe if no offset before it is missing. It is also safe if the
//! records that are cut off or aborted are in the active segment of every replica, that segment lacks no offset, and no replica has left
//! its broker or log dir since they were written.
//!
//! Moves are looked up in the backup's metadata log, which has to reach back to those records, and by default has about a week. A
//! reassignment, a new disk and another log dir count as moves, but restarts and new leaders do not. If a move to another log dir is in a
//! record's own leader epoch, the record's timestamp tells which came first.

use kbo_core::manifest::ArchiveRecord;
use kbo_core::ports::topics::PartitionName;
use kbo_core::preflight::Finding;
use kbo_core::text::some_of;
use kbo_core::topics::ClusterContents;
use kbo_disk::error::Error;
use kbo_kafka::files::metadata::{Moves, uuid};
use kbo_kafka::files::records::records;
use kbo_kafka::files::segment::{CONTROL, HEADER, Header, Keep, Verifier};

use super::scan::{Scan, Scans};
use crate::format::chunk::has_batches;
use crate::format::paths;
use crate::topics::look::{METADATA, holdings, within};
use crate::topics::opened::{Files, Opened, Watch};

/// The partitions in which it may have.
pub(super) fn suspects(
    backup: &dyn Opened,
    contents: &ClusterContents,
    scans: &Scans,
    watch: &Watch<'_>,
) -> Result<Vec<PartitionName>, Error> {
    let taken = backup.manifest().created.as_millisecond();
    let doubts = scans
        .iter()
        .filter_map(|(name, scan)| Some((name, scan, scan.doubtful_from(taken)?)));
    let mut doubts: Vec<_> = doubts.collect();
    if doubts.is_empty() {
        return Ok(vec![]);
    }
    let nodes = holdings(backup, watch)?;
    let id = |name: &PartitionName| Some((uuid(contents.topics.get(&name.topic)?.id.as_ref()?)?, name.number));
    let mut history = History::default();
    let described = nodes
        .iter()
        .filter_map(|(archive, held)| Some((held.metadata.as_ref()?.end, archive)));
    if let Some((_, archive)) = described.max_by_key(|(end, _)| *end) {
        doubts
            .iter()
            .filter_map(|(name, ..)| id(name))
            .for_each(|id| history.moves.watch(id));
        history.read(backup, archive, watch)?;
    }
    let is_jbod = nodes.iter().any(|(archive, _)| archive.dirs.len() > 1);
    let is_safe = |name: &PartitionName, scan: &Scan, from: i64| {
        let assigned = &contents.topics.get(&name.topic)?.partitions.get(&name.number)?.assigned;
        let replicas = nodes.iter().flat_map(|(_, held)| &held.replicas);
        let replicas = replicas.filter(|one| one.topic == name.topic && one.partition == name.number);
        let are_all_here = replicas.clone().count() >= assigned.replicas.len()
            && history.moves.last(id(name)?, assigned.epoch, is_jbod)? < scan.written(from, taken);
        let mut active = replicas.filter_map(|replica| replica.segments.last());
        Some(are_all_here && !scan.has_gap_in_active_segment() && active.all(|segment| segment.base <= from))
    };
    doubts.retain(|(name, scan, from)| is_safe(name, scan, *from) != Some(true));
    Ok(doubts.into_iter().map(|(name, ..)| name.clone()).collect())
}

/// The warning for cuts that [`suspects`] has accepted on the word of the metadata log, which does not show everything.
pub(super) fn proviso(backup: &dyn Opened, scans: &Scans) -> Option<Finding> {
    let taken = backup.manifest().created.as_millisecond();
    let doubts = scans.iter().filter(|(_, scan)| scan.doubtful_from(taken).is_some());
    let names: Vec<String> = doubts.map(|(name, _)| name.to_string()).collect();
    let text = "keys may have no value after the cut if, since the first record that it takes back, a replica's folder was \
                deleted by hand or the topic was restored; kbo cannot see either. Compacted";
    let hint = "in that case, cut a backup from before";
    (!names.is_empty()).then(|| Finding::warning(format!("{text}: {}", some_of(&names))).hint(hint))
}

/// Reads the segments of a metadata log.
#[derive(Default)]
struct History {
    moves: Moves,
    verifier: Verifier,
}

impl History {
    fn read(&mut self, backup: &dyn Opened, archive: &ArchiveRecord, watch: &Watch<'_>) -> Result<(), Error> {
        let folders = archive
            .dirs
            .iter()
            .map(|dir| paths::archive_path(&dir.prefix, METADATA));
        let read = backup.read(archive, Some(&Vec::from_iter(folders)), self, watch);
        read.map_err(|error| within(archive, error))
    }
}

fn damaged(why: impl std::fmt::Display) -> Error {
    Error::Damaged(format!("{METADATA}: {why}"))
}

impl Files for History {
    fn begin(&mut self, path: &str, _: u64) -> Result<bool, Error> {
        self.verifier = Verifier::default().keeping(Keep::All);
        Ok(path.contains(METADATA) && has_batches(path))
    }

    fn content(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.verifier.try_feed(bytes, |batch| {
            let header = <&[u8; HEADER]>::try_from(batch.header).ok().map(Header::parse);
            // Control records are of the quorum itself.
            let Some(header) = header.filter(|header| header.attributes & CONTROL == 0) else {
                return Ok(());
            };
            records(batch, &mut |entry| {
                let value = entry.record.value.unwrap_or_default();
                self.moves.record(value, header.max_timestamp).map_err(damaged)
            })
        })
    }

    fn end(&mut self) -> Result<(), Error> {
        let damage = std::mem::take(&mut self.verifier).finish_unclean();
        damage.map(damaged).map_or(Ok(()), Err)
    }
}

#[test]
fn only_segments_are_read_as_the_history() {
    let is_read = |name| History::default().begin(&format!("{METADATA}/{name}"), 1).unwrap();
    assert_eq!(["00000000000000000000.log", "stray.log"].map(is_read), [true, false]);
}
