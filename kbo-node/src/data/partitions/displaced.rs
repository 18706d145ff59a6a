//! Finds the replicas that a run has taken out of the log dirs, compares them with the live ones, and stages them again.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufReader, Read};
use std::ops::Range;
use std::path::PathBuf;

use kbo_core::ids::RunId;
use kbo_core::inventory::DirSpec;
use kbo_core::ports::serving::DisplacedReplica;
use kbo_core::ports::topics::{PartitionName, StagedPartition};
use kbo_disk::error::{At, Error};
use kbo_disk::folder::Folder;
use kbo_kafka::files::segment::{CONTROL, HEADER, Header};

use super::aside::{DELETED, UNDONE, kept_folder, of_clients};
use super::fit::SHORTEST;
use super::{LogDir, REPLACED, WORK, log_size, open, segments, size_from};
use crate::data::previous_name::Why;
use crate::data::work::Place;
use crate::data::{previous_data, previous_name};

/// The replicas with records that a run has displaced. If it `compares`, each says what the live partition lacks of it.
///
/// # Errors
/// Fails if one of them, or a live partition, cannot be read.
pub fn displaced(run: &RunId, compares: bool, dirs: &[DirSpec]) -> Result<Vec<DisplacedReplica>, Error> {
    let mut all = vec![];
    for spec in dirs {
        for (mut replica, path) in find(run, spec)? {
            let mut kept = Batches::of(open(&path)?)?;
            if compares {
                compare(&mut replica, &mut kept, dirs)?;
            } else {
                // The newest segment may be empty.
                kept.segments.truncate(2);
                while let Some(batch) = kept.next()? {
                    replica.end = batch.offsets.end;
                }
            }
            all.push(replica);
        }
    }
    Ok(all)
}

/// Checks that the live partitions have all records that the run has displaced.
///
/// # Errors
/// Fails with the folders that keep others.
pub fn check_undone(run: &RunId, dirs: &[DirSpec]) -> Result<(), Error> {
    let lacking = displaced(run, true, dirs)?
        .into_iter()
        .filter(|one| one.lacking.is_some());
    let folders: Vec<String> = lacking.map(|one| one.folder).collect();
    if folders.is_empty() {
        return Ok(());
    }
    Err(Error::state(format!(
        "records that the topics lack are kept in {}",
        folders.join(", ")
    )))
}

/// Stages copies of replicas that the run `of` has displaced. Their open transactions are aborted, unless the live partition has
/// their commit.
///
/// # Errors
/// Fails if one of them is not there, or cannot be copied.
pub fn stage_displaced(run: &RunId, of: &RunId, partitions: &[StagedPartition], dirs: &[DirSpec]) -> Result<(), Error> {
    let mut left: Vec<&StagedPartition> = partitions.iter().collect();
    for spec in dirs {
        for dir in LogDir::create(run, std::slice::from_ref(spec))? {
            let mut ready = vec![];
            for (replica, path) in find(of, spec)? {
                for wanted in left.extract_if(.., |wanted| wanted.folder == replica.folder) {
                    let kept = open(&path)?;
                    let commits = committed_since(&kept, &replica.name, dirs)?;
                    ready.push(dir.stage_copy(&kept, wanted.name.clone(), wanted.start, Some(&commits))?);
                }
            }
            dir.finish(ready)?;
        }
    }
    match left.first() {
        Some(missing) => Err(Error::state(format!("{} is no longer kept", missing.folder))),
        None => Ok(()),
    }
}

/// The displaced replicas of one log dir, each with its path.
fn find(run: &RunId, spec: &DirSpec) -> Result<Vec<(DisplacedReplica, PathBuf)>, Error> {
    let place = Place::of(spec)?;
    let kept = kept_folder(&place, run)?;
    let (deleted, undone) = (kept.join(DELETED), kept.join(UNDONE));
    let mut parents = vec![
        deleted.clone(),
        undone.clone(),
        kept.join(REPLACED),
        place.folder(run).join(WORK).join(REPLACED),
        // Other nodes may have undone this restore alone, and have kept single partitions.
        previous_name::path(&place, run, Why::Asked),
    ];
    let mut found = vec![];
    while let Some(path) = parents.pop() {
        let Some(parent) = Folder::open(&path, &path)? else {
            continue;
        };
        if crate::data::tails::LogDir::parked(&path)?.is_some() {
            return Err(Error::state(format!(
                "{} shares segments with the live data, for lack of room: its partitions cannot be read on their own",
                previous_data::label(spec, &place, &path)
            )));
        }
        for entry in parent.names()? {
            let name = match entry.rsplit_once('.') {
                _ if path != undone => &entry,
                Some((name, _tag)) => name,
                None => {
                    parents.push(path.join(entry));
                    continue;
                }
            };
            let Some(name) = of_clients(name) else { continue };
            let mut replica = DisplacedReplica::new(name, previous_data::label(spec, &place, &path.join(&entry)));
            (replica.is_deleted, replica.bytes) = (path == deleted, log_size(&parent, &entry)?);
            found.extend((replica.bytes > 0).then(|| (replica, path.join(entry))));
        }
    }
    Ok(found)
}

