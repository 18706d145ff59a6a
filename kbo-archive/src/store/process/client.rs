//! The client side: a [`BackupStore`] that asks a store process, and continues without it if there is no answer.

use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use kbo_core::backups::health::Verdict;
use kbo_core::config::repository::Repository;
use kbo_core::ids::{BackupId, ClusterName};
use kbo_core::manifest::{BackupKind, FileRecord, Manifest};
use kbo_core::ports::data::reuse::Selection;
use kbo_core::ports::store::{BackupStore, BackupWriter, Listed, Pin, Space, StoreError};
use kbo_core::ports::stream::ByteSource;
use kbo_core::run::cancel::{Cancel, Urgency};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, AsyncWriteExt, BufReader, BufWriter};
use tokio::process::{Child, Command};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::{OnceCell, Semaphore, oneshot};
use tokio::task::AbortHandle;

use super::error::WireError;
use super::handles::{Handle, ProcessSource, ProcessWriter};
use super::patience::expired;
use super::program::StoreProgram;
use super::wire::{Call, Frame, Kind, WINDOW};
use crate::store::durable::format;
use crate::store::served::Pruned;

/// Time left for a call after the operator's second interrupt.
const HURRIED: Duration = Duration::from_secs(2);

/// A store in a directory that only a child process accesses. The first call starts the process, and it is never
/// restarted. Once it has been abandoned or has died, every further call fails at once.
#[derive(Clone)]
pub struct ProcessStore {
    pub(super) shared: Arc<Shared>,
}

pub(super) struct Shared {
    root: PathBuf,
    /// Set if the store is a repository rather than a directory of archives.
    repository: Option<(Repository, ClusterName)>,
    program: StoreProgram,
    patience: Duration,
    cancel: Cancel,
    pub(super) connection: OnceCell<Arc<Connection>>,
}

impl std::fmt::Debug for ProcessStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ProcessStore").field("root", &self.shared.root).finish()
    }
}

impl ProcessStore {
    /// The store at `root`, accessed through `program`. Each call may take `patience`; calls that sync, remove or
    /// search whole trees may take twenty times as long. After a second interrupt through `cancel`, two seconds are
    /// left.
    pub fn new(root: impl Into<PathBuf>, program: StoreProgram, patience: Duration, cancel: Cancel) -> Self {
        Self {
            shared: Arc::new(Shared {
                root: root.into(),
                repository: None,
                program,
                patience,
                cancel,
                connection: OnceCell::new(),
            }),
        }
    }

    /// Another one, through a process of its own.
    fn with(&self, root: &Path, repository: Option<(Repository, ClusterName)>) -> Self {
        let shared = &self.shared;
        let patience = super::bucket::patience(repository.as_ref(), shared.patience);
        let mut other = Self::new(root, shared.program.clone(), patience, shared.cancel.clone());
        if let Some(shared) = Arc::get_mut(&mut other.shared) {
            shared.repository = repository;
        }
        other
    }

    /// A repository with the backups of `cluster`. It has no locks and no journals: such calls fail.
    #[must_use]
    pub fn repository(&self, repository: &Repository, cluster: &ClusterName) -> Self {
        self.with(&repository.path, Some((repository.clone(), cluster.clone())))
    }

    /// The same store, accessed through a separate process.
    #[must_use]
    pub fn apart(&self) -> Self {
        self.with(&self.shared.root, self.shared.repository.clone())
    }

    /// A store at another path, accessed through a separate process.
    #[must_use]
    pub fn elsewhere(&self, root: &Path) -> Self {
        self.with(root, None)
    }

    /// The store's directory, as the child process is given it.
    pub fn root(&self) -> &Path {
        &self.shared.root
    }

    /// By which the operator ends what works on it.
    pub fn cancel(&self) -> &Cancel {
        &self.shared.cancel
    }

