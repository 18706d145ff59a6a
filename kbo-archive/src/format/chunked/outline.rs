//! The size and hash of an archive by its entries and the names of its chunks: [`Hashed::Chunks`].
//!
//! A chunk's name is the SHA-256 of its content, so this hash covers every byte of the archive without hashing any a second time. The
//! central machine can compute it too, although most chunks never pass there.
//!
//! ```text
//! SHA-256 of, in the archive's order:   1 | tar header of an entry      2 | name of a chunk | length u32      3 | length u32 of the list
//! ```
//!
//! [`Hashed::Chunks`]: kbo_core::manifest::Hashed::Chunks

use kbo_core::manifest::Sha256;
use sha2::Digest;

use super::records::Chunk;
use crate::format::tar::{BLOCK, Item, padding};
use crate::format::{file_list, plain};

/// Bytes of a tar. No disk holds as many.
const LONGEST_TAR: u64 = 1 << 60;

/// An archive so far, without its content.
#[derive(Clone, Default)]
pub struct Outline {
    hasher: sha2::Sha256,
    /// Bytes of the tar, without its end.
    tar: u64,
    list: u32,
}

impl Outline {
    /// An entry begins.
    pub fn entry(&mut self, item: &Item) {
        let header = item.header();
        self.hasher.update([1]);
        self.hasher.update(&header);
        let more = item.size().min(LONGEST_TAR) + (header.len() + padding(item.size())) as u64;
        self.tar = LONGEST_TAR.min(self.tar + more);
    }

    /// The next chunk of the file or the list that has begun last.
    pub fn chunk(&mut self, chunk: Chunk) {
        self.hasher.update([2]);
        self.hasher.update(chunk.id.0);
        self.hasher.update(chunk.length.to_be_bytes());
    }

    /// The list of files begins, with so many bytes.
    pub fn list(&mut self, length: u32) {
        self.hasher.update([3]);
        self.hasher.update(length.to_be_bytes());
        self.list = length;
    }

    /// Whether there can be an archive with entries of these sizes.
    pub(super) fn is_possible(&self) -> bool {
        self.tar < LONGEST_TAR
    }

    /// Bytes of the archive.
    pub fn size(&self) -> u64 {
        plain::length(self.tar + 2 * BLOCK as u64) + file_list::HEAD as u64 + u64::from(self.list)
    }

    /// Its hash.
    pub fn sha256(&self) -> Sha256 {
        Sha256(self.hasher.clone().finalize().into())
    }
}
