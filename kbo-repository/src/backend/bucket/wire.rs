//! Carries the requests to a bucket: counts them, keeps uploads below a rate, compares what arrives with its checksum, and says why one
//! came to nothing.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use futures_util::StreamExt;
use http_body_util::{BodyStream, StreamBody};
use kbo_core::config::bucket::Bucket as Settings;
use kbo_core::manifest::Sha256;
use kbo_core::run::report::Requests;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use parking_lot::Mutex;
use reqwest::{Certificate, Client, Method, NoProxy, Proxy, redirect};

use super::problem::Problem;
use crate::backend::LONGEST;
use crate::format::crypto::hash;

/// The checksum of an object. Servers send it if the request has a header that asks for it.
const CHECKSUM: &str = "x-amz-checksum-sha256";

/// Time to connect.
const CONNECT: Duration = Duration::from_secs(10);
/// Time to connect to the service for the machine's role, which most machines do not have, and time for its answer.
const LOCAL: [Duration; 2] = [Duration::from_secs(2), Duration::from_secs(20)];
/// Time for a request without what it moves.
const ANSWER: Duration = Duration::from_secs(60);
/// Time for a response of any length.
const DOWNLOAD: Duration = Duration::from_secs(300);
/// Bytes per second of the slowest line on which a backup is worth the attempt.
const SLOWEST: u64 = 64 << 10;
/// Uploads at the same time that share a rate.
const SHARERS: u64 = 8;

/// The connections to a server.
#[derive(Debug, Clone)]
pub(super) struct Wire {
    client: Client,
    counts: Arc<Counts>,
    pace: Option<Arc<Pace>>,
    /// Time for every request, if that does not depend on what it moves.
    limit: Option<Duration>,
}

/// What a server says of an object's content.
#[derive(Debug, Clone, Copy)]
pub(super) struct Checksum(pub(super) Sha256);

/// The requests so far.
#[derive(Debug, Default)]
pub(super) struct Counts {
    writes: AtomicU64,
    lists: AtomicU64,
    reads: AtomicU64,
    removals: AtomicU64,
    pub(super) repeated: AtomicU64,
    uploaded: AtomicU64,
    downloaded: AtomicU64,
}

impl Counts {
    pub(super) fn now(&self) -> Requests {
        let of = |count: &AtomicU64| count.load(Ordering::Relaxed);
        Requests {
            writes: of(&self.writes),
            lists: of(&self.lists),
            reads: of(&self.reads),
            removals: of(&self.removals),
            repeated: of(&self.repeated),
            uploaded: of(&self.uploaded),
            downloaded: of(&self.downloaded),
        }
    }

    fn count(&self, method: &Method, query: Option<&str>) {
        let count = match *method {
            Method::GET if query.is_some_and(|query| query.contains("list-type")) => &self.lists,
            Method::GET | Method::HEAD => &self.reads,
            Method::DELETE => &self.removals,
            _ => &self.writes,
        };
        count.fetch_add(1, Ordering::Relaxed);
    }
}

/// Spreads uploads over time, so that together they stay below a rate.
#[derive(Debug)]
struct Pace {
    /// Bytes per second.
    rate: u64,
    free_at: Mutex<Instant>,
}

impl Pace {
    /// How long an upload of so many bytes has to wait for those before it.
    fn delay(&self, bytes: usize, now: Instant) -> Duration {
        let mut free_at = self.free_at.lock();
        let begin = (*free_at).max(now);
        #[expect(clippy::cast_precision_loss, reason = "a piece of an object")]
        let takes = Duration::from_secs_f64(bytes as f64 / self.rate as f64);
        *free_at = begin + takes;
        begin.duration_since(now)
    }
}

impl Wire {
    /// Prepares the connections. Nothing is sent yet.
    pub(super) fn new(settings: &Settings, counts: &Arc<Counts>) -> io::Result<Self> {
        let of_key = |key: &str| {
            let key = key.to_owned();
            move |error: reqwest::Error| io::Error::other(format!("{key}: {}", kbo_core::run::report::chain(&error)))
        };
        let mut client = Client::builder()
            .user_agent(concat!("kbo/", env!("CARGO_PKG_VERSION")))
            .connect_timeout(CONNECT)
            // The signature of a request is for one server.
            .redirect(redirect::Policy::none());
        if let Some(ca) = &settings.ca {
            let pem = kbo_disk::regular::read(ca, 16 << 20)
                .map_err(|error| io::Error::other(format!("s3.ca = {}: {error}", ca.display())))?;
            let known = Certificate::from_pem_bundle(&pem).map_err(of_key("s3.ca"))?;
            if known.is_empty() {
                return Err(io::Error::other(format!(
                    "s3.ca = {}: there is no certificate in it",
                    ca.display()
                )));
            }
            client = client.tls_certs_merge(known);
        }
        if let Some(proxy) = &settings.proxy {
            let proxy = Proxy::all(proxy).map_err(of_key("s3.proxy"))?;
            client = client.proxy(proxy.no_proxy(NoProxy::from_env()));
        }
        let pace = |rate| {
            Arc::new(Pace {
                rate,
                free_at: Mutex::new(Instant::now()),
            })
        };
        Ok(Self {
            client: client.build().map_err(of_key("the HTTP client"))?,
            counts: Arc::clone(counts),
            pace: settings.upload_limit.map(pace),
            limit: None,
        })
    }

