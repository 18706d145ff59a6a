//! How a client gets into a cluster.
//!
//! Unlike all other types, these serialise their secrets, because an agent sends them to the central machine. They belong into no journal
//! and no report.

use serde::{Deserialize, Serialize, Serializer};

use super::login::Sasl;
use crate::ports::node::NodeError;
use crate::secret::Secret;

/// The listeners of a broker, as a client on another machine would use them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientEndpoints {
    /// The id in the broker's log dirs. From another machine, an address such as `localhost:9092` may lead to another cluster.
    pub cluster_id: Option<String>,
    /// `host:port` of each listener, also of those for which the node has no credentials.
    pub addresses: Vec<String>,
    /// Each listener, the best first, or why it cannot be used.
    pub listeners: Vec<Result<ClientEndpoint, NodeError>>,
}

/// A listener with its credentials.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientEndpoint {
    /// `host:port`
    pub address: String,
    /// Set if it uses TLS.
    pub tls: Option<Trust>,
    /// Set if it uses SASL.
    pub sasl: Option<Sasl>,
}

impl ClientEndpoint {
    /// A listener without TLS and passwords.
    pub fn open(address: String) -> Self {
        Self {
            address,
            tls: None,
            sasl: None,
        }
    }
}

/// Settings for TLS.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trust {
    /// Trusted authorities as PEM; `None` for those of the system.
    pub authorities: Option<String>,
    /// Whether a broker's certificate must contain its host name.
    pub verify_hostname: bool,
    /// Whether any certificate is accepted, as a client's file can ask.
    pub trusts_all: bool,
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

pub(super) fn exposed<S: Serializer>(secret: &Secret, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(secret.expose())
}
