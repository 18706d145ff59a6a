//! Streams archives into the repository. The interface is async; a thread for each archive does the work.

use std::io::{self, Read};
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use kbo_archive::format::chunked::{MAGIC, Record, Records};
use kbo_archive::format::repack::{HEAD, Parts, take_apart};
pub(crate) use kbo_archive::store::Outgoing;
use kbo_core::manifest::{Hashed, Sha256};
use kbo_core::ports::store::{ArchiveWriter, StoreError, Stored};
use kbo_core::ports::stream::{ByteSink, CutKey, Query, Response, StreamError};
use kbo_disk::Error as ArchiveError;
use kbo_disk::hash::Hasher;
use tokio::sync::{mpsc, oneshot};

use super::hints::Hints;
use super::intake::Intake;
use super::saver::Saver;
use crate::dataset::{Chunks, Saved, Saving, passed};
use crate::error::Error;

/// Size of the pieces of an archive that is stored whole, in bytes.
const PIECE: usize = 1 << 20;
/// Number of pieces in transit.
const DEPTH: usize = 4;

/// How an archive was stored.
#[derive(Debug, Clone)]
#[expect(
    clippy::large_enum_variant,
    reason = "there is one for each archive, not for each file"
)]
pub(crate) enum Kept {
    /// Split into its files.
    Apart(Saved),
    /// As a single file, because it is compressed or not an archive at all.
    Whole(Chunks),
}

impl Kept {
    /// What the archive's hash was computed from.
    pub(crate) fn hashed(&self) -> Hashed {
        match self {
            Self::Apart(saved) => saved.hashed,
            Self::Whole(_) => Hashed::Bytes,
        }
    }
}

/// Size and hash of an archive as received, and how it was stored.
pub(crate) type Arrived = (Stored, Kept);

/// An archive being written.
pub(crate) struct Incoming {
    name: Arc<str>,
    saver: Arc<Saver>,
    hints: Arc<Hints>,
    /// `None` marks the end. If the channel closes without it, the archive was abandoned.
    pieces: mpsc::Sender<Option<Bytes>>,
    outcome: Option<oneshot::Receiver<Result<Arrived, StoreError>>>,
    finished: Box<dyn FnOnce(Arrived) + Send + Sync>,
}

impl Incoming {
    /// Starts the thread that stores the archive. `finished` receives the result.
    pub(crate) fn start(
        name: &str,
        saver: Arc<Saver>,
        hints: Hints,
        finished: impl FnOnce(Arrived) + Send + Sync + 'static,
    ) -> Result<Self, StoreError> {
        let (pieces, arriving) = mpsc::channel(DEPTH);
        let (tell, outcome) = oneshot::channel();
        let name: Arc<str> = name.into();
        let (shown, saves) = (Arc::clone(&name), Arc::clone(&saver));
        let thread = std::thread::Builder::new().name("kbo-repository-archive".to_owned());
        let started = thread.spawn(move || {
            let arrived = take(&saves, &shown, arriving).map_err(|error| store_error(&shown, error));
            // The receiver is gone if the archive was abandoned.
            let _ = tell.send(arrived);
        });
        started.map_err(|source| StoreError::Io {
            action: "start a thread that writes",
            path: name.to_string(),
            source,
        })?;
        Ok(Self {
            name,
            saver,
            hints: Arc::new(hints),
            pieces,
            outcome: Some(outcome),
            finished: Box::new(finished),
        })
    }

    /// Waits for the thread to end.
    async fn outcome(&mut self) -> Result<Arrived, StoreError> {
        let ended = |why: &str| Err(StreamError::Other(format!("{}: {why}", self.name)).into());
        match self.outcome.take() {
            Some(outcome) => outcome
                .await
                .unwrap_or_else(|_| ended("the thread that writes it ended early")),
            None => ended("it has already failed"),
        }
    }
}

fn store_error(name: &str, error: ArchiveError) -> StoreError {
    match error {
        ArchiveError::Stream { source, .. } if source.kind() == io::ErrorKind::StorageFull => {
            StoreError::NoSpace { path: name.to_owned() }
        }
        ArchiveError::Stream { source, .. } => StoreError::Io {
            action: "write",
            path: name.to_owned(),
            source,
        },
        error => StoreError::Format {
            path: name.to_owned(),
            why: error.to_string(),
        },
    }
}

#[async_trait]
impl ByteSink for Incoming {
    async fn write(&mut self, chunk: Bytes) -> Result<(), StreamError> {
        if chunk.is_empty() || self.pieces.send(Some(chunk)).await.is_ok() {
            return Ok(());
        }
        Err(match self.outcome().await {
            Err(StoreError::Stream(error)) => error,
            Err(StoreError::NoSpace { path }) => StreamError::Io {
                context: format!("no space left while writing {path}"),
                source: io::ErrorKind::StorageFull.into(),
            },
            Err(error) => StreamError::Other(kbo_core::run::report::chain(&error)),
            Ok(_) => StreamError::Other(format!("{} has ended", self.name)),
        })
    }

    fn cut(&self) -> Option<CutKey> {
        Some(self.saver.repository.cut_key())
    }

