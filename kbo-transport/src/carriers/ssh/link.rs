//! The state that a connection's thread shares with the tasks that use the connection: wake-up, shutdown and failure.

use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

use super::socket::Socket;

/// Shared between the connection's thread and both ends of its streams.
pub(super) struct Link {
    stop: AtomicBool,
    stopping: (Mutex<()>, Condvar),
    wake: UnixStream,
    /// Whether the thread sleeps and new data to send should wake it.
    wants_data: AtomicBool,
    /// Whether the thread sleeps and free space in the reader's queue should wake it.
    wants_room: AtomicBool,
    failure: Mutex<Option<(io::ErrorKind, String)>>,
    /// The socket while libssh2 blocks on it. Shutting it down is the only way to interrupt libssh2.
    blocking_on: Mutex<Option<Socket>>,
}

impl Link {
    /// Creates a link, and the receiving end on which the thread sleeps.
    pub(super) fn new() -> io::Result<(Arc<Self>, Sleeper)> {
        let (wake, sleep) = UnixStream::pair()?;
        wake.set_nonblocking(true)?;
        sleep.set_nonblocking(true)?;
        let link = Self {
            stop: AtomicBool::new(false),
            stopping: (Mutex::new(()), Condvar::new()),
            wake,
            wants_data: AtomicBool::new(false),
            wants_room: AtomicBool::new(false),
            failure: Mutex::new(None),
            blocking_on: Mutex::new(None),
        };
        Ok((Arc::new(link), Sleeper(sleep)))
    }

    /// Signals that there is data to send, or that the writer has been closed.
    pub(super) fn data(&self) {
        if self.wants_data.swap(false, Ordering::SeqCst) {
            self.ring();
        }
    }

    /// Signals free space in the reader's queue.
    pub(super) fn room(&self) {
        if self.wants_room.swap(false, Ordering::SeqCst) {
            self.ring();
        }
    }

    /// Whether the connection's user has dropped it.
    pub(super) fn stopped(&self) -> bool {
        self.stop.load(Ordering::SeqCst)
    }

    /// Declares what the thread will wait for. The thread must check both conditions again before it sleeps.
    pub(super) fn wait_for(&self, data: bool, room: bool) {
        self.wants_data.store(data, Ordering::SeqCst);
        self.wants_room.store(room, Ordering::SeqCst);
    }

    /// Sleeps for `duration`, or until the connection is dropped.
    pub(super) fn pause(&self, duration: Duration) {
        let end = Instant::now() + duration;
        let mut guard = self.stopping.0.lock();
        while !self.stopped() {
            let left = end.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return;
            }
            self.stopping.1.wait_for(&mut guard, left);
        }
    }

    /// Sets the socket that blocking calls use from now on; `None` if there are no more blocking calls.
    pub(super) fn blocks_on(&self, socket: Option<Socket>) {
        let mut slot = self.blocking_on.lock();
        if let (Some(socket), true) = (&socket, self.stopped()) {
            socket.shut();
        }
        *slot = socket;
    }

    /// Stores the reason why the connection failed, for the next read or write.
    pub(super) fn fail(&self, error: &io::Error) {
        *self.failure.lock() = Some((error.kind(), error.to_string()));
    }

    /// The reason why the connection failed, if it did.
    pub(super) fn failure(&self) -> Option<io::Error> {
        let failure = self.failure.lock();
        failure.as_ref().map(|(kind, text)| io::Error::new(*kind, text.clone()))
    }

    fn ring(&self) {
        // If the pipe is full, there are already unread wake-ups, so this one is not needed.
        let _ = (&self.wake).write(&[1]);
    }
}

/// The receiving end for wake-ups, on which the thread sleeps.
pub(super) struct Sleeper(pub(super) UnixStream);

impl Sleeper {
    /// Discards pending wake-ups.
    pub(super) fn quiet(&mut self) {
        let mut rings = [0; 64];
        while matches!(self.0.read(&mut rings), Ok(n) if n == rings.len()) {}
    }
}

/// Ends the connection when dropped.
///
/// Dropping does not block. The thread first tries to send data that were already written, for a limited time, and then
/// closes the connection.
pub(super) struct Guard(Arc<Link>);

impl Guard {
    pub(super) fn new(link: Arc<Link>) -> Self {
        Self(link)
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        let link = &self.0;
        link.stop.store(true, Ordering::SeqCst);
        // Taking the lock ensures that a thread that is about to pause sees the flag or the notification.
        drop(link.stopping.0.lock());
        link.stopping.1.notify_all();
        link.ring();
        if let Some(socket) = &*link.blocking_on.lock() {
            socket.shut();
        }
    }
}
