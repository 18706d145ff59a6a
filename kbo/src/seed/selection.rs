//! Decides what a capture takes, before it reads the records.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::{Duration, Instant};

use jiff::Timestamp;
use kbo_archive::topics::{Tally, records_of};
use kbo_core::ports::node::{NodeError, NodeErrorKind};
use kbo_core::ports::topics::PartitionName;
use kbo_core::text::one_line;
use kbo_core::topics::{Committed, is_internal};
use kbo_transport::branch::{is_key_of_connect, is_named_for_connect};
use kbo_transport::kafka::remote::{Answer, ClusterReader, Edge, Settings};
use regex_lite::Regex;

use super::{Capture, settings};
use crate::replay::of_kafka;
use crate::{Error, Outcome};

/// Bytes of each topic that are read to estimate its size. Only a principal with rights on the cluster could ask for it.
const SAMPLE: i32 = 64 << 10;
/// Time for the transactions to end that are open when a capture begins.
const MARKERS: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(super) struct Selection {
    pub(super) topics: BTreeMap<String, Topic>,
    pub(super) groups: BTreeMap<String, Vec<Committed>>,
    /// An estimate.
    pub(super) bytes: u64,
    /// What each warning is about.
    warnings: BTreeMap<&'static str, BTreeSet<String>>,
}

#[derive(Default)]
pub(super) struct Topic {
    pub(super) settings: Settings,
    pub(super) may_be_compacted: bool,
    pub(super) partitions: BTreeMap<i32, Range<i64>>,
}