    /// The connections to the service for the machine's role. A proxy would see the key, or fetch that of its own machine.
    pub(super) fn local() -> io::Result<Self> {
        let [connect, answer] = LOCAL;
        let client = Client::builder()
            .no_proxy()
            .connect_timeout(connect)
            .redirect(redirect::Policy::none());
        Ok(Self {
            client: client.build().map_err(io::Error::other)?,
            counts: Arc::default(),
            pace: None,
            limit: Some(answer),
        })
    }

    /// Time for a request that sends so many bytes.
    fn limit(&self, method: &Method, bytes: u64) -> Duration {
        let rate = self
            .pace
            .as_ref()
            .map_or(SLOWEST, |pace| SLOWEST.min(pace.rate / SHARERS));
        match *method {
            Method::GET => DOWNLOAD,
            _ => ANSWER + Duration::from_secs(bytes / rate.max(1)),
        }
    }
}

impl HttpConnector for Wire {
    fn connect(&self, _options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

fn failed(problem: Problem) -> HttpError {
    HttpError::new(HttpErrorKind::Unknown, problem)
}

#[async_trait]
impl HttpService for Wire {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (parts, body) = request.into_parts();
        let server = format!(
            "{}://{}",
            parts.uri.scheme_str().unwrap_or("https"),
            parts.uri.authority().map_or("", |authority| authority.as_str())
        );
        let lost = |error: reqwest::Error| failed(Problem::lost(&server, &error));
        let url = parts.uri.to_string().parse::<reqwest::Url>();
        let url = url.map_err(|error| failed(Problem::Other(format!("{server}: {error}"))))?;
        self.counts.count(&parts.method, parts.uri.query());
        let (method, bytes) = (parts.method, body.content_length());
        let mut sent = reqwest::Request::new(method.clone(), url);
        *sent.headers_mut() = parts.headers;
        *sent.timeout_mut() = Some(self.limit.unwrap_or_else(|| self.limit(&method, bytes as u64)));
        if bytes > 0 {
            let pace = self.pace.clone();
            let pieces = BodyStream::new(body).then(move |piece| {
                let pace = pace.clone();
                async move {
                    if let (Ok(frame), Some(pace)) = (&piece, &pace) {
                        let bytes = frame.data_ref().map_or(0, |data| data.len());
                        tokio::time::sleep(pace.delay(bytes, Instant::now())).await;
                    }
                    piece
                }
            });
            *sent.body_mut() = Some(reqwest::Body::wrap(StreamBody::new(pieces)));
        }
        let response = self.client.execute(sent).await.map_err(lost)?;
        self.counts.uploaded.fetch_add(bytes as u64, Ordering::Relaxed);
        let (status, headers) = (response.status(), response.headers().clone());
        if method != Method::HEAD && response.content_length().is_some_and(|length| length > LONGEST) {
            let why = "it is longer than any file of a repository".to_owned();
            return Err(failed(Problem::Other(why)));
        }
        let content = response.bytes().await.map_err(lost)?;
        self.counts
            .downloaded
            .fetch_add(content.len() as u64, Ordering::Relaxed);
        if !status.is_success() {
            return Err(failed(Problem::refused(status.as_u16(), &content)));
        }
        let checksum = headers.get(CHECKSUM).and_then(|value| decoded(value.as_bytes()));
        // The checksum is that of the whole object, whatever part of it was asked for.
        let is_whole = method == Method::GET && status.as_u16() == 200;
        if is_whole && checksum.is_some_and(|checksum| checksum != hash(&content)) {
            let why = "the received data do not match the server's checksum".to_owned();
            return Err(failed(Problem::Garbled(why)));
        }
        let mut answer = HttpResponse::new(content.into());
        *answer.status_mut() = status;
        *answer.headers_mut() = headers;
        if let Some(checksum) = checksum {
            answer.extensions_mut().insert(Checksum(checksum));
        }
        Ok(answer)
    }
}

/// A checksum as servers write it. That of an object uploaded in parts is of another kind, and ends in their number.
fn decoded(value: &[u8]) -> Option<Sha256> {
    Some(Sha256(BASE64.decode(value).ok()?.try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uploads_share_a_rate() {
        let now = Instant::now();
        let pace = Pace {
            rate: 1 << 20,
            free_at: Mutex::new(now),
        };
        let delays: Vec<u64> = (0..3).map(|_| pace.delay(2 << 20, now).as_secs()).collect();
        assert_eq!(delays, [0, 2, 4]);
        assert_eq!(
            pace.delay(1, now + Duration::from_secs(60)),
            Duration::ZERO,
            "time that nobody used is gone"
        );
    }

    #[test]
    fn a_checksum_of_parts_is_none_of_the_whole() {
        let sha256 = hash(b"x");
        assert_eq!(decoded(BASE64.encode(sha256.0).as_bytes()), Some(sha256));
        assert_eq!(decoded(format!("{}-3", BASE64.encode(sha256.0)).as_bytes()), None);
    }
}
