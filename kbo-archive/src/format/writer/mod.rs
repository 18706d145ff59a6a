//! What every writer of an archive needs, whether its entries come from a node's snapshot or from memory.

pub(crate) mod memory;
mod scanner;
pub mod tar;

use std::io::{self, Write};

use kbo_core::manifest::Sha256;
use kbo_disk::error::Error;
use kbo_disk::hash::HashStream;
pub use scanner::{PackSummary, Scanner};

use super::encoder::{Encoder, Options};
use super::tar::Item;

/// What carries entries away, one after the other: as a tar, or in chunks. At the other end a
/// [`Handler`](crate::format::reader::Handler) takes them.
pub trait EntrySink {
    /// Begins an entry. For a file, exactly its size in bytes follows.
    fn begin(&mut self, item: &Item) -> Result<(), Error>;

    /// Returns a buffer for the next bytes, at least one byte long.
    fn room(&mut self) -> Result<&mut [u8], Error>;

    /// Accepts the first `count` bytes of that buffer, and returns them.
    fn fill(&mut self, count: usize) -> &[u8];

    /// Ends the entry. Returns the SHA-256 of its bytes, unless it has hashed them in several chunks.
    fn end(&mut self, item: &Item) -> Result<Option<Sha256>, Error>;

    /// Length and hash of each chunk of the entry that has ended, if it has chunks.
    fn pieces(&self) -> &[(u64, Sha256)] {
        &[]
    }

    /// No more entries come, because they are all there or because reading has failed.
    fn finish(&mut self, is_whole: bool) -> Result<(), Error>;
}

/// Compressed data are passed on in chunks of this size.
const PORTION: usize = 256 << 10;

/// Compresses the data from the pipe: the whole archive except its file list.
pub fn compress<'s>(
    drain: &mut kbo_disk::pipe::Drain,
    options: Options,
    sink: &'s mut dyn Write,
    progress: &dyn Fn(u64),
    cancel: &dyn Fn() -> bool,
) -> Result<Output<'s>, Error> {
    let out = Output {
        sink: HashStream::new(sink),
        pending: Vec::with_capacity(2 * PORTION),
    };
    let mut encoder = Encoder::new(out, options).map_err(Error::failed_to_write)?;
    while let Some(buffer) = drain.next().map_err(Error::failed_to_write)? {
        if cancel() {
            return Err(Error::Interrupted);
        }
        encoder.write_all(buffer.filled()).map_err(Error::failed_to_write)?;
        progress(buffer.done);
        drain.recycle(buffer);
    }
    encoder.finish().map_err(Error::failed_to_write)
}

/// Hashes and counts what is written to the sink.
pub struct Output<'a> {
    sink: HashStream<&'a mut dyn Write>,
    pending: Vec<u8>,
}

impl Output<'_> {
    fn pass(&mut self) -> io::Result<()> {
        self.sink.write_all(&self.pending)?;
        self.pending.clear();
        Ok(())
    }

    /// Returns the size and hash of the output.
    pub fn finish(mut self) -> io::Result<(u64, Sha256)> {
        self.pass()?;
        self.sink.flush()?;
        Ok((self.sink.size, self.sink.sha256()))
    }
}

impl Write for Output<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.pending.extend(bytes);
        if self.pending.len() >= PORTION {
            self.pass()?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