impl Selection {
    pub(super) fn of(capture: &Capture, cluster: &ClusterReader) -> Result<Self, Error> {
        let mut selection = Self::default();
        for name in matching(&capture.topics, cluster.topics.keys())? {
            selection.add_topic(cluster, name)?;
        }
        let names = selection.topics.keys().flat_map(|topic| {
            (0..)
                .take(cluster.topics[topic].1)
                .map(|number| PartitionName::new(topic, number))
        });
        let names = Vec::from_iter(names);
        selection.await_markers(cluster, &names).map_err(of_kafka)?;
        // Before the ends, so that no group stands beyond one.
        let groups = match cluster.groups(|topic| selection.topics.contains_key(topic)) {
            Err(error) if error.kind == NodeErrorKind::Refused => {
                selection.warn("all groups are left out", [error.message]);
                Default::default()
            }
            groups => groups.map_err(of_kafka)?,
        };
        selection.add_offsets(capture, cluster, names).map_err(of_kafka)?;
        for name in Vec::from_iter(selection.topics.keys().cloned()) {
            match selection.sample(cluster, &name) {
                Err(error)
                    if error.kind == NodeErrorKind::Refused
                        && selection.topics.len() > 1
                        && !capture.topics.contains(&name) =>
                {
                    selection.topics.remove(&name);
                    selection
                        .warnings
                        .values_mut()
                        .for_each(|names| _ = names.remove(&name));
                    selection.warn("the principal lacks READ on these topics, which are left out", [name]);
                }
                sampled => sampled.map_err(of_kafka)?,
            }
        }
        selection.warn(
            "the principal lacks DESCRIBE on these groups, which are left out",
            groups.denied,
        );
        selection.warn("share groups are left out", groups.share_groups);
        let time = Timestamp::now().as_millisecond();
        for (group, positions) in groups.offsets {
            for (name, position) in positions {
                let Some(topic) = selection.topics.get(&name.topic) else {
                    continue;
                };
                let Some(offsets) = topic.partitions.get(&name.number) else {
                    continue;
                };
                let mut offset = position.offset;
                // Its consumers would find no such offset, and by default skip all records.
                if capture.cuts() && offset < offsets.start {
                    offset = offsets.start;
                    selection.warn(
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
                selection.groups.entry(group.clone()).or_default().push(committed);
            }
        }
        Ok(selection)
    }

    fn add_topic(&mut self, cluster: &ClusterReader, name: String) -> Result<(), Error> {
        let (own, effective) = match cluster.settings(&name) {
            Err(error) if error.kind == NodeErrorKind::Refused => {
                self.warn(
                    "the principal lacks DESCRIBE_CONFIGS on these topics, which get Kafka's default settings",
                    [name.clone()],
                );
                Default::default()
            }
            settings => settings.map_err(of_kafka)?,
        };
        let (settings, left_out) = settings::portable(own, &effective);
        self.warn(
            "a branch cannot have these settings of topics, which are left out",
            left_out,
        );
        let may_be_compacted = effective
            .get("cleanup.policy")
            .is_none_or(|policy| policy.contains("compact"));
        self.topics.insert(
            name,
            Topic {
                settings,
                may_be_compacted,
                ..Topic::default()
            },
        );
        Ok(())
    }

    /// A commit returns before Kafka has written its markers, and without them a branch would abort the transaction.
    fn await_markers(&mut self, cluster: &ClusterReader, names: &[PartitionName]) -> Result<(), NodeError> {
        let (mut open, begun) = (cluster.offsets(names, Edge::End as i64)?, Instant::now());
        while !open.is_empty() && begun.elapsed() < MARKERS {
            std::thread::sleep(begun.elapsed() / 4);
            let stable = cluster.stable_ends(&Vec::from_iter(open.keys().cloned()))?;
            open.retain(|name, end| stable[name] < *end);
        }
        self.warn(
            "these topics have open transactions, which a branch aborts",
            open.into_keys().map(|name| name.topic),
        );
        Ok(())
    }

    fn add_offsets(
        &mut self,
        capture: &Capture,
        cluster: &ClusterReader,
        names: Vec<PartitionName>,
    ) -> Result<(), NodeError> {
        let (starts, ends) = (
            cluster.offsets(&names, Edge::Start as i64)?,
            cluster.offsets(&names, Edge::End as i64)?,
        );
        let recent = capture
            .since
            .map(|since| cluster.offsets(&names, since.as_millisecond().max(0)))
            .transpose()?;
        for name in names {
            let (mut start, end) = (starts[&name], ends[&name]);
            if !self.topics[&name.topic].may_be_compacted {
                let by_time = recent
                    .as_ref()
                    .map(|recent| if recent[&name] < 0 { end } else { recent[&name] });
                let by_number = capture.last.map(|last| end.saturating_sub_unsigned(last));
                start = by_time.into_iter().chain(by_number).fold(start, i64::max);
            } else if capture.cuts() {
                self.warn(
                    "these topics are taken whole, because they are or may be compacted",
                    [name.topic.clone()],
                );
            }
            self.topics
                .entry(name.topic)
                .or_default()
                .partitions
                .insert(name.number, start.min(end)..end);
        }
        Ok(())
    }

    /// Reads the beginning of a topic's longest partition, which also shows whether the principal may.
    fn sample(&mut self, cluster: &ClusterReader, name: &str) -> Result<(), NodeError> {
        let (partitions, length) = (&self.topics[name].partitions, |range: &Range<i64>| {
            range.end.abs_diff(range.start)
        });
        let Some((number, offsets)) = partitions.iter().max_by_key(|(_, offsets)| length(offsets)) else {
            return Ok(());
        };
        let mut is_connects = is_named_for_connect(name);
        if let Answer::Batches { bytes, .. } = cluster.fetch(
            &PartitionName::new(name, *number),
            (offsets.start, offsets.end),
            SAMPLE,
            true,
        )? {
            // The capture itself reports damage.
            let mut tally = Tally::new(offsets.start..i64::MAX);
            let _ = (
                tally.fetched(&bytes),
                records_of(&bytes, &mut |record| {
                    is_connects |= record.key.is_some_and(is_key_of_connect)
                }),
            );
            let covered = tally.next_offset().map_or(0, |next| next.abs_diff(offsets.start));
            let all = partitions.values().map(length).fold(0, u64::saturating_add);
            self.bytes = self
                .bytes
                .saturating_add(all.saturating_mul(bytes.len() as u64).checked_div(covered).unwrap_or(0));
        }
        if is_connects && partitions.len() == 1 {
            self.warn(
                "these topics look like the configuration of Kafka Connect, which can hold passwords",
                [name.to_owned()],
            );
        }
        Ok(())
    }

    fn warn(&mut self, text: &'static str, names: impl IntoIterator<Item = String>) {
        self.warnings.entry(text).or_default().extend(names);
    }

    pub(super) fn warnings(&self) -> impl Iterator<Item = String> {
        let warnings = self.warnings.iter().filter(|(_, names)| !names.is_empty());
        warnings.map(|(text, names)| {
            one_line(&format!("{text}: {}", Vec::from_iter(names.iter().cloned()).join(", "))).to_string()
        })
    }
}

/// The topics that the patterns mean. The name of a topic means only that one, although its dots would match anything.
fn matching<'a>(patterns: &[String], all: impl Iterator<Item = &'a String>) -> Result<BTreeSet<String>, Error> {
    let all = BTreeSet::from_iter(all.filter(|name| !is_internal(name)).cloned());
    let mut chosen = if patterns.is_empty() {
        all.clone()
    } else {
        BTreeSet::new()
    };
    for pattern in patterns {
        let expression = Regex::new(&format!("^(?:{pattern})$")).map_err(|error| {
            Error::usage(format!("--topic {pattern:?} is no regular expression: {error}"))
                .hint("`.*` stands for any text, as in 'orders.*'")
        })?;
        let found = Vec::from_iter(all.iter().filter(|name| {
            if all.contains(pattern) {
                *name == pattern
            } else {
                expression.is_match(name)
            }
        }));
        if found.is_empty() {
            return Err(Error::usage(format!("no topic that the principal may describe matches {pattern:?}"))
                .hint("give a name, or a regular expression for whole names, such as 'orders.*'; Kafka's own topics cannot be captured"));
        }
        chosen.extend(found.into_iter().cloned());
    }
    // The names become folders.
    match chosen
        .iter()
        .find(|name| name.len() > 249 || !name.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c)))
    {
        Some(name) => Err(Error::new(
            Outcome::Refused,
            format!("Apache's Kafka has no topics with names like {name:?}"),
        )
        .hint("choose the others with --topic")),
        None => Ok(chosen),
    }
}

#[test]
fn a_pattern_matches_whole_names_and_a_name_only_itself() {
    let all = ["a.b", "a-b", "a.b.c", "__consumer_offsets"].map(str::to_owned);
    let chosen =
        |pattern: &str| matching(&[pattern.to_owned()], all.iter()).map(|names| Vec::from_iter(names).join(" "));
    assert_eq!(
        ["a.b", "a.b|x", ".*"].map(|pattern| chosen(pattern).unwrap()),
        ["a.b", "a-b a.b", "a-b a.b a.b.c"]
    );
    assert!(
        ["a", "*", "__consumer_offsets"]
            .iter()
            .all(|pattern| chosen(pattern).is_err())
    );
}
