//! Streams between a node and the store that end early when the run is cancelled or fails.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use bytes::Bytes;

use super::{Run, StepError};
use crate::ports::node::NodeError;
use crate::ports::store::{ArchiveWriter, StoreError};
use crate::ports::stream::{ByteSink, ByteSource, CutKey, Query, Response, StreamError};
use crate::run::cancel::{Cancel, Urgency};
use crate::run::report::chain;

/// An archive of the store that stops accepting or delivering data when the run ends early.
pub(crate) struct Gate<F> {
    pub(crate) file: F,
    /// Bytes that have been read from it.
    pub(crate) delivered: u64,
    cancel: Cancel,
    ends_at: Urgency,
    failed: Arc<AtomicBool>,
    error: Option<StreamError>,
}

impl Run<'_> {
    pub(crate) fn gate<F>(&self, file: F) -> Gate<F> {
        Gate {
            file,
            delivered: 0,
            cancel: self.o.cancel.clone(),
            ends_at: self.interruption(),
            failed: Arc::clone(&self.failed),
            error: None,
        }
    }
}

impl<F> Gate<F> {
    /// If the store broke the stream, reports its error: it says more than the node's.
    pub(crate) fn blame<T>(&mut self, result: Result<T, NodeError>) -> Result<T, StepError> {
        result.map_err(|of_node| match self.error.take() {
            Some(error) => StoreError::Stream(error).into(),
            None => of_node.into(),
        })
    }

    /// The file, unless the run is ending.
    fn pass(&mut self) -> Result<&mut F, StreamError> {
        if self.cancel.urgency() >= self.ends_at || self.failed.load(Ordering::Relaxed) {
            return Err(StreamError::Interrupted);
        }
        Ok(&mut self.file)
    }

    /// Remembers an error of the store, and passes its text to the node.
    fn relay(&mut self, error: StreamError) -> StreamError {
        StreamError::Other(chain(self.error.insert(error)))
    }
}

#[async_trait]
impl ByteSink for Gate<Box<dyn ArchiveWriter>> {
    async fn write(&mut self, chunk: Bytes) -> Result<(), StreamError> {
        self.pass()?.write(chunk).await.map_err(|error| self.relay(error))
    }

    fn cut(&self) -> Option<CutKey> {
        self.file.cut()
    }

    async fn ask(&mut self, query: Query) -> Result<Response, StreamError> {
        self.pass()?.ask(query).await.map_err(|error| self.relay(error))
    }
}

#[async_trait]
impl ByteSource for Gate<Box<dyn ByteSource>> {
    async fn next(&mut self) -> Result<Option<Bytes>, StreamError> {
        let next = self.pass()?.next().await.map_err(|error| self.relay(error))?;
        self.delivered += next.as_ref().map_or(0, |bytes| bytes.len() as u64);
        Ok(next)
    }
}
