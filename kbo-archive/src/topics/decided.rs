//! Finds the open transactions of a backup whose commit was decided.
//!
//! A coordinator writes its decision to `__transaction_state`, tells the producer, and only then sends a marker to each partition. A backup
//! from that moment has a committed transaction that looks open. Kafka would finish it after a restore of the whole cluster; a restore of
//! topics and a replay have to do that themselves.

use std::collections::{BTreeMap, BTreeSet};

use kbo_core::ports::topics::PartitionName;
use kbo_core::topics::{COMMITS, ClusterContents, Committed, Replica};
use kbo_disk::error::Error;
use kbo_kafka::files::metadata::{Malformed, Reader};

use super::cat::{Chosen, cat};
use super::opened::{Opened, Watch};

const STATES: &str = "__transaction_state";
/// Kafka's `TransactionState.PREPARE_COMMIT`.
pub(super) const PREPARE_COMMIT: i8 = 2;
/// That one, with `ONGOING` and `PREPARE_ABORT`.
const UNFINISHED: [i8; 3] = [1, PREPARE_COMMIT, 3];

/// An open transaction: its producer, and the partition in which it is open.
pub(super) type Place = (i64, PartitionName);

/// A partition, and some keys of its records.
pub(super) type Keys = (PartitionName, Vec<Vec<u8>>);

/// Fills in [`Endings::decided`](kbo_core::topics::Endings::decided) for these topics, and gives the groups the offsets that such
/// transactions have committed in them. Reads `__transaction_state` if a transaction is open there.
///
/// # Errors
/// Fails if that topic is damaged, or has records of a later Kafka.
pub fn find_decided(
    backup: &dyn Opened,
    contents: &mut ClusterContents,
    topics: &[String],
    watch: &Watch<'_>,
) -> Result<(), Error> {
    let open = open_in(contents, topics);
    if open.is_empty() {
        return Ok(());
    }
    let mut decided = prepared(backup, contents, &open, watch)?;
    let replicas = contents.topics.values().flat_map(|topic| topic.replicas());
    let markers: BTreeSet<&(i64, i16)> = replicas.flat_map(|replica| &replica.endings.commits).collect();
    for (place, epoch) in &open {
        if epoch.is_some_and(|epoch| markers.contains(&(place.0, epoch))) {
            decided.insert(place.clone());
        }
    }
    for (producer, name) in decided {
        let partition = contents.topics.get_mut(&name.topic);
        let partition = partition.and_then(|topic| topic.partitions.get_mut(&name.number));
        let Some(held) = partition.and_then(|partition| partition.held.as_mut()) else {
            continue;
        };
        held.replica.endings.decided.insert(producer);
        for (group, offset) in held.replica.endings.offsets.get(&producer).into_iter().flatten() {
            commit(contents.groups.entry(group.clone()).or_default(), offset);
        }
    }
    Ok(())
}

/// The open transactions with records or offsets in these topics, each with its producer's epoch if the index has it.
fn open_in(contents: &ClusterContents, topics: &[String]) -> BTreeMap<Place, Option<i16>> {
    let has_offsets = |replica: &Replica, producer: i64| {
        let mut offsets = replica.endings.offsets.get(&producer).into_iter().flatten();
        offsets.any(|(_, offset)| topics.contains(&offset.topic))
    };
    let mut open = BTreeMap::new();
    let wanted = contents
        .topics
        .iter()
        .filter(|(name, _)| *name == COMMITS || topics.contains(name));
    let partitions = wanted.flat_map(|(_, topic)| topic.partitions.values());
    // A replica that was behind may lack the marker of an earlier transaction, and records of this one.
    for held in partitions.filter_map(|partition| partition.held.as_ref().filter(|held| held.is_in_sync)) {
        let replica = &held.replica;
        for producer in replica.open.iter().map(|transaction| transaction.producer) {
            if replica.topic != COMMITS || has_offsets(replica, producer) {
                let name = PartitionName::new(&replica.topic, replica.partition);
                open.insert((producer, name), replica.endings.epochs.get(&producer).copied());
            }
        }
    }
    open
}

/// Those whose coordinator last named their partition in a decision to commit. The producer's next transaction names it again before it
/// writes there.
fn prepared(
    backup: &dyn Opened,
    contents: &ClusterContents,
    open: &BTreeMap<Place, Option<i16>>,
    watch: &Watch<'_>,
) -> Result<BTreeSet<Place>, Error> {
    let mut decided = BTreeSet::new();
    states(backup, contents, watch, &mut |state, _| {
        for name in state.partitions {
            let place = (state.producer, name);
            let Some(epoch) = open.get(&place) else { continue };
            // Since KIP-890 the decision has the next epoch.
            let is_same = epoch.is_none_or(|epoch| [epoch, epoch.saturating_add(1)].contains(&state.epoch));
            if state.status == PREPARE_COMMIT && is_same {
                decided.insert(place);
            } else {
                decided.remove(&place);
            }
        }
    })?;
    Ok(decided)
}

