//! The protocol between client and agent: frames and messages as data types.
//!
//! A frame consists of the payload's length as big-endian `u32`, a type byte, and the payload. Messages are JSON,
//! because the ports' types use serde features (flattened and tagged enums) that formats without field names do not
//! support. Bulk data are sent unencoded.

mod open;

use bytes::{BufMut, Bytes, BytesMut};
use kbo_core::agent::Operation;
use kbo_core::ids::RunId;
use kbo_core::inventory::Dataset;
use kbo_core::ports::listener::ListenerFacts;
use kbo_core::ports::node::{
    ArchiveReport, ArchiveRequest, Claim, ClaimReport, CleanReport, CleanRequest, CleanStopProof, ContainerNow,
    ContainerReport, ContainerRequest, DirSpace, FactsRequest, FenceReport, FenceRequest, FilesReport, FormatReport,
    FormatRequest, Held, KafkaAnswer, KafkaQuestion, NodeError, NodeFacts, PartitionState, QuorumSetup, SnapshotReport,
    SnapshotRequest, StageReport, StageRequest, StartOutcome, StopOutcome, StopRequest, SwapOutcome, SwapRequest,
    TopicSetup, TopicsAnswer, TopicsRequest,
};
use kbo_core::ports::serving::ServingRequest;
use kbo_core::ports::stream::CutKey;
use serde::{Deserialize, Serialize};

pub use self::open::Open;
use super::files::Files;
use super::json::unencodable;
pub use super::json::{decode, decode_and_wipe, encode};

/// The first bytes of an agent's output. Anything else is not an agent, but for example a login banner or an error of
/// the shell.
pub const MAGIC: &[u8; 8] = b"\0kbo-ag\n";

/// Version of the protocol. Both ends must use the same one.
pub const PROTOCOL: u32 = 12;

/// Maximum payload of a message, in bytes.
pub const MAX_MESSAGE: usize = 4 << 20;

/// Maximum payload of a data frame, in bytes.
pub const MAX_DATA: usize = 1 << 20;

/// Size of the JSON, in bytes, after which a list continues in another [`Frame::Part`].
const PART_SIZE: usize = 256 << 10;

/// Maximum size of all parts of one message, in bytes. This is sufficient for several hundred thousand partitions.
pub const MAX_PARTS: usize = 256 << 20;

/// A frame of the protocol.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Frame {
    /// Agent: its version, in the first frame. A [`Hello`].
    Hello(Bytes),
    /// Client: the node to serve, in the first frame. An [`Open`].
    Open(Bytes),
    /// Client: an operation. A [`Request`].
    Request(Bytes),
    /// Agent: some entries of a list in the reply that follows. A [`Part`].
    Part(Bytes),
    /// Both: a piece of an archive.
    Data(Bytes),
    /// Client: end of the archive.
    End,
    /// Client: cancels the current operation. The agent still replies.
    Abort,
    /// Agent: progress of the operation. A [`Progress`].
    Progress(Bytes),
    /// Agent: sign of life.
    Heartbeat,
    /// Client: sign of life.
    Ping,
    /// Agent: result of the operation. A `Result<Reply, NodeError>`.
    Reply(Bytes),
    /// Client: nothing has to be undone, and the agent may exit. The agent replies.
    Goodbye,
    /// Agent: a question about the archive that it cuts, a [`Query`](kbo_core::ports::stream::Query). It waits for the answer.
    Query(Bytes),
    /// Client: the answer, a [`Response`](kbo_core::ports::stream::Response).
    Response(Bytes),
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

impl Frame {
    /// Splits the frame into type byte and payload.
    pub fn split(&self) -> (u8, &[u8]) {
        match self {
            Frame::Hello(json) => (1, json),
            Frame::Open(json) => (2, json),
            Frame::Request(json) => (3, json),
            Frame::Part(json) => (4, json),
            Frame::Data(bytes) => (5, bytes),
            Frame::End => (6, &[]),
            Frame::Abort => (7, &[]),
            Frame::Progress(json) => (8, json),
            Frame::Heartbeat => (9, &[]),
            Frame::Ping => (10, &[]),
            Frame::Reply(json) => (11, json),
            Frame::Goodbye => (12, &[]),
            Frame::Query(json) => (13, json),
            Frame::Response(json) => (14, json),
        }
    }

