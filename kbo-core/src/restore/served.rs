//! The comparison of a running cluster with a backup: what Kafka has to serve after a restore, and what it was seen to serve.

mod alone;
mod baseline;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

pub(crate) use baseline::{Baseline, DrawnPort, Ends, Formats};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::hold::{Aging, Defaults, Hold, in_force, topic_defaults};
use crate::manifest::Manifest;
use crate::ports::serving::{GroupState, LiveTopic};
use crate::text::{counted_with_commas, some_of};
use crate::topics::{COMMITS, ClusterContents, Committed, Holdings, Topic, is_internal};

/// Topics in one request.
pub(crate) const AT_ONCE: usize = 2000;

/// What Kafka has to serve once a backup is restored. Its own topics are left out: they show in the groups.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expectation {
    /// The time of the backup.
    pub(crate) taken: Timestamp,
    pub(crate) topics: BTreeMap<String, ExpectedTopic>,
    pub(crate) groups: BTreeMap<String, Vec<Committed>>,
    /// For groups whose last commits had not reached every replica: the offsets that all of them had.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    replicated: BTreeMap<String, Vec<Committed>>,
    /// The holds that were in force at that time.
    pub(crate) holds: Vec<Hold>,
    /// Whether it is from a backup's index, and not from the restored files, whose records nobody has counted.
    pub(crate) is_counted: bool,
    /// Why nothing can be proven by it.
    pub(crate) doubt: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ExpectedTopic {
    id: Option<String>,
    pub(crate) retention_ms: Option<i64>,
    pub(crate) policy: Option<String>,
    /// The times from which retention counts for its oldest and its newest segment, in milliseconds; `None` if they are unknown.
    pub(crate) times: Option<(i64, i64)>,
    pub(crate) bytes: u64,
    /// The highest producer id in its records: negative if they have none, `None` if it is unknown.
    pub(crate) producer: Option<i64>,
    partitions: BTreeMap<i32, ExpectedPartition>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
struct ExpectedPartition {
    start: i64,
    /// Up to here every possible leader has the records. Kafka may cut off the rest.
    committed: i64,
    end: i64,
    records: u64,
    /// Whether the backup may lack committed records, so that Kafka is not to blame if it does too.
    is_degraded: bool,
}

impl ExpectedTopic {
    pub(crate) fn new(config: &BTreeMap<String, String>, times: Option<(i64, i64)>, bytes: u64) -> Self {
        Self {
            retention_ms: config.get("retention.ms").and_then(|ms| ms.trim().parse().ok()),
            policy: config.get("cleanup.policy").cloned(),
            times,
            bytes,
            ..Self::default()
        }
    }

    fn of(topic: &Topic, taken: Timestamp) -> Self {
        let segments = topic.replicas().flat_map(|replica| &replica.segments);
        // For records without a time Kafka takes that of the file, which is not later than the backup.
        let times = segments
            .filter(|segment| segment.bytes > 0)
            .map(|segment| segment.latest.unwrap_or(taken.as_millisecond()));
        let times: BTreeSet<i64> = times.collect();
        let mut filled = topic.replicas().filter(|replica| replica.bytes > 0);
        Self {
            id: topic.id.clone(),
            producer: filled.try_fold(-1, |highest: i64, replica| Some(highest.max(replica.producer?))),
            ..Self::new(
                &topic.config,
                times.first().copied().zip(times.last().copied()),
                topic.replicas().map(|replica| replica.bytes).sum(),
            )
        }
    }
}

/// For each topic its id, and the end of each partition.
pub type TopicEnds = BTreeMap<String, (Option<String>, BTreeMap<i32, i64>)>;

impl Expectation {
    /// Where the records of the backup end.
    pub fn ends(&self) -> TopicEnds {
        let ends = |topic: &ExpectedTopic| {
            topic
                .partitions
                .iter()
                .map(|(number, one)| (*number, one.end))
                .collect()
        };
        self.topics
            .iter()
            .map(|(name, topic)| (name.clone(), (topic.id.clone(), ends(topic))))
            .collect()
    }

    /// By the indexes of a backup, each with the name of its archive.
    pub fn of(manifest: &Manifest, nodes: Vec<(String, Holdings)>) -> Self {
        let is_unsound = manifest.is_unclean() || !manifest.source_damage().is_empty();
        let degraded: BTreeSet<&String> = manifest.degraded.iter().collect();
        let is_degraded = |name: &String| is_unsound || degraded.contains(name);
        let mut expectation = Self::read(manifest.created, nodes, is_degraded);
        expectation.is_counted = true;
        expectation.recall(&manifest.holds);
        expectation
    }

    /// By the files of nodes that are about to start on data of this time. Those of a backup without an index may be degraded.
    pub(crate) fn of_files(taken: Timestamp, nodes: Vec<(String, Holdings)>, is_backup: bool) -> Self {
        Self::read(taken, nodes, |_| is_backup)
    }

    fn read(taken: Timestamp, nodes: Vec<(String, Holdings)>, is_degraded: impl Fn(&String) -> bool) -> Self {
        let (mut ends, mut commits) = (BTreeMap::new(), BTreeMap::new());
        for (_, holdings) in &nodes {
            for replica in &holdings.replicas {
                ends.insert((replica.topic.clone(), replica.partition, holdings.node), replica.end);
                if replica.topic == COMMITS {
                    commits.insert((replica.partition, holdings.node), replica.committed.clone());
                }
            }
        }
        let has_metadata = nodes.iter().any(|(_, holdings)| holdings.metadata.is_some());
        let contents = ClusterContents::of(nodes);
        let mut topics = BTreeMap::new();
        for (name, topic) in contents.topics.iter().filter(|(name, _)| !is_internal(name)) {
            let mut expected = ExpectedTopic::of(topic, taken);
            for (number, partition) in &topic.partitions {
                let Some(held) = &partition.held else { continue };
                let end_on = |id: &i32| ends.get(&(name.clone(), *number, Some(*id))).copied().unwrap_or(0);
                // A running broker writes its high watermark down only every few seconds.
                let everywhere = partition.assigned.replicas.iter().map(end_on).min();
                let committed = held.replica.high_watermark.max(everywhere).unwrap_or(0);
                let found = ExpectedPartition {
                    start: held.replica.start,
                    committed: committed.min(held.replica.end),
                    end: held.replica.end,
                    records: held.replica.records,
                    is_degraded: !held.is_in_sync || is_degraded(&format!("{name}-{number}")),
                };
                expected.partitions.insert(*number, found);
            }
            topics.insert(name.clone(), expected);
        }
        let mut groups = contents.groups.clone();
        for offsets in groups.values_mut() {
            offsets.retain(|offset| !is_internal(&offset.topic) && contents.end(offset).is_some());
        }
        groups.retain(|_, offsets| !offsets.is_empty());
        Self {
            taken,
            topics,
            replicated: replicated(&contents, &groups, &commits),
            groups,
            doubt: (!has_metadata).then(|| "the metadata log of the restored data cannot be read".to_owned()),
            ..Self::default()
        }
    }

    /// Takes out what [cuts](crate::topics::Cut) have taken out of this picture of the backup.
    pub fn cut(&mut self, contents: &ClusterContents) {
        for (name, expected) in &mut self.topics {
            let is_cut = |topic: &&Topic| topic.replicas().any(|replica| replica.cut.is_some());
            let Some(topic) = contents.topics.get(name).filter(is_cut) else {
                continue;
            };
            // Retention counts from a segment's latest record, which is an earlier one now.
            expected.times = ExpectedTopic::of(topic, self.taken).times;
            expected.bytes = expected.times.map_or(0, |_| expected.bytes);
            for replica in topic.replicas() {
                if let Some(partition) = expected.partitions.get_mut(&replica.partition) {
                    (partition.end, partition.records) = (replica.end, replica.records);
                    partition.committed = partition.committed.min(replica.end);
                }
            }
        }
    }

    /// Expects a topic to have no records, and the same ends.
    pub fn empty(&mut self, topic: &str) {
        let partitions = self.topics.get_mut(topic).into_iter();
        for partition in partitions.flat_map(|topic| topic.partitions.values_mut()) {
            (partition.start, partition.committed, partition.records) = (partition.end, partition.end, 0);
        }
    }

    /// The offsets that a group has whichever replica its coordinator reads.
    pub(crate) fn least_offsets(&self, group: &str) -> &[Committed] {
        self.replicated
            .get(group)
            .or(self.groups.get(group))
            .map_or(&[], Vec::as_slice)
    }

    /// Why a group is not shown to have its offsets. Later offsets are commits of its consumers.
    pub(crate) fn fault_of_group(&self, name: &str, state: Option<GroupState>) -> Option<String> {
        match state {
            Some(GroupState::Offsets(now)) => {
                let live = |one: &Committed| now.get(&one.topic)?.get(&one.partition).copied();
                let one = self
                    .least_offsets(name)
                    .iter()
                    .find(|one| live(one) < Some(one.offset))?;
                Some(format!(
                    "{name} is not at offset {} of {}-{}",
                    one.offset, one.topic, one.partition
                ))
            }
            Some(GroupState::Denied(why)) => Some(format!("{name} ({why})")),
            _ => Some(format!("{name} has no coordinator that answers")),
        }
    }

    /// Adds those of these holds that were in force at the time of the backup.
    pub(crate) fn recall(&mut self, holds: &[Hold]) {
        let known = [holds, &self.holds].concat();
        self.holds = in_force(&known, |name| self.topics.get(name)?.retention_ms);
    }

    pub(crate) fn aging(&self, now: Timestamp, defaults: Defaults) -> Aging<'_> {
        Aging {
            taken: self.taken,
            now,
            defaults,
            earlier: &self.holds,
        }
    }

    /// The holds that its topics need.
    pub(crate) fn needed(&self, aging: &Aging<'_>) -> Vec<Hold> {
        let topics = self.topics.iter();
        topics.filter_map(|(name, topic)| aging.hold(name, topic)).collect()
    }

    /// The holds that its topics need at `now` on brokers with these properties, each with what is lost without it.
    pub fn holds_at<'a>(
        &self,
        now: Timestamp,
        brokers: impl IntoIterator<Item = &'a BTreeMap<String, String>>,
    ) -> Vec<(Hold, String)> {
        let defaults: Vec<_> = brokers.into_iter().map(topic_defaults).collect();
        let aging = self.aging(now, Defaults::of(&defaults));
        let topics = self.topics.iter();
        topics
            .filter_map(|(name, topic)| Some((aging.hold(name, topic)?, aging.loss(name, topic))))
            .collect()
    }

    /// The groups that would lose offsets.
    pub(crate) fn expiring(&self, aging: &Aging<'_>) -> Vec<String> {
        let expiring = self.groups.iter().filter(|(_, offsets)| aging.expires(offsets));
        expiring.map(|(name, _)| name.clone()).collect()
    }

    /// The number of records; `None` if they were not counted.
    pub(crate) fn records(&self) -> Option<u64> {
        let partitions = self.topics.values().flat_map(|topic| topic.partitions.values());
        self.is_counted.then(|| partitions.map(|one| one.records).sum())
    }
}

