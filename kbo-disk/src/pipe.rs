//! Passes buffers between two threads and back. Reading and hashing overlap with compression, in bounded memory.

use std::io::{self, Read, Write};
use std::sync::mpsc::{Receiver, Sender, SyncSender, channel, sync_channel};

/// Size of a buffer in bytes.
const BUFFER: usize = 1 << 20;

/// Number of filled buffers in the pipe, besides the one that each end works on.
const DEPTH: usize = 4;

/// Reused, so that a stream allocates its memory once.
pub struct Buffer {
    bytes: Box<[u8]>,
    used: usize,
    /// Progress of the filling side when it sent this buffer.
    pub done: u64,
}

impl Buffer {
    pub fn filled(&self) -> &[u8] {
        &self.bytes[..self.used]
    }

    pub fn room(&mut self) -> &mut [u8] {
        &mut self.bytes[self.used..]
    }

    pub fn is_full(&self) -> bool {
        self.used == self.bytes.len()
    }

    /// Marks the next `count` bytes as filled and returns them.
    pub fn fill(&mut self, count: usize) -> &[u8] {
        let from = self.used;
        self.used = (self.used + count).min(self.bytes.len());
        &self.bytes[from..self.used]
    }
}

/// The other end is closed.
#[derive(Debug)]
pub struct Closed;

/// The writing end.
pub struct Filler {
    full: SyncSender<io::Result<Buffer>>,
    empty: Receiver<Buffer>,
}

/// The reading end.
pub struct Drain {
    full: Receiver<io::Result<Buffer>>,
    empty: Sender<Buffer>,
    current: Option<Buffer>,
    at: usize,
    error: Option<io::Error>,
}

/// The writing end of a stream. The next `flush` sends what is left in the buffer.
pub struct Feed {
    filler: Filler,
    buffer: Buffer,
}

impl Feed {
    pub fn new(filler: Filler) -> Self {
        let buffer = filler.buffer();
        Self { filler, buffer }
    }
}

impl Write for Feed {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let room = self.buffer.room();
        let count = room.len().min(bytes.len());
        room[..count].copy_from_slice(&bytes[..count]);
        self.buffer.fill(count);
        if self.buffer.is_full() {
            self.flush()?;
        }
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        let full = std::mem::replace(&mut self.buffer, self.filler.buffer());
        self.filler
            .send(Ok(full))
            .map_err(|Closed| io::ErrorKind::BrokenPipe.into())
    }
}

/// Creates a pipe and returns both ends.
pub fn pipe() -> (Filler, Drain) {
    with_depth(DEPTH)
}

pub fn with_depth(depth: usize) -> (Filler, Drain) {
    let (full, full_out) = sync_channel(depth);
    let (empty, empty_out) = channel();
    let drain = Drain {
        full: full_out,
        empty,
        current: None,
        at: 0,
        error: None,
    };
    (Filler { full, empty: empty_out }, drain)
}

impl Filler {
    /// Returns an empty buffer, recycled if possible.
    pub fn buffer(&self) -> Buffer {
        match self.empty.try_recv() {
            Ok(buffer) => Buffer { used: 0, ..buffer },
            Err(_) => Buffer {
                bytes: vec![0; BUFFER].into_boxed_slice(),
                used: 0,
                done: 0,
            },
        }
    }

    /// Sends a source to its end, or until the other end is closed. What was read before an error is sent too.
    pub fn copy_from(&self, source: &mut dyn Read) -> io::Result<()> {
        let mut buffer = self.buffer();
        let end = loop {
            match source.read(buffer.room()) {
                Ok(count @ 1..) => _ = buffer.fill(count),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                end => break end.map(drop),
            }
            if buffer.is_full() {
                let Ok(()) = self.send(Ok(buffer)) else { return Ok(()) };
                buffer = self.buffer();
            }
        };
        self.send(Ok(buffer)).ok();
        end
    }

    /// Sends a buffer, or the error that ends the stream.
    pub fn send(&self, buffer: io::Result<Buffer>) -> Result<(), Closed> {
        self.full.send(buffer).map_err(|_| Closed)
    }
}

impl Drain {
    /// Receives the next buffer; `None` at the end.
    #[expect(
        clippy::should_implement_trait,
        reason = "the buffers are lent, and have to come back"
    )]
    pub fn next(&mut self) -> io::Result<Option<Buffer>> {
        match self.full.recv() {
            Ok(buffer) => buffer.map(Some),
            Err(_) => Ok(None),
        }
    }

    /// Returns a buffer for reuse.
    pub fn recycle(&self, buffer: Buffer) {
        self.empty.send(buffer).ok();
    }

    /// Returns up to `most` available bytes; empty at the end. Follow up with `consume`.
    pub fn peek(&mut self, most: u64) -> io::Result<&[u8]> {
        if let Some(error) = &self.error {
            return Err(io::Error::new(error.kind(), error.to_string()));
        }
        while self.current.as_ref().is_none_or(|buffer| self.at == buffer.used) {
            if let Some(buffer) = self.current.take() {
                self.recycle(buffer);
            }
            self.at = 0;
            match self.next() {
                Ok(Some(buffer)) => self.current = Some(buffer),
                Ok(None) => return Ok(&[]),
                Err(error) => {
                    self.error = Some(io::Error::new(error.kind(), error.to_string()));
                    return Err(error);
                }
            }
        }
        let bytes = self
            .current
            .as_ref()
            .map_or(&[][..], |buffer| &buffer.filled()[self.at..]);
        Ok(&bytes[..bytes.len().min(usize::try_from(most).unwrap_or(usize::MAX))])
    }

    /// Advances the position after `peek`.
    pub fn consume(&mut self, count: usize) {
        self.at += count;
    }
}

impl Read for Drain {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let here = self.peek(bytes.len() as u64)?;
        let count = here.len();
        bytes[..count].copy_from_slice(here);
        self.consume(count);
        Ok(count)
    }
}