/// Looks for every batch in the live partition. Equal ends prove nothing: Kafka gives the offsets of lost records to new ones.
fn compare(replica: &mut DisplacedReplica, kept: &mut Batches, dirs: &[DirSpec]) -> Result<(), Error> {
    let mut live = live(&replica.name, dirs)?;
    let mut next_live = || live.as_mut().map_or(Ok(None), Batches::next);
    let mut other = next_live()?;
    while let Some(batch) = kept.next()? {
        while other
            .as_ref()
            .is_some_and(|other| other.offsets.start < batch.offsets.start)
        {
            other = next_live()?;
        }
        replica.end = batch.offsets.end;
        if other
            .as_ref()
            .is_none_or(|other| other.offsets != batch.offsets || other.header != batch.header)
        {
            replica.lacking.get_or_insert(batch.offsets).end = replica.end;
            replica.checksum = crc32c::crc32c_append(replica.checksum, &batch.header);
        }
    }
    replica.bytes = size_from(
        &kept.folder,
        replica.lacking.as_ref().map_or(0, |lacking| lacking.start),
    )?;
    Ok(())
}

fn live(name: &PartitionName, dirs: &[DirSpec]) -> Result<Option<Batches>, Error> {
    for spec in dirs {
        if let Some(folder) = open(&Place::of(spec)?.live)?.folder(&name.to_string())? {
            return Batches::of(folder).map(Some);
        }
    }
    Ok(None)
}

/// The producers whose first transaction to end after the last write to `kept` was committed. Its marker went to the log that had taken
/// this one's place. Markers and files both have the time of a broker's clock.
fn committed_since(kept: &Folder, name: &PartitionName, dirs: &[DirSpec]) -> Result<Vec<i64>, Error> {
    let (Some(mut live), Some(newest)) = (live(name, dirs)?, segments(kept)?.pop()) else {
        return Ok(vec![]);
    };
    let written = kept.look(&newest)?.map_or(0, |stat| stat.st_mtime);
    let mut endings = BTreeMap::new();
    while let Some(batch) = live.next()? {
        if let Some((header, commits)) = batch.marker.filter(|(header, _)| header.max_timestamp / 1000 > written) {
            endings.entry(header.producer).or_insert(commits);
        }
    }
    endings.retain(|_, commits| *commits);
    Ok(endings.into_keys().collect())
}

struct Batch {
    offsets: Range<i64>,
    /// With the checksum of its records, and without its leader epoch, which an undo may reset.
    header: Vec<u8>,
    /// If it ends a transaction: its header, and whether it commits.
    marker: Option<(Header, bool)>,
}

/// Reads the headers of a partition's batches, while Kafka may append to it.
struct Batches {
    folder: Folder,
    /// Those that are not opened yet, newest first.
    segments: Vec<String>,
    /// The open one, with the bytes that are left of it.
    current: Option<(BufReader<File>, u64)>,
}

impl Batches {
    fn of(folder: Folder) -> Result<Self, Error> {
        let segments = segments(&folder)?.into_iter().rev().collect();
        Ok(Self {
            folder,
            segments,
            current: None,
        })
    }

    fn next(&mut self) -> Result<Option<Batch>, Error> {
        loop {
            if let Some(batch) = self.next_in_segment().at("read", self.folder.label())? {
                return Ok(Some(batch));
            }
            let Some(name) = self.segments.pop() else {
                return Ok(None);
            };
            let opened = self.folder.read(&name)?;
            self.current = opened.map(|(file, stat)| (BufReader::new(file), stat.st_size.cast_unsigned()));
        }
    }

    fn next_in_segment(&mut self) -> std::io::Result<Option<Batch>> {
        let Some((mut reader, left)) = self.current.take() else {
            return Ok(None);
        };
        let within = |length: u64| usize::try_from(length).map_or(HEADER, |length| length.min(HEADER));
        let mut bytes = [0; HEADER];
        reader.read_exact(&mut bytes[..within(left)])?;
        let header = Header::parse(&bytes);
        // Kafka has not acknowledged what it has not finished writing.
        if !(SHORTEST..=left).contains(&header.total) {
            return Ok(None);
        }
        // A marker has one record, whose ninth byte is the end of its key: 1 for a commit.
        let is_marker = header.magic == 2 && header.attributes & CONTROL != 0 && header.total >= HEADER as u64 + 9;
        let record = &mut [0; 9][..if is_marker { 9 } else { 0 }];
        reader.read_exact(record)?;
        reader.seek_relative(header.total.cast_signed() - ((within(left) + record.len()) as u64).cast_signed())?;
        self.current = Some((reader, left - header.total));
        let (last, from) = if header.magic < 2 {
            (header.base_offset, 12)
        } else {
            (header.last_offset, 16)
        };
        if let Some(kind) = record.last() {
            // A restore changes the epochs of a marker, and with them its checksum. What counts is how it ends the transaction.
            bytes[17..21].fill(*kind);
            bytes[51..53].fill(0);
        }
        Ok(Some(Batch {
            offsets: header.base_offset..last.saturating_add(1),
            header: bytes[from..within(header.total)].to_vec(),
            marker: record.last().map(|kind| (header, *kind == 1)),
        }))
    }
}
