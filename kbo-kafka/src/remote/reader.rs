//! Reads a cluster as a consumer without a group does. None of its requests changes anything: it does not even look for a group's
//! coordinator, which would create `__consumer_offsets`. It keeps its connections, and asks for the leaders again after every failure.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kbo_core::ports::endpoints::ClientEndpoint;
use kbo_core::ports::node::{NodeError, NodeErrorKind};
use kbo_core::ports::topics::PartitionName;
use kbo_core::run::cancel::Cancel;
use kbo_core::topics::COMMITS;

use super::{ClientError, Edge, Position, Remote, Settings};
use crate::client::admin::{BROKER, Broker, CONSUMER, ClusterMetadata, DEBUGGER, Fetch, Fetched};

const ACLS: &str = "the principal needs READ and DESCRIBE_CONFIGS on the topics, and DESCRIBE on their groups";
const OFFSET_OUT_OF_RANGE: i16 = 1;
/// A broker whose quota is used up holds back a whole answer, and a slow line may not carry one in time. So requests shrink down to this.
const SMALLEST: i32 = 16 << 10;
/// A broker that has just started may not know a topic yet. So one counts as gone only if all brokers have lacked it for so long.
const MISSING: Duration = Duration::from_secs(1);

pub struct ClusterReader {
    remote: Remote,
    /// The topics as they were when they were last [listed](Self::list).
    pub topics: BTreeMap<String, Listed>,
    /// Since when each of them is missing, and in how many answers.
    missing: RefCell<BTreeMap<String, (Instant, usize)>>,
    /// The topic for whose deletion the last request has failed.
    vanished: Cell<Option<String>>,
    metadata: RefCell<Option<ClusterMetadata>>,
    /// The most bytes for the next fetch.
    appetite: Cell<i32>,
}

/// A topic in the list of all.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Listed {
    pub id: [u8; 16],
    pub partitions: usize,
    pub replication: usize,
    pub is_internal: bool,
}

/// What to fetch.
#[derive(Clone, Copy)]
pub struct Part<'a> {
    pub name: &'a PartitionName,
    pub offset: i64,
    /// An offset that the log is known to reach.
    pub end: i64,
    /// About the most to get.
    pub bytes: i32,
    /// What was read so far, if the log may be compacted. Only such a log can end in a gap.
    pub compacted: Option<ReadSoFar>,
}

/// What earlier fetches have returned of a partition.
#[derive(Debug, Default, Clone, Copy)]
pub struct ReadSoFar {
    /// The last offset of the last batch.
    pub last_batch: Option<i64>,
    /// The latest time of any record.
    pub latest: Option<i64>,
}

/// The answer to a fetch.
pub enum Answer {
    Batches {
        /// The last one may be cut off. There are none only if the offset is the end, or if the log is proven to end in a gap.
        bytes: Bytes,
        /// The producer and the first offset of the aborted transactions among them. They are known only for a compacted log, and only
        /// before its first open transaction.
        aborted: Option<Vec<(i64, i64)>>,
        high_watermark: i64,
    },
    /// The partition begins at this later offset now.
    Deleted(i64),
}

#[derive(Default)]
pub struct Groups {
    pub offsets: BTreeMap<String, BTreeMap<PartitionName, Position>>,
    /// Those whose offsets the principal may not read.
    pub denied: Vec<String>,
    pub share_groups: Vec<String>,
}

impl ClusterReader {
    /// Logs in, and lists the topics.
    pub fn enter(endpoint: ClientEndpoint, cancel: Cancel) -> Result<Self, NodeError> {
        let mut reader = Self {
            remote: Remote::enter_for(ACLS, endpoint, cancel)?,
            topics: BTreeMap::new(),
            missing: RefCell::default(),
            vanished: Cell::default(),
            metadata: RefCell::default(),
            appetite: Cell::new(i32::MAX),
        };
        reader.list().map(|_| reader)
    }

    pub fn cluster_id(&self) -> &str {
        self.remote.cluster_id()
    }

    /// Lists the topics again, and returns whether they have changed.
    pub fn list(&mut self) -> Result<bool, NodeError> {
        self.metadata.take();
        let topics = self.with_metadata("list the topics", |metadata| {
            let listed = metadata.topics.iter().map(|(name, (id, partitions))| {
                // A partition that is being moved has the old and the new replicas.
                let replication = partitions.iter().map(|one| one.replicas.len()).min().unwrap_or(1);
                let (id, partitions) = (*id, partitions.len());
                (
                    name.clone(),
                    Listed {
                        id,
                        partitions,
                        replication,
                        is_internal: metadata.internal.contains(name),
                    },
                )
            });
            Ok(listed.collect())
        })?;
        Ok(std::mem::replace(&mut self.topics, topics) != self.topics)
    }

    /// The topic whose deletion has caused the last error, if that was the cause.
    pub fn take_vanished(&self) -> Option<String> {
        self.vanished.take()
    }

