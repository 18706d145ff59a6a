//! The registry over HTTP/1.

use std::io;
use std::net::TcpStream;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::header::{ACCEPT, CONTENT_TYPE};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;

use super::{Refusal, SchemaRegistry};
use crate::schemas::MOST_TEXT;

impl SchemaRegistry {
    /// Whether a connection that begins with this byte speaks HTTP. For Kafka it would announce a request of more than a gigabyte.
    pub fn is_meant_by(first: u8) -> bool {
        first.is_ascii_uppercase()
    }

    /// Answers the requests of one connection on this thread, until the client leaves or the registry `is_over`.
    pub fn serve(&self, client: TcpStream, is_over: &dyn Fn() -> bool) -> io::Result<()> {
        client.set_nonblocking(true)?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(async {
            let client = TokioIo::new(tokio::net::TcpStream::from_std(client)?);
            let service = service_fn(async |request| {
                if is_over() {
                    return Err(io::Error::from(io::ErrorKind::ConnectionAborted));
                }
                self.respond(request).await.map_err(io::Error::other)
            });
            let ending = async {
                while !is_over() {
                    tokio::time::sleep(Duration::from_millis(200)).await;
                }
            };
            let serving = http1::Builder::new().half_close(true).serve_connection(client, service);
            futures_util::future::select(std::pin::pin!(ending), std::pin::pin!(serving)).await;
            Ok(())
        })
    }

    async fn respond(&self, request: Request<Incoming>) -> Result<Response<Full<Bytes>>, hyper::http::Error> {
        let (head, mut body) = request.into_parts();
        let target = head.uri.path_and_query().map_or("/", |target| target.as_str());
        let (status, text) = match Limited::new(&mut body, 4 * MOST_TEXT).collect().await {
            Ok(body) => {
                let answer =
                    std::panic::AssertUnwindSafe(|| self.answer(head.method.as_str(), target, &body.to_bytes()));
                std::panic::catch_unwind(answer).unwrap_or_else(|_| Refusal::Failed.answer())
            }
            Err(_) => {
                // Clients read no answer before they have sent all.
                while let Some(Ok(_)) = body.frame().await {}
                Refusal::TooLarge.answer()
            }
        };
        let accepted = head.headers.get(ACCEPT).map(hyper::header::HeaderValue::as_bytes);
        let kind = if accepted == Some(b"application/json") {
            "application/json"
        } else {
            "application/vnd.schemaregistry.v1+json"
        };
        Response::builder()
            .status(status)
            .header(CONTENT_TYPE, kind)
            .body(text.into())
    }
}
