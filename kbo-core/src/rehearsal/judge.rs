//! The rules by which a rehearsal finds a backup wrong. Each gets what was read, and returns its findings as text for people.
//!
//! | kbo compares | with | and so finds |
//! |---|---|---|
//! | the number of records and the last offset of each replica | the index | segments that are lost or changed |
//! | the record batches of each replica, unless the topic is compacted | the other replicas | a changed record with a valid checksum |
//! | the oldest segment of each replica | the other replicas, and the topic's retention | segments that went before they expired |
//! | each broker's first offset and high watermark | the index, and the backup's watermarks | a log that Kafka has truncated or set aside |
//! | the SHA-256 of the batches that each broker serves | that of the batches in its segments | records that Kafka hides or cannot read |
//! | the aborted transactions that each broker reports | the abort markers in its segments | a lost `.txnindex` file |
//! | the committed offsets of each group | the index | lost commits |

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::expected::{ArchivedReplica, Commit, Expected, Log};
use crate::inventory::Role;
use crate::manifest::Manifest;
use crate::ports::node::{NodeError, NodeErrorKind, PartitionState, QuorumState};
use crate::ports::topics::PartitionName;
use crate::text::{agreeing, counted, some_of};
use crate::topics::{Holdings, Transaction};

/// Records by which a voter may be behind. The leader appends two each second.
const VOTER_LAG: i64 = 100;
/// Most findings that are told one by one.
const FINDINGS: usize = 20;

/// A digest of the record batches in a range of offsets. Two are equal if they have the same batches.
pub trait Batches: PartialEq {
    /// The offsets that it is about.
    fn range(&self) -> Range<i64>;
    /// How many of them are in no batch.
    fn gaps(&self) -> i64;
}

/// Compares a backup with its indexes, and with what its cluster serves.
#[derive(Debug)]
pub struct Judge {
    /// What there is to read.
    pub expected: Expected,
    /// `node.id`, name and role of the nodes that are started.
    nodes: Vec<(i32, String, Role)>,
    /// When the backup was made, in milliseconds since 1970.
    made: i64,
}

impl Judge {
    /// `nodes` has `node.id`, name and role of those that are started, `holdings` the index of each node's data.
    pub fn new(
        backup: &Manifest,
        holdings: &[(String, Holdings)],
        nodes: Vec<(i32, String, Role)>,
        sample: bool,
    ) -> Self {
        let brokers = nodes.iter().filter(|(.., role)| role.is_broker());
        let started = brokers.map(|(id, name, _)| (*id, name.clone())).collect();
        let mut expected = Expected::of(holdings, &started, !backup.consistency.is_cold(), sample);
        for (_, name, _) in nodes.iter().filter(|(.., role)| role.is_controller()) {
            let has_metadata = |(node, held): &(String, Holdings)| node == name && held.metadata.is_some();
            if !holdings.iter().any(has_metadata) {
                let finding = format!("{name}: its archive has no metadata log that kbo can read");
                expected.findings.push(finding);
            }
        }
        let made = backup.committed.as_millisecond();
        Self { expected, nodes, made }
    }

    /// The name of the node with this `node.id`.
    pub fn name(&self, id: i32) -> String {
        let node = self.nodes.iter().find(|(own, ..)| *own == id);
        node.map_or_else(|| format!("node {id}"), |(_, name, _)| name.clone())
    }

    /// Finds replicas that have other batches at the same offsets. Kafka does not: clients read whichever leads. `all` has the pieces
    /// of the files, each with its broker. `compacts` is the brokers' default.
    pub fn diverging(&self, log: &Log, all: &[(i32, &impl Batches)], compacts: bool) -> Vec<String> {
        if log.is_compacted.unwrap_or(compacts) {
            return vec![];
        }
        let mut found = vec![];
        for (id, piece) in all {
            let same = || all.iter().filter(|(_, other)| other.range() == piece.range());
            // The one to go by has no gaps, and most others on its side. If all have gaps, the topic was compacted once.
            let whole = same().rev().filter(|(_, other)| other.gaps() == 0);
            let best = whole.max_by_key(|(_, one)| same().filter(|(_, other)| other == one).count());
            if let Some((other, _)) = best.filter(|(_, best)| best != piece) {
                let what = match piece.gaps() {
                    0 => "it has other records than".to_owned(),
                    gaps => format!("it lacks {gaps} {} of those of", agreeing(gaps, "offset")),
                };
                let (name, range, other) = (self.name(*id), piece.range(), self.name(*other));
                found.push(format!("{name}: {}: at offsets {range:?} {what} {other}", log.name));
            }
        }
        found
    }

    /// What a broker's view of the partitions lacks.
    pub fn lacking(&self, view: &[PartitionState]) -> Vec<String> {
        let view: BTreeMap<_, _> = view
            .iter()
            .map(|state| ((&state.topic, state.partition), state))
            .collect();
        let lacks = |log: &Log| {
            let name = &log.name;
            let Some(state) = view.get(&(&name.topic, name.number)) else {
                return Some(format!("{name}: the cluster does not have it"));
            };
            // A reassignment that was under way may have ended.
            let behind = log
                .brokers
                .iter()
                .find(|id| state.replicas.contains(id) && !state.isr.contains(id));
            match behind {
                _ if state.leader < 0 => Some(format!("{name}: it has no leader")),
                behind => behind.map(|id| format!("{}: {name}: its replica does not get in sync", self.name(*id))),
            }
        };
        self.expected.partitions.iter().filter_map(lacks).collect()
    }

