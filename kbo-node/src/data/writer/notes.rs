//! Decides what a backup does not read again. docs/contributing/kafka-files.md says why each rule is safe.
//!
//! A backup leaves a [`Note`] on each sound segment and closed index, and one [`Round`] for the archive. Notes only save time: whatever
//! is missing, cannot be parsed or does not fit means that the file is read.

use std::io::{self, Read};

use jiff::Timestamp;
use kbo_archive::format::chunked::Chunk;
use kbo_core::manifest::Sha256;
use kbo_core::ports::stream::PreviousFile;
use kbo_disk::hash::{HashStream, measure_each};
use kbo_kafka::files::indexer::SegmentScan;
use kbo_kafka::files::segment::LastBatch;
use serde::{Deserialize, Serialize};

use super::content::Content;
use crate::data::origin::Inodes;
use crate::data::snapshot::index::{Check, Entry, Inode, Kind};

/// Rises when notes change their shape or meaning, or when segments are checked for more. The next backup then reads everything.
const FORMAT: u32 = 1;

/// Seconds within which every byte is read again.
const WEEK: u64 = 7 * 24 * 3600;

/// A smaller file costs less to read than to note.
const SMALLEST: u64 = 4 << 10;

/// Of a segment that has grown, at least so many bytes before the new ones are compared with the previous backup.
const OVERLAP: u64 = 256 << 10;

/// Every backup ends a chunk. So many within the overlap are merged, or a slow partition would collect thousands.
const MERGED: usize = 64;

/// Whether a file gets a note. Indexes that are in use do not: Kafka writes them through a mapping, which may leave their time as it is.
pub(super) fn is_noted(entry: &Entry) -> bool {
    let Kind::File { link, records, .. } = &entry.kind else {
        return false;
    };
    let is_closed = link
        .as_ref()
        .is_some_and(|link| matches!(link.check, Check::Unmodified { .. }));
    (*records || is_closed) && entry.len() >= SMALLEST
}

/// How far the rolling share has come. Chunks lie on a circle by the first bytes of their hash, and each backup reads the next arc.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Round {
    format: u32,
    /// The start of the run, by the central machine's clock.
    time: Timestamp,
    /// Where the next arc begins.
    next: u32,
}

/// The arc that one backup reads again.
#[derive(Debug, Clone, Copy)]
pub(super) struct Share {
    from: u32,
    length: u32,
}

impl Round {
    /// The round after a backup at `time` that reads this share, or everything.
    pub(super) fn after(share: Option<Share>, time: Timestamp) -> Self {
        Self {
            format: FORMAT,
            time,
            next: share.map_or(0, |share| share.from.wrapping_add(share.length)),
        }
    }

    /// The share of the next backup: one of as many as fit into a week at this pace. `None` if it has to read everything.
    pub(super) fn share(&self, now: Timestamp) -> Option<Share> {
        let pause = u64::try_from(now.duration_since(self.time).as_secs()).ok()?;
        let backups = WEEK.checked_div(pause)?.max(1);
        let length = u32::try_from((1_u64 << 32).div_ceil(backups)).ok()?;
        (self.format == FORMAT).then_some(Share {
            from: self.next,
            length,
        })
    }
}

impl Share {
    fn has(self, Sha256([a, b, c, d, ..]): Sha256) -> bool {
        u32::from_be_bytes([a, b, c, d]).wrapping_sub(self.from) < self.length
    }
}

/// What is known of a file before it is read.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Stamp {
    file: Inode,
    /// Its directory. A restore may keep the file and truncate it, but makes a new directory.
    folder: Inode,
    size: u64,
    mtime: Timestamp,
    /// Hash of what the check and the scan of a segment have taken over from earlier segments.
    premise: String,
}

impl Stamp {
    pub(super) fn of(entry: &Entry, folder: Inode, premise: &impl Serialize) -> Option<Self> {
        let mut hash = HashStream::new(io::sink());
        serde_json::to_writer(&mut hash, premise).ok()?;
        Some(Self {
            file: entry.inode?,
            folder,
            size: entry.len(),
            mtime: entry.mtime,
            premise: hex::encode(&hash.sha256().0[..12]),
        })
    }

    pub(super) fn inodes(&self) -> Inodes {
        (self.file, self.folder)
    }
}

/// What reading a file has yielded, besides its chunks.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Summary {
    Segment(LastBatch, Box<Option<SegmentScan>>),
    Other(Sha256),
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Note {
    pub(super) stamp: Stamp,
    pub(super) summary: Summary,
}

/// A file as an earlier backup has it.
pub(super) struct Earlier {
    pub(super) note: Note,
    chunks: Vec<Chunk>,
}

impl Earlier {
    pub(super) fn of(file: PreviousFile) -> Option<Self> {
        Some(Self {
            note: serde_json::from_str(&file.note).ok()?,
            chunks: file
                .chunks
                .into_iter()
                .map(|(id, length)| Chunk { id, length })
                .collect(),
        })
    }
}

/// The start of a file that the previous backup has.
pub(super) struct Known {
    /// Its length, which the summary covers.
    pub(super) size: u64,
    pub(super) summary: Summary,
    /// Its chunks, without those that are to be merged.
    pub(super) chunks: Vec<Chunk>,
}

impl Known {
    /// Compares a file with a backup that has read this very file, or that it was restored from. `None` if it has to be read, which also
    /// reports an error that has occurred here.
    pub(super) fn confirm(earlier: Earlier, now: &Stamp, content: &Content<'_>, share: Share) -> Option<Self> {
        let (Note { stamp: then, summary }, chunks) = (earlier.note, earlier.chunks);
        let mut known = Self {
            size: then.size,
            summary,
            chunks,
        };
        let is_untouched = (now.size, now.mtime) == (then.size, then.mtime);
        if now.premise != then.premise || known.skipped() != then.size {
            return None;
        }
        let fits = match &known.summary {
            Summary::Segment(last, _) => (is_untouched || now.size > then.size) && has(content, last, then.size),
            Summary::Other(_) => is_untouched,
        };
        let overlap = then.size.saturating_sub(if is_untouched { 0 } else { OVERLAP });
        let (mut due, mut small, mut end) = (vec![], 0, 0);
        for chunk in &known.chunks {
            let start = end;
            end += u64::from(chunk.length);
            small += usize::from(start >= overlap);
            if end > overlap || share.has(chunk.id) {
                due.push((chunk.id, start..end));
            }
        }
        if small >= MERGED {
            known.chunks.truncate(known.chunks.len() - small);
        }
        let hashes = fits.then(|| measure_each(due.iter().map(|(_, range)| content.range(range.clone()))))?;
        let found = hashes.into_iter().map(|read| read.ok().map(|(_, id)| id));
        found.eq(due.iter().map(|(id, _)| Some(*id))).then_some(known)
    }

    /// Bytes of the chunks.
    pub(super) fn skipped(&self) -> u64 {
        self.chunks.iter().map(|chunk| u64::from(chunk.length)).sum()
    }
}

/// Whether this batch is in its place within the first `size` bytes.
fn has(content: &Content<'_>, last: &LastBatch, size: u64) -> bool {
    let mut head = vec![0; last.head.len()];
    last.at < size && content.range(last.at..size).read_exact(&mut head).is_ok() && head == last.head
}
