//! What a backup holds: its nodes by the manifest, and its topics by the indexes of its archives.

use std::cmp::Reverse;

use jiff::Timestamp;
use kbo_archive::topics::{Watch, look, unindexed};
use kbo_core::ids::{BackupId, NodeName};
use kbo_core::inventory::Role;
use kbo_core::manifest::{BackupKind, Manifest};
use kbo_core::text::counted_with_commas;
use kbo_core::topics::{ClusterContents, is_internal};
use serde::Serialize;

use super::backups::total;
use crate::access::transports::blocking;
use crate::catalog::replica_warnings;
use crate::event::OrWarn;
use crate::{Cluster, Error};

/// What a backup holds.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Contents {
    /// As in `kbo list`.
    pub id: BackupId,
    /// Which datasets it holds.
    pub kind: BackupKind,
    /// The moment whose data it holds.
    pub created: Timestamp,
    /// Whether the nodes were frozen for it, and not stopped.
    pub instant: bool,
    /// The files of all nodes, so every replica counts.
    pub raw_bytes: u64,
    /// In the order of the manifest.
    pub nodes: Vec<Node>,
    /// Those of kbo.toml in start order, then those that only the backup has.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub companions: Vec<Companion>,
    /// Largest first, without Kafka's own; null if the backup has no index of them.
    pub topics: Option<Vec<Topic>>,
    /// The number of consumer groups; null without an index.
    pub groups: Option<usize>,
}

/// A node as a backup records it.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Node {
    /// Its name in kbo.toml at that time.
    pub name: NodeName,
    /// Broker, controller, or both.
    pub role: Role,
    /// Null if it could not be determined.
    pub kafka_version: Option<String>,
    /// Mounts that Kafka may need and the backup lacks.
    pub left_out: Vec<String>,
}

/// What a backup holds of a companion.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Companion {
    /// Its name in kbo.toml.
    pub name: NodeName,
    /// Whether its directories are in the backup.
    pub has_data: bool,
}

/// The size of a topic in a backup.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Topic {
    /// As Kafka knows it.
    pub name: String,
    /// Including those of which the backup has no replica.
    pub partitions: usize,
    /// In one replica of each partition.
    pub records: u64,
    /// One replica of each partition.
    pub bytes: u64,
}

impl Contents {
    pub(super) async fn of(cluster: &Cluster, abridged: &Manifest, concerns: &mut Vec<String>) -> Self {
        let unread = format!("the manifest of backup {} cannot be read", abridged.id);
        let whole = cluster
            .catalog()
            .manifest(&abridged.id)
            .await
            .or_warn(concerns, &unread);
        let manifest = whole.as_ref().unwrap_or(abridged);
        let contents = indexed(cluster, &manifest.id).await.unwrap_or_else(|error| {
            concerns.push(format!("the topics of backup {} cannot be read: {error}", manifest.id));
            None
        });
        concerns.extend(
            contents
                .iter()
                .flat_map(|contents| replica_warnings(contents, &|_| true)),
        );
        let nodes = manifest.nodes.iter().map(|node| Node {
            name: node.name.clone(),
            role: node.role,
            kafka_version: node.kafka_version.clone(),
            left_out: node.left_out.clone(),
        });
        Self {
            id: manifest.id.clone(),
            kind: manifest.kind,
            created: manifest.created,
            instant: !manifest.consistency.is_cold(),
            raw_bytes: manifest.raw_bytes(),
            nodes: nodes.collect(),
            companions: companions(cluster, manifest, concerns),
            topics: contents.as_ref().map(by_size),
            groups: contents.map(|contents| contents.groups.len()),
        }
    }

    /// `/etc/kafka/secrets of b1`, for each node of which something is left out.
    pub(super) fn left_out(&self) -> Option<String> {
        let nodes = self.nodes.iter().filter(|node| !node.left_out.is_empty());
        let parts: Vec<String> = nodes
            .map(|node| format!("{} of {}", node.left_out.join(", "), node.name))
            .collect();
        (!parts.is_empty()).then(|| parts.join("; "))
    }

    /// Each companion, and whether the backup has its data.
    pub(super) fn companion_list(&self) -> Option<String> {
        let parts = self.companions.iter().map(|companion| match companion.has_data {
            true => format!("{} (with its data)", companion.name),
            false => format!("{} (no data in the backup)", companion.name),
        });
        (!self.companions.is_empty()).then(|| parts.collect::<Vec<_>>().join(", "))
    }

    /// `6 nodes, 2 topics, 5 partitions, 1,200 records, 1 consumer group`, as far as that is known.
    pub(super) fn extent(&self) -> String {
        let mut parts = vec![counted_with_commas(self.nodes.len(), "node")];
        if let Some(topics) = &self.topics {
            parts.push(counted_with_commas(topics.len(), "topic"));
            parts.push(counted_with_commas(
                topics.iter().map(|topic| topic.partitions).sum::<usize>(),
                "partition",
            ));
            parts.push(counted_with_commas(
                total(topics.iter().map(|topic| topic.records)),
                "record",
            ));
        }
        parts.extend(self.groups.map(|groups| counted_with_commas(groups, "consumer group")));
        parts.join(", ")
    }
}

fn companions(cluster: &Cluster, manifest: &Manifest, concerns: &mut Vec<String>) -> Vec<Companion> {
    let stack = &cluster.config().cluster;
    for companion in stack.companions() {
        if companion.has_data() && manifest.companion(&companion.name).is_none() {
            concerns.push(format!(
                "backup {} lacks the data of companion {}",
                manifest.id, companion.name
            ));
        }
    }
    let configured = stack.companions().iter().map(|companion| &companion.name);
    let recorded = manifest.companions.iter().map(|record| &record.name);
    let names = configured.chain(recorded.filter(|name| stack.companion(name).is_none()));
    let companion = |name: &NodeName| Companion {
        name: name.clone(),
        has_data: manifest.companion(name).is_some(),
    };
    names.map(companion).collect()
}

/// The topics of a backup; `None` without indexes, because a report must not take the hours of reading it all.
async fn indexed(cluster: &Cluster, id: &BackupId) -> Result<Option<ClusterContents>, Error> {
    let backup = cluster.examine(id, "report").await?;
    let looking = blocking(move || {
        let watch = Watch {
            progress: &|_, _| {},
            cancel: &|| false,
        };
        (unindexed(&*backup)? == 0).then(|| look(&*backup, &watch)).transpose()
    });
    Ok(looking.await??)
}

fn by_size(contents: &ClusterContents) -> Vec<Topic> {
    let topics = contents.topics.iter().filter(|(name, _)| !is_internal(name));
    let topics = topics.map(|(name, topic)| Topic {
        name: name.clone(),
        partitions: topic.partitions.len(),
        records: total(topic.replicas().map(|replica| replica.records)),
        bytes: total(topic.replicas().map(|replica| replica.bytes)),
    });
    let mut topics: Vec<Topic> = topics.collect();
    topics.sort_by_key(|topic| Reverse(topic.bytes));
    topics
}
