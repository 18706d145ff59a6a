//! Finds the credentials for a node's listeners.
//!
//! kbo.toml comes first, then the client properties on the node. Most nodes need neither, because the last source is
//! what the node's own Kafka uses for connections to other nodes: its truststore, its keystore, and the user for logins
//! between brokers. Credentials that were configured for clients must be usable, otherwise there is an error. Problems
//! with the server's own credentials are only noted, unless nothing else works.

mod bearer;
mod client_file;
mod librdkafka;
mod own;
mod registry;
mod source;
mod stores;

use std::path::Path;

pub use client_file::{ClientFile, brokers_in};
use kbo_core::config::Mechanism;
use kbo_core::ports::login::{Proof, Sasl};
use kbo_core::ports::node::{Cause, NodeError, NodeErrorKind};
pub use registry::{RegistryLogin, RegistryProof};
use source::Source;

use super::jaas;
use super::listener::{Protocol, client_auth_key};
use super::sasl::{CREDENTIALS, TOKENS, unsupported};
use super::tls::KafkaAccess;
use crate::settings::config::NodeKafkaConfig;
use crate::settings::surroundings::Surroundings;

/// File names for client properties that images and manuals use, the most common first.
const USUAL_NAMES: [&str; 5] = [
    "client.properties",
    "admin.properties",
    "command.properties",
    "client-sasl.properties",
    "client-ssl.properties",
];

/// All sources of credentials for a node.
#[derive(Debug, Clone, Default)]
pub struct Credentials {
    access: KafkaAccess,
    surroundings: Option<Surroundings>,
    client: Option<Source>,
}

/// The credentials for one listener.
#[derive(Debug, Default)]
pub(crate) struct Login {
    /// Settings for TLS.
    pub(crate) tls: Option<KafkaAccess>,
    /// Credentials for SASL.
    pub(crate) sasl: Option<Sasl>,
    /// Problems with the server's own credentials.
    pub(crate) notes: Vec<String>,
    /// Whether nothing was configured for clients, so that a password is the server's own.
    is_servers: bool,
}

impl Login {
    /// The credentials for SASL at one address. The node's own container learns nothing from its own password, even without TLS.
    pub(crate) fn sasl_for(&self, is_own_container: bool) -> Option<Sasl> {
        let mut sasl = self.sasl.clone()?;
        sasl.in_clear |= self.is_servers && is_own_container;
        Some(sasl)
    }
}

/// Uses only the credentials from kbo.toml.
impl From<KafkaAccess> for Credentials {
    fn from(access: KafkaAccess) -> Self {
        Self {
            access,
            ..Self::default()
        }
    }
}

impl Credentials {
    /// Reads the node's client properties: the file named in kbo.toml, otherwise the first file with a common name.
    ///
    /// # Errors
    /// Fails if a file named in kbo.toml cannot be read or does not contain client properties.
    pub fn gather(access: KafkaAccess, surroundings: Surroundings) -> Result<Self, NodeError> {
        let client = match &access.client_properties {
            Some(named) => Some(named_client(named, &surroundings)?),
            None => usual_client(&surroundings)?,
        };
        if let Some(client) = &client {
            tracing::debug!(file = client.what(), "client properties read");
        }
        Ok(Self {
            access,
            surroundings: Some(surroundings),
            client,
        })
    }

    /// Asks for every file that a login may need, so that those are noted which the engine has to provide.
    pub fn touch(&self, config: &NodeKafkaConfig) {
        self.sources(self.server(config, "").as_ref()).for_each(Source::touch);
    }

    /// Checks whether there are sufficient credentials for the listener, without reading any stores.
    ///
    /// # Errors
    /// Describes what is missing and how to configure it.
    pub(crate) fn suffice(
        &self,
        config: &NodeKafkaConfig,
        listener: &str,
        protocol: Protocol,
    ) -> Result<(), NodeError> {
        if protocol.has_sasl()
            && let Some(mut error) = unsupported(&mechanisms(config, listener))
        {
            error.message = format!("listener {listener} ({protocol}): {}", error.message);
            return Err(error);
        }
        let server = self.server(config, listener);
        let lacking = |text: String| NodeError::new(NodeErrorKind::Refused, text).caused_by(Cause::NoCredentials);
        if protocol.has_tls()
            && wants_certificate(config, listener, server.as_ref())?
            && !self.access.has_identity()
            && !self.sources(server.as_ref()).any(Source::has_keystore)
        {
            let text = format!("listener {listener} requires a client certificate (ssl.client.auth=required)");
            return Err(lacking(text).hint(
                "set `ca`, `cert` and `key` in `[kafka]` of kbo.toml, or set the truststore and ssl.keystore.location in a client.properties in the node's \
                 configuration directory",
            ));
        }
        if protocol.has_sasl() && self.sasl(config, listener, protocol)?.is_none() {
            let text = format!("listener {listener} ({protocol}) requires SASL credentials, but there are none");
            let takes_passwords = takes(&mechanisms(config, listener), &Mechanism::WITH_PASSWORD);
            return Err(if takes_passwords {
                lacking(text).hint(CREDENTIALS)
            } else {
                lacking(format!(
                    "listener {listener} ({protocol}) requires a token for OAUTHBEARER, but there is none"
                ))
                .hint(TOKENS)
            });
        }
        Ok(())
    }

