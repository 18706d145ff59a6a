//! The line between the central machine and kbo in a container, for rehearsals and for branches.
//!
//! An order is one frame: its length in four bytes, and JSON. An archive follows its order in frames, of which the last is empty. Each reply
//! is one line of JSON.

#[cfg(target_os = "linux")]
pub(crate) mod holder;

use std::sync::Arc;
use std::time::Duration;

use kbo_core::ids::NodeName;
use kbo_core::ports::node::{NodeError, NodeErrorKind, StageRequest};
use kbo_transport::carriers::AgentPipe;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::time::timeout;

/// How long either end may say nothing. A container is silent longest while its disk takes the end of an archive.
pub(crate) const SILENCE: Duration = Duration::from_secs(15 * 60);
/// Most bytes of an archive in a frame.
const PIECE: usize = 1 << 20;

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
    stderr_tail: Arc<dyn Fn() -> String + Send + Sync>,
    _guard: Box<dyn std::any::Any + Send>,
}

impl Line {
    pub(crate) fn new(container: String, pipe: AgentPipe) -> Self {
        Self {
            container,
            replies: BufReader::new(pipe.reader),
            orders: pipe.writer,
            stderr_tail: pipe.stderr_tail,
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
        let text = format!("the container {} {how} {}", self.container, (self.stderr_tail)());
        failed(text.trim_end()).hint("see the engine's log (journalctl -u docker)")
    }
}

pub(crate) fn failed(why: &str) -> NodeError {
    NodeError::new(NodeErrorKind::Agent, why)
}