type Groups = BTreeMap<String, Vec<Committed>>;

/// The lowest offsets that a replica in sync has for each of the groups, where they differ. `commits` are by partition and node.
fn replicated(contents: &ClusterContents, groups: &Groups, commits: &BTreeMap<(i32, Option<i32>), Groups>) -> Groups {
    let mut lowest = Groups::new();
    for (number, partition) in contents.topics.get(COMMITS).iter().flat_map(|topic| &topic.partitions) {
        let names = partition.held.iter().flat_map(|held| held.replica.committed.keys());
        for (name, offsets) in names.filter_map(|name| groups.get_key_value(name)) {
            let least = |one: &Committed| {
                let mut replicas = partition
                    .assigned
                    .isr
                    .iter()
                    .filter_map(|id| commits.get(&(*number, Some(*id))));
                let offset = replicas.try_fold(one.offset, |least, groups| {
                    let (others, place) = (groups.get(name)?, (&one.topic, one.partition));
                    let at = others
                        .binary_search_by_key(&place, |other| (&other.topic, other.partition))
                        .ok()?;
                    Some(least.min(others[at].offset))
                })?;
                Some(Committed { offset, ..one.clone() })
            };
            let least: Vec<Committed> = offsets.iter().filter_map(least).collect();
            lowest.extend((least != *offsets).then(|| (name.clone(), least)));
        }
    }
    lowest
}

