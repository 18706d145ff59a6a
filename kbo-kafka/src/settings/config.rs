//! The Kafka configuration of a node: its properties file, and the settings that the image derives from environment
//! variables.

use std::path::PathBuf;

use kbo_core::ports::node::{NodeError, NodeErrorKind};

use super::launch::Process;
use super::properties::{Properties, SecretProperties};
use super::sources::{EffectiveConfig, env_properties};
use super::surroundings::Surroundings;

/// The settings of a node's Kafka that kbo needs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeKafkaConfig {
    /// The file that was read, if any.
    pub source: Option<PathBuf>,
    /// Whether `process.roles` contains `controller`.
    pub is_controller: bool,
    /// Whether `process.roles` contains `broker`.
    pub is_broker: bool,
    /// `node.id`.
    pub node_id: Option<i32>,
    /// `listeners`; Kafka's default if it is not set.
    pub listeners: Vec<Endpoint>,
    /// `advertised.listeners`.
    pub advertised: Vec<Endpoint>,
    /// `listener.security.protocol.map` as (listener name, protocol); `None` if it is not set.
    pub protocol_map: Option<Vec<(String, String)>>,
    /// `controller.listener.names`.
    pub controller_listener_names: Vec<String>,
    /// `inter.broker.listener.name`.
    pub inter_broker_listener_name: Option<String>,
    /// `controller.quorum.voters` as (`node.id`, host, port).
    pub voters: Vec<(i32, String, u16)>,
    /// `controller.quorum.bootstrap.servers` as (host, port).
    pub bootstrap_servers: Vec<(String, u16)>,
    /// `log.dirs`, else `log.dir`.
    pub log_dirs: Vec<String>,
    /// All properties, for deriving credentials from them.
    pub own: SecretProperties,
}

pub const WITH_ZOOKEEPER: &str = "runs with ZooKeeper, and kbo needs KRaft";

pub const TO_KRAFT: &str = "`kbo capture` saves its records for tests; for backups, replace it by a Kafka without ZooKeeper, such as the image apache/kafka; to keep its records, migrate it as in the chapter \"ZooKeeper to KRaft Migration\" of Kafka 3.9's documentation";

/// A listener address of the form `NAME://host:port`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint {
    /// Name of the listener, in upper case as in Kafka.
    pub name: String,
    /// Host name or address; empty for all interfaces.
    pub host: String,
    /// TCP port.
    pub port: u16,
}

impl NodeKafkaConfig {
    /// Addresses (`host:port`) of the controllers with which this node registers. Empty if it is a controller itself.
    pub fn quorum(&self) -> Vec<String> {
        if self.is_controller {
            return Vec::new();
        }
        self.controllers()
    }

    /// Addresses of all controllers that the configuration names.
    pub fn controllers(&self) -> Vec<String> {
        if self.voters.is_empty() {
            return self
                .bootstrap_servers
                .iter()
                .map(|(host, port)| shown(host, *port))
                .collect();
        }
        self.voters.iter().map(|(_, host, port)| shown(host, *port)).collect()
    }

    /// Finds and reads the node's configuration from its files, environment and command line.
    ///
    /// # Errors
    /// Fails if a file cannot be read, or if the settings do not describe a KRaft node.
    pub fn read(around: &Surroundings, process: &Process) -> Result<Self, NodeError> {
        let config = Self::of(EffectiveConfig::read(around, process)?)?;
        tracing::debug!(source = ?config.source, node_id = ?config.node_id, controller = config.is_controller, broker = config.is_broker, "Kafka configuration read");
        Ok(config)
    }

    /// Extracts the settings from Kafka's properties.
    pub fn from_properties(properties: &Properties, source: Option<PathBuf>) -> Result<Self, NodeError> {
        Self::of(EffectiveConfig::plain(
            SecretProperties::new(properties.clone()),
            source,
        ))
    }

    /// Extracts the settings from the variables of a container.
    pub fn of_variables(env: &[(String, String)]) -> Result<Self, NodeError> {
        Self::of(EffectiveConfig::plain(env_properties(env), None))
    }

