//! Pipes between kbo and a helper on the same machine, in place of the attached streams, which the engine and its shim both copy.
//!
//! The pipes have no name in any filesystem. kbo tells the helper which of its descriptors they are, and the agent opens them in `/proc`.
//! Only those who may trace kbo can do that, and the pipes end with kbo, however it ends.
//!
//! An agent that cannot open them uses its standard streams. It speaks first, and kbo answers the same way, so nobody waits for a
//! time limit. That slower way is taken with a remote or rootless engine, with Docker Desktop, under Docker's `AppArmor` profile, and if
//! kbo itself runs in a container.

use std::fs::{self, File};
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use kbo_disk::system::{boot_id, linux};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::unix::pipe;

use crate::carriers::AgentPipe;

/// The helper's variable that holds the [`Address`].
const VARIABLE: &str = "KBO_AGENT_PIPES";

/// Bytes of a pipe. All pipes of a user share 64 MiB (`fs.pipe-user-pages-soft`).
const CAPACITY: usize = 512 << 10;

/// Where the agent finds its ends of the pipes.
#[derive(Serialize, Deserialize)]
struct Address {
    /// The kernel's boot id.
    boot: String,
    input: End,
    output: End,
}

#[derive(Serialize, Deserialize)]
struct End {
    link: PathBuf,
    /// `pipe:[INODE]`. If kbo has a pid namespace of its own, the helper finds another process under kbo's pid.
    target: PathBuf,
}

impl End {
    fn of(end: &OwnedFd) -> io::Result<Self> {
        let link = PathBuf::from(format!("/proc/{}/fd/{}", std::process::id(), end.as_raw_fd()));
        fs::read_link(&link).map(|target| Self { link, target })
    }

    fn open(&self, writes: bool) -> Option<File> {
        // A descriptor of the path holds the file without opening it, so what is checked is what is opened.
        let held = linux::hold(rustix::fs::CWD, &self.link, rustix::fs::OFlags::empty()).ok()?;
        let link = format!("/proc/self/fd/{}", held.as_raw_fd());
        fs::read_link(&link).ok().filter(|target| *target == self.target)?;
        File::options().read(!writes).write(writes).open(link).ok()
    }
}

impl Address {
    fn open(&self) -> Option<(File, File)> {
        boot_id().filter(|boot| *boot == self.boot)?;
        self.input.open(false).zip(self.output.open(true))
    }
}

/// The agent's input and output, if kbo has offered pipes and they are within reach.
pub fn accept() -> Option<(File, File)> {
    serde_json::from_str::<Address>(&std::env::var(VARIABLE).ok()?)
        .ok()?
        .open()
}

/// Pipes for one helper.
pub(super) struct Offer {
    address: Address,
    sender: pipe::Sender,
    receiver: pipe::Receiver,
    far_ends: [OwnedFd; 2],
}

impl Offer {
    pub(super) fn new() -> io::Result<Self> {
        let ((input, sender), (receiver, output)) = (io::pipe()?, io::pipe()?);
        let far_ends = [input.into(), output.into()];
        Ok(Self {
            address: Address {
                boot: boot_id().ok_or(io::ErrorKind::Unsupported)?,
                input: End::of(&far_ends[0])?,
                output: End::of(&far_ends[1])?,
            },
            sender: pipe::Sender::from_owned_fd(sender.into())?,
            receiver: pipe::Receiver::from_owned_fd(receiver.into())?,
            far_ends,
        })
    }

    /// An entry for the helper's environment.
    pub(super) fn variable(&self) -> String {
        format!("{VARIABLE}={}", serde_json::json!(self.address))
    }

    /// Streams that go the way that the agent chooses.
    pub(super) fn beside(self, mut attached: AgentPipe) -> AgentPipe {
        let is_accepted = Arc::new(AtomicBool::new(false));
        attached.reader = Box::new(Reader {
            direct: self.receiver,
            attached: attached.reader,
            far_ends: Some(self.far_ends),
            is_accepted: Arc::clone(&is_accepted),
        });
        attached.writer = Box::new(Writer {
            direct: Some(self.sender),
            attached: attached.writer,
            is_accepted,
        });
        attached
    }
}

struct Reader {
    direct: pipe::Receiver,
    attached: Box<dyn AsyncRead + Send + Unpin>,
    /// Open until the agent has its own. After that they would hide its death.
    far_ends: Option<[OwnedFd; 2]>,
    is_accepted: Arc<AtomicBool>,
}

impl AsyncRead for Reader {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let room = buf.remaining();
        let read = Pin::new(&mut self.direct).poll_read(cx, buf)?;
        if buf.remaining() < room {
            if let Some(ends) = self.far_ends.take() {
                tracing::debug!("the agent has accepted direct pipes");
                self.is_accepted.store(true, Ordering::Release);
                for end in ends {
                    // Smaller pipes are only slower.
                    let _ = linux::resize_pipe(end, CAPACITY);
                }
            }
            return Poll::Ready(Ok(()));
        }
        if self.far_ends.is_none() {
            ready!(read);
        }
        // Also after the end of the pipe: the attached stream ends once the agent's errors and its status are known.
        Pin::new(&mut self.attached).poll_read(cx, buf)
    }
}

struct Writer {
    /// `None` after a shutdown.
    direct: Option<pipe::Sender>,
    attached: Box<dyn AsyncWrite + Send + Unpin>,
    is_accepted: Arc<AtomicBool>,
}

impl Writer {
    fn chosen(&mut self) -> Pin<&mut (dyn AsyncWrite + Send + Unpin)> {
        match &mut self.direct {
            Some(direct) if self.is_accepted.load(Ordering::Acquire) => Pin::new(direct),
            _ => Pin::new(&mut self.attached),
        }
    }
}

impl AsyncWrite for Writer {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.chosen().poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.chosen().poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.direct = None;
        Pin::new(&mut self.attached).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};

    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;
    use crate::carriers::stderr_tail::StderrTail;

    #[tokio::test]
    async fn kbo_answers_through_the_pipes_and_each_side_sees_the_end_of_the_other() {
        let offer = Offer::new().unwrap();
        let (mut input, mut output) = offer.address.open().unwrap();
        let (attached, engine) = tokio::io::duplex(1);
        let mut pipe = offer.beside(AgentPipe::new(attached, tokio::io::sink(), &StderrTail::default(), ()));
        output.write_all(b"hello").unwrap();
        assert_eq!(pipe.reader.read_u8().await.unwrap(), b'h');
        pipe.writer.write_all(b"open").await.unwrap();
        drop((pipe.writer, output, engine));
        let mut heard = String::new();
        input.read_to_string(&mut heard).unwrap();
        pipe.reader.read_to_string(&mut heard).await.unwrap();
        assert_eq!(heard, "openello");
    }

    #[tokio::test]
    async fn pipes_of_another_machine_or_another_process_are_not_accepted() {
        let [mut elsewhere, mut mistaken, other] = [(); 3].map(|()| Offer::new().unwrap());
        elsewhere.address.boot = "another".to_owned();
        mistaken.address.output.link.clone_from(&other.address.output.link);
        let accepted = [&elsewhere, &mistaken, &other].map(|offer| offer.address.open().is_some());
        assert_eq!(accepted, [false, false, true]);
    }
}
