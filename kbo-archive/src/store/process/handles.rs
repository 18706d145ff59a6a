//! Handles for objects in the store process: locks, backups and archives being written, archives being read, and
//! journals.

use std::io;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use kbo_core::ids::{BackupId, RunId};
use kbo_core::manifest::Manifest;
use kbo_core::ports::journal::Journal;
use kbo_core::ports::store::{ArchiveWriter, BackupWriter, LockOwner, StoreError, StoreLock, Stored};
use kbo_core::ports::stream::{ByteSink, ByteSource, CutKey, Query, Response, StreamError};
use kbo_core::run::journal::Entry;
use serde::de::DeserializeOwned;

use super::client::{Connection, Window, answered};
use super::wire::{Call, CreateReply, FinishReply, Frame, JournalReply, Kind, LockReply, PIECE, WINDOW, slow};
use crate::store::share::Share;

/// A handle, released when it is dropped.
pub(super) struct Handle {
    connection: Arc<Connection>,
    number: u64,
}

impl Handle {
    pub(super) fn new(connection: &Arc<Connection>, number: u64) -> Self {
        let connection = Arc::clone(connection);
        Self { connection, number }
    }

    /// Sends the call that `call` makes of the handle's number.
    async fn call<T: DeserializeOwned>(&self, call: impl FnOnce(u64) -> Call) -> Result<T, StoreError> {
        self.connection.call(call(self.number)).await
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.connection.tell(&Call::Drop { handle: self.number });
    }
}

pub(super) struct ProcessLock {
    handle: Handle,
    took_over: Option<LockOwner>,
}

impl ProcessLock {
    pub(super) fn new(connection: &Arc<Connection>, taken: LockReply) -> Self {
        Self {
            handle: Handle::new(connection, taken.lock),
            took_over: taken.took_over,
        }
    }
}

#[async_trait]
impl StoreLock for ProcessLock {
    fn took_over(&self) -> Option<&LockOwner> {
        self.took_over.as_ref()
    }

    async fn share(&self) -> Result<(), StoreError> {
        self.handle.call(|lock| Call::Share { lock }).await
    }

    async fn release(self: Box<Self>) -> Result<(), StoreError> {
        self.handle.call(|lock| Call::Release { lock }).await
    }
}

pub(super) struct ProcessWriter(pub(super) Handle);

#[async_trait]
impl BackupWriter for ProcessWriter {
    async fn create(&self, archive: &str) -> Result<Box<dyn ArchiveWriter>, StoreError> {
        let (writer, connection) = (self.0.number, &self.0.connection);
        let name = archive.to_owned();
        let CreateReply { archive, cut } = connection.call(Call::Create { writer, archive: name }).await?;
        Ok(Box::new(ProcessArchive {
            window: connection.window(archive),
            handle: Handle::new(connection, archive),
            share: Share::new(),
            cut,
        }))
    }

    async fn commit(&self, manifest: &Manifest) -> Result<(), StoreError> {
        let (writer, connection) = (self.0.number, &self.0.connection);
        let manifest = Box::new(manifest.clone());
        connection.call::<()>(Call::Publish { writer, manifest }).await?;
        // Commit only now: a process that has been abandoned in the meantime never gets this call.
        connection.call(Call::Confirm { writer }).await
    }

    async fn abandon(&self) -> Result<(), StoreError> {
        self.0.call(|writer| Call::Abandon { writer }).await
    }
}

struct ProcessArchive {
    handle: Handle,
    window: Arc<Window>,
    share: Share,
    cut: Option<CutKey>,
}

impl ProcessArchive {
    async fn piece(&mut self, body: Bytes) -> Result<(), StoreError> {
        let connection = &self.handle.connection;
        // What exceeds the archive's share of the window has to stay free.
        let needed = WINDOW.min(body.len() + WINDOW - self.share.of(WINDOW));
        let room = self.window.room.acquire_many(u32::try_from(needed).unwrap_or(u32::MAX));
        let granted = connection
            .within(slow(connection.patience), "write an archive", room)
            .await?;
        match granted {
            // The permit returns as credit once the process has written the data.
            Ok(mut permit) => permit.split(body.len()).unwrap_or(permit).forget(),
            Err(_) => return Err(self.window.failure().unwrap_or_else(|| connection.gone())),
        }
        connection.send(Frame::new(Kind::Data, self.handle.number, body));
        Ok(())
    }
}

