//! The plan of a restore of single topics.
//!
//! It is a restore like any other, in which the nodes stage and swap partitions instead of whole log dirs. Around the
//! window, [`TopicTask`]s bring Kafka's metadata in line. docs/contributing/kafka-files.md gives the reasons.

mod choose;
mod offsets;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

pub(crate) use choose::Choice;
pub(crate) use offsets::{GroupKind, Offsets, offset_of, positions, set_offset};
use serde::{Deserialize, Serialize};

use super::work::{self, Replaced, Work};
use super::{Plan, Prior, Step, was_up};
use crate::ids::{NodeName, RunId};
use crate::inventory::{Cluster, Dataset};
use crate::ports::topics::{PartitionName, Shape, StagedPartition};
use crate::run::machine::Operation;
use crate::text::{counted_with_commas, human};
use crate::topics::Committed;

/// What a restore does to single topics, and what its undo needs to know of them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedTopics {
    /// The topics by name.
    pub topics: BTreeMap<String, PlannedTopic>,
    /// The running brokers with their `node.id`.
    pub brokers: BTreeMap<NodeName, i32>,
    /// The backup's offsets that are committed, by group. The run also sets those of today that would not fit.
    pub groups: BTreeMap<String, Vec<Committed>>,
    /// The same for the offsets at which share groups start.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub shares: BTreeMap<String, Vec<Committed>>,
    /// If the partitions come from the nodes, and not from a backup: the run that has displaced them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub displaced_by: Option<RunId>,
}

/// A topic that is restored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedTopic {
    /// Its replicas and configuration after the restore.
    pub shape: Shape,
    /// Whether the run creates it. A topic of that name is deleted for this.
    pub is_created: bool,
    /// The time from which retention counts for its oldest segment, in milliseconds.
    pub oldest: Option<i64>,
    /// The topic of that name before the run.
    pub former: Option<FormerTopic>,
    /// Its partitions in order, each with the node from whose archive all its replicas come.
    pub partitions: Vec<(NodeName, StagedPartition)>,
}

/// A topic as a run has found it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerTopic {
    /// Its id, as Kafka prints it.
    pub id: String,
    /// Its replicas and configuration.
    pub shape: Shape,
    /// The first offset of each partition.
    pub starts: Vec<i64>,
    /// One after the last offset of each partition.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ends: Vec<i64>,
    /// Whether it is the backup's topic, and not a later one of its name. The plans of kbo 0.5 do not say, and leave its offsets alone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub is_original: Option<bool>,
    /// Its configuration as a broker told it in preflight. That may have more than the controller's.
    pub told: Option<BTreeMap<String, String>>,
    /// Its committed offsets by group. Kafka deletes them with the topic.
    pub groups: BTreeMap<String, Vec<Committed>>,
    /// The same for the start offsets of share groups. They are negative where a group has not fetched yet.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub shares: BTreeMap<String, Vec<Committed>>,
}

/// A step through Kafka's protocol that concerns the whole cluster. A restore of all data has `Prepare`, `Verify` and `Commit` too.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TopicTask {
    /// Repeat the checks of preflight: staging may have taken hours.
    Check,
    /// Move the producer ids on, and hold retention. Single topics are deleted and created, without retention and compaction.
    Prepare,
    /// Compare ids and offsets with the backup.
    Verify,
    /// Give the topics the configuration of the backup.
    Configure,
    /// Commit the offsets of groups.
    Commit,
    /// Remove what was set aside.
    DropAside,
    /// Undo [`TopicTask::Prepare`].
    Revert,
}

impl fmt::Display for TopicTask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            TopicTask::Check => "check the topics and their clients once more",
            TopicTask::Prepare => "prepare the topics' retention and the producer ids",
            TopicTask::Verify => "verify ids and offsets: prove that Kafka serves the backup",
            TopicTask::Configure => "give the topics the backup's configuration",
            TopicTask::Commit => "commit the groups' offsets and read them back",
            TopicTask::DropAside => "remove the partitions that were set aside",
            TopicTask::Revert => "put the topics back as they were found",
        })
    }
}

impl From<TopicTask> for Step {
    fn from(task: TopicTask) -> Self {
        Step::Topics { task }
    }
}

impl Shape {
    /// The same without retention and compaction. Today's settings must not delete restored records, nor the backup's
    /// settings the records that an undo brings back.
    pub(crate) fn suspended(&self) -> Self {
        self.with(&[
            ("cleanup.policy", "delete"),
            ("retention.ms", "-1"),
            ("retention.bytes", "-1"),
        ])
    }

    /// The same with these settings.
    pub(crate) fn with(&self, settings: &[(&str, &str)]) -> Self {
        let mut shape = self.clone();
        let owned = settings.iter().map(|&(key, value)| (key.to_owned(), value.to_owned()));
        shape.config.extend(owned);
        shape
    }
}

impl PlannedTopic {
    /// The topic that the run deletes.
    pub(crate) fn deleted(&self) -> Option<&FormerTopic> {
        self.former.as_ref().filter(|_| self.is_created)
    }
}

impl PlannedTopics {
    /// The partitions of a topic with these replicas, by the node that holds them.
    pub(crate) fn spread(&self, topic: &str, replicas: &[Vec<i32>]) -> BTreeMap<NodeName, Vec<PartitionName>> {
        let of_node = |(node, id): (&NodeName, &i32)| {
            let held = (0..).zip(replicas).filter(|(_, replicas)| replicas.contains(id));
            let held: Vec<_> = held.map(|(number, _)| PartitionName::new(topic, number)).collect();
            (!held.is_empty()).then(|| (node.clone(), held))
        };
        self.brokers.iter().filter_map(of_node).collect()
    }

