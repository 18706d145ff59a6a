//! Selects the listener to use for a question, and its possible addresses.

use std::net::IpAddr;

use kbo_core::ports::node::{NodeError, NodeErrorKind};

use super::credentials::Credentials;
use crate::settings::config::{Endpoint, NodeKafkaConfig};

/// Additional addresses of a node that are not in its Kafka configuration.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Addresses {
    /// The container's addresses in its networks. Empty if it uses the host's network, or if there is no container.
    pub container_ips: Vec<IpAddr>,
    /// Host names or addresses of the node from kbo.toml.
    pub hosts: Vec<String>,
}

/// The role of the node that a question is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Side {
    Controller,
    Broker,
}

/// A supported security protocol, in order of preference: first those without a password, then those with one, and of
/// these TLS first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Protocol {
    Plaintext,
    Ssl,
    SaslSsl,
    SaslPlaintext,
}

impl Protocol {
    pub(crate) fn has_tls(self) -> bool {
        matches!(self, Self::Ssl | Self::SaslSsl)
    }

    pub(crate) fn has_sasl(self) -> bool {
        matches!(self, Self::SaslPlaintext | Self::SaslSsl)
    }
}

impl std::fmt::Display for Protocol {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Plaintext => "PLAINTEXT",
            Self::Ssl => "SSL",
            Self::SaslPlaintext => "SASL_PLAINTEXT",
            Self::SaslSsl => "SASL_SSL",
        })
    }
}

/// The listener to use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Target {
    /// Name of the listener.
    pub(crate) listener: String,
    pub(crate) protocol: Protocol,
    /// Possible addresses as (host, port), in the order in which they are tried.
    pub(crate) candidates: Vec<(String, u16)>,
    /// Host name that the certificate should contain; `None` for the host that is connected to.
    pub(crate) advertised_host: Option<String>,
}

/// Selects the listener for a role and determines its possible addresses.
pub(crate) fn choose(
    config: &NodeKafkaConfig,
    addresses: &Addresses,
    credentials: &Credentials,
    side: Side,
) -> Result<Target, NodeError> {
    let (endpoint, protocol) = match side {
        Side::Controller => controller_listener(config)?,
        Side::Broker => broker_listeners(config, credentials)?[0],
    };
    credentials.suffice(config, &endpoint.name, protocol)?;
    let advertised = advertised(config, endpoint, side);
    Ok(Target {
        listener: endpoint.name.clone(),
        protocol,
        candidates: candidates(endpoint, advertised.as_ref(), addresses),
        advertised_host: advertised.map(|(host, _)| host),
    })
}

/// The first controller listener that this node is bound to, which controllers use among themselves.
fn controller_listener(config: &NodeKafkaConfig) -> Result<(&Endpoint, Protocol), NodeError> {
    if !config.is_controller {
        return Err(state("the node is not a controller (process.roles)".to_owned()));
    }
    let names = &config.controller_listener_names;
    let Some(endpoint) = names
        .iter()
        .find_map(|name| config.listeners.iter().find(|e| e.name == *name))
    else {
        return Err(state(format!(
            "none of controller.listener.names ({}) is in listeners",
            names.join(", ")
        )));
    };
    match protocol_of(config, &endpoint.name) {
        Ok(protocol) => Ok((endpoint, protocol)),
        Err(UnknownProtocol(other)) => Err(unspeakable(&[(endpoint.name.clone(), other)])),
    }
}

