//! The index of an archive: what it holds of Kafka's data, as compressed lines of JSON.

use std::collections::HashMap;
use std::io::{self, BufRead, BufReader, Read, Write};

use kbo_core::topics::{Holdings, Metadata, Replica};
use kbo_disk::error::Error;
use serde::{Deserialize, Serialize};

use super::checkpoint;

/// Longest index that is read: enough for a million partitions.
pub const LONGEST: u64 = 1 << 30;
/// Its longest line, which has the metadata of all of them.
const LONGEST_LINE: u64 = 128 << 20;

/// The time that a broker may take between looking at its first offsets and writing their checkpoint, in milliseconds.
pub const CHECKPOINTING: i64 = 1000;

/// A line of the index.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Line {
    /// The `node.id`.
    Node(Option<i32>),
    Replica(Box<Replica>),
    /// A checkpoint file of a log dir, as it is.
    Offsets {
        of: Offsets,
        text: String,
        /// When it was written, in milliseconds since 1970.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        modified: Option<i64>,
    },
    Metadata(Metadata),
}

/// Which offsets a checkpoint file has, and the log dir that it is in: `""`, or its number in the archive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Offsets {
    HighWatermarks(String),
    Starts(String),
}

impl Offsets {
    /// For a file directly in a log dir.
    pub(super) fn of(folder: &str, file: &str) -> Option<Self> {
        let is_log_dir = folder.bytes().all(|c| c.is_ascii_digit());
        match file {
            "replication-offset-checkpoint" if is_log_dir => Some(Self::HighWatermarks(folder.to_owned())),
            "log-start-offset-checkpoint" if is_log_dir => Some(Self::Starts(folder.to_owned())),
            _ => None,
        }
    }
}

/// Writes an index line by line. If that fails, the archive gets no index; it is complete without one.
#[derive(Default)]
pub(super) struct Lines {
    compressed: Option<zstd::Encoder<'static, Vec<u8>>>,
    has_failed: bool,
}

impl Lines {
    pub(super) fn add(&mut self, line: &Line) {
        if self.has_failed {
            return;
        }
        if let Err(error) = self.write(line) {
            tracing::warn!("cannot index the topics of the archive: {error}");
            self.has_failed = true;
        }
    }

    fn write(&mut self, line: &Line) -> io::Result<()> {
        let compressed = match &mut self.compressed {
            Some(compressed) => compressed,
            None => {
                let mut encoder = zstd::Encoder::new(vec![], 3)?;
                encoder.include_checksum(true)?;
                self.compressed.insert(encoder)
            }
        };
        serde_json::to_writer(&mut *compressed, line)?;
        compressed.write_all(b"\n")
    }

    pub(super) fn finish(self) -> Vec<u8> {
        let compressed = self.compressed.filter(|_| !self.has_failed);
        compressed
            .and_then(|compressed| compressed.finish().ok())
            .unwrap_or_default()
    }
}

pub fn too_long() -> Error {
    Error::state("the index of topics is longer than 1 GiB, or has a line of more than 128 MiB")
}

/// Parses an index.
///
/// # Errors
/// [`Error::Damaged`] if it is damaged.
pub fn parse(index: &[u8]) -> Result<Holdings, Error> {
    let damaged = |error: &dyn std::fmt::Display| Error::Damaged(format!("the index of topics is damaged: {error}"));
    let text = zstd::Decoder::with_buffer(index).map_err(|error| damaged(&error))?;
    let mut text = BufReader::new(text).take(LONGEST);
    let (mut holdings, mut offsets) = (Holdings::default(), vec![]);
    let mut line = vec![];
    loop {
        let read = (&mut text).take(LONGEST_LINE).read_until(b'\n', &mut line);
        match read.map_err(|error| damaged(&error))? as u64 {
            0 => break,
            length if length == LONGEST_LINE || text.limit() == 0 => return Err(too_long()),
            _ => {}
        }
        match serde_json::from_slice(&line).map_err(|error| damaged(&error))? {
            Line::Node(id) => holdings.node = id.or(holdings.node),
            Line::Replica(replica) => holdings.replicas.push(*replica),
            Line::Offsets { of, text, modified } => offsets.push((of, text, modified)),
            Line::Metadata(metadata) => holdings.metadata = Some(metadata),
        }
        line.clear();
    }
    let (mut high_watermarks, mut starts) = (HashMap::new(), HashMap::new());
    let mut checkpointed = HashMap::new();
    for (of, text, modified) in offsets {
        // Kafka leaves an empty file until there is something to write. `verify --deep` reports a damaged one.
        let offsets = checkpoint::Offsets::parse(&text).unwrap_or_default();
        match of {
            Offsets::HighWatermarks(dir) => high_watermarks.insert(dir, offsets),
            Offsets::Starts(dir) => {
                checkpointed.extend(modified.map(|time| (dir.clone(), time)));
                starts.insert(dir, offsets)
            }
        };
    }
    for replica in &mut holdings.replicas {
        let dir = replica.folder.rsplit_once('/').map_or("", |(dir, _)| dir);
        let of =
            |offsets: &HashMap<String, checkpoint::Offsets>| offsets.get(dir)?.get(&replica.topic, replica.partition);
        let (high_watermark, start) = (of(&high_watermarks), of(&starts));
        replica.high_watermark = high_watermark;
        // Records before it were deleted, even if their segment is still there.
        replica.start = start.map_or(replica.start, |start| start.max(replica.start));
        // What Kafka had deleted before it wrote that checkpoint is in it.
        let since = checkpointed
            .get(dir)
            .map_or(i64::MIN, |time| time.saturating_sub(CHECKPOINTING));
        let deletion = replica
            .deletion
            .filter(|one| one.before > replica.start && one.time >= since);
        replica.start = deletion
            .filter(|one| one.is_certain)
            .map_or(replica.start, |one| one.before);
        replica.deletion = deletion.filter(|one| !one.is_certain);
        replica.stored_records = replica.records;
        replica.records = replica
            .records
            .min(u64::try_from(replica.end.saturating_sub(replica.start)).unwrap_or(0));
    }
    Ok(holdings)
}
