//! The store process. It answers calls until its input ends, then exits at once, whatever it is doing.

use std::collections::HashMap;
use std::io::{self, BufWriter, Read, Write};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use kbo_core::config::repository::Repository;
use kbo_core::ids::{BackupId, ClusterName, RunId};
use kbo_core::journal::Entry;
use kbo_core::manifest::{BackupKind, Manifest, Sha256};
use kbo_core::ports::control::{Control, LockOwner};
use kbo_core::ports::journal::Journal;
use kbo_core::ports::store::{ArchiveWriter, StoreError, StoreLock, Stored};
use kbo_core::ports::stream::{ByteSource, CutKey, Query};
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use super::error::Failed;
use super::wire::{Call, Frame, Kind};
use crate::store::DirStore;
use crate::store::durable::{blocking, format, io as failed};
use crate::store::served::{Served, ServedWriter};

/// Functions that the store's process needs from crates above this one.
#[derive(Clone, Copy)]
pub struct Services {
    /// Replaces a file outside the store as a whole.
    pub replace: fn(&Path, &str) -> io::Result<()>,
    /// Makes a store of a repository, for a cluster. Nothing is touched yet.
    pub repository: fn(Repository, ClusterName) -> Arc<dyn Served>,
}

/// A lock that was taken, as reported to the client.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Taken {
    pub(super) lock: u64,
    pub(super) took_over: Option<LockOwner>,
}

/// An archive that is about to be written.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Created {
    pub(super) archive: u64,
    pub(super) cut: Option<CutKey>,
}

/// A completed archive, as received.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Arrived {
    pub(super) size: u64,
    pub(super) sha256: Sha256,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Opened {
    pub(super) journal: u64,
    pub(super) run: RunId,
    pub(super) is_alive: bool,
}

enum Part {
    Piece(Bytes),
    /// A question about chunks, with the number of the call that waits for the answer.
    Query(u64, Query),
    /// The end of the archive, with the number of the call that waits for it.
    Finish(u64),
}

/// Answers calls from `input` on `output` until `input` ends.
///
/// Each pipe has a thread that never accesses the disk, so no call or answer is held up by another one that hangs. When
/// this returns, the caller must end the process: threads may still be in system calls that never return.
pub async fn serve(
    mut input: impl Read + Send + 'static,
    output: impl Write + Send + 'static,
    services: Services,
) -> io::Result<()> {
    let (arrived, mut frames) = unbounded_channel();
    let reader = std::thread::Builder::new().name("kbo-store-input".to_owned());
    reader.spawn(move || {
        while let Ok(frame) = Frame::read(&mut input) {
            if arrived.send(frame).is_err() {
                return;
            }
        }
    })?;
    let (out, answers) = unbounded_channel();
    let writer = std::thread::Builder::new().name("kbo-store-output".to_owned());
    writer.spawn(move || write_all(output, answers))?;
    let mut server = Server {
        handles: Arc::new(Handles::default()),
        control: None,
        store: None,
        services,
        out,
    };
    while let Some(frame) = frames.recv().await {
        server.take(frame);
    }
    Ok(())
}

fn write_all(output: impl Write, mut answers: UnboundedReceiver<Frame>) {
    let mut output = BufWriter::with_capacity(64 * 1024, output);
    while let Some(frame) = answers.blocking_recv() {
        let mut sent = frame.write(&mut output);
        while let (Ok(()), Ok(frame)) = (&sent, answers.try_recv()) {
            sent = frame.write(&mut output);
        }
        if sent.and_then(|()| output.flush()).is_err() {
            return;
        }
    }
}

/// An archive being read, one chunk at a time.
type Source = Arc<tokio::sync::Mutex<Box<dyn ByteSource>>>;

/// The objects for which the client has handles.
#[derive(Default)]
struct Handles {
    last: AtomicU64,
    locks: Mutex<HashMap<u64, Box<dyn StoreLock>>>,
    writers: Mutex<HashMap<u64, Arc<dyn ServedWriter>>>,
    journals: Mutex<HashMap<u64, Arc<dyn Journal>>>,
    sources: Mutex<HashMap<u64, Source>>,
    archives: Mutex<HashMap<u64, UnboundedSender<Part>>>,
}

fn keep<T>(handles: &Handles, map: &Mutex<HashMap<u64, T>>, what: T) -> u64 {
    let handle = handles.last.fetch_add(1, Ordering::Relaxed) + 1;
    map.lock().unwrap_or_else(PoisonError::into_inner).insert(handle, what);
    handle
}

fn put_back<T>(map: &Mutex<HashMap<u64, T>>, handle: u64, what: T) {
    map.lock().unwrap_or_else(PoisonError::into_inner).insert(handle, what);
}

