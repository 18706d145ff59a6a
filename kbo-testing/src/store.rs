//! An in-memory store with limited space, and with faults at any operation.

mod control;
mod lock;

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use async_trait::async_trait;
use bytes::Bytes;
use kbo_core::backups::last_run::{LastRuns, RunKind};
use kbo_core::ids::{BackupId, ClusterId, ClusterName, RunId};
use kbo_core::manifest::{BackupKind, Manifest};
use kbo_core::ports::data::reuse::Selection;
use kbo_core::ports::node::NodeErrorKind;
use kbo_core::ports::store::{ArchiveWriter, BackupStore, BackupWriter, Listed, Pin, Place, Space, StoreError, Stored};
use kbo_core::ports::stream::{ByteSink, ByteSource, StreamError};
use kbo_core::run::journal::Entry;
use parking_lot::{Mutex, MutexGuard};

use self::control::JournalState;
pub use self::control::Unreadable;
use self::lock::Locks;
pub use self::lock::Uncontested;
use super::clock::breathe;
use super::faults::{Faults, Moment, Ticket};
use super::packing::sha256;
use super::stream::BytesSource;

const SIZE: u64 = 1 << 40;

#[derive(Debug, Clone, Default)]
struct Backup {
    kind: Option<BackupKind>,
    /// The owner of the writer, if it is still alive.
    writer: Weak<()>,
    archives: BTreeMap<String, Vec<u8>>,
    manifest: Option<Manifest>,
    pin: Option<Pin>,
}

impl Backup {
    fn missing(&self, manifest: &Manifest) -> Option<String> {
        let is_there =
            |name: &String, size: u64| self.archives.get(name).is_some_and(|bytes| bytes.len() as u64 == size);
        let mut archives = manifest.archives.iter();
        let archive = archives.find(|archive| !is_there(&archive.name, archive.size))?;
        Some(format!("{} is not whole", archive.name))
    }
}

#[derive(Debug, Clone, Default)]
struct Content {
    backups: BTreeMap<BackupId, Backup>,
    journals: BTreeMap<RunId, JournalState>,
    locks: BTreeMap<String, Locks>,
    adopted: BTreeMap<ClusterName, ClusterId>,
    restores: BTreeMap<ClusterName, kbo_core::restore::hold::Restores>,
    accepted: BTreeMap<ClusterName, kbo_core::backups::lineage::Acceptance>,
    last: BTreeMap<(ClusterName, RunKind), LastRuns>,
    written: u64,
    room: Option<u64>,
    /// Whether the next chunk is written incompletely without an error.
    cuts_short: bool,
    selects: bool,
    /// The request that the disk did not answer, once the store has given up.
    unanswered: Option<&'static str>,
}

/// An in-memory store. Clones share the contents.
#[derive(Debug, Clone, Default)]
pub struct MemoryStore {
    content: Arc<Mutex<Content>>,
    faults: Option<Faults>,
}

impl MemoryStore {
    /// The same store with its operations counted, and made to fail, by `faults`.
    #[must_use]
    pub fn with_faults(&self, faults: &Faults) -> Self {
        Self {
            content: Arc::clone(&self.content),
            faults: Some(faults.clone()),
        }
    }

    /// An independent copy without faults.
    #[must_use]
    pub fn fork(&self) -> Self {
        Self {
            content: Arc::new(Mutex::new(self.content().clone())),
            faults: None,
        }
    }

    /// Limits the remaining space for archives, in bytes.
    pub fn full_after(&self, bytes: u64) {
        let mut content = self.content();
        content.room = Some(content.written + bytes);
    }

    /// Sets whether the next chunk of an archive is written incompletely without an error.
    pub fn cuts_short(&self, is_so: bool) {
        self.content().cuts_short = is_so;
    }

    /// From now on it sends parts of archives, so that restores reuse what the nodes have.
    pub fn selects(&self) {
        self.content().selects = true;
    }

    /// The backups in a listing.
    pub fn visible(&self) -> Vec<BackupId> {
        let content = self.content();
        let committed = content.backups.iter().filter(|(_, backup)| backup.manifest.is_some());
        committed.map(|(id, _)| id.clone()).collect()
    }

