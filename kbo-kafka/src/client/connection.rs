//! A connection to one listener, for one question.
//!
//! It blocks, because the TLS library does, so [`super::prober::Prober`] runs it on a thread for blocking work. One deadline
//! applies to the whole connection: every read and write may use only the time that is left.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{ApiKey, ApiVersionsRequest, RequestHeader};
use kafka_protocol::protocol::{Encodable, StrBytes};
use kbo_core::config::Mechanism;
use kbo_core::ports::login::Sasl;
use kbo_core::ports::node::{Cause, NodeError, NodeErrorKind};
use rustix::io::Errno;
use rustix::net::{RecvFlags, recv};
use zeroize::Zeroize;

use super::messages::{ApiRequest, ApiVersions};
use super::tls::{self, Tls};
use super::wire::{Malformed, Reader};
use super::{messages, sasl};

/// Maximum size of a response in bytes. This is Kafka's own default limit, and sufficient for more than a million
/// partitions.
const MAX_FRAME: u32 = 100 * 1024 * 1024;

/// Up to this size, the announced length of a response gets its memory at once. Beyond it, the buffer grows with the data received.
const TRUSTED: u32 = 16 << 20;

const UNSUPPORTED_VERSION: i16 = 35;

/// Why there is no answer.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// Nothing could be reached at this address.
    #[error("{0}")]
    Unreached(String),
    /// Something is there, but not ready yet.
    #[error("{0}")]
    NotYet(String),
    /// Waiting will not help.
    #[error(transparent)]
    Failed(#[from] NodeError),
}

impl ClientError {
    /// Whether waiting may help.
    pub fn may_pass(&self) -> bool {
        !matches!(self, Self::Failed(_))
    }

    /// Puts what it is about before its text.
    #[must_use]
    pub fn about(mut self, what: &str) -> Self {
        let (Self::Unreached(text) | Self::NotYet(text) | Self::Failed(NodeError { message: text, .. })) = &mut self;
        *text = format!("{what}: {text}");
        self
    }

    /// Classifies an I/O error on an established connection.
    pub(crate) fn of_io(error: &io::Error, when: &str) -> Self {
        if let Some(ssl) = error
            .get_ref()
            .and_then(|inner| inner.downcast_ref::<openssl::ssl::Error>())
            && let Some(stack) = ssl.ssl_error()
        {
            return tls::meaning(stack);
        }
        Self::NotYet(match error.kind() {
            io::ErrorKind::TimedOut => format!("no answer in time {when}"),
            io::ErrorKind::UnexpectedEof => format!("closed the connection {when}"),
            _ => format!("{} {when}", plain(error)),
        })
    }

    pub(crate) fn wrong(message: impl Into<String>) -> Self {
        Self::Failed(
            NodeError::new(NodeErrorKind::State, message).hint(
                "another service may be listening there, or the listener uses a different protocol than configured",
            ),
        )
    }
}

impl From<ClientError> for NodeError {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::Failed(error) => error,
            ClientError::Unreached(text) | ClientError::NotYet(text) => Self::new(NodeErrorKind::Unreachable, text),
        }
    }
}

impl From<Malformed> for ClientError {
    fn from(Malformed(why): Malformed) -> Self {
        Self::wrong(format!("its answer is not a Kafka response: {why}"))
    }
}

/// The error message without `(os error N)`.
pub(crate) fn plain(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::ConnectionRefused => "connection refused".to_owned(),
        io::ErrorKind::ConnectionReset => "connection reset".to_owned(),
        io::ErrorKind::TimedOut => "timed out".to_owned(),
        _ => error.to_string(),
    }
}

/// One question to one address.
pub(crate) struct Attempt<'a> {
    pub(crate) address: SocketAddr,
    /// For TLS: the client, and the name that the certificate must contain.
    pub(crate) tls: Option<(&'a Tls, &'a str)>,
    /// Credentials for SASL.
    pub(crate) sasl: Option<&'a Sasl>,
    /// Time limit for establishing the connection.
    pub(crate) connect: Duration,
    /// Deadline for everything.
    pub(crate) deadline: Instant,
    /// The node's own `node.id`, if known.
    pub(crate) node_id: Option<i32>,
}

