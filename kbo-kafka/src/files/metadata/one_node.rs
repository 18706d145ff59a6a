//! The metadata of a cluster, rewritten for one combined node with the id 1. Kafka gets them as a snapshot without a log.
//!
//! Every partition has its one replica on that node, and no leader, so that the controller elects it with a new epoch. The original's other
//! brokers stay registered and fenced. Kafka places replicas on fenced brokers too, so new topics can have the original's replication factor.

use std::collections::{BTreeMap, BTreeSet};

use kbo_core::topics::ClusterContents;
use serde::{Deserialize, Serialize};

use super::records::TOPIC;
use super::verbatim::Carried;
use super::{Image, Uuid};
use crate::files::encoding::{batch, text, unsigned};
use crate::files::segment::CONTROL;

const NODE: [u8; 4] = 1_i32.to_be_bytes();
const VERSION: &str = "metadata.version";
/// The features of Kafka 4. The node may have a later Kafka than the brokers that have registered theirs.
const FEATURES: &str = "metadata.version kraft.version transaction.version group.version eligible.leader.replicas.version \
    share.version streams.version";
/// The level of `metadata.version` from which partitions name their log dirs: 3.7-IV2.
const WITH_DIRECTORIES: i16 = 17;
/// The kind of `UserScramCredentialRecord`.
const USER: u8 = 11;
/// Records in a batch of the snapshot, which must stay below 8 MiB.
const AT_ONCE: usize = 100;

/// The metadata for one node. They have secrets.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct OneNode {
    /// The topics' own settings, by topic.
    pub configs: BTreeMap<String, BTreeMap<String, String>>,
    /// Whether there are ACLs, which Kafka lists only if it has an authorizer.
    pub has_acls: bool,
    /// The id of each topic, and a leader epoch for each partition that is above all in its log.
    pub topics: BTreeMap<String, (Uuid, BTreeMap<i32, i32>)>,
    /// The replication factor that each topic had.
    replication: BTreeMap<String, usize>,
    pub time: i64,
    features: BTreeMap<String, i16>,
    carried: Vec<Carried>,
    brokers: usize,
    /// The features of which the fenced brokers support every level. Kafka changes a level only if all registered brokers support it.
    supported: BTreeSet<String>,
    next_producer_id: i64,
    end: i64,
    epoch: i32,
}

impl OneNode {
    /// `contents` has the replicas that the node gets.
    pub fn of(mut image: Image, contents: &ClusterContents) -> Self {
        let topics = image.topics.iter().map(|(id, topic)| {
            let held = |number| contents.topics.get(&topic.name)?.partitions.get(number)?.held.as_ref();
            let epochs = topic.partitions.iter().map(|(number, partition)| {
                let logged = held(number).map_or(0, |held| held.replica.epoch);
                (*number, partition.epoch.max(logged).saturating_add(1))
            });
            (topic.name.clone(), (*id, epochs.collect()))
        });
        let topics: BTreeMap<_, _> = topics.collect();
        let replication = image.topics.values().map(|topic| {
            let counts = topic.partitions.values().map(|partition| partition.replicas.len());
            (topic.name.clone(), counts.max().unwrap_or(1))
        });
        let replication = replication.collect();
        image.configs.retain(|name, _| topics.contains_key(name));
        // With eligible leaders, Kafka insists on the cluster's `min.insync.replicas`.
        image
            .features
            .retain(|name, level| *level > 0 && name != "eligible.leader.replicas.version");
        let replicas = contents.topics.values().flat_map(|topic| topic.replicas());
        let producers = replicas.filter_map(|replica| replica.producer);
        let registered = image.brokers.values().flat_map(|broker| &broker.features);
        let supported = registered
            .map(|(name, ..)| name.as_str())
            .chain(FEATURES.split_whitespace());
        Self {
            supported: supported.map(str::to_owned).collect(),
            next_producer_id: producers.fold(image.next_producer_id, i64::max).saturating_add(1),
            has_acls: !image.acls.is_empty(),
            configs: image.configs,
            topics,
            replication,
            time: image.time,
            features: image.features,
            carried: image.verbatim.into_records(),
            brokers: image.brokers.len(),
            end: image.end.saturating_add(1),
            epoch: image.epoch,
        }
    }

    /// Gives the features the levels of a new cluster of this major and minor version of Kafka. A capture has none of its own.
    pub fn format_for(&mut self, kafka: (u32, u32)) {
        const LEVELS: [((u32, u32), &str, i16); 14] = [
            ((0, 0), VERSION, 7),
            ((3, 4), VERSION, 8),
            ((3, 5), VERSION, 11),
            ((3, 6), VERSION, 14),
            ((3, 7), VERSION, 19),
            ((3, 8), VERSION, 20),
            ((3, 9), VERSION, 21),
            ((4, 0), VERSION, 25),
            ((4, 0), "transaction.version", 2),
            ((4, 0), "group.version", 1),
            ((4, 1), VERSION, 27),
            ((4, 2), VERSION, 29),
            ((4, 2), "share.version", 1),
            ((4, 2), "streams.version", 1),
        ];
        self.features.clear();
        for (_, name, level) in LEVELS.into_iter().filter(|(since, ..)| *since <= kafka) {
            self.features.insert(name.to_owned(), level);
        }
    }

