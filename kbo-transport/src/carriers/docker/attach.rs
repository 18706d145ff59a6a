//! The streams of an attached helper container, as a reader and a writer.

use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bollard::Docker;
use bollard::container::{AttachContainerResults, LogOutput};
use bollard::errors::Error;
use bollard::query_parameters::WaitContainerOptions;
use bytes::Bytes;
use futures_util::stream::{Stream, StreamExt, poll_fn};
use tokio::io::AsyncWrite;
use tokio::sync::mpsc;
use tokio::task::AbortHandle;
use tokio_util::io::StreamReader;

use crate::carriers::AgentPipe;
use crate::carriers::stderr_tail::StderrTail;

/// Capacity of the reader's queue in entries. The engine sends up to 32 KiB per entry.
const QUEUE: usize = 16;
/// Time limit for the exit status after a helper's output has ended.
const LINGER: Duration = Duration::from_secs(2);

/// Starts separating the helper's output from its errors. This needs a task, because errors must be read even while
/// nobody reads the output. `container` is given if its exit status is that of the process.
pub(super) fn pipe(attached: AttachContainerResults, container: Option<(Docker, String)>) -> AgentPipe {
    let (sender, mut queue) = mpsc::channel(QUEUE);
    let (AttachContainerResults { output, input }, stderr_tail) = (attached, StderrTail::default());
    let task = tokio::spawn(separate(output, sender, stderr_tail.clone(), container));
    let reader = StreamReader::new(poll_fn(move |cx| queue.poll_recv(cx)));
    let writer = Writer { input, open: true };
    AgentPipe::new(reader, writer, &stderr_tail, Guard(task.abort_handle()))
}

async fn separate(
    mut output: impl Stream<Item = Result<LogOutput, Error>> + Unpin,
    sender: mpsc::Sender<io::Result<Bytes>>,
    stderr_tail: StderrTail,
    container: Option<(Docker, String)>,
) {
    let options = WaitContainerOptions {
        condition: "next-exit".into(),
    };
    let exits = container.map(|(docker, id)| docker.wait_container(&id, Some(options)));
    let mut exits = pin!(futures_util::stream::iter(exits).flatten());
    let mut status = None;
    loop {
        tokio::select! {
            biased;
            item = output.next() => match item {
                Some(Ok(LogOutput::StdOut { message })) => {
                    if sender.send(Ok(message)).await.is_err() {
                        // Nobody reads the output any more, so nobody will ask for the complaints either.
                        return;
                    }
                }
                Some(Ok(other)) => stderr_tail.push(&other.into_bytes()),
                Some(Err(error)) => {
                    let error = io::Error::new(io::ErrorKind::ConnectionReset, format!("helper container: {error}"));
                    let _ = sender.send(Err(error)).await;
                    return;
                }
                None => break,
            },
            exit = exits.next(), if status.is_none() => status = Some(exit),
        }
    }
    if status.is_none() {
        status = tokio::time::timeout(LINGER, exits.next()).await.ok();
    }
    // bollard reports a status other than 0 as an error.
    if let Some(Some(Err(Error::DockerContainerWaitError { code, .. }))) = status {
        stderr_tail.remark(&format!("(ended with status {code})"));
    }
}

/// The agent's standard input.
struct Writer {
    input: Pin<Box<dyn AsyncWrite + Send>>,
    open: bool,
}

impl AsyncWrite for Writer {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.input.as_mut().poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.input.as_mut().poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let shut = ready!(self.input.as_mut().poll_shutdown(cx));
        self.open = false;
        Poll::Ready(shut)
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        // The other half of the connection stays open, so without a shutdown the agent would wait for more input.
        // Shutting down a socket is a single system call that never blocks.
        if self.open {
            let _ = self
                .input
                .as_mut()
                .poll_shutdown(&mut Context::from_waker(Waker::noop()));
        }
    }
}

/// Ends the task when dropped. Once the reader and the writer are dropped, too, the connection closes, and with it the
/// agent's input.
struct Guard(AbortHandle);

impl Drop for Guard {
    fn drop(&mut self) {
        self.0.abort();
    }
}