/// What Kafka was seen to serve after a restore.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Served {
    /// Topics whose id and offsets are those of the backup, or follow from them.
    pub topics: usize,
    /// Their records; `None` if there was no index that counts them.
    pub records: Option<u64>,
    /// Groups that have the offsets of the backup, or later ones.
    pub groups: usize,
    /// What could not be shown, and why. The restore is proven if this is empty.
    pub unproven: Vec<String>,
    /// Topics that lose restored records early, because their retention is not held.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub expiring: Vec<String>,
}

impl Served {
    /// The last line of a restore: what is served, then `verdict`, and what is unproven or held.
    pub fn verdict(&self, verdict: &str, holds: &[Hold]) -> String {
        let mut parts = vec![verdict.to_owned()];
        if self.unproven.is_empty() {
            parts.insert(0, format!("restored and served: {self}"));
        } else {
            parts.push(format!("the restore is unproven: {}", self.unproven.join("; ")));
        }
        let expiring = some_of(&self.expiring);
        parts.extend((!expiring.is_empty()).then(|| format!("retention will delete restored records of {expiring}")));
        parts.extend(Hold::summary(holds));
        parts.join("; ")
    }
}

/// `8 topics, 669,262 records, 1 group`
impl fmt::Display for Served {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counts = [
            (Some(self.topics as u64), "topic"),
            (self.records, "record"),
            (Some(self.groups as u64), "group"),
        ];
        let counts = counts
            .into_iter()
            .filter_map(|(count, noun)| Some(counted_with_commas(count?, noun)));
        f.write_str(&counts.collect::<Vec<_>>().join(", "))
    }
}

