//! `[kafka]`: how to connect to Kafka's listeners.

use std::path::{Path, PathBuf};

use super::ConfigError;
use super::raw::{Raw, RawKafka};
use super::sasl::{Mechanism, UnknownMechanism};
use super::validate::{expand, missing, value};
use crate::ports::login::extensions;

/// How to connect to listeners that require TLS or a login.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Kafka {
    /// `kafka.ca`: PEM file on this machine with the CA certificate.
    pub ca: Option<PathBuf>,
    /// `kafka.cert`: PEM file with the client certificate.
    pub cert: Option<PathBuf>,
    /// `kafka.key`: PEM file with the private key.
    pub key: Option<PathBuf>,
    /// `kafka.key_password_file`: file with the password of the private key.
    pub key_password_file: Option<PathBuf>,
    /// `kafka.verify_hostname`
    pub verify_hostname: bool,
    /// `kafka.sasl_*`
    pub login: Option<Login>,
    /// Set for OAUTHBEARER.
    pub tokens: Option<Tokens>,
    /// `kafka.sasl_extensions`
    pub extensions: Vec<(String, String)>,
    /// `kafka.client_properties`: an absolute path in the container, or a name in the node's configuration directory.
    pub client_properties: Option<String>,
}

/// Credentials for listeners with SASL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Login {
    /// `kafka.sasl_mechanism`; `None` to use one that the listener offers.
    pub mechanism: Option<Mechanism>,
    /// `kafka.sasl_username`
    pub username: String,
    /// `kafka.sasl_password_file`: file with the password.
    pub password_file: PathBuf,
}

/// Where the tokens for OAUTHBEARER come from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Tokens {
    /// `kafka.sasl_token_url`, with `kafka.sasl_scope`. [`Kafka::login`] has the client credentials.
    Endpoint(String, Option<String>),
    /// `kafka.sasl_token_command`
    Command(String),
}

pub(super) fn kafka(raw: &Raw, home: Option<&Path>) -> Result<Kafka, ConfigError> {
    let kafka = &raw.kafka;
    if kafka.cert.is_some() != kafka.key.is_some() {
        let (there, lacking) = if kafka.cert.is_some() {
            ("cert", "kafka.key")
        } else {
            ("key", "kafka.cert")
        };
        return Err(missing(lacking, &format!("both cert and key, or remove kafka.{there}")));
    }
    let path = |path: &Option<PathBuf>| path.as_deref().map(|path| expand(path, home));
    Ok(Kafka {
        ca: path(&kafka.ca),
        cert: path(&kafka.cert),
        key: path(&kafka.key),
        key_password_file: path(&kafka.key_password_file),
        verify_hostname: kafka.verify_hostname.unwrap_or(true),
        tokens: tokens(kafka)?,
        login: login(raw, home)?,
        extensions: extensions(kafka.sasl_extensions.as_deref().unwrap_or_default()).ok_or_else(|| {
            value(
                "kafka.sasl_extensions",
                "its value",
                "an extension has no value",
                "\"NAME=VALUE,NAME=VALUE\"",
            )
        })?,
        client_properties: client_properties(kafka.client_properties.as_deref())?,
    })
}

fn tokens(kafka: &RawKafka) -> Result<Option<Tokens>, ConfigError> {
    let is_oauth = kafka
        .sasl_mechanism
        .as_deref()
        .map(|name| name.parse() == Ok(Mechanism::OAuthBearer));
    let has_user = kafka.sasl_username.is_some();
    let tokens = match (&kafka.sasl_token_url, &kafka.sasl_token_command) {
        (Some(url), None) if has_user => Tokens::Endpoint(url.clone(), kafka.sasl_scope.clone()),
        (Some(_), None) => {
            return Err(missing(
                "kafka.sasl_username",
                "the client's id there, and its secret in sasl_password_file",
            ));
        }
        (None, Some(command)) if !has_user => Tokens::Command(command.clone()),
        (_, Some(_)) => {
            let why = "it replaces sasl_username and sasl_token_url";
            return Err(value(
                "kafka.sasl_token_command",
                "its value",
                why,
                "either the command or those",
            ));
        }
        (None, None) if is_oauth == Some(true) || kafka.sasl_scope.is_some() || kafka.sasl_extensions.is_some() => {
            return Err(missing("kafka.sasl_token_url", "sasl_token_url or sasl_token_command"));
        }
        (None, None) => return Ok(None),
    };
    match &kafka.sasl_mechanism {
        Some(name) if is_oauth == Some(false) => {
            Err(value("kafka.sasl_mechanism", name, "it takes no tokens", "OAUTHBEARER"))
        }
        _ => Ok(Some(tokens)),
    }
}

