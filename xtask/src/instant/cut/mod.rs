//! Looks for an effect without its cause in a backup, without restoring it.
//!
//! What one node has sent another, or a client has been told, is in a backup of one instant, for it was on the disks by then. So
//! wherever there is an effect, on any replica, its cause must be on every replica in sync:
//!
//! - of data in a transaction, that the transaction has begun there;
//! - of a transaction's marker, that it was decided;
//! - of the decision to commit, all its data;
//! - of its completion, all its markers;
//! - of a group's committed offset, the records up to it;
//! - of a key that was compacted away, the later record that took its place.
//!
//! Files that were copied from running nodes one after the other break one of these sooner or later. Nothing here uses kbo's own code.

mod internal;
mod log;
mod read;
mod transactions;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::Result;
use serde_json::Value;

use internal::Place;
use transactions::Transactions;

/// Kafka's own topics.
const OFFSETS: &str = "__consumer_offsets";
const STATES: &str = "__transaction_state";

/// A replica of a partition.
#[derive(Debug, Clone, Default)]
struct Replica {
    /// Offset after the last record.
    end: i64,
    /// Batches of transactions, and the markers at their ends, in their order.
    parts: Vec<Part>,
    /// The keys of other records, as hashes, with their offsets.
    keys: Vec<(u64, i64)>,
    /// If it is one of [`STATES`]: its entries.
    entries: Vec<(i64, internal::Entry)>,
    /// If it is one of [`OFFSETS`]: the committed offsets.
    commits: Vec<(Place, i64)>,
}

/// A batch of a transaction.
#[derive(Debug, Clone, Copy)]
struct Part {
    producer: i64,
    /// Offset of its last record.
    last: i64,
    is_marker: bool,
}

/// A partition as a backup has it.
#[derive(Debug, Clone, Default)]
struct Partition {
    /// The replicas in sync.
    replicas: Vec<Replica>,
}

impl Partition {
    /// The offset up to which all of them have the records.
    fn held(&self) -> i64 {
        self.replicas.iter().map(|replica| replica.end).min().unwrap_or(0)
    }

    /// The one with the most records.
    fn longest(&self) -> Option<&Replica> {
        self.replicas.iter().max_by_key(|replica| replica.end)
    }
}

type Image = BTreeMap<Place, Partition>;

/// What was found in a backup.
pub(super) struct Looked {
    pub(super) inconsistent: Vec<String>,
    /// Whether a broker was frozen while compaction replaced segments, which Kafka has to complete after a restore.
    pub(super) in_compaction: bool,
}

/// Looks through the backup in this folder.
///
/// # Errors
/// Fails if its archives cannot be read.
pub(super) fn check(folder: &Path, manifest: &Value) -> Result<Looked> {
    let (image, swaps) = read::image(folder, manifest)?;
    Ok(Looked {
        inconsistent: inconsistencies(&image),
        in_compaction: swaps > 0,
    })
}

fn inconsistencies(image: &Image) -> Vec<String> {
    let mut found = Transactions::of(image).inconsistencies(image);
    for ((topic, _), partition) in image {
        if topic == OFFSETS {
            found.extend(past_the_end(image, partition));
        }
    }
    for ((topic, number), partition) in image {
        let differing = differing_keys(partition);
        if differing > 0 {
            found.push(format!(
                "{topic}-{number}: {differing} keys are not the same on all replicas"
            ));
        }
    }
    found
}

/// Committed offsets of groups that a replica in sync has not reached.
fn past_the_end(image: &Image, offsets: &Partition) -> BTreeSet<String> {
    let commits = offsets.longest().into_iter().flat_map(|replica| &replica.commits);
    let past = commits.filter_map(|(place, offset)| {
        let held = image.get(place)?.held();
        let (topic, number) = place;
        (*offset > held).then(|| format!("{topic}-{number}: a group has committed {offset}, a replica ends at {held}"))
    });
    past.collect()
}

/// The number of keys whose last record below the common end is not the same everywhere: a replica has compacted it against a record
/// that another one lacks.
fn differing_keys(partition: &Partition) -> usize {
    let held = partition.held();
    let last = |replica: &Replica| -> BTreeMap<u64, i64> {
        let below = replica.keys.iter().filter(|(_, offset)| *offset < held);
        below.copied().collect()
    };
    let all: Vec<BTreeMap<u64, i64>> = partition.replicas.iter().map(last).collect();
    let keys: BTreeSet<u64> = all.iter().flat_map(|keys| keys.keys().copied()).collect();
    let differs = |key: &u64| all.windows(2).any(|pair| pair[0].get(key) != pair[1].get(key));
    keys.iter().filter(|key| differs(key)).count()
}

#[cfg(test)]
mod tests {
    use super::internal::{Entry, Status};
    use super::*;

    const PRODUCER: i64 = 7;

    fn place(topic: &str) -> Place {
        (topic.to_owned(), 0)
    }

