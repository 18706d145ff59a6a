//! Decides, from the backup and the cluster as it is, how each topic comes back, or why it cannot.

use std::collections::BTreeMap;

use super::{FormerTopic, Offsets, PlannedTopic, PlannedTopics};
use crate::ids::NodeName;
use crate::ports::topics::{PartitionName, Shape, StagedPartition};
use crate::run::finding::Finding;
use crate::text::{counted, some_of};
use crate::topics::{ClusterContents, Committed, Topic, is_internal};

/// The input of the decisions.
pub(crate) struct Choice<'a> {
    /// The backup.
    pub(crate) then: &'a ClusterContents,
    /// The cluster.
    pub(crate) today: &'a ClusterContents,
    /// For each archive's name: its node, and whether that had stopped cleanly.
    pub(crate) archives: BTreeMap<String, (NodeName, bool)>,
    /// The running brokers with their `node.id`.
    pub(crate) brokers: BTreeMap<NodeName, i32>,
    /// Whether groups get the backup's offsets even where their own are valid.
    pub(crate) with_groups: bool,
}

impl Choice<'_> {
    /// Plans the topics. Those that are refused are left out.
    pub(crate) fn of(&self, names: &[String]) -> (PlannedTopics, Vec<Finding>) {
        let (mut topics, mut findings) = (BTreeMap::new(), vec![]);
        for name in names {
            match self.topic(name) {
                Ok((topic, then)) => {
                    findings.extend(self.remarks(name, then, &topic));
                    topics.insert(name.clone(), topic);
                }
                Err(refusal) => findings.push(refusal),
            }
        }
        let groups = self.restored(&self.then.groups, &topics);
        let shares = self.restored(&self.then.shares, &topics);
        let brokers = self.brokers.clone();
        (
            PlannedTopics {
                topics,
                brokers,
                groups,
                shares,
                displaced_by: None,
            },
            findings,
        )
    }

    /// Those of the backup's offsets that groups get, within the partitions as they are restored.
    fn restored(&self, offsets: &Offsets, topics: &BTreeMap<String, PlannedTopic>) -> Offsets {
        chosen(offsets, |one| {
            let topic = topics.get(&one.topic)?;
            let is_original = topic.former.as_ref().and_then(|former| former.is_original) == Some(true);
            let staged = topic.staged(one.partition)?;
            let offset = one.offset.max(staged.start).min(staged.end);
            ((self.with_groups || !is_original) && one.offset >= 0).then(|| Committed { offset, ..one.clone() })
        })
    }

    fn topic(&self, name: &str) -> Result<(PlannedTopic, &Topic), Finding> {
        let refused = |why: &str, hint: &str| Err(Finding::refusal(format!("{name} {why}")).hint(hint));
        if is_internal(name) {
            let hint =
                "--groups restores the committed offsets of topics; without --topic, the whole cluster is restored";
            return refused(
                "is an internal topic of Kafka, which holds the state of other topics",
                hint,
            );
        }
        let Some(then) = self.then.topics.get(name) else {
            return refused("is not in the backup", "`kbo topics BACKUP` lists its topics");
        };
        if then.replication() == 0 {
            let why = "has an unknown configuration: the backup's metadata log cannot be read";
            return refused(why, "choose another backup, or read the records with `kbo cat`");
        }
        let today = self.today.topics.get(name);
        if is_tiered(then) || today.is_some_and(is_tiered) {
            let why =
                "uses tiered storage: its remote segments are not in the backup, and would not fit the restored ones";
            return refused(
                why,
                "read its local records with `kbo cat`, or restore the whole cluster",
            );
        }
        let former = today.map(|today| self.former(name, then, today));
        let mut holders = former.iter().flat_map(|former| former.shape.replicas.iter().flatten());
        if let Some(id) = holders.find(|id| !self.runs(**id)) {
            let why = format!("has a replica on broker {id}, which is not running or not in kbo.toml");
            return refused(
                &why,
                "start that broker; if it is gone for good, reassign its replicas or delete the topic",
            );
        }

        let placed = self.placed(then);
        // Kafka cannot remove partitions. And a topic that a client has created by accident has a single replica.
        let kept = today.filter(|today| {
            let is_replicated = placed.iter().all(|replicas| replicas.len() <= today.replication());
            today.partitions.len() == then.partitions.len() && (today.id == then.id || is_replicated)
        });
        let numbers = (0..).take(then.partitions.len());
        let partitions = numbers.map(|number| self.source(PartitionName::new(name, number), then, kept));
        let topic = PlannedTopic {
            shape: Shape {
                replicas: kept.map_or(placed, replicas_of),
                config: then.config.clone(),
            },
            is_created: kept.is_none(),
            oldest: then
                .replicas()
                .filter_map(|replica| replica.segments.first()?.latest)
                .filter(|time| *time >= 0)
                .min(),
            former,
            partitions: partitions.collect::<Result<_, _>>()?,
        };
        Ok((topic, then))
    }

    fn runs(&self, broker: i32) -> bool {
        self.brokers.values().any(|id| *id == broker)
    }

    fn former(&self, name: &str, then: &Topic, today: &Topic) -> FormerTopic {
        let replicas = today.partitions.values();
        let replicas = replicas.map(|partition| partition.held.as_ref().map(|held| &held.replica));
        FormerTopic {
            id: today.id.clone().unwrap_or_default(),
            shape: Shape {
                replicas: replicas_of(today),
                config: today.config.clone(),
            },
            starts: replicas.clone().map(|one| one.map_or(0, |one| one.start)).collect(),
            ends: replicas.map(|one| one.map_or(0, |one| one.end)).collect(),
            is_original: Some(today.id == then.id),
            told: None,
            groups: chosen(&self.today.groups, |one| {
                (one.topic == name && self.today.end(one).is_some()).then(|| one.clone())
            }),
            // Only the brokers know them.
            shares: Offsets::new(),
        }
    }

    /// The replicas of a topic that is created: those of the backup, with other brokers in turn for those that are gone.
    fn placed(&self, then: &Topic) -> Vec<Vec<i32>> {
        // All partitions need the same number. They differ during a reassignment.
        let factor = then.replication().min(self.brokers.len());
        let place = |(number, mut replicas): (usize, Vec<i32>)| {
            replicas.retain(|id| self.runs(*id));
            let others = self.brokers.values().cycle().skip(number).take(self.brokers.len());
            let others: Vec<i32> = others.copied().filter(|id| !replicas.contains(id)).collect();
            replicas.into_iter().chain(others).take(factor).collect()
        };
        replicas_of(then).into_iter().enumerate().map(place).collect()
    }

    /// The replica in the backup from which all replicas of a partition are made.
    fn source(
        &self,
        name: PartitionName,
        then: &Topic,
        kept: Option<&Topic>,
    ) -> Result<(NodeName, StagedPartition), Finding> {
        let found = then.partitions.get(&name.number).and_then(|partition| {
            let held = partition.held.as_ref().filter(|held| held.is_in_sync)?;
            Some((
                partition.assigned.epoch,
                &held.replica,
                self.archives.get(&held.source)?,
            ))
        });
        let Some((epoch, replica, (node, is_clean))) = found else {
            let text = format!("the backup holds no replica of {name} that was in sync: records may be missing");
            return Err(
                Finding::refusal(text).hint("choose another backup, or read the available records with `kbo cat`")
            );
        };
        // Even under the same id the epoch can be lower today, after a restore of the whole cluster.
        let same = kept
            .filter(|today| today.id == then.id)
            .and_then(|today| today.partitions.get(&name.number));
        let replicas = kept.unwrap_or(then).partitions.get(&name.number);
        let staged = StagedPartition {
            is_sole: replicas.is_some_and(|partition| partition.assigned.replicas.len() == 1),
            resets_epochs: same.is_none_or(|today| today.assigned.epoch < epoch.max(replica.epoch)),
            name,
            ..StagedPartition::of(replica, *is_clean)
        };
        Ok((node.clone(), staged))
    }

    /// The lines of a cut count only the records in the backup, which may be the smaller part of what goes.
    fn written_since(&self, name: &str, then: &Topic) -> Option<Finding> {
        let today = self.today.topics.get(name).filter(|today| today.id == then.id)?;
        let grown = then.partitions.iter().filter_map(|(number, partition)| {
            let from = partition.held.as_ref()?.replica.cut?.backup_end;
            let to = today.partitions.get(number)?.held.as_ref()?.replica.end;
            (from < to).then(|| format!("{name}-{number} from offset {from} to {to}"))
        });
        let grown = Vec::from_iter(grown);
        let text = format!("the records written since the backup are lost too: {}", some_of(&grown));
        (!grown.is_empty()).then(|| Finding::warning(text).hint("stop the producers, and cut a new backup"))
    }

    /// What the operator should know before the topic is restored.
    fn remarks(&self, name: &str, then: &Topic, topic: &PlannedTopic) -> Vec<Finding> {
        let mut findings = doubts(name, then);
        findings.extend(self.written_since(name, then));
        let (had, gets) = (then.replication(), topic.shape.replicas.first().map_or(0, Vec::len));
        if gets < had {
            let finding = Finding::warning(format!("{name} had {} and gets {gets}", counted(had, "replica")));
            findings.push(finding.hint("check its min.insync.replicas; kafka-reassign-partitions.sh adds replicas"));
        }
        findings
    }
}

