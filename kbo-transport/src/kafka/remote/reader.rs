//! Reads a cluster as a consumer without a group does. None of its requests changes anything: it does not even look for a group's
//! coordinator, which would create `__consumer_offsets`. It keeps its connections, and asks for the leaders again after every failure.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Instant;

use kbo_core::cancel::Cancel;
use kbo_core::ports::entrance::Entrance;
use kbo_core::ports::node::{NodeError, NodeErrorKind};
use kbo_core::ports::topics::PartitionName;
use kbo_core::topics::COMMITS;

use super::{ClientError, Edge, Position, REQUEST, Remote, Settings, about};
use crate::kafka::admin::{Broker, CONSUMER, ClusterMetadata, Fetch};

const ACLS: &str = "the principal needs READ and DESCRIBE_CONFIGS on the topics, and DESCRIBE on their groups";
const OFFSET_OUT_OF_RANGE: i16 = 1;
/// A broker whose quota is used up holds back a whole answer, and a slow line may not carry one in time. So requests shrink down to this.
const SMALLEST: i32 = 16 << 10;

#[doc(hidden)]
pub struct ClusterReader {
    remote: Remote,
    /// The id and the number of partitions of each topic, as they were at first.
    pub topics: BTreeMap<String, ([u8; 16], usize)>,
    metadata: RefCell<Option<ClusterMetadata>>,
    connections: RefCell<BTreeMap<String, (Instant, Broker)>>,
    /// The most bytes for the next fetch.
    appetite: Cell<i32>,
}

/// The answer to a fetch.
#[doc(hidden)]
pub enum Answer {
    /// The last one may be cut off. There are none if the log ends in a gap.
    Batches { bytes: Vec<u8>, high_watermark: i64 },
    /// The partition begins at this later offset now.
    Deleted(i64),
}

#[derive(Default)]
#[doc(hidden)]
pub struct Groups {
    pub offsets: BTreeMap<String, BTreeMap<PartitionName, Position>>,
    /// Those whose offsets the principal may not read.
    pub denied: Vec<String>,
    pub share_groups: Vec<String>,
}

impl ClusterReader {
    /// Logs in, and lists the topics.
    pub fn enter(entrance: Entrance, cancel: Cancel) -> Result<Self, NodeError> {
        let mut reader = Self {
            remote: Remote::enter_for(ACLS, entrance, cancel)?,
            topics: BTreeMap::new(),
            metadata: RefCell::default(),
            connections: RefCell::default(),
            appetite: Cell::new(i32::MAX),
        };
        reader.topics = reader.patiently("list the topics", |metadata| {
            Ok(metadata
                .topics
                .iter()
                .map(|(name, (id, partitions))| (name.clone(), (*id, partitions.len())))
                .collect())
        })?;
        Ok(reader)
    }

    /// A topic's own settings, and all that apply to it.
    pub fn settings(&self, topic: &str) -> Result<(Settings, Settings), NodeError> {
        self.patiently(&format!("read the settings of topic {topic}"), |metadata| {
            let leader = self.leader(metadata, &PartitionName::new(topic, 0))?;
            self.ask(leader, |broker| {
                Ok((broker.config(topic, false)?, broker.config(topic, true)?))
            })
        })
    }

    /// For each partition, the offset of an [`Edge`], or of the first record from a time on. That is negative if there is none.
    pub fn offsets(&self, names: &[PartitionName], time: i64) -> Result<BTreeMap<PartitionName, i64>, NodeError> {
        self.patiently("read the offsets of the partitions", |metadata| {
            self.offsets_now(metadata, names, time, false)
        })
    }

    /// Where the first open transaction of each partition begins, or else its end.
    pub fn stable_ends(&self, names: &[PartitionName]) -> Result<BTreeMap<PartitionName, i64>, NodeError> {
        self.patiently("read the offsets of the partitions", |metadata| {
            self.offsets_now(metadata, names, Edge::End as i64, true)
        })
    }

