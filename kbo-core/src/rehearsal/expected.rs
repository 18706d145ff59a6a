//! What the cluster of a backup has to serve, by the indexes of its archives.
//!
//! Replicas differ for good reasons: one has deleted more by retention, one was behind, one has a tail that was never committed and that
//! Kafka cuts off. So each is held to its own files, in the range of offsets that Kafka has to keep.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use crate::ports::topics::PartitionName;
use crate::topics::{COMMITS, ClusterContents, Holdings, Partition, Replica, Transaction, is_internal};

/// Offsets that a sample reads at each end of a partition.
const SAMPLE: i64 = 100;

/// What a backup promises.
#[derive(Debug, Default)]
pub struct Expected {
    /// Those that a started broker may lead.
    pub partitions: Vec<Log>,
    /// What each group has committed.
    pub groups: BTreeMap<String, Vec<Commit>>,
    /// Where the indexes contradict each other.
    pub(super) findings: Vec<String>,
    /// Partitions that only brokers have which are not started.
    pub passed_over: Vec<String>,
}

/// A partition.
#[derive(Debug)]
pub struct Log {
    /// Topic and number.
    pub name: PartitionName,
    /// Offsets that every replica has to serve once it is in sync.
    pub range: Range<i64>,
    /// Whether its replicas are compacted, each on its own. `None` if that depends on the brokers' default.
    pub(super) is_compacted: Option<bool>,
    /// The brokers that are assigned a replica and are started, by `node.id`.
    pub brokers: Vec<i32>,
    /// Those of their replicas that are in the archives.
    pub replicas: Vec<ArchivedReplica>,
}

impl Log {
    fn held_by(&self, broker: i32) -> Option<&ArchivedReplica> {
        self.replicas.iter().find(|held| held.broker == broker)
    }

    /// The transactions that a broker's archive has as aborted.
    pub fn aborted(&self, broker: i32) -> &[Transaction] {
        self.held_by(broker).map_or(&[], |held| &held.indexed.aborted)
    }

    /// If a replica begins with a segment before which another one still serves a whole segment: that one's broker, and the latest time in
    /// such segments. Deleting records by hand does not look like this: it moves the start of all replicas before any segment goes.
    pub fn lost_start(&self, broker: i32) -> Option<(i32, i64)> {
        let own = &self.held_by(broker)?.indexed;
        let first = own.segments.first().filter(|first| first.base == own.start)?.base;
        let latest = self.replicas.iter().filter_map(|other| {
            let (start, pairs) = (other.indexed.start, other.indexed.segments.windows(2));
            let before = pairs.filter(|pair| start <= pair[0].base && pair[1].base <= first);
            Some((other.broker, before.filter_map(|pair| pair[0].latest).max()?))
        });
        latest.max_by_key(|(_, latest)| *latest)
    }
}

/// A replica in an archive.
#[derive(Debug)]
pub struct ArchivedReplica {
    /// `node.id`
    pub broker: i32,
    /// What the archive's index says of it.
    pub indexed: Replica,
    /// The ranges to read. They are cut at the same offsets in all replicas, so that these can be compared.
    pub pieces: Vec<Range<i64>>,
}

/// A group's offset in a partition.
#[derive(Debug, PartialEq, Eq)]
pub struct Commit {
    pub(super) partition: PartitionName,
    /// The offset in the replica that leads.
    pub(super) offset: i64,
    /// Offsets that other replicas in sync have, with -1 for none. A commit on its way may count or not.
    others: BTreeSet<i64>,
    /// Whether a transaction with commits was open. It may have been decided, and ends when the cluster starts.
    may_advance: bool,
}

impl Commit {
    pub(super) fn admits(&self, offset: i64) -> bool {
        offset == self.offset || self.others.contains(&offset) || self.may_advance && offset > self.offset
    }
}

/// The brokers of a backup.
struct Brokers<'a> {
    /// Those that are started.
    started: &'a BTreeMap<i32, String>,
    replicas: BTreeMap<(i32, &'a str, i32), Vec<&'a Replica>>,
    is_instant: bool,
}

