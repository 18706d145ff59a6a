//! Container definitions, and how an existing container differs from its definition.

mod body;
mod captured;
mod difference;
mod existing;
mod pod;
mod ports;
mod redact;
pub mod service;
mod volumes;

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

pub use captured::{Captured, captured};
pub use difference::{Difference, differences};
pub(crate) use difference::{pairs, wanted_variable, words};
pub use existing::compose_up;
pub(crate) use existing::{command_names, variable};
pub use pod::{IdSource, PodRecord};
pub use ports::{PublishedPort, published_ports};
pub use redact::redact;
use serde::{Deserialize, Serialize};
use serde_json::Value;
pub use service::{ServiceRecord, unit_words};
pub use volumes::anonymous_volume;

use crate::flaw::Invalid;

/// A container as defined in kbo.toml, with all defaults applied.
#[derive(Debug, Clone, PartialEq)]
pub struct Definition {
    /// Name of the image.
    pub image: String,
    /// The entrypoint; `None` for the image's.
    pub entrypoint: Option<Vec<String>>,
    /// The command; `None` for the image's.
    pub command: Option<Vec<String>>,
    /// Environment variables, without those of `environment_file`.
    pub environment: BTreeMap<String, String>,
    /// File on this machine with more variables.
    pub environment_file: Option<PathBuf>,
    /// The container's ports that are reachable on the node.
    pub ports: Vec<Port>,
    /// What is mounted in the container, and where.
    pub volumes: Vec<Volume>,
    /// Name of the network.
    pub network: String,
    /// Fixed address in that network.
    pub ip: Option<String>,
    /// Host name in the container.
    pub hostname: Option<String>,
    /// User of the process; `None` for the image's.
    pub user: Option<String>,
    /// Restart policy: `no`, `always`, `unless-stopped` or `on-failure`.
    pub restart: String,
    /// Memory limit in bytes.
    pub memory: Option<i64>,
    /// CPU limit in billionths of a CPU.
    pub nano_cpus: Option<i64>,
    /// Soft and hard limit by name.
    pub ulimits: BTreeMap<String, (i64, i64)>,
    /// Labels by name, in addition to those of the image.
    pub labels: BTreeMap<String, String>,
    /// Additional entries for /etc/hosts, as `name:address`.
    pub extra_hosts: Vec<String>,
    /// Time in seconds for Kafka to stop when somebody stops the container by hand.
    pub stop_timeout_seconds: u64,
    /// Path of Kafka's properties file in the container; `None` if Kafka is configured by environment variables.
    pub properties: Option<String>,
    /// Paths of the log dirs in the container, in the order of the node's `data`.
    pub data: Vec<String>,
}

/// A port of the container that the engine publishes on the node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Port {
    /// Address on the node; `None` for all addresses.
    pub address: Option<String>,
    /// Port on the node.
    pub host: u16,
    /// Port in the container.
    pub container: u16,
    /// `tcp`, `udp` or `sctp`.
    pub protocol: String,
}

impl Port {
    /// Publishes a port under the same number, on all addresses.
    pub fn published(port: u16) -> Self {
        Self {
            address: None,
            host: port,
            container: port,
            protocol: "tcp".to_owned(),
        }
    }

    /// Parses `9092`, `9092:9092` or `10.0.0.1:9092:9092`, each with an optional `/tcp`, `/udp` or `/sctp`.
    ///
    /// # Errors
    /// Fails with a description of the error.
    pub fn parse(text: &str) -> Result<Self, Invalid> {
        let (rest, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
        if !["tcp", "udp", "sctp"].contains(&protocol) {
            return Err(format!("{protocol:?} is not a port protocol").into());
        }
        let number = |part: &str| match part.parse::<u16>() {
            Ok(port) if port > 0 => Ok(port),
            _ => Err(Invalid(format!("{part:?} is not a port"))),
        };
        let (outer, container) = match rest.rsplit_once(':') {
            None => (rest, number(rest)?),
            Some((outer, container)) => (outer, number(container)?),
        };
        let (address, host) = match outer.rsplit_once(':') {
            None => (None, number(outer)?),
            Some((address, host)) => {
                let address = address.trim_start_matches('[').trim_end_matches(']');
                if address.parse::<std::net::IpAddr>().is_err() {
                    return Err(format!("{address:?} is not an address").into());
                }
                (Some(address.to_owned()), number(host)?)
            }
        };
        Ok(Self {
            address,
            host,
            container,
            protocol: protocol.to_owned(),
        })
    }
}

/// Source of a mount.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    /// A path on the node.
    Path(String),
    /// The name of a volume.
    Volume(String),
}

