//! The container tables as written in kbo.toml.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

use serde::de::value::MapAccessDeserializer;
use serde::de::{Deserializer, MapAccess, Visitor};
use serde::{Deserialize, Serialize};

use crate::config::raw::OneOrMany;

/// A container definition. All keys are optional, and the more specific table takes precedence.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RawContainer {
    /// Name of the container. Only allowed for a node. Default: the node's name.
    pub name: Option<String>,
    /// Image with its tag, such as `apache/kafka:4.1.1` or `confluentinc/cp-kafka:8.1.0`. Required for `kbo run`.
    pub image: Option<String>,
    /// Program to run instead of the image's entrypoint.
    pub entrypoint: Option<Vec<String>>,
    /// Command with its arguments. Default: the image's `kafka-server-start` with the mounted properties file.
    pub command: Option<Vec<String>>,
    /// Name of the properties file in the configuration directory. Default server.properties.
    pub properties: Option<String>,
    /// Path in the container where the configuration directory is mounted read-only. Default /mnt/kafka/config.
    pub config_mount: Option<String>,
    /// Paths in the container where the log dirs are mounted, in the order of `data`. Default: /var/lib/kafka/data if
    /// there is only one.
    pub data_mount: Option<OneOrMany>,
    /// Environment variables, in addition to those of more general tables.
    #[serde(default)]
    pub environment: BTreeMap<String, Scalar>,
    /// File on this machine with more variables, one `NAME=VALUE` a line. Meant for secrets.
    pub environment_file: Option<PathBuf>,
    /// Published ports, such as `9092`, `9092:9092` or `10.0.0.1:9092:9092/tcp`. Default: 9092 for brokers, 9093 for
    /// controllers, none with `network = "host"`.
    pub ports: Option<Vec<String>>,
    /// Additional mounts as `SOURCE:TARGET[:ro]`. SOURCE is a path on the node or the name of a volume.
    pub mounts: Option<Vec<String>>,
    /// Network: `bridge`, `host`, or the name of a network that the engine has. Default bridge.
    pub network: Option<String>,
    /// Fixed address in that network.
    pub ip: Option<String>,
    /// Host name in the container. Default: the node's name; none with `network = "host"`.
    pub hostname: Option<String>,
    /// User of the process, such as `1000:1000`. Default: the image's.
    pub user: Option<String>,
    /// Restart policy: `no`, `always`, `unless-stopped` or `on-failure`. Default unless-stopped.
    pub restart: Option<String>,
    /// Memory limit, such as `2g`, `512m` or a number of bytes.
    pub memory: Option<Scalar>,
    /// CPU limit, such as `1.5`.
    pub cpus: Option<f64>,
    /// Resource limits: `nofile = 100000`, or `nofile = "65536:100000"` for soft and hard limit.
    #[serde(default)]
    pub ulimits: BTreeMap<String, Scalar>,
    /// Labels, in addition to those of more general tables.
    #[serde(default)]
    pub labels: BTreeMap<String, Scalar>,
    /// Additional entries for /etc/hosts, as `name:address`.
    pub extra_hosts: Option<Vec<String>>,
    /// Port for JMX, or `ADDRESS:PORT` to publish it on one address of the node only. Anybody who can reach it controls
    /// the JVM.
    pub jmx: Option<Scalar>,
}

/// A string, or a number or boolean to be used as text.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(untagged)]
pub enum Scalar {
    /// A string.
    Text(String),
    /// An integer.
    Whole(i64),
    /// A floating-point number.
    Number(f64),
    /// true or false.
    Bool(bool),
}

impl fmt::Display for Scalar {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Scalar::Text(text) => f.write_str(text),
            Scalar::Whole(number) => write!(f, "{number}"),
            Scalar::Number(number) => write!(f, "{number}"),
            Scalar::Bool(truth) => write!(f, "{truth}"),
        }
    }
}

/// Settings for one role, such as `[defaults.controller]`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RawRole {
    /// Settings for containers of this role.
    #[serde(default)]
    pub container: RawContainer,
}

/// The key `container` of a node: a name or a definition.
#[derive(Debug, Clone, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(untagged)]
pub enum RawNodeContainer {
    /// `container = "kafka"`
    Name(String),
    /// `[node.container]`
    Definition(Box<RawContainer>),
}

// Written by hand, since an untagged enum would not report which key is unknown.
impl<'de> Deserialize<'de> for RawNodeContainer {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Either;
        impl<'de> Visitor<'de> for Either {
            type Value = RawNodeContainer;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("the container's name, or a table that defines it")
            }
            fn visit_str<E>(self, name: &str) -> Result<Self::Value, E> {
                Ok(RawNodeContainer::Name(name.to_owned()))
            }
            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Self::Value, A::Error> {
                let definition = RawContainer::deserialize(MapAccessDeserializer::new(map))?;
                Ok(RawNodeContainer::Definition(Box::new(definition)))
            }
        }
        deserializer.deserialize_any(Either)
    }
}

impl RawNodeContainer {
    /// The container's name, if it is set.
    pub fn name(&self) -> Option<&str> {
        match self {
            RawNodeContainer::Name(name) => Some(name),
            RawNodeContainer::Definition(definition) => definition.name.as_deref(),
        }
    }
}

impl RawContainer {
    /// Merges two definitions. Values in `over` take precedence.
    pub(in crate::config) fn under(mut self, over: &RawContainer) -> Self {
        fn lay<T: Clone>(below: &mut Option<T>, over: &Option<T>) {
            if over.is_some() {
                below.clone_from(over);
            }
        }
        lay(&mut self.image, &over.image);
        lay(&mut self.entrypoint, &over.entrypoint);
        lay(&mut self.command, &over.command);
        lay(&mut self.properties, &over.properties);
        lay(&mut self.config_mount, &over.config_mount);
        lay(&mut self.data_mount, &over.data_mount);
        lay(&mut self.environment_file, &over.environment_file);
        lay(&mut self.ports, &over.ports);
        lay(&mut self.mounts, &over.mounts);
        lay(&mut self.network, &over.network);
        lay(&mut self.ip, &over.ip);
        lay(&mut self.hostname, &over.hostname);
        lay(&mut self.user, &over.user);
        lay(&mut self.restart, &over.restart);
        lay(&mut self.memory, &over.memory);
        lay(&mut self.cpus, &over.cpus);
        lay(&mut self.extra_hosts, &over.extra_hosts);
        lay(&mut self.jmx, &over.jmx);
        let add = |below: &mut BTreeMap<String, Scalar>, over: &BTreeMap<String, Scalar>| {
            below.extend(over.iter().map(|(name, value)| (name.clone(), value.clone())));
        };
        add(&mut self.environment, &over.environment);
        add(&mut self.ulimits, &over.ulimits);
        add(&mut self.labels, &over.labels);
        self
    }
}
