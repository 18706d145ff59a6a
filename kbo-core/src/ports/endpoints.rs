//! How a client gets into a cluster.
//!
//! Unlike all other types, these serialise their secrets, because an agent sends them to the central machine. They belong into no journal
//! and no report.

use serde::{Deserialize, Serialize, Serializer};

use crate::config::sasl::Mechanism;
use crate::ports::node::NodeError;
use crate::secret::Secret;

/// The listeners of a broker, as a client on another machine would use them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientEndpoints {
    /// The id in the broker's log dirs. From another machine, an address such as `localhost:9092` may lead to another cluster.
    pub cluster_id: Option<String>,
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

/// Credentials for listeners with SASL.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sasl {
    /// Mechanisms that these credentials are valid for, the best first.
    pub mechanisms: Vec<Mechanism>,
    /// The name with which to log in.
    pub username: String,
    /// Password of the user.
    #[serde(serialize_with = "exposed")]
    pub password: Secret,
    /// Whether PLAIN may be used without TLS, which exposes the password on the network.
    pub plain_in_clear: bool,
}

impl Sasl {
    /// Creates credentials for `mechanism`; `None` for any mechanism that the listener offers. If PLAIN is requested
    /// explicitly, it is also used without TLS.
    pub fn new(mechanism: Option<Mechanism>, username: String, password: Secret) -> Self {
        let mechanisms = match mechanism {
            Some(one) => vec![one],
            None => vec![Mechanism::ScramSha512, Mechanism::ScramSha256, Mechanism::Plain],
        };
        Self {
            plain_in_clear: mechanism == Some(Mechanism::Plain),
            mechanisms,
            username,
            password,
        }
    }

    /// The mechanisms that may be used on a listener.
    pub fn suitable(&self, is_encrypted: bool) -> Vec<Mechanism> {
        let plain = is_encrypted || self.plain_in_clear;
        let suits = |mechanism: &&Mechanism| **mechanism != Mechanism::Plain || plain;
        self.mechanisms.iter().filter(suits).copied().collect()
    }
}

fn exposed<S: Serializer>(secret: &Secret, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(secret.expose())
}