/// A mount of a directory or volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Volume {
    /// What is mounted.
    pub source: Source,
    /// Path in the container.
    pub target: String,
    /// Whether the mount is read-only.
    pub read_only: bool,
}

impl Volume {
    /// Parses `SOURCE:TARGET[:ro]`.
    ///
    /// # Errors
    /// Fails with a description of the error.
    pub fn parse(text: &str) -> Result<Self, Invalid> {
        let mut parts = text.split(':');
        let (Some(source), Some(target), mode, None) = (parts.next(), parts.next(), parts.next(), parts.next()) else {
            return Err("not SOURCE:TARGET or SOURCE:TARGET:ro".into());
        };
        let read_only = match mode {
            None | Some("rw") => false,
            Some("ro") => true,
            Some(mode) => return Err(format!("{mode:?} is neither ro nor rw").into()),
        };
        let dots = |path: &str| path.split('/').any(|part| part == "..");
        if !target.starts_with('/') || dots(target) || target.trim_end_matches('/').is_empty() {
            return Err(format!("{target:?} is not an absolute path below /").into());
        }
        let source = if source.starts_with('/') && !dots(source) {
            Source::Path(source.trim_end_matches('/').to_owned())
        } else if !source.is_empty() && !source.contains('/') && !source.starts_with('.') {
            Source::Volume(source.to_owned())
        } else {
            return Err(format!("{source:?} is neither an absolute path nor the name of a volume").into());
        };
        Ok(Self {
            source,
            target: target.trim_end_matches('/').to_owned(),
            read_only,
        })
    }
}

impl fmt::Display for Volume {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Source::Path(source) | Source::Volume(source)) = &self.source;
        write!(f, "{source}:{}", self.target)?;
        if self.read_only { f.write_str(":ro") } else { Ok(()) }
    }
}

/// The body of `POST /containers/create` in the engine's API. It may contain secrets and must only be sent to the node.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Body(pub Value);

// Written by hand, since the environment must not be shown.
impl fmt::Debug for Body {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Body({})", self.0["Image"])
    }
}

impl Body {
    /// Name of the image.
    pub fn image(&self) -> &str {
        self.0["Image"].as_str().unwrap_or_default()
    }

    /// The same without the values of secrets.
    pub fn redacted(&self) -> Self {
        let mut value = self.0.clone();
        redact(&mut value);
        Self(value)
    }

    /// What it sets beyond the engine's defaults, a line for each thing; secrets by name only.
    pub fn lines(&self) -> Vec<String> {
        let set = differences(&self.redacted(), &Value::Null, &Value::Null);
        set.iter().map(|set| format!("{}: {}", set.what, set.wanted)).collect()
    }
}

/// Parts of names that suggest a secret value.
const SUSPECT: [&str; 8] = [
    "pass",
    "secret",
    "token",
    "key",
    "credential",
    "jaas",
    "auth",
    "user_info",
];

/// Endings of names whose values say where a secret is, or how it is used. The images' `CREDENTIALS` are names of files.
const HARMLESS: &str = "name filename file location path dir type class algorithm mechanism mechanisms protocol enable enabled ms \
    seconds bytes size length iterations endpoint_url client_auth client_authentication auth_login_config \
    ssl_key_credentials ssl_keystore_credentials ssl_truststore_credentials";

/// Whether the name of an environment variable or label suggests a secret.
pub fn is_suspect(name: &str) -> bool {
    let name = name.to_ascii_lowercase().replace(['.', '-'], "_");
    let ends_in = |end: &str| name.strip_suffix(end).is_some_and(|rest| rest.ends_with('_'));
    // A line of a script may have a secret anywhere.
    if !name.contains(char::is_whitespace) && HARMLESS.split_whitespace().any(ends_in) {
        return false;
    }
    let name = ["authorizer", "authors", "sasl_oauthbearer_"]
        .iter()
        .fold(name, |name, word| name.replace(word, "_"));
    SUSPECT.iter().any(|word| name.contains(word))
}
