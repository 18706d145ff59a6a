//! Reads every replica from its broker.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kbo_archive::topics::Tally;
use kbo_core::ports::node::NodeError;
use kbo_core::rehearsal::Rehearsal;
use kbo_core::topics::Transaction;

use super::{Files, Judge, Progress};
use crate::drill::expected::Log;
use crate::kafka::{Fetch, Fetched, Plain, Unanswered};

/// Bytes that one fetch asks for, and one of a sample.
const FETCH: [i32; 2] = [4 << 20, 64 << 10];

/// Why a replica was not read to its end.
enum Stop {
    Finding(String),
    /// The backup is not to blame.
    Failed(NodeError),
}

/// A replica that is being read.
struct Reading<'a> {
    judge: &'a Judge,
    log: &'a Log,
    id: i32,
    broker: &'a mut Plain,
    patience: &'a mut Duration,
    progress: Progress<'a>,
}

impl Judge {
    /// Returns the findings, each with its partition.
    pub(super) fn read_partitions(
        &self,
        brokers: &mut BTreeMap<i32, Plain>,
        rehearsal: &mut Rehearsal,
        progress: Progress<'_>,
    ) -> Result<Vec<(String, String)>, NodeError> {
        let (mut findings, mut patience) = (vec![], self.patience);
        for (number, log) in self.expected.partitions.iter().enumerate() {
            let mut most = 0;
            for (&id, broker) in brokers.iter_mut().filter(|(id, _)| log.brokers.contains(id)) {
                let patience = &mut patience;
                let mut reading = Reading {
                    judge: self,
                    log,
                    id,
                    broker,
                    patience,
                    progress,
                };
                match reading.all(self.files.get(&(number, id))) {
                    Ok(records) => most = most.max(records),
                    Err(Stop::Failed(error)) => return Err(error),
                    Err(Stop::Finding(_)) if has_moved(log, id, broker) => continue,
                    Err(Stop::Finding(why)) => {
                        findings.push((log.name.to_string(), format!("{}: {}: {why}", self.name(id), log.name)))
                    }
                }
                rehearsal.replicas += 1;
            }
            rehearsal.partitions += 1;
            rehearsal.records += most;
        }
        Ok(findings)
    }
}

/// Whether a reassignment that was under way has taken the replica from its broker.
fn has_moved(log: &Log, id: i32, broker: &Plain) -> bool {
    let mut partitions = broker.partitions().into_iter().flatten();
    partitions.any(|state| {
        state.topic == log.name.topic && state.partition == log.name.number && !state.replicas.contains(&id)
    })
}

impl Reading<'_> {
    /// Returns the number of records that the broker serves.
    fn all(&mut self, files: Option<&Files>) -> Result<u64, Stop> {
        let ends = self.fetch(self.log.range.end, 0, false)?;
        let Some(files) = files else { return Ok(0) };
        self.check_start()?;
        let mut records = 0;
        for piece in &files.pieces {
            let range = piece.range();
            if ends.start > range.start {
                let (start, wanted) = (ends.start, &self.log.range);
                return Err(Stop::Finding(format!(
                    "Kafka begins at offset {start}, though the backup has {wanted:?}"
                )));
            }
            let served = self.piece(piece, ends.last_stable)?;
            if files.is_exact && !served.is_like(piece) {
                return Err(Stop::Finding(match served.gaps() - piece.gaps() {
                    lost @ 1.. => format!("Kafka does not serve {lost} of the offsets {range:?} that the archive has"),
                    _ => format!("at offsets {range:?} Kafka serves other records than the archive has"),
                }));
            }
            records += served.records();
        }
        Ok(records)
    }

    /// Reads a range. Below the last stable offset it reads as `read_committed` does, to learn which transactions Kafka knows as aborted.
    fn piece(&mut self, piece: &Tally, last_stable: i64) -> Result<Tally, Stop> {
        let (mut served, mut known) = (Tally::new(piece.range()), BTreeSet::new());
        let aborted = self.log.held_by(self.id).map_or(&[][..], |held| &held.indexed.aborted);
        while let Some(offset) = served.next_offset() {
            let fetched = self.fetch(
                offset,
                FETCH[usize::from(self.judge.sample)],
                !aborted.is_empty() && offset < last_stable,
            )?;
            (self.progress)(fetched.batches.len() as u64);
            known.extend(fetched.aborted);
            let read = served.fetched(&fetched.batches);
            // Without a new batch, compaction has left nothing in the rest of the range.
            if !read.map_err(|error| Stop::Finding(format!("what Kafka serves from offset {offset} on: {error}")))? {
                break;
            }
        }
        let mut producers = BTreeSet::new();
        for Transaction { producer, first, last } in aborted {
            // The first one of a producer may have begun in a segment that is gone.
            let earliest = if producers.insert(producer) { i64::MIN } else { *first };
            let was_read = piece.range().contains(first) && *last < last_stable.min(self.log.range.end);
            if was_read
                && known
                    .range((*producer, earliest)..=(*producer, *first))
                    .next()
                    .is_none()
            {
                return Err(Stop::Finding(format!(
                    "Kafka does not know that the transaction at offsets {first} to {last} was aborted, and gives its records to every consumer"
                )));
            }
        }
        Ok(served)
    }

    /// Finds a replica that lacks its oldest segments for no reason. Once it leads, the others delete theirs.
    fn check_start(&mut self) -> Result<(), Stop> {
        let Some((other, latest)) = self.log.lost_start(self.id) else {
            return Ok(());
        };
        let topic = &self.log.name.topic;
        let config = self
            .judge
            .patiently(self.patience, self.progress, || self.broker.config(topic));
        let config = config.map_err(Stop::Failed)?.map_err(Stop::Finding)?;
        let limit = |key: &str| {
            config
                .get(key)
                .and_then(|value| value.parse::<i64>().ok())
                .filter(|limit| *limit >= 0)
        };
        let has_reason = limit("retention.bytes").is_some()
            || limit("retention.ms").is_some_and(|limit| self.judge.made.saturating_sub(latest) > limit)
            || config.get("cleanup.policy").is_some_and(|policy| policy.contains("compact"))
            // Kafka Streams deletes the records of these as soon as it has read them.
            || topic.ends_with("-repartition");
        match has_reason {
            true => Ok(()),
            false => Err(Stop::Finding(format!(
                "it lacks the oldest segments of {}, which had not expired",
                self.judge.name(other)
            ))),
        }
    }

    fn fetch(&mut self, offset: i64, bytes: i32, read_committed: bool) -> Result<Fetched, Stop> {
        let (name, wanted) = (&self.log.name, &self.log.range);
        let fetch = Fetch {
            offset,
            bytes,
            read_committed,
        };
        let fetched = self
            .judge
            .patiently(self.patience, self.progress, || match self.broker.fetch(name, fetch) {
                // Followers learn the high watermark a moment later.
                Ok(fetched) if fetched.end < wanted.end => Err(Unanswered {
                    why: format!("it ends at offset {}", fetched.end),
                    may_pass: true,
                }),
                Err(error) if has_moved(self.log, self.id, self.broker) => Err(Unanswered {
                    may_pass: false,
                    ..error
                }),
                fetched => fetched,
            });
        let of = |why| format!("Kafka does not serve offset {offset}, though the backup has {wanted:?}: {why}");
        fetched.map_err(Stop::Failed)?.map_err(|why| Stop::Finding(of(why)))
    }
}
