//! An archive between a node and a repository: in the chunks that the repository keeps.
//!
//! The repository already has most of what a node is about to send, from the last backup or from another replica. So the node cuts its
//! archive into chunks ([`crate::format::chunk`]), offers them by their SHA-256, and sends the content of those that are wanted. A restore gets
//! the chunks as they are stored. On both ways the receiver has the archive in the end, to the byte.
//!
//! ```text
//! MAGIC, then records: kind u8 | length u32 | as many bytes                     all numbers big-endian
//!   1 entry   a file, directory or link, as JSON
//!   2 chunk   SHA-256 | length u32 | the content as a zstd frame; none if the receiver has the chunk
//!   3 list    length u32 of the list of files, whose chunks follow
//!   4 end     size u64 and SHA-256 of the archive
//! ```
//!
//! A node hashes each byte of a segment once, in its chunk. The archive's
//! hash is that of its entries and the names of its chunks (`Hashed::Chunks`), so the centre computes it too. Whoever reads the archive as bytes
//! cannot, and relies on the repository, which fails the stream if they differ. `ArchiveRecord::sha256_of_bytes` tells the two cases apart. A
//! store of archives refuses such a record, and what leaves a repository is hashed again (`repack/relist.rs`).

mod join;
mod outline;
mod records;
mod selection;
mod sum;

use std::cmp::{Ordering, Reverse};
use std::io::{self, Read};

use kbo_core::manifest::Sha256;
use kbo_core::text::counted;
use kbo_disk::error::Error;
use kbo_disk::hash;
use kbo_disk::hash::{Hasher, Pieces, measure_numbered};
use zstd::zstd_safe::find_frame_compressed_size;

pub use self::join::join;
pub use self::outline::Outline;
pub use self::records::{Chunk, Record, Records, Writer};
pub use self::selection::{SelectionWriter, write_catalog};

/// The first bytes of such a stream. No archive begins with them.
pub const MAGIC: [u8; 6] = *b"kbo\0c1";

/// The fastest level of zstd. What Kafka has not compressed becomes small enough, and the rest costs next to nothing.
pub const LEVEL: i32 = 1;

/// The largest window that every zstd has to support, as it is in the header of a frame: 8 MiB.
const WINDOW: u8 = (23 - 10) << 3;

/// Compresses a chunk into one frame, even if that does not make it smaller: restic expects every blob to be compressed.
///
/// # Errors
/// There is no memory for it.
pub fn compress(content: &[u8]) -> io::Result<Vec<u8>> {
    zstd::bulk::compress(content, LEVEL)
}

/// Replaces `content` with that of a chunk, checked by its hash.
///
/// # Errors
/// [`Error::Damaged`] if the frame has another content, or more than the chunk's length.
pub fn decompress(chunk: Chunk, frame: &[u8], content: &mut Vec<u8>) -> Result<(), Error> {
    content.clear();
    content.reserve_exact(chunk.length as usize);
    let read = zstd::bulk::Decompressor::new().and_then(|mut zstd| zstd.decompress_to_buffer(frame, content));
    read.map_err(|error| damaged(chunk, &error))?;
    compare(chunk, content.len() as u64, hash::of(content))
}

/// Checks a frame like [`decompress`], without having its whole content in memory.
///
/// # Errors
/// As for [`decompress`].
pub fn check(chunk: Chunk, frame: &[u8]) -> Result<(), Error> {
    check_with(chunk, frame, Hasher::update)
}

/// Like [`check`]. `update` adds each piece of the content to the hash, and may advance another hash beside it.
///
/// # Errors
/// As for [`decompress`].
pub fn check_with(chunk: Chunk, frame: &[u8], mut update: impl FnMut(&mut Hasher, &[u8])) -> Result<(), Error> {
    let update = |pieces: Pieces<'_>| pieces.into_iter().for_each(|(hasher, piece)| update(hasher, piece));
    check_each(&[(chunk, frame)], update).remove(0)
}

/// Like [`check_with`] for several frames, which share the lanes of the hash.
pub fn check_each(frames: &[(Chunk, &[u8])], update: impl FnMut(Pieces<'_>)) -> Vec<Result<(), Error>> {
    let mut longest_first = Vec::from_iter(frames.iter().enumerate());
    longest_first.sort_by_key(|(_, (chunk, _))| Reverse(chunk.length));
    let contents = longest_first.into_iter().map(|(number, (chunk, frame))| {
        (
            number,
            Content(zstd::Decoder::with_buffer(*frame)).take(u64::from(chunk.length) + 1),
        )
    });
    let found = measure_numbered(contents, update).into_iter().zip(frames);
    Vec::from_iter(found.map(|(found, (chunk, _))| match found {
        Ok((length, hash)) => compare(*chunk, length, hash),
        Err(error) => Err(damaged(*chunk, &error)),
    }))
}

/// The content of a frame. It fails when it is read if there was no memory for its decoder.
struct Content<'a>(io::Result<zstd::Decoder<'a, &'a [u8]>>);

impl Read for Content<'_> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        self.0
            .as_mut()
            .map_err(|error| io::Error::other(error.to_string()))?
            .read(bytes)
    }
}

fn compare(chunk: Chunk, length: u64, hash: Sha256) -> Result<(), Error> {
    let why = match length.cmp(&u64::from(chunk.length)) {
        Ordering::Equal if hash == chunk.id => return Ok(()),
        Ordering::Equal => format!("its SHA-256 is {hash}"),
        Ordering::Less => format!("it has {} instead of {}", counted(length, "byte"), chunk.length),
        Ordering::Greater => format!("it has more than its {}", counted(chunk.length, "byte")),
    };
    Err(damaged(chunk, &why))
}

fn damaged(chunk: Chunk, why: &dyn std::fmt::Display) -> Error {
    Error::Damaged(format!("chunk {} is damaged: {why}", chunk.id))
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
