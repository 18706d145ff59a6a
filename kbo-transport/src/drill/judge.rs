//! Compares a backup with its indexes, and with what its cluster serves.

mod groups;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use kbo_archive::topics::{Tally, tally};
use kbo_core::inventory::Dataset;
use kbo_core::ports::node::{NodeError, PartitionState};
use kbo_core::rehearsal::Rehearsal;
use kbo_core::report::chain;
use kbo_core::text::some_of;

use super::expected::{Expected, Log};
use super::setup::Member;
use super::{Subject, logs, unpacked};
use crate::kafka::{Plain, Unanswered};

/// Time between two attempts.
const PAUSE: Duration = Duration::from_millis(200);
/// Bytes that one fetch asks for, and one of a sample.
const FETCH: [i32; 2] = [4 << 20, 64 << 10];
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
            ready_timeout: subject.ready_timeout,
            patience: subject.patience,
        };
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
            if !self.sample && (counted.records, counted.end) != (indexed.records, indexed.end) {
                find(format!(
                    "its segments have {} records and end at offset {}; the index says {} and {}",
                    counted.records, counted.end, indexed.records, indexed.end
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
    /// Fails if a node ends for a reason that is not in the backup.
    pub(super) fn judge(mut self, progress: Progress<'_>) -> Result<Rehearsal, NodeError> {
        let (begun, mut rehearsal) = (Instant::now(), Rehearsal::default());
        let brokers = self.members.iter().filter(|member| member.is_broker());
        let mut brokers: BTreeMap<i32, Plain> = brokers.map(|member| (member.id, Plain::at(member.address))).collect();
        let failures = self.operational(&brokers, progress)?;
        if failures.is_empty() {
            rehearsal.operational_seconds = Some(begun.elapsed().as_secs_f64());
            let found = self.read_partitions(&mut brokers, &mut rehearsal, progress)?;
            self.findings.extend(found);
            let found = self.read_groups(&mut brokers, &mut rehearsal, progress)?;
            self.findings.extend(found);
        }
        let ended = if failures.is_empty() { self.ended()? } else { failures };
        let mut findings = [ended, self.findings].concat();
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

    /// Waits until every broker serves, and knows every partition with a leader and all replicas in sync. Returns why that has not happened.
    fn operational(&self, brokers: &BTreeMap<i32, Plain>, progress: Progress<'_>) -> Result<Vec<String>, NodeError> {
        let (mut deadline, mut fewest) = (Instant::now() + self.ready_timeout, usize::MAX);
        loop {
            let ended = self.ended()?;
            if !ended.is_empty() {
                return Ok(ended);
            }
            let views = brokers
                .iter()
                .map(|(id, broker)| broker.partitions().map_err(|error| (*id, error.why)));
            let lacking = match views.collect::<Result<Vec<_>, _>>() {
                Err((id, why)) => vec![format!("{}: it does not serve: {why}", self.name(id))],
                Ok(views) => {
                    let lacking = views
                        .iter()
                        .map(|view| self.lacking(view))
                        .max_by_key(Vec::len)
                        .unwrap_or_default();
                    if lacking.len() < fewest {
                        (deadline, fewest) = (Instant::now() + self.patience, lacking.len());
                    }
                    lacking
                }
            };
            if lacking.is_empty() {
                return Ok(lacking);
            }
            if Instant::now() > deadline {
                let said = |member: &Member| Some(format!("{}: {}", member.name, logs::errors(&member.name)?));
                return Ok(self.members.iter().filter_map(said).chain(lacking).collect());
            }
            progress(0);
            std::thread::sleep(PAUSE);
        }
    }

    /// What a broker's view of the partitions lacks.
    fn lacking(&self, view: &[PartitionState]) -> Vec<String> {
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

    fn read_partitions(
        &self,
        brokers: &mut BTreeMap<i32, Plain>,
        rehearsal: &mut Rehearsal,
        progress: Progress<'_>,
    ) -> Result<Vec<String>, NodeError> {
        let (mut findings, mut patience) = (vec![], self.patience);
        for (number, log) in self.expected.partitions.iter().enumerate() {
            let mut most = 0;
            for (id, broker) in brokers.iter_mut().filter(|(id, _)| log.brokers.contains(id)) {
                match self.read_replica(log, self.files.get(&(number, *id)), broker, &mut patience, progress)? {
                    Ok(records) => most = most.max(records),
                    Err(why) => findings.push(format!("{}: {}: {why}", self.name(*id), log.name)),
                }
                rehearsal.replicas += 1;
            }
            rehearsal.partitions += 1;
            rehearsal.records += most;
        }
        Ok(findings)
    }

    /// Returns the number of records that a broker serves of its replica, or what is wrong with them.
    fn read_replica(
        &self,
        log: &Log,
        files: Option<&Files>,
        broker: &mut Plain,
        patience: &mut Duration,
        progress: Progress<'_>,
    ) -> Result<Result<u64, String>, NodeError> {
        let (name, wanted) = (&log.name, &log.range);
        let mut fetch = |offset: i64, bytes: i32| {
            let fetched = self.patiently(patience, progress, || match broker.fetch(name, offset, bytes)? {
                // Followers learn the high watermark a moment later.
                fetched if fetched.end < wanted.end => Err(Unanswered {
                    why: format!("it ends at offset {}", fetched.end),
                    may_pass: true,
                }),
                fetched => Ok(fetched),
            });
            let of = |why| format!("Kafka does not serve offset {offset}, though the backup has {wanted:?}: {why}");
            fetched.map(|fetched| fetched.map_err(of))
        };
        let start = match fetch(wanted.end, 0)? {
            Ok(fetched) => fetched.start,
            Err(why) => return Ok(Err(why)),
        };
        let mut records = 0;
        for (piece, is_exact) in files
            .iter()
            .flat_map(|files| files.pieces.iter().map(|piece| (piece, files.is_exact)))
        {
            let range = piece.range();
            if start > range.start {
                return Ok(Err(format!(
                    "Kafka begins at offset {start}, though the backup has {wanted:?}"
                )));
            }
            let mut served = Tally::new(range.clone());
            while let Some(offset) = served.next_offset() {
                let batches = match fetch(offset, FETCH[usize::from(self.sample)])? {
                    Ok(fetched) => fetched.batches,
                    Err(why) => return Ok(Err(why)),
                };
                progress(batches.len() as u64);
                match served.fetched(&batches) {
                    Ok(true) => {}
                    // Compaction has left nothing in the rest of the range.
                    Ok(false) => break,
                    Err(error) => return Ok(Err(format!("what Kafka serves from offset {offset} on: {error}"))),
                }
            }
            if is_exact && !served.is_like(piece) {
                return Ok(Err(match served.gaps() - piece.gaps() {
                    lost @ 1.. => format!("Kafka does not serve {lost} of the offsets {range:?} that the archive has"),
                    _ => format!("at offsets {range:?} Kafka serves other records than the archive has"),
                }));
            }
            records += served.records();
        }
        Ok(Ok(records))
    }
}