    fn of(told: EffectiveConfig) -> Result<Self, NodeError> {
        let whence = told.whence();
        let wrong = |key: &str, value: &str| told.wrong(key, value);
        let properties = &told.properties;
        let get = |key: &str| properties.get(key).map(str::trim).filter(|v| !v.is_empty());

        let Some(roles) = get("process.roles") else {
            if get("zookeeper.connect").is_some() {
                return Err(NodeError::new(NodeErrorKind::State, format!("it {WITH_ZOOKEEPER}")).hint(TO_KRAFT));
            }
            let error = NodeError::new(NodeErrorKind::State, format!("no process.roles in {whence}"));
            return Err(error
                .hint("the node's `config` directory must contain the properties file with which Kafka is started"));
        };
        let mut config = Self {
            source: told.source.clone(),
            ..Self::default()
        };
        for role in list(roles) {
            match role {
                "controller" => config.is_controller = true,
                "broker" => config.is_broker = true,
                _ => return Err(wrong("process.roles", roles)),
            }
        }
        if let Some(id) = get("node.id").or_else(|| get("broker.id")) {
            config.node_id = Some(id.parse().map_err(|_| wrong("node.id", id))?);
        }
        let endpoints = |key: &str| -> Result<Vec<Endpoint>, NodeError> {
            let Some(value) = get(key) else { return Ok(Vec::new()) };
            list(value)
                .map(|item| Endpoint::parse(item).ok_or_else(|| wrong(key, value)))
                .collect()
        };
        let is_known = |endpoint: &Endpoint| !endpoint.host.contains("${");
        config.listeners = endpoints("listeners")?;
        // The host may come from a config provider that kbo does not support. In any case it is an address of the
        // container.
        for endpoint in config.listeners.iter_mut().filter(|endpoint| !is_known(endpoint)) {
            endpoint.host.clear();
        }
        if config.listeners.is_empty() && config.is_broker {
            config.listeners.push(Endpoint {
                name: "PLAINTEXT".to_owned(),
                host: String::new(),
                port: 9092,
            });
        }
        // These addresses are only additional candidates, so those from an unsupported provider are omitted.
        config.advertised = match endpoints("advertised.listeners") {
            Err(_) if told.unresolved.contains_key("advertised.listeners") => vec![],
            advertised => advertised?.into_iter().filter(is_known).collect(),
        };
        if let Some(value) = get("listener.security.protocol.map") {
            let pairs = list(value).map(|item| {
                let (name, protocol) = item.rsplit_once(':')?;
                Some((name.trim().to_ascii_uppercase(), protocol.trim().to_ascii_uppercase()))
            });
            config.protocol_map = Some(
                pairs
                    .collect::<Option<_>>()
                    .ok_or_else(|| wrong("listener.security.protocol.map", value))?,
            );
        }
        config.controller_listener_names = get("controller.listener.names")
            .map(list)
            .into_iter()
            .flatten()
            .map(str::to_ascii_uppercase)
            .collect();
        config.inter_broker_listener_name = get("inter.broker.listener.name").map(str::to_ascii_uppercase);
        // The addresses of other nodes are only additional candidates, so invalid entries are omitted instead of
        // causing an error.
        config.voters = get("controller.quorum.voters")
            .map(list)
            .into_iter()
            .flatten()
            .filter_map(parse_voter)
            .collect();
        config.bootstrap_servers = get("controller.quorum.bootstrap.servers")
            .map(list)
            .into_iter()
            .flatten()
            .filter_map(host_port)
            .collect();
        config.log_dirs = get("log.dirs")
            .or_else(|| get("log.dir"))
            .map(list)
            .into_iter()
            .flatten()
            .map(str::to_owned)
            .collect();
        config.own = told.properties;
        Ok(config)
    }
}

impl Endpoint {
    /// Parses `NAME://host:port`.
    pub fn parse(text: &str) -> Option<Self> {
        let (name, address) = text.trim().split_once("://")?;
        let (host, port) = host_port(address)?;
        (!name.is_empty()).then(|| Self {
            name: name.to_ascii_uppercase(),
            host,
            port,
        })
    }

    /// Whether the listener is bound to all interfaces.
    pub fn is_wildcard(&self) -> bool {
        matches!(self.host.as_str(), "" | "0.0.0.0" | "::" | "0:0:0:0:0:0:0:0")
    }

    /// Whether the host can only be reached from the same machine or container.
    pub fn is_loopback(&self) -> bool {
        self.host.eq_ignore_ascii_case("localhost")
            || self.host.parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_loopback())
    }
}

fn host_port(text: &str) -> Option<(String, u16)> {
    let (host, port) = text.trim().rsplit_once(':')?;
    let host = host.strip_prefix('[').and_then(|h| h.strip_suffix(']')).unwrap_or(host);
    Some((host.to_owned(), port.parse().ok()?))
}

fn parse_voter(text: &str) -> Option<(i32, String, u16)> {
    let (id, address) = text.split_once('@')?;
    let (host, port) = host_port(address)?;
    Some((id.trim().parse().ok()?, host, port))
}

fn list(value: &str) -> impl Iterator<Item = &str> {
    value.split(',').map(str::trim).filter(|item| !item.is_empty())
}

/// `host:port`, with brackets around an IPv6 address.
pub(crate) fn shown(host: &str, port: u16) -> String {
    if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}
