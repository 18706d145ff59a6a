//! A node receives an archive in chunks.

use std::io::{Read, Write};

use kbo_core::manifest::Sha256;

use super::decompress_by;
use super::lanes::Lane;
use super::records::{Record, Records};
use super::sum::Sum;
use crate::error::Error;
use crate::writer::failed_to_write;

/// Writes the tar of an archive whose [`MAGIC`](super::MAGIC) has been read, and checks every chunk on the way. Returns the size and hash
/// of the archive that the chunks make.
///
/// `progress` receives the number of bytes decompressed so far. `cancel` is polled regularly.
///
/// # Errors
/// [`Error::Damaged`] names the file with a damaged chunk. [`Error::Interrupted`] after `cancel`; those of the source and of `tar`.
pub fn join(
    source: &mut dyn Read,
    tar: &mut dyn Write,
    progress: &dyn Fn(u64),
    cancel: &dyn Fn() -> bool,
) -> Result<(u64, Sha256), Error> {
    let (mut records, mut sum) = (Records::new(source), Sum::new());
    // The file whose chunks arrive; `None` for the list.
    let mut path = None;
    let mut done = 0;
    while !cancel() {
        let bytes = match records.read()? {
            Record::Entry(item) => {
                let header = sum.entry(&item);
                path = Some(item.path);
                header
            }
            Record::Chunk(chunk, frame) => {
                let content = decompress_by(chunk, &frame, |content| {
                    let mut lane = Lane::default();
                    sum.content(content, &mut [&mut lane]);
                    lane.finish()
                });
                let of = path.as_deref().unwrap_or("the list of files");
                let content = content.map_err(|error| Error::Damaged(format!("{of}: {error}")))?;
                if path.is_none() {
                    continue;
                }
                content
            }
            Record::List(length) => {
                path = None;
                sum.list(length)
            }
            Record::End { .. } => return Ok(sum.finish()),
        };
        tar.write_all(&bytes).map_err(failed_to_write)?;
        done += bytes.len() as u64;
        progress(done);
    }
    Err(Error::Interrupted)
}
