//! Reads a backup's files, asks its cluster, and shows the [`Judge`] what it gets.

mod groups;
mod replicas;
mod start;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use kbo_archive::topics::{Tally, tally};
use kbo_core::inventory::Dataset;
use kbo_core::ports::node::NodeError;
use kbo_core::rehearsal::{ArchivedReplica, Batches, Judge, Rehearsal};
use kbo_core::run::report::chain;
use kbo_core::text::some_of;
use kbo_kafka::client::{Client, ClientError, patiently};

use super::setup::Member;
use super::{ROOT, Subject, logs, unpacked};

/// Time for a broker to answer. The nodes are not looked at meanwhile.
const ANSWER: Duration = Duration::from_secs(25);
/// Time between two attempts.
const PAUSE: Duration = Duration::from_millis(200);

/// Is told of bytes that were read, and that the work goes on.
pub(super) type Progress<'a> = &'a dyn Fn(u64);

/// Knows what the files held before Kafka got them.
pub(super) struct Inquiry {
    members: Vec<Member>,
    judge: Judge,
    /// For each expected partition, by broker.
    files: Vec<BTreeMap<i32, Files>>,
    findings: Vec<String>,
    sample: bool,
    ready_timeout: Duration,
    patience: Duration,
}

/// The files of a replica.
struct Files {
    pieces: Vec<Piece>,
    /// Whether Kafka has to serve exactly these batches.
    is_exact: bool,
}

struct Piece(Tally);

impl PartialEq for Piece {
    fn eq(&self, other: &Self) -> bool {
        self.0.is_like(&other.0)
    }
}

impl Batches for Piece {
    fn range(&self) -> std::ops::Range<i64> {
        self.0.range()
    }

    fn gaps(&self) -> i64 {
        self.0.gaps()
    }
}

impl Inquiry {
    /// Reads the files of all replicas.
    pub(super) fn new(
        subject: &Subject,
        members: Vec<Member>,
        warnings: &mut Vec<String>,
        progress: Progress<'_>,
    ) -> Self {
        let nodes = members.iter().map(|node| (node.id, node.name.to_string(), node.role));
        let judge = Judge::new(&subject.manifest, &subject.holdings, nodes.collect(), subject.sample);
        if !judge.expected.passed_over.is_empty() {
            let names = some_of(&judge.expected.passed_over);
            warnings.push(format!(
                "no replica of {names} was in sync on a broker that is started; they are not read"
            ));
        }
        let (mut files, mut findings) = (vec![], vec![]);
        for log in &judge.expected.partitions {
            let read = |replica: &ArchivedReplica| {
                let node = &members.iter().find(|member| member.id == replica.broker)?.name;
                let dir = unpacked(ROOT, node, Dataset::Data).join(&replica.indexed.folder);
                let mut tallies: Vec<Tally> = replica.pieces.iter().cloned().map(Tally::new).collect();
                let mut find = |what: String| findings.push(format!("{node}: {}: {what}", log.name));
                let counted = tally(&dir, &mut tallies, !subject.sample, progress);
                let counted = counted.map_err(|error| find(chain(&error))).ok()?;
                let miscount = replica
                    .miscount(counted.records, counted.end)
                    .filter(|_| !subject.sample);
                counted.damage.into_iter().chain(miscount).for_each(find);
                let (pieces, is_exact) = (tallies.into_iter().map(Piece).collect(), !counted.is_swapping);
                Some((replica.broker, Files { pieces, is_exact }))
            };
            let replicas: BTreeMap<i32, Files> = log.replicas.iter().filter_map(read).collect();
            let all = replicas
                .iter()
                .flat_map(|(id, files)| files.pieces.iter().map(|piece| (*id, piece)));
            findings.extend(judge.diverging(log, &Vec::from_iter(all), members.iter().any(Member::compacts)));
            files.push(replicas);
        }
        Self {
            members,
            judge,
            files,
            findings,
            sample: subject.sample,
            ready_timeout: subject.ready_timeout,
            patience: subject.patience,
        }
    }

    /// Waits for the cluster and reads it.
    ///
    /// # Errors
    /// Fails if a node ends for a reason that is not in the backup, or if nothing is wrong but what retention has deleted.
    pub(super) fn run(mut self, progress: Progress<'_>) -> Result<Rehearsal, NodeError> {
        let (begun, mut rehearsal) = (Instant::now(), Rehearsal::default());
        let brokers = self.members.iter().filter(|member| member.is_broker());
        let brokers: BTreeMap<i32, Client> = brokers
            .map(|member| (member.id, Client::at(member.address).within(ANSWER)))
            .collect();
        let failures = self.operational(&brokers, progress)?;
        let mut unjudged = vec![];
        if failures.is_empty() {
            rehearsal.operational_seconds = Some(begun.elapsed().as_secs_f64());
            let found = self.read_partitions(&brokers, &mut rehearsal, progress)?;
            let expired: BTreeSet<String> = self
                .members
                .iter()
                .flat_map(|member| logs::of_nodes::expired(&member.name))
                .collect();
            for (partition, finding) in found {
                if expired.contains(&partition) {
                    unjudged.push(partition);
                } else {
                    self.findings.push(finding);
                }
            }
            let found = self.read_groups(&brokers, &mut rehearsal, progress)?;
            self.findings.extend(found);
        }
        let ended = if failures.is_empty() { self.ended()? } else { failures };
        unjudged.dedup();
        let findings = self.judge.verdict(ended, self.findings, &unjudged)?;
        if !findings.is_empty() {
            logs::of_nodes::check_disk()?;
        }
        let versions = self
            .members
            .iter()
            .filter_map(|member| logs::of_nodes::version(&member.name));
        Ok(Rehearsal {
            kafka_versions: versions.collect::<BTreeSet<_>>().into_iter().collect(),
            sampled: self.sample,
            findings,
            ..rehearsal
        })
    }

    /// A finding for each node that has ended.
    fn ended(&self) -> Result<Vec<String>, NodeError> {
        let ended = self.members.iter().map(|member| logs::of_nodes::ended(&member.name));
        ended.filter_map(Result::transpose).collect()
    }

    /// Repeats a request while all nodes run. Once `patience` has run out it is zero, so that a stuck cluster costs it only once.
    fn retried<T>(
        &self,
        patience: &mut Duration,
        progress: Progress<'_>,
        request: impl FnMut() -> Result<T, ClientError>,
    ) -> Result<Result<T, ClientError>, NodeError> {
        let mut ended = Ok(vec![]);
        let goes_on = || {
            progress(0);
            ended = self.ended();
            ended.as_ref().is_ok_and(Vec::is_empty)
        };
        let answer = patiently(*patience, goes_on, request);
        if answer.as_ref().is_err_and(ClientError::may_pass) {
            *patience = Duration::ZERO;
        }
        ended.map(|_| answer)
    }
}