impl Expected {
    /// `started` has the names of the brokers that are started, by `node.id`.
    pub(super) fn of(
        holdings: &[(String, Holdings)],
        started: &BTreeMap<i32, String>,
        is_instant: bool,
        sample: bool,
    ) -> Self {
        let mut brokers = Brokers {
            started,
            replicas: BTreeMap::new(),
            is_instant,
        };
        for (id, name) in started {
            let own = holdings.iter().filter(|(node, _)| node == name);
            for replica in own.flat_map(|(_, holdings)| &holdings.replicas) {
                let key = (*id, replica.topic.as_str(), replica.partition);
                brokers.replicas.entry(key).or_default().push(replica);
            }
        }
        let (contents, mut expected) = (ClusterContents::of(holdings.to_vec()), Self::default());
        for (name, topic) in &contents.topics {
            let policy = topic
                .config
                .get("cleanup.policy")
                .map(|policy| policy.contains("compact"));
            for (number, partition) in &topic.partitions {
                let log = Log {
                    name: PartitionName::new(name, *number),
                    range: 0..0,
                    is_compacted: policy.or(is_internal(name).then_some(true)),
                    brokers: vec![],
                    replicas: vec![],
                };
                expected.add(log, topic.id.as_ref(), partition, &brokers, sample);
            }
        }
        let exists = |name: &PartitionName| {
            contents
                .topics
                .get(&name.topic)
                .is_some_and(|topic| topic.partitions.contains_key(&name.number))
        };
        for commits in expected.groups.values_mut() {
            commits.retain(|commit| exists(&commit.partition));
        }
        expected
    }

    fn add(
        &mut self,
        mut log: Log,
        topic_id: Option<&String>,
        partition: &Partition,
        brokers: &Brokers<'_>,
        sample: bool,
    ) {
        let (name, assigned) = (&log.name, &partition.assigned);
        let leading = if assigned.isr.is_empty() {
            &assigned.eligible
        } else {
            &assigned.isr
        };
        // After a crash of the last one, anybody may lead.
        let leading = if leading.is_empty() {
            &assigned.replicas
        } else {
            leading
        };
        if !leading.iter().any(|id| brokers.started.contains_key(id)) {
            return self.passed_over.push(name.to_string());
        }
        log.brokers = assigned.replicas.clone();
        log.brokers.retain(|id| brokers.started.contains_key(id));
        let mut found: Vec<(i32, &Replica)> = vec![];
        for id in &log.brokers {
            let mut own = brokers
                .replicas
                .get(&(*id, name.topic.as_str(), name.number))
                .into_iter()
                .flatten();
            let is_of_topic = |replica: &&&Replica| replica.topic_id.is_none() || replica.topic_id.as_ref() == topic_id;
            // At an instant, brokers may still be creating a new partition.
            let is_new = partition.held.as_ref().is_none_or(|held| held.replica.end == 0) || !leading.contains(id);
            match own.find(is_of_topic) {
                Some(replica) => found.push((*id, replica)),
                None if brokers.is_instant && is_new => {}
                None => self.findings.push(format!(
                    "{}: {name}: its archive has no such replica with the topic's id",
                    brokers.started[id]
                )),
            }
        }
        // At an instant the recorded high watermark may be that of an earlier topic of this name.
        for (id, replica) in found.iter().filter(|_| !brokers.is_instant) {
            if let Some(committed) = replica.high_watermark.filter(|committed| *committed > replica.end) {
                let (node, end) = (&brokers.started[id], replica.end);
                self.findings.push(format!(
                    "{node}: {name}: its segments end at offset {end}, but it had {committed} when it stopped"
                ));
            }
        }
        let in_sync: Vec<&Replica> = found
            .iter()
            .filter(|(id, _)| leading.contains(id))
            .map(|(_, replica)| *replica)
            .collect();
        let epoch = in_sync.iter().map(|replica| replica.epoch).max().unwrap_or(-1);
        let is_current = |id: &i32, replica: &Replica| leading.contains(id) || replica.epoch == epoch;
        // Whatever a broker has recorded as committed has to be there, even if the files end before it.
        let committed = found.iter().filter(|(id, replica)| is_current(id, replica));
        let committed = committed.filter_map(|(_, replica)| replica.high_watermark).max();
        let end = in_sync
            .iter()
            .map(|replica| replica.end)
            .min()
            .max(committed)
            .unwrap_or(0);
        let start = in_sync.iter().map(|replica| replica.start).max().unwrap_or(0);
        log.range = start..end.max(start);

        let range = |(id, replica): &(i32, &Replica)| {
            let sure = if is_current(id, replica) {
                replica.end
            } else {
                replica.high_watermark.unwrap_or(0).min(replica.end)
            };
            replica.start.max(start)..sure.min(end)
        };
        let ranges: Vec<Range<i64>> = found.iter().map(range).collect();
        let pieces = pieces(&log.range, &ranges, sample);
        for ((broker, replica), range) in found.iter().zip(ranges) {
            let is_own = |piece: &&Range<i64>| range.start <= piece.start && piece.end <= range.end;
            log.replicas.push(ArchivedReplica {
                broker: *broker,
                indexed: (*replica).clone(),
                pieces: pieces.iter().filter(is_own).cloned().collect(),
            });
        }
        if name.topic == COMMITS {
            self.add_groups(&in_sync);
        }
        self.partitions.push(log);
    }

