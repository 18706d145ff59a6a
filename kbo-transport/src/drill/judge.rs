//! Compares a backup with its indexes, and with what its cluster serves.

mod groups;
mod replicas;
mod start;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use kbo_archive::topics::{Tally, tally};
use kbo_core::inventory::Dataset;
use kbo_core::ports::node::{NodeError, NodeErrorKind};
use kbo_core::rehearsal::Rehearsal;
use kbo_core::report::chain;
use kbo_core::text::some_of;

use super::expected::{Expected, Log};
use super::setup::Member;
use super::{Subject, logs, unpacked};
use crate::kafka::{Plain, Unanswered};

/// Time between two attempts.
const PAUSE: Duration = Duration::from_millis(200);
/// Most findings that are told one by one.
const FINDINGS: usize = 20;

/// Is told of bytes that were read, and that the work goes on.
pub(super) type Progress<'a> = &'a dyn Fn(u64);

/// Knows what the files held before Kafka got them.
pub(super) struct Judge {
    members: Vec<Member>,
    expected: Expected,
    /// By the number of the partition in `expected` and the broker.
    files: BTreeMap<(usize, i32), Files>,
    findings: Vec<String>,
    sample: bool,
    /// When the backup was made, in milliseconds since 1970.
    made: i64,
    ready_timeout: Duration,
    patience: Duration,
}

/// The files of a replica.
struct Files {
    pieces: Vec<Tally>,
    /// Whether Kafka has to serve exactly these batches.
    is_exact: bool,
}

impl Judge {
    /// Reads the files of all replicas.
    pub(super) fn new(
        subject: &Subject,
        members: Vec<Member>,
        warnings: &mut Vec<String>,
        progress: Progress<'_>,
    ) -> Self {
        let brokers = members.iter().filter(|member| member.is_broker());
        let started = brokers.map(|member| (member.id, member.name.to_string())).collect();
        let is_instant = !subject.manifest.consistency.is_cold();
        let mut expected = Expected::of(&subject.holdings, &started, is_instant, subject.sample);
        if !expected.passed_over.is_empty() {
            let names = some_of(&expected.passed_over);
            warnings.push(format!(
                "no replica of {names} was in sync on a broker that is started; they are not read"
            ));
        }
        let mut judge = Self {
            members,
            findings: std::mem::take(&mut expected.findings),
            expected: Expected::default(),
            files: BTreeMap::new(),
            sample: subject.sample,
            made: subject.manifest.committed.as_millisecond(),
            ready_timeout: subject.ready_timeout,
            patience: subject.patience,
        };
        let has_metadata = |name: &str| {
            subject
                .holdings
                .iter()
                .any(|(node, held)| node == name && held.metadata.is_some())
        };
        for member in judge
            .members
            .iter()
            .filter(|member| member.is_controller() && !has_metadata(member.name.as_str()))
        {
            judge.findings.push(format!(
                "{}: its archive has no metadata log that kbo can read",
                member.name
            ));
        }
        for (number, log) in expected.partitions.iter().enumerate() {
            judge.read_files(number, log, progress);
            judge.compare_replicas(number, log);
        }
        Self { expected, ..judge }
    }

    fn name(&self, id: i32) -> String {
        let member = self.members.iter().find(|member| member.id == id);
        member.map_or_else(|| format!("node {id}"), |member| member.name.to_string())
    }

    fn read_files(&mut self, number: usize, log: &Log, progress: Progress<'_>) {
        for held in &log.replicas {
            let Some(member) = self.members.iter().find(|member| member.id == held.broker) else {
                continue;
            };
            let (indexed, dir) = (
                &held.indexed,
                unpacked(&member.name, Dataset::Data).join(&held.indexed.folder),
            );
            let mut pieces: Vec<Tally> = held.pieces.iter().cloned().map(Tally::new).collect();
            let mut find = |what: String| self.findings.push(format!("{}: {}: {what}", member.name, log.name));
            let counted = match tally(&dir, &mut pieces, !self.sample, progress) {
                Ok(counted) => counted,
                Err(error) => {
                    find(chain(&error));
                    continue;
                }
            };
            counted.damage.into_iter().for_each(&mut find);
            if !self.sample && (counted.records, counted.end) != (indexed.stored_records, indexed.end) {
                find(format!(
                    "its segments have {} records and end at offset {}; the index says {} and {}",
                    counted.records, counted.end, indexed.stored_records, indexed.end
                ));
            }
            let is_exact = !counted.is_swapping;
            self.files.insert((number, held.broker), Files { pieces, is_exact });
        }
    }