impl Attempt<'_> {
    /// Connects, logs in, and learns which requests the listener supports.
    pub(crate) fn enter(&self) -> Result<(Connection, ApiVersions), ClientError> {
        let mut connection = self.logged_in()?;
        // Must follow the login. Before it, the broker's request handlers are not involved, so an answer would prove
        // nothing about them.
        let apis = connection.api_versions()?;
        Ok((connection, apis))
    }

    /// Connects and logs in.
    fn logged_in(&self) -> Result<Connection, ClientError> {
        match self.sasl {
            Some(sasl) => sasl::log_in(|| self.open(), sasl, self.tls.is_some()),
            None => self.open(),
        }
    }

    fn open(&self) -> Result<Connection, ClientError> {
        let left = self
            .deadline
            .saturating_duration_since(Instant::now())
            .min(self.connect);
        if left.is_zero() {
            return Err(ClientError::Unreached("no time left to try it".to_owned()));
        }
        let stream = TcpStream::connect_timeout(&self.address, left).map_err(|error| match error.kind() {
            // The machine is up, but the port is not open yet.
            io::ErrorKind::ConnectionRefused => ClientError::NotYet(plain(&error)),
            io::ErrorKind::TimedOut => ClientError::Unreached("connecting timed out".to_owned()),
            _ => ClientError::Unreached(plain(&error)),
        })?;
        // Requests are small and followed by a wait. The connection also works without this option.
        drop(stream.set_nodelay(true));
        let socket = stream.try_clone().map_err(|error| ClientError::NotYet(plain(&error)))?;
        let stream = DeadlineStream {
            stream,
            deadline: self.deadline,
        };
        let stream: Box<dyn ReadWrite> = match self.tls {
            Some((tls, server_name)) => Box::new(tls.handshake(server_name, stream)?),
            None => Box::new(stream),
        };
        Ok(Connection {
            stream,
            socket,
            correlation: 0,
            mechanism: None,
        })
    }
}

pub(crate) fn common<R: ApiRequest>(apis: &ApiVersions) -> Result<i16, ClientError> {
    apis.common::<R>().ok_or_else(|| too_old::<R>(apis, R::VERSIONS.min))
}

/// The error if a broker has no version of a request from `oldest` on that kbo has.
pub(crate) fn too_old<R: ApiRequest>(apis: &ApiVersions, oldest: i16) -> ClientError {
    let theirs = apis.apis.iter().find(|(key, ..)| *key == R::API as i16);
    let theirs = theirs.map_or("none".to_owned(), |(_, min, max)| format!("{min} to {max}"));
    let text = format!(
        "it has no version of {:?} in common with kbo: it has {theirs}, and kbo {oldest} to {}",
        R::API,
        R::VERSIONS.max
    );
    let hint = "check that this is the right listener; a backup needs Kafka 3.3 or newer, and a capture the protocol of Kafka 1.0";
    NodeError::new(NodeErrorKind::State, text)
        .caused_by(Cause::UnsupportedRequest)
        .hint(hint)
        .into()
}

/// An error code in a response.
pub(crate) fn refusal(what: &str, code: i16, message: Option<&str>) -> ClientError {
    let known = ResponseError::try_from_code(code);
    let name = known.map_or_else(|| format!("error {code}"), |error| format!("{error:?}"));
    let text = match message {
        Some(message) if !message.is_empty() => format!("{what} failed with {name}: {message}"),
        _ => format!("{what} failed with {name}"),
    };
    match known {
        Some(
            ResponseError::ClusterAuthorizationFailed
            | ResponseError::TopicAuthorizationFailed
            | ResponseError::SaslAuthenticationFailed,
        ) => ClientError::Failed(
            NodeError::new(NodeErrorKind::Refused, text)
                .hint("the principal needs DESCRIBE on the cluster and on every topic"),
        ),
        Some(error) if error.is_retriable() => ClientError::NotYet(text),
        // A starting server may return this error instead of a more specific one.
        Some(ResponseError::UnknownServerError) => ClientError::NotYet(text),
        _ => ClientError::Failed(NodeError::new(NodeErrorKind::State, text)),
    }
}

