//! Checks that a node's data contain every replica that its own metadata log assigns to it.

use std::collections::{BTreeMap, BTreeSet};

use super::{Image, Uuid, is_reserved};
use crate::files::rules::{DirClass, dir_class};

/// In milliseconds. A replica assigned this shortly before the stop may have no directory yet: Kafka creates it after
/// reading the record.
const NOT_YET_MADE: i64 = 30_000;

/// The content of one log dir.
#[derive(Debug, Clone, Default)]
pub struct LogDirContents {
    /// `directory.id` from its meta.properties.
    pub id: Option<Uuid>,
    /// The names of its subdirectories.
    pub dirs: Vec<String>,
}

/// What is missing from a node's data.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MissingReplicas {
    /// Replicas that the metadata assign to the node and the data lack, as directory names; sorted.
    pub missing: Vec<String>,
    /// How many of them are in log dirs that are not part of the data.
    pub elsewhere: usize,
}

/// Compares a broker's log dirs with the state at the end of its metadata log.
///
/// Not reported: replicas that Kafka had not created yet, replicas on an offline log dir, deleted topics, and `-stray` or
/// `-future` directories beside the replica.
pub fn check(image: &Image, node_id: i32, dirs: &[LogDirContents]) -> MissingReplicas {
    let mut present: BTreeSet<(String, i32)> = BTreeSet::new();
    let mut moving: BTreeSet<(Uuid, String, i32)> = BTreeSet::new();
    for (dir, name) in dirs.iter().flat_map(|dir| dir.dirs.iter().map(move |name| (dir, name))) {
        let DirClass::Partition { topic, partition } = dir_class(name) else {
            continue;
        };
        if *name == format!("{topic}-{partition}") {
            present.insert((topic, partition));
        } else if let Some(id) = dir.id.filter(|_| name.ends_with("-future")) {
            moving.insert((id, topic, partition));
        }
    }
    let ids: BTreeSet<Uuid> = dirs.iter().filter_map(|dir| dir.id).collect();
    let knows_all = dirs.iter().all(|dir| dir.id.is_some());
    let online: BTreeMap<i32, &Vec<Uuid>> = image
        .brokers
        .iter()
        .map(|(id, broker)| (*id, &broker.log_dirs))
        .collect();
    let mut holding = MissingReplicas::default();
    for topic in image.topics.values() {
        for (number, partition) in &topic.partitions {
            let Some(at) = partition.replicas.iter().position(|id| *id == node_id) else {
                continue;
            };
            if present.contains(&(topic.name.clone(), *number)) {
                continue;
            }
            let directory = partition.directories.get(at).filter(|id| !is_reserved(id));
            // A `-future` copy counts once the metadata name its log dir: from then on Kafka adopts it at startup if the
            // old replica is gone (`LogManager.recoverAbandonedFutureLogs`). Before that, it may lack records.
            if directory.is_some_and(|id| moving.contains(&(*id, topic.name.clone(), *number))) {
                continue;
            }
            let is_offline = directory.is_some_and(|id| {
                online
                    .get(&node_id)
                    .is_some_and(|online| !online.is_empty() && !online.contains(id))
            });
            let elsewhere = knows_all && directory.is_some_and(|id| !ids.contains(id));
            let is_new = image.time.saturating_sub(partition.since) < NOT_YET_MADE;
            if is_offline || (is_new && !elsewhere) {
                continue;
            }
            holding.missing.push(format!("{}-{number}", topic.name));
            holding.elsewhere += usize::from(elsewhere);
        }
    }
    holding.missing.sort();
    holding
}
