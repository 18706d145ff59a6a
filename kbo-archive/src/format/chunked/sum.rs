//! The hash of the bytes that entries and chunks make, without putting them together as [`crate::format::repack::Assembler`] does.

use kbo_core::manifest::Sha256;
use sha2::Digest;

use crate::format::{file_list, plain};

/// An archive so far.
pub(super) struct Sum {
    archive: sha2::Sha256,
    /// The current block of the frame, until the list begins. Its header says whether it is the last one, which shows only later.
    block: Option<Vec<u8>>,
}

impl Sum {
    pub(super) fn new() -> Self {
        Self {
            archive: sha2::Sha256::new_with_prefix(plain::HEAD),
            block: Some(vec![]),
        }
    }

    /// More of the tar, or of the list.
    pub(super) fn update(&mut self, mut bytes: &[u8]) {
        let Some(block) = &mut self.block else {
            return self.archive.update(bytes);
        };
        while !bytes.is_empty() {
            if block.len() == plain::BLOCK {
                self.archive.update(plain::header(plain::BLOCK, false));
                self.archive.update(&*block);
                block.clear();
            }
            let (now, rest) = bytes.split_at(bytes.len().min(plain::BLOCK - block.len()));
            block.extend_from_slice(now);
            bytes = rest;
        }
    }

    /// The tar is complete, and the list begins, with so many bytes.
    pub(super) fn list(&mut self, length: u32) {
        if let Some(block) = self.block.take() {
            self.archive.update(plain::header(block.len(), true));
            self.archive.update(block);
        }
        self.archive.update(file_list::head(length));
    }

    pub(super) fn finish(self) -> Sha256 {
        Sha256(self.archive.finalize().into())
    }
}