    /// All settings of the first broker that tells them. The error is that of the last one.
    pub fn broker_settings(&self) -> Result<Result<Settings, ClientError>, NodeError> {
        self.with_metadata("read the settings of the brokers", |metadata| {
            let mut found = Err(ClientError::NotYet("no broker is registered".to_owned()));
            for (id, address) in &metadata.brokers {
                match self.ask(address, |broker| broker.settings(BROKER, &id.to_string(), true)) {
                    Ok(settings) => return Ok(Ok(settings)),
                    Err(error) => found = Err(error),
                }
            }
            Ok(found)
        })
    }

    /// A topic's own settings, and all that apply to it.
    pub fn settings(&self, topic: &str) -> Result<(Settings, Settings), NodeError> {
        self.with_metadata(&format!("read the settings of topic {topic}"), |metadata| {
            let leader = self.leader(metadata, &PartitionName::new(topic, 0))?;
            self.ask(leader, |broker| {
                Ok((broker.config(topic, false)?, broker.config(topic, true)?))
            })
        })
    }

    /// For each partition, the offset of an [`Edge`], or of the first record from a time on. That is negative if there is none.
    pub fn offsets(&self, names: &[PartitionName], time: i64) -> Result<BTreeMap<PartitionName, i64>, NodeError> {
        self.with_metadata("read the offsets of the partitions", |metadata| {
            self.offsets_now(metadata, names, CONSUMER, time, false)
        })
    }

    /// Where the first open transaction of each partition begins, or else its end.
    pub fn stable_ends(&self, names: &[PartitionName]) -> Result<BTreeMap<PartitionName, i64>, NodeError> {
        self.with_metadata("read the offsets of the partitions", |metadata| {
            self.offsets_now(metadata, names, CONSUMER, Edge::End as i64, true)
        })
    }

    /// Where each leader's log ends, with the records that not all replicas have yet.
    pub fn log_ends(&self, names: &[PartitionName]) -> Result<BTreeMap<PartitionName, i64>, NodeError> {
        self.with_metadata("read the offsets of the partitions", |metadata| {
            self.offsets_now(metadata, names, DEBUGGER, Edge::End as i64, false)
        })
    }

