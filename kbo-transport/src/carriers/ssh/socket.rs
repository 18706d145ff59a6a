//! The transport of an SSH session: a TCP connection, or the local end of a channel through a jump host.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, RawFd};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::Duration;

use kbo_disk::system::PEER_CLOSED;
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::link::Link;

/// The transport of an SSH session.
pub(super) enum Socket {
    Tcp(TcpStream),
    /// A channel through a jump host or the system's ssh, with the link of that connection, which knows why it ended.
    Through(UnixStream, Arc<Link>),
}

impl Socket {
    /// Duplicates the handle.
    pub(super) fn twin(&self) -> io::Result<Self> {
        Ok(match self {
            Self::Tcp(socket) => Self::Tcp(socket.try_clone()?),
            Self::Through(socket, way) => Self::Through(socket.try_clone()?, Arc::clone(way)),
        })
    }

    /// Shuts the socket down for all its handles, which also wakes blocked calls.
    pub(super) fn shut(&self) {
        // The connection may already be closed.
        let _ = match self {
            Self::Tcp(socket) => socket.shutdown(Shutdown::Both),
            Self::Through(socket, _) => socket.shutdown(Shutdown::Both),
        };
    }

    /// Why the connection through the jump host failed, if it did.
    pub(super) fn failure(&self) -> Option<io::Error> {
        match self {
            Self::Tcp(_) => None,
            Self::Through(_, way) => way.failure(),
        }
    }

    /// Whether the other side closes the connection within `time`.
    pub(super) fn is_closed_within(&self, time: Duration) -> bool {
        let mut watched = [PollFd::new(self, PEER_CLOSED)];
        let ended = PEER_CLOSED | PollFlags::HUP | PollFlags::ERR;
        poll(&mut watched, Timespec::try_from(time).ok().as_ref()).is_ok() && watched[0].revents().intersects(ended)
    }

    /// Sets the timeout for each read and write.
    pub(super) fn limit(&self, time: Duration) -> io::Result<()> {
        match self {
            Self::Tcp(socket) => socket
                .set_read_timeout(Some(time))
                .and(socket.set_write_timeout(Some(time))),
            Self::Through(socket, _) => socket
                .set_read_timeout(Some(time))
                .and(socket.set_write_timeout(Some(time))),
        }
    }
}

impl AsFd for Socket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        match self {
            Self::Tcp(socket) => socket.as_fd(),
            Self::Through(socket, _) => socket.as_fd(),
        }
    }
}

impl AsRawFd for Socket {
    fn as_raw_fd(&self) -> RawFd {
        self.as_fd().as_raw_fd()
    }
}

impl Read for &Socket {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Socket::Tcp(socket) => {
                let mut socket = socket;
                socket.read(buffer)
            }
            Socket::Through(socket, _) => {
                let mut socket = socket;
                socket.read(buffer)
            }
        }
    }
}

impl Write for &Socket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Socket::Tcp(socket) => {
                let mut socket = socket;
                socket.write(bytes)
            }
            Socket::Through(socket, _) => {
                let mut socket = socket;
                socket.write(bytes)
            }
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
