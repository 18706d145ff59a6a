//! The protocol between client and agent: frames and messages as data types.
//!
//! A frame consists of the payload's length as big-endian `u32`, a type byte, and the payload. Messages are JSON,
//! because the ports' types use serde features (flattened and tagged enums) that formats without field names do not
//! support. Bulk data are sent unencoded.

mod open;

use bytes::Bytes;
use kbo_core::ids::RunId;
use kbo_core::ports::node::*;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

pub use self::open::Open;
use super::json::encode_within;
pub use super::json::{decode, decode_and_wipe, encode};
pub use super::operations::{Reply, Request};

/// The first bytes of an agent's output. Anything else is not an agent, but for example a login banner or an error of
/// the shell.
pub const MAGIC: &[u8; 8] = b"\0kbo-ag\n";

/// Version of the protocol. Both ends must use the same one.
pub const PROTOCOL: u32 = 15;

/// Maximum payload of a message, in bytes.
pub const MAX_MESSAGE: usize = 4 << 20;

/// Maximum payload of a data frame, in bytes.
pub const MAX_DATA: usize = 1 << 20;

/// Size of the JSON, in bytes, after which a reply continues in another frame.
const PART_SIZE: usize = 256 << 10;

/// Maximum size of all parts of one message, in bytes. This is sufficient for several hundred thousand partitions.
pub const MAX_PARTS: usize = 256 << 20;

