//! Takes deleted records out of the numbers and times of a picture.
//!
//! A partition may begin in the middle of a segment. The index counts whole segments, because Kafka notes first offsets in other files.

use kbo_core::ports::topics::PartitionName;
use kbo_core::topics::{ClusterContents, Held, Replica};
use kbo_disk::error::Error;

use super::digest::{Excerpt, digests, end_of_segment};
use super::opened::{Opened, Watch};

/// Corrects `records`, `earliest` and `latest` of the wanted topics. That reads a segment of each partition with deleted records, the
/// smallest first, and `most_bytes` in all. Returns the partitions that are beyond that.
///
/// # Errors
/// Fails if records are damaged, or an archive cannot be read.
pub fn recount(
    backup: &dyn Opened,
    contents: &mut ClusterContents,
    is_wanted: &dyn Fn(&str) -> bool,
    most_bytes: u64,
    watch: &Watch<'_>,
) -> Result<Vec<PartitionName>, Error> {
    let topics = contents.topics.iter_mut().filter(|(name, _)| is_wanted(name));
    let partitions = topics.flat_map(|(_, topic)| topic.partitions.values_mut());
    let all = partitions.filter_map(|partition| partition.held.as_mut());
    let mut trimmed: Vec<&mut Held> = all.filter(|held| base(&held.replica) < held.replica.start).collect();
    for held in trimmed.iter_mut().filter(|held| held.replica.records == 0) {
        (held.replica.earliest, held.replica.latest) = (None, None);
    }
    trimmed.retain(|held| held.replica.records > 0);
    trimmed.sort_by_cached_key(|held| head_bytes(&held.replica));
    let mut bytes = 0;
    let fitting = trimmed.iter().take_while(|held| {
        bytes += head_bytes(&held.replica);
        bytes <= most_bytes
    });
    let fitting = fitting.count();
    let beyond = trimmed.split_off(fitting);

    let head = |held: &Held| -> [Excerpt; 2] {
        let start = held.replica.start;
        [base(&held.replica)..start, start..end_of_segment(held, start)].map(|offsets| (held.clone(), offsets))
    };
    let excerpts: Vec<Excerpt> = trimmed.iter().flat_map(|held| head(held)).collect();
    let heads = digests(backup, &excerpts, watch)?;
    for (held, [deleted, kept]) in trimmed.into_iter().zip(heads.as_chunks::<2>().0) {
        held.replica.records = held.replica.stored_records.saturating_sub(deleted.records());
        let mut earliest = kept.earliest();
        let mut from = end_of_segment(held, held.replica.start);
        // The rest of that segment may have only markers.
        while earliest.is_none() && held.replica.records > kept.records() && from < held.replica.end {
            let next = (held.clone(), from..end_of_segment(held, from));
            from = next.1.end;
            earliest = digests(backup, &[next], watch)?.iter().find_map(|next| next.earliest());
        }
        held.replica.earliest = earliest;
        held.replica.latest = held.replica.latest.filter(|_| held.replica.records > 0);
    }
    let name = |held: &&mut Held| PartitionName::new(&held.replica.topic, held.replica.partition);
    Ok(beyond.iter().map(name).collect())
}

/// The offset at which its first segment begins.
fn base(replica: &Replica) -> i64 {
    replica.segments.first().map_or(replica.start, |first| first.base)
}

/// Bytes of its segments up to the one with its first offset.
fn head_bytes(replica: &Replica) -> u64 {
    let head = replica.segments.iter().filter(|segment| segment.base <= replica.start);
    head.map(|segment| segment.bytes).sum()
}