    /// A partition with two replicas, of which the second lacks what is behind `held`.
    fn partition(replica: Replica, held: i64) -> Partition {
        let mut shorter = replica.clone();
        shorter.end = held;
        shorter.parts.retain(|part| part.last < held);
        shorter.keys.retain(|(_, offset)| *offset < held);
        shorter.entries.retain(|(offset, _)| *offset < held);
        Partition {
            replicas: vec![replica, shorter],
        }
    }

    fn data(last: i64) -> Part {
        Part {
            producer: PRODUCER,
            last,
            is_marker: false,
        }
    }

    fn marker(last: i64) -> Part {
        Part {
            is_marker: true,
            ..data(last)
        }
    }

    fn state(status: Status) -> Entry {
        let places = match status {
            Status::Complete => BTreeSet::new(),
            _ => [place("out")].into(),
        };
        Entry {
            producer: PRODUCER,
            status,
            places,
        }
    }

    /// One transaction is complete and a second one open, with data on their way. `held` is up to where all replicas of the
    /// coordinator's partition and of the data are.
    fn image(parts: &[Part], states: &[Status], held: (i64, i64)) -> Image {
        let entries = (0..)
            .zip(states.iter().map(|status| state(*status)))
            .collect::<Vec<_>>();
        let states = Replica {
            end: entries.len().try_into().unwrap(),
            entries,
            ..Replica::default()
        };
        let out = Replica {
            end: parts.last().unwrap().last + 1,
            parts: parts.to_vec(),
            ..Replica::default()
        };
        [
            (place(STATES), partition(states, held.0)),
            (place("out"), partition(out, held.1)),
        ]
        .into()
    }

    const DECIDED: Status = Status::Decided { commits: true };

    #[test]
    fn what_is_on_its_way_is_consistent() {
        let parts = [data(0), data(1), marker(2), data(3), data(4)];
        let states = [Status::Open, DECIDED, Status::Complete, Status::Open];
        assert_eq!(inconsistencies(&image(&parts, &states, (4, 4))), Vec::<String>::new());
        // The second transaction is decided, and its marker is written on the leader alone.
        let parts = [&parts[..], &[marker(5)]].concat();
        let states = [&states[..], &[DECIDED]].concat();
        assert_eq!(inconsistencies(&image(&parts, &states, (5, 5))), Vec::<String>::new());
    }

    #[test]
    fn an_effect_without_its_cause_is_found() {
        let begun = [Status::Open, DECIDED, Status::Complete, Status::Open];
        let decided = [&begun[..], &[DECIDED]].concat();
        let complete = [&decided[..], &[Status::Complete]].concat();
        let written = [data(1), marker(2), data(4)];
        let marked = [&written[..], &[marker(5)]].concat();
        for (parts, states, held, told) in [
            (
                &written[..],
                &begun[..3],
                (3, 5),
                "data of transactions that have not begun",
            ),
            (
                &written[..],
                &begun[..],
                (3, 5),
                "data of transactions that have not begun",
            ),
            (
                &marked[..],
                &begun[..],
                (4, 6),
                "ends of transactions that were not decided",
            ),
            (
                &marked[..],
                &decided[..],
                (4, 6),
                "ends of transactions that were not decided",
            ),
            (&written[..], &decided[..], (5, 4), "committed, without all its data"),
            (&written[..], &complete[..], (6, 5), "complete, without all their ends"),
            (&marked[..], &complete[..], (6, 5), "complete, without all their ends"),
        ] {
            let found = inconsistencies(&image(parts, states, held));
            assert!(found.len() == 1 && found[0].contains(told), "{told}: {found:?}");
        }
    }

    #[test]
    fn an_offset_past_the_end_is_found() {
        let topic = Replica {
            end: 9,
            ..Replica::default()
        };
        let offsets = |offset| Replica {
            end: 1,
            commits: vec![(place("in"), offset), (place("deleted"), 100)],
            ..Replica::default()
        };
        let image = |offset| -> Image {
            [
                (place(OFFSETS), partition(offsets(offset), 1)),
                (place("in"), partition(topic.clone(), 8)),
            ]
            .into()
        };
        assert_eq!(inconsistencies(&image(8)), Vec::<String>::new());
        assert_eq!(
            inconsistencies(&image(9)),
            ["in-0: a group has committed 9, a replica ends at 8"]
        );
    }

    #[test]
    fn a_key_that_was_compacted_against_a_record_that_another_replica_lacks_is_found() {
        let replica = |keys: &[(u64, i64)], end| Replica {
            end,
            keys: keys.to_vec(),
            ..Replica::default()
        };
        let both = |first, second| -> Image {
            let replicas = vec![first, second];
            [(place("latest"), Partition { replicas })].into()
        };
        // The first has compacted what is below the end of both.
        let whole = replica(&[(1, 0), (2, 1), (1, 2)], 3);
        assert_eq!(
            inconsistencies(&both(replica(&[(2, 1), (1, 2), (2, 3)], 4), whole.clone())),
            Vec::<String>::new()
        );
        assert_eq!(
            inconsistencies(&both(replica(&[(1, 2), (2, 3)], 4), whole)),
            ["latest-0: 1 keys are not the same on all replicas"]
        );
    }
}
