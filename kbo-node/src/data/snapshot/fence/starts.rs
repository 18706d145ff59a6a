//! The first offsets of partitions, which `DeleteRecords` raises.
//!
//! A broker writes them into its checkpoint only once a minute, and a restore would bring back what it has deleted since. But it rewrites a
//! partition's `leader-epoch-checkpoint` at once, which then begins at the new first offset. That is only a sign, because a broker that has
//! lost the file begins a new one in the middle of the log. So the snapshot's checkpoint gets such an offset if the broker confirms it.

use std::collections::BTreeMap;

use jiff::Timestamp;
use kbo_core::ports::topics::PartitionName;
use kbo_core::text::some_of;
use kbo_disk::error::Error;
use kbo_kafka::files::index::CHECKPOINTING;
use kbo_kafka::files::rules;
use kbo_kafka::files::rules::DirClass;

use super::super::index::Kind;
use super::{EPOCHS, Fence, LogDir};

/// The checkpoint of first offsets in a log dir.
pub(super) const STARTS: &str = "log-start-offset-checkpoint";

/// A partition whose epochs begin after its first offset.
struct Sign {
    name: PartitionName,
    /// Where they begin.
    offset: i64,
    /// When their file was written.
    time: Option<Timestamp>,
}

impl Fence {
    /// The partitions of which records may have been deleted since the last checkpoint, in order.
    pub fn doubted_starts(&self) -> Vec<PartitionName> {
        let signs = self.dirs.iter().flat_map(LogDir::signs);
        let mut names = Vec::from_iter(signs.map(|sign| sign.name));
        names.sort();
        names
    }

    /// Takes the first offsets that the broker has told for those partitions after the thaw.
    pub fn tell_starts(&mut self, told: impl IntoIterator<Item = (PartitionName, i64)>) {
        self.told.extend(told);
    }
}

impl LogDir {
    fn signs(&self) -> Vec<Sign> {
        let Some(starts) = self.starts.as_ref().filter(|_| !self.is_stopped) else {
            return vec![];
        };
        let signs = self.replicas.iter().filter_map(|(folder, replica)| {
            let DirClass::Partition { topic, partition } = rules::dir_class(folder) else {
                return None;
            };
            let start = replica.base.max(starts.get(&topic, partition))?;
            let (name, offset) = (PartitionName::new(&topic, partition), replica.epochs_from?);
            // Another name is that of a replica that is being moved to this log dir.
            (offset > start && *folder == name.to_string()).then(|| {
                let epochs = replica.entries.iter().find(|entry| entry.path.ends_with(EPOCHS));
                let time = epochs.map(|entry| entry.mtime);
                Sign { name, offset, time }
            })
        });
        signs.collect()
    }

    /// Puts the first offsets that the broker has confirmed into the snapshot's checkpoint.
    pub(super) fn raise_starts(&mut self, told: &BTreeMap<PartitionName, i64>) -> Result<(), Error> {
        let signs = self.signs();
        let entry = self.top.iter_mut().find(|entry| entry.path == STARTS);
        let Some((entry, starts)) = entry.zip(self.starts.as_mut()) else {
            return Ok(());
        };
        let since = entry.mtime.as_millisecond() - CHECKPOINTING;
        let (mut has_changed, mut unknown) = (false, vec![]);
        for Sign { name, offset, time } in signs {
            match told.get(&name) {
                Some(start) if *start >= offset => {
                    starts.set(&name.topic, name.number, Some(offset));
                    has_changed = true;
                }
                None if time.is_some_and(|time| time.as_millisecond() >= since) => unknown.push(name.to_string()),
                _ => {}
            }
        }
        if !unknown.is_empty() {
            self.warnings.push(format!(
                "records of {} seem to have been deleted just now, but the broker does not confirm that, so a restore would bring them back; take another backup in a minute",
                some_of(&unknown)
            ));
        }
        if has_changed && let Kind::File { pack, .. } = &mut entry.kind {
            let path = self.place.live.join(STARTS);
            *pack = Some(self.pack.append(starts.text().as_bytes(), u64::MAX, &path)?);
        }
        Ok(())
    }
}
