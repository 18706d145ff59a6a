//! SASL logins with PLAIN (RFC 4616), SCRAM and OAUTHBEARER (RFC 7628), through Kafka's SaslHandshake and SaslAuthenticate requests.
//!
//! A KRaft broker accepts connections only after it has published the metadata with its SCRAM users. So if it rejects
//! credentials, they are wrong, even directly after a start. A controller may not know the users before its quorum has
//! a leader, but callers that wait for a quorum ignore such errors.

mod msk;
mod oidc;
mod scram;
pub mod token;

use bytes::Bytes;
#[cfg(feature = "fuzzing")]
pub(crate) use fuzzing::read_server;
use kafka_protocol::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};
use kafka_protocol::protocol::StrBytes;
use kbo_core::config::Mechanism;
use kbo_core::ports::login::{Proof, Sasl, TokenSource};
use kbo_core::ports::node::{Cause, NodeError, NodeErrorKind};
use kbo_core::secret::{REDACTED, Secret};
use scram::{Rejected, Scram};
use zeroize::Zeroizing;

use super::connection::{ClientError, Connection, refusal};
use super::messages::{ApiRequest, SaslAuthenticated, SaslOffer};

const UNSUPPORTED_SASL_MECHANISM: i16 = 33;
const SASL_AUTHENTICATION_FAILED: i16 = 58;

/// Maximum size of a login message in bytes. Normal ones have a few hundred.
const LONGEST: u32 = 64 * 1024;

/// Why a login failed.
enum Denied {
    /// The server rejected the credentials. Those for another mechanism may still be valid.
    Credentials(ClientError),
    /// Any other reason.
    Other(ClientError),
}

impl From<ClientError> for Denied {
    fn from(error: ClientError) -> Self {
        Self::Other(error)
    }
}

/// Logs in on a connection from `open`. Tries all suitable mechanisms that the listener offers, the best first, each on
/// a new connection.
pub(crate) fn log_in(
    open: impl Fn() -> Result<Connection, ClientError>,
    sasl: &Sasl,
    is_encrypted: bool,
) -> Result<Connection, ClientError> {
    let suitable = sasl.suitable(is_encrypted);
    if suitable.is_empty() {
        // Requesting a mechanism reveals no credentials, and the answer lists the mechanisms that the server offers.
        let offer = shake_hands(&mut open()?, Mechanism::Plain)?;
        return Err(not_offered(&suitable, &offer.mechanisms, sasl, is_encrypted));
    }
    let mut offered: Option<Vec<String>> = None;
    let mut tried = Vec::new();
    let mut denied = None;
    for &mechanism in &suitable {
        if offered
            .as_ref()
            .is_some_and(|offered| !offered.iter().any(|name| name == mechanism.name()))
        {
            continue;
        }
        // Kafka closes a connection after it has rejected something.
        let mut connection = open()?;
        let offer = shake_hands(&mut connection, mechanism)?;
        let is_agreed = offer.error == 0;
        if !is_agreed || !offer.mechanisms.is_empty() {
            offered = Some(offer.mechanisms);
        }
        if !is_agreed {
            continue;
        }
        tried.push(mechanism.name());
        let whose = |error| match error {
            ClientError::Failed(mut error) => {
                error.message = match &sasl.proof {
                    Proof::Password(user, _) => format!("{} as user {user}: {}", tried.join(", "), error.message),
                    Proof::Token(..) => format!("{mechanism}: {}", error.message),
                };
                ClientError::Failed(error)
            }
            other => other,
        };
        let conversed = match &sasl.proof {
            Proof::Password(user, password) => converse(&mut connection, mechanism, user, password),
            Proof::Token(source, extensions) => present(&mut connection, source, extensions),
        };
        match conversed {
            Ok(()) => {
                connection.mechanism = Some(mechanism);
                return Ok(connection);
            }
            Err(Denied::Other(error)) => return Err(whose(error)),
            Err(Denied::Credentials(error)) => denied = Some(whose(error)),
        }
    }
    Err(denied.unwrap_or_else(|| not_offered(&suitable, &offered.unwrap_or_default(), sasl, is_encrypted)))
}

