//! Splits the answer to a fetch into its batches.

use kbo_core::ports::topics::PartitionName;
use kbo_disk::error::Error;
use kbo_kafka::files::segment::{HEADER, Header};

/// The shortest message of any format, in bytes.
const SHORTEST: usize = 26;

/// A batch, or a message of magic 0 or 1.
pub(super) struct Batch<'a> {
    pub(super) bytes: &'a [u8],
    /// A message has none.
    pub(super) header: Option<Header>,
    /// A message names only its last offset.
    pub(super) first: Option<i64>,
    pub(super) last: i64,
}

impl Batch<'_> {
    /// Negative if it has none.
    pub(super) fn producer(&self) -> i64 {
        self.header.map_or(-1, |header| header.producer)
    }
}

/// The whole batches; the last one of an answer may be cut off. `None` stands for bytes that are no batch.
pub(super) fn batches(mut rest: &[u8]) -> impl Iterator<Item = Option<Batch<'_>>> {
    std::iter::from_fn(move || {
        let (mut head, known) = ([0; HEADER], rest.len().min(HEADER));
        head[..known].copy_from_slice(&rest[..known]);
        let header = (known >= SHORTEST).then(|| Header::parse(&head))?;
        let (bytes, behind) = rest.split_at_checked(header.total as usize)?;
        rest = behind;
        Some(match header.magic {
            0 | 1 if bytes.len() >= SHORTEST => Some(Batch {
                bytes,
                header: None,
                first: None,
                last: header.base_offset,
            }),
            _ => header.is_plausible().then_some(Batch {
                bytes,
                header: Some(header),
                first: Some(header.base_offset),
                last: header.last_offset,
            }),
        })
    })
}

/// The bytes of each, as far as they are batches.
pub fn whole_batches(answer: &[u8]) -> impl Iterator<Item = &[u8]> {
    batches(answer).map_while(|batch| Some(batch?.bytes))
}

pub(super) fn no_batch(name: &PartitionName, offset: i64) -> Error {
    Error::Damaged(format!("{name} has no record batch at offset {offset}"))
}
