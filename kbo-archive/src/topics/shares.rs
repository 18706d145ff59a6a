//! Finds how far share groups (KIP-932) had got in the topics of a backup. They commit no offsets: their state is in `__share_group_state`.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use kbo_core::topics::{ClusterContents, Committed};
use kbo_disk::error::Error;
use kbo_kafka::files::metadata::{Malformed, Reader};

use super::cat::{Chosen, cat};
use super::opened::{Opened, Watch};

const STATES: &str = "__share_group_state";
/// The types of its records. A snapshot has the whole state, an update what has changed.
const SNAPSHOT: i16 = 0;
const UPDATE: i16 = 1;
/// The states of records that are not delivered again: acknowledged and archived.
const DONE: [i8; 2] = [2, 4];

/// What a group has done in a partition.
#[derive(Debug, Default)]
struct Progress {
    /// The first record that is not done; `None` until the group has fetched.
    start: Option<i64>,
    /// First and last offset of later records that are done.
    done: BTreeMap<i64, i64>,
}

/// Fills in [`ClusterContents::shares`] for these topics.
///
/// # Errors
/// Fails if `__share_group_state` is damaged, or has records of a later Kafka.
pub fn find_shares(
    backup: &dyn Opened,
    contents: &mut ClusterContents,
    topics: &[String],
    watch: &Watch<'_>,
) -> Result<(), Error> {
    if !contents.topics.contains_key(STATES) {
        return Ok(());
    }
    let with_id = |name: &String| Some((contents.topics.get(name)?.id.clone()?, name.clone()));
    let names: BTreeMap<String, String> = topics.iter().filter_map(with_id).collect();
    let chosen = Chosen::all_of(STATES);
    let mut all = BTreeMap::<_, Progress>::new();
    let mut note = |key: &[u8], value: Option<&[u8]>| -> Result<(), Malformed> {
        let mut key = Reader(key);
        let kind @ (SNAPSHOT | UPDATE) = key.i16()? else {
            return Ok(());
        };
        let (group, id, partition) = (key.short_text()?, URL_SAFE_NO_PAD.encode(key.take(16)?), key.i32()?);
        let Some(topic) = names.get(&id) else { return Ok(()) };
        let progress = all.entry((group.to_owned(), topic, partition)).or_default();
        if kind == SNAPSHOT {
            *progress = Progress::default();
        }
        value.map_or(Ok(()), |value| progress.add(kind, value))
    };
    cat(backup, contents, &chosen, watch, &mut |number, record| {
        let noted = note(record.key.unwrap_or_default(), record.value);
        let unread = |why| Error::state(format!("{STATES}-{number} at offset {}: {why}", record.offset));
        noted.map(|()| true).map_err(unread)
    })?;
    for ((group, topic, partition), progress) in all {
        let Some(offset) = progress.start else { continue };
        contents.shares.entry(group).or_default().push(Committed {
            topic: topic.clone(),
            partition,
            offset,
            epoch: -1,
            metadata: String::new(),
            time: 0,
        });
    }
    Ok(())
}

impl Progress {
    /// Applies a `ShareSnapshotValue` or a `ShareUpdateValue`. Its start offset lags behind the records that it acknowledges.
    fn add(&mut self, kind: i16, value: &[u8]) -> Result<(), Malformed> {
        let mut r = Reader(value);
        if r.i16()? != 0 {
            return Err(Malformed("its version is from a later Kafka: use a newer kbo"));
        }
        // Epochs come before the start offset, and in a snapshot two times after it.
        let (before, after) = if kind == SNAPSHOT { (12, 16) } else { (8, 0) };
        let (_, start, _) = (r.take(before)?, r.i64()?, r.take(after)?);
        self.start = self.start.max((start >= 0).then_some(start));
        for _ in 0..r.length()?.unwrap_or(0) {
            let (first, last, state, _deliveries) = (r.i64()?, r.i64()?, r.i8()?, r.i16()?);
            r.tags(|_, _| Ok(()))?;
            if DONE.contains(&state) {
                let known = self.done.entry(first).or_insert(last);
                *known = last.max(*known);
            }
        }
        while let Some(next) = self.done.first_entry().filter(|next| Some(*next.key()) <= self.start) {
            self.start = self.start.max(Some(next.remove().saturating_add(1)));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn update(start: i64, batches: &[(i64, i64, u8)]) -> Vec<u8> {
        let mut value = [&[0; 10][..], &start.to_be_bytes()].concat();
        value.push(u8::try_from(batches.len() + 1).unwrap());
        for (first, last, state) in batches {
            value.extend([&first.to_be_bytes()[..], &last.to_be_bytes(), &[*state, 0, 1, 0]].concat());
        }
        value
    }

    #[test]
    fn a_group_starts_at_its_first_record_that_is_not_done() {
        let mut progress = Progress::default();
        let mut after = |value: Vec<u8>| progress.add(UPDATE, &value).map(|()| progress.start).ok();
        assert_eq!(after(update(-1, &[])), Some(None));
        assert_eq!(
            after(update(0, &[(0, 39, 2), (40, 49, 0), (50, 59, 2)])),
            Some(Some(40))
        );
        assert_eq!(after(update(-1, &[(40, 49, 4)])), Some(Some(60)));
        assert_eq!(after(vec![0, 1]), None);
    }
}