    /// Whether the directory contains a store: see [`crate::store::DirStore::is_there`].
    ///
    /// # Errors
    /// Fails if the disk does not respond.
    pub async fn is_there(&self) -> Result<bool, StoreError> {
        self.call(Call::IsThere).await
    }

    /// Whether other users can read the store: see [`crate::store::DirStore::is_open_to_others`].
    ///
    /// # Errors
    /// Fails if the disk does not respond.
    pub async fn is_open_to_others(&self) -> Result<bool, StoreError> {
        self.call(Call::IsOpenToOthers).await
    }

    /// The folder of a committed backup: see [`crate::store::DirStore::folder`].
    ///
    /// # Errors
    /// Fails if there is no such backup or the store cannot be read.
    pub async fn folder(&self, id: &BackupId) -> Result<PathBuf, StoreError> {
        self.call(Call::Folder { id: id.clone() }).await
    }

    /// The file list of an archive: see [`crate::store::DirStore::files`].
    ///
    /// # Errors
    /// Fails if there is no such archive or its list is damaged.
    pub async fn files(&self, id: &BackupId, archive: &str) -> Result<Vec<FileRecord>, StoreError> {
        let (id, archive) = (id.clone(), archive.to_owned());
        self.call(Call::Files { id, archive }).await
    }

    /// Gives back the room that removed backups took: [`crate::store::Served::prune`].
    ///
    /// # Errors
    /// Others work on it, or it cannot be read.
    pub async fn prune(&self) -> Result<Pruned, StoreError> {
        self.call(Call::Prune).await
    }

    /// The same after a rotation: [`crate::store::Served::tidy`].
    ///
    /// # Errors
    /// As for [`Self::prune`].
    pub async fn tidy(&self, removed: usize) -> Result<Option<Pruned>, StoreError> {
        self.call(Call::Tidy { removed }).await
    }

    /// Replaces a file outside the store, which may also be on a disk that hangs.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub async fn replace(&self, path: &Path, text: String) -> Result<(), StoreError> {
        let path = path.to_owned();
        self.call(Call::Replace { path, text }).await
    }

    pub(super) async fn call<T: DeserializeOwned>(&self, call: Call) -> Result<T, StoreError> {
        self.connection().await?.call(call).await
    }

    pub(super) async fn connection(&self) -> Result<&Arc<Connection>, StoreError> {
        let shared = &self.shared;
        let start = || async {
            let connection = Connection::start(shared).await?;
            let call = match shared.repository.clone() {
                Some((repository, cluster)) => Call::Repository { repository, cluster },
                None => Call::Store {
                    root: shared.root.clone(),
                    pid: std::process::id(),
                },
            };
            connection.call::<()>(call).await?;
            Ok(connection)
        };
        shared.connection.get_or_try_init(start).await
    }
}

#[async_trait]
impl BackupStore for ProcessStore {
    async fn space(&self) -> Result<Option<Space>, StoreError> {
        self.call(Call::Space).await
    }

    async fn begin(&self, id: &BackupId, kind: BackupKind) -> Result<Box<dyn BackupWriter>, StoreError> {
        let id = id.clone();
        let connection = self.connection().await?;
        let writer = connection.call(Call::Begin { id, kind }).await?;
        Ok(Box::new(ProcessWriter(Handle::new(connection, writer))))
    }

    async fn list(&self) -> Result<Vec<Listed>, StoreError> {
        self.call(Call::List).await
    }

    async fn overview(&self) -> Result<Vec<Listed>, StoreError> {
        self.call(Call::Overview).await
    }

    async fn manifest(&self, id: &BackupId) -> Result<Manifest, StoreError> {
        self.call(Call::Manifest { id: id.clone() }).await
    }

    async fn open(&self, id: &BackupId, archive: &str) -> Result<Box<dyn ByteSource>, StoreError> {
        ProcessSource::open(self.connection().await?, id, archive, false).await
    }

