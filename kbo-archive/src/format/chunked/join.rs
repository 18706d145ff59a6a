//! A node receives an archive in chunks.

use std::io::{Read, Write};

use kbo_core::manifest::{Hashed, Sha256};

use super::decompress;
use super::records::{Record, Records};
use super::sum::Sum;
use crate::error::Error;
use crate::format::tar::{BLOCK, padding};

/// Writes the tar of an archive whose [`MAGIC`](super::MAGIC) has been read, and checks every chunk on the way. Returns the size of the
/// archive that the chunks make, and its hash of the kind that `hashed` names.
///
/// `progress` receives the number of bytes decompressed so far. `cancel` is polled regularly.
///
/// # Errors
/// [`Error::Damaged`] names the file with a damaged chunk. [`Error::Interrupted`] after `cancel`; those of the source and of `tar`.
pub fn join(
    source: &mut dyn Read,
    hashed: Hashed,
    tar: &mut dyn Write,
    progress: &dyn Fn(u64),
    cancel: &dyn Fn() -> bool,
) -> Result<(u64, Sha256), Error> {
    let mut records = Records::new(source);
    let mut sum = (hashed == Hashed::Bytes).then(Sum::new);
    // The file whose chunks arrive; `None` for the list.
    let mut path = None;
    // Bytes that fill up the last file, and those of the tar so far.
    let (mut unpadded, mut done) = (0, 0);
    // What a record adds to the archive. Its memory is used again for the next one.
    let mut bytes = vec![];
    while !cancel() {
        let record = records.read()?;
        match &record {
            Record::Entry(item) => {
                bytes.clear();
                bytes.resize(unpadded, 0);
                bytes.extend(item.header());
                (path, unpadded) = (Some(item.path.clone()), padding(item.size()));
            }
            Record::Chunk(chunk, frame) => {
                let of = path.as_deref().unwrap_or("the list of files");
                decompress(*chunk, frame, &mut bytes).map_err(|error| Error::Damaged(format!("{of}: {error}")))?;
            }
            Record::List(_) => bytes = vec![0; unpadded + 2 * BLOCK],
            Record::End { sha256, .. } if sum.is_none() && *sha256 != records.outline().sha256() => {
                let found = records.outline().sha256();
                return Err(Error::Damaged(format!(
                    "the archive is damaged: its SHA-256 is {found} instead of {sha256}"
                )));
            }
            Record::End { size, .. } => {
                return Ok((*size, sum.map_or_else(|| records.outline().sha256(), Sum::finish)));
            }
        }
        sum.iter_mut().for_each(|sum| sum.update(&bytes));
        match record {
            Record::List(length) => {
                path = None;
                sum.iter_mut().for_each(|sum| sum.list(length));
            }
            Record::Chunk(..) if path.is_none() => continue,
            Record::Chunk(_, frame) => records.reuse(frame),
            _ => {}
        }
        tar.write_all(&bytes).map_err(Error::failed_to_write)?;
        done += bytes.len() as u64;
        progress(done);
    }
    Err(Error::Interrupted)
}
