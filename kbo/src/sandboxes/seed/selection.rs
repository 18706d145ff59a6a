//! Decides what a capture takes, before it reads the records.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use kbo_archive::topics::Tally;
use kbo_core::ports::node::{Cause, NodeError, NodeErrorKind};
use kbo_core::ports::topics::PartitionName;
use kbo_core::text::{one_line, some_of};
use kbo_core::topics::{Committed, is_internal, is_of_a_vendor, is_topic_name};
use kbo_kafka::files::records::records_of;
use kbo_kafka::remote::{Answer, ClusterReader, Edge, Part, ReadSoFar, Settings};
use kbo_sandbox::branch::is_record_of_connect;
use regex_lite::Regex;

use super::{Capture, settings};
use crate::records::replay::of_kafka;
use crate::{Error, Outcome};

/// Bytes of each topic that are read to estimate its size. Only a principal with rights on the cluster could ask for it.
const SAMPLE: i32 = 64 << 10;
/// How often the topics are listed at most. On some clusters they never stop changing.
const LISTS: usize = 5;

pub(super) struct Selection<'a> {
    pub(super) capture: &'a Capture,
    pub(super) cluster: &'a ClusterReader,
    pub(super) topics: BTreeMap<String, Topic>,
    pub(super) groups: BTreeMap<String, Vec<Committed>>,
    pub(super) broker_settings: Settings,
    /// An estimate.
    pub(super) bytes: u64,
    /// The topics that were deleted during the capture.
    pub(super) vanished: BTreeSet<String>,
    /// What each warning is about.
    warnings: BTreeMap<&'static str, BTreeSet<String>>,
}

#[derive(Default)]
pub(super) struct Topic {
    pub(super) id: [u8; 16],
    pub(super) replication: usize,
    pub(super) settings: Settings,
    pub(super) may_be_compacted: bool,
    pub(super) partitions: BTreeMap<i32, Range<i64>>,
}

/// Lists the topics until that shows nothing new. A broker learns of a topic after its creation was acknowledged, and only once it has made
/// the logs of the topics before it. It tells their offsets when it has.
pub(super) fn await_topics(capture: &Capture, cluster: &mut ClusterReader) -> Result<(), Error> {
    for _ in 0..LISTS {
        let topics = chosen(capture, cluster, &BTreeSet::new()).unwrap_or_default();
        let names = topics.iter().flat_map(|topic| partitions_of(cluster, topic));
        if let Err(error) = cluster.offsets(&Vec::from_iter(names), Edge::End as i64)
            && cluster.take_vanished().is_none()
        {
            return Err(of_kafka(error));
        }
        if !cluster.list().map_err(of_kafka)? {
            break;
        }
    }
    Ok(())
}

pub(super) fn partitions_of<'a>(
    cluster: &ClusterReader,
    topic: &'a str,
) -> impl Iterator<Item = PartitionName> + use<'a> {
    (0..)
        .take(cluster.topics[topic].partitions)
        .map(move |number| PartitionName::new(topic, number))
}

impl<'a> Selection<'a> {
    /// `vanished` has the topics that an earlier attempt has lost.
    pub(super) fn of(
        capture: &'a Capture,
        cluster: &'a ClusterReader,
        vanished: BTreeSet<String>,
    ) -> Result<Self, Error> {
        let mut selection = Self {
            capture,
            cluster,
            topics: BTreeMap::new(),
            groups: BTreeMap::new(),
            broker_settings: Settings::new(),
            bytes: 0,
            vanished,
            warnings: BTreeMap::new(),
        };
        match cluster.broker_settings().map_err(of_kafka)? {
            Ok(all) => selection.broker_settings = settings::of_brokers(all),
            Err(why) => tracing::debug!("cannot read the settings of the brokers: {why}"),
        }
        let untold = kbo_kafka::settings::portable::keys_of_brokers().map(str::to_owned);
        let untold = Vec::from_iter(untold.filter(|key| !selection.broker_settings.contains_key(key)));
        selection.warn(
            "the brokers do not tell these settings, as without DESCRIBE_CONFIGS on the cluster, so a branch has Kafka's defaults",
            untold,
        );
        let chosen = chosen(capture, cluster, &selection.vanished)?;
        let all = BTreeSet::from_iter(cluster.topics.keys().chain(&selection.vanished).cloned());
        let idle = capture
            .excluded
            .iter()
            .filter(|pattern| matching("--exclude", pattern, &all).is_ok_and(|found| found.is_empty()));
        selection.warn("no topic matches these patterns of --exclude", idle.cloned());
        if capture.topics.is_empty() {
            let of_vendor = cluster
                .topics
                .keys()
                .filter(|name| is_of_vendor(cluster, name) && !is_internal(name));
            selection.warn(
                "these topics are the vendor's own, and are left out unless you name them with --topic",
                of_vendor.cloned(),
            );
        }
        for name in &chosen - &selection.vanished {
            let added = selection.add_topic(&name);
            selection.unless_vanished(added)?;
        }
        selection.fix_moment()?;
        for name in Vec::from_iter(selection.topics.keys().cloned()) {
            selection.examine(&name)?;
        }
        Ok(selection)
    }