/// Declares the frames: type byte, name, and the payload with its limit.
macro_rules! frames {
    (@type $payload:ident) => { Bytes };
    (@either $given:expr $(, $default:expr)?) => { $given };
    ($($(#[$doc:meta])* $kind:literal $name:literal $Frame:ident $(($payload:ident <= $limit:expr))?,)*) => {
        /// A frame of the protocol.
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub enum Frame {
            $($(#[$doc])* $Frame $((frames!(@type $payload)))?,)*
        }

        impl Frame {
            /// Splits the frame into type byte and payload.
            pub fn split(&self) -> (u8, &[u8]) {
                match self {
                    $(Frame::$Frame $(($payload))? => ($kind, frames!(@either $($payload,)? &[])),)*
                }
            }

            /// Name of the frame's type, for error messages.
            pub fn name(&self) -> &'static str {
                match self {
                    $(Frame::$Frame { .. } => $name,)*
                }
            }

            /// Maximum payload for this type of frame, in bytes.
            ///
            /// # Errors
            /// Fails if the type is unknown.
            pub fn limit(kind: u8) -> Result<usize, ProtoError> {
                match kind {
                    $($kind => Ok(frames!(@either $($limit,)? 0)),)*
                    other => Err(ProtoError::UnknownType(other)),
                }
            }

            /// Creates a frame from type byte and payload.
            ///
            /// # Errors
            /// Fails if the type is unknown or the payload too long.
            pub fn join(kind: u8, payload: Bytes) -> Result<Self, ProtoError> {
                ProtoError::unless_within(kind, payload.len(), Self::limit(kind)?)?;
                match kind {
                    $($kind => Ok(Frame::$Frame $((frames!(@either payload, $payload)))?),)*
                    other => Err(ProtoError::UnknownType(other)),
                }
            }
        }
    };
}

frames! {
    /// Agent: its version, in the first frame. A [`Hello`].
    1 "hello" Hello(json <= MAX_MESSAGE),
    /// Client: the node to serve, in the first frame. An [`Open`].
    2 "open" Open(json <= MAX_MESSAGE),
    /// Client: an operation. A [`Request`].
    3 "request" Request(json <= MAX_MESSAGE),
    /// Agent: the next bytes of a long reply, which ends with a [`Frame::Reply`].
    4 "part" Part(json <= MAX_MESSAGE),
    /// Both: a piece of an archive.
    5 "data" Data(bytes <= MAX_DATA),
    /// Client: end of the archive.
    6 "end" End,
    /// Client: cancels the current operation. The agent still replies.
    7 "abort" Abort,
    /// Agent: progress of the operation. A [`Progress`].
    8 "progress" Progress(json <= MAX_MESSAGE),
    /// Agent: sign of life.
    9 "heartbeat" Heartbeat,
    /// Client: sign of life.
    10 "ping" Ping,
    /// Agent: result of the operation. A `Result<Reply, NodeError>`.
    11 "reply" Reply(json <= MAX_MESSAGE),
    /// Client: nothing has to be undone, and the agent may exit. The agent replies.
    12 "goodbye" Goodbye,
    /// Agent: a question about the archive that it cuts, a [`Query`](kbo_core::ports::stream::Query). It waits for the answer.
    13 "query" Query(json <= MAX_MESSAGE),
    /// Client: the [`Response`](kbo_core::ports::stream::Response).
    14 "response" Response(json <= MAX_MESSAGE),
    /// Before a request that may log in to Kafka: what the token command has printed, or why it has failed.
    15 "token" Token(json <= MAX_MESSAGE),
}

/// A violation of the protocol, or a failure of the stream.
#[derive(Debug, thiserror::Error)]
pub enum ProtoError {
    /// The stream ended between two frames.
    #[error("the stream ended")]
    Ended,
    /// The stream failed, or ended within a frame.
    #[error("the stream failed")]
    Broken(#[from] std::io::Error),
    /// No frame arrived within the time limit, in seconds.
    #[error("no data for {0} s")]
    Silent(u64),
    /// The type byte is unknown.
    #[error("unknown frame type {0}")]
    UnknownType(u8),
    /// The length exceeds the limit for the type.
    #[error("a frame of type {kind} claims {length} bytes")]
    TooLong {
        /// Type byte of the frame.
        kind: u8,
        /// Length according to the header.
        length: usize,
    },
    /// A message could not be parsed.
    #[error("invalid message: {0}")]
    Message(String),
    /// The frame is not allowed at this point.
    #[error("unexpected frame {0}")]
    Unexpected(&'static str),
}

impl ProtoError {
    pub(super) fn unless_within(kind: u8, length: usize, limit: usize) -> Result<(), Self> {
        (length <= limit).then_some(()).ok_or(Self::TooLong { kind, length })
    }
}

impl Frame {
    /// The five bytes in front of the payload.
    pub fn header(&self) -> [u8; 5] {
        let (kind, payload) = self.split();
        let [a, b, c, d] = u32::try_from(payload.len()).unwrap_or(u32::MAX).to_be_bytes();
        [a, b, c, d, kind]
    }
}

/// Identifies the agent, so that the client can tell whether they understand each other.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// The version of the frames that it speaks: its [`PROTOCOL`].
    pub protocol: u32,
    /// Its version of kbo.
    pub version: String,
}

impl Hello {
    /// The values of this build.
    pub fn ours() -> Self {
        Self {
            protocol: PROTOCOL,
            version: env!("CARGO_PKG_VERSION").to_owned(),
        }
    }
}

impl std::fmt::Display for Hello {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let version = kbo_core::text::clip(&self.version, 40);
        write!(f, "kbo {version} (protocol {})", self.protocol)
    }
}

impl Request {
    /// The run that holds the node's lease after this request; `None` if the request takes no lease.
    pub fn takes_lease(&self) -> Option<&RunId> {
        match self {
            Request::Stop(StopRequest {
                run, lease: Some(_), ..
            }) => Some(run),
            Request::Snapshot(SnapshotRequest { run, .. })
            | Request::Stage(StageRequest { run, .. })
            | Request::Swap(SwapRequest { run, .. })
            | Request::Format(FormatRequest { run, .. }) => Some(run),
            Request::Fence(request) => Some(request.run()),
            _ => None,
        }
    }

    /// Whether the run has nothing left on the node after this request.
    pub fn ends_lease(&self) -> bool {
        matches!(
            self,
            Request::Clean(
                CleanRequest::Run(_) | CleanRequest::RunKeepingPrevious(_) | CleanRequest::RunKeepingUntilReady(_)
            ) | Request::EndLease(_)
        )
    }

    /// Whether the request may be sent again if its answer was lost. This requires that it does not depend on the
    /// connection and has the same result when repeated.
    pub fn may_be_repeated(&self) -> bool {
        if let Request::Files(files) = self {
            return files.may_be_repeated();
        }
        self.operation().may_be_repeated()
    }
}

/// Progress of an operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The current work, such as `archive data`.
    pub what: String,
    /// Bytes of files processed so far.
    pub done: u64,
    /// Total bytes of files, as far as known.
    pub total: u64,
}

/// Collects the parts that precede a reply. A reply may contain secrets, so they are wiped.
#[derive(Default)]
pub struct Parts {
    parts: Vec<Zeroizing<Vec<u8>>>,
    bytes: usize,
}

impl Parts {
    /// Adds a part.
    ///
    /// # Errors
    /// Fails if the total size exceeds [`MAX_PARTS`].
    pub fn add(&mut self, payload: &[u8]) -> Result<(), ProtoError> {
        // Even an empty part takes memory.
        self.bytes += payload.len().max(PART_SIZE);
        ProtoError::unless_within(4, self.bytes, MAX_PARTS)?;
        self.parts.push(Zeroizing::new(payload.to_vec()));
        Ok(())
    }

    /// Decodes the reply that ends with this payload.
    ///
    /// # Errors
    /// Fails if the parts and the payload together are no reply.
    pub fn finish(self, last: &[u8]) -> Result<Result<Reply, NodeError>, ProtoError> {
        let mut json = Zeroizing::new(Vec::with_capacity(self.bytes + last.len()));
        for part in self.parts {
            json.extend_from_slice(&part);
        }
        json.extend_from_slice(last);
        decode(&json)
    }
}

/// Splits a reply into frames.
///
/// # Errors
/// Fails if it is longer than [`MAX_PARTS`].
pub fn reply_frames(reply: Result<Reply, NodeError>) -> Result<Vec<Frame>, ProtoError> {
    let mut rest = encode_within(&reply, MAX_PARTS)?;
    let mut frames = Vec::new();
    while rest.len() > PART_SIZE {
        frames.push(Frame::Part(rest.split_to(PART_SIZE)));
    }
    frames.push(Frame::Reply(rest));
    Ok(frames)
}
