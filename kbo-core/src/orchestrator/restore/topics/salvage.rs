//! `kbo previous restore` for single partitions. Their records belong beside today's and not in their place, so they get new topics.
//!
//! The nodes keep them in `DIR.partitions-RUN`. Each new partition begins at the first record that today's topic lacks, and its records
//! keep their offsets. An open transaction in them is aborted, unless its producer's next marker in today's partition is a commit.

use std::collections::{BTreeMap, BTreeSet};

use super::brokers::Brokers;
use super::{PREFLIGHT, not_serving, refusal};
use crate::ids::NodeName;
use crate::orchestrator::Orchestrator;
use crate::orchestrator::facts::Look;
use crate::orchestrator::run::{StepError, wrong};
use crate::plan::{Plan, PlannedTopic, PlannedTopics};
use crate::ports::topics::{PartitionName, Shape, StagedPartition};
use crate::preflight::refuses;
use crate::restore::replaced::Kept;

impl Orchestrator {
    /// Plans a restore of topics whose partitions come from what the nodes keep.
    pub(crate) async fn plan_salvage(&self, kept: &Kept, look: &mut Look) -> Plan {
        let Look { facts, findings, .. } = look;
        let mut topics = PlannedTopics {
            topics: BTreeMap::new(),
            brokers: self.ids_of_running_brokers(facts),
            groups: BTreeMap::new(),
            shares: BTreeMap::new(),
            displaced_by: Some(kept.run.clone()),
        };
        let mut about = vec![format!("bring back the records that the topics lack, from the {kept}")];
        findings.extend(not_serving(facts));
        if !refuses(findings) {
            match self.choose_displaced(kept, &mut topics).await {
                Ok(lines) => about.extend(lines),
                Err(error) => findings.push(refusal(&error)),
            }
        }
        let mut plan = self.plan_topics(topics, None, look).await;
        plan.about = about;
        plan.notes.push(format!(
            "no other topic changes; a transaction that is open in these records ends like its producer's next one in today's partition, or else is aborted, so that only read_uncommitted shows it; the files stay until `kbo previous discard {}`",
            kept.run
        ));
        plan
    }

    /// Adds a partition for each replica with records that the topics lack, and returns a line about each. Equal replicas count once.
    async fn choose_displaced(&self, kept: &Kept, plan: &mut PlannedTopics) -> Result<Vec<String>, StepError> {
        let mut replicas = vec![];
        let is_broker = |name: &&NodeName| self.cluster.node(name).is_some_and(|node| node.role.is_broker());
        for node in kept.nodes().into_iter().filter(is_broker) {
            let id = plan.brokers.get(node).copied();
            let id = id.ok_or_else(|| {
                wrong(
                    format!("{node} keeps partitions, and is not running"),
                    "`kbo start` starts it",
                )
            })?;
            let displaced = self.displaced_on(node, &kept.run, true).await?;
            replicas.extend(displaced.into_iter().map(|replica| (node, id, replica)));
        }
        replicas.sort_by(|one, other| one.2.name.cmp(&other.2.name));
        let (mut seen, mut lines) = (BTreeSet::new(), vec![]);
        for (node, id, replica) in replicas {
            let (name, end, checksum) = (replica.name, replica.end, replica.checksum);
            let Some(lacking) = replica.lacking else { continue };
            if !seen.insert((name.clone(), lacking.start, lacking.end, checksum)) {
                continue;
            }
            // Kafka allows 249 characters.
            let new = format!("{:.220}-kept-{}", name.topic, kept.run);
            let topic = plan.topics.entry(new.clone()).or_insert_with(empty_topic);
            let new = PartitionName::new(&new, i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX));
            lines.push(format!(
                "{new} gets the offsets {} to {} of {name}, from {node}",
                lacking.start,
                end - 1
            ));
            topic.shape.replicas.push(vec![id]);
            let staged = StagedPartition {
                cut: None,
                name: new,
                folder: replica.folder,
                start: lacking.start,
                end,
                bytes: replica.bytes,
                resets_epochs: true,
                is_clean: false,
                commits: vec![],
                is_sole: true,
            };
            topic.partitions.push((node.clone(), staged));
        }
        if lines.is_empty() {
            let mut hint = format!("`kbo previous discard {}` removes the files", kept.run);
            if kept.dirs.iter().any(|dir| !dir.partitions_only) {
                hint += ", also the whole directories that `kbo status` shows: copy what you need of them first";
            }
            return Err(wrong(format!("the topics have all records of the {kept}"), hint));
        }
        let brokers = Brokers::new(self, plan, PREFLIGHT);
        match brokers.described(None).await?.into_keys().next() {
            Some(name) => Err(wrong(
                format!("the topic {name} exists already"),
                "read the records there, or delete it first",
            )),
            None => Ok(lines),
        }
    }
}

/// The records may be older than any retention, and have one replica.
fn empty_topic() -> PlannedTopic {
    PlannedTopic {
        shape: Shape::default().suspended().with(&[("min.insync.replicas", "1")]),
        is_created: true,
        oldest: None,
        former: None,
        partitions: vec![],
    }
}
