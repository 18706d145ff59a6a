//! Gets the tokens for OAUTHBEARER, and new ones before they expire.
//!
//! No connection is used for longer than a minute, so none has to log in a second time.

use std::process::Stdio;
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jiff::Timestamp;
use kbo_core::ports::login::{Proof, Sasl, TokenSource};
use kbo_core::ports::node::{NodeError, NodeErrorKind};
use kbo_core::secret::Secret;
use parking_lot::Mutex;
use reqwest::Url;
use serde_json::{Map, Value, json};
use zeroize::Zeroizing;

use super::{msk, oidc};
use crate::client::ClientError;

/// The lifetime of a token that does not tell its own.
const UNTOLD: Duration = Duration::from_secs(120);
/// Time for a command, which may ask a server or a person.
const COMMAND: Duration = Duration::from_secs(60);
/// Most bytes of a token. Kafka takes no longer login by default.
pub(super) const LONGEST: usize = 512 << 10;

pub(super) struct Token {
    text: Secret,
    issued: Instant,
    lifetime: Duration,
}

/// The last token of each source. The lock also keeps several connections from asking at once.
static KNOWN: Mutex<Vec<(TokenSource, Token)>> = Mutex::new(vec![]);
static OF_THE_CENTRE: Mutex<Option<Result<Secret, NodeError>>> = Mutex::new(None);

impl Token {
    /// `lifetime` counts unless the token names an earlier end. `what` has made the text.
    pub(super) fn new(text: &str, lifetime: Option<Duration>, what: &str) -> Result<Self, ClientError> {
        let text = text.trim();
        if text.is_empty() || text.len() > LONGEST || !text.bytes().all(|byte| byte.is_ascii_graphic()) {
            let error = NodeError::new(NodeErrorKind::Refused, format!("{what} gives no token"));
            return Err(error
                .hint("a token is one word, without `Bearer` and without JSON around it")
                .into());
        }
        Ok(Self {
            text: Secret::new(text),
            issued: Instant::now(),
            lifetime: lifetime.into_iter().chain(left_of(text)).min().unwrap_or(UNTOLD),
        })
    }
}

/// The time until a JWT expires.
fn left_of(jwt: &str) -> Option<Duration> {
    let claims: Value = serde_json::from_slice(&URL_SAFE_NO_PAD.decode(jwt.split('.').nth(1)?).ok()?).ok()?;
    let left = claims["exp"].as_f64()? - Timestamp::now().as_duration().as_secs_f64();
    Duration::try_from_secs_f64(left.max(0.0)).ok()
}

/// A token that has at least half of its lifetime left, or a valid one if the source is away. Blocks.
///
/// # Errors
/// Fails with the source and its reason, but never with what it has printed.
pub fn current(source: &TokenSource) -> Result<Secret, ClientError> {
    if *source == TokenSource::Centre {
        let missing = || {
            Err(NodeError::new(
                NodeErrorKind::Refused,
                "the central machine has sent no token",
            ))
        };
        return Ok(OF_THE_CENTRE.lock().clone().unwrap_or_else(missing)?);
    }
    let mut known = KNOWN.lock();
    let old = known
        .extract_if(.., |(of, _)| of == source)
        .next()
        .map(|(_, token)| token);
    let token = match old {
        Some(old) if old.issued.elapsed() < old.lifetime / 2 => old,
        Some(old) if old.issued.elapsed() < old.lifetime => issue(source).unwrap_or(old),
        _ => issue(source)?,
    };
    let text = token.text.clone();
    known.push((source.clone(), token));
    Ok(text)
}

/// Asks an OIDC server from the node's own network, because names do not resolve once a thread has entered that of a container. A
/// failure shows at the login, which asks again.
pub(crate) fn ask_ahead(sasl: &Sasl) {
    if let Proof::Token(source @ TokenSource::Provider(credentials), _) = &sasl.proof
        && Url::parse(&credentials.url).is_ok_and(|url| url.domain().is_some_and(|name| name != "localhost"))
    {
        drop(current(source));
    }
}

