//! What a cluster has held before a run, and has to hold after each start on the same data.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::{Comparison, Expectation, ExpectedPartition, ExpectedTopic};
use crate::container::published_ports;
use crate::ids::{ClusterId, NodeName};
use crate::ports::node::NodeFacts;
use crate::ports::serving::LiveTopic;
use crate::text::counted_with_commas;

/// A cluster before its stop. The journal has it, so that a recovery can compare too.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Baseline {
    pub(crate) cluster_id: Option<ClusterId>,
    /// The nodes whose log dirs were formatted.
    pub(crate) nodes: BTreeMap<NodeName, Formats>,
    /// The high watermark of the metadata log.
    pub(crate) metadata_end: Option<i64>,
    pub(crate) topics: Ends,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) ports: Vec<DrawnPort>,
    /// Why it may lack topics.
    pub(crate) doubt: Option<String>,
}

/// A published port that its engine chooses again at each start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DrawnPort {
    pub(crate) of: NodeName,
    pub(crate) inner: String,
    pub(crate) outer: u16,
    pub(crate) is_advertised: bool,
}

impl DrawnPort {
    pub(crate) fn all((name, facts): (&NodeName, &NodeFacts)) -> Vec<Self> {
        let ports = facts
            .container
            .iter()
            .flatten()
            .flat_map(|one| published_ports(&one.definition));
        let advertised = || facts.kafka.iter().flatten().flat_map(|setup| &setup.advertised);
        let drawn = ports.filter(|port| port.is_drawn).map(|port| Self {
            of: name.clone(),
            is_advertised: advertised().any(|(_, one)| *one == port.outer),
            inner: port.inner,
            outer: port.outer,
        });
        drawn.collect()
    }
}

/// What tells the log dirs of a node from others that take their place.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Formats {
    /// The id of its container.
    pub(crate) container: String,
    /// `directory.id` of each, and when it was formatted.
    dirs: Vec<(Option<String>, Option<Timestamp>)>,
}

impl Formats {
    pub(crate) fn of(facts: &NodeFacts) -> Option<Self> {
        let dirs = facts.log_dirs.iter();
        Some(Self {
            container: facts.container.as_ref().ok()?.as_ref()?.id.clone(),
            dirs: dirs
                .map(|dir| (dir.directory_id().map(str::to_owned), dir.formatted))
                .collect(),
        })
    }

    pub(crate) fn has_any(&self) -> bool {
        self.dirs.iter().any(|dir| *dir != (None, None))
    }

    /// Whether a log dir has been formatted again. Kafka adds the id to one from before 3.7, which is no new format.
    pub(crate) fn are_newer_than(&self, earlier: &Self) -> bool {
        earlier.dirs.iter().zip(&self.dirs).any(|pair| match pair {
            ((Some(old), _), (Some(new), _)) => old != new,
            ((None, Some(old)), (None, Some(new))) => old != new,
            _ => false,
        })
    }
}

/// The id of each topic, and the high watermark of each of its partitions that has a leader.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ends(BTreeMap<String, (String, Vec<(i32, i64)>)>);

fn is_of_tool(topic: &str) -> bool {
    topic.starts_with('_') || topic.ends_with("-changelog") || topic.ends_with("-repartition")
}

impl Ends {
    /// Takes the answer of a broker. Returns why it does not tell of some topic.
    pub(crate) fn add(&mut self, told: BTreeMap<String, LiveTopic>) -> Option<String> {
        let mut denial = None;
        for (name, topic) in told {
            match topic {
                LiveTopic::Denied(why) => denial = Some(format!("kbo may not ask for {name}: {why}")),
                LiveTopic::Known { id, led } => {
                    let (known, ends) = self.0.entry(name).or_insert_with(|| (id.clone(), vec![]));
                    // Brokers disagree while a client makes the topic again.
                    let led = led.into_iter().filter(|_| *known == id);
                    ends.extend(led.map(|(number, [_, readable, _])| (number, readable)));
                }
            }
        }
        denial
    }

    /// The topics that have grown since `earlier`, with the growth. Those whose names begin with `_` belong to Kafka or to tools
    /// that write to them at each start, and Streams has its own.
    pub(crate) fn grown_since(&self, earlier: &Self) -> Vec<String> {
        let topics = self.0.iter().filter(|(name, _)| !is_of_tool(name));
        let grown = topics.filter_map(|(name, (id, ends))| {
            let before = earlier.0.get(name).filter(|(known, _)| known == id);
            let before: Option<BTreeMap<i32, i64>> = before.map(|(_, ends)| ends.iter().copied().collect());
            let growth = ends.iter().filter_map(|(number, end)| match &before {
                Some(before) => u64::try_from(end - before.get(number)?).ok(),
                None => u64::try_from(*end).ok(),
            });
            let growth: u64 = growth.sum();
            (growth > 0).then(|| format!("{name} by {}", counted_with_commas(growth, "record")))
        });
        grown.collect()
    }

    /// The topics that had records `earlier`, and have been deleted or made again.
    pub(crate) fn deleted_since(&self, earlier: &Self) -> Vec<String> {
        let mut topics = Vec::from_iter(earlier.0.iter().filter(|(name, _)| !is_of_tool(name)));
        topics.retain(|(name, (id, ends))| {
            ends.iter().any(|(_, end)| *end > 0) && self.0.get(*name).is_none_or(|(now, _)| now != id)
        });
        topics.into_iter().map(|(name, _)| name.clone()).collect()
    }

    /// What Kafka has to serve if it has lost nothing.
    pub(crate) fn expectation(&self) -> Expectation {
        let partition = |(number, end): &(i32, i64)| {
            let expected = ExpectedPartition {
                committed: *end,
                end: *end,
                ..ExpectedPartition::default()
            };
            (*number, expected)
        };
        let topic = |(id, ends): &(String, Vec<(i32, i64)>)| ExpectedTopic {
            id: Some(id.clone()),
            // Its size is unknown. It was whole, so it is missed even without records.
            bytes: 1,
            partitions: ends.iter().map(partition).collect(),
            ..ExpectedTopic::default()
        };
        Expectation {
            topics: self.0.iter().map(|(name, ends)| (name.clone(), topic(ends))).collect(),
            ..Expectation::default()
        }
    }
}

impl Comparison<'_> {
    /// Whether a partition has kept its id and lost its end. No client can do that, and no retention.
    pub(crate) fn is_short(&self) -> bool {
        !self.short.is_empty()
    }
}

#[test]
fn the_baseline_of_a_journal_is_read_and_written_as_it_is() {
    let line = include_str!("../../../testdata/journal-baseline.jsonl").trim_end();
    let entry: crate::run::journal::Entry = serde_json::from_str(line).unwrap();
    assert_eq!(serde_json::to_string(&entry).unwrap(), line);
}