    /// Leaves a topic out if its deletion has caused an error, unless the user has named it. The result is `None` then.
    pub(super) fn unless_vanished<T>(&mut self, result: Result<T, NodeError>) -> Result<Option<T>, Error> {
        let error = match result {
            Ok(value) => return Ok(Some(value)),
            Err(error) => error,
        };
        let vanished = self.cluster.take_vanished().filter(|name| !self.is_named(name));
        let name = vanished.ok_or_else(|| of_kafka(error))?;
        self.leave_out(&name);
        self.vanished.insert(name);
        Ok(None)
    }

    fn is_named(&self, topic: &str) -> bool {
        self.capture.topics.iter().any(|name| name == topic)
    }

    fn leave_out(&mut self, topic: &str) {
        self.topics.remove(topic);
        self.warnings.values_mut().for_each(|names| _ = names.remove(topic));
        self.groups.retain(|_, offsets| {
            offsets.retain(|offset| offset.topic != topic);
            !offsets.is_empty()
        });
    }

    fn add_topic(&mut self, name: &str) -> Result<(), NodeError> {
        let (mut own, mut effective) = match self.cluster.settings(name) {
            Err(error) if error.cause == Some(Cause::UnsupportedRequest) => {
                self.warn(
                    "the brokers do not tell the settings of these topics, which get Kafka's defaults",
                    [name.to_owned()],
                );
                Default::default()
            }
            Err(error) if error.kind == NodeErrorKind::Refused => {
                self.warn(
                    "the principal lacks DESCRIBE_CONFIGS on these topics, which get Kafka's default settings",
                    [name.to_owned()],
                );
                Default::default()
            }
            settings => settings?,
        };
        let (listed, adaptations) = (
            self.cluster.topics[name],
            self.capture.branch.as_ref().map(|branch| &branch.adaptations),
        );
        if let Some(adaptations) = adaptations {
            adaptations.undo(listed.id, &mut own, &mut effective);
        }
        let (settings, left_out) = settings::portable(own, &effective, self.broker_settings.is_empty());
        self.warn(
            "a branch cannot have these settings of topics, which are left out",
            left_out,
        );
        let topic = Topic {
            id: listed.id,
            replication: adaptations
                .and_then(|it| it.replication(listed.id))
                .unwrap_or(listed.replication),
            settings,
            may_be_compacted: (effective.get("cleanup.policy")).is_none_or(|policy| policy.contains("compact")),
            partitions: BTreeMap::new(),
        };
        self.topics.insert(name.to_owned(), topic);
        Ok(())
    }

    /// Leaves a topic out if the principal may not read it, or if it has the configurations of Kafka Connect.
    fn examine(&mut self, name: &str) -> Result<(), Error> {
        let why = match self.sample(name) {
            Err(error) if error.kind == NodeErrorKind::Refused && self.topics.len() > 1 && !self.is_named(name) => {
                "the principal lacks READ on these topics, which are left out"
            }
            Ok(true) if self.capture.connect_configs => return Ok(()),
            Ok(true) if self.is_named(name) => {
                let text = format!("topic {name} has the configurations of Kafka Connect, with their passwords");
                return Err(Error::new(Outcome::Refused, text).hint("add --connect-configs to capture it all the same"));
            }
            Ok(true) => {
                "these topics have the configurations of Kafka Connect, with their passwords, and are left out unless you add --connect-configs"
            }
            sampled => return self.unless_vanished(sampled).map(drop),
        };
        self.leave_out(name);
        self.warn(why, [name.to_owned()]);
        Ok(())
    }