    /// Backups that were started, but neither committed nor removed.
    pub fn unfinished(&self) -> Vec<BackupId> {
        let content = self.content();
        let begun = content.backups.iter().filter(|(_, backup)| backup.manifest.is_none());
        begun.map(|(id, _)| id.clone()).collect()
    }

    /// The manifest of a committed backup.
    pub fn manifest_of(&self, id: &BackupId) -> Option<Manifest> {
        self.content().backups.get(id)?.manifest.clone()
    }

    /// The bytes of an archive.
    pub fn archive_of(&self, id: &BackupId, archive: &str) -> Option<Vec<u8>> {
        self.content().backups.get(id)?.archives.get(archive).cloned()
    }

    /// Changes the manifest of a committed backup.
    pub fn change_manifest(&self, id: &BackupId, change: impl FnOnce(&mut Manifest)) {
        if let Some(manifest) = self
            .content()
            .backups
            .get_mut(id)
            .and_then(|backup| backup.manifest.as_mut())
        {
            change(manifest);
        }
    }

    /// Flips one bit in the middle of an archive.
    pub fn damage(&self, id: &BackupId, archive: &str) {
        let mut content = self.content();
        let bytes = content
            .backups
            .get_mut(id)
            .and_then(|backup| backup.archives.get_mut(archive));
        if let Some(bytes) = bytes
            && !bytes.is_empty()
        {
            let middle = bytes.len() / 2;
            bytes[middle] ^= 1;
        }
    }

    /// Runs with an open journal.
    pub fn open_runs(&self) -> Vec<RunId> {
        let content = self.content();
        let open = content.journals.iter().filter(|(_, journal)| !journal.closed);
        open.map(|(run, _)| run.clone()).collect()
    }

    /// The journal of a run.
    pub fn journal_of(&self, run: &RunId) -> Vec<Entry> {
        self.content()
            .journals
            .get(run)
            .map(|journal| journal.entries.clone())
            .unwrap_or_default()
    }

    /// From now on a run's journal cannot be read.
    pub fn spoil_journal(&self, run: &RunId, how: Unreadable) {
        if let Some(journal) = self.content().journals.get_mut(run) {
            journal.unreadable = Some(how);
        }
    }

    /// Changes the entries of a run's journal.
    pub fn change_journal(&self, run: &RunId, change: impl FnOnce(&mut Vec<Entry>)) {
        if let Some(journal) = self.content().journals.get_mut(run) {
            change(&mut journal.entries);
        }
    }

    /// Reopens a closed journal, as if closing it had not become durable.
    pub fn reopen(&self, run: &RunId) {
        if let Some(journal) = self.content().journals.get_mut(run) {
            journal.closed = false;
            journal.entries.retain(|entry| !matches!(entry, Entry::End { .. }));
        }
    }

    fn content(&self) -> MutexGuard<'_, Content> {
        self.content.lock()
    }

    async fn begin_operation(&self, what: &'static str) -> Result<Option<Ticket>, StoreError> {
        breathe().await;
        match &self.faults {
            None => Ok(None),
            Some(faults) => match faults.begin("store", what).await {
                Ok(ticket) => Ok(Some(ticket)),
                Err(kind) => Err(self.failed(kind, what)),
            },
        }
    }

    async fn end_operation(&self, ticket: Option<Ticket>, what: &'static str) -> Result<(), StoreError> {
        match (&self.faults, ticket) {
            (Some(faults), Some(ticket)) => faults.end(&ticket).await.map_err(|kind| self.failed(kind, what)),
            _ => Ok(()),
        }
    }

    async fn around<T>(&self, what: &'static str, deed: impl FnOnce(&mut Content) -> T) -> Result<T, StoreError> {
        let ticket = self.begin_operation(what).await?;
        if let (Some(faults), Some(ticket)) = (&self.faults, &ticket) {
            faults
                .strike(ticket, Moment::During)
                .await
                .map_err(|kind| self.failed(kind, what))?;
        }
        let result = deed(&mut self.content());
        self.end_operation(ticket, what).await?;
        Ok(result)
    }

    /// The error after giving up on a hanging disk names the first request that it did not answer.
    fn failed(&self, kind: NodeErrorKind, what: &'static str) -> StoreError {
        let mut content = self.content();
        if kind == NodeErrorKind::TimedOut {
            content.unanswered.get_or_insert(what);
        }
        match content.unanswered {
            Some(action) => StoreError::Unresponsive {
                store: "memory".to_owned(),
                action: action.to_owned(),
                seconds: 30,
            },
            None => StoreError::Io {
                action: what,
                path: "memory".to_owned(),
                source: std::io::Error::other("injected"),
            },
        }
    }
}

