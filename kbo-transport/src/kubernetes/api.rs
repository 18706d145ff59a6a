//! The API server, as a pod reaches it.

use std::time::Duration;

use futures_util::{SinkExt, StreamExt};
use kbo_core::ports::node::{NodeError, NodeErrorKind};
use kbo_core::run::report::chain;
use reqwest::{Certificate, Client, Method, RequestBuilder, Response, StatusCode, Url, redirect};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::{Message, Role};
use zeroize::Zeroizing;

use super::{Right, Shell, text};

/// Where every pod has the token of its service account.
pub const TOKEN: &str = "/var/run/secrets/kubernetes.io/serviceaccount/token";
const AUTHORITY: &str = "/var/run/secrets/kubernetes.io/serviceaccount/ca.crt";

const PATIENCE: Duration = Duration::from_secs(20);
/// The pauses after which a request is sent again, if the server was busy or away.
const PAUSES: [Duration; 2] = [Duration::from_millis(200), Duration::from_secs(1)];
const PORTION: usize = 32 << 10;

/// A client for one namespace.
#[derive(Clone)]
pub struct Api {
    client: Client,
    server: Url,
    namespace: String,
    /// Takes the place of this pod's own.
    token: Option<Zeroizing<String>>,
}

fn unreachable(error: impl std::error::Error + 'static) -> NodeError {
    let text = format!("the agent's pod cannot reach the API server: {}", chain(&error));
    NodeError::new(NodeErrorKind::Engine, text)
        .hint("a NetworkPolicy must let pods with the label app.kubernetes.io/name=kbo-agent connect to it")
}

impl Api {
    pub fn of_this_pod(namespace: &str) -> Result<Self, NodeError> {
        let variable = |name| std::env::var(name).map_err(unreachable);
        let server = match (
            variable("KUBERNETES_SERVICE_HOST")?,
            variable("KUBERNETES_SERVICE_PORT")?,
        ) {
            (host, port) if host.contains(':') => format!("https://[{host}]:{port}"),
            (host, port) => format!("https://{host}:{port}"),
        };
        let authorities = Certificate::from_pem_bundle(&std::fs::read(AUTHORITY).map_err(unreachable)?);
        let client = Client::builder()
            .user_agent(concat!("kbo/", env!("CARGO_PKG_VERSION")))
            .tls_certs_only(authorities.map_err(unreachable)?)
            .no_proxy()
            .redirect(redirect::Policy::none())
            .timeout(PATIENCE);
        Ok(Self {
            client: client.build().map_err(unreachable)?,
            server: server.parse().map_err(unreachable)?,
            namespace: namespace.to_owned(),
            token: None,
        })
    }

    /// The same server with another account's token, for another namespace.
    pub fn borrowing(&self, token: &str, namespace: &str) -> Self {
        Self {
            namespace: namespace.to_owned(),
            token: Some(token.to_owned().into()),
            ..self.clone()
        }
    }

    /// `object` is such as `pods/kafka-0/log`.
    fn request(&self, method: Method, object: &str, query: &[(&str, &str)]) -> RequestBuilder {
        let (mut url, namespace) = (self.server.clone(), &self.namespace);
        url.set_path(&match object.split('/').next() {
            Some("selfsubjectaccessreviews") => format!("/apis/authorization.k8s.io/v1/{object}"),
            Some("statefulsets") => format!("/apis/apps/v1/namespaces/{namespace}/{object}"),
            Some("jobs") => format!("/apis/batch/v1/namespaces/{namespace}/{object}"),
            _ => format!("/api/v1/namespaces/{namespace}/{object}"),
        });
        url.query_pairs_mut().extend_pairs(query);
        // The kubelet renews the file.
        let own = || std::fs::read_to_string(TOKEN).unwrap_or_default().into();
        self.client
            .request(method, url)
            .bearer_auth(self.token.clone().unwrap_or_else(own).trim())
    }

    /// `None` if there is no such object.
    async fn send(request: RequestBuilder) -> Result<Option<Response>, NodeError> {
        Self::judge(request.send().await.map_err(unreachable)?).await
    }

