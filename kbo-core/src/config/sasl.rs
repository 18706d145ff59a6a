//! The SASL mechanisms with which kbo logs in to Kafka.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// A SASL mechanism that kbo supports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mechanism {
    /// Sends the password itself (RFC 4616).
    #[serde(rename = "PLAIN")]
    Plain,
    /// Proves knowledge of the password without sending it (RFC 7677).
    #[serde(rename = "SCRAM-SHA-256")]
    ScramSha256,
    /// Like SCRAM-SHA-256, with SHA-512.
    #[serde(rename = "SCRAM-SHA-512")]
    ScramSha512,
    /// Sends a token (RFC 7628).
    #[serde(rename = "OAUTHBEARER")]
    OAuthBearer,
}

impl Mechanism {
    /// The mechanisms that take a password, strongest first.
    pub const WITH_PASSWORD: [Self; 3] = [Self::ScramSha512, Self::ScramSha256, Self::Plain];

    /// Name of the mechanism in SASL.
    pub fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::ScramSha256 => "SCRAM-SHA-256",
            Self::ScramSha512 => "SCRAM-SHA-512",
            Self::OAuthBearer => "OAUTHBEARER",
        }
    }

    /// Whether whoever reads the exchange could log in too.
    pub fn exposes_secret(self) -> bool {
        matches!(self, Self::Plain | Self::OAuthBearer)
    }
}

impl fmt::Display for Mechanism {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The name of a mechanism that kbo does not support.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UnknownMechanism;

impl FromStr for Mechanism {
    type Err = UnknownMechanism;

    fn from_str(text: &str) -> Result<Self, UnknownMechanism> {
        let known = Self::WITH_PASSWORD
            .into_iter()
            .chain([Self::OAuthBearer])
            .find(|known| known.name().eq_ignore_ascii_case(text));
        known.ok_or(UnknownMechanism)
    }
}
