//! What the fake cluster's Kafka serves after a restore, and what it does with holds and producer ids.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kbo_core::ids::NodeName;
use kbo_core::manifest::Manifest;
use kbo_core::orchestrator::ServingOptions;
use kbo_core::ports::data::reuse::StableOffsets;
use kbo_core::ports::node::{KafkaAnswer, KafkaQuestion, NodeError, NodeErrorKind};
use kbo_core::ports::serving::{
    Batches, FeatureRanges, GroupState, LiveTopic, NodeSettings, Recipient, ServingAnswer, ServingRequest,
};
use kbo_core::restore::served::Expectation;
use kbo_core::topics::{Assigned, Committed, Holdings, Metadata, Replica, Segment, TopicMetadata};

use super::cluster::{FakeCluster, World};

/// Records in each partition.
const RECORDS: i64 = 100;
const TOPIC_ID: &str = "orders-id";
const GROUP: &str = "billing";

/// The state of the fake Kafka, which keeps records and offsets for a minute. Tests change it through [`FakeCluster::serving`].
#[derive(Debug, Clone, Default)]
pub struct Serving {
    /// `retention.ms` of the topics that have their own.
    pub retentions: BTreeMap<String, i64>,
    /// The first producer id that has not been issued.
    pub next_producer_id: i64,
    /// If set, what a swap makes of that.
    pub restored_producer_id: Option<i64>,
    /// How many ids kbo has requested from the running Kafka.
    pub requested_ids: i64,
    /// A node whose metadata log has no certain end.
    pub torn_log: Option<NodeName>,
    /// The nodes whose metadata logs lack the last batch of the others.
    pub behind: BTreeSet<NodeName>,
    /// The controllers in whose metadata logs kbo has fenced the brokers.
    pub fenced_in: BTreeSet<NodeName>,
    /// How many of the next freezes of each broker catch a compaction of `orders-0`.
    pub compactions: BTreeMap<NodeName, u32>,
    /// Whether the simulation proves restores.
    pub(crate) is_proven: bool,
    /// Whether the index of a backup lets the nodes link segments.
    pub links: bool,
    /// Records that the brokers lack at the end of each partition.
    pub lacks: i64,
    /// Whether a client deletes the topics as soon as a broker has been started again.
    pub is_deleted_by_starts: bool,
    /// Whether kbo may not change anything.
    pub denies: bool,
    /// Whether the brokers give it single producer ids all the same.
    pub grants_single_ids: bool,
    /// Whether kbo may not ask for topics.
    pub hides: bool,
    /// Whether a retention was set while a separate broker ran, which might have deleted records before.
    pub was_late: bool,
    /// Whether restored groups still have the members of the backup, for whom new ones wait.
    pub has_members: bool,
    /// The groups that were renewed.
    pub renewed: Vec<String>,
    /// What the nodes' Kafka supports.
    pub supported: FeatureRanges,
    /// The SCRAM users, with the salt of each mechanism.
    pub users: BTreeMap<String, BTreeMap<String, String>>,
}

impl FakeCluster {
    /// Reads or changes the state of Kafka.
    pub fn serving<T>(&self, with: impl FnOnce(&mut Serving) -> T) -> T {
        with(&mut self.world().serving)
    }

    /// What the index of this backup would say: every partition has 100 records of the backup's time, and one group has read them.
    pub fn serving_options(&self, manifest: &Manifest) -> ServingOptions {
        let time = manifest.created.as_millisecond();
        let (mut metadata, mut replicas) = (Metadata::default(), vec![]);
        for (topic, partition, ids) in self.world().partitions.clone() {
            let assigned = Assigned {
                isr: ids.clone(),
                replicas: ids,
                ..Assigned::default()
            };
            let described: &mut TopicMetadata = metadata.topics.entry(topic.clone()).or_default();
            TOPIC_ID.clone_into(&mut described.id);
            described.partitions.insert(partition, assigned);
            let committed = Committed {
                topic: topic.clone(),
                partition,
                offset: RECORDS,
                epoch: -1,
                metadata: String::new(),
                time,
            };
            replicas.push(Replica {
                topic,
                partition,
                end: RECORDS,
                high_watermark: Some(RECORDS),
                records: RECORDS.cast_unsigned(),
                bytes: 1000,
                segments: vec![Segment {
                    base: 0,
                    bytes: 1000,
                    latest: Some(time),
                }],
                committed: [(GROUP.to_owned(), vec![committed])].into(),
                ..Replica::default()
            });
        }
        let holdings = Holdings {
            node: self
                .world()
                .partitions
                .first()
                .and_then(|(_, _, ids)| ids.first().copied()),
            metadata: Some(metadata),
            replicas,
        };
        let mut options = ServingOptions::default();
        if self.world().serving.links {
            let of = |id| {
                (
                    String::new(),
                    Holdings {
                        node: Some(id),
                        ..holdings.clone()
                    },
                )
            };
            let nodes: Vec<_> = self
                .world()
                .nodes
                .values()
                .filter(|node| node.is_kafka())
                .map(|node| of(node.node_id))
                .collect();
            options.stable_offsets = StableOffsets::of(manifest, &nodes);
        }
        options.expectation = Some(Expectation::of(manifest, vec![("data".to_owned(), holdings)]));
        options
    }
}

