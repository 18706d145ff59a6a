//! Appends records to the metadata log of a controller that is not running.
//!
//! The records continue the last epoch, as if its leader had written them before it stopped. That is safe only if no node has a later
//! batch, because two logs with the same offset and epoch must have the same record there. For the same reason the records follow from the
//! log and the [`Amendment`] alone. A controller that is behind first gets the batches that it lacks, as it would from its leader. If a
//! controller without the records is elected, the others drop them, like any that were not committed.
//!
//! # Fencing
//!
//! A new controller opens a session for every broker that is not fenced, and turns the broker's next start away until that session has
//! ended (`ClusterControlManager.activate`). Then it takes the brokers out of each ISR, one after the other. kbo writes down that result,
//! for the order in which each partition's leader leaves last:
//!
//! | Eligible leaders (KIP-966) | Leader | ISR | ELR and last known leader |
//! |---|---|---|---|
//! | off | none | the former leader | |
//! | on | none | empty | the former leader |
//!
//! So the former leader is elected in a new epoch once it is back, and it has every record that was acknowledged. Fencing the brokers alone
//! would not do: Kafka notes the last known leader only when an ISR becomes empty, and would by then have forgotten it.

#[cfg(test)]
mod tests;

use std::fs::File;
use std::io::{self, BufReader, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use kbo_core::ports::serving::{Amendment, Batches, LogEnd};
use kbo_disk::error::{At, Error};
use kbo_disk::folder::Folder;
use rustix::fs::{Mode, OFlags};

use super::log::{base_of, end_of_snapshot};
use super::records::TOPIC;
use super::{Image, read_in};
use crate::files::encoding::{batch, text, unsigned};
use crate::files::epochs::Epochs;
use crate::files::lock;
use crate::files::lock::DirLock;
use crate::files::segment::{HEADER, Header};

const DIR: &str = "__cluster_metadata-0";

/// The end of a log without batches.
const EMPTY: LogEnd = (-1, -1);

/// Records in a batch, which must stay below 8 MiB.
const AT_ONCE: usize = 1000;

/// Most bytes by which a controller catches up: over half an hour of a quiet cluster. As JSON they must fit into a message of 4 MiB.
const MOST_MISSING: u64 = 768 << 10;

/// The metadata log of a node that is not running.
pub struct RestingLog {
    log_dir: PathBuf,
    folder: Folder,
    /// The names of its segments, the last one first.
    segments: Vec<String>,
    /// Where its newest snapshot ends.
    snapshot: LogEnd,
}

/// The last complete batch of a segment, and the position after it.
type Tail = (Header, u64);

impl RestingLog {
    /// The log in one of a node's log dirs; `None` if they have none.
    ///
    /// # Errors
    /// Fails if Kafka has locked the log dir, or if it cannot be read.
    pub fn find<'a>(log_dirs: impl IntoIterator<Item = &'a Path>) -> Result<Option<Self>, Error> {
        for log_dir in log_dirs {
            let path = log_dir.join(DIR);
            let Some(folder) = Folder::open(&path, &path)? else {
                continue;
            };
            if lock::is_held(log_dir)? {
                return Err(Error::state(format!("Kafka is using {}", log_dir.display())));
            }
            let mut segments = folder.names()?;
            let snapshots = segments.iter().filter_map(|name| end_of_snapshot(name));
            let snapshot = snapshots.map(|(end, epoch)| (epoch, end.saturating_sub(1))).max();
            segments.retain(|name| base_of(name).is_some());
            segments.sort_by_key(|name| std::cmp::Reverse(base_of(name)));
            return Ok(Some(Self {
                log_dir: log_dir.to_owned(),
                folder,
                segments,
                snapshot: snapshot.unwrap_or(EMPTY),
            }));
        }
        Ok(None)
    }

    /// The latest end that a node's log can have once Kafka has recovered it.
    ///
    /// # Errors
    /// Fails if a segment cannot be read.
    pub fn end_of(log: Option<&Self>) -> Result<LogEnd, Error> {
        let Some(log) = log else { return Ok(EMPTY) };
        for name in &log.segments {
            if let Some((last, _)) = log.tail(name, i64::MAX)? {
                return Ok(end_after(&last).max(log.snapshot));
            }
        }
        Ok(log.snapshot)
    }

    /// The batches that lead from a log that ends at `from` to one that ends at `to`.
    ///
    /// # Errors
    /// Fails if one of them is not a prefix of this log, or if they are too far apart.
    pub fn between(&self, from: LogEnd, to: LogEnd) -> Result<Batches, Error> {
        let (mut bytes, mut reaches) = (Vec::new(), false);
        for name in &self.segments {
            let Some((last, end)) = self.tail(name, to.1)? else {
                continue;
            };
            reaches |= end_after(&last) == to;
            let common = self.tail(name, from.1)?;
            let start = common.as_ref().map_or(0, |(_, at)| *at);
            let length = end.saturating_sub(start);
            if !reaches || length.saturating_add(bytes.len() as u64) > MOST_MISSING {
                break;
            }
            let mut part = vec![0; usize::try_from(length).unwrap_or(0)];
            let file = self.open(name, OFlags::RDONLY)?;
            file.read_exact_at(&mut part, start)
                .at("read", self.folder.path(name))?;
            bytes.splice(..0, part);
            match common {
                Some((last, _)) if end_after(&last) == from => return Ok(Batches(bytes)),
                Some(_) => break,
                None => {}
            }
        }
        Err(self.refusal("does not continue that of the other controller, or is too far ahead of it"))
    }

    /// Appends the `missing` batches and then the records of the amendment, if the log ends at `end`. So a second call appends nothing.
    ///
    /// # Errors
    /// Fails if the log ends elsewhere, if Kafka has locked the log dir, or if the log cannot be read or written. It is then unchanged.
    pub fn amend(&self, end: LogEnd, missing: &Batches, amendment: &Amendment) -> Result<(), Error> {
        let _lock = DirLock::take(&self.log_dir)?;
        let elsewhere = || self.refusal("does not end with the batch that kbo has to continue");
        let name = self.segments.first().ok_or_else(elsewhere)?;
        let (log, path) = (self.open(name, OFlags::RDWR)?, self.folder.path(name));
        let (mut last, length) = self.tail(name, i64::MAX)?.ok_or_else(elsewhere)?;
        let is_whole = log.metadata().at("access", &path)?.len() == length;
        if end_after(&last) != end || !is_whole || self.snapshot > end || self.has_begun_epoch_after(end.0)? {
            return Err(elsewhere());
        }
        let mut append = || {
            let mut at = length;
            if !missing.0.is_empty() {
                log.write_all_at(&missing.0, at).at("append to", &path)?;
                (last, at) = self.tail(name, i64::MAX)?.ok_or_else(elsewhere)?;
            }
            let image = read_in(&self.log_dir)
                .map_err(|why| Error::Damaged(why.0))?
                .ok_or_else(elsewhere)?;
            let bytes = batches(&last, &records(&image, amendment));
            let written = log.write_all_at(&bytes, at).and_then(|()| log.sync_data());
            written.at("append to", &path)
        };
        append().inspect_err(|_| drop(log.set_len(length)))
    }

    /// A leader notes its epoch before it writes its first batch. Kafka would count appended records as part of that epoch.
    fn has_begun_epoch_after(&self, epoch: i32) -> Result<bool, Error> {
        let text = self.folder.read_small("leader-epoch-checkpoint", 32 << 20)?;
        let epochs =
            Epochs::parse(&String::from_utf8_lossy(&text.unwrap_or_default())).map_err(|why| Error::Damaged(why.0))?;
        Ok(epochs.last().is_some_and(|(last, _)| last > epoch))
    }

    /// The last batch of a segment that ends at or below this offset. It reads the whole segment, since an instant backup has no index.
    fn tail(&self, name: &str, offset: i64) -> Result<Option<Tail>, Error> {
        let file = self.open(name, OFlags::RDONLY)?;
        let scan = || -> io::Result<_> {
            let (length, mut at, mut tail) = (file.metadata()?.len(), 0, None);
            let (mut input, mut bytes) = (BufReader::with_capacity(1 << 16, &file), [0; HEADER]);
            while length - at >= HEADER as u64 {
                input.read_exact(&mut bytes)?;
                let header = Header::parse(&bytes);
                if !header.is_plausible() || header.total > length - at || header.last_offset > offset {
                    break;
                }
                input.seek_relative((header.total - HEADER as u64).cast_signed())?;
                at += header.total;
                tail = Some((header, at));
            }
            Ok(tail)
        };
        scan().at("read", self.folder.path(name))
    }

    fn open(&self, name: &str, access: OFlags) -> Result<File, Error> {
        // Kafka's user can put links here.
        let flags = OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let dir = rustix::fs::open(self.log_dir.join(DIR), flags | OFlags::DIRECTORY, Mode::empty());
        let file = dir.and_then(|dir| rustix::fs::openat(dir, name, flags | access, Mode::empty()));
        file.map(File::from).at("open", self.folder.path(name))
    }

    fn refusal(&self, what: &str) -> Error {
        Error::state(format!("the metadata log in {} {what}", self.log_dir.display()))
    }
}

