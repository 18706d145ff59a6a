//! A fake listener with configurable answers. Its messages are assembled manually instead of by a library, which makes
//! them an independent check.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;

use openssl::ssl::SslAcceptor;

/// The parts of a request that the fake needs.
pub struct Request {
    pub key: i16,
    pub version: i16,
    pub correlation: i32,
    /// The rest of the request after the client's name. For requests that are not flexible, this is the message.
    pub body: Vec<u8>,
}

/// Reaction to a request.
pub enum Reply {
    /// Send these bytes and continue.
    Bytes(Vec<u8>),
    /// Send these bytes one at a time, with this interval in milliseconds.
    Drip(Vec<u8>, u64),
    /// Send nothing and keep the connection open.
    Silence,
    /// Send these bytes and close the connection.
    Last(Vec<u8>),
    /// Close the connection.
    Close,
}

/// Handles the requests of one connection.
pub type Handler = Box<dyn FnMut(&Request) -> Reply + Send>;

/// Creates a handler for each connection.
type Answering = Arc<dyn Fn() -> Handler + Send + Sync>;

/// Listens on a new port until the test process ends.
pub fn serve(handler: impl Fn(&Request) -> Reply + Send + Sync + 'static) -> u16 {
    listen(None, stateless(handler))
}

pub fn serve_tls(acceptor: SslAcceptor, handler: impl Fn(&Request) -> Reply + Send + Sync + 'static) -> u16 {
    listen(Some(acceptor), stateless(handler))
}

/// A server whose answers depend on earlier requests on the same connection.
pub fn serve_stateful(acceptor: Option<SslAcceptor>, handler: impl Fn() -> Handler + Send + Sync + 'static) -> u16 {
    listen(acceptor, Arc::new(handler))
}

fn stateless(handler: impl Fn(&Request) -> Reply + Send + Sync + 'static) -> Answering {
    let handler = Arc::new(handler);
    Arc::new(move || {
        let handler = handler.clone();
        Box::new(move |request| handler(request))
    })
}

fn listen(acceptor: Option<SslAcceptor>, answering: Answering) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let acceptor = acceptor.map(Arc::new);
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let (acceptor, handler) = (acceptor.clone(), answering());
            std::thread::spawn(move || match acceptor {
                Some(acceptor) => {
                    if let Ok(stream) = acceptor.accept(stream) {
                        let _ended = converse(stream, handler);
                    }
                }
                None => {
                    let _ended = converse(stream, handler);
                }
            });
        }
    });
    port
}

/// Answers requests until the peer closes the connection or the handler ends it. Always returns `None`.
fn converse(mut stream: impl Read + Write, mut handler: Handler) -> Option<()> {
    loop {
        let mut length = [0; 4];
        stream.read_exact(&mut length).ok()?;
        let mut message = vec![0; u32::from_be_bytes(length) as usize];
        stream.read_exact(&mut message).ok()?;
        let request = Request {
            key: i16::from_be_bytes([message[0], message[1]]),
            version: i16::from_be_bytes([message[2], message[3]]),
            correlation: i32::from_be_bytes([message[4], message[5], message[6], message[7]]),
            body: message[10 + usize::from(u16::from_be_bytes([message[8], message[9]]))..].to_vec(),
        };
        match handler(&request) {
            Reply::Bytes(bytes) => stream.write_all(&bytes).and_then(|()| stream.flush()).ok()?,
            Reply::Drip(bytes, pause) => {
                for byte in bytes {
                    std::thread::sleep(std::time::Duration::from_millis(pause));
                    stream.write_all(&[byte]).and_then(|()| stream.flush()).ok()?;
                }
            }
            Reply::Silence => {}
            Reply::Last(bytes) => {
                stream.write_all(&bytes).and_then(|()| stream.flush()).ok()?;
                return None;
            }
            Reply::Close => return None,
        }
    }
}

