//! The store process. It answers calls until its input ends, then exits at once, whatever it is doing.

use std::collections::HashMap;
use std::io::{self, BufWriter, Read, Write};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use kbo_core::config::repository::Repository;
use kbo_core::ids::ClusterName;
use kbo_core::ports::control::Control;
use kbo_core::ports::journal::Journal;
use kbo_core::ports::store::{ArchiveWriter, StoreError, StoreLock, Stored};
use kbo_core::ports::stream::{ByteSource, Query, StreamError};
use parking_lot::Mutex;
use serde::Serialize;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use super::error::WireError;
use super::wire::{Call, CreateReply, FinishReply, Frame, JournalReply, Kind, LockReply};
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
    map.lock().insert(handle, what);
    handle
}

fn take<T>(map: &Mutex<HashMap<u64, T>>, handle: u64) -> Option<T> {
    map.lock().remove(&handle)
}

fn get<T: Clone>(map: &Mutex<HashMap<u64, T>>, handle: u64) -> Result<T, StoreError> {
    map.lock().get(&handle).cloned().ok_or_else(unknown)
}

fn unknown() -> StoreError {
    format(Path::new("store process"), "unknown handle")
}

#[derive(Clone)]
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
                    answer(&self.out, frame.number, Err(unread));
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
                answer(&self.out, number, json(()));
            }
            Call::Repository { repository, cluster } => {
                self.store = Some((self.services.repository)(repository, cluster));
                self.control = None;
                answer(&self.out, number, json(()));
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
                let server = self.clone();
                tokio::spawn(async move { answer(&server.out, number, server.reply(call).await) });
            }
        }
    }

    /// Puts a question about an archive behind the data that have arrived for it.
    fn ask(&self, archive: u64, number: u64, question: Part) {
        let asked = get(&self.handles.archives, archive);
        if asked.is_err() || asked.is_ok_and(|archive| archive.send(question).is_err()) {
            answer(&self.out, number, Err(unknown()));
        }
    }
}

/// The body of a successful answer.
enum Reply {
    Json(Vec<u8>),
    Data(Bytes),
}

fn json(value: impl Serialize) -> Result<Reply, StoreError> {
    let body = serde_json::to_vec(&Ok::<_, WireError>(value)).map_err(|error| StreamError::Other(error.to_string()))?;
    Ok(Reply::Json(body))
}

fn answer(out: &UnboundedSender<Frame>, number: u64, reply: Result<Reply, StoreError>) {
    let frame = match reply {
        Ok(Reply::Json(body)) => Ok(Frame::new(Kind::Answer, number, body)),
        Ok(Reply::Data(body)) => Ok(Frame::new(Kind::Data, number, body)),
        Err(error) => Frame::json(Kind::Answer, number, &Err::<(), _>(WireError(error))),
    };
    if let Ok(frame) = frame {
        let _ = out.send(frame);
    }
}

impl Server {
    /// Calls that any kind of store answers.
    async fn reply(&self, call: Call) -> Result<Reply, StoreError> {
        let (store, handles) = (self.store.as_ref().ok_or_else(unknown)?, &*self.handles);
        match call {
            Call::Space => json(store.space().await?),
            Call::Begin { id, kind } => json(keep(handles, &handles.writers, store.begin_served(&id, kind).await?)),
            Call::Create { writer, archive } => json(self.create(writer, &archive).await?),
            Call::Publish { writer, manifest } => json(get(&handles.writers, writer)?.publish(&manifest).await?),
            Call::Confirm { writer } => json(get(&handles.writers, writer)?.confirm().await?),
            Call::Abandon { writer } => json(get(&handles.writers, writer)?.abandon().await?),
            Call::List => json(store.list().await?),
            Call::Overview => json(store.overview().await?),
            Call::Manifest { id } => json(store.manifest(&id).await?),
            Call::Open { id, archive, for_node } => {
                let source = if for_node {
                    store.open_for_node(&id, &archive)
                } else {
                    store.open(&id, &archive)
                };
                json(keep(handles, &handles.sources, Arc::new(source.await?.into())))
            }
            Call::OpenSelection { id, archive, selection } => {
                let source = store.open_selection(&id, &archive, selection).await?;
                json(source.map(|source| keep(handles, &handles.sources, Arc::new(source.into()))))
            }
            Call::Next { source } => match get(&handles.sources, source)?.lock().await.next().await? {
                Some(body) => Ok(Reply::Data(body)),
                None => json(()),
            },
            Call::Pin { id, pin } => json(store.pin(&id, &pin).await?),
            Call::Unpin { id } => json(store.unpin(&id).await?),
            Call::Remove { id } => json(store.remove(&id).await?),
            Call::Note { id, verdict } => json(store.note(&id, &verdict).await?),
            Call::Sweep => json(store.sweep().await?),
            Call::Prune => json(store.prune().await?),
            Call::Tidy { removed } => json(store.tidy(removed).await?),
            Call::Requests => json(store.requests()),
            Call::Folder { id } => json(store.folder(&id).await?),
            Call::Files { id, archive } => json(store.files(&id, &archive).await?),
            Call::Replace { path, text } => {
                let replace = self.services.replace;
                json(blocking(move || replace(&path, &text).map_err(failed("write", &path))).await?)
            }
            call => self.control(call).await,
        }
    }