    /// Reads the credentials for the listener.
    ///
    /// # Errors
    /// Fails if credentials cannot be read that were configured for clients, or for which there is no alternative.
    pub(crate) fn login(
        &self,
        config: &NodeKafkaConfig,
        listener: &str,
        protocol: Protocol,
    ) -> Result<Login, NodeError> {
        let mut notes = Vec::new();
        let tls = if protocol.has_tls() {
            Some(self.tls(config, listener, &mut notes)?)
        } else {
            None
        };
        let sasl = if protocol.has_sasl() {
            self.sasl(config, listener, protocol)?
        } else {
            None
        };
        let is_servers = self.access.sasl.is_none() && self.client.is_none();
        Ok(Login {
            tls,
            sasl,
            notes,
            is_servers,
        })
    }

    fn server(&self, config: &NodeKafkaConfig, listener: &str) -> Option<Source> {
        let surroundings = self.surroundings.as_ref()?;
        let what = match &config.source {
            Some(path) => path.display().to_string(),
            None => "Kafka's environment".to_owned(),
        };
        let prefix = format!("listener.name.{}.", listener.to_ascii_lowercase());
        let own = own::complete(config.own.clone(), surroundings, listener);
        Some(Source::new(what, own, surroundings.clone()).with_prefix(prefix))
    }

    /// The `security.protocol` of the client properties, in upper case.
    ///
    /// # Errors
    /// Fails if a reference in the value cannot be resolved.
    pub(crate) fn client_protocol(&self) -> Result<Option<String>, NodeError> {
        let Some(client) = &self.client else { return Ok(None) };
        let protocol = client.get("security.protocol")?;
        Ok(protocol.map(|protocol| protocol.to_ascii_uppercase()))
    }

    fn sources<'a>(&'a self, server: Option<&'a Source>) -> impl Iterator<Item = &'a Source> {
        self.client.iter().chain(server)
    }

    fn tls(&self, config: &NodeKafkaConfig, listener: &str, notes: &mut Vec<String>) -> Result<KafkaAccess, NodeError> {
        let server = self.server(config, listener);
        let server = server.as_ref();
        let mut tls = KafkaAccess {
            sasl: None,
            client_properties: None,
            ..self.access.clone()
        };
        if let Some(client) = &self.client {
            tls.verify_hostname &= !client.skips_hostname_check()?;
        }
        if tls.ca_pem.is_none() {
            tls.ca_pem = match &self.client {
                Some(client) => stores::trusted(client)?,
                None => None,
            };
        }
        if tls.ca_pem.is_none()
            && let Some(server) = server
        {
            match stores::trusted(server) {
                Ok(trusted) => {
                    // Client properties for TLS also decide on the check of host names, even if they do not mention it.
                    let theirs = self.client_protocol()?;
                    if trusted.is_some() && !matches!(theirs.as_deref(), Some("SSL" | "SASL_SSL")) {
                        tls.verify_hostname &= !server.skips_hostname_check()?;
                    }
                    tls.ca_pem = trusted;
                }
                Err(error) => notes.push(error.message),
            }
        }
        if !self.access.has_identity() {
            let own = match &self.client {
                Some(client) => stores::identity(client)?,
                None => None,
            };
            let own = match (own, server) {
                (None, Some(server)) => match stores::identity(server) {
                    Ok(own) => own,
                    Err(error) if wants_certificate(config, listener, Some(server))? => return Err(error),
                    Err(error) => {
                        notes.push(error.message);
                        None
                    }
                },
                (own, _) => own,
            };
            if let Some((cert, key)) = own {
                tls.cert_pem = Some(cert);
                tls.key_pem = Some(key);
                tls.key_password = None;
            }
        }
        Ok(tls)
    }

