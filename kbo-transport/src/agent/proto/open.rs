//! The message that opens a connection: the node to serve, and the client's existing claims on it.

use kbo_core::agent::Standing;
use kbo_core::ids::NodeName;
use kbo_core::inventory::{Companion, Dataset, DirSpec, Role, Runner};
use kbo_core::ports::login::{Sasl, TokenSource};
use kbo_core::secret::Secret;
use kbo_kafka::client::tls::KafkaAccess;
use serde::{Deserialize, Serialize};

use crate::agent::spec::NodeSpec;

/// The node to serve. Contains secrets in plain text, because [`NodeSpec`] would serialise them in redacted form. Must
/// never be logged.
#[derive(Clone, Serialize, Deserialize)]
pub struct Open {
    node: NodeName,
    role: Role,
    container: String,
    #[serde(default, skip_serializing_if = "Runner::is_container")]
    runner: Runner,
    engine_socket: String,
    dirs: Vec<OpenDir>,
    hosts: Vec<String>,
    ca_pem: Option<String>,
    cert_pem: Option<String>,
    key_pem: Option<String>,
    key_password: Option<String>,
    verify_hostname: bool,
    sasl: Option<Sasl>,
    client_properties: Option<String>,
    engine_paths: Vec<(String, String)>,
    seen_paths: Vec<(String, String)>,
    #[serde(default)]
    unit: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    companion: Option<Companion>,
    standing: Standing,
}

#[derive(Clone, Serialize, Deserialize)]
struct OpenDir(#[serde(with = "DirForm")] DirSpec);

#[derive(Serialize, Deserialize)]
#[serde(remote = "DirSpec")]
struct DirForm {
    dataset: Dataset,
    label: String,
    path: std::path::PathBuf,
    #[serde(default)]
    name: Option<String>,
    #[serde(default)]
    of_companion: bool,
}

impl std::fmt::Debug for Open {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Open").field("node", &self.node).finish_non_exhaustive()
    }
}

impl From<&NodeSpec> for Open {
    fn from(spec: &NodeSpec) -> Self {
        let exposed = |secret: &Option<Secret>| secret.as_ref().map(|secret| secret.expose().to_owned());
        let dirs = spec.dirs.iter().cloned().map(OpenDir);
        Self {
            node: spec.node.clone(),
            role: spec.role,
            container: spec.container.clone(),
            runner: spec.runner,
            engine_socket: spec.engine_socket.clone(),
            dirs: dirs.collect(),
            hosts: spec.hosts.clone(),
            ca_pem: spec.kafka.ca_pem.clone(),
            cert_pem: spec.kafka.cert_pem.clone(),
            key_pem: exposed(&spec.kafka.key_pem),
            key_password: exposed(&spec.kafka.key_password),
            verify_hostname: spec.kafka.verify_hostname,
            sasl: spec.kafka.sasl.clone().map(|mut sasl| {
                if let Some(source @ TokenSource::Command(_)) = sasl.tokens() {
                    *source = TokenSource::Centre;
                }
                sasl
            }),
            client_properties: spec.kafka.client_properties.clone(),
            engine_paths: spec.engine_paths.clone(),
            seen_paths: spec.seen_paths.clone(),
            standing: Standing::default(),
            unit: spec.unit.clone(),
            companion: spec.companion.clone(),
        }
    }
}

impl Open {
    /// Adds the client's existing claims, for a client that reconnects.
    #[must_use]
    pub fn standing(mut self, standing: Standing) -> Self {
        self.standing = standing;
        self
    }

    /// Takes out the client's existing claims on the node.
    pub fn take_standing(&mut self) -> Standing {
        std::mem::take(&mut self.standing)
    }
}

impl From<Open> for NodeSpec {
    fn from(open: Open) -> Self {
        let dirs = open.dirs.into_iter().map(|dir| dir.0);
        Self {
            node: open.node,
            role: open.role,
            container: open.container,
            runner: open.runner,
            engine_socket: open.engine_socket,
            dirs: dirs.collect(),
            hosts: open.hosts,
            kafka: KafkaAccess {
                ca_pem: open.ca_pem,
                cert_pem: open.cert_pem,
                key_pem: open.key_pem.map(Secret::new),
                key_password: open.key_password.map(Secret::new),
                verify_hostname: open.verify_hostname,
                sasl: open.sasl,
                client_properties: open.client_properties,
            },
            engine_paths: open.engine_paths,
            seen_paths: open.seen_paths,
            unit: open.unit,
            companion: open.companion,
        }
    }
}