trait ReadWrite: Read + Write + Send {}
impl<T: Read + Write + Send> ReadWrite for T {}

/// An open connection. It processes one request at a time.
pub(crate) struct Connection {
    stream: Box<dyn ReadWrite>,
    /// The socket below `stream`.
    socket: TcpStream,
    correlation: i32,
    /// The SASL mechanism with which it has logged in.
    pub(crate) mechanism: Option<Mechanism>,
}

impl Connection {
    /// Between two requests, there is something to read only if the connection has ended.
    pub(crate) fn is_open(&self) -> bool {
        recv(&self.socket, &mut [0], RecvFlags::PEEK | RecvFlags::DONTWAIT).is_err_and(|error| error == Errno::AGAIN)
    }

    fn api_versions(&mut self) -> Result<ApiVersions, ClientError> {
        let oldest = ApiVersionsRequest::VERSIONS.min;
        let mut version = ApiVersionsRequest::VERSIONS.max;
        loop {
            let body = self.call(version, &messages::api_versions_request(version))?;
            let answer = ApiVersions::decode(&body, version)?;
            match answer.error {
                0 => return Ok(answer),
                UNSUPPORTED_VERSION if version > oldest => version = oldest,
                code => return Err(refusal("ApiVersions", code, None)),
            }
        }
    }

    /// Sends a request and returns the body of the response.
    pub(crate) fn call<R: ApiRequest>(&mut self, version: i16, request: &R) -> Result<Bytes, ClientError> {
        self.call_for(MAX_FRAME, version, request)
    }

    /// Like [`Self::call`], with a limit of `most` bytes for the response.
    pub(crate) fn call_for<R: ApiRequest>(
        &mut self,
        most: u32,
        version: i16,
        request: &R,
    ) -> Result<Bytes, ClientError> {
        let api = R::API;
        let frame = self.frame((api as i16, version), api.request_header_version(version), |message| {
            request.encode(message, version).map_err(|e| e.to_string())
        })?;
        self.exchange(most, frame, api.response_header_version(version) > 0)
    }

    /// Like [`Self::call`], for the fields of a flexible request with this key and version.
    pub(crate) fn call_encoded(&mut self, api: (i16, i16), fields: &[u8]) -> Result<Bytes, ClientError> {
        let frame = self.frame(api, 2, |message| {
            // No tagged fields follow.
            message.extend_from_slice(&[fields, &[0]].concat());
            Ok(())
        })?;
        self.exchange(MAX_FRAME, frame, true)
    }

    /// Sends a request in version 0 that the library only has from version 1 on, where a flag is added at its end.
    pub(crate) fn call_without_flag<R: ApiRequest>(&mut self, request: &R) -> Result<Bytes, ClientError> {
        let frame = self.frame((R::API as i16, 0), 1, |message| {
            let encoded = request.encode(message, 1).map_err(|e| e.to_string());
            encoded.map(|()| message.truncate(message.len() - 1))
        })?;
        self.exchange(MAX_FRAME, frame, false)
    }

