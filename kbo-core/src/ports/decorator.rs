//! Decorators of a node's ports, such as deadlines and injected faults. The delegation follows from the table of
//! [`operations`](super::operations).

use std::pin::Pin;

use async_trait::async_trait;

use crate::ids::NodeName;
use crate::ports::node::*;
pub use crate::ports::operations::Asked;
use crate::ports::stream::{ByteSink, ByteSource};

/// A transport that wraps another one and adds something around each operation.
///
/// Implementing it provides all ports of a node.
#[async_trait]
pub trait Decorator: Send + Sync {
    /// The wrapped transport.
    fn inner(&self) -> &dyn NodeTransport;

    /// Performs an operation by calling `ask`: once, or repeatedly if the operation is idempotent.
    async fn pass<'a, T: Send>(&self, asked: Asked<'a>, ask: Ask<'a, T>) -> Result<T, NodeError>;

    /// Wraps the release of the node.
    async fn pass_release(&self) -> Result<(), NodeError> {
        self.pass(Asked::Release, &|| self.inner().release()).await
    }

    /// Wraps an archive that is read from the node.
    async fn pass_archive(&self, request: &ArchiveRequest, sink: &mut dyn ByteSink)
    -> Result<ArchiveReport, NodeError>;

    /// Wraps an archive that is written to the node.
    async fn pass_stage(&self, request: &StageRequest, source: &mut dyn ByteSource) -> Result<StageReport, NodeError>;

    /// Receives the facts that the node has reported.
    fn saw(&self, _facts: &NodeFacts) {}
}

/// Calls the wrapped transport.
pub type Ask<'a, T> = &'a (dyn Fn() -> Answer<'a, T> + Send + Sync + 'a);

/// The result of that call.
pub type Answer<'a, T> = Pin<Box<dyn Future<Output = Result<T, NodeError>> + Send + 'a>>;

impl<D: Decorator> Named for D {
    fn name(&self) -> &NodeName {
        self.inner().name()
    }
}