    async fn open_for_node(&self, id: &BackupId, archive: &str) -> Result<Box<dyn ByteSource>, StoreError> {
        ProcessSource::open(self.connection().await?, id, archive, true).await
    }

    async fn open_selection(
        &self,
        id: &BackupId,
        archive: &str,
        selection: Selection,
    ) -> Result<Option<Box<dyn ByteSource>>, StoreError> {
        let (id, archive, connection) = (id.clone(), archive.to_owned(), self.connection().await?);
        let source: Option<u64> = connection.call(Call::OpenSelection { id, archive, selection }).await?;
        Ok(source.map(|source| ProcessSource::of(connection, source)))
    }

    async fn pin(&self, id: &BackupId, pin: &Pin) -> Result<bool, StoreError> {
        let (id, pin) = (id.clone(), pin.clone());
        self.call(Call::Pin { id, pin }).await
    }

    async fn unpin(&self, id: &BackupId) -> Result<bool, StoreError> {
        self.call(Call::Unpin { id: id.clone() }).await
    }

    async fn remove(&self, id: &BackupId) -> Result<(), StoreError> {
        self.call(Call::Remove { id: id.clone() }).await
    }

    async fn sweep(&self) -> Result<Vec<BackupId>, StoreError> {
        self.call(Call::Sweep).await
    }

    async fn note(&self, id: &BackupId, verdict: &Verdict) -> Result<(), StoreError> {
        let (id, verdict) = (id.clone(), verdict.clone());
        self.call(Call::Note { id, verdict }).await
    }
}

/// Why the process is no longer available.
#[derive(Debug, Clone)]
enum Gone {
    /// It did not answer `action` within `seconds`.
    Unresponsive { action: &'static str, seconds: u64 },
    /// It has exited.
    Ended(String),
}

/// Flow control for an archive being sent.
pub(super) struct Window {
    /// Number of bytes that may still be sent. Closed when no more will be accepted.
    pub(super) room: Arc<Semaphore>,
    failed: Mutex<Option<WireError>>,
}

impl Window {
    /// Returns why the archive cannot be written. Only the first call returns it.
    pub(super) fn failure(&self) -> Option<StoreError> {
        self.failed.lock().take().map(|failure| failure.0)
    }
}

/// The pipes to the process, and the calls waiting for an answer.
pub(super) struct Connection {
    out: UnboundedSender<Frame>,
    last: AtomicU64,
    pub(super) patience: Duration,
    /// How long a call may wait for others to unlock the repository, on top of its own time.
    lock_wait: Duration,
    cancel: Cancel,
    state: Arc<State>,
}

struct State {
    root: PathBuf,
    waiting: Mutex<HashMap<u64, oneshot::Sender<Frame>>>,
    windows: Mutex<HashMap<u64, Arc<Window>>>,
    gone: Mutex<Option<Gone>>,
    child: Mutex<Option<Child>>,
    tasks: Mutex<Vec<AbortHandle>>,
}

/// Settings of glibc's allocator for the process. Each archive has a thread, whose own arena would keep the most that it has ever held.
/// The downloads from a bucket live long and have all sizes, so in the heap they would leave holes.
fn allocator(shared: &Shared) -> &'static [(&'static str, &'static str)] {
    const ONE_ARENA: (&str, &str) = ("MALLOC_ARENA_MAX", "1");
    match &shared.repository {
        Some((repository, _)) if repository.bucket.is_some() => &[
            ONE_ARENA,
            ("MALLOC_MMAP_THRESHOLD_", "1048576"),
            ("MALLOC_TRIM_THRESHOLD_", "8388608"),
        ],
        _ => &[ONE_ARENA],
    }
}

