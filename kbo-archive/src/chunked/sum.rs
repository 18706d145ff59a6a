//! The size and hash of the archive that entries and chunks make, without putting it together as [`crate::repack::Assembler`] does.

use kbo_core::manifest::Sha256;

use super::lanes::{self, Lane};
use crate::tarfmt::{BLOCK, Item, padding};
use crate::{file_list, plain};

/// An archive so far.
pub(super) struct Sum {
    archive: Lane,
    /// The current block of the frame, until the list begins.
    block: Option<Block>,
    /// Bytes that fill up the last file.
    padding: usize,
}

/// The header of a block says whether it is the last one, which shows only later. So each is hashed as if it were not, and the last one
/// once more.
struct Block {
    /// The archive up to its header.
    before: Lane,
    content: Vec<u8>,
}

impl Sum {
    pub(super) fn new() -> Self {
        let mut archive = Lane::default();
        archive.update(&plain::HEAD);
        let before = archive.clone();
        archive.update(&plain::header(plain::BLOCK, false));
        Self {
            archive,
            block: Some(Block {
                before,
                content: vec![],
            }),
            padding: 0,
        }
    }

    /// An entry begins. Returns the bytes of the tar between the last content and this entry's.
    pub(super) fn entry(&mut self, item: &Item) -> Vec<u8> {
        let between = [vec![0; self.padding], item.header()].concat();
        self.padding = padding(item.size());
        self.content(&between, &mut []);
        between
    }

    /// More of a file's content, or of the list. The `others` get these bytes too.
    pub(super) fn content(&mut self, mut bytes: &[u8], others: &mut [&mut Lane]) {
        while !bytes.is_empty() {
            let mut now = bytes;
            if let Some(block) = &mut self.block {
                if block.content.len() == plain::BLOCK {
                    block.content.clear();
                    block.before = self.archive.clone();
                    self.archive.update(&plain::header(plain::BLOCK, false));
                }
                now = &bytes[..bytes.len().min(plain::BLOCK - block.content.len())];
                block.content.extend_from_slice(now);
            }
            let others = others.iter_mut().map(|lane| &mut **lane);
            lanes::update(others.chain([&mut self.archive]), now);
            bytes = &bytes[now.len()..];
        }
    }

    /// The list begins, with so many bytes. Returns the bytes with which the tar ends.
    pub(super) fn list(&mut self, length: u32) -> Vec<u8> {
        let end = vec![0; self.padding + 2 * BLOCK];
        self.content(&end, &mut []);
        if let Some(Block { before, content }) = self.block.take() {
            self.archive = before;
            self.archive.update(&plain::header(content.len(), true));
            self.archive.update(&content);
        }
        self.archive.update(&file_list::head(length));
        end
    }

    pub(super) fn finish(self) -> (u64, Sha256) {
        (self.archive.size(), self.archive.finish())
    }
}
