//! How a client gets into a cluster.
//!
//! Unlike all other types, these serialise their secrets, because an agent sends them to the central machine. They belong into no journal
//! and no report.

use serde::{Deserialize, Serialize, Serializer};

use crate::config::sasl::Mechanism;
use crate::secret::Secret;

/// The listeners of a broker, as a client on another machine would use them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientEndpoints {
    /// The id in the broker's log dirs. From another machine, an address such as `localhost:9092` may lead to another cluster.
    pub cluster_id: Option<String>,
    /// Each listener, the best first, or why it cannot be used.
    pub listeners: Vec<Result<ClientEndpoint, String>>,
}

/// A listener with its credentials.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientEndpoint {
    /// `host:port`
    pub address: String,
    /// Set if it uses TLS.
    pub tls: Option<Trust>,
    /// Set if it uses SASL.
    pub sasl: Option<User>,
}

/// Settings for TLS.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trust {
    /// Trusted authorities as PEM; `None` for those of the system.
    pub authorities: Option<String>,
    /// Whether a broker's certificate must contain its host name.
    pub verify_hostname: bool,
    /// The client's own certificate.
    pub identity: Option<KeyPair>,
}

/// A client certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyPair {
    /// The certificate and its chain as PEM.
    pub chain: String,
    /// The private key as PEM, not encrypted.
    #[serde(serialize_with = "exposed")]
    pub key: Secret,
}

/// Credentials for SASL.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct User {
    /// Mechanisms that may be used on this listener, the best first.
    pub mechanisms: Vec<Mechanism>,
    /// The name with which to log in.
    pub name: String,
    /// Password of the user.
    #[serde(serialize_with = "exposed")]
    pub password: Secret,
}

fn exposed<S: Serializer>(secret: &Secret, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(secret.expose())
}
