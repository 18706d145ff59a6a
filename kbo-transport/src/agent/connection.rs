//! A connection to one agent: the handshake, then frames.

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use kbo_core::agent::Standing;
use kbo_core::ports::node::{Cause, NodeError, NodeErrorKind};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::task::AbortHandle;
use tokio::time::{sleep, timeout};

use super::limits::ClientLimits;
use super::proto::{Frame, Hello, MAGIC, Open, ProtoError, Reply, decode, encode};
use super::spec::NodeSpec;
use super::wire::{Inbox, Outbox, read_frame, spawn_reader, spawn_writer};
use crate::carriers::{AgentPipe, Carrier};

/// Maximum number of bytes shown of an answer that is not from an agent.
const SHOWN: usize = 200;

/// A connection to an agent that serves a node. Dropping it closes the agent's input, which tells the agent that the
/// client is gone.
pub(super) struct Connection {
    inbox: Inbox,
    outbox: Outbox,
    tasks: [AbortHandle; 2],
    stderr_tail: Arc<dyn Fn() -> String + Send + Sync>,
    /// Resources of the carrier that must live as long as the connection. The mutex only makes the type `Sync`, as
    /// futures require.
    _guard: Mutex<Box<dyn Any + Send>>,
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.tasks.iter().for_each(AbortHandle::abort);
    }
}

impl Connection {
    pub(super) async fn open<C: Carrier>(
        carrier: &C,
        spec: &NodeSpec,
        limits: &ClientLimits,
        standing: Standing,
    ) -> Result<Self, NodeError> {
        let mut failures = 0;
        loop {
            match Self::open_once(carrier, spec, limits, standing.clone()).await {
                Err(error) if error.cause == Some(Cause::NoWayToEngine) => {
                    failures += 1;
                    carrier.take_another_way(failures, error)?;
                }
                opened => return opened,
            }
        }
    }

    async fn open_once<C: Carrier>(
        carrier: &C,
        spec: &NodeSpec,
        limits: &ClientLimits,
        standing: Standing,
    ) -> Result<Self, NodeError> {
        let AgentPipe {
            mut reader,
            writer,
            stderr_tail,
            paths,
            engine_paths,
            engine_socket,
            guard,
        } = carrier.open().await?;
        let place = format!("{} ({})", spec.node, carrier.describe());
        greet(&mut reader, &place, &stderr_tail, limits.hello).await?;

        let (inbox, reading) = spawn_reader(reader, limits.silence);
        let (outbox, writing) = spawn_writer(writer, limits.ping, Frame::Ping);
        let mut connection = Self {
            inbox,
            outbox,
            tasks: [reading.abort_handle(), writing.abort_handle()],
            stderr_tail,
            _guard: Mutex::new(guard),
        };
        let mut spec = spec.seen_from(&paths, engine_socket.as_deref());
        spec.engine_paths = engine_paths;
        match connection.begin(&spec, standing).await {
            Ok(Ok(Reply::Done)) => Ok(connection),
            Ok(Ok(_)) => Err(NodeError::new(
                NodeErrorKind::Agent,
                format!("the agent on {place} sent an unexpected answer"),
            )),
            Ok(Err(error)) => Err(error),
            Err(error) => {
                let text = format!("the agent on {place} cannot be used: {error}");
                Err(NodeError::new(
                    NodeErrorKind::Agent,
                    connection.with_complaints(text).await,
                ))
            }
        }
    }

    async fn begin(&mut self, spec: &NodeSpec, standing: Standing) -> Result<Result<Reply, NodeError>, ProtoError> {
        let (theirs, ours) = (hello(self.next().await?)?, Hello::ours());
        if theirs != ours {
            return Err(ProtoError::Message(format!("it is {theirs}, this is {ours}")));
        }
        self.send(Frame::Open(encode(&Open::from(spec).standing(standing))?))
            .await?;
        match self.next().await? {
            Frame::Reply(json) => decode(&json),
            other => Err(ProtoError::Unexpected(other.name())),
        }
    }

