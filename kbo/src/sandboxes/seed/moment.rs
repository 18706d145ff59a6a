//! The moment of a capture: the offsets of its groups, and the ends of all its partitions.
//!
//! An end is a high watermark, and not a last stable offset: where transactions interleave, a committed record can lie before that offset
//! and its marker behind it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use jiff::Timestamp;
use kbo_archive::store::capture::id_text;
use kbo_core::ports::node::{Cause, NodeError, NodeErrorKind};
use kbo_core::ports::topics::PartitionName;
use kbo_core::topics::Committed;
use kbo_kafka::remote::{Edge, Groups};

use super::selection::{Selection, partitions_of};
use crate::Error;

/// Time for the transactions to end that are open when a capture begins, and again for a moment without any.
const MARKERS: Duration = Duration::from_secs(3);

/// A leader gives up on a follower after 30 s by default, and looks every 15 s.
const REPLICAS: Duration = Duration::from_secs(50);

type Offsets = BTreeMap<PartitionName, i64>;

/// The partitions in which transactions were seen.
#[derive(Default)]
struct Transactions {
    /// Theirs have ended, and others may follow.
    passing: BTreeSet<PartitionName>,
    /// Theirs stay open.
    lasting: BTreeSet<PartitionName>,
}

impl Selection<'_> {
    /// Takes the present moment, in place of any earlier one.
    pub(super) fn fix_moment(&mut self) -> Result<(), Error> {
        loop {
            let fixed = self.take_moment();
            if self.unless_vanished(fixed)?.is_some() {
                return Ok(());
            }
        }
    }

    fn take_moment(&mut self) -> Result<(), NodeError> {
        let names = Vec::from_iter(self.topics.keys().flat_map(|topic| partitions_of(self.cluster, topic)));
        self.await_replicas(&names)?;
        let transactions = self.await_markers(&names)?;
        // Before the ends, so that no group stands beyond one.
        let groups = match self.cluster.groups(|topic| self.topics.contains_key(topic)) {
            Err(error) if error.kind == NodeErrorKind::Refused || error.cause == Some(Cause::UnsupportedRequest) => {
                self.warn("all groups are left out", [error.message]);
                Groups::default()
            }
            groups => groups?,
        };
        let starts = self.cluster.offsets(&names, Edge::Start as i64)?;
        let ends = self.ends_between_transactions(&names, transactions)?;
        let since = self.capture.since.map(|since| since.as_millisecond().max(0));
        let recent = since.map(|since| self.cluster.offsets(&names, since)).transpose()?;
        for name in names {
            let (mut start, end) = (starts[&name], ends[&name]);
            if !self.topics[&name.topic].may_be_compacted {
                let by_time = (recent.as_ref()).map(|recent| if recent[&name] < 0 { end } else { recent[&name] });
                let by_number = self.capture.last.map(|last| end.saturating_sub_unsigned(last));
                start = by_time.into_iter().chain(by_number).fold(start, i64::max);
            } else if self.capture.cuts() {
                self.warn(
                    "these topics are taken whole, because they are or may be compacted",
                    [name.topic.clone()],
                );
            }
            let earlier = self.capture.begin_after.get(&name.topic);
            let topic = self.topics.entry(name.topic).or_default();
            // A topic that was created again is all new.
            if let Some((_, ends)) = earlier.filter(|(id, _)| id.as_ref().is_none_or(|id| *id == id_text(topic.id))) {
                start = start.max(ends.get(&name.number).copied().unwrap_or(0));
            }
            topic.partitions.insert(name.number, start.min(end)..end);
        }
        self.take_groups(groups);
        Ok(())
    }

    /// A producer with `acks=1` gets its answer before the followers have the records, and only then does Kafka serve them.
    fn await_replicas(&mut self, names: &[PartitionName]) -> Result<(), NodeError> {
        let (mut ahead, begun) = (self.cluster.log_ends(names)?, Instant::now());
        while !ahead.is_empty() && begun.elapsed() < REPLICAS {
            std::thread::sleep((begun.elapsed() / 4).min(Duration::from_millis(200)));
            let served = self
                .cluster
                .offsets(&Vec::from_iter(ahead.keys().cloned()), Edge::End as i64)?;
            ahead.retain(|name, end| served[name] < *end);
        }
        self.warn(
            "too few replicas have the last records of these topics, so Kafka does not serve those and they are left out",
            ahead.into_keys().map(|name| name.topic),
        );
        Ok(())
    }

    /// A commit returns before Kafka has written its markers, and without them a branch would abort the transaction.
    fn await_markers(&self, names: &[PartitionName]) -> Result<Transactions, NodeError> {
        let (mut open, begun) = (self.cluster.offsets(names, Edge::End as i64)?, Instant::now());
        let mut seen = BTreeSet::new();
        while !open.is_empty() && begun.elapsed() < MARKERS {
            std::thread::sleep(begun.elapsed() / 4);
            let stable = self.cluster.stable_ends(&Vec::from_iter(open.keys().cloned()))?;
            open.retain(|name, end| stable[name] < *end);
            seen.extend(open.keys().cloned());
        }
        let lasting = BTreeSet::from_iter(open.into_keys());
        Ok(Transactions {
            passing: &seen - &lasting,
            lasting,
        })
    }

    /// Kafka writes the markers of a transaction one by one, so ends of any moment could have it committed in only some partitions. They
    /// cannot if each partition with transactions was stable up to its end just before.
    fn ends_between_transactions(
        &mut self,
        names: &[PartitionName],
        mut seen: Transactions,
    ) -> Result<Offsets, NodeError> {
        let (mut ends, begun) = (self.cluster.offsets(names, Edge::End as i64)?, Instant::now());
        loop {
            let stable = self.cluster.stable_ends(names)?;
            let open = names
                .iter()
                .filter(|name| stable[*name] < ends[*name] && !seen.lasting.contains(*name));
            seen.passing.extend(Vec::from_iter(open.cloned()));
            ends = self.cluster.offsets(names, Edge::End as i64)?;
            let is_open = |name: &&PartitionName| stable[*name] < ends[*name];
            // Until it is known which partitions have transactions, each one that moves may.
            let is_calm = if begun.elapsed() < MARKERS / 30 {
                !names.iter().filter(is_open).any(|name| !seen.lasting.contains(name))
            } else {
                !seen.passing.iter().any(|name| is_open(&name))
            };
            if is_calm || begun.elapsed() > MARKERS {
                let open = seen.passing.iter().chain(&seen.lasting).filter(is_open);
                let topics = Vec::from_iter(open.map(|name| name.topic.clone()));
                self.warn("these topics have open transactions, which a branch aborts", topics);
                return Ok(ends);
            }
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    fn take_groups(&mut self, groups: Groups) {
        self.warn(
            "the principal lacks DESCRIBE on these groups, which are left out",
            groups.denied,
        );
        self.warn("share groups are left out", groups.share_groups);
        self.groups.clear();
        let time = Timestamp::now().as_millisecond();
        for (group, positions) in groups.offsets {
            for (name, position) in positions {
                let topic = self.topics.get(&name.topic);
                let Some(offsets) = topic.and_then(|topic| topic.partitions.get(&name.number)) else {
                    continue;
                };
                let mut offset = position.offset;
                // Its consumers would find no such offset, and by default skip all records.
                if self.capture.cuts() && offset < offsets.start {
                    offset = offsets.start;
                    self.warn(
                        "these groups stood before the first captured record, and continue with it",
                        [group.clone()],
                    );
                }
                let committed = Committed {
                    topic: name.topic,
                    partition: name.number,
                    offset,
                    epoch: -1,
                    metadata: position.metadata,
                    time,
                };
                self.groups.entry(group.clone()).or_default().push(committed);
            }
        }
    }
}
