//! Connects to the engine, and turns its errors into messages with a hint.

use std::io;

use bollard::errors::Error;
use bollard::{API_DEFAULT_VERSION, Docker};
use kbo_core::ports::node::{NodeError, NodeErrorKind};

use super::DockerSettings;
use crate::engine_api::{cause_of, chain, io_kind, sockets};

/// Connects to the engine and negotiates the API version.
pub(crate) async fn connect(settings: &DockerSettings) -> Result<Docker, NodeError> {
    let host = settings.host.as_str();
    let seconds = settings.timeout.as_secs().max(1);
    let docker = if host.starts_with("unix://") {
        Docker::connect_with_unix(host, seconds, API_DEFAULT_VERSION)
    } else if host.starts_with("tcp://") || host.starts_with("http://") {
        Docker::connect_with_http(host, seconds, API_DEFAULT_VERSION)
    } else {
        return Err(NodeError::new(NodeErrorKind::Engine, format!("docker {host}: this is not a supported address of an engine")).hint(
            "use unix:///PATH or tcp://HOST:PORT; for an engine behind TLS or SSH, forward its socket: \
             ssh -N -L /run/engine.sock:/var/run/docker.sock USER@HOST, then [docker] host = \"unix:///run/engine.sock\"",
        ));
    };
    let docker = docker.map_err(|error| explain(host, "connect", &error))?;
    docker
        .negotiate_version()
        .await
        .map_err(|error| explain(host, "connect", &error))
}

/// Describes what failed and why, with a hint if there is a known remedy.
pub(crate) fn explain(host: &str, doing: &str, error: &Error) -> NodeError {
    let fail = |kind, why: &str| NodeError::new(kind, format!("docker {host}: cannot {doing}: {why}"));
    let or_podman = |hint: &str| {
        sockets::podman_hint().map_or_else(|| hint.to_owned(), |other| format!("{other}; for Docker: {hint}"))
    };
    let status = if host.contains("podman") {
        "systemctl status podman.socket"
    } else {
        "systemctl status docker"
    };
    let is_it_running = || {
        or_podman(&format!(
            "is the engine running ({status}), and is this its address ([docker] host)?"
        ))
    };
    match error {
        Error::SocketNotFoundError(path) => {
            fail(NodeErrorKind::Unreachable, &format!("there is no socket {path}")).hint(is_it_running())
        }
        Error::RequestTimeoutError => fail(NodeErrorKind::Unreachable, "it did not answer in time")
            .hint("is the engine overloaded or hung? see its log (journalctl -u docker)"),
        Error::DockerResponseServerError { status_code, message } => {
            let found = fail(
                NodeErrorKind::Engine,
                &format!("{} (status {status_code})", message.trim()),
            )
            .caused_by(cause_of(message));
            match server_hint(message) {
                Some(hint) => found.hint(hint),
                None => found,
            }
        }
        other => match io_kind(other) {
            Some(io::ErrorKind::PermissionDenied) => fail(NodeErrorKind::Refused, "permission denied").hint(or_podman(
                "run kbo as root, or as a user of the group that owns the socket (usually docker)",
            )),
            Some(io::ErrorKind::ConnectionRefused | io::ErrorKind::NotFound) => {
                fail(NodeErrorKind::Unreachable, "nothing is listening there").hint(is_it_running())
            }
            _ => fail(NodeErrorKind::Unreachable, &chain(other)),
        },
    }
}

fn server_hint(message: &str) -> Option<&'static str> {
    let message = message.to_lowercase();
    if message.contains("enhanced container isolation") || message.contains("sysbox") {
        Some(
            "Docker Desktop's Enhanced Container Isolation keeps the engine's socket and the machine's processes from kbo's helper container: \
             turn it off under Settings, General, or have an administrator allow the socket for Kafka's image (instant backups need it off)",
        )
    } else if message.contains("https server") {
        Some("this port uses TLS: forward the engine's socket with ssh, and set [docker] host to it")
    } else if message.contains("api version") || message.contains("client version") {
        Some("the engine is too old or too new for this kbo: Docker 20.10 and later are supported")
    } else if message.contains("bind source path does not exist") || message.contains("no such file or directory") {
        Some("these paths are on the engine's machine: is the engine's own socket there ([engine] socket)?")
    } else if message.contains("no such image") {
        Some("pull the image on the engine's machine, or do not set a helper image: kbo then uses the node's image")
    } else {
        None
    }
}

#[test]
fn enhanced_container_isolation_is_named_for_what_it_denies() {
    for message in [
        "enhanced container isolation: Docker socket mount denied for container with image \"apache/kafka\"",
        "OCI runtime create failed: sysbox containers can't share namespaces [pid] with the host",
    ] {
        assert!(server_hint(message).is_some_and(|hint| hint.contains("Enhanced Container Isolation")));
    }
}