    /// Calls to the locks, the journals and the notes.
    async fn control(&self, call: Call) -> Result<Reply, StoreError> {
        let (control, handles) = (self.control.as_ref().ok_or_else(unknown)?, &*self.handles);
        match call {
            Call::Lock {
                cluster,
                purpose,
                may_be_beside,
            } => {
                let lock = if may_be_beside {
                    control.lock_beside(&cluster, &purpose).await?
                } else {
                    control.lock(&cluster, &purpose).await?
                };
                json(LockReply {
                    took_over: lock.took_over().cloned(),
                    lock: keep(handles, &handles.locks, lock),
                })
            }
            Call::Share { lock } => {
                let taken = take(&handles.locks, lock).ok_or_else(unknown)?;
                let shared = taken.share().await;
                handles.locks.lock().insert(lock, taken);
                json(shared?)
            }
            Call::Release { lock } => json(take(&handles.locks, lock).ok_or_else(unknown)?.release().await?),
            Call::Id => json(control.id().await?),
            Call::Restores { cluster } => json(control.restores(&cluster).await?),
            Call::NoteRestores { cluster, restores } => json(control.note_restores(&cluster, &restores).await?),
            Call::AdoptedId { cluster } => json(control.adopted_id(&cluster).await?),
            Call::Adopt { cluster, id } => json(control.adopt(&cluster, &id).await?),
            Call::Acceptance { cluster } => json(control.acceptance(&cluster).await?),
            Call::Accept {
                cluster,
                id,
                acceptance,
            } => json(control.accept(&cluster, &id, acceptance).await?),
            Call::OpenJournals { cluster } => {
                let open = control.open_journals(&cluster).await?;
                json(Vec::from_iter(open.into_iter().map(|journal| self.opened(journal))))
            }
            Call::BeginJournal { cluster, run } => json(self.opened(control.begin_journal(&cluster, &run).await?)),
            Call::Append { journal, entry } => json(get(&handles.journals, journal)?.append(&entry).await?),
            Call::Entries { journal } => json(get(&handles.journals, journal)?.entries().await?),
            Call::ReadableEntries { journal } => json(get(&handles.journals, journal)?.readable_entries().await?),
            Call::SetAside { journal } => json(get(&handles.journals, journal)?.set_aside().await?),
            Call::Close { journal } => json(get(&handles.journals, journal)?.close().await?),
            Call::IsThere => {
                let control = control.clone();
                json(blocking(move || Ok(control.is_there())).await?)
            }
            Call::IsOpenToOthers => json(control.is_open_to_others().await?),
            Call::Holder { cluster } => json(control.holder(&cluster).await?),
            Call::NoteRun { run } => json(control.note_run(&run).await?),
            Call::LastRuns { cluster, kind } => json(control.last_runs(&cluster, kind).await?),
            Call::NoteRestore { run } => json(control.note_restore(*run).await?),
            Call::LastRestores { cluster } => json(control.last_restores(cluster).await?),
            // Answered before, all of them.
            _ => Err(unknown()),
        }
    }

    fn opened(&self, journal: Box<dyn Journal>) -> JournalReply {
        JournalReply {
            run: journal.run().clone(),
            is_alive: journal.is_alive(),
            journal: keep(&self.handles, &self.handles.journals, journal.into()),
        }
    }

    async fn create(&self, writer: u64, archive: &str) -> Result<CreateReply, StoreError> {
        let writer = get(&self.handles.writers, writer)?;
        let file = writer.create(archive).await?;
        let cut = file.cut();
        let (parts, arriving) = unbounded_channel();
        let archive = keep(&self.handles, &self.handles.archives, parts);
        tokio::spawn(write_archive(archive, file, arriving, self.out.clone()));
        Ok(CreateReply { archive, cut })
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
                let written = file.write(piece).await;
                broken = written.is_err();
                let frame = match written {
                    Ok(()) => Ok(Frame::new(Kind::Credit, handle, length.to_be_bytes().to_vec())),
                    Err(error) => Frame::json(Kind::Broken, handle, &WireError(error.into())),
                };
                if !frame.is_ok_and(|frame| out.send(frame).is_ok()) {
                    return;
                }
            }
            Part::Query(number, query) => {
                let response = file.ask(query).await.map_err(StoreError::from);
                answer(&out, number, response.and_then(json));
            }
            Part::Finish(number) => {
                let stored = file.finish().await;
                let stored = stored.map(|Stored { size, sha256 }| FinishReply { size, sha256 });
                answer(&out, number, stored.and_then(json));
                return;
            }
        }
    }
}