    /// Adds the groups of one partition of [`COMMITS`].
    fn add_groups(&mut self, in_sync: &[&Replica]) {
        let Some(longest) = in_sync.iter().max_by_key(|replica| replica.end) else {
            return;
        };
        for (group, commits) in &longest.committed {
            let commits = commits.iter().map(|commit| {
                let of = |replica: &&Replica| {
                    let mut commits = replica.committed.get(group).into_iter().flatten();
                    let same = commits.find(|other| other.topic == commit.topic && other.partition == commit.partition);
                    same.map_or(-1, |other| other.offset)
                };
                Commit {
                    partition: PartitionName::new(&commit.topic, commit.partition),
                    offset: commit.offset,
                    others: in_sync.iter().map(of).collect(),
                    may_advance: in_sync.iter().any(|replica| !replica.open.is_empty()),
                }
            });
            self.groups.insert(group.clone(), commits.collect());
        }
    }
}

/// Cuts a partition's range wherever that of a replica begins or ends. A sample has only the pieces at its ends.
fn pieces(whole: &Range<i64>, ranges: &[Range<i64>], sample: bool) -> Vec<Range<i64>> {
    let middle = whole.start.saturating_add(SAMPLE)..whole.end.saturating_sub(SAMPLE);
    let middle = Some(middle).filter(|middle| sample && !middle.is_empty());
    let cuts = ranges
        .iter()
        .chain(&middle)
        .chain([whole])
        .flat_map(|range| [range.start, range.end]);
    let cuts: Vec<i64> = cuts
        .map(|cut| cut.clamp(whole.start, whole.end))
        .collect::<BTreeSet<_>>()
        .into_iter()
        .collect();
    let pieces = cuts.windows(2).map(|pair| pair[0]..pair[1]);
    pieces
        .filter(|piece| middle.as_ref().is_none_or(|middle| !middle.contains(&piece.start)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topics::{Assigned, Committed, Metadata, Segment, TopicMetadata};

    fn replica(start: i64, end: i64, epoch: i32, high_watermark: i64) -> Option<Replica> {
        Some(Replica {
            topic: COMMITS.to_owned(),
            topic_id: Some("id".to_owned()),
            start,
            end,
            epoch,
            high_watermark: Some(high_watermark),
            ..Replica::default()
        })
    }

    /// One partition on the brokers 1, 2 and 3.
    fn expected(isr: &[i32], replicas: [Option<Replica>; 3], is_instant: bool, sample: bool) -> Expected {
        let assigned = Assigned {
            replicas: vec![1, 2, 3],
            isr: isr.to_vec(),
            ..Assigned::default()
        };
        let topic = TopicMetadata {
            id: "id".to_owned(),
            partitions: [(0, assigned)].into(),
            ..TopicMetadata::default()
        };
        let metadata = Metadata {
            topics: [(COMMITS.to_owned(), topic)].into(),
            ..Metadata::default()
        };
        let holdings = (1..).zip(replicas).map(|(id, replica)| {
            let (node, metadata, replicas) = (Some(id), Some(metadata.clone()), replica.into_iter().collect());
            (
                format!("b{id}"),
                Holdings {
                    node,
                    metadata,
                    replicas,
                },
            )
        });
        let started = (1..=3).map(|id| (id, format!("b{id}"))).collect();
        Expected::of(&holdings.collect::<Vec<_>>(), &started, is_instant, sample)
    }

    fn read(expected: &Expected) -> String {
        let replicas = expected.partitions[0].replicas.iter();
        format!("{:?}", replicas.map(|held| &held.pieces).collect::<Vec<_>>())
    }

    #[test]
    fn a_tail_that_was_never_committed_is_not_asked_for() {
        let instant = expected(
            &[1, 2, 3],
            [replica(0, 90, 1, 70), replica(0, 80, 1, 70), replica(5, 85, 1, 60)],
            true,
            false,
        );
        assert_eq!(
            (instant.partitions[0].range.clone(), read(&instant).as_str()),
            (5..80, "[[5..80], [5..80], [5..80]]")
        );
        // The second was stopped earlier. The third led before, and had written records that nobody else has.
        let cold = expected(
            &[1],
            [replica(0, 90, 2, 90), replica(0, 80, 2, 70), replica(0, 60, 1, 50)],
            false,
            false,
        );
        assert_eq!(read(&cold), "[[0..50, 50..80, 80..90], [0..50, 50..80], [0..50]]");
    }

    #[test]
    fn what_a_broker_had_committed_is_asked_for_even_if_the_files_end_before() {
        let cut = expected(
            &[1],
            [replica(0, 40, 2, 90), replica(0, 90, 2, 90), replica(0, 90, 2, 90)],
            false,
            false,
        );
        assert_eq!(cut.partitions[0].range, 0..90);
        assert!(
            cut.findings[0].starts_with("b1: __consumer_offsets-0: its segments end at offset 40"),
            "{cut:?}"
        );
    }

    #[test]
    fn a_replica_without_the_oldest_segment_of_another_is_noticed_unless_their_starts_were_moved() {
        let with = |start: i64, bases: &[i64]| {
            let segment = |base: &i64| Segment {
                base: *base,
                bytes: 1,
                latest: Some(base + 7),
            };
            let segments = bases.iter().map(segment).collect();
            replica(start, 90, 1, 90).map(|replica| Replica { segments, ..replica })
        };
        let lost = |replicas| expected(&[1, 2], replicas, true, false).partitions[0].lost_start(1);
        assert_eq!(lost([with(50, &[50]), with(0, &[0, 50]), None]), Some((2, 7)));
        assert_eq!(lost([with(50, &[50]), with(50, &[0, 50]), None]), None);
        assert_eq!(lost([with(55, &[50]), with(0, &[0, 50]), None]), None);
    }

    #[test]
    fn a_replica_that_is_missing_or_of_another_topic_is_named() {
        let stray = replica(0, 9, 1, 9).map(|replica| Replica {
            topic_id: Some("other".to_owned()),
            ..replica
        });
        let findings = expected(&[1], [replica(0, 9, 1, 9), None, stray], false, false).findings;
        assert!(
            findings.len() == 2 && findings[1].starts_with("b3: __consumer_offsets-0"),
            "{findings:?}"
        );
        assert_eq!(
            expected(&[1, 2, 3], [replica(0, 0, -1, 0), None, None], true, false).findings,
            [""; 0]
        );
    }

    #[test]
    fn a_sample_has_both_ends() {
        let sampled = |end| read(&expected(&[1], [replica(0, end, 1, end), None, None], true, true));
        assert_eq!(
            (sampled(1000).as_str(), sampled(150).as_str()),
            ("[[0..100, 900..1000]]", "[[0..150]]")
        );
    }

    #[test]
    fn a_group_may_be_wherever_a_replica_in_sync_has_it_and_nowhere_else() {
        let at = |end: i64, offset: i64| {
            let commit = Committed {
                topic: COMMITS.to_owned(),
                partition: 0,
                offset,
                epoch: -1,
                metadata: String::new(),
                time: 0,
            };
            let committed = [("g".to_owned(), vec![commit])].into();
            replica(0, end, 1, 0).map(|replica| Replica { committed, ..replica })
        };
        let expected = expected(&[1, 2], [at(9, 700), at(8, 600), at(7, 500)], true, false);
        let admitted = [-1, 500, 600, 700, 800].map(|offset| expected.groups["g"][0].admits(offset));
        assert_eq!(admitted, [false, false, true, true, false]);
    }
}