    fn offsets_now(
        &self,
        metadata: &ClusterMetadata,
        names: &[PartitionName],
        time: i64,
        is_stable: bool,
    ) -> Result<BTreeMap<PartitionName, i64>, ClientError> {
        let (mut led, mut offsets) = (BTreeMap::<_, Vec<_>>::new(), BTreeMap::new());
        for name in names {
            led.entry(self.leader(metadata, name)?).or_default().push(name.clone());
        }
        for (leader, names) in led {
            self.ask(leader, |broker| {
                let mut found = broker.offsets(&names, CONSUMER, time, is_stable)?;
                for name in names {
                    let (code, offset) = found
                        .remove(&name)
                        .ok_or_else(|| ClientError::NotYet(format!("its answer lacks {name}")))?;
                    broker.check(&format!("ListOffsets of {name}"), code, "")?;
                    offsets.insert(name, offset);
                }
                Ok(())
            })?;
        }
        Ok(offsets)
    }

    /// About so many bytes from `offset` on, of a log that is known to reach `end`. Only a log that `has_gaps` may answer with none.
    pub fn fetch(
        &self,
        name: &PartitionName,
        (offset, end): (i64, i64),
        bytes: i32,
        has_gaps: bool,
    ) -> Result<Answer, NodeError> {
        self.patiently(&format!("read {name} at offset {offset}"), |metadata| {
            let (leader, bytes) = (self.leader(metadata, name)?, bytes.min(self.appetite.get()));
            let appetite = self.appetite.replace(SMALLEST.max(bytes / 4));
            let fetched = self.ask(leader, |broker| {
                match broker.fetch_with_code(
                    name,
                    Fetch {
                        offset,
                        bytes,
                        read_committed: false,
                    },
                )? {
                    (OFFSET_OUT_OF_RANGE, _) => Ok(None),
                    (code, fetched) => broker.check("Fetch", code, "").map(|()| Some(fetched)),
                }
            })?;
            self.appetite.set(appetite.saturating_add(appetite / 4));
            let why = match fetched {
                // A former leader answers too, and may be behind.
                Some(fetched) if fetched.end < end => {
                    format!("its log ends at {} now, and had reached {end}", fetched.end)
                }
                Some(fetched) if fetched.batches.is_empty() && !has_gaps => {
                    "the broker serves no records there".to_owned()
                }
                Some(fetched) => {
                    return Ok(Answer::Batches {
                        bytes: fetched.batches,
                        high_watermark: fetched.end,
                    });
                }
                None => {
                    match self.offsets_now(metadata, std::slice::from_ref(name), Edge::Start as i64, false)?[name] {
                        start if start > offset => return Ok(Answer::Deleted(start)),
                        _ => "its log no longer has that offset".to_owned(),
                    }
                }
            };
            Err(ClientError::NotYet(why))
        })
    }

    /// The groups that the principal may describe, with their offsets in some topics.
    pub fn groups(&self, is_wanted: impl Fn(&str) -> bool) -> Result<Groups, NodeError> {
        let mut seen = BTreeMap::new();
        // A group whose coordinator moves between two brokers' answers is in neither, so all are asked twice.
        for _ in 0..2 {
            self.patiently("read the offsets of the groups", |metadata| {
                let mut coordinators = metadata
                    .topics
                    .get(COMMITS)
                    .into_iter()
                    .flat_map(|(_, partitions)| partitions);
                if let Some(one) = coordinators.find(|one| one.leader < 0) {
                    return Err(ClientError::NotYet(format!(
                        "{COMMITS}-{} has no leader",
                        one.partition
                    )));
                }
                for address in metadata.brokers.values() {
                    for (name, _, kind) in self.ask(address, Broker::listed)? {
                        if let Entry::Vacant(unseen) = seen.entry(name.clone()) {
                            let mut offsets = match self.ask(address, |broker| {
                                if kind == "share" {
                                    Ok(BTreeMap::new())
                                } else {
                                    broker.committed(&name, None)
                                }
                            }) {
                                Err(ClientError::Failed(error)) if error.kind == NodeErrorKind::Refused => None,
                                offsets => Some(offsets?),
                            };
                            offsets.iter_mut().for_each(|all| {
                                all.retain(|of, position| position.offset >= 0 && is_wanted(&of.topic))
                            });
                            unseen.insert((kind, offsets));
                        }
                    }
                }
                Ok(())
            })?;
        }
        let mut groups = Groups::default();
        for (name, (kind, offsets)) in seen {
            match offsets {
                None => groups.denied.push(name),
                Some(_) if kind == "share" => groups.share_groups.push(name),
                Some(offsets) => groups.offsets.extend((!offsets.is_empty()).then_some((name, offsets))),
            }
        }
        Ok(groups)
    }

