//! Finds addresses and credentials for a client on the central machine: those of a node by the same rules as for a probe, or those of a
//! client's file.

use std::path::Path;
use std::sync::Arc;

use kbo_core::ports::endpoints::{ClientEndpoint, KeyPair, Trust};
use kbo_core::ports::node::{NodeError, NodeErrorKind};

use crate::client::credentials::{Credentials, Login};
use crate::client::listener;
use crate::client::listener::{Addresses, Side};
use crate::client::tls::{KafkaAccess, decrypted};
use crate::settings::config::{NodeKafkaConfig, shown};
use crate::settings::surroundings::{EngineFiles, Surroundings};

/// The listeners of a broker, the best first. Blocks.
pub fn of_broker(
    config: &NodeKafkaConfig,
    addresses: &Addresses,
    credentials: &Credentials,
) -> Result<Vec<Result<ClientEndpoint, NodeError>>, NodeError> {
    let listeners = listener::broker_listeners(config, credentials)?.into_iter();
    let endpoints = listeners.map(|(endpoint, protocol)| {
        credentials.suffice(config, &endpoint.name, protocol)?;
        let (host, port) = listener::advertised(config, endpoint, Side::Broker)
            .or_else(|| {
                endpoint
                    .is_wildcard()
                    .then_some((addresses.hosts.first()?.clone(), endpoint.port))
            })
            .or_else(|| listener::candidates(endpoint, None, addresses).into_iter().next())
            .ok_or_else(|| unusable(format!("listener {} has no known address", endpoint.name)))?;
        endpoint_at(
            shown(&host, port),
            &credentials.login(config, &endpoint.name, protocol)?,
        )
    });
    Ok(endpoints.collect())
}

/// Endpoints at these addresses, with the credentials in a file such as Kafka's tools take as `--command-config`. Without one, they use
/// neither TLS nor SASL. Blocks.
///
/// # Errors
/// Fails if the file, or a store that it names, cannot be used.
pub fn endpoints_at(addresses: &[String], properties: Option<&Path>) -> Result<Vec<ClientEndpoint>, NodeError> {
    let login = properties.map(login_of).transpose()?.unwrap_or_default();
    addresses
        .iter()
        .map(|address| endpoint_at(address.clone(), &login))
        .collect()
}

fn login_of(file: &Path) -> Result<Login, NodeError> {
    let name = file.display().to_string();
    let env = std::env::vars_os().filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
    let here = Surroundings {
        config_dir: Some(".".into()),
        env: env.collect(),
        locate: Arc::new(|path| Some(path.into())),
        lent: EngineFiles::default(),
    };
    let credentials = Credentials::of_client(&name, &here)?;
    // Without a server's configuration, a listener's name is its protocol.
    let (config, listener) = (
        NodeKafkaConfig::default(),
        credentials.client_protocol()?.unwrap_or_default(),
    );
    let protocol = listener::protocol_of(&config, &listener).map_err(|listener::UnknownProtocol(other)| {
        unusable(format!(
            "security.protocol in {name} is {other}, which kbo does not support"
        ))
    })?;
    let login = credentials.login(&config, &listener, protocol)?;
    match protocol.has_sasl() && login.sasl.is_none() {
        true => Err(unusable(format!(
            "{name} has no sasl.jaas.config, which {protocol} needs"
        ))),
        false => Ok(login),
    }
}

fn endpoint_at(address: String, login: &Login) -> Result<ClientEndpoint, NodeError> {
    Ok(ClientEndpoint {
        address,
        tls: login.tls.as_ref().map(trust).transpose()?,
        sasl: login.sasl.clone(),
    })
}

fn trust(access: &KafkaAccess) -> Result<Trust, NodeError> {
    let key = access
        .key_pem
        .as_ref()
        .map(|key| decrypted(key, access.key_password.as_ref()));
    let identity = access.cert_pem.clone().zip(key.transpose()?);
    Ok(Trust {
        authorities: access.ca_pem.clone(),
        verify_hostname: access.verify_hostname,
        identity: identity.map(|(chain, key)| KeyPair { chain, key }),
    })
}

fn unusable(text: String) -> NodeError {
    NodeError::new(NodeErrorKind::State, text)
}
