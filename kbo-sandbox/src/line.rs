//! The line between the central machine and kbo in a container, for rehearsals and for branches.
//!
//! An order is one frame: its length in four bytes, and JSON. An archive follows its order in frames, of which the last is empty. Each reply
//! is one line of JSON.

use std::cell::{Cell, RefCell};
use std::io::{self, Read, Write};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes};
use kbo_core::ids::NodeName;
use kbo_core::ports::node::{NodeError, NodeErrorKind, StageRequest};
use kbo_transport::carriers::AgentPipe;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::time::timeout;

/// How long either end may say nothing. A container is silent longest while its disk takes the end of an archive.
pub(crate) const SILENCE: Duration = Duration::from_secs(15 * 60);
/// Most bytes of an archive in a frame.
const PIECE: usize = 1 << 20;
/// Time between two reports of progress.
const REPORTS: Duration = Duration::from_millis(250);

#[derive(Serialize, Deserialize)]
enum Message<O> {
    Unpack(NodeName, Box<StageRequest>),
    Order(O),
}

#[derive(Serialize, Deserialize)]
enum Reply<T> {
    /// The order is under way, and so many bytes have been read for it.
    Read(u64),
    Done(T),
    Failed(NodeError),
}

/// The central machine's end. The container notices when it is dropped.
pub struct Line {
    pub(crate) container: String,
    replies: BufReader<Box<dyn AsyncRead + Send + Unpin>>,
    orders: Box<dyn AsyncWrite + Send + Unpin>,
    complaints: Arc<dyn Fn() -> String + Send + Sync>,
    _guard: Box<dyn std::any::Any + Send>,
}

impl Line {
    pub(crate) fn new(container: String, pipe: AgentPipe) -> Self {
        Self {
            container,
            replies: BufReader::new(pipe.reader),
            orders: pipe.writer,
            complaints: pipe.complaints,
            _guard: pipe.guard,
        }
    }

    /// Begins to unpack an archive. Its bytes follow with [`Self::write`], and [`Self::unpacked`] ends it.
    pub async fn unpack(&mut self, node: &NodeName, request: StageRequest) -> Result<(), NodeError> {
        self.send(Message::<()>::Unpack(node.clone(), Box::new(request))).await
    }

    pub async fn write(&mut self, bytes: &[u8]) -> Result<(), NodeError> {
        for piece in bytes.chunks(PIECE) {
            self.frame(piece).await?;
        }
        Ok(())
    }

    pub async fn unpacked(&mut self) -> Result<(), NodeError> {
        self.frame(&[]).await?;
        self.reply(&|_| {}).await
    }

    /// Gives an order and waits for its result. `progress` gets the bytes read so far.
    pub(crate) async fn ask<T: DeserializeOwned>(
        &mut self,
        order: impl Serialize,
        progress: &(dyn Fn(u64) + Sync),
    ) -> Result<T, NodeError> {
        self.send(Message::Order(order)).await?;
        self.reply(progress).await
    }

    async fn send(&mut self, message: Message<impl Serialize>) -> Result<(), NodeError> {
        let bytes = serde_json::to_vec(&message).map_err(|error| self.lost(&format!("cannot be told: {error}")))?;
        self.frame(&bytes).await
    }

    async fn frame(&mut self, bytes: &[u8]) -> Result<(), NodeError> {
        let sending = async {
            self.orders
                .write_u32(u32::try_from(bytes.len()).map_err(std::io::Error::other)?)
                .await?;
            self.orders.write_all(bytes).await?;
            self.orders.flush().await
        };
        match timeout(SILENCE, sending).await {
            Ok(sent) => sent.map_err(|error| self.lost(&format!("is gone: {error}"))),
            Err(_) => Err(self.lost("takes no more data")),
        }
    }

    async fn reply<T: DeserializeOwned>(&mut self, progress: &(dyn Fn(u64) + Sync)) -> Result<T, NodeError> {
        loop {
            let line = self.next_line().await?;
            match serde_json::from_str(&line).map_err(|error| self.lost(&format!("is not understood: {error}")))? {
                Reply::Read(bytes) => progress(bytes),
                Reply::Failed(error) => return Err(error),
                Reply::Done(result) => return Ok(result),
            }
        }
    }

