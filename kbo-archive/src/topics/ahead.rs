//! Decompresses and hashes the files of a tar on a thread each, while their reader works on earlier pieces.

use std::io::{self, Read, Seek};
use std::sync::mpsc::{Receiver, Sender, SyncSender, channel, sync_channel};
use std::thread::Scope;

use kbo_core::manifest::Sha256;
use kbo_sha256::Hasher;

use crate::format::seekable::Decoder;

/// Bytes of a piece: few enough to stay in the processor's cache, and to divide the files of a topic with many partitions.
const PIECE: u64 = 256 << 10;
/// Pieces that wait between two threads.
const DEPTH: usize = 6;

/// A file in a tar.
pub(super) struct Wanted {
    /// Where its header begins.
    pub(super) position: u64,
    /// Bytes of the header, and of the content.
    pub(super) header: usize,
    pub(super) size: u64,
}

/// A file arrives as these, in their order. Its content may have any number of pieces.
pub(super) enum Part {
    Header(Vec<u8>),
    Content(Vec<u8>),
    End(Sha256),
}

/// The threads end when it is dropped.
pub(super) struct Ahead {
    wanted: Sender<Wanted>,
    parts: Receiver<io::Result<Part>>,
    empty: Sender<Vec<u8>>,
}

impl Ahead {
    pub(super) fn start<'scope>(
        scope: &'scope Scope<'scope, '_>,
        mut tar: Decoder<impl Read + Seek + Send + 'scope>,
    ) -> Self {
        let ((wanted, files), (empty, buffers)) = (channel(), channel());
        let ((plain, unhashed), (hashed, parts)) = (sync_channel(DEPTH), sync_channel(DEPTH));
        scope.spawn(move || {
            let read = files
                .iter()
                .try_for_each(|file| read(&mut tar, &file, &buffers, &plain));
            if let Err(error) = read {
                // Nobody takes it if the reader has left.
                let _ = plain.send(Err(error));
            }
        });
        scope.spawn(move || {
            let mut hasher = Hasher::default();
            unhashed.iter().try_for_each(|mut part| {
                match &mut part {
                    Ok(Part::Content(piece)) => hasher.update(piece),
                    Ok(Part::End(sum)) => *sum = Sha256(std::mem::take(&mut hasher).finish()),
                    Ok(Part::Header(_)) | Err(_) => {}
                }
                hashed.send(part).ok()
            })
        });
        Self { wanted, parts, empty }
    }

    /// Orders a file that lies behind the last one.
    pub(super) fn order(&self, file: Wanted) {
        // A thread that has ended has left its error for `next`.
        let _ = self.wanted.send(file);
    }

    pub(super) fn next(&self) -> io::Result<Part> {
        self.parts.recv().map_err(io::Error::other)?
    }

    pub(super) fn recycle(&self, piece: Vec<u8>) {
        let _ = self.empty.send(piece);
    }
}

fn read(
    tar: &mut Decoder<impl Read + Seek>,
    file: &Wanted,
    buffers: &Receiver<Vec<u8>>,
    parts: &SyncSender<io::Result<Part>>,
) -> io::Result<()> {
    let send = |part| {
        parts
            .send(Ok(part))
            .map_err(|_| io::Error::from(io::ErrorKind::BrokenPipe))
    };
    let (mut header, mut left) = (vec![0; file.header], file.size);
    tar.skip_to(file.position)?;
    tar.read_exact(&mut header)?;
    send(Part::Header(header))?;
    while left > 0 {
        let (mut piece, length) = (buffers.try_recv().unwrap_or_default(), left.min(PIECE));
        piece.resize(length as usize, 0);
        tar.read_exact(&mut piece)?;
        send(Part::Content(piece))?;
        left -= length;
    }
    // The next thread fills the sum in.
    send(Part::End(Sha256([0; 32])))
}