    fn sasl(&self, config: &NodeKafkaConfig, listener: &str, protocol: Protocol) -> Result<Option<Sasl>, NodeError> {
        let offered = mechanisms(config, listener);
        let is_taken = |sasl: &Sasl| match sasl.proof {
            Proof::Password(..) => takes(&offered, &Mechanism::WITH_PASSWORD),
            Proof::Token(..) => takes(&offered, &sasl.mechanisms),
        };
        // On a listener for clients, another login would get around the rights of the configured one.
        let is_of_controllers = config.controller_listener_names.iter().any(|name| name == listener);
        if let Some(sasl) = self
            .access
            .sasl
            .as_ref()
            .filter(|sasl| is_taken(sasl) || !is_of_controllers)
        {
            return Ok(is_taken(sasl).then(|| sasl.clone()));
        }
        if let Some(client) = &self.client {
            let theirs = self.client_protocol()?;
            // A password that was configured for TLS must not be sent without it.
            let fits = match theirs.as_deref() {
                Some("SASL_SSL") => protocol.has_tls(),
                Some("SASL_PLAINTEXT") => true,
                _ => false,
            };
            if fits && let Some(sasl) = of_client(client)?.filter(is_taken) {
                return Ok(Some(Sasl {
                    in_clear: theirs.as_deref() == Some("SASL_PLAINTEXT"),
                    ..sasl
                }));
            }
        }
        match self.server(config, listener) {
            Some(server) => match of_server(&server, config, listener) {
                Ok(Some(sasl)) if is_taken(&sasl) => Ok(Some(sasl)),
                Ok(_) if takes(&offered, &[Mechanism::OAuthBearer]) => bearer::of_server(&server),
                other => other.map(|_| None),
            },
            None => Ok(None),
        }
    }
}

/// Reads the client properties that kbo.toml names.
fn named_client(named: &str, surroundings: &Surroundings) -> Result<Source, NodeError> {
    let path = if Path::new(named).is_absolute() {
        (surroundings.locate)(named)
    } else {
        surroundings.config_dir.as_ref().map(|dir| dir.join(named))
    };
    let Some(path) = path else {
        let text = format!("kafka.client_properties {named} is not mounted in the container");
        return Err(NodeError::new(NodeErrorKind::State, text).hint(
            "mount its directory, or put the file into the node's configuration directory and set only its name",
        ));
    };
    match Source::read(&path, surroundings)? {
        Some(client) if client.has("security.protocol") => Ok(client),
        Some(_) => {
            let text = format!("{} has no security.protocol", path.display());
            Err(NodeError::new(NodeErrorKind::State, text)
                .hint("kafka.client_properties must name a file that Kafka's tools accept as --command-config"))
        }
        None => {
            let text = format!("there is no file {} (kafka.client_properties)", path.display());
            Err(NodeError::new(NodeErrorKind::State, text))
        }
    }
}

fn usual_client(surroundings: &Surroundings) -> Result<Option<Source>, NodeError> {
    let Some(dir) = &surroundings.config_dir else {
        return Ok(None);
    };
    for name in USUAL_NAMES {
        if let Some(client) = Source::read(&dir.join(name), surroundings)?
            && client.has("security.protocol")
        {
            return Ok(Some(client));
        }
    }
    Ok(None)
}