fn take<T>(map: &Mutex<HashMap<u64, T>>, handle: u64) -> Option<T> {
    map.lock().unwrap_or_else(PoisonError::into_inner).remove(&handle)
}

fn get<T: Clone>(map: &Mutex<HashMap<u64, T>>, handle: u64) -> Result<T, StoreError> {
    let map = map.lock().unwrap_or_else(PoisonError::into_inner);
    map.get(&handle).cloned().ok_or_else(unknown)
}

fn unknown() -> StoreError {
    format(Path::new("store process"), "unknown handle")
}

struct Server {
    handles: Arc<Handles>,
    /// The locks and journals; a repository has none.
    control: Option<DirStore>,
    store: Option<Arc<dyn Served>>,
    services: Services,
    out: UnboundedSender<Frame>,
}

impl Server {
    fn take(&mut self, frame: Frame) {
        match frame.kind {
            // In order of arrival: each archive has its own queue.
            Kind::Data => {
                if let Ok(archive) = get(&self.handles.archives, frame.number) {
                    let _ = archive.send(Part::Piece(frame.body));
                }
            }
            Kind::Call => match serde_json::from_slice(&frame.body) {
                Ok(call) => self.call(frame.number, call),
                Err(error) => {
                    let unread = format(Path::new("store process"), error.to_string());
                    answer::<()>(&self.out, frame.number, &Err(unread));
                }
            },
            Kind::Answer | Kind::Credit | Kind::Broken => {}
        }
    }

    fn call(&mut self, number: u64, call: Call) {
        match call {
            Call::Store { root, pid } => {
                let store = DirStore::new(root).on_behalf_of(pid);
                self.store = Some(Arc::new(store.clone()));
                self.control = Some(store);
                answer(&self.out, number, &Ok(()));
            }
            Call::Repository { repository, cluster } => {
                self.store = Some((self.services.repository)(repository, cluster));
                self.control = None;
                answer(&self.out, number, &Ok(()));
            }
            Call::Ask { archive, query } => self.ask(archive, number, Part::Query(number, query)),
            Call::Finish { archive } => self.ask(archive, number, Part::Finish(number)),
            Call::Drop { handle } => {
                take(&self.handles.archives, handle);
                take(&self.handles.sources, handle);
                take(&self.handles.journals, handle);
                take(&self.handles.writers, handle);
                if let Some(lock) = take(&self.handles.locks, handle) {
                    // Dropping the lock clears its record on disk.
                    tokio::task::spawn_blocking(move || drop(lock));
                }
            }
            call => {
                let Some(store) = self.store.clone() else {
                    answer::<()>(&self.out, number, &Err(unknown()));
                    return;
                };
                let doing = PendingCall {
                    control: self.control.clone(),
                    store,
                    handles: Arc::clone(&self.handles),
                    services: self.services,
                    out: self.out.clone(),
                    number,
                };
                tokio::spawn(doing.call(call));
            }
        }
    }

    /// Puts a question about an archive behind the data that have arrived for it.
    fn ask(&self, archive: u64, number: u64, question: Part) {
        let asked = get(&self.handles.archives, archive);
        if asked.is_err() || asked.is_ok_and(|archive| archive.send(question).is_err()) {
            answer::<()>(&self.out, number, &Err(unknown()));
        }
    }
}

fn answer<T: Serialize>(out: &UnboundedSender<Frame>, number: u64, result: &Result<T, StoreError>) {
    let result = result.as_ref().map_err(Failed::from);
    let frame = Frame::json(Kind::Answer, number, &result).or_else(|error| {
        let unsaid: Result<(), Failed> = Err(Failed::Other(error.to_string()));
        Frame::json(Kind::Answer, number, &unsaid)
    });
    if let Ok(frame) = frame {
        let _ = out.send(frame);
    }
}

/// A call being answered.
struct PendingCall {
    control: Option<DirStore>,
    store: Arc<dyn Served>,
    handles: Arc<Handles>,
    services: Services,
    out: UnboundedSender<Frame>,
    number: u64,
}