/// The listeners of a broker: at least one, the best first.
///
/// Prefers, in this order: listeners that kbo can use; the protocol of the client properties; PLAINTEXT before SSL
/// before SASL, because less can fail; and all interfaces before the loopback interface.
pub(crate) fn broker_listeners<'a>(
    config: &'a NodeKafkaConfig,
    credentials: &Credentials,
) -> Result<Vec<(&'a Endpoint, Protocol)>, NodeError> {
    if !config.is_broker {
        return Err(state("the node is not a broker (process.roles)".to_owned()));
    }
    let mut usable = Vec::new();
    let mut unusable = Vec::new();
    for endpoint in config
        .listeners
        .iter()
        .filter(|e| !config.controller_listener_names.contains(&e.name))
    {
        match protocol_of(config, &endpoint.name) {
            Ok(protocol) => usable.push((endpoint, protocol)),
            Err(UnknownProtocol(other)) => unusable.push((endpoint.name.clone(), other)),
        }
    }
    // Errors in the client properties are reported later, if the properties are needed.
    let theirs = credentials.client_protocol().ok().flatten();
    usable.sort_by_cached_key(|(endpoint, protocol)| {
        let suffices = credentials.suffice(config, &endpoint.name, *protocol).is_ok();
        let meant = theirs.as_deref() == Some(protocol.to_string().as_str());
        (!suffices, !meant, *protocol, endpoint.is_loopback())
    });
    match usable.first() {
        Some(_) => Ok(usable),
        None if unusable.is_empty() => Err(state("the broker has no listener except the controllers'".to_owned())),
        None => Err(unspeakable(&unusable)),
    }
}

/// The name of a security protocol that Kafka does not have.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct UnknownProtocol(pub(crate) String);

/// The listener's security protocol.
pub(crate) fn protocol_of(config: &NodeKafkaConfig, listener: &str) -> Result<Protocol, UnknownProtocol> {
    match protocol_name(config, listener) {
        "PLAINTEXT" => Ok(Protocol::Plaintext),
        "SSL" => Ok(Protocol::Ssl),
        "SASL_PLAINTEXT" => Ok(Protocol::SaslPlaintext),
        "SASL_SSL" => Ok(Protocol::SaslSsl),
        other => Err(UnknownProtocol(other.to_owned())),
    }
}

/// Name of the listener's security protocol, as configured.
pub(crate) fn protocol_name<'a>(config: &'a NodeKafkaConfig, listener: &'a str) -> &'a str {
    let mapped = match &config.protocol_map {
        Some(map) => map
            .iter()
            .find(|(name, _)| name == listener)
            .map(|(_, protocol)| protocol.as_str()),
        // Without the map, Kafka uses PLAINTEXT for a controller listener with any other name.
        None if !matches!(listener, "SSL" | "SASL_PLAINTEXT" | "SASL_SSL")
            && config.controller_listener_names.iter().any(|name| name == listener) =>
        {
            Some("PLAINTEXT")
        }
        None => None,
    };
    mapped.unwrap_or(listener)
}

/// Whether the listener requests certificates from nodes that connect as clients. Brokers connect to the controllers'
/// listeners and to the inter-broker listener, controllers to their own. It does not matter whether the certificate is
/// required, because one that is unsuitable for clients is rejected in both cases.
pub(crate) fn asks_nodes(config: &NodeKafkaConfig, listener: &str) -> bool {
    if !is_among_nodes(config, listener) {
        return false;
    }
    let value = client_auth_key(config, listener).and_then(|key| config.own.get(&key));
    value.is_some_and(|value| matches!(value.trim().to_ascii_lowercase().as_str(), "required" | "requested"))
}

/// The property that controls whether the listener requests client certificates; `None` without TLS. For SASL_SSL, only
/// the property with the listener's own prefix counts (KIP-684).
pub(crate) fn client_auth_key(config: &NodeKafkaConfig, listener: &str) -> Option<String> {
    const KEY: &str = "ssl.client.auth";
    let own = format!("listener.name.{}.{KEY}", listener.to_ascii_lowercase());
    match protocol_name(config, listener) {
        "SSL" if config.own.get(&own).is_none() => Some(KEY.to_owned()),
        "SSL" | "SASL_SSL" => Some(own),
        _ => None,
    }
}