impl Connection {
    async fn start(shared: &Shared) -> Result<Arc<Self>, StoreError> {
        let program = &shared.program;
        let failed = |source| StoreError::Io {
            action: "start the store process",
            path: program.program.display().to_string(),
            source,
        };
        let mut child = Command::new(&program.program)
            .args(&program.arguments)
            .envs(allocator(shared).iter().copied())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            // Do not pass on our own standard error: whoever waits for it to close would also wait for a process that
            // cannot end.
            .stderr(Stdio::piped())
            // Ctrl-C is for this process only. The child ends when its input closes.
            .process_group(0)
            .kill_on_drop(true)
            .spawn()
            .map_err(failed)?;
        let (Some(input), Some(output), Some(stderr_tail)) =
            (child.stdin.take(), child.stdout.take(), child.stderr.take())
        else {
            return Err(failed(io::Error::other("the pipes are missing")));
        };
        tokio::spawn(async move {
            let mut lines = BufReader::new(stderr_tail).lines();
            while let Ok(Some(line)) = lines.next_line().await {
                tracing::warn!("{line}");
            }
        });
        let state = Arc::new(State {
            root: shared.root.clone(),
            waiting: Mutex::default(),
            windows: Mutex::default(),
            gone: Mutex::default(),
            child: Mutex::new(Some(child)),
            tasks: Mutex::default(),
        });
        let (out, frames) = unbounded_channel();
        let sending = tokio::spawn(send_all(frames, input)).abort_handle();
        let receiving = tokio::spawn(Arc::clone(&state).receive_all(output)).abort_handle();
        *state.tasks.lock() = vec![sending, receiving];
        Ok(Arc::new(Self {
            out,
            last: AtomicU64::new(0),
            patience: shared.patience,
            lock_wait: shared
                .repository
                .as_ref()
                .map_or(Duration::ZERO, |(repository, _)| repository.lock_wait),
            cancel: shared.cancel.clone(),
            state,
        }))
    }

    /// Sends a call and waits for the answer until the deadline.
    pub(super) async fn call<T: DeserializeOwned>(&self, call: Call) -> Result<T, StoreError> {
        let frame = self.ask(call).await?;
        answered(&frame)
    }

    /// Like [`Connection::call`], but returns the raw answer.
    pub(super) async fn ask(&self, call: Call) -> Result<Frame, StoreError> {
        let (deadline, action) = call.terms();
        let patience = deadline.duration(self.patience, self.lock_wait);
        let number = self.last.fetch_add(1, Ordering::Relaxed) + 1;
        let frame = Frame::json(Kind::Call, number, &call);
        let frame = frame.map_err(|error| format(&self.state.root, error.to_string()))?;
        let (tell, answer) = oneshot::channel();
        {
            // Closing the connection drops all waiting calls. The check under this lock keeps later calls from waiting
            // forever.
            let gone = self.state.gone.lock();
            if let Some(gone) = &*gone {
                return Err(self.state.error(gone));
            }
            self.state.waiting.lock().insert(number, tell);
        }
        let _ = self.out.send(frame);
        self.within(patience, action, answer).await?.map_err(|_| self.gone())
    }

    /// Waits for the process to do something, and abandons the process after the deadline.
    pub(super) async fn within<T>(
        &self,
        patience: Duration,
        action: &'static str,
        work: impl Future<Output = T>,
    ) -> Result<T, StoreError> {
        let hurried = async {
            self.cancel.reached(Urgency::Hurry).await;
            tokio::time::sleep(HURRIED).await;
        };
        let waited = tokio::select! {
            biased;
            done = work => return Ok(done),
            () = expired(patience) => patience,
            () = hurried => HURRIED,
        };
        let seconds = waited.as_secs();
        self.state.end(Gone::Unresponsive { action, seconds });
        Err(self.gone())
    }

    /// Sends a call without waiting for an answer.
    pub(super) fn tell(&self, call: &Call) {
        if let Ok(frame) = Frame::json(Kind::Call, 0, call) {
            self.send(frame);
        }
    }

    pub(super) fn send(&self, frame: Frame) {
        let _ = self.out.send(frame);
    }

