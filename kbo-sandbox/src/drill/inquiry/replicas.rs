//! Reads every replica from its broker.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kbo_archive::topics::Tally;
use kbo_core::ports::node::NodeError;
use kbo_core::rehearsal::{Batches, Log, Rehearsal};
use kbo_kafka::client::admin::{Broker, Fetch, Fetched};
use kbo_kafka::client::{Client, ClientError};

use super::{Files, Inquiry, Piece, Progress};

/// Bytes that one fetch asks for, and one of a sample.
const FETCH: [i32; 2] = [4 << 20, 64 << 10];

/// Why a replica was not read to its end.
enum Stop {
    Finding(String),
    /// The backup is not to blame.
    Failed(NodeError),
}

fn stop_at(finding: Option<String>) -> Result<(), Stop> {
    finding.map(Stop::Finding).map_or(Ok(()), Err)
}

/// A replica that is being read.
struct ReplicaReader<'a> {
    inquiry: &'a Inquiry,
    log: &'a Log,
    id: i32,
    broker: &'a Client,
    patience: &'a mut Duration,
    progress: Progress<'a>,
}

impl Inquiry {
    /// Returns the findings, each with its partition.
    pub(super) fn read_partitions(
        &self,
        brokers: &BTreeMap<i32, Client>,
        rehearsal: &mut Rehearsal,
        progress: Progress<'_>,
    ) -> Result<Vec<(String, String)>, NodeError> {
        let (mut findings, mut patience) = (vec![], self.patience);
        for (log, files) in self.judge.expected.partitions.iter().zip(&self.files) {
            let mut most = 0;
            for (&id, broker) in brokers.iter().filter(|(id, _)| log.brokers.contains(id)) {
                let patience = &mut patience;
                let mut reader = ReplicaReader {
                    inquiry: self,
                    log,
                    id,
                    broker,
                    patience,
                    progress,
                };
                match reader.all(files.get(&id)) {
                    Ok(records) => most = most.max(records),
                    Err(Stop::Failed(error)) => return Err(error),
                    Err(Stop::Finding(_)) if has_moved(log, id, broker) => continue,
                    Err(Stop::Finding(why)) => findings.push((
                        log.name.to_string(),
                        format!("{}: {}: {why}", self.judge.name(id), log.name),
                    )),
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
fn has_moved(log: &Log, id: i32, broker: &Client) -> bool {
    let mut partitions = broker.ask(Broker::partitions).into_iter().flatten();
    partitions.any(|state| {
        state.topic == log.name.topic && state.partition == log.name.number && !state.replicas.contains(&id)
    })
}

impl ReplicaReader<'_> {
    /// Returns the number of records that the broker serves.
    fn all(&mut self, files: Option<&Files>) -> Result<u64, Stop> {
        let ends = self.fetch(self.log.range.end, 0, false)?;
        let Some(files) = files else { return Ok(0) };
        self.check_start()?;
        let mut records = 0;
        for piece in &files.pieces {
            stop_at(self.log.late_start(ends.start, piece))?;
            let served = self.piece(piece, ends.last_stable)?;
            stop_at(Log::difference(&served, piece).filter(|_| files.is_exact))?;
            records += served.0.records();
        }
        Ok(records)
    }

    /// Reads a range. Below the last stable offset it reads as `read_committed` does, to learn which transactions Kafka knows as aborted.
    fn piece(&mut self, piece: &Piece, last_stable: i64) -> Result<Piece, Stop> {
        let (mut served, mut known) = (Tally::new(piece.range()), BTreeSet::new());
        let has_aborts = !self.log.aborted(self.id).is_empty();
        let bytes = FETCH[usize::from(self.inquiry.sample)];
        while let Some(offset) = served.next_offset() {
            let fetched = self.fetch(offset, bytes, has_aborts && offset < last_stable)?;
            (self.progress)(fetched.batches.len() as u64);
            known.extend(fetched.aborted);
            let read = served.fetched(&fetched.batches);
            // Without a new batch, compaction has left nothing in the rest of the range.
            if !read.map_err(|error| Stop::Finding(format!("what Kafka serves from offset {offset} on: {error}")))? {
                break;
            }
        }
        stop_at(self.log.lost_abort(self.id, piece.range(), last_stable, &known))?;
        Ok(Piece(served))
    }

    /// Asks for the topic's settings if the replica lacks its oldest segments.
    fn check_start(&mut self) -> Result<(), Stop> {
        let Some(lost) = self.log.lost_start(self.id) else {
            return Ok(());
        };
        let topic = &self.log.name.topic;
        let config = self.inquiry.retried(self.patience, self.progress, || {
            self.broker.ask(|broker| broker.config(topic, true))
        });
        let config = config
            .map_err(Stop::Failed)?
            .map_err(|error| Stop::Finding(error.to_string()))?;

        stop_at(self.inquiry.judge.early_deletion(topic, lost, &config))
    }

    fn fetch(&mut self, offset: i64, bytes: i32, read_committed: bool) -> Result<Fetched, Stop> {
        let (name, wanted) = (&self.log.name, &self.log.range);
        let fetch = Fetch {
            offset,
            bytes,
            read_committed,
        };
        let fetched = self.inquiry.retried(self.patience, self.progress, || {
            match self.broker.ask(|broker| broker.fetch(name, fetch)) {
                // Followers learn the high watermark a moment later.
                Ok(fetched) if fetched.end < wanted.end => {
                    Err(ClientError::NotYet(format!("it ends at offset {}", fetched.end)))
                }
                Err(error) if has_moved(self.log, self.id, self.broker) => Err(ClientError::Failed(error.into())),
                fetched => fetched,
            }
        });
        let of = |why| format!("Kafka does not serve offset {offset}, though the backup has {wanted:?}: {why}");
        fetched.map_err(Stop::Failed)?.map_err(|why| Stop::Finding(of(why)))
    }
}