impl PendingCall {
    async fn call(self, call: Call) {
        let store = &self.store;
        match call {
            Call::Space => self.answer(&store.space().await),
            Call::Begin { id, kind } => self.answer(&self.begin(&id, kind).await),
            Call::Create { writer, archive } => self.answer(&self.create(writer, &archive).await),
            Call::Publish { writer, manifest } => self.answer(&self.publish(writer, &manifest).await),
            Call::Confirm { writer } => self.answer(&self.confirm(writer).await),
            Call::Abandon { writer } => self.answer(&self.abandon(writer).await),
            Call::List => self.answer(&store.list().await),
            Call::Manifest { id } => self.answer(&store.manifest(&id).await),
            Call::Open { id, archive, for_node } => self.answer(&self.open(&id, &archive, for_node).await),
            Call::Next { source } => self.next(source).await,
            Call::Pin { id, pin } => self.answer(&store.pin(&id, &pin).await),
            Call::Unpin { id } => self.answer(&store.unpin(&id).await),
            Call::Remove { id } => self.answer(&store.remove(&id).await),
            Call::Note { id, verdict } => self.answer(&store.note(&id, &verdict).await),
            Call::Sweep => self.answer(&store.sweep().await),
            Call::Prune => self.answer(&store.prune().await),
            Call::Requests => self.answer(&Ok(store.requests())),
            Call::Folder { id } => self.answer(&store.folder(&id).await),
            Call::Files { id, archive } => self.answer(&store.files(&id, &archive).await),
            Call::Replace { path, text } => {
                let replace = self.services.replace;
                self.answer(&blocking(move || replace(&path, &text).map_err(failed("write", &path))).await);
            }
            call => match &self.control {
                Some(control) => self.control(control, call).await,
                None => self.answer::<()>(&Err(unknown())),
            },
        }
    }

    /// Calls to the locks, the journals and the notes.
    async fn control(&self, control: &DirStore, call: Call) {
        match call {
            Call::Lock {
                cluster,
                purpose,
                may_be_beside,
            } => self.answer(&self.lock(control, &cluster, &purpose, may_be_beside).await),
            Call::Share { lock } => self.answer(&self.share(lock).await),
            Call::Release { lock } => self.answer(&self.release(lock).await),
            Call::Id => self.answer(&control.id().await),
            Call::Restores { cluster } => self.answer(&control.restores(&cluster).await),
            Call::NoteRestores { cluster, restores } => self.answer(&control.note_restores(&cluster, &restores).await),
            Call::AdoptedId { cluster } => self.answer(&control.adopted_id(&cluster).await),
            Call::Adopt { cluster, id } => self.answer(&control.adopt(&cluster, &id).await),
            Call::Acceptance { cluster } => self.answer(&control.acceptance(&cluster).await),
            Call::Accept {
                cluster,
                id,
                acceptance,
            } => self.answer(&control.accept(&cluster, &id, acceptance).await),
            Call::OpenJournals { cluster } => {
                let open = control.open_journals(&cluster).await;
                self.answer(&open.map(|open| open.into_iter().map(|journal| self.opened(journal)).collect::<Vec<_>>()));
            }
            Call::BeginJournal { cluster, run } => {
                let begun = control.begin_journal(&cluster, &run).await;
                self.answer(&begun.map(|journal| self.opened(journal)));
            }
            Call::Append { journal, entry } => self.answer(&self.append(journal, &entry).await),
            Call::Entries { journal } => self.answer(&self.entries(journal).await),
            Call::ReadableEntries { journal } => self.answer(&self.readable_entries(journal).await),
            Call::SetAside { journal } => self.answer(&self.set_aside(journal).await),
            Call::Close { journal } => self.answer(&self.close(journal).await),
            Call::IsThere => {
                let control = control.clone();
                self.answer(&blocking(move || Ok(control.is_there())).await);
            }
            Call::IsOpenToOthers => self.answer(&control.is_open_to_others().await),
            Call::Holder { cluster } => self.answer(&control.holder(&cluster).await),
            Call::NoteRun { run } => self.answer(&control.note_run(&run).await),
            Call::LastRuns { cluster, kind } => self.answer(&control.last_runs(&cluster, kind).await),
            Call::NoteRestore { run } => self.answer(&control.note_restore(*run).await),
            Call::LastRestores { cluster } => self.answer(&control.last_restores(cluster).await),
            // Answered before, all of them.
            _ => self.answer::<()>(&Err(unknown())),
        }
    }

    async fn lock(
        &self,
        control: &DirStore,
        cluster: &ClusterName,
        purpose: &str,
        may_be_beside: bool,
    ) -> Result<Taken, StoreError> {
        let lock = match may_be_beside {
            true => control.lock_beside(cluster, purpose).await,
            false => control.lock(cluster, purpose).await,
        }?;
        Ok(Taken {
            took_over: lock.took_over().cloned(),
            lock: keep(&self.handles, &self.handles.locks, lock),
        })
    }

    async fn share(&self, lock: u64) -> Result<(), StoreError> {
        let taken = take(&self.handles.locks, lock).ok_or_else(unknown)?;
        let shared = taken.share().await;
        put_back(&self.handles.locks, lock, taken);
        shared
    }