    /// The partitions that a node gets, each with the node from whose archive it comes.
    pub(crate) fn staged_on(&self, node: &NodeName) -> Vec<&(NodeName, StagedPartition)> {
        let id = self.brokers.get(node);
        let all = self
            .topics
            .values()
            .flat_map(|topic| topic.partitions.iter().zip(&topic.shape.replicas));
        let held = all.filter(|(_, replicas)| id.is_some_and(|id| replicas.contains(id)));
        held.map(|(partition, _)| partition).collect()
    }

    /// The size of the partitions that a node gets.
    pub(crate) fn bytes_on(&self, node: &NodeName) -> u64 {
        self.staged_on(node).iter().map(|(_, partition)| partition.bytes).sum()
    }

    /// The nodes that hold a replica of a topic that the run deletes.
    pub(crate) fn setting_aside(&self) -> BTreeSet<NodeName> {
        let deleted = self
            .topics
            .iter()
            .filter_map(|(name, topic)| Some((name, topic.deleted()?)));
        deleted
            .flat_map(|(name, former)| self.spread(name, &former.shape.replicas).into_keys())
            .collect()
    }

    /// The nodes that hold a replica, before the run or after it.
    pub(crate) fn holders(&self) -> BTreeSet<NodeName> {
        let staging = self.brokers.keys().filter(|node| !self.staged_on(node).is_empty());
        staging.cloned().chain(self.setting_aside()).collect()
    }

    /// The names of the topics.
    pub fn names(&self) -> Vec<String> {
        self.topics.keys().cloned().collect()
    }

    /// Whether the topics come back only up to a time or an offset.
    fn rewinds(&self) -> bool {
        let mut partitions = self.topics.values().flat_map(|topic| &topic.partitions);
        partitions.any(|(_, partition)| partition.cut.is_some())
    }

    /// One line for each topic, each cut and each group.
    pub fn lines(&self) -> Vec<String> {
        let size = |shape: &Shape| {
            let replicas = shape.replicas.first().map_or(0, Vec::len);
            format!("partitions: {}, replicas: {replicas}", shape.replicas.len())
        };
        let topics = self.topics.iter().flat_map(|(name, topic)| {
            let bytes = human(topic.partitions.iter().map(|(_, partition)| partition.bytes).sum());
            let what = match (&topic.former, topic.is_created) {
                (None, _) => "is created".to_owned(),
                (Some(former), true) => format!("is DELETED as it is now ({}) and created again", size(&former.shape)),
                (Some(_), false) => "has its records REPLACED".to_owned(),
            };
            let cuts = topic.partitions.iter().filter_map(|(_, partition)| cut_line(partition));
            std::iter::once(format!("{name} {what} ({}, {bytes})", size(&topic.shape))).chain(cuts)
        });
        topics.chain(self.group_lines()).collect()
    }
}

fn cut_line(partition: &StagedPartition) -> Option<String> {
    let (name, cut) = (&partition.name, partition.cut?);
    let (offset, end, records) = (cut.offset, cut.backup_end, counted_with_commas(cut.records, "record"));
    let what = match (cut.is_empty(), offset > partition.start) {
        (true, _) => format!("is not cut: it ends at offset {end} in the backup"),
        (false, true) => format!("is CUT at offset {offset} of {end}, which leaves out {records}"),
        (false, false) => format!("is CUT at offset {offset} of {end}, which leaves out {records} and keeps none"),
    };
    Some(match partition.end > offset {
        true => format!(
            "{name} {what}; with the markers of open transactions it ends at {}",
            partition.end
        ),
        false => format!("{name} {what}"),
    })
}

impl Plan {
    /// Plans a restore of single topics.
    pub(crate) fn restore_topics(run: RunId, topics: PlannedTopics, cluster: &Cluster, prior: &Prior) -> Self {
        let holders = work::nodes(cluster, |node| !topics.staged_on(&node.name).is_empty());
        let mut work = Work::swap_partitions(&holders, cluster, prior).restarting(prior, |_| !holders.is_empty());
        work.topics = (!holders.is_empty()).then_some(&topics);
        let plan = Self::of(run, &work);
        Self {
            topics: Some(topics),
            ..plan
        }
    }

    /// Plans the window in which an undo swaps what was set aside into topics that it has created again.
    pub(crate) fn swap_partitions(run: RunId, holders: &BTreeSet<NodeName>, cluster: &Cluster, prior: &Prior) -> Self {
        let work = Work::swap_partitions(holders, cluster, prior);
        Self::of(run, &work)
    }
}

impl<'a> Work<'a> {
    /// The window in which `holders` swap their staged partitions. They are all down together: a running replica
    /// would make the others follow it. If they take the quorum with them, all brokers stop.
    fn swap_partitions(holders: &BTreeSet<NodeName>, cluster: &'a Cluster, prior: &Prior) -> Self {
        let keeps_quorum = cluster.has_majority(|node| was_up(prior, node) && !holders.contains(&node.name));
        let stopped = work::nodes(cluster, |node| {
            holders.contains(&node.name) || !keeps_quorum && node.role.is_broker() && was_up(prior, node)
        });
        Self {
            swapped: holders.iter().map(|node| (node.clone(), vec![Dataset::Data])).collect(),
            cleaned: holders.iter().map(|node| (node.clone(), Replaced::Deleted)).collect(),
            started: stopped.clone(),
            stopped,
            ..Self::new(Operation::Restore, cluster)
        }
    }
}