fn no_such(id: &BackupId) -> StoreError {
    StoreError::NoSuchBackup(id.clone())
}

#[async_trait]
impl BackupStore for MemoryStore {
    async fn space(&self) -> Result<Option<Space>, StoreError> {
        let space = self.around("space", |content| Space {
            free: content.room.map_or(SIZE, |room| room.saturating_sub(content.written)),
            size: SIZE,
        });
        space.await.map(Some)
    }

    async fn begin(&self, id: &BackupId, kind: BackupKind) -> Result<Box<dyn BackupWriter>, StoreError> {
        let writer = Arc::new(());
        let begun = self.around("begin", |content| {
            let is_new = !content.backups.contains_key(id);
            let backup = content.backups.entry(id.clone()).or_default();
            backup.kind = Some(kind);
            if is_new {
                backup.writer = Arc::downgrade(&writer);
            }
            is_new
        });
        if begun.await? {
            return Ok(Box::new(MemoryWriter {
                store: self.clone(),
                id: id.clone(),
                _alive: writer,
            }));
        }
        Err(StoreError::Taken(id.to_string()))
    }

    async fn list(&self) -> Result<Vec<Listed>, StoreError> {
        self.around("list", |content| {
            let listed = |(id, backup): (&BackupId, &Backup)| {
                let manifest = backup.manifest.clone()?;
                Some(Listed {
                    id: id.clone(),
                    kind: manifest.kind,
                    pinned: backup.pin.is_some(),
                    pin: backup.pin.clone(),
                    missing: backup.missing(&manifest),
                    health: Default::default(),
                    worse_copy: None,
                    place: Place::default(),
                    manifest: Ok(manifest),
                })
            };
            content.backups.iter().filter_map(listed).collect()
        })
        .await
    }

    async fn manifest(&self, id: &BackupId) -> Result<Manifest, StoreError> {
        let found = self.around("manifest", |content| content.backups.get(id)?.manifest.clone());
        found.await?.ok_or_else(|| no_such(id))
    }

    async fn open(&self, id: &BackupId, archive: &str) -> Result<Box<dyn ByteSource>, StoreError> {
        let found = self.around("open", |content| {
            content.backups.get(id)?.archives.get(archive).cloned()
        });
        let bytes = found.await?.ok_or_else(|| no_such(id))?;
        Ok(Box::new(FaultySource {
            source: BytesSource::new(&bytes),
            store: self.clone(),
        }))
    }

    async fn open_selection(
        &self,
        id: &BackupId,
        archive: &str,
        selection: Selection,
    ) -> Result<Option<Box<dyn ByteSource>>, StoreError> {
        if !self.content().selects {
            return Ok(None);
        }
        let records = self.manifest(id).await?.archives;
        let sound = self
            .archive_of(id, archive)
            .filter(|bytes| records.iter().any(|record| record.sha256 == sha256(bytes)));
        Ok(sound
            .and_then(|bytes| super::reuse::select(&bytes, &selection))
            .map(|bytes| {
                let (source, store) = (BytesSource::new(&bytes), self.clone());
                Box::new(FaultySource { source, store }) as _
            }))
    }

    async fn pin(&self, id: &BackupId, pin: &Pin) -> Result<bool, StoreError> {
        let pinned = self.around("pin", |content| {
            let backup = content.backups.get_mut(id).filter(|backup| backup.manifest.is_some())?;
            Some(backup.pin.replace(pin.clone()).is_none())
        });
        pinned.await?.ok_or_else(|| no_such(id))
    }