/// Notes that a broker has refused a token. Returns whether another may do better: this one is not new, or is replaced already.
pub(super) fn forget(source: &TokenSource, refused: &Secret) -> bool {
    let mut known = KNOWN.lock();
    let forgotten = known
        .extract_if(.., |(of, token)| of == source && token.text == *refused)
        .next();
    *source != TokenSource::Centre && forgotten.is_none_or(|(_, token)| token.issued.elapsed() > Duration::from_secs(5))
}

/// Takes what the command on the central machine has given.
pub fn receive(token: Result<Secret, NodeError>) {
    *OF_THE_CENTRE.lock() = Some(token);
}

fn issue(source: &TokenSource) -> Result<Token, ClientError> {
    match source {
        TokenSource::Given(token) => Token::new(token.expose(), None, "the configuration"),
        TokenSource::Provider(credentials) => block_on(oidc::request(credentials))?,
        TokenSource::Unsecured(claims) => Token::new(&unsecured(claims.clone()), None, "the configuration"),
        TokenSource::Command(command) => block_on(run(command))?,
        TokenSource::File(path) => {
            let text = kbo_disk::regular::read_given(path, LONGEST as u64).map(Zeroizing::new);
            let text = text.map_err(|error| failed(format!("cannot read the token in {}: {error}", path.display())))?;
            Token::new(&text, Some(Duration::ZERO), &path.display().to_string())
        }
        TokenSource::MskIam(login) => msk::sign_in(login),
        TokenSource::Centre => Err(failed("the token is not made here".to_owned())),
    }
}

async fn run(command: &str) -> Result<Token, ClientError> {
    const WHAT: &str = "the token command";
    let mut shell = tokio::process::Command::new("sh");
    let shell = shell
        .args(["-c", command])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .kill_on_drop(true);
    let output = match tokio::time::timeout(COMMAND, async { shell.spawn()?.wait_with_output().await }).await {
        Ok(output) => output.map_err(|error| failed(format!("{WHAT} cannot be run: {error}")))?,
        Err(_) => return Err(failed(format!("{WHAT} has not ended in {} s", COMMAND.as_secs()))),
    };
    let printed = Zeroizing::new(output.stdout);
    if !output.status.success() {
        return Err(failed(format!("{WHAT} ended with {}", output.status)));
    }
    Token::new(str::from_utf8(&printed).unwrap_or_default(), None, WHAT)
}

/// A JWT without a signature (RFC 7515, appendix A.5).
fn unsecured(mut claims: Map<String, Value>) -> String {
    let now = Timestamp::now().as_second();
    claims.extend([("iat".to_owned(), json!(now)), ("exp".to_owned(), json!(now + 3600))]);
    let [header, claims] =
        [json!({ "alg": "none" }), claims.into()].map(|part| URL_SAFE_NO_PAD.encode(part.to_string()));
    format!("{header}.{claims}.")
}

/// Works on this thread, which may be in a container's network.
fn block_on<T>(work: impl Future<Output = T>) -> Result<T, ClientError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| failed(format!("cannot ask for a token: {error}")))?;
    let done = runtime.block_on(work);
    runtime.shutdown_background();
    Ok(done)
}

pub(super) fn failed(text: String) -> ClientError {
    NodeError::new(NodeErrorKind::Refused, text).into()
}

#[test]
fn a_token_is_renewed_after_half_its_life_and_outlasts_its_source() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("token");
    let source = TokenSource::Command(format!("cat {}", file.display()));
    let age = |seconds| {
        let mut known = KNOWN.lock();
        known.iter_mut().find(|(of, _)| *of == source).unwrap().1.issued -= Duration::from_secs(seconds);
    };
    let after = |text: &str| {
        std::fs::write(&file, text).unwrap();
        current(&source).map(|token| token.expose().to_owned())
    };
    assert_eq!([after("one\r\n").unwrap(), after("two").unwrap()], ["one", "one"]);
    age(61);
    assert_eq!([after("").unwrap(), after("two").unwrap()], ["one", "two"]);
    age(121);
    let error = after("Bearer hunter2").unwrap_err().to_string();
    assert!(
        error.contains("gives no token") && !error.contains("hunter2"),
        "{error}"
    );
}