/// Whether the cluster's nodes use the listener among themselves.
fn is_among_nodes(config: &NodeKafkaConfig, listener: &str) -> bool {
    let of_controllers = config.controller_listener_names.iter().any(|name| name == listener);
    let between_brokers = match &config.inter_broker_listener_name {
        Some(name) => name == listener,
        None => {
            let protocol = config.own.get("security.inter.broker.protocol");
            protocol.unwrap_or("PLAINTEXT") == protocol_name(config, listener)
        }
    };
    of_controllers || between_brokers
}

/// The address under which the listener is announced to others. For controllers it comes from
/// `controller.quorum.voters`.
pub(crate) fn advertised(config: &NodeKafkaConfig, endpoint: &Endpoint, side: Side) -> Option<(String, u16)> {
    let own = config
        .advertised
        .iter()
        .find(|e| e.name == endpoint.name && !e.is_wildcard());
    if let Some(own) = own {
        return Some((own.host.clone(), own.port));
    }
    let id = config.node_id.filter(|_| side == Side::Controller)?;
    let voter = config
        .voters
        .iter()
        .find(|(voter, host, _)| *voter == id && host != "0.0.0.0")?;
    Some((voter.1.clone(), voter.2))
}

/// Possible addresses, the most reliable first: the address that Kafka binds to, then those that lead there from
/// outside.
///
/// The local loopback address is only used if the container has no address of its own. Otherwise, a port published by
/// another node may be there, and that node would answer.
pub(crate) fn candidates(
    endpoint: &Endpoint,
    advertised: Option<&(String, u16)>,
    addresses: &Addresses,
) -> Vec<(String, u16)> {
    let own_network = !addresses.container_ips.is_empty();
    let mut out: Vec<(String, u16)> = Vec::new();
    let mut add = |host: &str, port: u16| {
        let candidate = (host.to_owned(), port);
        if !out.contains(&candidate) {
            out.push(candidate);
        }
    };
    let unreachable = own_network && endpoint.is_loopback();
    if !endpoint.is_wildcard() && !unreachable {
        add(&endpoint.host, endpoint.port);
    }
    for ip in &addresses.container_ips {
        add(&ip.to_string(), endpoint.port);
    }
    if let Some((host, port)) = advertised {
        add(host, *port);
    }
    for host in &addresses.hosts {
        // The published port may differ from the port in the container.
        if let Some((_, port)) = advertised {
            add(host, *port);
        }
        add(host, endpoint.port);
    }
    if !own_network {
        add("127.0.0.1", endpoint.port);
    }
    out
}

fn state(message: String) -> NodeError {
    NodeError::new(NodeErrorKind::State, message)
}

fn unspeakable(listeners: &[(String, String)]) -> NodeError {
    let shown: Vec<String> = listeners
        .iter()
        .map(|(name, protocol)| format!("{name} ({protocol})"))
        .collect();
    state(format!(
        "no listener can be used: {} is not a Kafka protocol",
        shown.join(", ")
    ))
    .hint("see listener.security.protocol.map")
}

#[cfg(test)]
mod tests {
    use kbo_core::ports::login::Sasl;
    use kbo_core::secret::Secret;

    use super::*;
    use crate::client::tls::KafkaAccess;
    use crate::settings::properties;

    fn config(text: &str) -> NodeKafkaConfig {
        NodeKafkaConfig::from_properties(&properties::parse_properties(text), None).unwrap()
    }

    fn target(text: &str, addresses: &Addresses, side: Side) -> Target {
        choose(&config(text), addresses, &Credentials::default(), side).unwrap()
    }

    fn chosen(text: &str, credentials: Credentials, side: Side) -> Result<Target, NodeError> {
        choose(&config(text), &Addresses::default(), &credentials, side)
    }

    fn shown(target: &Target) -> Vec<String> {
        target
            .candidates
            .iter()
            .map(|(host, port)| format!("{host}:{port}"))
            .collect()
    }

    const COMBINED: &str = "process.roles=broker,controller\nnode.id=2\ncontroller.listener.names=CTL\n\
        listeners=CTL://:9093,SASL://:9096,ENC://:9095,PLAIN://:9092\nadvertised.listeners=PLAIN://b2:19092\n\
        controller.quorum.voters=1@c1:9093,2@c2:9093\n\
        listener.security.protocol.map=CTL:SSL,SASL:SASL_SSL,ENC:SSL,PLAIN:PLAINTEXT\n";