    /// Name of the frame's type, for error messages.
    pub fn name(&self) -> &'static str {
        match self {
            Frame::Hello(_) => "hello",
            Frame::Open(_) => "open",
            Frame::Request(_) => "request",
            Frame::Part(_) => "part",
            Frame::Data(_) => "data",
            Frame::End => "end",
            Frame::Abort => "abort",
            Frame::Progress(_) => "progress",
            Frame::Heartbeat => "heartbeat",
            Frame::Ping => "ping",
            Frame::Reply(_) => "reply",
            Frame::Goodbye => "goodbye",
            Frame::Query(_) => "query",
            Frame::Response(_) => "response",
        }
    }

    /// The five bytes in front of the payload.
    pub fn header(&self) -> [u8; 5] {
        let (kind, payload) = self.split();
        let [a, b, c, d] = u32::try_from(payload.len()).unwrap_or(u32::MAX).to_be_bytes();
        [a, b, c, d, kind]
    }

    /// Maximum payload for this type of frame, in bytes.
    ///
    /// # Errors
    /// Fails if the type is unknown.
    pub fn limit(kind: u8) -> Result<usize, ProtoError> {
        match kind {
            1 | 2 | 3 | 4 | 8 | 11 | 13 | 14 => Ok(MAX_MESSAGE),
            5 => Ok(MAX_DATA),
            6 | 7 | 9 | 10 | 12 => Ok(0),
            other => Err(ProtoError::UnknownType(other)),
        }
    }

    /// Creates a frame from type byte and payload.
    ///
    /// # Errors
    /// Fails if the type is unknown or the payload too long.
    pub fn join(kind: u8, payload: Bytes) -> Result<Self, ProtoError> {
        if payload.len() > Self::limit(kind)? {
            return Err(ProtoError::TooLong {
                kind,
                length: payload.len(),
            });
        }
        Ok(match kind {
            1 => Frame::Hello(payload),
            2 => Frame::Open(payload),
            3 => Frame::Request(payload),
            4 => Frame::Part(payload),
            5 => Frame::Data(payload),
            6 => Frame::End,
            7 => Frame::Abort,
            8 => Frame::Progress(payload),
            9 => Frame::Heartbeat,
            10 => Frame::Ping,
            11 => Frame::Reply(payload),
            12 => Frame::Goodbye,
            13 => Frame::Query(payload),
            14 => Frame::Response(payload),
            other => return Err(ProtoError::UnknownType(other)),
        })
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

/// A request for an operation. Corresponds to the methods of the port.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Request {
    /// Collects the facts for preflight.
    Facts(FactsRequest),
    /// Asks for the free space on the filesystems of these datasets.
    Space(Vec<Dataset>),
    /// Claims the node for a run, after undoing what dead runs of other centres left.
    Claim(Box<Claim>),
    /// Inspects the container.
    Look,
    /// Stops the container, and takes the lease if one is requested.
    Stop(StopRequest),
    /// Starts the container without waiting for Kafka.
    Start,
    /// Queries the node's own Kafka listener.
    Kafka(KafkaQuestion),
    /// Checks in the log dirs whether Kafka stopped cleanly.
    ProveClean,
    /// Takes a snapshot in the run's work folder.
    Snapshot(SnapshotRequest),
    /// Performs one step of a fence.
    Fence(FenceRequest),
    /// `archive`. Data frames precede the reply.
    Archive(ArchiveRequest),
    /// `archive` into a sink that has a key to cut by. Queries and data frames precede the reply.
    ArchiveChunks(ArchiveRequest, CutKey),
    /// `stage`. Data frames follow, and then `End` or `Abort`.
    Stage(StageRequest),
    /// Replaces the live directories with the staged ones.
    Swap(SwapRequest),
    /// Puts back the directories that a swap has replaced.
    SwapBack(SwapRequest),
    /// Removes work folders.
    Clean(CleanRequest),
    /// Asks what the node holds for this run.
    Holds(RunId),
    /// Asks the node to agree, durably, to keep the data that were swapped for this run.
    Agree(RunId),
    /// Ends this run's lease: the node undoes nothing on its own any more.
    EndLease(RunId),
    /// `container`. May contain secrets, like [`Open`].
    Container(ContainerRequest),
    /// Reads the quorum's configuration from the properties file at this path in the container.
    QuorumSetup(String),
    /// Formats log dirs beside the live ones.
    Format(FormatRequest),
    /// Installs or examines small files. Contains keys.
    Files(Files),
    /// Lists the listeners; if true, with the certificates that they present.
    Listeners(bool),
    /// Inspects or changes topics and groups.
    Topics(TopicsRequest),
}

