//! Reads the records of a topic.

use std::collections::BTreeMap;
use std::ops::Range;

use kbo_core::ports::topics::PartitionName;
use kbo_core::topics::{ClusterContents, Held, Replica, is_internal};
use kbo_disk::error::Error;
use kbo_kafka::files::records::{Entry, Record, records};
use kbo_kafka::files::rules::segment_file;
use kbo_kafka::files::segment::{CONTROL, HEADER, Header, Keep, RecordBatch, TRANSACTIONAL, Verifier};

use super::look::within;
use super::opened::{Files, Opened, Watch};

/// Which records of a topic to read.
#[derive(Debug, Clone)]
pub struct Chosen {
    /// Name of the topic to read.
    pub topic: String,
    /// One partition; `None` for all.
    pub partition: Option<i32>,
    /// Offsets, without the end.
    pub offsets: Range<i64>,
    /// Times in milliseconds since 1970, without the end. If set, records without a time are left out.
    pub times: Option<Range<i64>>,
    /// Only records with this key.
    pub key: Option<Vec<u8>>,
    /// Leave out what a consumer with `read_committed` does not see: aborted transactions, and everything since the beginning of an open
    /// one.
    pub committed_only: bool,
    /// Whether the partitions come in the order of their numbers, and not in that of the store. It takes more passes.
    pub by_number: bool,
}

impl Chosen {
    /// Every record of a topic.
    pub fn all_of(topic: &str) -> Self {
        Self {
            topic: topic.to_owned(),
            partition: None,
            offsets: 0..i64::MAX,
            times: None,
            key: None,
            committed_only: false,
            by_number: false,
        }
    }
}

/// Takes a partition and one of its records. Returns whether more are wanted.
type Take<'a> = dyn FnMut(i32, &Record<'_>) -> Result<bool, Error> + Send + 'a;

/// Reads records in the order of their offsets, one partition after the other. Archives and segments without wanted records are left out,
/// and memory holds a batch at a time.
///
/// # Errors
/// Fails if records are damaged, or an archive cannot be read; and with the errors of `take`.
pub fn cat(
    backup: &dyn Opened,
    contents: &ClusterContents,
    chosen: &Chosen,
    watch: &Watch<'_>,
    take: &mut Take<'_>,
) -> Result<(), Error> {
    let replicas = contents.topics.get(&chosen.topic).into_iter();
    let replicas = replicas.flat_map(|topic| topic.partitions.values().filter_map(|one| one.held.as_ref()));
    let is_chosen = |held: &&Held| chosen.partition.is_none_or(|wanted| wanted == held.replica.partition);
    let has_records = |held: &&Held| held.replica.start < held.replica.end;
    let mut wanted = Vec::from_iter(replicas.filter(is_chosen).filter(has_records));
    if !chosen.by_number {
        wanted.sort_by_key(|held| &held.source);
    }
    let mut reader = RecordReader {
        chosen,
        replicas: BTreeMap::new(),
        segment: None,
        take,
        is_over: false,
    };
    let shares_pass = |one: &&Held, next: &&Held| {
        one.source == next.source && (!chosen.by_number || precedes(&one.replica, &next.replica))
    };
    for pass in wanted.chunk_by(shares_pass) {
        let Some(archive) = backup
            .manifest()
            .archives
            .iter()
            .find(|archive| archive.name == pass[0].source)
        else {
            continue;
        };
        let replicas = pass.iter().map(|held| &held.replica);
        let folders: Vec<String> = replicas.clone().map(|replica| replica.folder.clone()).collect();
        reader.replicas = replicas
            .map(|replica| (replica.folder.as_str(), Visible::of(replica, chosen)))
            .collect();
        match backup.read(archive, Some(&folders), &mut reader, watch) {
            Err(Error::Interrupted) if reader.is_over => return Ok(()),
            read => read.map_err(|error| within(archive, error))?,
        }
    }
    Ok(())
}

/// Whether every store has a replica before the one with the next number. Some sort the folders of a log dir by name, others by number.
fn precedes(one: &Replica, next: &Replica) -> bool {
    let [one, next] = [one, next].map(|replica| replica.folder.rsplit_once('/').unwrap_or(("", &replica.folder)));
    one.0 == next.0 && one.1 < next.1
}

/// Counts the records that the users' partitions have before their starts.
///
/// # Errors
/// As for [`cat`].
pub fn hidden_records(
    backup: &dyn Opened,
    mut contents: ClusterContents,
    watch: &Watch<'_>,
) -> Result<BTreeMap<PartitionName, u64>, Error> {
    let mut starts = vec![];
    for (topic, partitions) in contents.topics.iter_mut().filter(|(name, _)| !is_internal(name)) {
        for held in partitions.partitions.values_mut().filter_map(|one| one.held.as_mut()) {
            let replica = &mut held.replica;
            if replica.segments.first().is_some_and(|first| first.base < replica.start) {
                starts.push((
                    PartitionName::new(topic, replica.partition),
                    std::mem::take(&mut replica.start),
                ));
            }
        }
    }
    let mut counts = BTreeMap::new();
    for (name, start) in starts {
        let chosen = Chosen {
            partition: Some(name.number),
            offsets: 0..start,
            ..Chosen::all_of(&name.topic)
        };
        cat(backup, &contents, &chosen, watch, &mut |_, _| {
            *counts.entry(name.clone()).or_default() += 1;
            Ok(true)
        })?;
    }
    Ok(counts)
}