    #[test]
    fn the_controller_side_of_a_combined_node_is_its_controller_listener() {
        let target = target(COMBINED, &Addresses::default(), Side::Controller);
        assert_eq!((target.listener.as_str(), target.protocol), ("CTL", Protocol::Ssl));
        assert_eq!(target.advertised_host.as_deref(), Some("c2"));
        assert_eq!(shown(&target), ["c2:9093", "127.0.0.1:9093"]);
    }

    #[test]
    fn plaintext_is_preferred_to_ssl_and_sasl_without_credentials_is_skipped() {
        assert_eq!(target(COMBINED, &Addresses::default(), Side::Broker).listener, "PLAIN");
        let without = COMBINED.replace(",PLAIN://:9092", "");
        let target = target(&without, &Addresses::default(), Side::Broker);
        assert_eq!((target.listener.as_str(), target.protocol), ("ENC", Protocol::Ssl));
    }

    #[test]
    fn sasl_without_credentials_is_an_error_that_says_so() {
        let text = "process.roles=broker\nlisteners=SASL_SSL://:9092";
        let error = chosen(text, Credentials::default(), Side::Broker).unwrap_err();
        assert_eq!(error.kind, NodeErrorKind::Refused);
        assert!(error.message.contains("SASL_SSL") && error.hint.unwrap().contains("sasl_username"));
    }

    #[test]
    fn a_listener_whose_mechanisms_kbo_lacks_is_passed_over_or_named() {
        let text = "process.roles=broker\nlisteners=A://:9092,B://:9094\nlistener.security.protocol.map=A:SASL_SSL,B:SASL_SSL\n";
        let credentials = Credentials::from(KafkaAccess {
            sasl: Some(Sasl::new(None, "kbo".to_owned(), Secret::new("x"))),
            ..KafkaAccess::default()
        });
        for (setting, name) in [
            ("sasl.enabled.mechanisms=OAUTHBEARER", "requires a token"),
            ("sasl.kerberos.service.name=kafka", "only GSSAPI"),
        ] {
            let error = chosen(&format!("{text}{setting}"), Credentials::default(), Side::Broker).unwrap_err();
            assert!(error.message.contains(name) && !error.hint.unwrap().contains("sasl_password_file"));
            let both = format!("{text}{setting}\nlistener.name.b.sasl.enabled.mechanisms=GSSAPI, PLAIN");
            assert_eq!(chosen(&both, credentials.clone(), Side::Broker).unwrap().listener, "B");
        }
    }

    #[test]
    fn with_credentials_sasl_is_spoken_where_there_is_nothing_simpler() {
        let credentials = || {
            Credentials::from(KafkaAccess {
                sasl: Some(Sasl::new(None, "kbo".to_owned(), Secret::new("x"))),
                ..KafkaAccess::default()
            })
        };
        let both = "process.roles=broker\nlisteners=SASL_SSL://:9094,SASL_PLAINTEXT://:9093,SSL://:9095";
        assert_eq!(chosen(both, credentials(), Side::Broker).unwrap().listener, "SSL");
        let sasl = both.replace(",SSL://:9095", "");
        let target = chosen(&sasl, credentials(), Side::Broker).unwrap();
        assert_eq!(target.protocol, Protocol::SaslSsl);
        let clear = sasl.replace("SASL_SSL://:9094,", "");
        assert_eq!(
            chosen(&clear, credentials(), Side::Broker).unwrap().protocol,
            Protocol::SaslPlaintext
        );
        let controller = "process.roles=controller\nnode.id=1\nlisteners=C://:9093\ncontroller.listener.names=C\n\
            listener.security.protocol.map=C:SASL_SSL";
        let target = chosen(controller, credentials(), Side::Controller).unwrap();
        assert_eq!(target.protocol, Protocol::SaslSsl);
        assert!(chosen(controller, Credentials::default(), Side::Controller).is_err());
    }