fn end_after(batch: &Header) -> LogEnd {
    (batch.epoch, batch.last_offset)
}

/// Batches with these records that follow `last`, in its epoch and with its time.
fn batches(last: &Header, records: &[Vec<u8>]) -> Vec<u8> {
    let offsets = (last.last_offset.saturating_add(1)..i64::MAX).step_by(AT_ONCE);
    let batches = offsets.zip(records.chunks(AT_ONCE)).flat_map(|(offset, values)| {
        let pairs = Vec::from_iter(values.iter().map(|value| [None, Some(value.as_slice())]));
        batch(offset, last.epoch, 0, last.max_timestamp, &pairs)
    });
    batches.collect()
}

/// Kafka can start on any prefix of these records.
fn records(image: &Image, amendment: &Amendment) -> Vec<Vec<u8>> {
    let mut records = vec![];
    for topic in image.topics.values() {
        if let Some(ms) = amendment.retentions.get(&topic.name) {
            let (key, value) = (text("retention.ms"), text(&ms.to_string()));
            records.push(record(
                (4, 0),
                &[&TOPIC.to_be_bytes(), &text(&topic.name), &key, &value],
                &[],
            ));
        }
    }
    if let Some(next) = amendment.next_producer_id.filter(|next| *next > image.next_producer_id) {
        // Without a broker and its epoch, as in Kafka's own snapshots. Kafka takes any higher value from its log.
        records.push(record((15, 0), &[&[0xff; 4 + 8], &next.to_be_bytes()], &[]));
    }
    if amendment.fences {
        records.extend(without_leaders(image).chain(fenced(image)));
    }
    records
}

