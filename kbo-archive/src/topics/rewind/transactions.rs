//! Keeps a cut from taking back a transaction in one partition, and leaving it committed in another.
//!
//! Markers do not tell which of them belong together. The coordinator's decisions do: the nth last one that names a partition has made the
//! producer's nth last commit marker there.
//!
//! A transaction stays committed in a partition that is not restored, or in which a record that stays follows its marker. A warning names
//! these partitions, or says that `__transaction_state` no longer has them.

use std::collections::{BTreeMap, BTreeSet};

use kbo_core::ports::topics::PartitionName;
use kbo_core::preflight::Finding;
use kbo_core::text::some_of;
use kbo_core::topics::ClusterContents;
use kbo_disk::error::Error;

use super::scan::Scans;
use crate::topics::decided::{PREPARE_COMMIT, Place, State, states};
use crate::topics::opened::{Opened, Watch};

/// Aborts such transactions in the other partitions too. Returns warnings about those where it cannot.
pub(super) fn align(
    backup: &dyn Opened,
    contents: &ClusterContents,
    scans: &mut Scans,
    watch: &Watch<'_>,
) -> Result<Vec<Finding>, Error> {
    let mut dropped: BTreeMap<Place, u64> = BTreeMap::new();
    for (name, scan) in &*scans {
        let commits = scan.dropped_commits.iter();
        dropped.extend(commits.map(|(producer, count)| ((*producer, name.clone()), *count)));
    }
    if dropped.is_empty() {
        return Ok(vec![]);
    }
    let producers: BTreeSet<i64> = dropped.keys().map(|(producer, _)| *producer).collect();
    let places = |state: State| -> Vec<Place> {
        let counts = state.status == PREPARE_COMMIT && producers.contains(&state.producer);
        let names = state.partitions.into_iter().filter(|_| counts);
        names.map(|name| (state.producer, name)).collect()
    };

    // Two passes, so that memory does not grow with the number of transactions.
    let mut later: BTreeMap<Place, u64> = BTreeMap::new();
    states(backup, contents, watch, &mut |state, _| {
        for place in places(state) {
            *later.entry(place).or_default() += 1;
        }
    })?;
    let forgotten = dropped.iter().filter(|(place, count)| later.get(*place) < Some(*count));
    let forgotten = forgotten.map(|((_, name), _)| name.clone()).collect();
    let mut torn = BTreeSet::new();
    states(backup, contents, watch, &mut |state, time| {
        let (mut kept, mut is_dropped) = (vec![], false);
        for place in places(state) {
            let count = later.entry(place.clone()).or_default();
            *count = count.saturating_sub(1);
            match count.checked_sub(dropped.get(&place).copied().unwrap_or(0)) {
                Some(kept_after) => kept.push((place, kept_after == 0)),
                None => is_dropped = true,
            }
        }
        for ((producer, name), is_last) in kept.into_iter().filter(|_| is_dropped) {
            if !(is_last && scans.get_mut(&name).is_some_and(|scan| scan.revoke(producer, time))) {
                torn.insert(name);
            }
        }
    })?;

    let warning = |text: &str, names: BTreeSet<PartitionName>| {
        let names: Vec<String> = names.iter().map(ToString::to_string).collect();
        (!names.is_empty()).then(|| Finding::warning(format!("{text} {}", some_of(&names))))
    };
    let unknown = "transactions may stay committed in other partitions: Kafka no longer knows those that are cut off";
    let warnings = [
        warning("transactions that are cut off stay committed in", torn),
        warning(unknown, forgotten),
    ];
    Ok(warnings.into_iter().flatten().collect())
}