    #[test]
    fn candidates_come_in_order_without_duplicates() {
        let addresses = Addresses {
            container_ips: vec!["172.18.0.5".parse().unwrap()],
            hosts: vec!["b2".to_owned(), "10.0.0.7".to_owned()],
        };
        let text =
            "process.roles=broker\nlisteners=PLAINTEXT://kafka-b2:9092\nadvertised.listeners=PLAINTEXT://b2:19092";
        assert_eq!(
            shown(&target(text, &addresses, Side::Broker)),
            [
                "kafka-b2:9092",
                "172.18.0.5:9092",
                "b2:19092",
                "b2:9092",
                "10.0.0.7:19092",
                "10.0.0.7:9092"
            ]
        );
    }

    #[test]
    fn the_loopback_is_tried_only_where_it_can_be_the_nodes_own() {
        let text = "process.roles=broker\nlisteners=PLAINTEXT://localhost:9092";
        let with_ip = Addresses {
            container_ips: vec!["172.18.0.5".parse().unwrap()],
            hosts: vec![],
        };
        assert_eq!(shown(&target(text, &with_ip, Side::Broker)), ["172.18.0.5:9092"]);
        assert_eq!(
            shown(&target(text, &Addresses::default(), Side::Broker)),
            ["localhost:9092", "127.0.0.1:9092"]
        );
    }

    #[test]
    fn a_controller_listener_without_a_map_is_plaintext() {
        let text =
            "process.roles=controller\nnode.id=1\nlisteners=CONTROLLER://:9093\ncontroller.listener.names=CONTROLLER";
        assert_eq!(
            target(text, &Addresses::default(), Side::Controller).protocol,
            Protocol::Plaintext
        );
    }

    #[test]
    fn nodes_are_asked_for_certificates_where_they_come_as_clients() {
        let asked = |more: &str| {
            let text = format!(
                "process.roles=broker,controller\ncontroller.listener.names=CTL\nlisteners=CTL://:9093,IN://:9092,OUT://:9094\n\
                 listener.security.protocol.map=CTL:SSL,IN:SASL_SSL,OUT:SSL\ninter.broker.listener.name=IN\n{more}"
            );
            let config = config(&text);
            let asked = config.listeners.iter().filter(|e| asks_nodes(&config, &e.name));
            asked.map(|e| e.name.clone()).collect::<Vec<_>>()
        };
        assert_eq!(asked(""), [""; 0]);
        assert_eq!(asked("ssl.client.auth=none"), [""; 0]);
        // OUT is for external clients, which have their own certificates. IN uses SASL, for which only its own property
        // counts.
        assert_eq!(asked("ssl.client.auth=required"), ["CTL"]);
        assert_eq!(asked("ssl.client.auth=Requested"), ["CTL"]);
        assert_eq!(asked("listener.name.in.ssl.client.auth=required"), ["IN"]);
        assert_eq!(
            asked("ssl.client.auth=required\nlistener.name.ctl.ssl.client.auth=none"),
            [""; 0]
        );
        let by_protocol = config(
            "process.roles=broker\nlisteners=PLAINTEXT://:9092,SSL://:9093\nsecurity.inter.broker.protocol=SSL\n\
             ssl.client.auth=required",
        );
        assert!(asks_nodes(&by_protocol, "SSL") && !asks_nodes(&by_protocol, "PLAINTEXT"));
    }

    #[test]
    fn a_side_that_the_node_does_not_have_is_an_error() {
        let text = "process.roles=broker\nlisteners=PLAINTEXT://:9092";
        assert!(chosen(text, Credentials::default(), Side::Controller).is_err());
        let text = "process.roles=controller\nlisteners=C://:9093\ncontroller.listener.names=C";
        assert!(chosen(text, Credentials::default(), Side::Broker).is_err());
    }
}