/// What the client asks for beside a [`Request`], whose variants are fixed. The answer travels as the text of `KafkaAnswer::Topics`, which
/// may have any length.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Call {
    Serving(ServingRequest),
    #[serde(skip)]
    Request(Request),
}

impl Call {
    /// Parses the payload of [`Frame::Request`]. An untagged enum would leave copies of secrets in memory.
    pub(crate) fn decode(json: Bytes) -> Result<Self, ProtoError> {
        if json.starts_with(b"{\"serving\":") {
            return decode(&json);
        }
        decode_and_wipe(json).map(Call::Request)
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

    /// The operation that this requests.
    pub fn operation(&self) -> Operation {
        match self {
            Request::Facts(_) => Operation::Facts,
            Request::Space(_) => Operation::Space,
            Request::Claim(_) => Operation::Claim,
            Request::Holds(_) => Operation::Holds,
            Request::Agree(_) => Operation::Agree,
            Request::Look => Operation::Look,
            Request::Stop(_) => Operation::Stop,
            Request::Start => Operation::Start,
            Request::Kafka(_) => Operation::Kafka,
            Request::ProveClean => Operation::ProveClean,
            Request::Snapshot(_) => Operation::Snapshot,
            Request::Fence(_) => Operation::Fence,
            Request::Archive(_) | Request::ArchiveChunks(..) => Operation::Archive,
            Request::Stage(_) => Operation::Stage,
            Request::Swap(_) => Operation::Swap,
            Request::SwapBack(_) => Operation::SwapBack,
            Request::Clean(_) => Operation::Clean,
            Request::EndLease(_) => Operation::EndLease,
            Request::Container(_) => Operation::Container,
            Request::QuorumSetup(_) => Operation::QuorumSetup,
            Request::Format(_) => Operation::Format,
            Request::Files(_) => Operation::Files,
            Request::Listeners(_) => Operation::Listeners,
            Request::Topics(_) => Operation::Topics,
        }
    }
}

/// The result of an operation. Long lists are sent in [`Part`]s before the reply and are empty in it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reply {
    /// For [`Frame::Open`], [`Frame::Goodbye`], `agree` and `end_lease`
    Done,
    /// Answers [`Request::Space`].
    Space(Vec<DirSpace>),
    /// Answers [`Request::Claim`].
    Claim(ClaimReport),
    /// Answers [`Request::Holds`].
    Holds(Held),
    /// Answers [`Request::Facts`].
    Facts(Box<NodeFacts>),
    /// Answers [`Request::Look`].
    Look(ContainerNow),
    /// Answers [`Request::Stop`].
    Stop(StopOutcome),
    /// Answers [`Request::Start`].
    Start(StartOutcome),
    /// Answers [`Request::Kafka`].
    Kafka(KafkaAnswer),
    /// Answers [`Request::ProveClean`].
    Proof(CleanStopProof),
    /// Answers [`Request::Snapshot`].
    Snapshot(SnapshotReport),
    /// Answers [`Request::Fence`].
    Fence(FenceReport),
    /// Answers [`Request::Archive`] and [`Request::ArchiveChunks`], after the data.
    Archive(ArchiveReport),
    /// Answers [`Request::Stage`].
    Stage(StageReport),
    /// Answers [`Request::Swap`] and [`Request::SwapBack`].
    Swap(SwapOutcome),
    /// Answers [`Request::Clean`].
    Clean(CleanReport),
    /// Answers [`Request::Container`].
    Container(ContainerReport),
    /// Answers [`Request::QuorumSetup`].
    QuorumSetup(QuorumSetup),
    /// Answers [`Request::Format`].
    Format(FormatReport),
    /// Answers [`Request::Files`].
    Files(FilesReport),
    /// Answers [`Request::Listeners`].
    Listeners(Vec<ListenerFacts>),
    /// Answers [`Request::Topics`].
    Topics(TopicsAnswer),
}