/// Requests a mechanism.
fn shake_hands(connection: &mut Connection, mechanism: Mechanism) -> Result<SaslOffer, ClientError> {
    let request = SaslHandshakeRequest::default().with_mechanism(StrBytes::from_static_str(mechanism.name()));
    let body = connection.call_for(LONGEST, SaslHandshakeRequest::VERSIONS.max, &request)?;
    let offer = SaslOffer::decode(&body)?;
    match offer.error {
        0 | UNSUPPORTED_SASL_MECHANISM => Ok(offer),
        code => Err(refusal("SaslHandshake", code, None)),
    }
}

fn converse(connection: &mut Connection, mechanism: Mechanism, user: &str, password: &Secret) -> Result<(), Denied> {
    let Some(scram) = Scram::begin(mechanism, user).map_err(rejected)? else {
        if user.contains('\0') || password.expose().contains('\0') {
            return Err(refused("user name and password must not contain a NUL".to_owned()).into());
        }
        return authenticate(connection, ["", user, password.expose()].join("\0"), password).map(drop);
    };
    let first = authenticate(connection, scram.first(), password)?;
    let proof = scram.answer(&first, password).map_err(rejected)?;
    let last = authenticate(connection, proof.message.clone(), password)?;
    proof.verify(&last).map_err(rejected)
}

/// The broker answers a good token with nothing, and a bad one with its reason.
fn present(connection: &mut Connection, source: &TokenSource, extensions: &[(String, String)]) -> Result<(), Denied> {
    let token = token::current(source).map_err(|error| match error {
        ClientError::Failed(error) => error.caused_by(Cause::NoValidToken).into(),
        other => other,
    })?;
    let extensions = String::from_iter(extensions.iter().map(|(name, value)| format!("{name}={value}\x01")));
    let message = ["n,,\x01auth=Bearer ", token.expose(), "\x01", &extensions, "\x01"].concat();
    let why = match authenticate(connection, message, &token) {
        Ok(answer) if answer.is_empty() => return Ok(()),
        Ok(answer) => format!(
            "it refused the token{}",
            said(Some(&String::from_utf8_lossy(&answer)), &token)
        ),
        Err(Denied::Credentials(error)) => error.to_string(),
        Err(other) => return Err(other),
    };
    // One that was accepted before may have been revoked, or signed with a key that has expired.
    if token::forget(source, &token) {
        return Err(ClientError::NotYet(why).into());
    }
    let error = NodeError::new(NodeErrorKind::Refused, why).caused_by(Cause::NoValidToken);
    Err(Denied::Credentials(
        error
            .hint("check the scope, the audience and the extensions; the broker's log has the reason")
            .into(),
    ))
}

/// Sends one message, which may have this secret, and returns the answer.
fn authenticate(connection: &mut Connection, message: String, secret: &Secret) -> Result<Vec<u8>, Denied> {
    let message = Zeroizing::new(message.into_bytes());
    let request = SaslAuthenticateRequest::default().with_auth_bytes(Bytes::from_owner(message));
    let body = connection.call_for(LONGEST, SaslAuthenticateRequest::VERSIONS.max, &request)?;
    let answer = SaslAuthenticated::decode(&body).map_err(ClientError::from)?;
    match answer.error {
        0 => Ok(answer.bytes),
        SASL_AUTHENTICATION_FAILED => Err(Denied::Credentials(refused(format!(
            "it refused the credentials{}",
            said(answer.message.as_deref(), secret)
        )))),
        code => Err(refusal("SaslAuthenticate", code, None).into()),
    }
}

/// The server's error message without anything that must not be repeated, such as the password.
fn said(message: Option<&str>, secret: &Secret) -> String {
    let Some(message) = message.filter(|message| !message.is_empty()) else {
        return String::new();
    };
    let password = secret.expose();
    let message = if password.is_empty() {
        message.to_owned()
    } else {
        message.replace(password, REDACTED)
    };
    let plain: String = message.chars().filter(|c| !c.is_control()).take(200).collect();
    format!(": {plain}")
}

