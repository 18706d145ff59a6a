//! Works out how one node serves a backup of any cluster.

use std::collections::BTreeMap;

use kbo_core::ports::topics::StagedPartition;
use kbo_core::restore::served::Expectation;
use kbo_core::text::{counted, some_of};
use kbo_core::topics::{ClusterContents, Holdings};
use kbo_disk::error::Error;
use kbo_kafka::files::metadata::OneNode;
use serde::{Deserialize, Serialize};

use super::decided::{Keys, find_decided, unfinished};
use super::metadata_log;
use super::opened::{Opened, Watch};

/// What a template is made of, and what its node has to serve.
#[derive(Serialize, Deserialize)]
pub struct Blueprint {
    pub metadata: OneNode,
    /// The replicas to take, by the name of their archive.
    pub replicas: BTreeMap<String, Vec<StagedPartition>>,
    /// The keys of the transactions that their coordinators have not finished. The replicas get their markers when they are unpacked.
    /// A coordinator that still knew of them would add others some time after the start, and so move the end offsets.
    pub unfinished: Vec<Keys>,
    pub expectation: Expectation,
    /// Where the node may serve less than the cluster did.
    pub warnings: Vec<String>,
}

impl Blueprint {
    /// `nodes` is what each archive of data holds, with its name.
    pub fn of(backup: &dyn Opened, nodes: Vec<(String, Holdings)>, watch: &Watch<'_>) -> Result<Self, Error> {
        let manifest = backup.manifest();
        let image = metadata_log::newest_metadata(backup, &nodes, watch)?;
        let image = image.ok_or_else(|| Error::State {
            what: format!("backup {} has no metadata log that kbo can read", manifest.id),
            hint: Some("`kbo verify --deep` checks what the backup holds"),
        })?;
        if let Some(topic) = image.topics.values().find(|topic| topic.name.contains('/')) {
            return Err(Error::Damaged(format!("{:?} is no name of a topic", topic.name)));
        }
        let expectation = Expectation::of(manifest, nodes.clone());
        let mut contents = ClusterContents::of(nodes);
        let names = Vec::from_iter(contents.topics.keys().cloned());
        find_decided(backup, &mut contents, &names, watch)?;
        let clean = manifest.log_archives().into_iter().filter(|archive| {
            let node = manifest.nodes.iter().find(|node| node.name == archive.node);
            node.and_then(|node| node.clean_stop.as_ref())
                .is_some_and(|proof| proof.clean)
        });
        let clean = Vec::from_iter(clean.map(|archive| &archive.name));
        let (mut replicas, mut behind) = (BTreeMap::<_, Vec<_>>::new(), vec![]);
        for (name, topic) in &contents.topics {
            for (number, partition) in &topic.partitions {
                if !partition.held.as_ref().is_some_and(|held| held.is_in_sync) {
                    behind.push(format!("{name}-{number}"));
                }
                if let Some(held) = &partition.held {
                    let staged = StagedPartition::of(&held.replica, clean.contains(&&held.source));
                    replicas.entry(held.source.clone()).or_default().push(staged);
                }
            }
        }
        let mut warnings = vec![];
        if !behind.is_empty() {
            let names = some_of(&behind);
            warnings.push(format!(
                "the backup holds no replica of {names} that was in sync: records may be missing"
            ));
        }
        if let damage @ [first, ..] = manifest.source_damage().as_slice() {
            warnings.push(format!(
                "the backup was taken of damaged data ({}): {first}",
                counted(damage.len(), "finding")
            ));
        }
        Ok(Self {
            unfinished: unfinished(backup, &contents, watch)?,
            metadata: OneNode::of(image, &contents),
            replicas,
            expectation,
            warnings,
        })
    }
}
