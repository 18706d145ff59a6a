//! Carriers start the agent on a node and connect to it. A new one is a module here that implements [`Carrier`].

mod binary;
pub mod docker;
pub mod kubernetes;
mod lifetime;
mod package;
pub mod process;
pub mod ssh;
pub mod stderr_tail;

use std::any::Any;
use std::sync::Arc;

use async_trait::async_trait;
use kbo_core::ports::node::NodeError;
use tokio::io::{AsyncRead, AsyncWrite};

/// Brings the agent to one node and starts it.
///
/// `open` may be called again after a connection broke, even while the cluster is stopped: one lost packet must not
/// prolong the downtime. An implementation may retry the connection, which changes nothing on the node. The caller
/// decides which requests to repeat afterwards, and repeats only idempotent ones. An implementation verifies the
/// identity of the host (host keys) before it sends anything.
#[async_trait]
pub trait Carrier: Send + Sync {
    /// Starts an agent on the node.
    async fn open(&self) -> Result<AgentPipe, NodeError>;

    /// The route to the node, for messages: `ssh root@10.77.0.21:22`, `docker unix:///var/run/docker.sock`.
    fn describe(&self) -> String;

    /// Waits for a short while until nothing is left on the node of the agents whose pipes were dropped.
    async fn closed(&self) {}

    /// Gives the next agent another way to its engine, after so many in a row have found none.
    ///
    /// # Errors
    /// Fails with the agent's `error` if there is no other.
    fn take_another_way(&self, _failures: usize, error: NodeError) -> Result<(), NodeError> {
        Err(error)
    }
}

/// Allows several owners to share a carrier.
#[async_trait]
impl<C: Carrier + ?Sized> Carrier for Arc<C> {
    async fn open(&self) -> Result<AgentPipe, NodeError> {
        (**self).open().await
    }

    fn describe(&self) -> String {
        (**self).describe()
    }

    async fn closed(&self) {
        (**self).closed().await;
    }

    fn take_another_way(&self, failures: usize, error: NodeError) -> Result<(), NodeError> {
        (**self).take_another_way(failures, error)
    }
}

/// A running agent's standard input and output.
pub struct AgentPipe {
    /// The agent's standard output.
    pub reader: Box<dyn AsyncRead + Send + Unpin>,
    /// The agent's standard input. The agent sees end of file when this is dropped or shut down.
    pub writer: Box<dyn AsyncWrite + Send + Unpin>,
    /// Returns the last output of the agent on standard error, for the error message if the agent dies.
    pub stderr_tail: Arc<dyn Fn() -> String + Send + Sync>,
    /// Directories that the agent sees under a different path than the configured one: (configured, actual).
    pub paths: Vec<(String, String)>,
    /// Directories that have a different path on the engine's machine than for the agent: (agent's path, engine's
    /// path).
    pub engine_paths: Vec<(String, String)>,
    /// Path of the engine's socket for the agent, if it differs from the configured one.
    pub engine_socket: Option<String>,
    /// Resources that must live as long as the pipe, such as a connection or a helper container.
    pub guard: Box<dyn Any + Send>,
}

impl AgentPipe {
    /// The pipe of an agent that sees the node's paths as they are configured.
    pub fn new(
        reader: impl AsyncRead + Send + Unpin + 'static,
        writer: impl AsyncWrite + Send + Unpin + 'static,
        stderr_tail: &stderr_tail::StderrTail,
        guard: impl Any + Send,
    ) -> Self {
        Self {
            reader: Box::new(reader),
            writer: Box::new(writer),
            stderr_tail: stderr_tail.reader(),
            paths: vec![],
            engine_paths: vec![],
            engine_socket: None,
            guard: Box::new(guard),
        }
    }
}

/// 16 hexadecimal digits that tell the files and containers of one connection from those of others.
pub fn unique_tag() -> String {
    let mut random = [0; 8];
    if crate::random(&mut random).is_ok() {
        return hex::encode(random);
    }
    let nanos = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().subsec_nanos();
    format!("{nanos:08x}{:08x}", std::process::id())
}
