//! Restores of a single topic: what they find, and what must hold after them.

use std::collections::BTreeSet;

use kbo_core::inventory::Dataset;
use kbo_core::manifest::Manifest;
use kbo_core::orchestrator::TopicRestoreRequest;
use kbo_core::ports::topics::Shape;
use kbo_core::run::report::Outcome;
use kbo_core::topics::{Assigned, ClusterContents, Committed, Cut, Held, Partition, Replica};

use super::centre::Ended;
use super::scenario::Job;
use super::stage::Stage;
use crate::FakeCluster;
use crate::topics::{Log, TOPIC, Topic, Topics, backed_up};

const ID: &str = "orders-id";
const GROUP: &str = "billing";
const RETENTION: &str = "retention.ms";
/// A group at this offset has read records that pollute the topic. The backup has them too, and the restore cuts them off.
const BEYOND: i64 = 5;
/// Where the plan finds the group, which commits once more before the run.
const OUTDATED: i64 = 0;

/// Makes the restore of a scenario that of one topic, with its groups.
#[derive(Debug, Clone, Copy)]
pub struct SingleTopic {
    /// Why it is restored.
    pub mishap: Mishap,
    /// How eager its producer is during the restore, in percent.
    pub rate: u8,
}

/// What has happened to the topic since the backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mishap {
    /// It has further records.
    Polluted,
    /// It is gone.
    Deleted,
    /// It was created again with more partitions, so the restore deletes it.
    Recreated,
}

/// Two replicas of each partition, so that some brokers of larger clusters have none.
fn shape(cluster: &FakeCluster, partitions: usize, retention: &str) -> Shape {
    let brokers = cluster.world().partitions[0].2.clone();
    let replicas = |number| {
        brokers
            .iter()
            .copied()
            .cycle()
            .skip(number)
            .take(brokers.len().min(2))
            .collect()
    };
    Shape {
        replicas: (0..partitions).map(replicas).collect(),
        config: [(RETENTION.to_owned(), retention.to_owned())].into(),
    }
}

/// Its retention needs no hold, wherever the clock has jumped.
fn shape_in_backup(cluster: &FakeCluster) -> Shape {
    shape(cluster, 2, "1000000000000")
}

fn at(offset: i64) -> Vec<Committed> {
    vec![Committed {
        topic: TOPIC.to_owned(),
        partition: 0,
        offset,
        epoch: -1,
        metadata: String::new(),
        time: 0,
    }]
}

fn contents(id: &str, shape: &Shape, source: &str, offset: i64) -> ClusterContents {
    let partition = |(partition, brokers): (i32, &Vec<i32>)| {
        let assigned = Assigned {
            replicas: brokers.clone(),
            ..Assigned::default()
        };
        let replica = Replica {
            partition,
            end: 3,
            ..Replica::default()
        };
        let held = Some(Held {
            source: source.to_owned(),
            is_in_sync: true,
            replica,
        });
        (partition, Partition { assigned, held })
    };
    let topic = kbo_core::topics::Topic {
        id: Some(id.to_owned()),
        config: shape.config.clone(),
        partitions: (0..).zip(&shape.replicas).map(partition).collect(),
    };
    ClusterContents {
        topics: [(TOPIC.to_owned(), topic)].into(),
        groups: [(GROUP.to_owned(), at(offset))].into(),
        ..ClusterContents::default()
    }
}

fn is_cut(found: Option<&Topic>) -> bool {
    found.is_some_and(|found| found.groups.get(GROUP) == Some(&at(BEYOND)))
}

impl SingleTopic {
    pub(super) fn befall(self, cluster: &FakeCluster, seed: u64) {
        let mut topics = Topics::new(self.rate, seed);
        let newer = |number| -> Log { backed_up(number).iter().map(|record| record + 50).collect() };
        let today = match self.mishap {
            Mishap::Polluted => Some(topics.fill(ID, &shape(cluster, 2, "5000"), |number| {
                [backed_up(number), newer(number)].concat()
            })),
            Mishap::Recreated => Some(topics.fill("another-id", &shape(cluster, 3, "5000"), newer)),
            Mishap::Deleted => None,
        };
        if let Some(today) = today {
            let is_cut = self.mishap == Mishap::Polluted && seed % 2 == 1;
            today
                .groups
                .insert(GROUP.to_owned(), at(if is_cut { BEYOND } else { 2 }));
        }
        cluster.world().topics = Some(topics);
    }
}

/// `None` if the whole cluster is restored.
pub(super) fn request(cluster: &FakeCluster, manifest: &Manifest) -> Option<TopicRestoreRequest> {
    let today = cluster.world().topics.as_ref()?.topics.get(TOPIC).cloned();
    let archive = manifest
        .archives
        .iter()
        .find(|archive| archive.dataset == Dataset::Data)?;
    let (mut then, is_cut) = (
        contents(ID, &shape_in_backup(cluster), &archive.name, 1),
        is_cut(today.as_ref()),
    );
    for partition in then.topics.get_mut(TOPIC)?.partitions.values_mut().filter(|_| is_cut) {
        let cut = partition.held.as_mut()?.replica.cut.insert(Cut::default());
        (cut.offset, cut.backup_end) = (3, 6);
    }
    // A topic that was deleted gets the backup's offsets unasked.
    let groups = !is_cut && today.as_ref().is_some_and(|today| today.id == ID);
    Some(TopicRestoreRequest {
        manifest: manifest.clone(),
        then,
        today: today
            .map(|today| contents(&today.id, &today.shape, "", if is_cut { BEYOND } else { OUTDATED }))
            .unwrap_or_default(),
        topics: vec![TOPIC.to_owned()],
        groups,
    })
}