    /// Fails if a topic is no longer the one that it was at first. A fetch goes by the name alone.
    pub fn confirm(&self, topic: &str) -> Result<(), NodeError> {
        self.patiently(&format!("describe topic {topic}"), |metadata| {
            let name = PartitionName::new(topic, 0);
            let now = self.ask(self.leader(metadata, &name)?, |broker| {
                broker.metadata(&[topic.to_owned()])
            })?;
            self.leader(&now, &name).map(drop)
        })
    }

    fn leader<'m>(&self, metadata: &'m ClusterMetadata, name: &PartitionName) -> Result<&'m String, ClientError> {
        // A broker that has just started may not know it yet.
        let (id, partitions) = metadata
            .topics
            .get(&name.topic)
            .ok_or_else(|| ClientError::NotYet(format!("topic {} is gone", name.topic)))?;
        if self.topics.get(&name.topic).is_some_and(|(first, _)| first != id) {
            let error = NodeError::new(
                NodeErrorKind::State,
                format!("topic {} was deleted and created again", name.topic),
            );
            return Err(ClientError::Failed(error.hint("repeat this command")));
        }
        let leader = partitions
            .iter()
            .find(|one| one.partition == name.number)
            .and_then(|one| metadata.brokers.get(&one.leader));
        leader.ok_or_else(|| ClientError::NotYet(format!("{name} has no leader")))
    }

    fn patiently<T>(
        &self,
        doing: &str,
        mut attempt: impl FnMut(&ClusterMetadata) -> Result<T, ClientError>,
    ) -> Result<T, NodeError> {
        let mut brokers = self.remote.brokers.clone();
        self.remote.patiently(doing, || {
            let metadata = match self.metadata.take() {
                Some(metadata) => metadata,
                None => {
                    // One that is cut off from the others would repeat what it knew last.
                    brokers.rotate_left(1);
                    self.remote.ask(&brokers, |broker| {
                        let (metadata, errors) = broker.metadata_of(None)?;
                        errors
                            .iter()
                            .try_for_each(|(name, code)| broker.check(&format!("Metadata of {name}"), *code, ""))?;
                        Ok(metadata)
                    })?
                }
            };
            let answer = attempt(&metadata);
            if matches!(answer, Ok(_) | Err(ClientError::Failed(_))) {
                self.metadata.replace(Some(metadata));
            }
            answer
        })
    }

    fn ask<T>(
        &self,
        address: &str,
        question: impl FnOnce(&mut Broker) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        // A connection has one deadline for all its requests.
        let kept = self
            .connections
            .borrow_mut()
            .remove(address)
            .filter(|(since, _)| since.elapsed() < REQUEST / 4);
        let (since, mut broker) = match kept {
            Some(kept) => kept,
            None => (
                Instant::now(),
                self.remote.connect_to(address).map_err(|error| about(address, error))?,
            ),
        };
        let answer = question(&mut broker).map_err(|error| about(address, error))?;
        self.connections
            .borrow_mut()
            .insert(address.to_owned(), (since, broker));
        Ok(answer)
    }
}