    /// Creates the flow control for an archive.
    pub(super) fn window(&self, archive: u64) -> Arc<Window> {
        let window = Arc::new(Window {
            room: Arc::new(Semaphore::new(WINDOW)),
            failed: Mutex::default(),
        });
        let gone = self.state.gone.lock();
        if gone.is_some() {
            window.room.close();
        }
        self.state.windows.lock().insert(archive, Arc::clone(&window));
        window
    }

    pub(super) fn forget_window(&self, archive: u64) {
        self.state.windows.lock().remove(&archive);
    }

    /// The error for calls after the connection has ended.
    pub(super) fn gone(&self) -> StoreError {
        let gone = self.state.gone.lock().clone();
        self.state
            .error(&gone.unwrap_or_else(|| Gone::Ended("it does not respond".to_owned())))
    }
}

/// Decodes the answer to a call.
pub(super) fn answered<T: DeserializeOwned>(frame: &Frame) -> Result<T, StoreError> {
    let result: Result<T, WireError> = serde_json::from_slice(&frame.body)
        .map_err(|error| format(Path::new("answer of the store process"), error.to_string()))?;
    result.map_err(|failure| failure.0)
}

async fn send_all(mut frames: UnboundedReceiver<Frame>, input: impl AsyncWrite + Unpin) {
    let mut input = BufWriter::with_capacity(64 * 1024, input);
    while let Some(frame) = frames.recv().await {
        let mut sent = frame.send(&mut input).await;
        while let (Ok(()), Ok(frame)) = (&sent, frames.try_recv()) {
            sent = frame.send(&mut input).await;
        }
        if sent.is_err() || input.flush().await.is_err() {
            // The process's output has ended too, which notifies the waiting calls.
            return;
        }
    }
}

impl State {
    async fn receive_all(self: Arc<Self>, output: impl AsyncRead + Unpin) {
        let mut output = BufReader::new(output);
        let why = loop {
            match Frame::receive(&mut output).await {
                Ok(frame) => self.take(frame),
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => break "it exited".to_owned(),
                Err(error) => break error.to_string(),
            }
        };
        self.end(Gone::Ended(why));
    }

    fn take(&self, frame: Frame) {
        match frame.kind {
            Kind::Answer | Kind::Data => {
                if let Some(waiting) = self.waiting.lock().remove(&frame.number) {
                    let _ = waiting.send(frame);
                }
            }
            Kind::Credit => {
                let window = self.windows.lock().get(&frame.number).cloned();
                if let (Some(window), Ok(bytes)) = (window, <[u8; 4]>::try_from(&frame.body[..])) {
                    window.room.add_permits(u32::from_be_bytes(bytes) as usize);
                }
            }
            Kind::Broken => {
                if let Some(window) = self.windows.lock().get(&frame.number) {
                    *window.failed.lock() = serde_json::from_slice(&frame.body).ok();
                    window.room.close();
                }
            }
            Kind::Call => {}
        }
    }

    /// Abandons the process: kills it without waiting for its end, which may take days.
    fn end(&self, why: Gone) {
        {
            let mut gone = self.gone.lock();
            if gone.is_some() {
                return;
            }
            *gone = Some(why);
            self.waiting.lock().clear();
            for window in self.windows.lock().values() {
                window.room.close();
            }
        }
        // The runtime reaps the dropped child when it ends, or init does.
        if let Some(mut child) = self.child.lock().take() {
            let _ = child.start_kill();
        }
        for task in self.tasks.lock().drain(..) {
            task.abort();
        }
    }

    fn error(&self, gone: &Gone) -> StoreError {
        let store = self.root.display().to_string();
        match gone {
            Gone::Unresponsive { action, seconds } => StoreError::Unresponsive {
                store,
                action: (*action).to_owned(),
                seconds: *seconds,
            },
            Gone::Ended(why) => StoreError::Io {
                action: "access",
                path: store,
                source: io::Error::other(format!("the store process is gone: {why}")),
            },
        }
    }
}