    /// Whether the connection still works as far as is known. Between calls, the only expected message is that it has
    /// ended.
    pub(super) fn is_good(&mut self) -> bool {
        use tokio::sync::mpsc::error::TryRecvError;
        loop {
            match self.inbox.try_recv() {
                Err(TryRecvError::Empty) => return !self.outbox.is_closed(),
                // Progress that arrived after the reply.
                Ok(Ok(Frame::Progress(_))) => {}
                Ok(_) | Err(TryRecvError::Disconnected) => return false,
            }
        }
    }

    pub(super) async fn send(&self, frame: Frame) -> Result<(), ProtoError> {
        self.outbox.send(frame).await.map_err(|_| ProtoError::Ended)
    }

    pub(super) fn outbox(&self) -> &Outbox {
        &self.outbox
    }

    pub(super) async fn next(&mut self) -> Result<Frame, ProtoError> {
        self.inbox.recv().await.unwrap_or(Err(ProtoError::Ended))
    }

    /// Appends the agent's standard error to `text`.
    pub(super) async fn with_complaints(&self, text: String) -> String {
        with_complaints(text, &self.stderr_tail).await
    }
}

async fn with_complaints(text: String, stderr_tail: &Arc<dyn Fn() -> String + Send + Sync>) -> String {
    // Standard error uses a separate channel and may arrive slightly later than the end of the output.
    sleep(Duration::from_millis(200)).await;
    match stderr_tail().trim() {
        "" => text,
        said => format!("{text}; stderr: {said}"),
    }
}

/// Reads the version and the protocol with which every agent, also that of an earlier release, begins its output.
///
/// # Errors
/// Fails if the output is not that of an agent.
pub async fn read_hello(mut output: impl AsyncRead + Unpin) -> Result<Hello, ProtoError> {
    let mut magic = [0; MAGIC.len()];
    output.read_exact(&mut magic).await?;
    if magic != *MAGIC {
        return Err(ProtoError::Message("the output is not that of an agent".to_owned()));
    }
    hello(read_frame(&mut output).await?)
}

fn hello(frame: Frame) -> Result<Hello, ProtoError> {
    match frame {
        Frame::Hello(json) => decode(&json),
        other => Err(ProtoError::Unexpected(other.name())),
    }
}

/// Reads the magic bytes. Any other output goes into the error message, because it is the best clue to the cause.
async fn greet<R: AsyncRead + Unpin>(
    reader: &mut R,
    place: &str,
    stderr_tail: &Arc<dyn Fn() -> String + Send + Sync>,
    patience: Duration,
) -> Result<(), NodeError> {
    let mut seen = Vec::new();
    let read = timeout(patience, async {
        while seen.len() < MAGIC.len() && MAGIC.starts_with(&seen) {
            let mut byte = [0];
            if reader.read(&mut byte).await? == 0 {
                break;
            }
            seen.push(byte[0]);
        }
        Ok::<_, std::io::Error>(())
    });
    let ended = match read.await {
        Ok(Ok(())) if seen == MAGIC => return Ok(()),
        Ok(Ok(())) => format!("the agent on {place} ended before it answered"),
        Ok(Err(error)) => format!("cannot read from the agent on {place}: {error}"),
        Err(_) => format!("the agent on {place} sent nothing for {} s", patience.as_secs()),
    };
    let agent = |text| NodeError::new(NodeErrorKind::Agent, text);
    if MAGIC.starts_with(&seen) {
        return Err(agent(with_complaints(ended, stderr_tail).await));
    }
    // Read what else has already arrived, to show a line or two.
    let rest = async {
        let mut buffer = [0; SHOWN];
        while seen.len() < SHOWN {
            match reader.read(&mut buffer).await {
                Ok(length @ 1..) => seen.extend_from_slice(&buffer[..length]),
                _ => break,
            }
        }
    };
    let _ = timeout(Duration::from_millis(300), rest).await;
    seen.truncate(SHOWN);
    let shown: String = String::from_utf8_lossy(&seen)
        .chars()
        .map(|c| if c.is_control() && c != '\n' { '.' } else { c })
        .collect();
    let text = format!(
        "the answer from {place} is not from an agent; it starts with: {}",
        shown.trim()
    );
    Err(agent(with_complaints(text, stderr_tail).await)
        .hint("does the login print text, for example in .bashrc or in a forced command? It must print nothing when kbo runs a command"))
}