/// The keys of the transactions that are open or ending, for each partition of their coordinators.
pub(super) fn unfinished(
    backup: &dyn Opened,
    contents: &ClusterContents,
    watch: &Watch<'_>,
) -> Result<Vec<Keys>, Error> {
    let mut keys: BTreeMap<i32, BTreeSet<Vec<u8>>> = BTreeMap::new();
    states(backup, contents, watch, &mut |state, _| {
        let (number, key) = state.key;
        if UNFINISHED.contains(&state.status) {
            keys.entry(number).or_default().insert(key);
        } else if let Some(keys) = keys.get_mut(&number) {
            keys.remove(&key);
        }
    })?;
    keys.retain(|_, keys| !keys.is_empty());
    Ok(keys
        .into_iter()
        .map(|(number, keys)| (PartitionName::new(STATES, number), Vec::from_iter(keys)))
        .collect())
}

/// Reads what the coordinators have written of transactions, each state with its time.
pub(super) fn states(
    backup: &dyn Opened,
    contents: &ClusterContents,
    watch: &Watch<'_>,
    each: &mut (dyn FnMut(State, i64) + Send),
) -> Result<(), Error> {
    let chosen = Chosen::all_of(STATES);
    let is_in_sync = |number: i32| {
        let partition = contents
            .topics
            .get(STATES)
            .and_then(|topic| topic.partitions.get(&number));
        partition.is_some_and(|partition| partition.held.as_ref().is_some_and(|held| held.is_in_sync))
    };
    cat(backup, contents, &chosen, watch, &mut |number, record| {
        // Keys of another version are not about a transaction's state.
        let is_state = record.key.is_some_and(|key| key.starts_with(&[0, 0]));
        let Some(value) = record.value.filter(|_| is_state && is_in_sync(number)) else {
            return Ok(true);
        };
        let key = (number, record.key.unwrap_or_default().to_vec());
        let state = State::parse(key, value).map_err(|why| Error::State {
            what: format!(
                "cannot tell whether open transactions were committed: {STATES}-{number} at offset {}: {why}",
                record.offset
            ),
            hint: Some("choose a backup without open transactions; `kbo topics` shows them"),
        })?;
        each(state, record.timestamp.unwrap_or(i64::MAX));
        Ok(true)
    })
}

/// Sets one of a group's offsets, which are in order.
fn commit(offsets: &mut Vec<Committed>, new: &Committed) {
    match offsets.binary_search_by(|old| (&old.topic, old.partition).cmp(&(&new.topic, new.partition))) {
        Ok(at) => offsets[at] = new.clone(),
        Err(at) => offsets.insert(at, new.clone()),
    }
}

/// The beginning of Kafka's `TransactionLogValue`.
pub(super) struct State {
    /// The partition and the key of its record.
    key: (i32, Vec<u8>),
    pub(super) producer: i64,
    epoch: i16,
    pub(super) status: i8,
    pub(super) partitions: Vec<PartitionName>,
}

impl State {
    fn parse(key: (i32, Vec<u8>), value: &[u8]) -> Result<Self, Malformed> {
        let mut r = Reader(value);
        let is_flexible = match r.i16()? {
            0 => false,
            1 => true,
            _ => return Err(Malformed("its version is from a later Kafka: use a newer kbo")),
        };
        let count = |r: &mut Reader<'_>| -> Result<usize, Malformed> {
            let count = if is_flexible {
                r.length()?
            } else {
                usize::try_from(r.i32()?).ok()
            };
            Ok(count.unwrap_or(0))
        };
        let (producer, epoch, _timeout, status) = (r.i64()?, r.i16()?, r.i32()?, r.i8()?);
        let mut partitions = vec![];
        for _ in 0..count(&mut r)? {
            let topic = if is_flexible { r.text()? } else { r.short_text()? };
            for _ in 0..count(&mut r)? {
                partitions.push(PartitionName::new(topic, r.i32()?));
            }
            if is_flexible {
                r.tags(|_, _| Ok(()))?;
            }
        }
        Ok(Self {
            key,
            producer,
            epoch,
            status,
            partitions,
        })
    }
}
