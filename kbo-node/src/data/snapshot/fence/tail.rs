//! The end of a partition's last segment. Kafka goes on appending to it once it has thawed. A follower may also truncate its own, to
//! follow a new leader. It never does so below the high watermark, so what lies above it is copied.

use std::fs::File;
use std::io::{self, Seek, SeekFrom};
use std::os::unix::fs::FileExt;

use kbo_core::text::{agreeing, counted};
use kbo_disk::error::{At, Error};
use kbo_disk::regular::open_unlinked as open;
use kbo_kafka::files::checkpoint::Offsets;
use kbo_kafka::files::rules::DirClass;
use kbo_kafka::files::segment::{HEADER, Stable};
use kbo_kafka::files::{rules, segment};

use super::super::index::{Check, Kind};
use super::{LogDir, Replica};

/// Records at the end of the metadata log that its quorum may not have committed. Its high watermark is in no file.
const UNCOMMITTED: i64 = 10_000;

/// The part of a log that is never truncated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Certain {
    /// What is below this offset, the high watermark.
    Below(i64),
    /// All but so many records.
    AllBut(i64),
    /// Unknown: the segment is linked as a whole, and archiving it fails if it was truncated.
    Unknown,
}

impl Certain {
    /// That of the log in the directory `name`.
    pub(super) fn of(name: &str, high_watermarks: Option<&Offsets>) -> Self {
        match rules::dir_class(name) {
            DirClass::Metadata => Certain::AllBut(UNCOMMITTED),
            DirClass::Partition { topic, partition } => {
                let known = high_watermarks.and_then(|offsets| offsets.get(&topic, partition));
                known.map_or(Certain::Unknown, Certain::Below)
            }
            _ => Certain::Unknown,
        }
    }

    /// The offset at which the certain part ends, given the header of the last batch.
    fn limit(self, last: &[u8; HEADER]) -> Option<i64> {
        match self {
            Certain::Below(offset) => Some(offset),
            Certain::AllBut(records) => Some(segment::last_offset(last).saturating_sub(records)),
            Certain::Unknown => None,
        }
    }
}

impl LogDir {
    /// Truncates the last segment to complete batches, copies what may be truncated later, and records the header by which
    /// to recognise the rest.
    pub(super) fn seal(&mut self, replica: &mut Replica, certain: Certain) -> Result<(), Error> {
        let Some(entry) = replica.last.and_then(|last| replica.entries.get_mut(last)) else {
            return Ok(());
        };
        let Kind::File {
            link: Some(link), pack, ..
        } = &mut entry.kind
        else {
            return Ok(());
        };
        let live = self.place.live.join(&entry.path);
        let truncated = || Error::Changed {
            path: live.display().to_string(),
            how: "it was truncated",
        };
        let path = self.layout.links().join(&link.name);
        let file = File::open(&path).at("open", &path)?;
        let unless_truncated = |error| match &error {
            Error::Io { source, .. } if source.kind() == io::ErrorKind::UnexpectedEof => truncated(),
            _ => error,
        };
        if file.metadata().at("access", &path)?.len() < link.len {
            return Err(truncated());
        }
        let name = entry.path.rsplit('/').next().unwrap_or_default();
        let base = rules::segment_file(name).map_or(0, |(base, _)| base);
        let index = open(&live.with_extension("index")).ok();
        let Some(whole) = segment::whole_batches(&file, link.len, base, index.as_ref())
            .at("read", &path)
            .map_err(unless_truncated)?
        else {
            // Kafka writes into a preallocated segment without changing its length, so nothing tells what it held at the freeze.
            if !self.is_stopped && ends_with_zeros(&file, link.len) {
                return Err(Error::State {
                    what: format!(
                        "{} is preallocated, which an instant backup cannot capture",
                        live.display()
                    ),
                    hint: Some(
                        "turn `preallocate` off and wait until the segment has rolled, or use `kbo backup --cold`",
                    ),
                });
            }
            // Messages older than the record batch format, or damage.
            *pack = Some(self.pack.append(&file, link.len, &path)?);
            link.len = 0;
            return Ok(());
        };
        // Records that replace truncated ones have a later leader epoch.
        let epoch = segment::leader_epoch(&whole.tail);
        if replica.epoch.is_some_and(|known| epoch > known) {
            return Err(truncated());
        }
        if whole.end < link.len {
            let warning = format!(
                "{}: the last {} an incomplete record batch and {} left out",
                live.display(),
                counted(link.len - whole.end, "byte is|bytes are"),
                agreeing(link.len - whole.end, "was|were")
            );
            self.warnings.push(warning);
        }
        let certain = match certain.limit(&whole.tail) {
            Some(limit) => segment::stable_prefix(&file, whole.end, base, index.as_ref(), limit)
                .at("read", &path)
                .map_err(unless_truncated)?
                .unwrap_or(NOTHING),
            None => whole.clone(),
        };
        let rest = whole.end - certain.end;
        if rest > 0 {
            (&file).seek(SeekFrom::Start(certain.end)).at("read", &path)?;
            let copied = self.pack.append(&file, rest, &path)?;
            if copied.len < rest || !still_ends(&file, &whole) {
                return Err(truncated());
            }
            *pack = Some(copied);
        }
        link.len = certain.end;
        link.check = Check::Tail {
            at: certain.tail_at,
            header: hex::encode(certain.tail),
        };
        Ok(())
    }
}

/// Where nothing is certain.
const NOTHING: Stable = Stable {
    end: 0,
    tail_at: 0,
    tail: [0; HEADER],
};

fn ends_with_zeros(file: &File, len: u64) -> bool {
    let mut end = [1; HEADER];
    let at = len.checked_sub(HEADER as u64);
    at.is_some_and(|at| file.read_exact_at(&mut end, at).is_ok()) && end == [0; HEADER]
}

/// Whether a segment still ends as it did. If not, somebody has truncated it.
fn still_ends(file: &File, whole: &Stable) -> bool {
    let mut now = [0; HEADER];
    file.read_exact_at(&mut now, whole.tail_at).is_ok() && now == whole.tail
}