    /// For requests that may take effect twice. Those that change a pod name its uid.
    async fn insist(request: RequestBuilder) -> Result<Response, NodeError> {
        for pause in PAUSES {
            let Some(copy) = request.try_clone() else { break };
            match copy.send().await {
                Ok(busy) if busy.status().is_server_error() || busy.status() == StatusCode::TOO_MANY_REQUESTS => {}
                Err(error) if !error.is_timeout() => {}
                answer => return answer.map_err(unreachable),
            }
            tokio::time::sleep(pause).await;
        }
        request.send().await.map_err(unreachable)
    }

    async fn judge(response: Response) -> Result<Option<Response>, NodeError> {
        match response.status() {
            StatusCode::NOT_FOUND => Ok(None),
            status if status.is_success() || status.is_informational() => Ok(Some(response)),
            status => {
                let body = response.text().await.unwrap_or_default();
                let why = serde_json::from_str(&body).map_or(body, |told: Value| text(&told["message"]).to_owned());
                Err(NodeError::new(
                    NodeErrorKind::Engine,
                    format!("the API server answers {status}: {}", why.trim()),
                ))
            }
        }
    }

    async fn json(request: RequestBuilder) -> Result<Option<Value>, NodeError> {
        let Some(response) = Self::judge(Self::insist(request).await?).await? else {
            return Ok(None);
        };
        serde_json::from_slice(&response.bytes().await.map_err(unreachable)?).map_err(unreachable)
    }

    fn change(&self, method: Method, object: &str, query: &[(&str, &str)], body: &Value) -> RequestBuilder {
        let kind = match method {
            Method::PATCH => "application/strategic-merge-patch+json",
            _ => "application/json",
        };
        self.request(method, object, query)
            .header("Content-Type", kind)
            .body(body.to_string())
    }

    async fn write(&self, method: Method, object: &str, body: Value) -> Result<Option<Value>, NodeError> {
        Self::json(self.change(method, object, &[], &body)).await
    }

    /// What the admission policies have against this patch of an object, or against its deletion. Nothing changes.
    pub async fn objection(&self, object: &str, patch: Value) -> Result<Option<String>, NodeError> {
        // A deletion with a body takes its options from there alone.
        for (method, body) in [(Method::PATCH, patch), (Method::DELETE, json!({ "dryRun": ["All"] }))] {
            let request = self.change(method, object, &[("dryRun", "All")], &body);
            // A webhook that is down may deny with any status. That speaks against a stop, and against nothing else.
            if let Err(error) = Self::judge(Self::insist(request).await?).await {
                return Ok(Some(error.message));
            }
        }
        Ok(None)
    }

    pub async fn get(&self, object: &str) -> Result<Option<Value>, NodeError> {
        Self::json(self.request(Method::GET, object, &[])).await
    }

    pub async fn patch(&self, object: &str, patch: Value) -> Result<(), NodeError> {
        self.write(Method::PATCH, object, patch).await.map(drop)
    }

    pub async fn delete(&self, object: &str, options: Value) -> Result<(), NodeError> {
        self.write(Method::DELETE, object, options).await.map(drop)
    }

    pub async fn version(&self) -> Result<String, NodeError> {
        let (client, request) = self.request(Method::GET, "", &[]).build_split();
        let mut request = request.map_err(unreachable)?;
        request.url_mut().set_path("/version");
        let told = Self::json(RequestBuilder::from_parts(client, request)).await?;
        Ok(text(&told.unwrap_or_default()["gitVersion"]).to_owned())
    }

    /// Those of the rights that this account does not have.
    pub async fn lacking(&self, rights: Vec<Right>) -> Result<Vec<Right>, NodeError> {
        let mut lacking = vec![];
        for right in rights {
            let answer = self.write(Method::POST, "selfsubjectaccessreviews", right.review(&self.namespace));
            if answer.await?.unwrap_or_default()["status"]["allowed"] != true {
                lacking.push(right);
            }
        }
        Ok(lacking)
    }

    /// The last lines of a container, or of the one that it has replaced.
    pub async fn log(&self, pod: &str, container: &str, previous: bool) -> Result<String, NodeError> {
        let previous = previous.to_string();
        let query = [
            ("container", container),
            ("previous", &previous),
            ("tailLines", "500"),
            ("limitBytes", "1048576"),
        ];
        match Self::send(self.request(Method::GET, &format!("pods/{pod}/log"), &query)).await? {
            Some(response) => response.text().await.map_err(unreachable),
            None => Ok(String::new()),
        }
    }