    async fn unpin(&self, id: &BackupId) -> Result<bool, StoreError> {
        let unpinned = self.around("unpin", |content| {
            let backup = content.backups.get_mut(id).filter(|backup| backup.manifest.is_some())?;
            Some(backup.pin.take().is_some())
        });
        unpinned.await?.ok_or_else(|| no_such(id))
    }

    async fn remove(&self, id: &BackupId) -> Result<(), StoreError> {
        let removed = self.around("remove", |content| {
            let is_pinned = content.backups.get(id)?.pin.is_some();
            if !is_pinned {
                content.backups.remove(id);
            }
            Some(is_pinned)
        });
        match removed.await?.ok_or_else(|| no_such(id))? {
            false => Ok(()),
            true => Err(StoreError::Format {
                path: id.to_string(),
                why: "the backup is pinned".to_owned(),
            }),
        }
    }

    async fn sweep(&self) -> Result<Vec<BackupId>, StoreError> {
        self.around("sweep", |content| {
            let is_dead = |backup: &Backup| backup.manifest.is_none() && backup.writer.strong_count() == 0;
            let dead = content.backups.iter().filter(|(_, backup)| is_dead(backup));
            let dead: Vec<BackupId> = dead.map(|(id, _)| id.clone()).collect();
            content.backups.retain(|id, _| !dead.contains(id));
            dead
        })
        .await
    }
}

struct FaultySource {
    source: BytesSource,
    store: MemoryStore,
}

#[async_trait]
impl ByteSource for FaultySource {
    async fn next(&mut self) -> Result<Option<Bytes>, StreamError> {
        self.store.around("read", |_| ()).await.map_err(stream_error)?;
        self.source.next().await
    }
}

fn stream_error(error: StoreError) -> StreamError {
    StreamError::Io {
        context: "the store".to_owned(),
        source: std::io::Error::other(kbo_core::run::report::chain(&error)),
    }
}

struct MemoryWriter {
    store: MemoryStore,
    id: BackupId,
    _alive: Arc<()>,
}

#[async_trait]
impl BackupWriter for MemoryWriter {
    async fn create(&self, archive: &str) -> Result<Box<dyn ArchiveWriter>, StoreError> {
        self.store.around("create", |_| ()).await?;
        Ok(Box::new(MemoryArchive {
            store: self.store.clone(),
            id: self.id.clone(),
            name: archive.to_owned(),
            bytes: vec![],
        }))
    }

    async fn commit(&self, manifest: &Manifest) -> Result<(), StoreError> {
        self.store
            .around("commit", |content| {
                content.backups.entry(self.id.clone()).or_default().manifest = Some(manifest.clone());
            })
            .await
    }

    async fn abandon(&self) -> Result<(), StoreError> {
        self.store
            .around("abandon", |content| drop(content.backups.remove(&self.id)))
            .await
    }
}

struct MemoryArchive {
    store: MemoryStore,
    id: BackupId,
    name: String,
    bytes: Vec<u8>,
}

#[async_trait]
impl ByteSink for MemoryArchive {
    async fn write(&mut self, chunk: Bytes) -> Result<(), StreamError> {
        let size = chunk.len() as u64;
        let written = self.store.around("write", |content| {
            let fits = content.room.is_none_or(|room| content.written + size <= room);
            content.written += if fits { size } else { 0 };
            let part = match std::mem::take(&mut content.cuts_short) {
                true => chunk.len() / 2,
                false => chunk.len(),
            };
            fits.then_some(part)
        });
        let Some(part) = written.await.map_err(stream_error)? else {
            return Err(StreamError::Io {
                context: format!("cannot write {}", self.name),
                source: std::io::ErrorKind::StorageFull.into(),
            });
        };
        self.bytes.extend_from_slice(&chunk[..part]);
        Ok(())
    }
}

#[async_trait]
impl ArchiveWriter for MemoryArchive {
    async fn finish(self: Box<Self>) -> Result<Stored, StoreError> {
        let stored = Stored {
            size: self.bytes.len() as u64,
            sha256: sha256(&self.bytes),
        };
        let Self { store, id, name, bytes } = *self;
        store
            .around("finish", |content| {
                content.backups.entry(id).or_default().archives.insert(name, bytes);
            })
            .await?;
        Ok(stored)
    }
}