    pub(crate) async fn next_line(&mut self) -> Result<String, NodeError> {
        let mut line = String::new();
        match timeout(SILENCE, self.replies.read_line(&mut line)).await {
            Err(_) => Err(self.lost("does not answer")),
            Ok(Err(error)) => Err(self.lost(&format!("is gone: {error}"))),
            Ok(Ok(0)) => Err(self.lost("has ended")),
            Ok(Ok(_)) => Ok(line),
        }
    }

    fn lost(&self, how: &str) -> NodeError {
        let text = format!("the container {} {how} {}", self.container, (self.complaints)());
        failed(text.trim_end()).hint("see the engine's log (journalctl -u docker)")
    }
}

/// The container's end.
pub(crate) trait Holder {
    type Order: DeserializeOwned;

    fn unpack(&mut self, node: &NodeName, request: &StageRequest, archive: &mut dyn Read) -> Result<(), NodeError>;

    /// `progress` is told of bytes that were read, and that the work goes on.
    fn obey(&mut self, order: Self::Order, progress: &dyn Fn(u64)) -> Result<Value, NodeError>;

    /// Takes orders until the frames end.
    fn attend(&mut self, mut frames: impl Iterator<Item = Bytes>, output: impl Write) {
        let output = RefCell::new(output);
        let say = |reply: Reply<Value>| {
            let mut line = serde_json::to_vec(&reply).unwrap_or_default();
            line.push(b'\n');
            // If nobody listens any more, the frames end too.
            let _ = output.borrow_mut().write_all(&line);
        };
        while let Some(frame) = frames.next() {
            let (read, told) = (Cell::new(0), Cell::new(Instant::now()));
            let progress = |bytes: u64| {
                read.set(read.get() + bytes);
                if told.get().elapsed() > REPORTS {
                    told.set(Instant::now());
                    say(Reply::Read(read.get()));
                }
            };
            let result = match serde_json::from_slice(&frame) {
                Err(error) => Err(failed(&format!("an order cannot be read: {error}"))),
                Ok(Message::Order(order)) => self.obey(order, &progress),
                Ok(Message::Unpack(node, request)) => {
                    let mut archive = Arriving {
                        frames: &mut frames,
                        rest: Bytes::new(),
                        has_ended: false,
                    };
                    let unpacked = self.unpack(&node, &request, &mut archive);
                    // The next order follows the whole archive.
                    let _ = io::copy(&mut archive, &mut io::sink());
                    unpacked.map(|()| Value::Null)
                }
            };
            say(result.map_or_else(Reply::Failed, Reply::Done));
        }
    }
}

/// The frames of a stream, until it ends or fails.
pub(crate) fn frames(mut input: impl Read) -> impl Iterator<Item = Bytes> {
    let next = move || {
        let mut length = [0; 4];
        input.read_exact(&mut length).ok()?;
        let length = u32::from_be_bytes(length);
        let (mut frame, length) = (Vec::with_capacity(PIECE.min(length as usize)), u64::from(length));
        ((&mut input).take(length).read_to_end(&mut frame).ok()? as u64 == length).then(|| frame.into())
    };
    std::iter::from_fn(next).fuse()
}

pub(crate) fn failed(why: &str) -> NodeError {
    NodeError::new(NodeErrorKind::Agent, why)
}

/// An archive, up to the empty frame.
struct Arriving<'a> {
    frames: &'a mut dyn Iterator<Item = Bytes>,
    rest: Bytes,
    has_ended: bool,
}

impl Read for Arriving<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.rest.is_empty() && !self.has_ended {
            self.rest = self.frames.next().ok_or(io::ErrorKind::UnexpectedEof)?;
            self.has_ended = self.rest.is_empty();
        }
        let length = self.rest.len().min(buffer.len());
        self.rest.copy_to_slice(&mut buffer[..length]);
        Ok(length)
    }
}