/// What becomes of open transactions, and of records that may have been deleted.
fn doubts(name: &str, then: &Topic) -> Vec<Finding> {
    let (mut aborted, mut committed, mut deleted) = (vec![], vec![], vec![]);
    for replica in then.replicas() {
        let name = PartitionName::new(name, replica.partition);
        let first = replica.undecided().map(|transaction| transaction.first).min();
        aborted.extend(first.map(|first| format!("{name} from offset {first}")));
        committed.extend((!replica.endings.decided.is_empty()).then(|| name.to_string()));
        deleted.extend(
            replica
                .deletion
                .map(|one| format!("{name} before offset {}", one.before)),
        );
    }
    let mut findings = vec![];
    let is_cut = then.replicas().any(|replica| replica.cut.is_some());
    let moment = if is_cut { "the cut" } else { "the time of the backup" };
    if !aborted.is_empty() {
        let text = format!("transactions that were open at {moment} are aborted, each by a marker at the end");
        findings.push(Finding::warning(format!("{text}: {}", some_of(&aborted))));
    }
    if !committed.is_empty() {
        let text =
            format!("transactions whose commit was decided at {moment} are committed, each by a marker at the end");
        findings.push(Finding::note(format!("{text}: {}", some_of(&committed))));
    }
    if !deleted.is_empty() {
        let text = "records come back that may have been deleted in the minute before the backup";
        let finding = Finding::warning(format!("{text}: {}", some_of(&deleted)));
        findings.push(finding.hint("if they were, delete them again with kafka-delete-records.sh"));
    }
    findings
}

fn is_tiered(topic: &Topic) -> bool {
    let setting = topic.config.get("remote.storage.enable");
    setting.is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

fn replicas_of(topic: &Topic) -> Vec<Vec<i32>> {
    topic
        .partitions
        .values()
        .map(|partition| partition.assigned.replicas.clone())
        .collect()
}

/// What `choose` makes of each offset, without the groups that are left with none.
fn chosen(offsets: &Offsets, choose: impl Fn(&Committed) -> Option<Committed>) -> Offsets {
    let groups = offsets.iter();
    let groups = groups.map(|(group, all)| (group.clone(), Vec::from_iter(all.iter().filter_map(&choose))));
    groups.filter(|(_, all)| !all.is_empty()).collect()
}