/// The SASL mechanisms of a listener; empty if its settings do not tell. A start script may add to them, so Kafka's default, GSSAPI, counts
/// only if Kerberos is set up.
fn mechanisms(config: &NodeKafkaConfig, listener: &str) -> Vec<String> {
    let prefix = format!("listener.name.{}.", listener.to_ascii_lowercase());
    let get = |key: &str| {
        config
            .own
            .get(&format!("{prefix}{key}"))
            .or_else(|| config.own.get(key))
    };
    let names = get("sasl.enabled.mechanisms").or(get("sasl.kerberos.service.name").map(|_| "GSSAPI"));
    let names = names.filter(|names| !names.contains('$')).into_iter();
    let names = names.flat_map(|names| names.split(',')).map(str::trim);
    names.filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

/// Whether a listener with these [`mechanisms`] may take one of `ours`.
fn takes(offered: &[String], ours: &[Mechanism]) -> bool {
    offered.is_empty()
        || offered
            .iter()
            .any(|name| name.parse().is_ok_and(|one| ours.contains(&one)))
}

/// Whether a listener requires a client certificate.
fn wants_certificate(config: &NodeKafkaConfig, listener: &str, server: Option<&Source>) -> Result<bool, NodeError> {
    let (Some(server), Some(key)) = (server, client_auth_key(config, listener)) else {
        return Ok(false);
    };
    let value = server.get(&key)?;
    Ok(value.is_some_and(|value| value.eq_ignore_ascii_case("required")))
}

fn of_client(client: &Source) -> Result<Option<Sasl>, NodeError> {
    const KEY: &str = "sasl.jaas.config";
    let Some(text) = client.get(KEY)? else { return Ok(None) };
    let mechanism = match client.get("sasl.mechanism")? {
        None => None,
        Some(name) => match name.parse() {
            Ok(known) => Some(known),
            Err(_) => {
                let text = format!(
                    "sasl.mechanism in {} is {}, which kbo does not support",
                    client.what(),
                    *name
                );
                return Err(NodeError::new(NodeErrorKind::State, text).hint(CREDENTIALS));
            }
        },
    };
    if mechanism == Some(Mechanism::OAuthBearer) {
        let jaas = jaas::parse(&text).map_err(|why| unreadable(client, KEY, why))?;
        return bearer::of_node(client, &jaas, "");
    }
    let found = of_jaas(&text, mechanism).map_err(|why| unreadable(client, KEY, why))?;
    found
        .ok_or_else(|| unreadable(client, KEY, "it has no username and password"))
        .map(Some)
}

/// The credentials with which the node's Kafka logs in to other nodes. The mechanism that it uses for this comes first,
/// then all others that have a user. `in_clear` is false, because nobody has agreed to send this password without
/// TLS.
fn of_server(server: &Source, config: &NodeKafkaConfig, listener: &str) -> Result<Option<Sasl>, NodeError> {
    let is_controllers = config.controller_listener_names.iter().any(|name| name == listener);
    let key = if is_controllers {
        "sasl.mechanism.controller.protocol"
    } else {
        "sasl.mechanism.inter.broker.protocol"
    };
    let used: Option<Mechanism> = server.get(key)?.and_then(|name| name.parse().ok());
    let used = used.filter(|used| Mechanism::WITH_PASSWORD.contains(used));
    let mut fault = None;
    for mechanism in used.into_iter().chain(Mechanism::WITH_PASSWORD) {
        let key = format!("{}.sasl.jaas.config", mechanism.name().to_ascii_lowercase());
        let found = server.get(&key).and_then(|text| match text {
            Some(text) => of_jaas(&text, Some(mechanism)).map_err(|why| unreadable(server, &key, why)),
            None => Ok(None),
        });
        match found {
            Ok(Some(sasl)) => return Ok(Some(sasl)),
            Ok(None) => {}
            Err(error) => fault = fault.or(Some(error)),
        }
    }
    const KEY: &str = "sasl.jaas.config";
    match (server.get(KEY)?, fault) {
        (Some(text), _) => of_jaas(&text, used).map_err(|why| unreadable(server, KEY, why)),
        (None, Some(fault)) => Err(fault),
        (None, None) => of_jaas_file(server, used),
    }
}

/// The first login of the JAAS file whose mechanism the listener has. Its entries do not tell the two kinds of SCRAM apart.
fn of_jaas_file(server: &Source, used: Option<Mechanism>) -> Result<Option<Sasl>, NodeError> {
    let enabled = server.get("sasl.enabled.mechanisms")?;
    let is_enabled = |mechanism: &Mechanism| enabled.as_ref().is_none_or(|names| names.contains(mechanism.name()));
    for mechanism in used.into_iter().chain(Mechanism::WITH_PASSWORD).filter(is_enabled) {
        if let Some(text) = server.get(&format!("{}.{}", mechanism.name().to_ascii_lowercase(), own::OF_FILE))? {
            return of_jaas(&text, None).map_err(|why| unreadable(server, own::OF_FILE, why));
        }
    }
    Ok(None)
}

/// Returns `None` for a module without username and password. Servers use such modules only to accept logins.
fn of_jaas(text: &str, mechanism: Option<Mechanism>) -> Result<Option<Sasl>, &'static str> {
    let jaas = jaas::parse(text)?;
    let (Some(username), Some(password)) = (jaas.option("username"), jaas.option("password")) else {
        return Ok(None);
    };
    if jaas.option("tokenauth").is_some_and(|value| value.expose() == "true") {
        return Err("kbo cannot log in with a delegation token (tokenauth)");
    }
    let scram = [Mechanism::ScramSha512, Mechanism::ScramSha256];
    let mechanisms = match (jaas.module.rsplit('.').next(), mechanism) {
        (Some("PlainLoginModule"), None | Some(Mechanism::Plain)) => vec![Mechanism::Plain],
        (Some("ScramLoginModule"), None) => scram.to_vec(),
        (Some("ScramLoginModule"), Some(one)) if scram.contains(&one) => vec![one],
        (Some("PlainLoginModule" | "ScramLoginModule"), Some(_)) => {
            return Err("its login module belongs to another mechanism");
        }
        _ => return Err("kbo only supports PlainLoginModule and ScramLoginModule"),
    };
    Ok(Some(Sasl {
        mechanisms,
        proof: Proof::Password(username.expose().to_owned(), password.clone()),
        in_clear: false,
    }))
}

fn unreadable(source: &Source, key: &str, why: &str) -> NodeError {
    let text = format!("{key} in {} cannot be used: {why}", source.what());
    NodeError::new(NodeErrorKind::State, text).hint(CREDENTIALS)
}
