//! An archive that a thread puts together while it is read.

use std::io::{self, Read, Write};

use async_trait::async_trait;
use bytes::Bytes;
use kbo_core::ports::stream::{ByteSource, StreamError};
use tokio::sync::mpsc;

use super::share::Share;

/// Largest size of the pieces that the thread passes on, in bytes.
const PIECE: usize = 512 << 10;
/// Number of pieces in transit.
const DEPTH: usize = 4;

/// An archive being read. A thread reassembles it, a few pieces ahead of the reader.
pub struct Outgoing {
    /// An empty one marks the end. Readers rely on the thread's checks, so it must have got that far.
    pieces: mpsc::Receiver<Result<Bytes, StreamError>>,
    current: Bytes,
    is_over: bool,
}

impl Outgoing {
    /// `write` writes the complete archive.
    ///
    /// # Errors
    /// Fails if the thread cannot be started.
    pub fn start<E: Into<io::Error>>(
        write: impl FnOnce(&mut (dyn Write + Send)) -> Result<(), E> + Send + 'static,
    ) -> io::Result<Self> {
        let (pieces, arriving) = mpsc::channel(DEPTH);
        let thread = std::thread::Builder::new().name("kbo-archive-read".to_owned());
        thread.spawn(move || {
            let mut out = Pieces {
                pieces,
                full: vec![],
                share: Share::new(),
            };
            let written = write(&mut out).map_err(E::into).and_then(|()| out.flush());
            // The receiver may be gone.
            let _ = out.pieces.blocking_send(written.map(|()| Bytes::new()).map_err(unread));
        })?;
        Ok(Self {
            pieces: arriving,
            current: Bytes::new(),
            is_over: false,
        })
    }

    /// The next piece, of what the thread has sent.
    fn piece(&mut self, sent: Option<Result<Bytes, StreamError>>) -> Result<Option<Bytes>, StreamError> {
        match sent.transpose()? {
            Some(piece) => {
                self.is_over = piece.is_empty();
                Ok((!self.is_over).then_some(piece))
            }
            None if self.is_over => Ok(None),
            None => Err(unread(io::Error::other("the archive has ended early"))),
        }
    }
}

fn unread(source: io::Error) -> StreamError {
    let context = "cannot read the backup".to_owned();
    StreamError::Io { context, source }
}

struct Pieces {
    pieces: mpsc::Sender<Result<Bytes, StreamError>>,
    full: Vec<u8>,
    share: Share,
}

impl Write for Pieces {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.full.is_empty() {
            self.full.reserve_exact(self.share.of(PIECE));
        }
        let taken = bytes.len().min(self.full.capacity() - self.full.len());
        self.full.extend_from_slice(&bytes[..taken]);
        if self.full.len() == self.full.capacity() {
            self.flush()?;
        }
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.full.is_empty() {
            return Ok(());
        }
        let full = std::mem::take(&mut self.full);
        let sent = self.pieces.blocking_send(Ok(full.into()));
        sent.map_err(|_| io::ErrorKind::BrokenPipe.into())
    }
}

#[async_trait]
impl ByteSource for Outgoing {
    async fn next(&mut self) -> Result<Option<Bytes>, StreamError> {
        let sent = self.pieces.recv().await;
        self.piece(sent)
    }
}

/// For readers that may block.
impl Read for Outgoing {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.current.is_empty() {
            let sent = self.pieces.blocking_recv();
            match self.piece(sent) {
                Ok(Some(piece)) => self.current = piece,
                Ok(None) => return Ok(0),
                Err(StreamError::Io { source, .. }) => return Err(source),
                Err(error) => return Err(io::Error::other(error)),
            }
        }
        let piece = self.current.split_to(self.current.len().min(buffer.len()));
        buffer[..piece.len()].copy_from_slice(&piece);
        Ok(piece.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_archive_whose_thread_dies_does_not_end_as_if_it_were_whole() {
        let mut whole = Outgoing::start::<io::Error>(|out| out.write_all(b"all")).unwrap();
        assert_eq!(whole.read_to_end(&mut vec![]).unwrap(), 3);
        assert_eq!(whole.read(&mut [0]).unwrap(), 0);
        let mut dead = Outgoing::start::<io::Error>(|_| std::panic::resume_unwind(Box::new(()))).unwrap();
        assert!(dead.read(&mut [0]).unwrap_err().to_string().contains("ended early"));
    }
}
