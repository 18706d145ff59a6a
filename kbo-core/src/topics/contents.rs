//! A cluster as the holdings of its nodes show it.

use std::collections::{BTreeMap, BTreeSet};

use super::holdings::{Acl, Assigned, Codec, Committed, Holdings, Metadata, Replica};

/// Topics, groups, ACLs and users of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClusterContents {
    /// Topics by name, including Kafka's own.
    pub topics: BTreeMap<String, Topic>,
    /// Consumer groups that have committed offsets, ordered by topic and partition.
    pub groups: BTreeMap<String, Vec<Committed>>,
    /// Where share groups would go on, in the same order. No index has that, so only the restore of single topics fills it in.
    pub shares: BTreeMap<String, Vec<Committed>>,
    /// The ACLs of all resources, not only of topics.
    pub acls: BTreeSet<Acl>,
    /// SCRAM users, see [`Metadata::users`].
    pub users: BTreeMap<String, BTreeMap<String, String>>,
}

/// A topic's id, configuration and partitions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Topic {
    /// Its id; `None` if neither the metadata nor a replica tells.
    pub id: Option<String>,
    /// Its own configuration, without the brokers' defaults.
    pub config: BTreeMap<String, String>,
    /// By partition number.
    pub partitions: BTreeMap<i32, Partition>,
}

/// A partition's assignment, and the replica from which to read it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Partition {
    /// To whom it was assigned.
    pub assigned: Assigned,
    /// The replica to read; `None` if no node held one.
    pub held: Option<Held>,
}

/// A replica, and where it is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Held {
    /// What holds it: the name of an archive, or of a node.
    pub source: String,
    /// Whether it was in sync. If not, no replica in sync is available, and this one may lack records.
    pub is_in_sync: bool,
    /// What that replica holds.
    pub replica: Replica,
}

/// How the names of the topics begin that vendors keep for themselves: audit logs, metrics, licences and canaries.
const OF_VENDORS: [&str; 9] = [
    "__amazon_msk",
    "__consumer_timestamps",
    "__redpanda",
    "__strimzi",
    "_confluent",
    "_internal_connectors",
    "_redpanda",
    "confluent-audit-log-events",
    "strimzi.cruisecontrol.",
];

/// Whether a topic has such a name. The queries and commands of ksqlDB are the users' data.
pub fn is_of_a_vendor(topic: &str) -> bool {
    OF_VENDORS.iter().any(|start| topic.starts_with(start)) && !topic.starts_with("_confluent-ksql-")
}

/// Whether Apache's Kafka takes this as the name of a topic.
pub fn is_topic_name(name: &str) -> bool {
    let is_legal = |letter: char| letter.is_ascii_alphanumeric() || "._-".contains(letter);
    !matches!(name, "" | "." | "..") && name.len() <= 249 && name.chars().all(is_legal)
}

/// Whether a topic is Kafka's own, such as `__consumer_offsets`. Others may begin with two underscores too, as Debezium's do.
pub fn is_internal(topic: &str) -> bool {
    let own = [
        "__transaction_state",
        "__share_group_state",
        "__cluster_metadata",
        "__remote_log_metadata",
    ];
    topic == super::COMMITS || own.contains(&topic)
}

