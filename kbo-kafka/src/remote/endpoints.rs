//! Finds a node's addresses and credentials for a client on the central machine, by the same rules as for a probe.

use kbo_core::ports::endpoints::{ClientEndpoint, ClientEndpoints, KeyPair, Trust};
use kbo_core::ports::node::{NodeError, NodeErrorKind};

use crate::client::credentials::{Credentials, Login};
use crate::client::listener;
use crate::client::listener::{Addresses, Side};
use crate::client::tls::{KafkaAccess, decrypted};
use crate::settings::config::{NodeKafkaConfig, shown};

/// The listeners of a broker, the best first. Blocks.
pub fn of_broker(
    config: &NodeKafkaConfig,
    addresses: &Addresses,
    credentials: &Credentials,
) -> Result<ClientEndpoints, NodeError> {
    let mut found = ClientEndpoints::default();
    for (endpoint, protocol) in listener::broker_listeners(config, credentials)? {
        let address = listener::advertised(config, endpoint, Side::Broker)
            .or_else(|| {
                endpoint
                    .is_wildcard()
                    .then_some((addresses.hosts.first()?.clone(), endpoint.port))
            })
            .or_else(|| listener::candidates(endpoint, None, addresses).into_iter().next())
            .map(|(host, port)| shown(&host, port));
        found.addresses.extend(address.clone());
        found
            .listeners
            .push(credentials.suffice(config, &endpoint.name, protocol).and_then(|()| {
                let address =
                    address.ok_or_else(|| unusable(format!("listener {} has no known address", endpoint.name)))?;
                endpoint_at(address, &credentials.login(config, &endpoint.name, protocol)?)
            }));
    }
    Ok(found)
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
        trusts_all: false,
        identity: identity.map(|(chain, key)| KeyPair { chain, key }),
    })
}

fn unusable(text: String) -> NodeError {
    NodeError::new(NodeErrorKind::State, text)
}
