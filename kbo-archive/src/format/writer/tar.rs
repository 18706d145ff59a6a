//! A tar as what carries entries: in buffers that another thread compresses.

use std::io;

use kbo_core::manifest::Sha256;
use kbo_disk::error::Error;
use kbo_disk::pipe::{Buffer, Filler};
use kbo_sha256::Hasher;

use crate::format::tar::{BLOCK, Item, padding};
use crate::format::writer::EntrySink;

/// A tar that is written into a pipe.
pub struct Tar {
    filler: Filler,
    buffer: Buffer,
    /// Bytes of files so far.
    done: u64,
    /// Hashes the current entry.
    hasher: Hasher,
}

impl Tar {
    pub fn new(filler: Filler) -> Self {
        let buffer = filler.buffer();
        Self {
            filler,
            buffer,
            done: 0,
            hasher: Hasher::default(),
        }
    }

    fn bytes(&mut self, mut bytes: &[u8]) -> Result<(), Error> {
        while !bytes.is_empty() {
            let room = self.room()?;
            let count = room.len().min(bytes.len());
            room[..count].copy_from_slice(&bytes[..count]);
            self.buffer.fill(count);
            bytes = &bytes[count..];
        }
        Ok(())
    }

    fn pass(&mut self) -> Result<(), Error> {
        let mut full = std::mem::replace(&mut self.buffer, self.filler.buffer());
        full.done = self.done;
        self.filler.send(Ok(full)).map_err(|_| Error::Interrupted)
    }
}

impl EntrySink for Tar {
    fn begin(&mut self, item: &Item) -> Result<(), Error> {
        self.bytes(&item.header())
    }

    fn room(&mut self) -> Result<&mut [u8], Error> {
        if self.buffer.is_full() {
            self.pass()?;
        }
        Ok(self.buffer.room())
    }

    fn fill(&mut self, count: usize) -> &[u8] {
        self.done += count as u64;
        let bytes = self.buffer.fill(count);
        self.hasher.update(bytes);
        bytes
    }

    fn end(&mut self, item: &Item) -> Result<Option<Sha256>, Error> {
        self.bytes(&[0; BLOCK][..padding(item.size())])?;
        Ok(Some(Sha256(std::mem::take(&mut self.hasher).finish())))
    }

    fn finish(&mut self, is_whole: bool) -> Result<(), Error> {
        if !is_whole {
            // The stream must not end as if it were complete. A reader that is already gone needs no error.
            self.filler.send(Err(io::Error::other("reading failed"))).ok();
            return Ok(());
        }
        // A tar ends with two blocks of zeros.
        self.bytes(&[0; 2 * BLOCK])?;
        self.pass()
    }
}