/// The part of a replica that is shown.
struct Visible<'a> {
    replica: &'a Replica,
    offsets: Range<i64>,
    /// First and last offsets of aborted transactions, by producer.
    aborted: BTreeMap<i64, Vec<(i64, i64)>>,
}

impl<'a> Visible<'a> {
    fn of(replica: &'a Replica, chosen: &Chosen) -> Self {
        let mut aborted: BTreeMap<i64, Vec<(i64, i64)>> = BTreeMap::new();
        let mut end = replica.end;
        if chosen.committed_only {
            end = replica.last_stable();
            for transaction in &replica.aborted {
                let of_producer = aborted.entry(transaction.producer).or_default();
                of_producer.push((transaction.first, transaction.last));
            }
        }
        Self {
            replica,
            offsets: chosen.offsets.start.max(replica.start)..chosen.offsets.end.min(end),
            aborted,
        }
    }

    /// Whether a segment may contain wanted records.
    fn has(&self, base: i64, times: Option<&Range<i64>>) -> bool {
        let segments = &self.replica.segments;
        let at = segments.partition_point(|segment| segment.base < base);
        let end = segments.get(at + 1).map_or(i64::MAX, |next| next.base);
        let latest = segments.get(at).and_then(|segment| segment.latest);
        let is_in_time = latest.zip(times).is_none_or(|(latest, times)| latest >= times.start);
        is_in_time && end > self.offsets.start && base < self.offsets.end
    }

    /// Whether a batch contains records that consumers see.
    fn shows(&self, batch: &RecordBatch<'_>) -> bool {
        let is_in_range = batch.last >= self.offsets.start;
        let Ok(header) = <&[u8; HEADER]>::try_from(batch.header) else {
            return is_in_range;
        };
        let header = Header::parse(header);
        let is_aborted = header.attributes & TRANSACTIONAL != 0
            && self.aborted.get(&header.producer).is_some_and(|transactions| {
                let mut transactions = transactions.iter();
                transactions.any(|(first, last)| (*first..=*last).contains(&batch.first))
            });
        is_in_range && batch.first < self.offsets.end && header.attributes & CONTROL == 0 && !is_aborted
    }
}

struct RecordReader<'a, 't> {
    chosen: &'a Chosen,
    /// The replicas of the current archive, by folder.
    replicas: BTreeMap<&'a str, Visible<'a>>,
    /// The folder of the segment that is passing.
    segment: Option<(String, Verifier)>,
    take: &'t mut Take<'t>,
    /// Whether no more records are wanted.
    is_over: bool,
}

impl Files for RecordReader<'_, '_> {
    fn begin(&mut self, path: &str, _: u64) -> Result<bool, Error> {
        let (folder, file) = path.rsplit_once('/').unwrap_or(("", path));
        let (Some(visible), Some((base, "log"))) = (self.replicas.get(folder), segment_file(file)) else {
            return Ok(false);
        };
        let is_wanted = visible.has(base, self.chosen.times.as_ref());
        self.segment = is_wanted.then(|| (folder.to_owned(), Verifier::default().keeping(Keep::All)));
        Ok(is_wanted)
    }

    fn content(&mut self, bytes: &[u8]) -> Result<(), Error> {
        let Self {
            chosen,
            replicas,
            segment: Some((folder, verifier)),
            take,
            is_over,
        } = self
        else {
            return Ok(());
        };
        let Some(visible) = replicas.get(folder.as_str()) else {
            return Ok(());
        };
        let mut each = |entry: &Entry<'_>| {
            if !is_wanted(chosen, &visible.offsets, &entry.record) {
                return Ok(());
            }
            let partition = visible.replica.partition;
            let record = entry.decode().map_err(|error| match error {
                Error::State { what, hint } => Error::State {
                    what: format!("{}-{partition}: {what}", chosen.topic),
                    hint,
                },
                error => error,
            })?;
            match take(partition, &record)? {
                true => Ok(()),
                false => {
                    *is_over = true;
                    Err(Error::Interrupted)
                }
            }
        };
        let mut read = Ok(());
        verifier.feed_each(bytes, &mut |batch| {
            if read.is_ok() && visible.shows(&batch) {
                read = records(&batch, &mut each);
            }
        });
        read
    }

    fn end(&mut self) -> Result<(), Error> {
        let Some((folder, verifier)) = self.segment.take() else {
            return Ok(());
        };
        // A torn write at the end, left by an unclean stop, is not a record.
        match verifier.finish_unclean() {
            Some(damage) => Err(Error::Damaged(format!("{folder}: {damage}"))),
            None => Ok(()),
        }
    }
}

fn is_wanted(chosen: &Chosen, offsets: &Range<i64>, record: &Record<'_>) -> bool {
    let is_in_time = |times: &Range<i64>| record.timestamp.is_some_and(|time| times.contains(&time));
    offsets.contains(&record.offset)
        && chosen.times.as_ref().is_none_or(is_in_time)
        && chosen.key.as_ref().is_none_or(|key| record.key == Some(key.as_slice()))
}