    pub async fn shell(&self, pod: &str, container: &str) -> Result<Shell, NodeError> {
        let query = [
            ("container", container),
            ("command", "sh"),
            ("stdin", "true"),
            ("stdout", "true"),
        ];
        let (output, input) = tokio::io::split(self.stream(&format!("pods/{pod}/exec"), &query, 1, 0).await?);
        Ok(Shell::new(output, input, ()))
    }

    /// A connection to a port on the pod's own loopback address.
    pub async fn forward(&self, pod: &str, port: u16) -> Result<DuplexStream, NodeError> {
        // The data begin with the number of the port.
        self.stream(
            &format!("pods/{pod}/portforward"),
            &[("ports", &port.to_string())],
            0,
            2,
        )
        .await
    }

    /// Each message of such a WebSocket begins with the number of its channel. Input goes to channel 0, and output comes from
    /// `channel`, after a `preamble` of so many bytes.
    async fn stream(
        &self,
        object: &str,
        query: &[(&str, &str)],
        channel: u8,
        mut preamble: usize,
    ) -> Result<DuplexStream, NodeError> {
        let mut key = [0; 16];
        crate::random(&mut key).map_err(unreachable)?;
        let request = (self.request(Method::GET, object, query))
            .header("Connection", "Upgrade")
            .header("Upgrade", "websocket")
            .header("Sec-WebSocket-Version", "13")
            .header("Sec-WebSocket-Key", openssl::base64::encode_block(&key))
            .header("Sec-WebSocket-Protocol", "v4.channel.k8s.io");
        let gone = || {
            NodeError::new(
                NodeErrorKind::Engine,
                format!("{object}: the pod or its container is gone"),
            )
        };
        let upgraded = Self::send(request).await?.ok_or_else(gone)?.upgrade().await;
        let socket = WebSocketStream::from_raw_socket(upgraded.map_err(unreachable)?, Role::Client, None).await;
        let ((mut sink, mut messages), (near, far)) = (socket.split(), tokio::io::duplex(PORTION));
        let (mut input, mut output) = tokio::io::split(far);
        tokio::spawn(async move {
            let sending = async {
                let mut buffer = vec![0; PORTION];
                while let Ok(length @ 1..) = input.read(&mut buffer[1..]).await {
                    sink.send(Message::binary(buffer[..=length].to_vec())).await.ok()?;
                }
                sink.close().await.ok()
            };
            let receiving = async {
                while let Some(Ok(message)) = messages.next().await {
                    let Message::Binary(bytes) = message else { continue };
                    let data = bytes.strip_prefix(&[channel]).unwrap_or_default();
                    let skipped = preamble.min(data.len());
                    preamble -= skipped;
                    output.write_all(&data[skipped..]).await.ok()?;
                }
                Some(())
            };
            tokio::select! { _ = sending => {}, _ = receiving => {} }
        });
        Ok(near)
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    /// A server that answers with one status after the other, and breaks the connection for 0.
    async fn answering(statuses: &'static [u16]) -> Api {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = format!("http://{}", listener.local_addr().unwrap()).parse().unwrap();
        tokio::spawn(async move {
            for status in statuses {
                let (mut client, mut request) = (listener.accept().await.unwrap().0, vec![]);
                while !request.ends_with(b"}") {
                    assert_ne!(client.read_buf(&mut request).await.unwrap(), 0);
                }
                if *status != 0 {
                    let answer = format!("HTTP/1.1 {status} X\r\nConnection: close\r\nContent-Length: 2\r\n\r\n{{}}");
                    client.write_all(answer.as_bytes()).await.unwrap();
                }
            }
        });
        Api {
            client: Client::builder().no_proxy().tls_certs_only([]).build().unwrap(),
            server,
            namespace: "shop".to_owned(),
            token: Some("token".to_owned().into()),
        }
    }

    #[tokio::test]
    async fn a_busy_server_is_asked_again_and_one_that_refuses_is_not() {
        let delete = async |statuses| answering(statuses).await.delete("pods/kafka-0", json!({})).await;
        assert_eq!(delete(&[429, 0, 200]).await, Ok(()));
        assert!(delete(&[403, 200]).await.is_err());
    }

    #[tokio::test]
    async fn a_webhook_that_is_down_is_an_objection_and_no_error() {
        let api = answering(&[500, 500, 500]).await;
        assert!(api.objection("pods/kafka-0", json!({})).await.unwrap().is_some());
    }
}
