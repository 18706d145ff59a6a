//! Reads the files of the metadata log: a snapshot and the segments after it, batch by batch.

use std::io::{self, Read};
use std::path::Path;

use kbo_core::flaw::Defect;
use kbo_disk::regular;

use super::records::{self, Malformed, Mark, Reader};
use super::{Image, voters};
use crate::files::segment::{CODEC, CONTROL, HEADER, Header, stable_prefix};

/// Upper limit for a metadata batch. Kafka's own limit is 8 MiB.
const MAX_BATCH: usize = 64 << 20;

/// A file of `__cluster_metadata-0`.
pub struct Part<'a> {
    /// Without the directory, such as `<end offset>-<epoch>.checkpoint` for a snapshot.
    pub name: &'a str,
    /// Returns a reader from the file's first byte. Only called if the file is needed.
    pub open: &'a dyn Fn() -> io::Result<Box<dyn Read>>,
}

/// Reads the newest snapshot among the files and the segments after it.
///
/// # Errors
/// Fails if a file cannot be read or is not part of a metadata log. The text names the file. A truncated batch at the end
/// of the last segment is not an error: an unclean stop leaves one.
pub fn read(parts: &[Part<'_>]) -> Result<Image, Defect> {
    let mut image = Image {
        end: -1,
        ..Image::default()
    };
    let snapshot = parts
        .iter()
        .filter_map(|part| Some((end_of_snapshot(part.name)?, part)))
        .max_by_key(|(at, _)| *at);
    if let Some(((_, epoch), part)) = snapshot {
        image.epoch = epoch;
        file(&mut image, part, None)?;
    }
    // Offsets in a snapshot are independent of the log.
    let from = snapshot.map_or(0, |((end, _), _)| end);
    image.end = from - 1;
    let mut segments: Vec<(i64, &Part<'_>)> = parts
        .iter()
        .filter_map(|part| Some((base_of(part.name)?, part)))
        .collect();
    segments.sort_by_key(|(base, _)| *base);
    if let Some(gap) = gap(parts.iter().map(|part| part.name)) {
        return Err(gap.into());
    }
    // Segments that the snapshot covers completely are skipped.
    let first = segments.partition_point(|(base, _)| *base <= from).saturating_sub(1);
    for (_, part) in &segments[first..] {
        file(&mut image, part, Some(from))?;
    }
    Ok(image)
}

/// What the files with these names lack of the log's beginning. Kafka does not start without it.
pub fn gap<'a>(names: impl Iterator<Item = &'a str> + Clone) -> Option<String> {
    let covered = names
        .clone()
        .filter_map(end_of_snapshot)
        .max()
        .map_or(0, |(end, _)| end);
    let (base, name) = names.filter_map(|name| Some((base_of(name)?, name))).min()?;
    (base > covered)
        .then(|| format!("{name}: the segment begins at offset {base}, and no snapshot covers the offsets before it"))
}

/// Like [`read`], for files by name, each with what `open` needs to open it.
pub fn read_files<N: AsRef<str>, F: Copy, R: Read + 'static>(
    files: impl IntoIterator<Item = (N, F)>,
    open: impl Fn(F) -> io::Result<R> + Copy,
) -> Result<Image, Defect> {
    let opener = |(name, file)| (name, move || Ok(Box::new(open(file)?) as Box<dyn Read>));
    let files: Vec<(N, _)> = files.into_iter().map(opener).collect();
    let parts = files.iter().map(|(name, open)| (name.as_ref(), open));
    read(&Vec::from_iter(parts.map(|(name, open)| Part { name, open })))
}

/// Bytes at the start of a live segment that need not be read, because a snapshot among `names` covers them. Kafka writes a snapshot
/// every hour, but a segment grows for a week. These bytes are committed, so every copy of the segment has the same.
pub fn covered<'a>(segment: &Path, names: impl Iterator<Item = &'a str>) -> u64 {
    let find = || {
        let base = base_of(segment.file_name()?.to_str()?)?;
        let (end, _) = names.filter_map(end_of_snapshot).max()?;
        let (log, index) = (
            regular::open(segment).ok()?,
            regular::open(&segment.with_extension("index")).ok()?,
        );
        stable_prefix(&log, log.metadata().ok()?.len(), base, Some(&index), end).ok()?
    };
    // The last of those batches still tells the time.
    find().map_or(0, |stable| stable.tail_at)
}

