//! Writes one archive file. A thread per archive hashes and writes the data, with a limit on the bytes in flight.

use std::fs::File;
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::thread;

use async_trait::async_trait;
use bytes::Bytes;
use kbo_core::manifest::Sha256;
use kbo_core::ports::store::{ArchiveWriter, StoreError, Stored};
use kbo_core::ports::stream::{ByteSink, StreamError};
use kbo_disk::write_behind::WriteBehind;
use kbo_sha256::Hasher;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

use super::durable::io as failed;
use super::writer::Shared;

/// Bytes of an archive that may be waiting for the disk. They are counted in bytes, not chunks: chunks may have any size,
/// but memory use must be bounded.
const ROOM: usize = 2 * 1024 * 1024;

enum Message {
    Chunk(Bytes, OwnedSemaphorePermit),
    /// The end of the archive. If the channel closes without it, the archive was abandoned.
    End,
}

/// An archive file being written.
pub(super) struct FileWriter {
    name: String,
    path: PathBuf,
    room: Arc<Semaphore>,
    parcels: mpsc::UnboundedSender<Message>,
    outcome: Outcome,
    backup: Arc<Shared>,
}

enum Outcome {
    Pending(oneshot::Receiver<io::Result<Stored>>),
    Failed { kind: io::ErrorKind, text: String },
}

impl FileWriter {
    /// Starts the thread that writes to `file`.
    pub(super) fn start(name: String, path: PathBuf, file: File, backup: Arc<Shared>) -> Result<Self, StoreError> {
        let (parcels, arriving) = mpsc::unbounded_channel();
        let (tell, outcome) = oneshot::channel();
        let room = Arc::new(Semaphore::new(ROOM));
        let room_of_thread = Arc::clone(&room);
        let thread = thread::Builder::new().name("kbo-archive-file".to_owned());
        let spawned = thread.spawn(move || {
            let result = write_all(file, arriving);
            // The receiver is gone if the archive was abandoned.
            let _ = tell.send(result);
            room_of_thread.close();
        });
        spawned.map_err(failed("start a thread to write", &path))?;
        Ok(Self {
            name,
            path,
            room,
            parcels,
            outcome: Outcome::Pending(outcome),
            backup,
        })
    }

    /// Waits for the thread to end. An error is kept, so that later calls return it too.
    async fn outcome(&mut self) -> io::Result<Stored> {
        let result = match &mut self.outcome {
            Outcome::Failed { kind, text } => return Err(io::Error::new(*kind, text.clone())),
            Outcome::Pending(outcome) => outcome.await,
        };
        let result = result.unwrap_or_else(|_| Err(io::Error::other("the writing thread ended unexpectedly")));
        if let Err(error) = &result {
            self.outcome = Outcome::Failed {
                kind: error.kind(),
                text: error.to_string(),
            };
        }
        result
    }
}

#[async_trait]
impl ByteSink for FileWriter {
    async fn write(&mut self, chunk: Bytes) -> Result<(), StreamError> {
        if chunk.is_empty() {
            return Ok(());
        }
        let share = u32::try_from(chunk.len().min(ROOM)).unwrap_or(u32::MAX);
        if let Ok(permit) = Arc::clone(&self.room).acquire_many_owned(share).await
            && self.parcels.send(Message::Chunk(chunk, permit)).is_ok()
        {
            return Ok(());
        }
        let source = match self.outcome().await {
            Err(error) => error,
            Ok(_) => io::Error::other("the archive is already complete"),
        };
        Err(StreamError::Io {
            context: format!("cannot write {}", self.path.display()),
            source,
        })
    }
}

#[async_trait]
impl ArchiveWriter for FileWriter {
    async fn finish(mut self: Box<Self>) -> Result<Stored, StoreError> {
        // If the thread has already failed, its outcome says why.
        let _ = self.parcels.send(Message::End);
        let stored = self.outcome().await.map_err(failed("write", &self.path))?;
        self.backup.finished(&self.name, stored);
        Ok(stored)
    }
}

fn write_all(mut file: File, mut arriving: mpsc::UnboundedReceiver<Message>) -> io::Result<Stored> {
    let (mut hasher, mut behind, mut size) = (Hasher::default(), WriteBehind::default(), 0);
    loop {
        match arriving.blocking_recv() {
            Some(Message::Chunk(chunk, permit)) => {
                file.write_all(&chunk)?;
                behind.wrote(&file, chunk.len() as u64);
                hasher.update(&chunk);
                size += chunk.len() as u64;
                drop(permit);
            }
            Some(Message::End) => break,
            None => return Err(io::Error::new(io::ErrorKind::Interrupted, "the archive was abandoned")),
        }
    }
    file.sync_all()?;
    Ok(Stored {
        size,
        sha256: Sha256(hasher.finish()),
    })
}