    async fn release(&self, lock: u64) -> Result<(), StoreError> {
        take(&self.handles.locks, lock).ok_or_else(unknown)?.release().await
    }

    async fn begin(&self, id: &BackupId, kind: BackupKind) -> Result<u64, StoreError> {
        let writer = self.store.begin_served(id, kind).await?;
        Ok(keep(&self.handles, &self.handles.writers, writer))
    }

    async fn publish(&self, writer: u64, manifest: &Manifest) -> Result<(), StoreError> {
        get(&self.handles.writers, writer)?.publish(manifest).await
    }

    async fn confirm(&self, writer: u64) -> Result<(), StoreError> {
        get(&self.handles.writers, writer)?.confirm().await
    }

    async fn abandon(&self, writer: u64) -> Result<(), StoreError> {
        get(&self.handles.writers, writer)?.abandon().await
    }

    async fn open(&self, id: &BackupId, archive: &str, for_node: bool) -> Result<u64, StoreError> {
        let source = match for_node {
            true => self.store.open_for_node(id, archive).await,
            false => self.store.open(id, archive).await,
        }?;
        Ok(keep(
            &self.handles,
            &self.handles.sources,
            Arc::new(tokio::sync::Mutex::new(source)),
        ))
    }

    async fn append(&self, journal: u64, entry: &Entry) -> Result<(), StoreError> {
        get(&self.handles.journals, journal)?.append(entry).await
    }

    async fn entries(&self, journal: u64) -> Result<Vec<Entry>, StoreError> {
        get(&self.handles.journals, journal)?.entries().await
    }

    async fn readable_entries(&self, journal: u64) -> Result<Vec<Entry>, StoreError> {
        get(&self.handles.journals, journal)?.readable_entries().await
    }

    async fn set_aside(&self, journal: u64) -> Result<String, StoreError> {
        get(&self.handles.journals, journal)?.set_aside().await
    }

    async fn close(&self, journal: u64) -> Result<(), StoreError> {
        get(&self.handles.journals, journal)?.close().await
    }

    fn answer<T: Serialize>(&self, result: &Result<T, StoreError>) {
        answer(&self.out, self.number, result);
    }

    fn opened(&self, journal: Box<dyn Journal>) -> Opened {
        Opened {
            run: journal.run().clone(),
            is_alive: journal.is_alive(),
            journal: keep(&self.handles, &self.handles.journals, journal.into()),
        }
    }

    async fn create(&self, writer: u64, archive: &str) -> Result<Created, StoreError> {
        let writer = get(&self.handles.writers, writer)?;
        let file = writer.create(archive).await?;
        let cut = file.cut();
        let (parts, arriving) = unbounded_channel();
        let archive = keep(&self.handles, &self.handles.archives, parts);
        tokio::spawn(write_archive(archive, file, arriving, self.out.clone()));
        Ok(Created { archive, cut })
    }

    async fn next(&self, source: u64) {
        let next = match get(&self.handles.sources, source) {
            Ok(source) => source.lock().await.next().await.map_err(StoreError::from),
            Err(error) => Err(error),
        };
        match next {
            Ok(Some(body)) => {
                let _ = self.out.send(Frame {
                    kind: Kind::Data,
                    number: self.number,
                    body,
                });
            }
            Ok(None) => self.answer(&Ok(())),
            Err(error) => self.answer::<()>(&Err(error)),
        }
    }
}

/// Writes the chunks of an archive as they arrive, and reports progress.
async fn write_archive(
    handle: u64,
    mut file: Box<dyn ArchiveWriter>,
    mut parts: UnboundedReceiver<Part>,
    out: UnboundedSender<Frame>,
) {
    let mut broken = false;
    while let Some(part) = parts.recv().await {
        match part {
            Part::Piece(_) if broken => {}
            Part::Piece(piece) => {
                let length = u32::try_from(piece.len()).unwrap_or(u32::MAX);
                let frame = match file.write(piece).await {
                    Ok(()) => Frame {
                        kind: Kind::Credit,
                        number: handle,
                        body: Bytes::copy_from_slice(&length.to_be_bytes()),
                    },
                    Err(error) => {
                        broken = true;
                        match Frame::json(Kind::Broken, handle, &Failed::from(&error)) {
                            Ok(frame) => frame,
                            Err(_) => return,
                        }
                    }
                };
                if out.send(frame).is_err() {
                    return;
                }
            }
            Part::Query(number, query) => {
                let response = file.ask(query).await.map_err(StoreError::from);
                answer(&out, number, &response);
            }
            Part::Finish(number) => {
                let stored = file.finish().await;
                let stored = stored.map(|Stored { size, sha256 }| Arrived { size, sha256 });
                answer(&out, number, &stored);
                return;
            }
        }
    }
}