/// The comparison of topics, while the answers of brokers come in.
#[derive(Debug)]
pub(crate) struct Comparison<'a> {
    expectation: &'a Expectation,
    /// The topics that are neither proven nor denied yet.
    open: BTreeMap<&'a String, Open>,
    denied: BTreeMap<&'a String, String>,
    /// Partitions that end below the backup's committed end.
    short: Vec<String>,
    /// Whether one of them has no records at all.
    pub(crate) has_emptied: bool,
    /// The same as `short` for those that were degraded in the backup.
    degraded: Vec<String>,
    /// Records that Kafka has deleted since its start, by topic.
    pub(crate) deleted: BTreeMap<String, Vec<String>>,
    /// Offsets of the backup that are not served, for whatever reason.
    lacking: u64,
}

#[derive(Debug, Default)]
struct Open {
    /// The id that a broker has named last: `Some(None)` if brokers have answered, and none knows the topic.
    id: Option<Option<String>>,
    partitions: BTreeSet<i32>,
}

impl<'a> Comparison<'a> {
    pub(crate) fn new(expectation: &'a Expectation) -> Self {
        let open = |topic: &ExpectedTopic| Open {
            id: None,
            partitions: topic.partitions.keys().copied().collect(),
        };
        Self {
            expectation,
            open: (expectation.topics.iter().map(|(name, topic)| (name, open(topic)))).collect(),
            denied: BTreeMap::new(),
            short: vec![],
            has_emptied: false,
            degraded: vec![],
            deleted: BTreeMap::new(),
            lacking: 0,
        }
    }

    /// The topics to ask for. There are none once it is certain that records are missing.
    pub(crate) fn open(&self) -> Vec<String> {
        let open = self.open.keys().filter(|_| self.short.is_empty());
        open.map(|name| (*name).clone()).collect()
    }

    /// Whether brokers have answered for every partition.
    pub(crate) fn has_asked_all(&self) -> bool {
        self.open.is_empty() && self.denied.is_empty()
    }

    /// How much is left to show.
    pub(crate) fn left(&self) -> usize {
        self.open.values().map(|open| open.partitions.len() + 1).sum()
    }

