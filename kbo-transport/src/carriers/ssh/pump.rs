//! The pump: moves bytes between the agent's channel and two bounded queues, without blocking and without busy waiting.
//!
//! libssh2 has the following requirements:
//!
//! - A partially sent packet must be completed by the same call before another packet can be sent. Each round repeats
//!   all calls, so the right one is among them. `keepalive_send` and `send_eof` keep their packet on their own stack,
//!   so they are only called if the socket has room for it.
//! - Standard output and standard error share one window. Unread errors would block the output, so errors are always
//!   read.
//! - If the window is small, a read first sends a window adjustment, and afterwards counts the adjustment that the
//!   *completing* call would have made. So both streams are read with buffers of the same length. Otherwise a key
//!   exchange between the two reads could make libssh2 underestimate the window and silently drop valid data.
//! - A read takes all data from the socket, for both streams. So a full output queue needs no further reads, and the
//!   window limits the data that accumulate.

use std::io::{self, ErrorKind, Read, Write};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes, BytesMut};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use ssh2::{BlockDirections, Channel, Session};
use tokio::sync::mpsc::error::{TryRecvError, TrySendError};
use tokio::sync::mpsc::{self};

use super::link::{Link, Sleeper};
use super::socket::Socket;
use super::stream::{Reader, Writer};
use super::{Opened, SshSettings};
use crate::carriers::stderr_tail::StderrTail;

/// Maximum number of bytes for one read from the channel. A small window makes it smaller, and both queues with it.
const READ_CHUNK: usize = 256 * 1024;
/// Capacity of the reader's queue in entries, at most 2 MiB in total.
const READ_QUEUE: usize = 8;
/// Capacity of the writer's queue in entries, at most 2 MiB in total.
const WRITE_QUEUE: usize = 16;
/// Smaller pieces are joined until they fill a packet of this size.
const PACKET: usize = 32 * 1024;
/// Maximum number of calls for one direction before the others get their turn.
const TURN: usize = 32;
/// libssh2 sends keepalives no more often than this, so a shorter interval would have no effect.
const SHORTEST_KEEPALIVE: Duration = Duration::from_millis(2500);
/// Time limit for sending remaining data after the connection was dropped, and for receiving the exit status of the
/// agent.
const LINGER: Duration = Duration::from_secs(2);

/// State of the agent's standard input.
#[derive(PartialEq, Eq)]
enum Input {
    Open,
    /// All data have been sent, but not end of file.
    Ending,
    Ended,
}

/// Why a sleep has ended.
#[derive(PartialEq, Eq)]
enum Wakeup {
    /// There may be work to do.
    Work,
    /// Nothing happened, and a keepalive was sent.
    Keepalive,
}

/// The pump. See the module documentation.
pub(super) struct Pump {
    session: Session,
    channel: Channel,
    socket: Socket,
    link: Arc<Link>,
    sleeper: Sleeper,
    stderr_tail: StderrTail,
    peer: String,
    keepalive: Duration,
    idle: Duration,

    from_writer: mpsc::Receiver<Bytes>,
    out: Bytes,
    input: Input,

    /// `None` if nobody reads any more. Data are then discarded.
    to_reader: Option<mpsc::Sender<Bytes>>,
    scratch: Vec<u8>,
    /// Whether the reader's queue is full.
    stalled: bool,

    /// Time of the last data from the node.
    heard: Instant,
    /// Times of the first and the latest keepalive since then.
    asked: Option<(Instant, Instant)>,
    /// The socket was readable, but no data for a stream could be read.
    fruitless: bool,
    /// libssh2 returned no data but did not report that it would block. It may have buffered data, which polling the
    /// socket does not show.
    again: bool,
    give_up: Option<Instant>,
}

impl Pump {
    /// Creates a pump and the ends of its streams.
    pub(super) fn new(
        opened: Opened,
        settings: &SshSettings,
        link: Arc<Link>,
        sleeper: Sleeper,
        stderr_tail: StderrTail,
    ) -> (Self, (Reader, Writer)) {
        let chunk = (settings.window as usize / (2 * READ_QUEUE)).clamp(PACKET, READ_CHUNK);
        let (to_reader, from_pump) = mpsc::channel(READ_QUEUE);
        let (to_pump, from_writer) = mpsc::channel(WRITE_QUEUE * chunk / READ_CHUNK);
        let ends = (
            Reader::new(from_pump, Arc::clone(&link)),
            Writer::new(to_pump, Arc::clone(&link)),
        );
        let Opened { connection, channel } = opened;
        connection.session.set_blocking(false);
        // The pump decides when to send keepalives. libssh2 must not suppress them as too early, and its minimum is two
        // seconds.
        connection.session.set_keepalive(true, 2);
        link.blocks_on(None);
        let pump = Self {
            session: connection.session,
            channel,
            socket: connection.socket,
            link,
            sleeper,
            stderr_tail,
            peer: settings.peer(),
            keepalive: settings.keepalive.max(SHORTEST_KEEPALIVE),
            idle: settings.idle_timeout,
            from_writer,
            out: Bytes::new(),
            input: Input::Open,
            to_reader: Some(to_reader),
            scratch: vec![0; chunk],
            stalled: false,
            heard: Instant::now(),
            asked: None,
            fruitless: false,
            again: false,
            give_up: None,
        };
        (pump, ends)
    }