#[async_trait]
impl ByteSink for ProcessArchive {
    async fn write(&mut self, mut chunk: Bytes) -> Result<(), StreamError> {
        while !chunk.is_empty() {
            let piece = chunk.split_to(chunk.len().min(self.share.of(PIECE)));
            self.piece(piece).await.map_err(streamed)?;
        }
        Ok(())
    }

    fn cut(&self) -> Option<CutKey> {
        self.cut
    }

    async fn ask(&mut self, query: Query) -> Result<Response, StreamError> {
        let response = self.handle.call(|archive| Call::Ask { archive, query }).await;
        // If the archive could not be written, that is the cause.
        response.map_err(|error| streamed(self.window.failure().unwrap_or(error)))
    }
}

#[async_trait]
impl ArchiveWriter for ProcessArchive {
    async fn finish(self: Box<Self>) -> Result<Stored, StoreError> {
        let FinishReply { size, sha256 } = self.handle.call(|archive| Call::Finish { archive }).await?;
        Ok(Stored { size, sha256 })
    }
}

impl Drop for ProcessArchive {
    fn drop(&mut self) {
        self.handle.connection.forget_window(self.handle.number);
    }
}

/// A stream error stays a stream error. Other errors keep their text.
fn streamed(error: StoreError) -> StreamError {
    match error {
        StoreError::Stream(error) => error,
        error @ StoreError::NoSpace { .. } => StreamError::Io {
            context: error.to_string(),
            source: io::ErrorKind::StorageFull.into(),
        },
        error => StreamError::Other(error.to_string()),
    }
}

pub(super) struct ProcessSource {
    handle: Handle,
    is_at_end: bool,
}

impl ProcessSource {
    pub(super) async fn open(
        connection: &Arc<Connection>,
        id: &BackupId,
        archive: &str,
        for_node: bool,
    ) -> Result<Box<dyn ByteSource>, StoreError> {
        let (id, archive) = (id.clone(), archive.to_owned());
        let source = connection.call(Call::Open { id, archive, for_node }).await?;
        Ok(Self::of(connection, source))
    }

    pub(super) fn of(connection: &Arc<Connection>, source: u64) -> Box<dyn ByteSource> {
        Box::new(Self {
            handle: Handle::new(connection, source),
            is_at_end: false,
        })
    }
}

#[async_trait]
impl ByteSource for ProcessSource {
    async fn next(&mut self) -> Result<Option<Bytes>, StreamError> {
        if self.is_at_end {
            return Ok(None);
        }
        let (source, connection) = (self.handle.number, &self.handle.connection);
        let frame = connection.ask(Call::Next { source }).await.map_err(streamed)?;
        if frame.kind == Kind::Data {
            return Ok(Some(frame.body));
        }
        answered::<()>(&frame).map_err(streamed)?;
        self.is_at_end = true;
        Ok(None)
    }
}

pub(super) struct ProcessJournal {
    handle: Handle,
    run: RunId,
    is_alive: bool,
}

impl ProcessJournal {
    pub(super) fn new(connection: &Arc<Connection>, opened: JournalReply) -> Self {
        Self {
            handle: Handle::new(connection, opened.journal),
            run: opened.run,
            is_alive: opened.is_alive,
        }
    }
}

#[async_trait]
impl Journal for ProcessJournal {
    fn run(&self) -> &RunId {
        &self.run
    }

    fn is_alive(&self) -> bool {
        self.is_alive
    }

    async fn append(&self, entry: &Entry) -> Result<(), StoreError> {
        let (journal, entry) = (self.handle.number, Box::new(entry.clone()));
        self.handle.connection.call(Call::Append { journal, entry }).await
    }

    async fn entries(&self) -> Result<Vec<Entry>, StoreError> {
        self.handle.call(|journal| Call::Entries { journal }).await
    }

    async fn readable_entries(&self) -> Result<Vec<Entry>, StoreError> {
        self.handle.call(|journal| Call::ReadableEntries { journal }).await
    }

    async fn close(&self) -> Result<(), StoreError> {
        self.handle.call(|journal| Call::Close { journal }).await
    }

    async fn set_aside(&self) -> Result<String, StoreError> {
        self.handle.call(|journal| Call::SetAside { journal }).await
    }
}