fn login(raw: &Raw, home: Option<&Path>) -> Result<Option<Login>, ConfigError> {
    let kafka = &raw.kafka;
    let mechanism = match kafka.sasl_mechanism.as_deref() {
        None => None,
        Some(name) => Some(name.parse().map_err(|UnknownMechanism| {
            let why = "not a mechanism that kbo supports";
            value(
                "kafka.sasl_mechanism",
                name,
                why,
                "PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER",
            )
        })?),
    };
    let both = "both sasl_username and sasl_password_file";
    match (&kafka.sasl_username, &kafka.sasl_password_file) {
        (Some(username), Some(file)) => {
            if username.is_empty() {
                return Err(value(
                    "kafka.sasl_username",
                    "\"\"",
                    "the name must not be empty",
                    "the user's name",
                ));
            }
            Ok(Some(Login {
                mechanism,
                username: username.clone(),
                password_file: expand(file, home),
            }))
        }
        (Some(_), None) => Err(missing("kafka.sasl_password_file", both)),
        (None, Some(_)) => Err(missing("kafka.sasl_username", both)),
        (None, None) if mechanism.is_some() && kafka.sasl_token_command.is_none() => {
            Err(missing("kafka.sasl_username", both))
        }
        (None, None) => Ok(None),
    }
}

fn client_properties(text: Option<&str>) -> Result<Option<String>, ConfigError> {
    let Some(text) = text else { return Ok(None) };
    if text.is_empty() || text.split('/').any(|part| part == "..") {
        let what = "an absolute path in the container, or a name in the node's configuration directory";
        return Err(value(
            "kafka.client_properties",
            format!("{text:?}"),
            "a path that is empty or contains `..`",
            what,
        ));
    }
    Ok(Some(text.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::super::raw::RawKafka;
    use super::*;

    fn read(kafka: RawKafka) -> Result<Kafka, String> {
        let raw = Raw {
            kafka,
            ..Raw::default()
        };
        super::kafka(&raw, Some(Path::new("/home/kbo"))).map_err(|error| error.to_string())
    }

    #[test]
    fn a_login_is_a_user_and_a_password_file() {
        let raw = RawKafka {
            sasl_mechanism: Some("scram-sha-256".to_owned()),
            sasl_username: Some("kbo".to_owned()),
            sasl_password_file: Some("~/kbo.password".into()),
            ..RawKafka::default()
        };
        let login = read(raw.clone()).unwrap().login.unwrap();
        assert_eq!(login.mechanism, Some(Mechanism::ScramSha256));
        assert_eq!(login.password_file, Path::new("/home/kbo/kbo.password"));
        let lacking = |change: fn(&mut RawKafka)| {
            let mut raw = raw.clone();
            change(&mut raw);
            read(raw).unwrap_err()
        };
        assert!(lacking(|raw| raw.sasl_username = None).contains("kafka.sasl_username"));
        assert!(lacking(|raw| raw.sasl_password_file = None).contains("kafka.sasl_password_file"));
        let mechanism_alone = lacking(|raw| (raw.sasl_username, raw.sasl_password_file) = (None, None));
        assert!(mechanism_alone.contains("kafka.sasl_username"));
        let gssapi = lacking(|raw| raw.sasl_mechanism = Some("GSSAPI".to_owned()));
        assert!(
            gssapi.contains("GSSAPI") && gssapi.contains("SCRAM-SHA-512"),
            "{gssapi}"
        );
    }

    #[test]
    fn client_properties_lead_nowhere_else() {
        let with = |text: &str| {
            read(RawKafka {
                client_properties: Some(text.to_owned()),
                ..RawKafka::default()
            })
        };
        for good in [
            "client.properties",
            "tools/admin.properties",
            "/etc/kafka/client.properties",
        ] {
            assert_eq!(with(good).unwrap().client_properties.as_deref(), Some(good));
        }
        for bad in ["", "../client.properties", "/etc/../x"] {
            assert!(with(bad).unwrap_err().contains("kafka.client_properties"), "{bad}");
        }
    }
}