    async fn ask(&mut self, query: Query) -> Result<Response, StreamError> {
        Ok(match query {
            Query::Offer(chunks) => Response::Wanted(self.saver.offered(&self.name, &chunks)),
            Query::Hints(files) => {
                let hints = Arc::clone(&self.hints);
                let found = tokio::task::spawn_blocking(move || hints.of(&files));
                Response::Hints(found.await.unwrap_or_default())
            }
            about_notes => {
                let hints = Arc::clone(&self.hints);
                let answer =
                    tokio::task::spawn_blocking(move || hints.answer(about_notes).map_err(io::Error::from)).await;
                answer
                    .unwrap_or_else(|join| Err(io::Error::other(join)))
                    .map_err(|source| StreamError::Io {
                        context: format!("cannot write {}", self.name),
                        source,
                    })?
            }
        })
    }
}

#[async_trait]
impl ArchiveWriter for Incoming {
    async fn finish(mut self: Box<Self>) -> Result<Stored, StoreError> {
        // If the thread has already failed, its result contains the reason.
        let _ = self.pieces.send(None).await;
        let arrived = self.outcome().await?;
        let stored = arrived.0;
        (self.finished)(arrived);
        Ok(stored)
    }
}

/// Reads the pieces and hashes them.
struct Arriving {
    pieces: mpsc::Receiver<Option<Bytes>>,
    current: Bytes,
    is_over: bool,
    /// Of the archive as a whole; `None` if it comes in chunks, which are hashed one by one.
    hasher: Option<Hasher>,
    size: u64,
}

impl Read for Arriving {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.current.is_empty() && !self.is_over {
            match self.pieces.blocking_recv() {
                Some(Some(piece)) => {
                    if let Some(hasher) = &mut self.hasher {
                        hasher.update(&piece);
                    }
                    self.size += piece.len() as u64;
                    self.current = piece;
                }
                Some(None) => self.is_over = true,
                None => return Err(io::Error::other("the archive was abandoned")),
            }
        }
        let piece = self.current.split_to(self.current.len().min(buffer.len()));
        buffer[..piece.len()].copy_from_slice(&piece);
        Ok(piece.len())
    }
}

/// Splits an archive into files if it can be reassembled byte for byte, and otherwise stores it as a single file.
fn take(saver: &Saver, name: &Arc<str>, pieces: mpsc::Receiver<Option<Bytes>>) -> Result<Arrived, ArchiveError> {
    let mut arriving = Arriving {
        pieces,
        current: Bytes::new(),
        is_over: false,
        hasher: Some(Hasher::default()),
        size: 0,
    };
    let unread = ArchiveError::failed_to_read;
    let unwritten = |error: Error| ArchiveError::failed_to_write(error.into());
    let mut head = vec![];
    (&mut arriving)
        .take(HEAD.len() as u64)
        .read_to_end(&mut head)
        .map_err(unread)?;
    if head == MAGIC {
        arriving.hasher = None;
        return std::thread::scope(|scope| take_chunks(saver, Intake::new(scope, saver), name, &mut arriving));
    }
    let kept = if head == HEAD {
        let mut saving = Saving::new(saver);
        take_apart(&mut arriving, saver.repository.cut_key(), &mut saving)?;
        Kept::Apart(saving.finish(Hashed::Bytes).map_err(unwritten)?)
    } else {
        let mut chunks = Chunks::default();
        let mut rest = (&head[..]).chain(&mut arriving);
        loop {
            let mut piece = Vec::with_capacity(PIECE);
            (&mut rest).take(PIECE as u64).read_to_end(&mut piece).map_err(unread)?;
            if piece.is_empty() {
                break Kept::Whole(chunks);
            }
            chunks.add(saver, &piece).map_err(unwritten)?;
        }
    };
    let stored = Stored {
        size: arriving.size,
        sha256: Sha256(arriving.hasher.unwrap_or_default().finish()),
    };
    Ok((stored, kept))
}

/// Takes an archive that a node has cut. Most of its bytes do not come by here, so it is hashed by its chunks.
fn take_chunks(
    saver: &Saver,
    intake: Intake<'_, '_>,
    name: &Arc<str>,
    source: &mut Arriving,
) -> Result<Arrived, ArchiveError> {
    let (mut saving, mut records) = (Saving::new(saver), Records::new(source));
    let fail = |(_, error)| Err(error);
    loop {
        let mut reservation = None;
        match records.read_with(|frame| reservation = saver.budget.reserve(frame))? {
            Record::Entry(item) => saving.entry(&item)?,
            Record::Chunk(chunk, frame) => {
                intake.add(chunk, frame.into()).try_for_each(fail)?;
                saving.push(chunk.id, u64::from(chunk.length));
            }
            Record::List(length) => saving.list(length)?,
            Record::End { size, .. } => {
                intake.finish().try_for_each(fail)?;
                if let Some(id) = saver.awaited(name) {
                    return Err(ArchiveError::Damaged(format!(
                        "the node has offered chunk {id} and not sent it"
                    )));
                }
                let saved = saving.finish(Hashed::Chunks).map_err(passed)?;
                let sha256 = records.outline().sha256();
                return Ok((Stored { size, sha256 }, Kept::Apart(saved)));
            }
        }
    }
}
