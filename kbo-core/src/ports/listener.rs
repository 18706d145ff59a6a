//! The listeners of a node's Kafka and the certificates they present.

use serde::{Deserialize, Serialize};

/// A listener from the node's configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListenerFacts {
    /// Name, such as `SASL_SSL` or `CONTROLLER`.
    pub name: String,
    /// Security protocol: `PLAINTEXT`, `SSL`, `SASL_PLAINTEXT` or `SASL_SSL`.
    pub protocol: String,
    /// Host name for clients: from `advertised.listeners`, for controllers from the list of voters, else the bound
    /// address. `None` if it listens on all interfaces.
    pub host: Option<String>,
    /// TCP port of the listener.
    pub port: u16,
    /// Whether it is a controller listener.
    pub controller: bool,
    /// Whether the other nodes of the cluster must present a certificate there (`ssl.client.auth`).
    pub mutual_tls: bool,
    /// Result of a TLS handshake; `None` for a listener without TLS, or if no handshake was requested.
    pub shown: Option<Shown>,
}

impl ListenerFacts {
    /// Whether its protocol is `SSL` or `SASL_SSL`.
    pub fn has_tls(&self) -> bool {
        matches!(self.protocol.as_str(), "SSL" | "SASL_SSL")
    }
}

/// Result of a TLS handshake with a listener. It does not matter here whether the certificate is trusted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Shown {
    /// The certificate chain as received, leaf first, each in DER.
    Chain(Vec<Vec<u8>>),
    /// No certificate was presented, for this reason.
    Nothing(String),
}