    /// Finds the voters that are started and do not follow.
    pub fn lagging(&self, quorum: &QuorumState) -> impl Iterator<Item = String> {
        let behind = quorum.voters.iter().filter(|(id, end)| {
            (*end < 0 || end + VOTER_LAG < quorum.high_watermark) && self.nodes.iter().any(|(own, ..)| own == id)
        });
        behind.map(|(id, _)| format!("{}: it does not follow the quorum's leader", self.name(*id)))
    }

    /// Finds a [`Log::lost_start`] that the topic's settings do not explain. Once that replica leads, the others delete their oldest
    /// segments too.
    pub fn early_deletion(&self, topic: &str, lost: (i32, i64), config: &BTreeMap<String, String>) -> Option<String> {
        let (other, latest) = (self.name(lost.0), lost.1);
        let limit = |key: &str| {
            config
                .get(key)
                .and_then(|value| value.parse::<i64>().ok())
                .filter(|limit| *limit >= 0)
        };
        let has_reason = limit("retention.bytes").is_some()
            || limit("retention.ms").is_some_and(|limit| self.made.saturating_sub(latest) > limit)
            || config.get("cleanup.policy").is_some_and(|policy| policy.contains("compact"))
            // Kafka Streams deletes the records of these as soon as it has read them.
            || topic.ends_with("-repartition");
        (!has_reason).then(|| format!("it lacks the oldest segments of {other}, which had not expired"))
    }

    /// The findings of the rehearsal: why nodes have `failed`, where the indexes contradict each other, and what was `found` by reading.
    /// `expired` has the partitions whose findings do not count, because retention has deleted records of them.
    ///
    /// # Errors
    /// Fails if nothing else is wrong.
    pub fn verdict(
        self,
        failed: Vec<String>,
        found: Vec<String>,
        expired: &[String],
    ) -> Result<Vec<String>, NodeError> {
        let mut findings = [failed, self.expected.findings, found].concat();
        if findings.is_empty() && !expired.is_empty() {
            let text = format!(
                "the backup cannot be judged: Kafka has deleted expired records of {} before they were read",
                some_of(expired)
            );
            let hint = "before 3.8 its retention cannot be turned off; rehearse with a later one, as by --image apache/kafka:3.9.1";
            return Err(NodeError::new(NodeErrorKind::State, text).hint(hint));
        }
        if findings.len() > FINDINGS {
            let more = findings.split_off(FINDINGS).len();
            findings.push(format!("and {more} more"));
        }
        Ok(findings)
    }
}

impl ArchivedReplica {
    /// Finds segments whose number of records or end is not that of the index.
    pub fn miscount(&self, records: u64, end: i64) -> Option<String> {
        let (stored, last) = (self.indexed.stored_records, self.indexed.end);
        ((records, end) != (stored, last)).then(|| {
            let records = counted(records, "record");
            format!("its segments have {records} and end at offset {end}; the index says {stored} and {last}")
        })
    }
}

impl Log {
    /// Finds a replica that Kafka serves from `start` on, which is within or after a piece of its files.
    pub fn late_start(&self, start: i64, piece: &impl Batches) -> Option<String> {
        (start > piece.range().start)
            .then(|| format!("Kafka begins at offset {start}, though the backup has {:?}", self.range))
    }

    /// Finds what Kafka serves otherwise than a piece of the files has it.
    pub fn difference<B: Batches>(served: &B, piece: &B) -> Option<String> {
        let range = piece.range();
        (served != piece).then(|| match served.gaps() - piece.gaps() {
            lost @ 1.. => format!("Kafka does not serve {lost} of the offsets {range:?} that the archive has"),
            _ => format!("at offsets {range:?} Kafka serves other records than the archive has"),
        })
    }

    /// Finds an aborted transaction in the offsets that were `read` from broker `id`, below its last `stable` one, that it has not
    /// reported. `known` has producer and first offset of those that it has.
    pub fn lost_abort(&self, id: i32, read: Range<i64>, stable: i64, known: &BTreeSet<(i64, i64)>) -> Option<String> {
        let mut producers = BTreeSet::new();
        for Transaction { producer, first, last } in self.aborted(id) {
            // The first one of a producer may have begun in a segment that is gone.
            let earliest = if producers.insert(producer) { i64::MIN } else { *first };
            let mut reports = known.range((*producer, earliest)..=(*producer, *first));
            if read.contains(first) && *last < stable.min(self.range.end) && reports.next().is_none() {
                return Some(format!(
                    "Kafka does not know that the transaction at offsets {first} to {last} was aborted, and gives its records to every consumer"
                ));
            }
        }
        None
    }
}

impl Commit {
    /// Finds that the offsets which Kafka serves for the group do not have this one.
    pub fn difference(&self, served: &BTreeMap<PartitionName, i64>) -> Option<String> {
        let Self { partition, offset, .. } = self;
        let served = served.get(partition).copied().unwrap_or(-1);
        (!self.admits(served))
            .then(|| format!("Kafka has it at offset {served} of {partition}, the backup at {offset}"))
    }
}
