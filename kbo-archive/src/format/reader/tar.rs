//! A tar as the source of entries: from buffers that another thread decompresses.

use std::io;

use super::EntrySource;
use crate::disk::pipe::Drain;
use crate::format::tar::{HeaderError, Item, Reader, padding};

/// A tar that is read from a pipe.
pub(super) struct Tar {
    input: Reader,
    /// Position of the header that was read last.
    began: u64,
}

impl Tar {
    pub(super) fn new(drain: Drain) -> Self {
        Self {
            input: Reader::new(drain),
            began: 0,
        }
    }
}

impl EntrySource for Tar {
    fn begin(&mut self) -> Result<Option<Item>, HeaderError> {
        self.began = self.input.position;
        self.input.header()
    }

    fn resume(&mut self, item: &Item) -> io::Result<bool> {
        let length = item.header().len() as u64;
        match length.checked_sub(self.input.position - self.began) {
            Some(left) => self.input.skip(left).map(|()| true),
            None => Ok(false),
        }
    }

    fn content(&mut self, most: u64) -> io::Result<&[u8]> {
        self.input.content(most)
    }

    fn consume(&mut self, count: usize) {
        self.input.consume(count);
    }

    fn end(&mut self, item: &Item) -> io::Result<()> {
        self.input.skip(padding(item.size()) as u64)
    }

    fn skip(&mut self, item: &Item) -> io::Result<()> {
        self.input.skip(item.size())?;
        self.end(item)
    }

    fn finish(&mut self) -> io::Result<bool> {
        self.input.only_zeros_follow()
    }
}