    /// Leaves the topics of a capture only settings that Kafka starts with. kbo 0.5 took them as its source had them.
    pub fn make_portable(&mut self) {
        self.configs
            .values_mut()
            .for_each(|settings| drop(crate::settings::portable::of_topic(settings)));
    }

    /// The number of partitions, with those of Kafka's own topics.
    pub fn partitions(&self) -> usize {
        self.topics.values().map(|(_, epochs)| epochs.len()).sum()
    }

    /// Those of one topic, which need not exist.
    pub fn partitions_of(&self, topic: &str) -> usize {
        self.topics.get(topic).map_or(0, |(_, epochs)| epochs.len())
    }

    /// The id of a topic, and the replication factor that it had.
    pub fn original(&self, topic: &str) -> Option<(Uuid, usize)> {
        Some((self.topics.get(topic)?.0, *self.replication.get(topic)?))
    }

    /// The names of all topics.
    pub fn topics(&self) -> impl Iterator<Item = &String> {
        self.topics.keys()
    }

    /// Leaves out the SCRAM users, whose keys let others guess their passwords.
    pub fn forget_users(&mut self) {
        // The kind of a record follows the version of its frame.
        self.carried.retain(|(_, value)| value.get(1) != Some(&USER));
    }

    /// Keeps only some of the settings that were made for all brokers while the cluster ran. They win over the node's properties.
    pub fn retain_defaults(&mut self, keeps: impl Fn(&str) -> bool) {
        self.carried.retain(|(key, _)| key.as_deref().is_none_or(&keeps));
    }

    /// The name and the content of the snapshot, for a log dir with this id.
    pub fn snapshot(&self, directory: Option<Uuid>) -> (String, Vec<u8>) {
        self.snapshot_of(&self.records(directory, &BTreeMap::new()))
    }

    /// The same for a capture, which no Kafka reads. Its partitions keep their number of replicas.
    pub fn snapshot_with_replicas(&self) -> (String, Vec<u8>) {
        self.snapshot_of(&self.records(None, &self.replication))
    }

    fn snapshot_of(&self, records: &[Vec<u8>]) -> (String, Vec<u8>) {
        let control = |offset, kind: u8, value: &[u8]| {
            batch(
                offset,
                self.epoch,
                CONTROL,
                self.time,
                &[[Some(&[0, 0, 0, kind]), Some(value)]],
            )
        };
        let (header, footer) = ([&[0, 0][..], &self.time.to_be_bytes(), &[0]].concat(), [0; 3]);
        let (mut bytes, mut offset) = (control(0, 3, &header), 1);
        for values in records.chunks(AT_ONCE) {
            let pairs = Vec::from_iter(values.iter().map(|value| [None, Some(value.as_slice())]));
            bytes.extend(batch(offset, self.epoch, 0, self.time, &pairs));
            offset += (pairs.len() as u64).cast_signed();
        }
        bytes.extend(control(offset, 4, &footer));
        (format!("{:020}-{:010}.checkpoint", self.end, self.epoch), bytes)
    }

