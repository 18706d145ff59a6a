//! Makes the copy of a partition fit for a broker that has stopped cleanly, and so will trust every file of it.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufReader, Read, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

use kbo_core::ports::topics::StagedPartition;
use kbo_disk::error::{At, Error};
use kbo_disk::regular;
use kbo_kafka::files::rules::segment_file;
use kbo_kafka::files::segment::{CONTROL, HEADER, Header, array};

use super::producers::{Producers, has_transactions, rewind_marker};
use super::{open, tail};

/// Bytes of log between two entries of an index: Kafka's default of `index.interval.bytes`.
const INTERVAL: u64 = 4096;
/// The shortest message of any format, in bytes.
pub(super) const SHORTEST: u64 = 26;
/// Bytes of a control batch's record that tell how a transaction ended.
const MARKER: u64 = 32;
/// Bytes of a snapshot of producers: enough for five million of them.
const LONGEST_SNAPSHOT: u64 = 256 << 20;

/// What is known of a copy, and what it needs.
pub(super) struct Adjustment<'a> {
    /// Records before this offset are deleted.
    pub(super) start: i64,
    pub(super) resets_epochs: bool,
    pub(super) is_clean: bool,
    /// Producers whose open transaction is committed, while all others are aborted; `None` leaves them open.
    pub(super) commits: Option<&'a [i64]>,
    /// Everything from this offset on is removed.
    pub(super) cut: Option<i64>,
}

/// What the batches so far have shown.
#[derive(Default)]
struct Log {
    end: i64,
    /// Each leader epoch with its first offset.
    epochs: Vec<(i32, i64)>,
    producers: Producers,
    /// Where the last marker of each producer is: the base offset of its segment, its position and its size.
    markers: BTreeMap<i64, (i64, u64, usize)>,
}

impl Log {
    /// Makes the transactional producers fit any state of their coordinators. Returns whether there are any.
    fn rewind_producers(&mut self, dir: &Path) -> Result<bool, Error> {
        for (base, at, size) in self.markers.values() {
            let (path, mut marker) = (dir.join(format!("{base:020}.log")), vec![0; *size]);
            let rewound = File::options().read(true).write(true).open(&path).and_then(|file| {
                let modified = file.metadata()?.modified()?;
                file.read_exact_at(&mut marker, *at)?;
                rewind_marker(&mut marker);
                file.write_all_at(&marker, *at)?;
                file.set_modified(modified)
            });
            rewound.at("write", &path)?;
        }
        self.producers.rewind();
        Ok(!self.markers.is_empty())
    }
}

/// The content of a segment's indexes. They take half a percent of its size at most.
#[derive(Default)]
struct Indexes {
    base: i64,
    /// Bytes of whole batches so far.
    length: u64,
    /// Position of the last entry.
    indexed: u64,
    /// The latest time so far, and its offset if that is not in the index yet.
    latest: Option<(i64, Option<i64>)>,
    offsets: Vec<u8>,
    times: Vec<u8>,
    aborted: Vec<u8>,
}

impl<'a> Adjustment<'a> {
    /// For a partition from a backup.
    pub(super) fn of(partition: &'a StagedPartition) -> Self {
        Self {
            start: partition.start,
            resets_epochs: partition.resets_epochs,
            is_clean: partition.is_clean,
            commits: Some(&partition.commits),
            cut: partition.cut.filter(|cut| !cut.is_empty()).map(|cut| cut.offset),
        }
    }

    /// Changes the copy in `dir`. Returns its offsets.
    pub(super) fn apply(&self, dir: &Path) -> Result<Range<i64>, Error> {
        let mut names = open(dir)?.names()?;
        let refused = |why: &str| Error::State {
            what: format!("the copy of {} {why}", dir.file_name().unwrap_or_default().display()),
            hint: Some("choose another backup, or read the records with `kbo cat`"),
        };
        if names.iter().any(|name| name.ends_with(".swap")) {
            return Err(refused("was taken while compaction exchanged its segments"));
        }
        if let Some(end) = self.cut {
            tail::cut(dir, self.start, end)?;
            names = open(dir)?.names()?;
        }
        let segments = names.iter().filter_map(|name| segment_file(name));
        let bases: Vec<i64> = segments
            .filter_map(|(base, kind)| (kind == "log").then_some(base))
            .collect();
        let snapshots: Vec<_> = names
            .iter()
            .filter(|name| name.ends_with(".snapshot"))
            .map(|name| dir.join(name))
            .collect();

        let (mut log, mut is_changed) = (Log::default(), !self.is_clean || self.cut.is_some());
        for base in &bases {
            let path = dir.join(format!("{base:020}.log"));
            let is_last = Some(base) == bases.last();
            let mut indexes = Indexes {
                base: *base,
                ..Indexes::default()
            };
            log.end = log.end.max(*base);
            self.walk(&path, is_last, &mut log, &mut indexes).at("read", &path)?;
            if let Some(commits) = self.commits.filter(|_| is_last && log.producers.has_open()) {
                let epoch = log.epochs.last().map_or(0, |(epoch, _)| *epoch);
                let markers = log.producers.markers(log.end, epoch, commits);
                let file = File::options().append(true).open(&path);
                file.and_then(|mut file| file.write_all(&markers)).at("write", &path)?;
                self.walk(&path, is_last, &mut log, &mut indexes).at("read", &path)?;
                is_changed = true;
            }
            if is_changed {
                indexes.write(&path)?;
            }
        }

        // Without commits, the copy goes back into the history that it came from.
        if self.commits.is_some() {
            is_changed |= log.rewind_producers(dir)?;
        }
        match snapshots.last() {
            Some(path) => is_changed |= has_transactions(&regular::read(path, LONGEST_SNAPSHOT).at("read", path)?),
            None if self.is_clean && !log.producers.is_empty() => {
                return Err(refused(
                    "has no producer snapshot, although a clean stop writes one: files are missing",
                ));
            }
            None => {}
        }
        let write = |name: &str, bytes: &[u8]| fs::write(dir.join(name), bytes).at("write", dir.join(name));
        if is_changed {
            snapshots
                .iter()
                .try_for_each(|path| fs::remove_file(path).at("remove", path))?;
            write(&format!("{:020}.snapshot", log.end), &log.producers.snapshot())?;
        }
        let start = self.start.max(bases.first().copied().unwrap_or(0)).min(log.end);
        if self.resets_epochs {
            log.epochs = vec![(0, start)];
        }
        if is_changed || self.resets_epochs {
            let lines: Vec<String> = log
                .epochs
                .iter()
                .map(|(epoch, first)| format!("{epoch} {first}\n"))
                .collect();
            write(
                "leader-epoch-checkpoint",
                format!("0\n{}\n{}", lines.len(), lines.concat()).as_bytes(),
            )?;
        }
        Ok(start..log.end)
    }

