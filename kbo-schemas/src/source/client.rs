//! The requests to a registry. All methods block.

use std::time::{Duration, Instant};

use futures_util::future::{Either, select, try_join_all};
use kbo_core::ports::node::{NodeError, NodeErrorKind};
use kbo_core::run::cancel::Cancel;
use kbo_core::run::report::chain;
use kbo_core::text::{clip, one_line};
use kbo_kafka::client::credentials::{RegistryLogin, RegistryProof};
use kbo_kafka::client::sasl::token;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::header::ACCEPT;
use reqwest::redirect::Policy;
use reqwest::{Certificate, Client, Identity, RequestBuilder, StatusCode};
use serde_json::Value;
use tokio::runtime::Runtime;

/// Requests at a time.
const PARALLEL: usize = 8;
/// Time for one request, and for repeating one that may succeed later.
const PATIENCE: Duration = Duration::from_secs(30);
/// Bytes of an answer. A list of subjects is the longest.
const MOST_ANSWER: usize = 16 << 20;

pub struct RegistryClient {
    login: RegistryLogin,
    /// The first of the login's addresses that has answered.
    url: String,
    http: Client,
    runtime: Option<Runtime>,
    cancel: Cancel,
}

impl RegistryClient {
    /// Returns once the registry has listed subjects.
    pub fn connect(login: RegistryLogin, cancel: Cancel) -> Result<Self, NodeError> {
        let unusable = |why| {
            NodeError::new(
                NodeErrorKind::State,
                format!("cannot set up a client for the Schema Registry: {why}"),
            )
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let mut client = Self {
            http: http(&login).map_err(|error| unusable(chain(&error)))?,
            runtime: Some(runtime.map_err(|error| unusable(error.to_string()))?),
            url: String::new(),
            login,
            cancel,
        };
        let mut tried = Ok(());
        for url in client.login.urls.clone() {
            client.url = url;
            tried = client.get("subjects?limit=1").and_then(|answer| match answer {
                Some(Value::Array(_)) => Ok(()),
                _ => Err(client.foreign("subjects")),
            });
            if tried.is_ok() {
                break;
            }
        }
        tried.map(|()| client)
    }

    /// Its address, which has no password.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// `None` if the registry does not have it.
    pub(super) fn get(&self, path: &str) -> Result<Option<Value>, NodeError> {
        Ok(self.get_all([path.to_owned()])?.pop().flatten())
    }

    pub(super) fn get_all(&self, paths: impl IntoIterator<Item = String>) -> Result<Vec<Option<Value>>, NodeError> {
        let mut answers = vec![];
        self.get_each(paths, |_, answer| {
            answers.push(answer);
            Ok(())
        })?;
        Ok(answers)
    }

    /// Passes each answer on with the position of its path, so that only a few are in memory.
    pub(super) fn get_each(
        &self,
        paths: impl IntoIterator<Item = String>,
        mut take: impl FnMut(usize, Option<Value>) -> Result<(), NodeError>,
    ) -> Result<(), NodeError> {
        let interrupted = || NodeError::new(NodeErrorKind::Interrupted, "interrupted");
        for (some, first) in Vec::from_iter(paths).chunks(PARALLEL).zip((0..).step_by(PARALLEL)) {
            // A token may take a runtime of its own.
            let token = match &self.login.proof {
                Some(RegistryProof::Bearer(source)) => Some(token::current(source)?),
                _ => None,
            };
            let asking = try_join_all(
                some.iter()
                    .map(|path| self.ask(path, token.as_ref().map(|one| one.expose()))),
            );
            let cancelled = async {
                while !self.cancel.is_asked() {
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
            };
            let either = async { select(Box::pin(cancelled), Box::pin(asking)).await };
            let Either::Right((answers, _)) = self.runtime.as_ref().ok_or_else(interrupted)?.block_on(either) else {
                return Err(interrupted());
            };
            answers?
                .into_iter()
                .zip(first..)
                .try_for_each(|(answer, at)| take(at, answer))?;
        }
        Ok(())
    }

    async fn ask(&self, path: &str, token: Option<&str>) -> Result<Option<Value>, NodeError> {
        let (begun, mut pause) = (Instant::now(), Duration::from_millis(100));
        loop {
            let (error, patience) = match exchange(self.request(path, token)).await {
                Ok((_, body)) if body.len() > MOST_ANSWER => {
                    return Err(self.failed(NodeErrorKind::Declined, path, "with more than 16 MiB"));
                }
                Ok((StatusCode::NOT_FOUND, _)) => return Ok(None),
                Ok((StatusCode::OK, body)) => return serde_json::from_slice(&body).map_err(|_| self.foreign(path)),
                Ok((status, body)) => match status.as_u16() {
                    408 | 429 | 502..=504 => (self.refused(path, status, &body), PATIENCE),
                    500 => (self.refused(path, status, &body), PATIENCE / 10),
                    _ => return Err(self.refused(path, status, &body)),
                },
                Err(error) => {
                    let text = format!(
                        "cannot read the Schema Registry {}: {}",
                        self.url,
                        chain(&error.without_url())
                    );
                    let hint = "check its address; for TLS, set schema.registry.ssl.truststore.location or schema.registry.ssl.ca.location in the file of --command-config";
                    (
                        NodeError::new(NodeErrorKind::Unreachable, text).hint(hint),
                        PATIENCE / 20,
                    )
                }
            };
            if begun.elapsed() + pause > patience {
                return Err(error);
            }
            tokio::time::sleep(pause).await;
            pause *= 2;
        }
    }

    fn request(&self, path: &str, token: Option<&str>) -> RequestBuilder {
        let mut request = self.http.get(format!("{}/{path}", self.url));
        request = request.header(ACCEPT, "application/vnd.schemaregistry.v1+json, application/json");
        // Without it, Confluent's registry leaves out the GUIDs.
        request = request.header("Confluent-Accept-Unknown-Properties", "true");
        for (name, value) in &self.login.headers {
            request = request.header(*name, value);
        }
        match (&self.login.proof, token) {
            (Some(RegistryProof::Basic(user, password)), _) => request.basic_auth(user, Some(password.expose())),
            (_, Some(token)) => request.bearer_auth(token),
            _ => request,
        }
    }

    fn failed(&self, kind: NodeErrorKind, path: &str, how: &str) -> NodeError {
        NodeError::new(
            kind,
            format!("the Schema Registry {} answers GET /{path} {how}", self.url),
        )
    }

    fn refused(&self, path: &str, status: StatusCode, body: &[u8]) -> NodeError {
        // The answer to a login may quote it.
        if matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) {
            let hint = "set basic.auth.user.info=USER:PASSWORD or bearer.auth.token in the file of --command-config, for a user who may read the subjects";
            return self
                .failed(NodeErrorKind::Refused, path, &format!("with {status}"))
                .hint(hint);
        }
        let body: Value = serde_json::from_slice(body).unwrap_or_default();
        let why = body["message"]
            .as_str()
            .map(|why| format!(": {}", clip(&one_line(why), 300)));
        let error = self.failed(
            NodeErrorKind::State,
            path,
            &format!("with {status}{}", why.unwrap_or_default()),
        );
        if status.is_redirection() {
            error.hint("kbo follows no redirection, so name the address that it leads to")
        } else {
            error
        }
    }

    /// The error for an answer that Confluent's API does not have.
    pub(super) fn foreign(&self, path: &str) -> NodeError {
        let error = self.failed(
            NodeErrorKind::State,
            path,
            "with something that is not of Confluent's API",
        );
        error.hint("check the address; Apicurio has that API below /apis/ccompat/v7, or /apis/ccompat/v6")
    }
}

impl Drop for RegistryClient {
    /// It may be dropped in another runtime, where it must not wait.
    fn drop(&mut self) {
        self.runtime.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

fn http(login: &RegistryLogin) -> reqwest::Result<Client> {
    // A redirection could take the login to another host.
    let (mut client, trust) = (
        Client::builder().timeout(PATIENCE).redirect(Policy::none()),
        &login.trust,
    );
    if let Some(pem) = &trust.authorities {
        let authorities = Certificate::from_pem_bundle(pem.as_bytes())?;
        client = if login.trusts_system {
            client.tls_certs_merge(authorities)
        } else {
            client.tls_certs_only(authorities)
        };
    }
    if let Some(own) = &trust.identity {
        client = client.identity(Identity::from_pkcs8_pem(
            own.chain.as_bytes(),
            own.key.expose().as_bytes(),
        )?);
    }
    let client = client.tls_danger_accept_invalid_hostnames(!trust.verify_hostname);
    client.tls_danger_accept_invalid_certs(trust.trusts_all).build()
}

async fn exchange(request: RequestBuilder) -> reqwest::Result<(StatusCode, Vec<u8>)> {
    let (mut response, mut body) = (request.send().await?, vec![]);
    while body.len() <= MOST_ANSWER
        && let Some(piece) = response.chunk().await?
    {
        body.extend_from_slice(&piece);
    }
    Ok((response.status(), body))
}

/// A subject as a part of a path.
pub(super) fn encoded(subject: &str) -> String {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');
    utf8_percent_encode(subject, RESERVED).to_string()
}