    /// Reads the beginning of a topic's longest partition, which also shows whether the principal may. Returns whether it is Connect's.
    fn sample(&mut self, name: &str) -> Result<bool, NodeError> {
        let (topic, length) = (&self.topics[name], |range: &Range<i64>| range.end.abs_diff(range.start));
        let Some((number, offsets)) = topic.partitions.iter().max_by_key(|(_, offsets)| length(offsets)) else {
            return Ok(false);
        };
        let mut offset = offsets.start;
        let bytes = loop {
            match self.cluster.fetch(Part {
                name: &PartitionName::new(name, *number),
                offset,
                end: offsets.end,
                bytes: SAMPLE,
                compacted: topic.may_be_compacted.then(ReadSoFar::default),
            })? {
                Answer::Batches { bytes, .. } => break bytes,
                Answer::Deleted(start) => offset = start,
            }
        };
        // The capture itself reports damage.
        let (mut tally, mut is_connects) = (Tally::new(offset..i64::MAX), false);
        let _ = tally.fetched(&bytes);
        let _ = records_of(&bytes, &mut |record| is_connects |= is_record_of_connect(record));
        let covered = tally.next_offset().map_or(0, |next| next.abs_diff(offset));
        let all = topic.partitions.values().map(length).fold(0, u64::saturating_add);
        let estimate = all.saturating_mul(bytes.len() as u64).checked_div(covered).unwrap_or(0);
        self.bytes = self.bytes.saturating_add(estimate);
        // Connect insists on one partition, and takes any name.
        Ok(is_connects && topic.partitions.len() == 1)
    }

    pub(super) fn warn(&mut self, text: &'static str, names: impl IntoIterator<Item = String>) {
        self.warnings.entry(text).or_default().extend(names);
    }

    pub(super) fn warnings(&self) -> impl Iterator<Item = String> {
        let warnings = self.warnings.iter().filter(|(_, names)| !names.is_empty());
        warnings.map(|(text, names)| {
            tracing::debug!(?names, "{text}");
            one_line(&format!("{text}: {}", some_of(&Vec::from_iter(names.iter().cloned())))).to_string()
        })
    }
}

fn is_of_vendor(cluster: &ClusterReader, name: &str) -> bool {
    is_of_a_vendor(name) || name != "_schemas" && cluster.topics.get(name).is_some_and(|topic| topic.is_internal)
}

/// The topics that a capture means, among those that the cluster has or had.
fn chosen(capture: &Capture, cluster: &ClusterReader, vanished: &BTreeSet<String>) -> Result<BTreeSet<String>, Error> {
    let all = cluster.topics.keys().chain(vanished);
    let all = all.filter(|name| !is_internal(name) && (!is_of_vendor(cluster, name) || capture.topics.contains(name)));
    choose(&capture.topics, &capture.excluded, all.cloned().collect())
}

fn choose(patterns: &[String], excluded: &[String], all: BTreeSet<String>) -> Result<BTreeSet<String>, Error> {
    let mut chosen = if patterns.is_empty() {
        all.clone()
    } else {
        BTreeSet::new()
    };
    for pattern in patterns {
        let found = matching("--topic", pattern, &all)?;
        if found.is_empty() {
            return Err(Error::usage(format!("no topic that the principal may describe matches {pattern:?}"))
                .hint("give a name, or a regular expression for whole names, such as 'orders.*'; Kafka's own topics cannot be captured, and a vendor's only by their names"));
        }
        chosen.extend(found);
    }
    for pattern in excluded {
        chosen = &chosen - &matching("--exclude", pattern, &all)?;
    }
    // The names become folders.
    match chosen.iter().find(|name| !is_topic_name(name)) {
        Some(name) => Err(Error::new(
            Outcome::Refused,
            format!("Apache's Kafka has no topics with names like {name:?}"),
        )
        .hint("leave it out with --exclude")),
        None => Ok(chosen),
    }
}

/// The topics that a pattern means. The name of a topic means only that one, although its dots would match anything.
pub(crate) fn matching(option: &str, pattern: &str, all: &BTreeSet<String>) -> Result<BTreeSet<String>, Error> {
    if let Some(name) = all.get(pattern) {
        return Ok([name.clone()].into());
    }
    let expression = Regex::new(&format!("^(?:{pattern})$")).map_err(|error| {
        Error::usage(format!("{option} {pattern:?} is no regular expression: {error}"))
            .hint("`.*` stands for any text, as in 'orders.*'")
    })?;
    Ok(all.iter().filter(|name| expression.is_match(name)).cloned().collect())
}

#[test]
fn a_pattern_matches_whole_names_and_a_name_only_itself() {
    let all = BTreeSet::from(["a.b", "a-b", "a.b.c"].map(str::to_owned));
    let chosen = |pattern: &str, excluded: &str| {
        choose(&[pattern.to_owned()], &[excluded.to_owned()], all.clone()).map(|names| Vec::from_iter(names).join(" "))
    };
    assert_eq!(
        ["a.b", "a.b|x", ".*"].map(|pattern| chosen(pattern, "x").unwrap()),
        ["a.b", "a-b a.b", "a-b a.b a.b.c"]
    );
    assert_eq!(
        ["a.b", "a..*c"].map(|excluded| chosen(".*", excluded).unwrap()),
        ["a-b a.b.c", "a-b a.b"]
    );
    assert!(
        [("a", "x"), ("*", "x"), ("a.b", "*")]
            .iter()
            .all(|(pattern, excluded)| chosen(pattern, excluded).is_err())
    );
}