impl World {
    pub(super) fn serve(
        &mut self,
        name: &NodeName,
        request: &ServingRequest,
        now: Duration,
    ) -> Result<ServingAnswer, NodeError> {
        let question = match request {
            ServingRequest::Settings => {
                let mut settings = NodeSettings::default();
                let defaults = [("retention.ms", "60000"), ("offsets.retention.minutes", "1")];
                settings.defaults = defaults.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
                settings.retentions.clone_from(&self.serving.retentions);
                settings.next_producer_id = self.serving.next_producer_id;
                let is_known = self.serving.torn_log.as_ref() != Some(name) && !self.nodes[name].container.is_up();
                settings.log_end = is_known.then_some((1, i64::from(!self.serving.behind.contains(name))));
                settings.supported.clone_from(&self.serving.supported);
                settings.users.clone_from(&self.serving.users);
                settings.has_authorizer = self.serving.denies;
                return Ok(ServingAnswer::Settings(settings));
            }
            ServingRequest::Locate(addresses) if addresses.contains(&(name.to_string(), 9093)) => {
                return Ok(ServingAnswer::Here);
            }
            ServingRequest::Locate(_) => return Ok(ServingAnswer::Elsewhere(Some(format!("{name}:9093")))),
            ServingRequest::MetadataBetween(..) => return Ok(ServingAnswer::Batches(Batches(vec![1]))),
            ServingRequest::Amend { missing, amendment, .. } => {
                let kafka = &mut self.serving;
                if self.nodes[name].container.is_up() || kafka.behind.contains(name) == missing.0.is_empty() {
                    return Err(NodeError::new(NodeErrorKind::State, "the metadata log ends elsewhere"));
                }
                kafka.next_producer_id = kafka.next_producer_id.max(amendment.next_producer_id.unwrap_or(0));
                kafka.retentions.extend(amendment.retentions.clone());
                kafka.fenced_in.extend(amendment.fences.then(|| name.clone()));
                return Ok(ServingAnswer::Done);
            }
            ServingRequest::Retain { at, .. } | ServingRequest::SkipProducerIds { at, .. }
                if *at == Recipient::Controller =>
            {
                KafkaQuestion::Quorum
            }
            _ => KafkaQuestion::Alive,
        };
        match self.answer(name, question, now)? {
            KafkaAnswer::Alive => {}
            KafkaAnswer::Quorum(quorum) if quorum.leader_id >= 0 => {}
            other => return Ok(ServingAnswer::NotYet(format!("{other:?}"))),
        }
        let is_single = matches!(request, ServingRequest::SkipProducerIds { at, .. } if *at == Recipient::Broker);
        let is_denied = self.serving.denies && !(is_single && self.serving.grants_single_ids);
        Ok(match request {
            ServingRequest::Retain { .. } | ServingRequest::SkipProducerIds { .. } if is_denied => {
                return Err(NodeError::new(NodeErrorKind::Refused, "not authorised"));
            }
            ServingRequest::Retain { values, dry_run, .. } => {
                for (topic, value) in values.iter().filter(|_| !dry_run) {
                    self.serving.retentions.remove(topic);
                    self.serving.retentions.extend(value.map(|ms| (topic.clone(), ms)));
                }
                let is_up = |node: &super::NodeState| node.is_only_broker() && node.container.is_up();
                self.serving.was_late |= !dry_run && self.nodes.values().any(is_up);
                ServingAnswer::Retained(BTreeMap::new())
            }
            ServingRequest::SkipProducerIds { floor, .. } => {
                let first = self.serving.next_producer_id;
                self.serving.next_producer_id = first.max(*floor);
                self.serving.requested_ids += self.serving.next_producer_id - first;
                ServingAnswer::Skipped(first)
            }
            ServingRequest::Topics(names) if self.serving.hides => {
                let denied = |name: &String| (name.clone(), LiveTopic::Denied("not authorised".to_owned()));
                ServingAnswer::Topics(names.iter().map(denied).collect())
            }
            ServingRequest::Topics(names) => ServingAnswer::Topics(self.led(name, names, now)),
            ServingRequest::Renew { groups, .. } => {
                self.serving.renewed = groups.keys().cloned().collect();
                self.groups(groups.keys())
            }
            ServingRequest::Dismiss => {
                self.serving.has_members = false;
                self.groups([])
            }
            _ => self.groups([&GROUP.to_owned()]),
        })
    }

    fn led(&self, broker: &NodeName, names: &[String], now: Duration) -> BTreeMap<String, LiveTopic> {
        let (partitions, end) = (self.partitions_at(now), RECORDS - self.serving.lacks);
        let topic = |name: &String| {
            let led = partitions
                .iter()
                .filter(|one| one.topic == *name && one.leader == self.nodes[broker].node_id);
            let (id, led) = (
                TOPIC_ID.to_owned(),
                led.map(|one| (one.partition, [0, end, end])).collect(),
            );
            (name.clone(), LiveTopic::Known { id, led })
        };
        let mut brokers = self.nodes.values().filter(|node| node.is_broker());
        let is_gone = self.serving.is_deleted_by_starts && self.nodes[broker].starts > 1
            || brokers.all(|node| node.wiped().is_some());
        names.iter().filter(|_| !is_gone).map(topic).collect()
    }

    fn groups<'a>(&self, names: impl IntoIterator<Item = &'a String>) -> ServingAnswer {
        let mut offsets: BTreeMap<String, BTreeMap<i32, i64>> = BTreeMap::new();
        for (topic, partition, _) in &self.partitions {
            offsets.entry(topic.clone()).or_default().insert(*partition, RECORDS);
        }
        let state = |name: &String| (name.clone(), GroupState::Offsets(offsets.clone()));
        ServingAnswer::Groups(names.into_iter().map(state).collect())
    }
}
