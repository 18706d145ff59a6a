//! What the client library does not do for a request: it returns no unparsed document, and refuses a whole answer for one word that it
//! does not know.

use bollard::Docker;
use bollard::errors::Error;
use futures_util::TryStreamExt;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

/// Podman serves its own API, which tells more than Docker's, under every version from this one on.
const LIBPOD: &str = "/v4.0.0/libpod";

fn version(docker: &Docker) -> String {
    let agreed = docker.client_version();
    format!("/v{}.{}", agreed.major_version, agreed.minor_version)
}

fn redirected(docker: Docker, path: String) -> Docker {
    docker.with_request_modifier(move |mut request| {
        let mut parts = request.uri().clone().into_parts();
        parts.path_and_query = path.parse().ok();
        if let Ok(uri) = parts.try_into() {
            *request.uri_mut() = uri;
        }
        request
    })
}

/// The document at a path of the API.
pub(super) async fn get<T: DeserializeOwned>(docker: &Docker, path: &str) -> Result<T, Error> {
    download(docker, format!("{}{path}", version(docker))).await
}

/// The same of Podman's own API; null if a proxy does not pass that on.
pub(super) async fn of_podman(docker: &Docker, path: &str) -> Result<Value, Error> {
    match download(docker, format!("{LIBPOD}{path}")).await {
        Err(Error::DockerResponseServerError {
            status_code: 400..500, ..
        }) => Ok(Value::Null),
        told => told,
    }
}

/// The library returns unparsed bytes only for downloads, so this redirects one.
async fn download<T: DeserializeOwned>(docker: &Docker, path: String) -> Result<T, Error> {
    let redirected = redirected(docker.clone(), path);
    let bytes: Vec<_> = redirected.export_container("-").try_collect().await?;
    Ok(serde_json::from_slice(&bytes.concat())?)
}

/// Parses a document without the words that the library does not know, such as Podman's state `initialized`, or a new type of mount.
pub(super) fn leniently<T: DeserializeOwned>(mut document: Value) -> Result<T, Error> {
    let is_refused = |part: Value| {
        let parsed = serde_json::from_value::<T>(part);
        parsed.is_err_and(|error| error.to_string().starts_with("unknown variant"))
    };
    if let Ok(parsed) = serde_json::from_value(document.clone()) {
        return Ok(parsed);
    }
    forget(&mut document, &is_refused);
    Ok(serde_json::from_value(document)?)
}

/// `is_refused` tries a value in the place of this one, in a document that has nothing else.
fn forget(value: &mut Value, is_refused: &dyn Fn(Value) -> bool) {
    match value {
        Value::Object(fields) => {
            for (key, value) in fields {
                forget(value, &|part| is_refused(json!({ key: part })));
            }
        }
        Value::Array(items) => {
            for item in items {
                forget(item, &|part| is_refused(json!([part])));
            }
        }
        Value::String(_) if is_refused(value.clone()) => *value = Value::Null,
        _ => {}
    }
}

/// Percent-encodes a part of an address.
pub(super) fn encoded(text: &str) -> String {
    let encoded = |byte: u8| match byte {
        b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_' | b'.' => char::from(byte).to_string(),
        _ => format!("%{byte:02X}"),
    };
    text.bytes().map(encoded).collect()
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Write};
    use std::os::unix::net::UnixListener;

    use super::super::containers;
    use super::*;

    #[tokio::test]
    async fn requests_carry_the_version_and_unknown_words_cost_no_container() {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("engine.sock");
        let listener = UnixListener::bind(&socket).unwrap();
        let answer = json!({
            "ApiVersion": "1.44",
            "Name": "/kafka",
            "State": { "Status": "initialized", "Running": false },
            "HostConfig": { "Mounts": [{ "Type": "hologram", "Target": "/h" }, { "Type": "bind", "Target": "/b" }] },
        });
        let engine = std::thread::spawn(move || {
            let serve = |_| {
                let (mut stream, body) = (listener.accept().unwrap().0, answer.to_string());
                let lines = BufReader::new(&stream).lines().map(Result::unwrap);
                let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
                let length = body.len();
                write!(
                    stream,
                    "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}"
                )
                .unwrap();
                head[0].split(' ').nth(1).unwrap().to_owned()
            };
            [(); 3].map(serve)
        });
        let docker = Docker::connect_with_unix(socket.to_str().unwrap(), 60, bollard::API_DEFAULT_VERSION);
        let docker = docker.unwrap().negotiate_version().await.unwrap();
        docker.ping().await.unwrap();
        let found = containers::inspect(&docker, "kafka").await.unwrap();
        assert_eq!(
            engine.join().unwrap(),
            ["/version", "/v1.44/_ping", "/v1.44/containers/kafka/json"]
        );
        let kinds = found
            .host_config
            .unwrap()
            .mounts
            .unwrap()
            .into_iter()
            .map(|mount| mount.typ.is_some());
        assert_eq!(
            (Vec::from_iter(kinds), found.state.unwrap().running),
            (vec![false, true], Some(false))
        );
    }
}
