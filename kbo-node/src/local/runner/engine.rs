//! The port for what runs a node: its container engine, systemd if it is a service, or Kubernetes.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use async_trait::async_trait;
use kbo_core::ports::node::{ContainerFacts, EngineFacts, NodeError, NodeErrorKind, StartOutcome};
use serde_json::Value;

/// What runs a node, reduced to the operations that kbo needs. For a service or a pod, the container is the unit or the pod.
///
/// It only reports and executes. The callers decide what may be stopped or started, and when. Tests use an in-memory
/// implementation.
#[async_trait]
pub trait Runtime: Send + Sync {
    /// Name and version of the engine.
    async fn facts(&self) -> Result<EngineFacts, NodeError>;

    /// Inspects the container; `None` if the engine has none of that name.
    async fn inspect(&self, container: &str) -> Result<Option<Inspected>, NodeError>;

    /// Command lines of the container's processes; empty if the engine cannot list them. They may contain secrets, so
    /// they must never be shown or stored unchanged.
    async fn command_lines(&self, _container: &str) -> Result<Vec<String>, NodeError> {
        Ok(Vec::new())
    }

    /// The processor time that the running container has used; `None` if the engine cannot tell.
    async fn processor_time(&self, _container: &str) -> Option<Duration> {
        None
    }

    /// Reads a small file from anywhere in the container; `None` if the engine cannot provide it. It may contain
    /// secrets.
    async fn file(&self, _container: &str, _path: &str) -> Option<Vec<u8>> {
        None
    }

    /// Whether a path in the container is a file, or a directory with entries.
    async fn is_filled(&self, _container: &str, _path: &str) -> bool {
        false
    }

    /// The directory of the engine's machine that is the container's writable layer; `None` if it has none, or that is unknown.
    async fn layer(&self, _container: &str) -> Option<String> {
        None
    }

    /// The files at any depth of a directory in the container, relative to it. The engine reads their content for this.
    async fn files_below(&self, _container: &str, _dir: &str) -> Result<Vec<PathBuf>, NodeError> {
        Err(NodeError::new(NodeErrorKind::Engine, "the engine cannot list files"))
    }

    /// Creates a directory for root alone in the container, and its parents.
    async fn make_dir(&self, _container: &str, _path: &str) -> Result<(), NodeError> {
        Ok(())
    }

    /// The running containers that have joined the network namespace of the one with this name and id, except kbo's helpers.
    async fn guests(&self, _container: &str, _id: &str) -> Result<Vec<String>, NodeError> {
        Ok(Vec::new())
    }

    /// The names of all running containers, except kbo's helpers.
    async fn running(&self) -> Result<Vec<String>, NodeError> {
        Ok(Vec::new())
    }

    /// Whether a path in the container leads to a directory. In doubt it does.
    async fn is_dir(&self, _container: &str, _path: &str) -> bool {
        true
    }

    /// Whether the engine has looked for a path in the container, as that sees it, and found nothing.
    async fn lacks(&self, _container: &str, _path: &str) -> bool {
        false
    }

    /// Whether this Podman keeps the container's subpaths to itself, as behind a proxy for Docker's API alone.
    async fn hides_subpaths(&self, _container: &str) -> bool {
        false
    }

    /// Runs a command in the running container. Returns its exit code and the beginning of its output, which may contain secrets.
    async fn exec(&self, _container: &str, _command: &[String]) -> Result<(i64, String), NodeError> {
        Err(NodeError::new(NodeErrorKind::Engine, "the engine cannot run commands"))
    }

    /// The last lines that the container has printed since it was started; empty where the engine cannot tell.
    async fn said(&self, _container: &str) -> Result<String, NodeError> {
        Ok(String::new())
    }

    /// The last lines that the container printed before its latest end, even if it has been started again; `None` where the engine
    /// cannot tell. They may contain secrets.
    async fn said_before_exit(&self, _container: &str) -> Option<String> {
        None
    }

    /// Asks the container's process to end, kills it after `timeout`, and returns once the engine reports that it has
    /// ended.
    async fn stop(&self, container: &str, timeout: Duration) -> Result<(), NodeError>;

    /// Sends the container the signal again with which it is asked to end.
    async fn ask_again(&self, _container: &str) -> Result<(), NodeError> {
        Ok(())
    }

    /// Starts the container. It is no error if it runs already.
    async fn start(&self, container: &str) -> Result<StartOutcome, NodeError>;

    /// The unredacted result of inspecting the container. Only for comparisons; must never be shown or stored.
    async fn raw(&self, container: &str) -> Result<Option<Value>, NodeError>;

    /// The engine that creates and removes the container.
    ///
    /// # Errors
    /// Fails for a service or a pod.
    fn containers(&self) -> Result<&dyn ContainerEngine, NodeError>;
}

/// What only a container engine does.
#[async_trait]
pub trait ContainerEngine: Runtime {
    /// The configuration of an image (`Config` in the result of inspect); `None` if the engine does not have the image.
    async fn image(&self, image: &str) -> Result<Option<Value>, NodeError>;

    /// Pulls an image from its registry.
    async fn pull(&self, image: &str) -> Result<(), NodeError>;

    /// Creates a container of this name from the body of the engine's create request, without starting it.
    async fn create(&self, container: &str, body: &Value) -> Result<(), NodeError>;

    /// Gives the container `from` the name `to`.
    async fn rename(&self, from: &str, to: &str) -> Result<(), NodeError>;

    /// Removes a stopped container, but not its volumes. Succeeds if there is no such container.
    async fn remove(&self, container: &str) -> Result<(), NodeError>;

    /// Runs a container until it exits, and removes it together with its anonymous volumes. Returns the exit code and
    /// the end of its output.
    async fn run_once(&self, container: &str, body: &Value) -> Result<(i64, String), NodeError>;
}

/// The result of inspecting a container.
#[derive(Clone)]
pub struct Inspected {
    /// The part that may be shown and stored.
    pub facts: ContainerFacts,
    /// The unredacted environment. It may contain secrets, and only serves to find Kafka's listeners. Must never be
    /// shown or stored.
    pub env: Vec<(String, String)>,
    /// Entrypoint and arguments.
    pub command: Vec<String>,
    /// The directory in the container against which relative paths in the command are resolved.
    pub working_dir: String,
    /// Addresses in the container's own networks; empty if it uses the host's network.
    pub addresses: Vec<IpAddr>,
    /// Path of a service's cgroup, which is empty while it is down. `None` for a container, whose cgroup is named after its id.
    pub cgroup: Option<String>,
}

impl Inspected {
    /// What its processes and its freezer are found by.
    pub(crate) fn home(&self) -> &str {
        self.cgroup.as_deref().unwrap_or(&self.facts.id)
    }

    /// The paths at which it has mounts.
    pub(crate) fn targets(&self) -> Vec<String> {
        self.facts
            .mounts
            .iter()
            .map(|mount| mount.destination.clone())
            .collect()
    }
}

// Implemented manually, because the environment must not be shown.
impl std::fmt::Debug for Inspected {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Inspected")
            .field("id", &self.facts.id)
            .field("state", &self.facts.state)
            .field("addresses", &self.addresses)
            .finish_non_exhaustive()
    }
}
