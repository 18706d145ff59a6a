//! The agent's streams. ssh ends its output also if the connection is lost, so the end counts only with ssh's exit status.

use std::io::{self, ErrorKind};
use std::os::unix::net::UnixStream;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Instant;

use kbo_disk::system::PEER_CLOSED;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tokio::io::{AsyncRead, ReadBuf};
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::oneshot;

use super::{Client, LINGER, end_by};
use crate::carriers::ssh::link::Sleeper;

/// The status with which ssh reports a failure of its own, or a command that a signal has ended.
pub(super) const LOST: i32 = 255;

type End = oneshot::Receiver<io::Result<()>>;

impl Client {
    /// Waits until ssh has ended, or ends it once the connection is dropped. Fails if the connection was lost.
    pub(in crate::carriers::ssh) fn supervise(mut self, dropped: &Sleeper) -> io::Result<()> {
        let mut watched = [
            PollFd::new(&self.socket, PEER_CLOSED),
            PollFd::new(&dropped.0, PollFlags::IN),
        ];
        let second = Timespec { tv_sec: 1, tv_nsec: 0 };
        while matches!(poll(&mut watched, Some(&second)), Ok(0) | Err(rustix::io::Errno::INTR)) {}
        let _ = self.socket.shutdown(std::net::Shutdown::Both);
        let status = end_by(&mut self.child, Instant::now() + LINGER).and_then(|status| status.code());
        let cause = || self.cause(&io::Error::other("ssh or the agent was killed"));
        match status {
            Some(0) => Ok(()),
            Some(LOST) | None => {
                let cause = cause();
                let kind = if cause.contains("not responding") {
                    ErrorKind::TimedOut
                } else {
                    ErrorKind::ConnectionAborted
                };
                Err(io::Error::new(
                    kind,
                    format!("the connection to {} was lost: {cause}", self.job.settings.peer()),
                ))
            }
            Some(status) => {
                let _ = self.silent.recv_timeout(LINGER);
                self.job.stderr_tail.remark(&format!("(ended with status {status})"));
                Ok(())
            }
        }
    }
}

/// The agent's standard output.
pub(in crate::carriers::ssh) struct Output {
    socket: OwnedReadHalf,
    end: Option<End>,
}

pub(in crate::carriers::ssh) fn streams(socket: UnixStream, end: End) -> io::Result<(Output, OwnedWriteHalf)> {
    socket.set_nonblocking(true)?;
    let (socket, input) = tokio::net::UnixStream::from_std(socket)?.into_split();
    Ok((Output { socket, end: Some(end) }, input))
}

impl AsyncRead for Output {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let room = buf.remaining();
        match ready!(Pin::new(&mut self.socket).poll_read(cx, buf)) {
            Ok(()) if room > 0 && buf.remaining() == room => {}
            // ssh has ended with input left.
            Err(error) if error.kind() == ErrorKind::ConnectionReset => {}
            read => return Poll::Ready(read),
        }
        let Some(end) = &mut self.end else {
            return Poll::Ready(Ok(()));
        };
        let end = ready!(Pin::new(end).poll(cx));
        self.end = None;
        Poll::Ready(end.unwrap_or_else(|gone| Err(io::Error::other(gone))))
    }
}
