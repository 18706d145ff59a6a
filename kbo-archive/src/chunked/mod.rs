//! An archive between a node and a repository: in the chunks that the repository keeps.
//!
//! The repository already has most of what a node is about to send, from the last backup or from another replica. So the node cuts its
//! archive into chunks ([`crate::chunk`]), offers them by their SHA-256, and sends the content of those that are wanted. A restore gets
//! the chunks as they are stored. On both ways the receiver has the archive in the end, to the byte.
//!
//! ```text
//! MAGIC, then records: kind u8 | length u32 | as many bytes                     all numbers big-endian
//!   1 entry   a file, directory or link, as JSON
//!   2 chunk   SHA-256 | length u32 | the content as a zstd frame; none if the receiver has the chunk
//!   3 list    length u32 of the list of files, whose chunks follow
//!   4 end     size u64 and SHA-256 of the archive
//! ```

mod cutting;
mod joining;
mod lanes;
mod records;
mod sending;
mod sum;
#[cfg(test)]
mod tests;

use std::io;

use kbo_core::manifest::Sha256;
use sha2::Digest;
use zstd::zstd_safe::find_frame_compressed_size;

pub use self::joining::join;
pub use self::records::{Chunk, Record, Records, Writer};
pub use self::sending::{Receiver, write};
use crate::error::Error;

/// The first bytes of such a stream. No archive begins with them.
pub const MAGIC: [u8; 6] = *b"kbo\0c1";

/// The fastest level of zstd. What Kafka has not compressed becomes small enough, and the rest costs next to nothing.
const LEVEL: i32 = 1;

/// The largest window that every zstd has to support, as it is in the header of a frame: 8 MiB.
const WINDOW: u8 = (23 - 10) << 3;

/// Compresses a chunk into one frame, even if that does not make it smaller: restic expects every blob to be compressed.
///
/// # Errors
/// There is no memory for it.
pub fn compress(content: &[u8]) -> io::Result<Vec<u8>> {
    zstd::bulk::compress(content, LEVEL)
}

/// The content of a chunk, checked by its hash.
///
/// # Errors
/// [`Error::Damaged`] if the frame has another content, or more than the chunk's length.
pub fn decompress(chunk: Chunk, frame: &[u8]) -> Result<Vec<u8>, Error> {
    decompress_by(chunk, frame, |content| Sha256(sha2::Sha256::digest(content).into()))
}

fn decompress_by(chunk: Chunk, frame: &[u8], hash: impl FnOnce(&[u8]) -> Sha256) -> Result<Vec<u8>, Error> {
    let damaged = |why: &dyn std::fmt::Display| Error::Damaged(format!("chunk {} is damaged: {why}", chunk.id));
    let content = zstd::bulk::decompress(frame, chunk.length as usize).map_err(|error| damaged(&error))?;
    if content.len() != chunk.length as usize {
        let why = format!("it has {} bytes instead of {}", content.len(), chunk.length);
        return Err(damaged(&why));
    }
    let hash = hash(&content);
    match hash == chunk.id {
        true => Ok(content),
        false => Err(damaged(&format!("its SHA-256 is {hash}"))),
    }
}

/// Whether a frame is one that every zstd can read, whoever made it: a single frame, without a dictionary, and with a window that all
/// support (RFC 8878, 3.1.1.1).
pub fn is_common(frame: &[u8]) -> bool {
    let Some(&[_, _, _, _, descriptor, window]) = frame.first_chunk::<6>() else {
        return false;
    };
    let has_dictionary_or_unknown_flag = descriptor & 0b1011 != 0;
    let is_single_segment = descriptor & 0b10_0000 != 0;
    !has_dictionary_or_unknown_flag
        && (is_single_segment || window <= WINDOW)
        && find_frame_compressed_size(frame) == Ok(frame.len())
}
