//! A node with operations that fail on request.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use kbo_core::ports::decorator::{Ask, Asked, Decorator};
use kbo_core::ports::node::*;
use kbo_core::ports::stream::{ByteSink, ByteSource, CutKey, Query, Response, StreamError};

use super::faults::{Faults, Moment, Ticket};

/// A decorator that triggers planned faults before, during or after the operations of another node.
pub struct FaultyNode {
    inner: Arc<dyn NodeTransport>,
    faults: Faults,
}

impl FaultyNode {
    /// Wraps `inner`. `faults` counts its operations and makes them fail.
    pub fn new(inner: Arc<dyn NodeTransport>, faults: Faults) -> Self {
        Self { inner, faults }
    }

    async fn begin(&self, what: &str) -> Result<Ticket, NodeError> {
        let begun = self.faults.begin(self.inner.name().as_str(), what).await;
        begun.map_err(|kind| injected(kind, what))
    }

    async fn strike(&self, ticket: &Ticket, moment: Moment, what: &str) -> Result<(), NodeError> {
        let struck = self.faults.strike(ticket, moment).await;
        struck.map_err(|kind| injected(kind, what))
    }
}

fn injected(kind: NodeErrorKind, what: &str) -> NodeError {
    NodeError::new(kind, format!("injected: {what} failed"))
}

/// What the faults' list of operations says.
fn word(asked: Asked<'_>) -> String {
    match asked {
        Asked::Files(request) => format!("files: {}", request.name()),
        Asked::Fence(request) => request.name().to_owned(),
        _ => asked.method().to_owned(),
    }
}

#[async_trait]
impl Decorator for FaultyNode {
    fn inner(&self) -> &dyn NodeTransport {
        &*self.inner
    }

    async fn pass<'a, T: Send>(&self, asked: Asked<'a>, ask: Ask<'a, T>) -> Result<T, NodeError> {
        let what = word(asked);
        let ticket = self.begin(&what).await?;
        self.strike(&ticket, Moment::During, &what).await?;
        let answer = ask().await;
        self.strike(&ticket, Moment::After, &what).await?;
        answer
    }

    async fn pass_archive(
        &self,
        request: &ArchiveRequest,
        sink: &mut dyn ByteSink,
    ) -> Result<ArchiveReport, NodeError> {
        let ticket = self.begin("archive").await?;
        let mut struck = Striking::new(self, &ticket, sink);
        let report = self.inner.archive(request, &mut struck).await;
        let report = struck.error.take().map_or(report, Err)?;
        self.strike(&ticket, Moment::After, "archive").await?;
        Ok(report)
    }

    async fn pass_stage(&self, request: &StageRequest, source: &mut dyn ByteSource) -> Result<StageReport, NodeError> {
        let ticket = self.begin("stage").await?;
        let mut struck = Striking::new(self, &ticket, source);
        let report = self.inner.stage(request, &mut struck).await;
        let report = struck.error.take().map_or(report, Err)?;
        self.strike(&ticket, Moment::After, "stage").await?;
        Ok(report)
    }
}

/// A stream that triggers a fault after its first chunk.
struct Striking<'n, 's, S: ?Sized> {
    node: &'n FaultyNode,
    ticket: &'n Ticket,
    stream: &'s mut S,
    chunks: usize,
    error: Option<NodeError>,
}

impl<'n, 's, S: ?Sized> Striking<'n, 's, S> {
    fn new(node: &'n FaultyNode, ticket: &'n Ticket, stream: &'s mut S) -> Self {
        Self {
            node,
            ticket,
            stream,
            chunks: 0,
            error: None,
        }
    }

    async fn after_first_chunk(&mut self) -> Result<(), StreamError> {
        self.chunks += 1;
        if self.chunks != 2 {
            return Ok(());
        }
        let struck = self.node.strike(self.ticket, Moment::During, "the stream").await;
        struck.map_err(|error| {
            self.error = Some(error);
            StreamError::Other("injected".to_owned())
        })
    }
}

#[async_trait]
impl<'s> ByteSink for Striking<'_, 's, dyn ByteSink + 's> {
    async fn write(&mut self, chunk: Bytes) -> Result<(), StreamError> {
        self.after_first_chunk().await?;
        self.stream.write(chunk).await
    }

    fn cut(&self) -> Option<CutKey> {
        self.stream.cut()
    }

    async fn ask(&mut self, query: Query) -> Result<Response, StreamError> {
        self.stream.ask(query).await
    }
}

#[async_trait]
impl<'s> ByteSource for Striking<'_, 's, dyn ByteSource + 's> {
    async fn next(&mut self) -> Result<Option<Bytes>, StreamError> {
        self.after_first_chunk().await?;
        self.stream.next().await
    }
}
