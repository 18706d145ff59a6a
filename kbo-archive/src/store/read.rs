//! Reads an archive file, one chunk ahead of the consumer.

use std::io::{self, Read};
use std::path::{Path, PathBuf};

use async_trait::async_trait;
use bytes::Bytes;
use kbo_core::ports::store::StoreError;
use kbo_core::ports::stream::{ByteSource, StreamError};
use tokio::task::{JoinHandle, spawn_blocking};

use super::durable::io;
use super::share::Share;

type File = Box<dyn Read + Send>;

const CHUNK: usize = 1024 * 1024;

/// The chunks of a file. The next one is read while the current one is in use, so that disk and consumer work in
/// parallel.
pub(super) struct FileSource {
    path: PathBuf,
    share: Share,
    ahead: Option<JoinHandle<(File, io::Result<Bytes>)>>,
}

impl FileSource {
    /// Opens the file. Must be called within a tokio runtime.
    pub(super) fn open(path: PathBuf) -> Result<Self, StoreError> {
        let file = kbo_disk::regular::open(&path).map_err(io("open", &path))?;
        Ok(Self::of(file, path))
    }

    /// As above, for a file that is already open.
    pub(super) fn of(file: impl Read + Send + 'static, path: PathBuf) -> Self {
        let share = Share::new();
        Self {
            path,
            ahead: Some(read_ahead(Box::new(file), share.of(CHUNK))),
            share,
        }
    }
}

#[async_trait]
impl ByteSource for FileSource {
    async fn next(&mut self) -> Result<Option<Bytes>, StreamError> {
        let Some(ahead) = self.ahead.take() else {
            return Ok(None);
        };
        let (file, chunk) = ahead.await.map_err(|join| failed(&self.path, io::Error::other(join)))?;
        let chunk = chunk.map_err(|source| failed(&self.path, source))?;
        if chunk.is_empty() {
            return Ok(None);
        }
        self.ahead = Some(read_ahead(file, self.share.of(CHUNK)));
        Ok(Some(chunk))
    }
}

fn read_ahead(mut file: File, length: usize) -> JoinHandle<(File, io::Result<Bytes>)> {
    spawn_blocking(move || {
        let mut chunk = Vec::with_capacity(length);
        let read = (&mut file).take(length as u64).read_to_end(&mut chunk);
        (file, read.map(|_| Bytes::from(chunk)))
    })
}

fn failed(path: &Path, source: io::Error) -> StreamError {
    StreamError::Io {
        context: format!("cannot read {}", path.display()),
        source,
    }
}