/// A `PartitionChangeRecord` for each partition that has a leader.
fn without_leaders(image: &Image) -> impl Iterator<Item = Vec<u8>> {
    const ISR: u8 = 0;
    const LEADER: u8 = 1;
    const ELR: u8 = 6;
    const LAST_KNOWN: u8 = 7;
    let has_elr = image.features.get("eligible.leader.replicas.version") > Some(&0);
    image.topics.iter().flat_map(move |(id, topic)| {
        let led = topic.partitions.iter().filter(|(_, one)| one.leader >= 0);
        led.map(move |(number, one)| {
            // A compact list begins with its length plus one.
            let (empty, only) = ([1], [&[2][..], &one.leader.to_be_bytes()].concat());
            let subject: [&[u8]; 2] = [&number.to_be_bytes(), id];
            let nobody = (-1_i32).to_be_bytes();
            if has_elr {
                let changes: [Tag<'_>; 4] = [(ISR, &empty), (LEADER, &nobody), (ELR, &only), (LAST_KNOWN, &only)];
                record((5, 2), &subject, &changes)
            } else {
                record((5, 0), &subject, &[(ISR, &only), (LEADER, &nobody)])
            }
        })
    })
}

/// A `BrokerRegistrationChangeRecord` for each broker that is not fenced, or the `FenceBrokerRecord` of Kafka before 3.3.
fn fenced(image: &Image) -> impl Iterator<Item = Vec<u8>> {
    let alive = image.brokers.iter().filter(|(_, broker)| !broker.fenced);
    alive.map(|(id, broker)| {
        let subject: [&[u8]; 2] = [&id.to_be_bytes(), &broker.epoch.to_be_bytes()];
        if image.features.contains_key("metadata.version") {
            record((17, 0), &subject, &[(0, &[1])])
        } else {
            record((7, 0), &subject, &[])
        }
    })
}

/// The number and the content of a tagged field.
type Tag<'a> = (u8, &'a [u8]);

/// The value of a metadata record of this kind and version.
fn record((kind, version): (u8, u8), fields: &[&[u8]], tags: &[Tag<'_>]) -> Vec<u8> {
    let mut value = [vec![1, kind, version], fields.concat(), unsigned(tags.len() as u64)].concat();
    for (tag, content) in tags {
        value.extend([&[*tag][..], &unsigned(content.len() as u64), content].concat());
    }
    value
}
