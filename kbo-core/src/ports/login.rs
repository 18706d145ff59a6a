//! What kbo logs in to Kafka with. Like [`endpoints`](super::endpoints), these types serialise their secrets.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::endpoints::exposed;
use super::node::NodeError;
use crate::config::sasl::Mechanism;
use crate::secret::Secret;

/// Credentials for listeners with SASL.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sasl {
    /// Mechanisms that these credentials are valid for, the best first.
    pub mechanisms: Vec<Mechanism>,
    /// What the broker checks.
    pub proof: Proof,
    /// Whether a mechanism that [exposes the secret](Mechanism::exposes_secret) may be used without TLS.
    pub in_clear: bool,
}

/// What shows who the client is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Proof {
    /// A user's name and password.
    Password(String, #[serde(serialize_with = "exposed")] Secret),
    /// A token, with the extensions that the broker wants beside it.
    Token(TokenSource, Vec<(String, String)>),
}

/// Where a token comes from. Sources that run a command or read a file cannot be deserialised, so no node can name one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TokenSource {
    /// It is known already.
    Given(#[serde(serialize_with = "exposed")] Secret),
    /// An OIDC server issues it.
    Provider(Box<ClientCredentials>),
    /// The client writes an unsigned one with these claims, which brokers for development accept.
    Unsecured(serde_json::Map<String, serde_json::Value>),
    /// The central machine sends it with each request, because it has the command.
    Centre,
    /// A shell command prints it.
    #[serde(skip)]
    Command(String),
    /// Another program keeps it up to date in this file.
    #[serde(skip)]
    File(PathBuf),
    /// It is signed with an access key of AWS.
    #[serde(skip)]
    MskIam(MskIam),
}

/// A request for a token (RFC 6749, section 4.4).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientCredentials {
    /// The token endpoint.
    pub url: String,
    /// The client's name there.
    pub id: String,
    /// Its password.
    #[serde(serialize_with = "exposed")]
    pub secret: Secret,
    /// Further fields of the request, such as `scope`.
    pub fields: Vec<(String, String)>,
    /// The authorities that the endpoint's certificate is checked with, as PEM; `None` for those of the system.
    pub authorities: Option<String>,
    /// Whether those of the system count beside them.
    pub trusts_system: bool,
    /// Whether that certificate must contain the host name.
    pub verify_hostname: bool,
}

/// The login of Amazon MSK.
#[derive(Debug, Clone, Eq)]
pub struct MskIam {
    /// The region of the brokers; `None` until their address is known.
    pub region: Option<String>,
    /// The profile of the key, unless it is found as usual.
    pub profile: Option<String>,
    /// Finds the key.
    pub keys: AwsKeyFinder,
}

impl PartialEq for MskIam {
    fn eq(&self, other: &Self) -> bool {
        (&self.region, &self.profile) == (&other.region, &other.profile)
    }
}

/// Finds the access key of a profile, or the usual one. It blocks.
pub type AwsKeyFinder = fn(Option<&str>) -> Result<AwsKey, NodeError>;

/// An access key of AWS.
#[derive(Debug, Clone)]
pub struct AwsKey {
    /// Its public part.
    pub id: String,
    /// Its secret part.
    pub secret: Secret,
    /// The session of a temporary key.
    pub session: Option<Secret>,
}

impl Sasl {
    /// A password for `mechanism`; `None` for any that the listener offers. If PLAIN is asked for, it is also used without TLS.
    pub fn new(mechanism: Option<Mechanism>, username: String, password: Secret) -> Self {
        Self {
            mechanisms: mechanism.map_or(Mechanism::WITH_PASSWORD.to_vec(), |one| vec![one]),
            proof: Proof::Password(username, password),
            in_clear: mechanism == Some(Mechanism::Plain),
        }
    }

    /// Tokens that are also sent without TLS.
    pub fn of_tokens(source: TokenSource, extensions: Vec<(String, String)>) -> Self {
        Self {
            mechanisms: vec![Mechanism::OAuthBearer],
            proof: Proof::Token(source, extensions),
            in_clear: true,
        }
    }

    /// The mechanisms that may be used on a listener.
    pub fn suitable(&self, is_encrypted: bool) -> Vec<Mechanism> {
        let suits = |mechanism: &&Mechanism| is_encrypted || self.in_clear || !mechanism.exposes_secret();
        self.mechanisms.iter().filter(suits).copied().collect()
    }

    /// Where its tokens come from, if it has any.
    pub fn tokens(&mut self) -> Option<&mut TokenSource> {
        match &mut self.proof {
            Proof::Token(source, _) => Some(source),
            Proof::Password(..) => None,
        }
    }
}

/// Reads extensions as librdkafka takes them: `logicalCluster=lkc-1,identityPoolId=pool-2`. `None` if one has no `=`.
pub fn extensions(text: &str) -> Option<Vec<(String, String)>> {
    let pairs = text.split(',').map(str::trim).filter(|pair| !pair.is_empty());
    pairs
        .map(|pair| {
            pair.split_once('=')
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
        })
        .collect()
}