/// Some entries of a list in the reply that follows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Part {
    /// For `ArchiveReport::damage`
    Damage(Vec<String>),
    /// For `KafkaAnswer::Partitions`
    Partitions(Vec<PartitionState>),
    /// For `NodeFacts::topics`
    Topics(Vec<(String, TopicSetup)>),
    /// For `KafkaAnswer::Topics`, to be joined
    Index(Vec<String>),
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

/// Collects the parts that precede a reply.
#[derive(Debug, Default)]
pub struct Parts {
    damage: Vec<String>,
    partitions: Vec<PartitionState>,
    topics: Vec<(String, TopicSetup)>,
    index: String,
    bytes: usize,
}

impl Parts {
    /// Adds a part.
    ///
    /// # Errors
    /// Fails if the part cannot be parsed, or if the total size exceeds [`MAX_PARTS`].
    pub fn add(&mut self, payload: &[u8]) -> Result<(), ProtoError> {
        self.bytes += payload.len();
        if self.bytes > MAX_PARTS {
            return Err(ProtoError::TooLong {
                kind: 4,
                length: self.bytes,
            });
        }
        match decode(payload)? {
            Part::Damage(mut some) => self.damage.append(&mut some),
            Part::Partitions(mut some) => self.partitions.append(&mut some),
            Part::Topics(mut some) => self.topics.append(&mut some),
            Part::Index(some) => self.index.extend(some),
        }
        Ok(())
    }

    /// Inserts the collected lists into their reply.
    pub fn complete_reply(self, reply: &mut Reply) {
        match reply {
            Reply::Archive(report) => report.damage = self.damage,
            Reply::Kafka(KafkaAnswer::Partitions(partitions)) => *partitions = self.partitions,
            Reply::Kafka(KafkaAnswer::Topics(index)) => *index = self.index,
            Reply::Facts(facts) => {
                if let Some(Ok(settings)) = &mut facts.topics {
                    settings.topics = self.topics;
                }
            }
            _ => {}
        }
    }
}

/// A long text is sent in pieces of this many bytes.
const PIECE: usize = 64 << 10;

/// Splits a reply into frames.
///
/// # Errors
/// Fails if a message is still too long.
pub fn reply_frames(mut reply: Result<Reply, NodeError>) -> Result<Vec<Frame>, ProtoError> {
    let mut frames = Vec::new();
    match &mut reply {
        Ok(Reply::Archive(report)) => parts("damage", &std::mem::take(&mut report.damage), &mut frames)?,
        Ok(Reply::Kafka(KafkaAnswer::Partitions(partitions))) => {
            parts("partitions", &std::mem::take(partitions), &mut frames)?;
        }
        Ok(Reply::Kafka(KafkaAnswer::Topics(index))) => {
            let index = std::mem::take(index);
            let (mut rest, mut pieces) = (index.as_str(), vec![]);
            while !rest.is_empty() {
                let (piece, more) = rest.split_at(rest.floor_char_boundary(PIECE));
                pieces.push(piece);
                rest = more;
            }
            parts("index", &pieces, &mut frames)?;
        }
        Ok(Reply::Facts(facts)) => {
            if let Some(Ok(settings)) = &mut facts.topics {
                parts("topics", &std::mem::take(&mut settings.topics), &mut frames)?;
            }
        }
        _ => {}
    }
    frames.push(Frame::Reply(encode(&reply)?));
    Ok(frames)
}

/// Splits `list` into [`Frame::Part`]s. The JSON is assembled manually, so that no entry has to be encoded twice.
fn parts<T: Serialize>(name: &str, list: &[T], frames: &mut Vec<Frame>) -> Result<(), ProtoError> {
    let opening = format!("{{\"{name}\":[");
    let mut entries = list.iter().peekable();
    while entries.peek().is_some() {
        let mut json = BytesMut::with_capacity(PART_SIZE + 4096);
        json.put_slice(opening.as_bytes());
        let start = json.len();
        while json.len() < PART_SIZE
            && let Some(entry) = entries.next()
        {
            if json.len() > start {
                json.put_u8(b',');
            }
            serde_json::to_writer((&mut json).writer(), entry).map_err(unencodable)?;
        }
        json.put_slice(b"]}");
        if json.len() > MAX_MESSAGE {
            return Err(ProtoError::TooLong {
                kind: 4,
                length: json.len(),
            });
        }
        frames.push(Frame::Part(json.freeze()));
    }
    Ok(())
}