    /// Takes the answer of a broker to the question for `asked`.
    pub(crate) fn answer(&mut self, asked: &[String], told: &BTreeMap<String, LiveTopic>) {
        for (name, topic) in asked
            .iter()
            .filter_map(|name| self.expectation.topics.get_key_value(name))
        {
            let Some(mut open) = self.open.remove(name) else {
                continue;
            };
            match told.get(name) {
                None => _ = open.id.get_or_insert(None),
                Some(LiveTopic::Denied(why)) => {
                    self.denied.insert(name, why.clone());
                    continue;
                }
                Some(LiveTopic::Known { id, led }) => {
                    open.id = Some(Some(id.clone()));
                    if topic.id.as_ref().is_none_or(|expected| expected == id) {
                        let is_open = |number: &i32| match (topic.partitions.get(number), led.get(number)) {
                            (Some(expected), Some(offsets)) => !self.compare(name, *number, expected, *offsets),
                            _ => true,
                        };
                        open.partitions.retain(is_open);
                        if open.partitions.is_empty() {
                            continue;
                        }
                    }
                }
            }
            self.open.insert(name, open);
        }
    }

    /// Returns whether the partition is judged. It is not while its followers catch up.
    fn compare(&mut self, topic: &str, number: i32, expected: &ExpectedPartition, offsets: [i64; 3]) -> bool {
        let ([start, readable, end], committed) = (offsets, expected.committed);
        if end < committed {
            let text = format!("{topic}-{number} ends at offset {end} instead of {committed}");
            if expected.is_degraded {
                self.degraded.push(text);
            } else {
                self.short.push(text);
                self.has_emptied |= end == 0;
            }
        } else if readable < committed {
            return false;
        }
        let deleted = start.min(expected.end).saturating_sub(expected.start).max(0);
        if deleted > 0 {
            let text = format!(
                "{topic}-{number} begins at offset {start} instead of {}",
                expected.start
            );
            self.deleted.entry(topic.to_owned()).or_default().push(text);
        }
        let lacking = deleted.saturating_add(expected.end.saturating_sub(end).max(0));
        self.lacking += lacking.cast_unsigned().min(expected.records);
        true
    }

    /// What shows that Kafka does not serve the backup. A topic without records may have been half created at its time.
    pub(crate) fn faults(&self) -> Vec<String> {
        let strangers = self.open.iter().filter_map(|(name, open)| {
            let topic = self.expectation.topics.get(*name)?;
            match (open.id.as_ref()?, &topic.id) {
                (None, _) if topic.bytes > 0 => Some(format!("the topic {name} is missing")),
                (Some(id), Some(wanted)) if id != wanted => Some(format!("{name} has the id {id} instead of {wanted}")),
                _ => None,
            }
        });
        if self.short.is_empty() {
            strangers.collect()
        } else {
            self.short.clone()
        }
    }

    /// The result so far, without groups. `silence` is why brokers have not answered.
    pub(crate) fn served(&self, silence: Option<&str>) -> Served {
        let mut unproven = Vec::from_iter(self.expectation.doubt.clone());
        if let Some(why) = self.denied.values().next() {
            let names: Vec<String> = self.denied.keys().map(|name| (*name).clone()).collect();
            unproven.push(format!("kbo may not ask for {} ({why})", some_of(&names)));
        }
        let unseen = self.open.iter().flat_map(|(name, open)| {
            let partitions = open.partitions.iter().map(move |number| format!("{name}-{number}"));
            partitions.chain(open.partitions.is_empty().then(|| (*name).clone()))
        });
        let unseen: Vec<String> = unseen.collect();
        if !unseen.is_empty() {
            let why = silence.map(|why| format!(" ({why})")).unwrap_or_default();
            unproven.push(format!("no broker serves {} yet{why}", some_of(&unseen)));
        }
        if !self.degraded.is_empty() {
            unproven.push(format!("degraded in the backup: {}", some_of(&self.degraded)));
        }
        let is_shown = |name: &&String| !self.open.contains_key(name) && !self.denied.contains_key(name);
        let shown = self.expectation.topics.iter().filter(|(name, _)| is_shown(name));
        let partitions = shown.clone().flat_map(|(_, topic)| topic.partitions.values());
        let records: u64 = partitions.map(|partition| partition.records).sum();
        Served {
            topics: shown.count(),
            records: self
                .expectation
                .is_counted
                .then(|| records.saturating_sub(self.lacking)),
            unproven,
            ..Served::default()
        }
    }
}

#[cfg(test)]
mod tests;
