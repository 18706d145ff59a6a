//! Byte streams between a node and the store, in chunks and with back-pressure.

use async_trait::async_trait;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use sha2::Digest;

use crate::manifest::Sha256;

/// The receiving end of a stream.
///
/// `write` returns once the chunk has been accepted, which may take until there is room for it. After an error the sink
/// is unusable: the writer stops and returns the error. Cancelled runs end their streams this way.
#[async_trait]
pub trait ByteSink: Send {
    /// Appends `chunk` to the stream, and waits if there is no room for it.
    async fn write(&mut self, chunk: Bytes) -> Result<(), StreamError>;

    /// The key to cut an archive by, if the sink keeps archives in chunks. What is written is then the archive in
    /// chunks (`chunked` of kbo-archive), or the archive itself.
    fn cut(&self) -> Option<CutKey> {
        None
    }

    /// Answers a node that cuts its archive. By default the sink has no chunks and keeps no notes.
    async fn ask(&mut self, query: Query) -> Result<Response, StreamError> {
        Ok(match query {
            Query::Offer(chunks) => Response::Wanted(vec![true; chunks.len()]),
            Query::Hints(_) => Response::Hints(vec![]),
            _ => Response::Nothing,
        })
    }
}

/// What a node asks a sink that keeps archives in chunks.
///
/// A node leaves a *note* on each file that it may skip next time. The sink keeps the notes with the backup, and does not read them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Query {
    /// Offers chunks by the SHA-256 of their content.
    Offer(Vec<Sha256>),
    /// Where did the previous backup cut these segments? At most [`HINTED_FILES`] paths in the archive.
    Hints(Vec<String>),
    /// What does the previous backup have of these files? Paths come in the order of the archive, also from one query to the next.
    Previous(Vec<String>),
    /// Paths with their notes for the next backup, in the order of the archive.
    Keep(Vec<(String, String)>),
    /// From the central machine, before the node begins: the node gets no notes, and so reads every file.
    WithholdNotes,
    /// Like [`Self::Previous`], about the archive with this hash, from which the files were restored.
    Restored(Sha256, Vec<String>),
}

/// The answer to a [`Query`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Response {
    /// Whether each chunk is wanted. The node writes the content of these, and only names the others.
    Wanted(Vec<bool>),
    /// For each segment, the ascending positions at which chunks ended: at most [`HINTS`]. They may be missing or wrong. That costs space,
    /// and never changes what the archive contains.
    Hints(Vec<Vec<u32>>),
    /// To [`Query::Previous`] and [`Query::Restored`], for as many of the first paths as fit into a message.
    Previous(Vec<Option<PreviousFile>>),
    /// To any other query, and from a sink that keeps no notes.
    Nothing,
}

/// A file of the previous backup that has a note, and of which the sink has every chunk.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreviousFile {
    /// As the node has left it.
    pub note: String,
    /// SHA-256 and length of each chunk.
    pub chunks: Vec<(Sha256, u32)>,
}

/// Bytes of the longest note. Messages with notes stay below four times as much.
pub const LONGEST_NOTE: usize = 1 << 20;

/// Most segments in one [`Query::Hints`].
pub const HINTED_FILES: usize = 64;

/// Most hints for one segment: enough for Kafka's largest, of 2 GiB, in chunks of 512 KiB.
pub const HINTS: usize = 4096;

/// Determines, together with the content, where files are cut into chunks. Each repository has its own key, and it is
/// secret: without it, the lengths of chunks would reveal known content.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct CutKey(u64);

impl CutKey {
    /// Derives the key from a secret of the repository.
    pub fn of(secret: &str) -> Self {
        let digest: [u8; 32] = sha2::Sha256::digest(["kbo cut", secret].concat()).into();
        let [a, b, c, d, e, f, g, h, ..] = digest;
        Self(u64::from_be_bytes([a, b, c, d, e, f, g, h]))
    }

    /// The number that is mixed into the checksums of record batches.
    pub fn number(self) -> u64 {
        self.0
    }
}

impl std::fmt::Debug for CutKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("CutKey([redacted])")
    }
}

/// The sending end of a stream.
#[async_trait]
pub trait ByteSource: Send {
    /// Reads the next chunk; `None` at the end.
    async fn next(&mut self) -> Result<Option<Bytes>, StreamError>;
}

/// A stream ended early.
#[derive(Debug, thiserror::Error)]
pub enum StreamError {
    /// The operator cancelled the run.
    #[error("interrupted")]
    Interrupted,
    /// Reading or writing failed.
    #[error("{context}")]
    Io {
        /// The operation with its path.
        context: String,
        /// The I/O error that made the operation fail.
        #[source]
        source: std::io::Error,
    },
    /// The other end of the stream failed.
    #[error("{0}")]
    Other(String),
}