/// Parses `<end offset>-<epoch>.checkpoint`.
pub(super) fn end_of_snapshot(name: &str) -> Option<(i64, i32)> {
    let (end, epoch) = name.strip_suffix(".checkpoint")?.split_once('-')?;
    Some((end.parse().ok()?, epoch.parse().ok()?))
}

pub(super) fn base_of(name: &str) -> Option<i64> {
    name.strip_suffix(".log")?.parse().ok()
}

/// Applies all batches of a file. In a segment, `from` is the first offset that counts.
fn file(image: &mut Image, part: &Part<'_>, from: Option<i64>) -> Result<(), Defect> {
    let said = |why: &dyn std::fmt::Display| format!("{}: {why}", part.name);
    let mut input = io::BufReader::with_capacity(1 << 16, (part.open)().map_err(|error| said(&error))?);
    // The image before the current transaction, in case it is aborted.
    let mut before: Option<Image> = None;
    loop {
        let mut head = [0; HEADER];
        // An unclean stop leaves preallocated space as a tail of zeros.
        if !fill(&mut input, &mut head).map_err(|error| said(&error))? || head == [0; HEADER] {
            return Ok(());
        }
        let (header, mut batch) = (Header::parse(&head), head.to_vec());
        let total = usize::try_from(header.total).unwrap_or(usize::MAX);
        if header.magic != 2 || !(HEADER..=MAX_BATCH).contains(&total) {
            return Err(said(&"it contains data that are not a record batch").into());
        }
        batch.resize(total, 0);
        if !fill(&mut input, &mut batch[HEADER..]).map_err(|error| said(&error))? {
            return Ok(());
        }
        if crc32c::crc32c(&batch[21..]) != header.crc {
            return Err(said(&"the checksum of a record batch is wrong").into());
        }
        self::batch(image, &header, &batch, from, &mut before).map_err(|error| said(&error))?;
    }
}

/// Returns false if the input ends first.
fn fill(input: &mut impl Read, buffer: &mut [u8]) -> io::Result<bool> {
    match input.read_exact(buffer) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(false),
        read => read.map(|()| true),
    }
}

fn batch(
    image: &mut Image,
    header: &Header,
    batch: &[u8],
    from: Option<i64>,
    before: &mut Option<Image>,
) -> Result<(), Malformed> {
    let (base, time) = (header.base_offset, header.max_timestamp);
    if header.attributes & CODEC != 0 {
        return Err(Malformed(
            "its batches are compressed, which is never the case in a metadata log",
        ));
    }
    image.time = image.time.max(time);
    image.epoch = image.epoch.max(header.epoch);
    // Control records are of the quorum itself: leaders, voters, the ends of a snapshot.
    let is_control = header.attributes & CONTROL != 0;
    let mut rest = Reader(&batch[HEADER..]);
    for _ in 0..header.count {
        let length = usize::try_from(rest.signed()?).map_err(|_| Malformed("a record has no length"))?;
        let mut record = Reader(rest.take(length)?);
        record.i8()?;
        record.signed()?;
        let offset = base.saturating_add(record.signed()?);
        let key = record.signed()?;
        let key = record.take(usize::try_from(key).unwrap_or(0))?;
        let value = usize::try_from(record.signed()?).map_err(|_| Malformed("a record has no value"))?;
        let value = record.take(value)?;
        if from.is_some_and(|from| offset < from) {
            continue;
        }
        if is_control {
            voters::apply(image, key, value)?;
            continue;
        }
        match records::apply(image, value, time)? {
            Mark::None => {}
            Mark::Begin => *before = Some(image.clone()),
            Mark::End => *before = None,
            Mark::Abort => {
                if let Some(before) = before.take() {
                    *image = Image {
                        time: image.time,
                        epoch: image.epoch,
                        ..before
                    };
                }
            }
        }
        if from.is_some() {
            image.end = image.end.max(offset);
        }
    }
    Ok(())
}