    /// Finds replicas that have other batches at the same offsets. Kafka does not: clients read whichever leads.
    fn compare_replicas(&mut self, number: usize, log: &Log) {
        if log
            .is_compacted
            .unwrap_or_else(|| self.members.iter().any(Member::compacts))
        {
            return;
        }
        let files = self.files.range((number, i32::MIN)..=(number, i32::MAX));
        let all: Vec<(i32, &Tally)> = files
            .flat_map(|((_, id), files)| files.pieces.iter().map(|piece| (*id, piece)))
            .collect();
        let mut found = vec![];
        for (id, piece) in &all {
            let same = || all.iter().filter(|(_, other)| other.range() == piece.range());
            // The one to go by has no gaps, and most others on its side. If all have gaps, the topic was compacted once.
            let whole = same().rev().filter(|(_, other)| other.gaps() == 0);
            let best = whole.max_by_key(|(_, one)| same().filter(|(_, other)| other.is_like(one)).count());
            if let Some((other, _)) = best.filter(|(_, best)| !best.is_like(piece)) {
                let what = match piece.gaps() {
                    0 => "it has other records than".to_owned(),
                    gaps => format!("it lacks {gaps} offsets of those of"),
                };
                let (name, range, other) = (self.name(*id), piece.range(), self.name(*other));
                found.push(format!("{name}: {}: at offsets {range:?} {what} {other}", log.name));
            }
        }
        self.findings.extend(found);
    }

    /// Waits for the cluster and reads it.
    ///
    /// # Errors
    /// Fails if a node ends for a reason that is not in the backup, or if nothing is wrong but what retention has deleted.
    pub(super) fn judge(mut self, progress: Progress<'_>) -> Result<Rehearsal, NodeError> {
        let (begun, mut rehearsal) = (Instant::now(), Rehearsal::default());
        let brokers = self.members.iter().filter(|member| member.is_broker());
        let mut brokers: BTreeMap<i32, Plain> = brokers.map(|member| (member.id, Plain::at(member.address))).collect();
        let failures = self.operational(&brokers, progress)?;
        let mut unjudged = vec![];
        if failures.is_empty() {
            rehearsal.operational_seconds = Some(begun.elapsed().as_secs_f64());
            let found = self.read_partitions(&mut brokers, &mut rehearsal, progress)?;
            let expired: BTreeSet<String> = self
                .members
                .iter()
                .flat_map(|member| logs::expired(&member.name))
                .collect();
            for (partition, finding) in found {
                if expired.contains(&partition) {
                    unjudged.push(partition);
                } else {
                    self.findings.push(finding);
                }
            }
            let found = self.read_groups(&mut brokers, &mut rehearsal, progress)?;
            self.findings.extend(found);
        }
        let ended = if failures.is_empty() { self.ended()? } else { failures };
        let mut findings = [ended, self.findings].concat();
        if !findings.is_empty() {
            logs::check_disk()?;
        } else if !unjudged.is_empty() {
            unjudged.dedup();
            let text = format!(
                "the backup cannot be judged: Kafka has deleted expired records of {} before they were read",
                some_of(&unjudged)
            );
            let hint = "before 3.8 its retention cannot be turned off; rehearse with a later one, as by --image apache/kafka:3.9.1";
            return Err(NodeError::new(NodeErrorKind::State, text).hint(hint));
        }
        if findings.len() > FINDINGS {
            let more = findings.split_off(FINDINGS).len();
            findings.push(format!("and {more} more"));
        }
        let versions = self.members.iter().filter_map(|member| logs::version(&member.name));
        Ok(Rehearsal {
            kafka_versions: versions.collect::<BTreeSet<_>>().into_iter().collect(),
            sampled: self.sample,
            findings,
            ..rehearsal
        })
    }

    /// A finding for each node that has ended.
    fn ended(&self) -> Result<Vec<String>, NodeError> {
        let ended = self.members.iter().map(|member| logs::ended(&member.name));
        ended.filter_map(Result::transpose).collect()
    }

    /// Repeats a request as long as waiting may help. Once `patience` has run out it is zero, so that a stuck cluster costs it only once.
    fn patiently<T>(
        &self,
        patience: &mut Duration,
        progress: Progress<'_>,
        mut request: impl FnMut() -> Result<T, Unanswered>,
    ) -> Result<Result<T, String>, NodeError> {
        let begun = Instant::now();
        loop {
            match request() {
                Err(error) if error.may_pass && begun.elapsed() < *patience && self.ended()?.is_empty() => {}
                Err(error) if error.may_pass => {
                    *patience = Duration::ZERO;
                    return Ok(Err(error.why));
                }
                answer => return Ok(answer.map_err(|error| error.why)),
            }
            progress(0);
            std::thread::sleep(PAUSE);
        }
    }
}