    fn records(&self, directory: Option<Uuid>, replication: &BTreeMap<String, usize>) -> Vec<Vec<u8>> {
        // A compact list begins with its length plus one.
        let (none, only_node) = ([1], [&[2][..], &NODE].concat());
        let directory = directory.filter(|_| self.features.get(VERSION) >= Some(&WITH_DIRECTORIES));
        let directories = directory.map_or(vec![], |id| [&[2][..], &id].concat());
        let mut records = vec![];
        let mut add = |kind, version: u8, fields: &[&[u8]]| {
            records.push([vec![1], unsigned(kind), vec![version], fields.concat(), vec![0]].concat());
        };
        let mut features = Vec::from_iter(&self.features);
        features.sort_by_key(|(name, _)| *name != VERSION);
        for (name, level) in features {
            add(12, 0, &[&text(name), &level.to_be_bytes()]);
        }
        let mut supported = unsigned(self.supported.len() as u64 + 1);
        for name in &self.supported {
            supported.extend([&text(name)[..], &0_i16.to_be_bytes(), &i16::MAX.to_be_bytes(), &[0]].concat());
        }
        for id in (1_i32..).take(self.brokers).skip(1) {
            let (incarnation, epoch, no_rack, is_fenced) = ([1; 16], [0; 8], [0], [1]);
            add(
                0,
                0,
                &[
                    &id.to_be_bytes(),
                    &incarnation,
                    &epoch,
                    &none,
                    &supported,
                    &no_rack,
                    &is_fenced,
                ],
            );
        }
        for (name, (id, epochs)) in &self.topics {
            add(2, 0, &[&text(name), id]);
            let count = replication.get(name).copied().unwrap_or(1);
            let mut assigned = unsigned(count as u64 + 1);
            assigned.extend((1_i32..).take(count).flat_map(i32::to_be_bytes));
            for (number, epoch) in epochs {
                // Replicas, those in sync, those being removed and added; the leader, its epoch, and that of the partition.
                let replicas = [&assigned[..], &only_node, &none, &none].concat();
                let leader = [-1, *epoch, *epoch].map(i32::to_be_bytes).concat();
                add(
                    3,
                    directory.is_some().into(),
                    &[&number.to_be_bytes(), id, &replicas, &leader, &directories],
                );
            }
            for (key, value) in self.configs.get(name).into_iter().flatten() {
                add(4, 0, &[&TOPIC.to_be_bytes(), &text(name), &text(key), &text(value)]);
            }
        }
        add(15, 0, &[&NODE, &[0; 8], &self.next_producer_id.to_be_bytes()]);
        records.extend(self.carried.iter().map(|(_, value)| value.clone()));
        records
    }
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use super::super::{Broker, Partition, Topic, read_files, record};
    use super::*;

    #[test]
    fn the_snapshot_has_the_clusters_topics_and_users_on_one_node_and_nothing_that_was_removed() {
        let partition = Partition {
            replicas: vec![4, 5, 6],
            epoch: 7,
            ..Partition::default()
        };
        let partitions = (0..250).map(|number| (number, partition.clone())).collect();
        let mut image = Image {
            topics: [(
                [9; 16],
                Topic {
                    name: "orders".into(),
                    partitions,
                },
            )]
            .into(),
            brokers: [4, 5, 6].map(|id| (id, Broker::default())).into(),
            features: [(VERSION.into(), 25), ("eligible.leader.replicas.version".into(), 1)].into(),
            next_producer_id: 2000,
            ..Image::default()
        };
        let setting = |kind, name, key| [vec![1, 4, 0, kind], text(name), text(key), text("2"), vec![0]].concat();
        let user = |kind, name| [vec![1, kind, 0], text(name), vec![1], text("salt")].concat();
        let settings = [
            setting(2, "orders", "retention.ms"),
            setting(4, "", "log.retention.ms"),
            setting(4, "", "ssl.key.password"),
            setting(4, "5", "of.one.broker"),
        ];
        for value in settings
            .into_iter()
            .chain([user(11, "stays"), user(11, "gone"), user(22, "gone")])
        {
            record(&mut image, &value, 0).unwrap();
        }
        let mut node = OneNode::of(image.clone(), &ClusterContents::default());
        node.retain_defaults(|key| !key.contains("password"));
        let (name, bytes) = node.snapshot(Some([3; 16]));
        for word in ["gone", "password", "of.one.broker"] {
            assert!(!String::from_utf8_lossy(&bytes).contains(word), "{word}");
        }
        let read = read_files([(name, &bytes)], |bytes| Ok(Cursor::new(bytes.clone()))).unwrap();
        assert_eq!(
            (&read.configs, &read.users, read.end),
            (&image.configs, &image.users, image.end)
        );
        assert!(read.features.keys().eq([VERSION]));
        let last = &read.topics[&[9; 16]].partitions[&249];
        assert_eq!(
            (&last.replicas, last.leader, last.epoch, &last.directories),
            (&vec![1], -1, 8, &vec![[3; 16]])
        );
        assert!(read.brokers.keys().eq(&[2, 3]) && read.brokers.values().all(|broker| broker.fenced));
        assert!(read.next_producer_id >= 2000);
        assert_eq!(node.original("orders"), Some(([9; 16], 3)));
        node.forget_users();
        assert!(!String::from_utf8_lossy(&node.snapshot(None).1).contains("salt"));
    }

    #[test]
    fn the_fenced_brokers_support_every_level_of_every_feature() {
        let broker = Broker {
            features: vec![("later.version".into(), 0, 1)],
            ..Broker::default()
        };
        let image = Image {
            brokers: [4, 5].map(|id| (id, broker.clone())).into(),
            ..Image::default()
        };
        let (name, bytes) = OneNode::of(image, &ClusterContents::default()).snapshot(None);
        let read = read_files([(name, &bytes)], |bytes| Ok(Cursor::new(bytes.clone()))).unwrap();
        for name in [VERSION, "share.version", "later.version"] {
            assert!(
                read.brokers[&2].features.contains(&(name.into(), 0, i16::MAX)),
                "{name}"
            );
        }
    }
}
