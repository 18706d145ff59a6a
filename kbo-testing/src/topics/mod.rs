//! Single topics in the fake cluster: their logs on each broker, their replication, and a producer that nothing locks out.
//!
//! A follower takes its leader's log, whatever it had. That is the worst that Kafka does to a log that was swapped behind its back.

mod admin;
mod files;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kbo_core::ids::RunId;
use kbo_core::ports::topics::{PartitionName, Shape};
use kbo_core::topics::Committed;

use super::cluster::World;

/// The topic that is restored.
pub(crate) const TOPIC: &str = "orders";

/// Records by offset. No two records that were written have the same number.
pub(crate) type Log = Vec<u32>;

/// The records of a partition in the backup.
pub(crate) fn backed_up(partition: i32) -> Log {
    (0..3).map(|offset| 100 * partition.cast_unsigned() + offset).collect()
}

#[derive(Debug, Clone)]
pub(crate) struct Topic {
    pub(crate) id: String,
    pub(crate) shape: Shape,
    pub(crate) groups: BTreeMap<String, Vec<Committed>>,
    /// For each partition, the replicas in sync. The first one leads if it serves.
    isrs: Vec<Vec<i32>>,
}

#[derive(Debug, Clone, Default)]
struct Replica {
    topic_id: String,
    start: i64,
    log: Log,
}

/// The topics, and the files that brokers and runs have of them.
#[derive(Debug, Clone)]
pub(crate) struct Topics {
    pub(crate) topics: BTreeMap<String, Topic>,
    /// The records that the producer was told are written.
    pub(crate) acknowledged: Log,
    /// Its chance to write, in percent, whenever a broker comes or goes or is asked something.
    pub(crate) rate: u8,
    /// It is quiet until kbo has checked for it.
    is_producing: bool,
    dice: fastrand::Rng,
    /// By `node.id`, as all that follow.
    replicas: BTreeMap<(i32, PartitionName), Replica>,
    work: BTreeMap<(i32, RunId), files::Work>,
    kept: Vec<files::Kept>,
    serving: BTreeSet<i32>,
}

impl World {
    /// Lets Kafka notice the brokers that have come or gone.
    pub(crate) fn replicate(&mut self, now: Duration) {
        if self.topics.is_none() {
            return;
        }
        let serving = self.nodes.values().filter(|node| self.serves(node, now));
        let serving: BTreeSet<i32> = serving.map(|node| node.node_id).collect();
        if let Some(topics) = self.topics.as_mut().filter(|topics| topics.serving != serving) {
            topics.serving = serving;
            topics.advance();
        }
    }
}

impl Topics {
    pub(crate) fn new(rate: u8, seed: u64) -> Self {
        Self {
            topics: BTreeMap::new(),
            acknowledged: vec![],
            rate,
            is_producing: false,
            dice: fastrand::Rng::with_seed(seed),
            replicas: BTreeMap::new(),
            work: BTreeMap::new(),
            kept: vec![],
            serving: BTreeSet::new(),
        }
    }

    /// Creates a topic whose replicas have these records.
    pub(crate) fn fill(&mut self, id: &str, shape: &Shape, log: impl Fn(i32) -> Log) -> &mut Topic {
        for (number, brokers) in (0..).zip(&shape.replicas) {
            let replica = Replica {
                topic_id: id.to_owned(),
                start: 0,
                log: log(number),
            };
            let name = PartitionName::new(TOPIC, number);
            self.replicas
                .extend(brokers.iter().map(|broker| ((*broker, name.clone()), replica.clone())));
        }
        self.create(TOPIC, id.to_owned(), shape)
    }

    fn create(&mut self, name: &str, id: String, shape: &Shape) -> &mut Topic {
        let topic = Topic {
            id,
            shape: shape.clone(),
            groups: BTreeMap::new(),
            isrs: shape.replicas.clone(),
        };
        self.topics.entry(name.to_owned()).or_insert(topic)
    }

    /// What a consumer reads of each partition of a topic.
    pub(crate) fn read(&self, name: &str) -> Vec<Log> {
        let isrs = self.topics.get(name).into_iter().flat_map(|topic| &topic.isrs);
        let read = |(number, isr): (i32, &Vec<i32>)| {
            let leader = self.replicas.get(&(isr[0], PartitionName::new(name, number)))?;
            Some(leader.log.get(usize::try_from(leader.start).ok()?..)?.to_vec())
        };
        (0..)
            .zip(isrs)
            .map(|partition| read(partition).unwrap_or_default())
            .collect()
    }

    /// Elects leaders, lets the producer write, and brings the followers in line.
    fn advance(&mut self) {
        let Self {
            topics,
            replicas,
            serving,
            ..
        } = self;
        replicas.retain(|(broker, name), replica| {
            !serving.contains(broker)
                || topics
                    .get(&name.topic)
                    .is_some_and(|topic| topic.id == replica.topic_id)
        });
        for (name, topic) in topics {
            for ((number, assigned), isr) in (0..).zip(&topic.shape.replicas).zip(&mut topic.isrs) {
                let Some(leader) = isr.iter().copied().find(|broker| serving.contains(broker)) else {
                    continue;
                };
                let followers = assigned
                    .iter()
                    .filter(|broker| serving.contains(broker) && **broker != leader);
                *isr = [leader].into_iter().chain(followers.copied()).collect();
                let partition = PartitionName::new(name, number);
                let mut replica = replicas.remove(&(leader, partition.clone())).unwrap_or_default();
                replica.topic_id.clone_from(&topic.id);
                if name == TOPIC && self.is_producing && self.dice.u8(..100) < self.rate {
                    let record = self.acknowledged.last().map_or(10_000, |last| last + 1);
                    replica.log.push(record);
                    self.acknowledged.push(record);
                }
                replicas.extend(isr.iter().map(|broker| ((*broker, partition.clone()), replica.clone())));
            }
        }
        self.follow_links();
    }
}

fn end(log: &Log) -> i64 {
    i64::try_from(log.len()).unwrap_or(i64::MAX)
}