impl ClusterContents {
    /// Puts together what nodes held. Each comes with its name, or that of its archive.
    pub fn of(nodes: Vec<(String, Holdings)>) -> Self {
        let newest = nodes.iter().filter_map(|(_, holdings)| holdings.metadata.as_ref());
        let metadata = newest.max_by_key(|metadata| metadata.end).cloned();
        let is_known = metadata.is_some();
        let mut contents = Self::described(metadata.unwrap_or_default());
        let mut best: BTreeMap<(String, i32), (Rank, Held)> = BTreeMap::new();
        for (source, holdings) in nodes {
            for replica in holdings.replicas {
                let Some(rank) = contents.rank(holdings.node, &replica, is_known) else {
                    continue;
                };
                let place = (replica.topic.clone(), replica.partition);
                if best.get(&place).is_none_or(|(other, _)| rank > *other) {
                    let held = Held {
                        source: source.clone(),
                        is_in_sync: rank.0 > Standing::Behind,
                        replica,
                    };
                    best.insert(place, (rank, held));
                }
            }
        }
        for ((topic, partition), (_, held)) in best {
            for (group, committed) in &held.replica.committed {
                contents.groups.insert(group.clone(), committed.clone());
            }
            let topic = contents.topics.entry(topic).or_default();
            topic.id = topic.id.take().or_else(|| held.replica.topic_id.clone());
            topic.partitions.entry(partition).or_default().held = Some(held);
        }
        contents
    }

    /// What the metadata describe, without replicas.
    fn described(metadata: Metadata) -> Self {
        let topics = metadata.topics.into_iter().map(|(name, topic)| {
            let partitions = topic.partitions.into_iter().map(|(number, assigned)| {
                let partition = Partition { assigned, held: None };
                (number, partition)
            });
            let topic = Topic {
                id: Some(topic.id),
                config: topic.config,
                partitions: partitions.collect(),
            };
            (name, topic)
        });
        Self {
            topics: topics.collect(),
            groups: BTreeMap::new(),
            shares: BTreeMap::new(),
            acls: metadata.acls,
            users: metadata.users,
        }
    }

    /// How well a replica represents its partition; `None` for one that is left of a deleted topic.
    fn rank(&self, node: Option<i32>, replica: &Replica, is_known: bool) -> Option<Rank> {
        let rank = |standing| Some((standing, replica.epoch, replica.end));
        if !is_known {
            return rank(Standing::Unknown);
        }
        let topic = self.topics.get(&replica.topic)?;
        if replica.topic_id.is_some() && topic.id != replica.topic_id {
            return None;
        }
        let assigned = &topic.partitions.get(&replica.partition)?.assigned;
        let has = |brokers: &[i32]| node.is_some_and(|node| brokers.contains(&node));
        rank(if has(&[assigned.leader]) {
            Standing::Leader
        } else if has(&assigned.isr) || assigned.isr.is_empty() && has(&assigned.eligible) {
            // Eligible leaders count only if nobody is in sync: as long as somebody is, they may lack the latest records.
            Standing::InSync
        } else {
            Standing::Behind
        })
    }

    /// How many records of a partition a group has yet to read; `None` if the backup does not hold the partition.
    pub fn lag(&self, committed: &Committed) -> Option<i64> {
        Some(self.end(committed)?.saturating_sub(committed.offset).max(0))
    }

    /// The end of the partition in which a group has committed an offset. The offset may be beyond it, after records were lost.
    pub fn end(&self, committed: &Committed) -> Option<i64> {
        let partition = self
            .topics
            .get(&committed.topic)?
            .partitions
            .get(&committed.partition)?;
        Some(partition.held.as_ref()?.replica.end)
    }
}

/// Of two replicas the greater is read: by standing, then by leader epoch and end.
type Rank = (Standing, i32, i64);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Standing {
    Behind,
    /// The metadata do not say.
    Unknown,
    InSync,
    Leader,
}

impl Topic {
    /// The replicas to read.
    pub fn replicas(&self) -> impl Iterator<Item = &Replica> {
        let held = self.partitions.values().filter_map(|partition| partition.held.as_ref());
        held.map(|held| &held.replica)
    }

    /// Number of replicas of each partition: the smallest, if they differ.
    pub fn replication(&self) -> usize {
        let partitions = self.partitions.values();
        partitions
            .map(|partition| partition.assigned.replicas.len())
            .min()
            .unwrap_or(0)
    }

    /// Codecs of all its batches.
    pub fn codecs(&self) -> BTreeSet<Codec> {
        self.replicas()
            .flat_map(|replica| replica.codecs.iter().copied())
            .collect()
    }
}