    /// Reads the headers of a segment from where `indexes` end, and resets their epochs.
    fn walk(&self, path: &Path, is_last: bool, log: &mut Log, indexes: &mut Indexes) -> io::Result<()> {
        let file = File::options().read(true).write(true).open(path)?;
        let meta = file.metadata()?;
        let mut reader = BufReader::new(&file);
        reader.seek_relative(indexes.length.cast_signed())?;
        while indexes.length < meta.len() {
            let (at, left) = (indexes.length, meta.len() - indexes.length);
            let (mut bytes, mut record) = ([0; HEADER], vec![]);
            let read = usize::try_from(left).map_or(HEADER, |left| left.min(HEADER));
            reader.read_exact(&mut bytes[..read])?;
            let header = Header::parse(&bytes);
            let is_old = matches!(header.magic, 0 | 1) && header.total >= SHORTEST;
            if header.total > left || !(is_old || header.is_plausible()) {
                // Kafka's recovery cuts off what a running broker had not finished.
                if is_last && !self.is_clean {
                    file.set_len(at)?;
                    break;
                }
                return Err(io::Error::new(
                    io::ErrorKind::InvalidData,
                    format!("there is no record batch at byte {at}"),
                ));
            }
            let (last, time) = match header.magic {
                // These have their checksum where later formats have the epoch, and are never changed.
                0 => (header.base_offset, -1),
                1 => (header.base_offset, i64::from_be_bytes(array(&bytes, 18))),
                _ => {
                    if header.attributes & CONTROL != 0 {
                        (&mut reader)
                            .take(MARKER.min(header.total - HEADER as u64))
                            .read_to_end(&mut record)?;
                    }
                    if !record.is_empty() && header.total == (HEADER + record.len()) as u64 && header.producer >= 0 {
                        let place = (indexes.base, at, HEADER + record.len());
                        log.markers.insert(header.producer, place);
                    }
                    indexes
                        .aborted
                        .extend(log.producers.add(&bytes, &record).unwrap_or_default());
                    if self.resets_epochs && header.epoch > 0 {
                        file.write_all_at(&0_i32.to_be_bytes(), at + 12)?;
                    } else if header.epoch > log.epochs.last().map_or(-1, |(epoch, _)| *epoch) {
                        log.epochs.push((header.epoch, header.base_offset));
                    }
                    (header.last_offset, header.max_timestamp)
                }
            };
            indexes.add(last, time, header.total);
            log.end = log.end.max(last.saturating_add(1));
            reader.seek_relative(header.total.cast_signed() - ((read + record.len()) as u64).cast_signed())?;
        }
        // Kafka's retention uses this time if the records have no timestamps.
        file.set_modified(meta.modified()?)
    }
}

impl Indexes {
    /// Notes a batch, as `LogSegment.recover` does.
    fn add(&mut self, last: i64, time: i64, bytes: u64) {
        if time > self.latest.map_or(-1, |(latest, _)| latest) {
            self.latest = Some((time, Some(last)));
        }
        if self.length - self.indexed > INTERVAL
            && let (Some(offset), Ok(position)) = (self.relative(last), i32::try_from(self.length))
        {
            self.offsets
                .extend([offset, position].map(i32::to_be_bytes).as_flattened());
            self.add_time();
            self.indexed = self.length;
        }
        self.length += bytes;
    }

    fn relative(&self, offset: i64) -> Option<i32> {
        i32::try_from(offset.checked_sub(self.base)?).ok()
    }

    fn add_time(&mut self) {
        if let Some((time, Some(offset))) = self.latest
            && let Some(offset) = self.relative(offset)
        {
            self.times.extend(time.to_be_bytes());
            self.times.extend(offset.to_be_bytes());
            self.latest = Some((time, None));
        }
    }

    /// Writes them beside the segment.
    fn write(mut self, segment: &Path) -> Result<(), Error> {
        // Kafka takes the segment's latest time from the last entry.
        self.add_time();
        for (kind, bytes) in [
            ("index", self.offsets),
            ("timeindex", self.times),
            ("txnindex", self.aborted),
        ] {
            let path = segment.with_extension(kind);
            if kind != "txnindex" || !bytes.is_empty() || path.exists() {
                fs::write(&path, bytes).at("write", &path)?;
            }
        }
        Ok(())
    }
}