    fn offsets_now(
        &self,
        metadata: &ClusterMetadata,
        names: &[PartitionName],
        asker: i32,
        time: i64,
        is_stable: bool,
    ) -> Result<BTreeMap<PartitionName, i64>, ClientError> {
        let (mut led, mut offsets) = (BTreeMap::<_, Vec<_>>::new(), BTreeMap::new());
        for name in names {
            led.entry(self.leader(metadata, name)?).or_default().push(name.clone());
        }
        for (leader, names) in led {
            self.ask(leader, |broker| {
                let mut found = broker.offsets(&names, asker, time, is_stable)?;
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

    /// An empty answer is no end of a log: a slow read from tiered storage has it too. So it waits, and asks for less.
    pub fn fetch(&self, part: Part<'_>) -> Result<Answer, NodeError> {
        let Part { name, offset, end, .. } = part;
        self.with_metadata(&format!("read {name} at offset {offset}"), |metadata| {
            let bytes = part.bytes.min(self.appetite.get());
            let appetite = self.appetite.replace(SMALLEST.max(bytes / 4));
            let read = |read_committed| {
                self.read(
                    metadata,
                    name,
                    Fetch {
                        offset,
                        bytes,
                        read_committed,
                    },
                )
            };
            // Only such a reader is told of aborted transactions, and it gets nothing from the first open one on.
            let mut is_stable = part.compacted.is_some();
            let mut fetched = read(is_stable)?;
            if is_stable && fetched.as_ref().is_some_and(|it| it.batches.is_empty()) {
                (is_stable, fetched) = (false, read(false)?);
            }
            let why = match fetched {
                // A former leader answers too, and may be behind.
                Some(fetched) if fetched.end < end => {
                    format!("its log ends at {} now, and had reached {end}", fetched.end)
                }
                Some(fetched) if fetched.batches.is_empty() && offset < end && !self.is_gap(metadata, part)? => {
                    "the broker serves no records there".to_owned()
                }
                Some(fetched) => {
                    self.appetite.set(appetite.saturating_add(appetite / 4));
                    return Ok(Answer::Batches {
                        bytes: fetched.batches,
                        aborted: is_stable.then_some(fetched.aborted),
                        high_watermark: fetched.end,
                    });
                }
                None => match self.offset_now(metadata, name, Edge::Start as i64)? {
                    start if start > offset => return Ok(Answer::Deleted(start)),
                    _ => "its log no longer has that offset".to_owned(),
                },
            };
            Err(ClientError::NotYet(why))
        })
    }

    /// Whether compaction has left nothing from the offset on. Then the broker finds no later record by its time, serves the batch
    /// before the gap between two empty answers, and has nothing at the last offset either.
    fn is_gap(&self, metadata: &ClusterMetadata, part: Part<'_>) -> Result<bool, ClientError> {
        let Some(seen) = part.compacted else { return Ok(false) };
        let later = seen.latest.map_or(0, |latest| latest.saturating_add(1).max(0));
        if self.offset_now(metadata, part.name, later)? >= part.offset {
            return Ok(false);
        }
        let is_empty = |offset| {
            let fetch = Fetch {
                offset,
                bytes: SMALLEST,
                read_committed: false,
            };
            Ok::<_, ClientError>(self.read(metadata, part.name, fetch)?.map(|it| it.batches.is_empty()))
        };
        if let Some(last) = seen.last_batch
            && is_empty(last)? == Some(true)
            // Unless the cleaner has removed that batch meanwhile.
            && self.offset_now(metadata, part.name, (later - 1).max(0))? >= 0
        {
            return Ok(false);
        }
        Ok(is_empty(part.end - 1)? == Some(true) && is_empty(part.offset)? == Some(true))
    }

    /// `None` if the log lacks the offset.
    fn read(
        &self,
        metadata: &ClusterMetadata,
        name: &PartitionName,
        fetch: Fetch,
    ) -> Result<Option<Fetched>, ClientError> {
        self.ask(self.leader(metadata, name)?, |broker| {
            match broker.fetch_with_code(name, fetch)? {
                (OFFSET_OUT_OF_RANGE, _) => Ok(None),
                (code, fetched) => broker.check("Fetch", code, "").map(|()| Some(fetched)),
            }
        })
    }

    fn offset_now(&self, metadata: &ClusterMetadata, name: &PartitionName, time: i64) -> Result<i64, ClientError> {
        Ok(self.offsets_now(metadata, std::slice::from_ref(name), CONSUMER, time, false)?[name])
    }

    /// The groups that the principal may describe, with their offsets in some topics.
    pub fn groups(&self, is_wanted: impl Fn(&str) -> bool) -> Result<Groups, NodeError> {
        let mut seen = BTreeMap::new();
        // A group whose coordinator moves between two brokers' answers is in neither, so all are asked twice.
        for _ in 0..2 {
            self.with_metadata("read the offsets of the groups", |metadata| {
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
        self.with_metadata(&format!("describe topic {topic}"), |metadata| {
            let name = PartitionName::new(topic, 0);
            let now = self.ask(self.leader(metadata, &name)?, |broker| {
                broker.metadata(&[topic.to_owned()])
            })?;
            self.leader(&now, &name).map(drop)
        })
    }

    fn leader<'m>(&self, metadata: &'m ClusterMetadata, name: &PartitionName) -> Result<&'m String, ClientError> {
        let vanished = |how: &str| {
            self.vanished.set(Some(name.topic.clone()));
            let error = NodeError::new(NodeErrorKind::State, format!("topic {} was deleted{how}", name.topic));
            Err(ClientError::Failed(error.hint("repeat this command")))
        };
        let Some((id, partitions)) = metadata.topics.get(&name.topic) else {
            return match self.missing.borrow().get(&name.topic) {
                Some((since, answers))
                    if since.elapsed() > MISSING && *answers > self.remote.client.brokers().len() =>
                {
                    vanished("")
                }
                _ => Err(ClientError::NotYet(format!("topic {} is gone", name.topic))),
            };
        };
        if self.topics.get(&name.topic).is_some_and(|first| first.id != *id) {
            return vanished(" and created again");
        }
        let leader = partitions
            .iter()
            .find(|one| one.partition == name.number)
            .and_then(|one| metadata.brokers.get(&one.leader));
        leader.ok_or_else(|| ClientError::NotYet(format!("{name} has no leader")))
    }

    /// Repeats an attempt, with new metadata after each failure.
    fn with_metadata<T>(
        &self,
        doing: &str,
        mut attempt: impl FnMut(&ClusterMetadata) -> Result<T, ClientError>,
    ) -> Result<T, NodeError> {
        let mut brokers = self.remote.client.brokers().to_vec();
        self.vanished.take();
        self.remote.retried(doing, || {
            let metadata = match self.metadata.take() {
                Some(metadata) => metadata,
                None => {
                    // One that is cut off from the others would repeat what it knew last.
                    brokers.rotate_left(1);
                    self.remote.client.ask_at(&brokers, |broker| {
                        let (metadata, errors) = broker.metadata_of(None)?;
                        errors
                            .iter()
                            .try_for_each(|(name, code)| broker.check(&format!("Metadata of {name}"), *code, ""))?;
                        self.note_missing(&metadata);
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

    fn note_missing(&self, metadata: &ClusterMetadata) {
        let mut missing = self.missing.borrow_mut();
        missing.retain(|name, _| !metadata.topics.contains_key(name));
        for name in self.topics.keys().filter(|name| !metadata.topics.contains_key(*name)) {
            missing.entry(name.clone()).or_insert((Instant::now(), 0)).1 += 1;
        }
    }

    fn ask<T>(
        &self,
        address: &str,
        question: impl FnOnce(&mut Broker) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        self.remote.client.ask_at(&[address], question)
    }
}
