//! Group coordinators that hang after a start.
//!
//! A coordinator listens to the high watermark of its partition only once it has loaded it (`CoordinatorRuntime`), so it can miss the last
//! advance. Until the next write it then serves older offsets, or makes consumers wait for ever. Seen with Kafka 4.1.1 and 4.4.0.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{DeleteGroupsRequest, GroupId};
use kbo_core::ports::topics::PartitionName;
use kbo_core::topics::COMMITS;

use super::{Broker, Position, owned, structs, text};
use crate::client::connection::ClientError;

impl Broker {
    /// Succeeds if the broker's coordinators answer. Otherwise it writes to those that hang, and the next call removes that again.
    ///
    /// To delete a group that does not exist writes nothing, but waits until the coordinator is level with its log, for 5 s by default.
    /// Partitions whose leader has lost all its followers are left out: they usually wait for `min.insync.replicas`.
    pub(super) fn wake_coordinators(&mut self) -> Result<(), ClientError> {
        let Some((_, partitions)) = self.metadata(&[COMMITS.to_owned()])?.topics.remove(COMMITS) else {
            return Ok(());
        };
        let own = partitions.iter().enumerate();
        let own = own.filter(|(_, one)| Some(one.leader) == self.node_id && one.isr.len() >= one.replicas.len().min(2));
        let groups = own.filter_map(|(number, _)| own_group(number, partitions.len()));
        let request =
            DeleteGroupsRequest::default().with_groups_names(groups.map(|name| GroupId(text(&name))).collect());
        let mut hanging = 0;
        for (group, code) in self.call(&request, |r, _| structs(r, |r| Ok((owned(r)?, r.i16()?))))? {
            match ResponseError::try_from_code(code) {
                Some(ResponseError::GroupIdNotFound) => {}
                Some(ResponseError::CoordinatorNotAvailable) => {
                    hanging += 1;
                    self.write_for(&group)?;
                }
                _ => self.check(&format!("DeleteGroups of {group}"), code, "")?,
            }
        }
        match hanging {
            0 => Ok(()),
            _ => Err(ClientError::NotYet(format!(
                "{hanging} of its group coordinators did not answer"
            ))),
        }
    }

    /// Makes the coordinator of a group, which this broker must be, write to its log. `partitions` is the number of such logs.
    pub fn wake(&mut self, group: &str, partitions: usize) -> Result<(), ClientError> {
        let neighbour = partition_of(group, partitions).and_then(|number| own_group(number, partitions));
        neighbour.map_or(Ok(()), |neighbour| self.write_for(&neighbour))
    }

    /// Makes the coordinator of a group write to its log. The group must be one of [`own_group`].
    fn write_for(&mut self, group: &str) -> Result<(), ClientError> {
        let position = Position {
            offset: 0,
            metadata: String::new(),
        };
        self.commit(group, &[(PartitionName::new(COMMITS, 0), position)].into())
    }
}

/// The partition of [`COMMITS`] that has a group. Kafka goes by Java's `String.hashCode`.
fn partition_of(group: &str, partitions: usize) -> Option<usize> {
    let units = group.encode_utf16();
    let hash = units.fold(0_i32, |hash, unit| hash.wrapping_mul(31).wrapping_add(unit.into()));
    (hash.checked_abs().unwrap_or(0).unsigned_abs() as usize).checked_rem(partitions)
}

/// The name of a group of kbo's own in a partition of [`COMMITS`].
fn own_group(partition: usize, partitions: usize) -> Option<String> {
    // Digits alone do not reach every partition if their number is a multiple of 31.
    let ends = (0..10_000).flat_map(|number| ('0'..='z').map(move |last| (number, last)));
    let mut names = ends.map(|(number, last)| format!("kbo-wake-{number}{last}"));
    names.find(|name| partition_of(name, partitions) == Some(partition))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_are_in_the_partitions_that_java_computes() {
        // "hello".hashCode() is 99162322, and that of the other one Integer.MIN_VALUE.
        assert_eq!(partition_of("hello", 50), Some(22));
        assert_eq!(partition_of("polygenelubricants", 50), Some(0));
        assert_eq!(partition_of("hello", 0), None);
    }

    #[test]
    fn every_partition_has_a_group_of_kbo() {
        for partitions in [1, 10, 31, 50, 200] {
            assert!((0..partitions).all(|number| own_group(number, partitions).is_some()));
        }
    }
}
