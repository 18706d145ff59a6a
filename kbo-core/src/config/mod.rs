//! The configuration: kbo.toml as written ([`raw`]), and its validated form for the rest of kbo.

pub mod bucket;
pub mod certs;
mod companion;
pub mod container;
mod discovered;
mod files;
pub mod hooks;
mod kafka;
mod kubernetes;
pub mod map;
pub mod raw;
pub mod repository;
pub mod retention;
mod runner;
pub(crate) mod sasl;
pub mod second;
mod ssh;
pub mod ssh_config;
mod storage;
mod validate;

use std::collections::BTreeMap;
use std::path::PathBuf;

pub use discovered::Discovered;
pub use kafka::{Kafka, Login, Tokens};
pub use kubernetes::{Namespace, PodAccess, RawKubernetes};
pub use sasl::{Mechanism, UnknownMechanism};
pub use ssh::{InvalidJump, OpenSsh, Ssh, SshClient, WantedSsh};
pub use storage::{NamedRepository, RepositoryName, Storage};
pub use validate::clear_tcp;

use crate::backups::retention::Policies;
use crate::config::certs::Certs;
use crate::config::hooks::Hooks;
use crate::container::Definition;
use crate::ids::{ClusterId, ClusterName, NodeName};
use crate::inventory::{Cluster, InvalidCluster};
use crate::run::settings::Settings;

/// A valid configuration.
#[derive(Debug, Clone)]
pub struct Config {
    /// `cluster.name`
    pub cluster_name: ClusterName,
    /// `cluster.id`
    pub cluster_id: Option<ClusterId>,
    /// The nodes and their companions, in start order.
    pub cluster: Cluster,
    /// How to reach each node and each companion.
    pub access: BTreeMap<NodeName, Access>,
    /// Files of `~/.ssh/config` that were read.
    pub ssh_config_files: Vec<PathBuf>,
    /// Container definitions for `kbo run`, for nodes with a known image.
    pub containers: BTreeMap<NodeName, Definition>,
    /// The `environment_file` of each node's container, even if only a backup defines that container.
    pub environment_files: BTreeMap<NodeName, PathBuf>,
    /// `storage`
    pub storage: Storage,
    /// `retention`
    pub retention: Policies,
    /// Timeouts, limits and compression.
    pub settings: Settings,
    /// How to connect to Kafka's listeners.
    pub kafka: Kafka,
    /// `engine.socket`: socket of the container engine on the nodes.
    pub engine_socket: Option<String>,
    /// `log.file`
    pub log_file: Option<PathBuf>,
    /// `hooks`
    pub hooks: Hooks,
    /// `metrics.textfile`
    pub metrics_textfile: Option<PathBuf>,
    /// `drill`
    pub drill: Drill,
    /// `certs`
    pub certs: Certs,
    /// Set if it was worked out from containers, without a kbo.toml.
    pub discovered: Option<Discovered>,
}

/// How backups are rehearsed unless the command line says otherwise.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Drill {
    /// `drill.on`
    pub on: String,
    /// `drill.sample`
    pub sample: bool,
}

/// How kbo reaches a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Access {
    /// Through an agent that is copied to the node over SSH.
    Ssh(Box<Ssh>),
    /// Through an agent in a helper container of the node's engine.
    Docker {
        /// Address of the engine (`unix:///path` or `tcp://host:port`).
        host: String,
        /// Image of the helper; `None` for the image of the node's container.
        helper_image: Option<String>,
    },
    /// Through an agent in a Job beside the node's pod.
    Pod(PodAccess),
    /// Through an agent on this machine.
    Local,
}

impl Config {
    /// The nodes that are pods.
    pub fn pods(&self) -> impl Iterator<Item = (&NodeName, &PodAccess)> {
        self.access.iter().filter_map(|(name, access)| match access {
            Access::Pod(pod) => Some((name, pod)),
            _ => None,
        })
    }
}

/// An invalid configuration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// The value of a key is invalid.
    #[error("{key} = {value}: {why}; write {instead}")]
    Value {
        /// The key with its path, such as `node.kafka-broker-1.host`.
        key: String,
        /// The invalid value.
        value: String,
        /// What is wrong with the value.
        why: String,
        /// A valid example.
        instead: String,
    },
    /// A required key is missing.
    #[error("{key} is missing; write {instead}")]
    Missing {
        /// The key with its path.
        key: String,
        /// An example of what to write.
        instead: String,
    },
    /// The nodes do not form a valid cluster.
    #[error("{key}: {0}; {remedy}", key = .0.key(), remedy = .0.remedy())]
    Cluster(#[from] InvalidCluster),
}