    /// Runs until the agent ends, the connection fails, or its user drops it.
    pub(super) fn run(mut self) {
        match self.rounds() {
            Ok(()) => self.part(),
            Err(error) => {
                // If the connection through a jump host has failed, report that as the cause.
                let error = self.socket.failure().unwrap_or(error);
                let error = io::Error::new(error.kind(), format!("ssh {}: {error}", self.peer));
                tracing::debug!(%error, "connection lost");
                self.link.fail(&error);
            }
        }
        // The failure is stored, so the streams can be closed now.
        self.from_writer.close();
        self.to_reader = None;
        // libssh2 must find the socket closed. Otherwise freeing the channel would send a close message without
        // waiting, fail, and leak memory.
        let _ = self.session.disconnect(None, "done", None);
        self.socket.shut();
    }

    fn rounds(&mut self) -> io::Result<()> {
        loop {
            if self.give_up.is_none() && self.link.stopped() {
                self.give_up = Some(Instant::now() + LINGER);
                self.to_reader = None;
            }
            let sent = self.send()?;
            let complained = self.listen()?;
            let received = self.receive()?;
            if self.channel.eof() {
                return Ok(());
            }
            let mut now = Instant::now();
            if self.give_up.is_some_and(|end| now >= end) {
                return Ok(());
            }
            if sent || complained || received {
                self.heard(now);
                self.fruitless = false;
            } else {
                // The answer must be noticed by polling the socket. libssh2 would process it silently, and the node
                // would seem to be dead.
                while self.sleep(now)? == Wakeup::Keepalive {
                    now = Instant::now();
                }
            }
        }
    }

    /// Moves data from the queue to the channel. Returns whether any were sent.
    fn send(&mut self) -> io::Result<bool> {
        let mut moved = false;
        for _ in 0..TURN {
            if self.input != Input::Open && self.out.is_empty() || self.out.is_empty() && !self.refill() {
                break;
            }
            match self.channel.write(&self.out) {
                Ok(0) => break,
                Ok(n) => {
                    self.out.advance(n);
                    moved = true;
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                // The agent has ended. Its last output still has to be read.
                Err(_) if self.channel.eof() => break,
                Err(error) => return Err(error),
            }
        }
        if self.input == Input::Ending && self.out.is_empty() && self.ready(PollFlags::OUT)? {
            match self.channel.send_eof().map_err(io::Error::from) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                _ => self.input = Input::Ended,
            }
        }
        Ok(moved)
    }

    /// Takes the next pieces from the queue. Returns whether there were any.
    fn refill(&mut self) -> bool {
        match self.from_writer.try_recv() {
            Ok(first) if first.len() >= PACKET / 2 => self.out = first,
            Ok(first) => {
                let mut joined = BytesMut::from(first);
                while joined.len() < PACKET {
                    match self.from_writer.try_recv() {
                        Ok(next) => joined.extend_from_slice(&next),
                        Err(_) => break,
                    }
                }
                self.out = joined.freeze();
            }
            Err(TryRecvError::Empty) => return false,
            Err(TryRecvError::Disconnected) => {
                self.input = Input::Ending;
                return false;
            }
        }
        true
    }

