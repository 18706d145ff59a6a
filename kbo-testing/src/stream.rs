//! In-memory streams.

use std::collections::{HashSet, VecDeque};

use async_trait::async_trait;
use bytes::Bytes;
use kbo_core::manifest::Sha256;
use kbo_core::ports::stream::{ByteSink, ByteSource, CutKey, Query, Response, StreamError};

use super::clock::breathe;

/// Maximum size of a chunk in bytes. It is small, so that even small archives consist of several chunks.
pub(super) const CHUNK: usize = 256;

/// A sink that stores all data.
#[derive(Debug, Default)]
pub struct CollectSink(pub Vec<u8>);

#[async_trait]
impl ByteSink for CollectSink {
    async fn write(&mut self, chunk: Bytes) -> Result<(), StreamError> {
        self.0.extend_from_slice(&chunk);
        Ok(())
    }
}

/// A sink that keeps archives in chunks, and wants each chunk once.
#[derive(Debug, Default)]
pub struct ChunkSink {
    /// What has been written.
    pub bytes: Vec<u8>,
    /// The chunks that were offered.
    pub chunks: HashSet<Sha256>,
}

#[async_trait]
impl ByteSink for ChunkSink {
    async fn write(&mut self, chunk: Bytes) -> Result<(), StreamError> {
        self.bytes.extend_from_slice(&chunk);
        Ok(())
    }

    fn cut(&self) -> Option<CutKey> {
        Some(CutKey::of("a test"))
    }

    async fn ask(&mut self, query: Query) -> Result<Response, StreamError> {
        Ok(match query {
            Query::Offer(chunks) => Response::Wanted(chunks.iter().map(|chunk| self.chunks.insert(*chunk)).collect()),
            Query::Hints(_) => Response::Hints(vec![]),
            _ => Response::Nothing,
        })
    }
}

/// A sink that fails after a number of chunks.
#[derive(Debug)]
pub struct FailingSink {
    /// Number of chunks that it still accepts.
    pub takes: usize,
}

#[async_trait]
impl ByteSink for FailingSink {
    async fn write(&mut self, _chunk: Bytes) -> Result<(), StreamError> {
        match self.takes.checked_sub(1) {
            Some(left) => {
                self.takes = left;
                Ok(())
            }
            None => Err(StreamError::Other("the sink accepts no more data".to_owned())),
        }
    }
}

/// A source for bytes in memory.
#[derive(Debug)]
pub struct BytesSource {
    chunks: VecDeque<Bytes>,
    fails_at_end: bool,
}

impl BytesSource {
    /// Returns `bytes` in small chunks.
    pub fn new(bytes: &[u8]) -> Self {
        Self {
            chunks: bytes.chunks(CHUNK).map(Bytes::copy_from_slice).collect(),
            fails_at_end: false,
        }
    }

    /// The same, but with an error instead of the end.
    #[must_use]
    pub fn failing_at_the_end(mut self) -> Self {
        self.fails_at_end = true;
        self
    }
}

#[async_trait]
impl ByteSource for BytesSource {
    async fn next(&mut self) -> Result<Option<Bytes>, StreamError> {
        breathe().await;
        match self.chunks.pop_front() {
            Some(chunk) => Ok(Some(chunk)),
            None if self.fails_at_end => Err(StreamError::Other("the source failed".to_owned())),
            None => Ok(None),
        }
    }
}