    fn exchange(&mut self, most: u32, mut frame: BytesMut, is_flexible: bool) -> Result<Bytes, ClientError> {
        let when = "after the request";
        let sent = self.stream.write_all(&frame).and_then(|()| self.stream.flush());
        // It contains a password or a token.
        if frame[4..6] == (ApiKey::SaslAuthenticate as i16).to_be_bytes() {
            frame.as_mut().zeroize();
        }
        sent.map_err(|e| ClientError::of_io(&e, when))?;

        let mut length = [0; 4];
        self.stream
            .read_exact(&mut length)
            .map_err(|e| ClientError::of_io(&e, when))?;
        // A TLS alert or handshake record: content type 0x15 or 0x16, version 3.x.
        if matches!(length, [0x15 | 0x16, 3, 0..=4, _]) {
            return Err(ClientError::wrong("it uses TLS, but kbo connected without it"));
        }
        let length = u32::from_be_bytes(length);
        if length > most {
            return Err(ClientError::wrong(format!(
                "its answer is not a Kafka response: it claims to be {length} bytes long"
            )));
        }
        let mut response = Vec::with_capacity(length.min(TRUSTED) as usize);
        let read = (&mut self.stream).take(u64::from(length)).read_to_end(&mut response);
        read.map_err(|e| ClientError::of_io(&e, "in the middle of its answer"))?;
        if response.len() < length as usize {
            return Err(ClientError::NotYet(
                "closed the connection in the middle of its answer".to_owned(),
            ));
        }
        self.body(is_flexible, response)
    }

    fn frame(
        &mut self,
        (key, version): (i16, i16),
        header_version: i16,
        fields: impl FnOnce(&mut BytesMut) -> Result<(), String>,
    ) -> Result<BytesMut, ClientError> {
        let unwritten = |why: String| {
            let text = format!("the request with key {key} cannot be written: {why}");
            ClientError::Failed(NodeError::new(NodeErrorKind::State, text))
        };
        self.correlation += 1;
        let header = RequestHeader::default()
            .with_request_api_key(key)
            .with_request_api_version(version)
            .with_correlation_id(self.correlation)
            .with_client_id(Some(StrBytes::from_static_str("kbo")));
        let mut message = BytesMut::new();
        message.extend_from_slice(&[0; 4]);
        let written = header.encode(&mut message, header_version).map_err(|e| e.to_string());
        written.and_then(|()| fields(&mut message)).map_err(unwritten)?;
        let length = u32::try_from(message.len() - 4).map_err(|e| unwritten(e.to_string()))?;
        message[..4].copy_from_slice(&length.to_be_bytes());
        Ok(message)
    }

    /// Checks that the response belongs to the request, and removes its header.
    fn body(&self, flexible: bool, response: Vec<u8>) -> Result<Bytes, ClientError> {
        let mut header = Reader::new(&response, flexible);
        if header.i32()? != self.correlation {
            return Err(ClientError::wrong("its answer belongs to another request"));
        }
        header.tags()?;
        let start = response.len() - header.left();
        Ok(Bytes::from(response).slice(start..))
    }
}

/// A socket on which every read and write ends at the deadline.
pub(crate) struct DeadlineStream {
    pub(crate) stream: TcpStream,
    pub(crate) deadline: Instant,
}

impl DeadlineStream {
    fn left(&self) -> io::Result<Duration> {
        let left = self.deadline.saturating_duration_since(Instant::now());
        if left.is_zero() {
            Err(io::ErrorKind::TimedOut.into())
        } else {
            Ok(left)
        }
    }
}

/// Converts the WouldBlock that a socket returns on a timeout. The TLS library would treat it as a request to try
/// again.
fn timed_out(error: io::Error) -> io::Error {
    if error.kind() == io::ErrorKind::WouldBlock {
        io::ErrorKind::TimedOut.into()
    } else {
        error
    }
}

impl Read for DeadlineStream {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        self.stream.set_read_timeout(Some(self.left()?))?;
        self.stream.read(buf).map_err(timed_out)
    }
}

impl Write for DeadlineStream {
    fn write(&mut self, buf: &[u8]) -> io::Result<usize> {
        self.stream.set_write_timeout(Some(self.left()?))?;
        match self.stream.write(buf) {
            // If the peer rejects us, it reports the reason and closes the connection, possibly before we have written.
            // Every request is followed by a read, which returns that reason or notices the closed connection.
            Err(error) if matches!(error.kind(), io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset) => {
                Ok(buf.len())
            }
            outcome => outcome.map_err(timed_out),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stream.flush()
    }
}