/// A port on which nothing is listening. It stays bound, so that no other test takes it.
pub fn closed_port() -> u16 {
    let socket = Box::leak(Box::new(tokio::net::TcpSocket::new_v4().unwrap()));
    socket.bind(SocketAddr::from(([127, 0, 0, 1], 0))).unwrap();
    socket.local_addr().unwrap().port()
}

/// A Kafka that supports ApiVersions and one other API, with the given newest version and response body.
pub fn kafka(key: i16, max: i16, body: impl Fn(i16) -> Vec<u8> + Send + Sync + 'static) -> u16 {
    serve(answers(key, max, body))
}

pub fn answers(
    key: i16,
    max: i16,
    body: impl Fn(i16) -> Vec<u8> + Send + Sync + 'static,
) -> impl Fn(&Request) -> Reply + Send + Sync + 'static {
    move |request| match request.key {
        18 => Reply::Bytes(frame(
            request,
            false,
            &api_versions(request.version, &[(18, 0, 4), (key, 0, max)]),
        )),
        other => {
            assert_eq!(other, key, "an unexpected request");
            // Flexible responses have a header with tagged fields: always for DescribeQuorum and DescribeCluster, and
            // since version 9 for Metadata.
            let tagged = matches!(key, 55 | 60) || request.version >= 9;
            Reply::Bytes(frame(request, tagged, &body(request.version)))
        }
    }
}

pub fn frame(request: &Request, tagged_header: bool, body: &[u8]) -> Vec<u8> {
    let mut out = Bytes::new(false);
    out.i32(request.correlation);
    if tagged_header {
        out.raw(&[0]);
    }
    out.raw(body);
    let mut framed = u32::try_from(out.out.len()).unwrap().to_be_bytes().to_vec();
    framed.extend(out.out);
    framed
}

pub fn api_versions(version: i16, apis: &[(i16, i16, i16)]) -> Vec<u8> {
    let mut out = Bytes::new(version >= 3);
    out.i16(0);
    out.list(apis, |out, &(key, min, max)| {
        out.i16(key);
        out.i16(min);
        out.i16(max);
        out.tags();
    });
    if version >= 1 {
        out.i32(0);
    }
    if version >= 3 {
        // `finalized_features_epoch`, as sent by real brokers.
        out.raw(&[1, 1, 8, 0, 0, 0, 0, 0, 0, 0, 7]);
    }
    out.out
}

/// Writes Kafka's wire format.
pub struct Bytes {
    pub out: Vec<u8>,
    pub flexible: bool,
}

impl Bytes {
    pub fn new(flexible: bool) -> Self {
        Self {
            out: Vec::new(),
            flexible,
        }
    }

    pub fn raw(&mut self, bytes: &[u8]) {
        self.out.extend_from_slice(bytes);
    }

    pub fn i16(&mut self, value: i16) {
        self.raw(&value.to_be_bytes());
    }

    pub fn i32(&mut self, value: i32) {
        self.raw(&value.to_be_bytes());
    }

    pub fn i64(&mut self, value: i64) {
        self.raw(&value.to_be_bytes());
    }

    fn compact(&mut self, length: usize) {
        self.raw(&crate::files::encoding::unsigned(length as u64 + 1));
    }

    pub fn string(&mut self, text: Option<&str>) {
        match (text, self.flexible) {
            (None, true) => self.raw(&[0]),
            (None, false) => self.i16(-1),
            (Some(text), true) => self.compact(text.len()),
            (Some(text), false) => self.i16(text.len() as i16),
        }
        self.raw(text.unwrap_or_default().as_bytes());
    }

    pub fn list<T>(&mut self, items: &[T], mut item: impl FnMut(&mut Self, &T)) {
        if self.flexible {
            self.compact(items.len());
        } else {
            self.i32(items.len() as i32);
        }
        for element in items {
            item(self, element);
        }
    }

    pub fn tags(&mut self) {
        if self.flexible {
            self.raw(&[0]);
        }
    }
}

/// The port of a broker that is ready.
pub fn living_broker() -> u16 {
    kafka(3, 13, |_| Vec::new())
}
