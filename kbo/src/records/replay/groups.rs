//! Translates the offsets of consumer groups by the offset map.

use std::collections::BTreeMap;

use kbo_core::topics::{ClusterContents, Committed};
use kbo_kafka::remote::Position;

use super::Replay;
use super::map::Map;
use crate::Error;

/// Something for each partition of each group.
pub(super) type ByGroup<'a, T> = BTreeMap<&'a str, BTreeMap<i32, T>>;

/// The offsets that groups have committed in the replayed partitions; none unless they are asked for.
pub(super) fn committed<'a>(contents: &'a ClusterContents, replay: &Replay) -> ByGroup<'a, &'a Committed> {
    let mut groups = ByGroup::new();
    for (group, all) in contents.groups.iter().filter(|_| replay.groups) {
        for one in all
            .iter()
            .filter(|one| one.topic == replay.topic && replay.reads(one.partition) && one.offset >= 0)
        {
            groups.entry(group.as_str()).or_default().insert(one.partition, one);
        }
    }
    groups
}

/// Puts each group before the first record that it had not read, or behind the last one of the replay.
///
/// If records were spread by key, a partition has some of every old one, and a group may read again what follows that record.
pub(super) fn translated<'a>(
    groups: &ByGroup<'a, &Committed>,
    map: &Map,
    is_spread: bool,
) -> Result<ByGroup<'a, Position>, Error> {
    let at_the_end = |old: &BTreeMap<i32, &Committed>| {
        let positions = map.partitions.iter().filter_map(|(partition, filled)| {
            let metadata = if is_spread {
                String::new()
            } else {
                old.get(partition)?.metadata.clone()
            };
            Some((
                *partition,
                Position {
                    offset: filled.next,
                    metadata,
                },
            ))
        });
        positions.collect()
    };
    let mut new: ByGroup<'a, Position> = groups.iter().map(|(group, old)| (*group, at_the_end(old))).collect();
    map.spans(|span| {
        for (old, new) in groups.values().zip(new.values_mut()) {
            let read = old
                .get(&span.old.0)
                .map_or(0, |old| old.offset.saturating_sub(span.old.1).max(0));
            if read < span.count.into()
                && let Some(position) = new.get_mut(&span.new.0)
            {
                position.offset = position.offset.min(span.new.1.saturating_add(read));
            }
        }
    })?;
    Ok(new)
}
