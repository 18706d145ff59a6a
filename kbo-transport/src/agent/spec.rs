//! The information about a node that its agent needs.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use kbo_core::ids::NodeName;
use kbo_core::inventory::{Companion, Dataset, DirSpec, Member, Node, Role, Runner};
use kbo_kafka::client::tls::KafkaAccess;

use crate::engine_api::sockets::DOCKER_SOCKET;

/// The description of a node for its agent.
#[derive(Debug, Clone)]
pub struct NodeSpec {
    /// The `name` of its `[[node]]` in kbo.toml.
    pub node: NodeName,
    /// Role of the node. It means nothing for a companion.
    pub role: Role,
    /// Name of the container, or of the service's unit.
    pub container: String,
    /// Whether it is a container or a service.
    pub runner: Runner,
    /// Path of the container engine's socket.
    pub engine_socket: String,
    /// The node's directories, both as configured and with their local paths.
    pub dirs: Vec<DirSpec>,
    /// Host names or addresses of the node from kbo.toml, for finding Kafka.
    pub hosts: Vec<String>,
    /// Credentials for Kafka.
    pub kafka: KafkaAccess,
    /// Directories that have a different path on the engine's machine: (local path, engine's path). Empty if there is
    /// no difference.
    pub engine_paths: Vec<(String, String)>,
    /// Directories that have a different local path than in kbo.toml: (configured path, local path). Empty if there is
    /// no difference.
    pub seen_paths: Vec<(String, String)>,
    /// The systemd unit that stops and starts the container.
    pub unit: Option<String>,
    /// Set if the container runs a companion instead of Kafka.
    pub companion: Option<Companion>,
}

impl NodeSpec {
    /// Describes a node of the inventory: its directories have their configured paths, the engine its default socket,
    /// and Kafka no TLS.
    pub fn of(node: &Node) -> Self {
        Self::of_member(node.into())
    }

    /// The same for a companion.
    pub fn of_companion(companion: &Companion) -> Self {
        Self {
            companion: Some(companion.clone()),
            ..Self::of_member(companion.into())
        }
    }

    fn of_member(node: Member<'_>) -> Self {
        let dirs = [Dataset::Config, Dataset::Data].into_iter().flat_map(|dataset| {
            let named = node.dirs(dataset).into_iter().zip(node.dir_names(dataset));
            named.map(move |(path, name)| DirSpec {
                dataset,
                path: PathBuf::from(&path),
                label: path,
                name,
                of_companion: node.role().is_none(),
            })
        });
        Self {
            node: node.name().clone(),
            role: node.role().unwrap_or(Role::Broker),
            container: node.container().to_owned(),
            runner: node.runner(),
            engine_socket: DOCKER_SOCKET.to_owned(),
            dirs: dirs.collect(),
            hosts: Vec::new(),
            kafka: KafkaAccess::default(),
            engine_paths: Vec::new(),
            seen_paths: Vec::new(),
            unit: node.unit().map(str::to_owned),
            companion: None,
        }
    }

    /// The same node for an agent that sees other paths. `paths` contains pairs of (configured path, agent's path).
    #[must_use]
    pub fn seen_from(&self, paths: &[(String, String)], engine_socket: Option<&str>) -> Self {
        let mut spec = self.clone();
        for dir in &mut spec.dirs {
            if let Some((_, actual)) = paths.iter().find(|(configured, _)| *configured == dir.label) {
                dir.path = PathBuf::from(actual);
            }
        }
        spec.seen_paths = paths.to_vec();
        if let Some(socket) = engine_socket {
            socket.clone_into(&mut spec.engine_socket);
        }
        spec
    }

    /// Translates a local path to the engine's machine.
    pub fn on_engine(&self, path: &Path) -> PathBuf {
        let there = self
            .engine_paths
            .iter()
            .find_map(|(seen, there)| Some((path.strip_prefix(seen).ok()?, there)));
        there.map_or_else(|| path.to_owned(), |(rest, there)| Path::new(there).join(rest))
    }

    pub fn log_dirs(&self) -> Vec<DirSpec> {
        self.dirs.iter().filter(|dir| dir.is_log_dir()).cloned().collect()
    }

    /// The directories of these datasets.
    pub fn dirs_of(&self, datasets: &[Dataset]) -> Vec<DirSpec> {
        self.dirs
            .iter()
            .filter(|dir| datasets.contains(&dir.dataset))
            .cloned()
            .collect()
    }
}

/// Receives the progress of archiving and staging: the node, the current work (`archive data`), the bytes of files
/// processed, and the total bytes (0 if unknown). It is called frequently from several threads, so it must return
/// quickly. During a stop it may get a line for the operator in the place of the work.
pub type ProgressSink = Arc<dyn Fn(&NodeName, &str, u64, u64) + Send + Sync>;