fn rejected(why: Rejected) -> Denied {
    match why {
        Rejected::ByServer(error) => {
            let plain: String = error.chars().filter(|c| !c.is_control()).take(100).collect();
            Denied::Credentials(refused(format!("it refused the credentials: {plain}")))
        }
        Rejected::Server(what) => Denied::Other(ClientError::Failed(
            NodeError::new(NodeErrorKind::Refused, format!("its answer cannot be trusted: {what}"))
                .hint("a service other than the node's Kafka may be answering there"),
        )),
        Rejected::Library => Denied::Other(ClientError::Failed(NodeError::new(
            NodeErrorKind::State,
            "the cryptographic library failed",
        ))),
    }
}

fn refused(message: String) -> ClientError {
    ClientError::Failed(NodeError::new(NodeErrorKind::Refused, message).hint(CREDENTIALS))
}

/// Hint for missing or invalid credentials.
pub(crate) const CREDENTIALS: &str = "set `sasl_username` and `sasl_password_file` in `[kafka]` of kbo.toml, \
     or put the user and password into a client.properties in the node's configuration directory";

/// The same for a listener that only takes tokens.
pub(crate) const TOKENS: &str = "set `sasl_token_url` with a user and a password, or `sasl_token_command`, in `[kafka]` of kbo.toml, \
    or put a client.properties with OAUTHBEARER into the node's configuration directory";

/// The error of a listener that offers these mechanisms, if kbo can use none of them.
pub(crate) fn unsupported(offered: &[String]) -> Option<NodeError> {
    if offered.is_empty() || offered.iter().any(|name| name.parse::<Mechanism>().is_ok()) {
        return None;
    }
    let text = format!(
        "it offers only {} for SASL, with which kbo cannot log in",
        offered.join(", ")
    );
    let hint =
        "add a listener with PLAIN, SCRAM or OAUTHBEARER, or one without SASL, such as SSL with client certificates";
    Some(
        NodeError::new(NodeErrorKind::Refused, text)
            .caused_by(Cause::UnsupportedMechanism)
            .hint(hint),
    )
}

fn not_offered(suitable: &[Mechanism], offered: &[String], sasl: &Sasl, is_encrypted: bool) -> ClientError {
    let ours: Vec<&str> = suitable.iter().map(|mechanism| mechanism.name()).collect();
    let theirs: Vec<String> = offered
        .iter()
        .take(10)
        .map(|name| name.chars().filter(|c| !c.is_control()).take(40).collect())
        .collect();
    if let Some(error) = unsupported(&theirs) {
        return ClientError::Failed(error);
    }
    let theirs = if theirs.is_empty() {
        "nothing".to_owned()
    } else {
        theirs.join(", ")
    };
    if ours.is_empty() && matches!(sasl.proof, Proof::Token(..)) {
        let text = "kbo only has the broker's own token, which it does not send without TLS";
        return NodeError::new(NodeErrorKind::Refused, text)
            .caused_by(Cause::NoValidToken)
            .hint(TOKENS)
            .into();
    }
    let text = if ours.is_empty() {
        format!("it offers {theirs} for SASL, but kbo only has a user for PLAIN, which it does not use without TLS")
    } else {
        format!("it offers {theirs} for SASL, not {}", ours.join(" or "))
    };
    let withheld = sasl.mechanisms.contains(&Mechanism::Plain) && !suitable.contains(&Mechanism::Plain);
    let only_plain = !is_encrypted && withheld && offered.iter().any(|name| name == "PLAIN");
    ClientError::Failed(NodeError::new(NodeErrorKind::Refused, text).hint(if only_plain {
        "PLAIN without TLS exposes the password: kbo uses it only with `sasl_mechanism = \"PLAIN\"` and a user in `[kafka]` \
         of kbo.toml, or with a client.properties that has security.protocol=SASL_PLAINTEXT"
    } else {
        CREDENTIALS
    }))
}

#[cfg(feature = "fuzzing")]
mod fuzzing {
    use super::*;

    /// For the fuzz targets: processes `data` as a server's messages during a login.
    pub(crate) fn read_server(data: &[u8]) {
        drop(SaslOffer::decode(data));
        drop(SaslAuthenticated::decode(data));
        for mechanism in [Mechanism::ScramSha256, Mechanism::ScramSha512] {
            let Some(scram) = Scram::with_nonce(mechanism, "u", "n".to_owned()) else {
                continue;
            };
            if let Ok(proof) = scram.answer(data, &Secret::new("p")) {
                drop(proof.verify(data));
            }
        }
    }
}