    /// Moves standard error to the complaints. Returns whether there was any.
    fn listen(&mut self) -> io::Result<bool> {
        let mut stderr = self.channel.stderr();
        let mut moved = false;
        for _ in 0..TURN {
            match stderr.read(&mut self.scratch) {
                Ok(0) => {
                    self.again |= !self.channel.eof();
                    break;
                }
                Ok(n) => {
                    self.stderr_tail.push(&self.scratch[..n]);
                    moved = true;
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
            }
        }
        Ok(moved)
    }

    /// Moves data from the channel to the queue. Returns whether any were received.
    fn receive(&mut self) -> io::Result<bool> {
        let mut moved = false;
        self.stalled = false;
        for _ in 0..TURN {
            let room = match self.to_reader.as_ref().map(mpsc::Sender::try_reserve) {
                Some(Ok(room)) => Some(room),
                Some(Err(TrySendError::Full(()))) => {
                    self.stalled = true;
                    break;
                }
                Some(Err(TrySendError::Closed(()))) | None => None,
            };
            match self.channel.read(&mut self.scratch) {
                Ok(0) => {
                    self.again |= !self.channel.eof();
                    break;
                }
                Ok(n) => {
                    if let Some(room) = room {
                        room.send(Bytes::copy_from_slice(&self.scratch[..n]));
                    }
                    moved = true;
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
            }
        }
        Ok(moved)
    }

    /// Sleeps until the socket is ready or a queue needs attention.
    fn sleep(&mut self, now: Instant) -> io::Result<Wakeup> {
        let hungry = self.input == Input::Open && self.out.is_empty();
        self.link.wait_for(hungry, self.stalled);
        // Check again after the declaration, because earlier changes caused no wake-up.
        let changed = (hungry && (self.refill() || self.input != Input::Open))
            || (self.stalled
                && self
                    .to_reader
                    .as_ref()
                    .is_none_or(|queue| queue.is_closed() || queue.capacity() > 0))
            || (self.give_up.is_none() && self.link.stopped());
        if changed {
            self.link.wait_for(false, false);
            return Ok(Wakeup::Work);
        }

        let blocked = matches!(
            self.session.block_directions(),
            BlockDirections::Outbound | BlockDirections::Both
        );
        let wants_out = blocked || self.input == Input::Ending;
        let wants = match (wants_out, self.fruitless) {
            // Reading is blocked until a packet has been sent, such as a window adjustment. Polling for input would be
            // a busy loop.
            (true, true) => PollFlags::OUT,
            (true, false) => PollFlags::IN | PollFlags::OUT,
            (false, _) => PollFlags::IN,
        };
        let next = [Some(self.next_question()), self.deadline(), self.give_up];
        let again = std::mem::take(&mut self.again).then(|| now + Duration::from_millis(1));
        let wake = next.into_iter().chain([again]).flatten().min().unwrap_or(now);
        let timeout = wake.saturating_duration_since(now);
        let socket = self.wait(wants, true, timeout)?;
        self.link.wait_for(false, false);
        self.sleeper.quiet();

        let now = Instant::now();
        self.fruitless = socket.contains(PollFlags::IN);
        if !socket.is_empty() {
            self.heard(now);
            return Ok(Wakeup::Work);
        }
        if self.deadline().is_some_and(|end| now >= end) {
            return Err(io::Error::new(
                ErrorKind::TimedOut,
                format!("no answer for {} s", self.idle.as_secs()),
            ));
        }
        if now >= self.next_question() {
            self.asked = Some((self.asked.map_or(now, |(first, _)| first), now));
            if self.ready(PollFlags::OUT)? {
                self.session.keepalive_send()?;
                return Ok(Wakeup::Keepalive);
            }
        }
        Ok(Wakeup::Work)
    }

    fn heard(&mut self, now: Instant) {
        self.heard = now;
        self.asked = None;
    }

    /// Time of the next keepalive.
    fn next_question(&self) -> Instant {
        self.asked.map_or(self.heard, |(_, last)| last) + self.keepalive
    }

    /// Time at which the node counts as dead. This is never before a keepalive was sent and could be answered, since
    /// kbo itself may have been suspended.
    fn deadline(&self) -> Option<Instant> {
        self.asked
            .map(|(first, _)| (self.heard + self.idle).max(first + self.keepalive))
    }

    /// Whether the socket is ready now.
    fn ready(&self, flags: PollFlags) -> io::Result<bool> {
        Ok(self.wait(flags, false, Duration::ZERO)?.contains(flags))
    }

    /// Waits for the socket and, with `bell`, for a wake-up. Returns the socket's events.
    fn wait(&self, flags: PollFlags, bell: bool, timeout: Duration) -> io::Result<PollFlags> {
        let mut fds = [
            PollFd::new(&self.socket, flags),
            PollFd::new(&self.sleeper.0, PollFlags::IN),
        ];
        let watched = if bell { &mut fds[..] } else { &mut fds[..1] };
        let timeout = Timespec::try_from(timeout).ok();
        match poll(watched, timeout.as_ref()) {
            Ok(_) => Ok(fds[0].revents()),
            Err(rustix::io::Errno::INTR) => Ok(PollFlags::empty()),
            Err(error) => Err(error.into()),
        }
    }

    /// The agent has closed its output. Finds out how it ended.
    fn part(&mut self) {
        let end = Instant::now() + LINGER;
        while let Err(error) = self.channel.wait_close() {
            let left = end.saturating_duration_since(Instant::now());
            let waiting = io::Error::from(error).kind() == ErrorKind::WouldBlock;
            if !waiting || left.is_zero() || self.give_up.is_some() || self.wait(PollFlags::IN, true, left).is_err() {
                return;
            }
            self.sleeper.quiet();
        }
        // libssh2 also reports status 0 for a process that a signal ended.
        if let Some(signal) = self.channel.exit_signal().ok().and_then(|signal| signal.exit_signal) {
            self.stderr_tail.remark(&format!("(ended by signal {signal})"));
        } else if let Ok(status @ 1..) = self.channel.exit_status() {
            self.stderr_tail.remark(&format!("(ended with status {status})"));
        }
    }
}