/// The topic as it was found, and what kbo has said since.
pub(super) struct Ledger {
    found: Option<Topic>,
    records: Vec<Log>,
    /// Whether the restore says that it is done; `None` if it has not ended by itself.
    is_restored: Option<bool>,
    told: Vec<String>,
    /// Whether kbo has warned that it cannot read the groups' last offsets.
    lacks_offsets: bool,
}

impl Ledger {
    /// `None` if the whole cluster is restored.
    pub(super) fn of(stage: &Stage) -> Option<Self> {
        let world = stage.cluster.world();
        let topics = world.topics.as_ref()?;
        Some(Self {
            found: topics.topics.get(TOPIC).cloned(),
            records: topics.read(TOPIC),
            is_restored: Some(false),
            told: vec![],
            lacks_offsets: false,
        })
    }

    pub(super) fn note(&mut self, stage: &Stage, job: Job, ended: Option<&Ended>) {
        self.told.extend(stage.screen.lines());
        self.lacks_offsets |= stage.screen.warns("kbo goes by the offsets");
        self.told.extend(ended.iter().flat_map(|ended| ended.attention.clone()));
        if matches!(job, Job::Restore { .. }) {
            let outcome = ended
                .map(|ended| ended.outcome)
                .filter(|outcome| *outcome != Outcome::NeedsPerson);
            self.is_restored = outcome.map(Outcome::is_done);
        }
    }

    fn has_told(&self, text: &str) -> bool {
        self.told.iter().any(|line| line.contains(text))
    }

    /// Whether the topic has the backup's records in place of those that were found.
    fn is_replaced(&self, topics: &Topics) -> bool {
        let read = topics.read(TOPIC);
        let has_backup = read.len() == 2
            && (0..)
                .zip(&read)
                .all(|(number, log)| log.starts_with(&backed_up(number)));
        has_backup && self.records.first().is_none_or(|found| !read[0].starts_with(found))
    }

    /// An acknowledged record that no topic has. A restore replaces only those that it has found.
    pub(super) fn missing(&self, stage: &Stage) -> Option<u32> {
        let world = stage.cluster.world();
        let topics = world.topics.as_ref()?;
        let served: BTreeSet<u32> = topics
            .topics
            .keys()
            .flat_map(|name| topics.read(name))
            .flatten()
            .collect();
        let is_replaced = self.is_restored.unwrap_or_else(|| self.is_replaced(topics));
        let found = self.records.iter().flatten().filter(|_| !is_replaced);
        found
            .chain(&topics.acknowledged)
            .copied()
            .find(|record| !served.contains(record))
    }

    /// Once all nodes are back: the topic is that of the backup or the one that was found, unless kbo has said otherwise.
    pub(super) fn judge(&self, stage: &Stage) -> Result<(), String> {
        if let Some(record) = self.missing(stage).filter(|_| !self.has_told("`kbo previous restore")) {
            return Err(format!(
                "the topic lacks the acknowledged record {record}, and kbo has not said where it is"
            ));
        }
        let backup = shape_in_backup(&stage.cluster);
        let world = stage.cluster.world();
        let Some(topics) = &world.topics else { return Ok(()) };
        let is_replaced = self.is_replaced(topics);
        if self.is_restored == Some(true) && !is_replaced {
            return Err("the restore is done, and the topic lacks the backup's records".to_owned());
        }
        let now = topics
            .topics
            .get(TOPIC)
            .map(|now| (&now.shape, now.groups.get(GROUP).cloned()));
        let (restored, before) = if is_cut(self.found.as_ref()) {
            (3, BEYOND)
        } else {
            (1, 2)
        };
        let wanted = if self.is_restored.unwrap_or(is_replaced) {
            Some((&backup, Some(at(restored))))
        } else {
            // Whether kbo has warned of an outdated commit is checked below.
            let is_outdated = now.as_ref().is_some_and(|(_, offsets)| *offsets == Some(at(OUTDATED)));
            let before = if is_outdated { OUTDATED } else { before };
            self.found.as_ref().map(|found| (&found.shape, Some(at(before))))
        };
        let offsets = now.as_ref().and_then(|(_, offsets)| offsets.as_ref());
        if is_replaced && offsets == Some(&at(BEYOND)) && !self.has_told("it may skip new records") {
            return Err("the group is beyond the cut, and kbo has not said so".to_owned());
        }
        if offsets == Some(&at(OUTDATED)) && !self.lacks_offsets {
            return Err("the group has lost its last commit, and kbo has not said so".to_owned());
        }
        // A topic that is created gets the brokers that run.
        let [now, wanted] =
            [now, wanted].map(|topic| topic.map(|(shape, offsets)| (shape.replicas.len(), &shape.config, offsets)));
        if now != wanted && !self.has_told(TOPIC) && !self.has_told(GROUP) {
            return Err("the topic has other settings or offsets than it should, and kbo has not said so".to_owned());
        }
        Ok(())
    }
}
