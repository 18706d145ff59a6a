//! The Docker carrier, for clusters whose nodes are containers of one engine.
//!
//! The agent runs as root in a short-lived helper container beside the node's own. The parent directories of the node's
//! volumes are mounted there, so that its work folders are on the same filesystem as the log dirs. The agent's program
//! is copied into the helper with the engine's archive upload, which also works for a remote engine. The agent's
//! standard streams are those of the attached container. An engine of this machine needs neither (`local_program.rs`, `direct.rs`).
//!
//! The helper exits when its input ends. The engine then removes it.

mod attach;
pub mod direct;
pub(crate) mod engine;
mod helper;
pub mod inside;
mod local_program;
pub mod mounts;
mod planned;
mod program;
mod throwaway;
mod way;

use std::path::PathBuf;
use std::time::Duration;

use async_trait::async_trait;
use bollard::Docker;
use bollard::models::{ContainerInspectResponse, EndpointSettings, MountPoint, NetworkConnectRequest, SystemVersion};
use bollard::query_parameters::{AttachContainerOptions, StartContainerOptions, UploadToContainerOptions};
pub use containers::HELPER_LABEL;
use direct::Offer;
use inside::SOCKET_IN_HELPER;
use kbo_core::container::Body;
use kbo_core::ports::node::{Cause, NodeError, NodeErrorKind};
use local_program::LocalProgram;
use mounts::{Layout, needs_shelter};
pub use throwaway::Throwaway;
use tokio::sync::Semaphore;
use way::Ways;

use super::lifetime::Helpers;
pub use super::lifetime::helpers_gone;
use crate::carriers::binary::AgentBinary;
use crate::carriers::{AgentPipe, Carrier};
use crate::engine_api::{containers, layer, sockets};

/// Whether this process runs in a helper container.
pub fn is_in_helper() -> bool {
    // Not by /proc/self/exe, whose name changes if an upgrade replaces a mounted program.
    std::env::args_os()
        .next()
        .is_some_and(|program| program == PathBuf::from("/").join(helper::PROGRAM))
}

/// Label with the name of the node's container.
pub const NODE_LABEL: &str = "kbo.node";

/// Age after which a helper that was never started counts as abandoned. A younger one may be about to start.
const STALE: Duration = Duration::from_secs(600);

/// Settings for a node that runs as a container.
#[derive(Debug, Clone)]
pub struct DockerSettings {
    /// Address of the engine: `unix:///var/run/docker.sock` or `tcp://10.0.0.5:2375`.
    pub host: String,
    /// Name of the node's container.
    pub container: String,
    /// The node's directories, as paths in the container.
    pub dirs: Vec<String>,
    /// Other directories of the container for small files. They are only accessible if they are in a mount.
    pub extra_dirs: Vec<String>,
    /// Path of the engine's socket on the engine's machine, for the agent. `None` to find it.
    pub socket_on_engine: Option<String>,
    /// The program to copy into the helper.
    pub agent_binary: PathBuf,
    /// Arguments that start it as the agent.
    pub agent_args: Vec<String>,
    /// Image of the helper; `None` for the image of the node's container. Any image works, since the program needs
    /// nothing from it.
    pub helper_image: Option<String>,
    /// Definition of the node's container. If the container does not exist, the helper is based on this.
    pub planned: Option<Body>,
    /// Whether missing volumes of such a container may be created, and missing parents of its directories.
    pub make_volumes: bool,
    /// Whether the agent may have to freeze the node's container. The helper then has access to the machine's cgroups,
    /// and the process that thaws the container survives it.
    pub freezes: bool,
    /// Whether the helper leaves the processors to Kafka when they are all busy.
    pub yields: bool,
    /// Whether the container runs a companion instead of Kafka.
    pub is_companion: bool,
    /// Whether the node's container is expected to keep running. The helper may then share its network, and starts in half the time.
    pub stays_up: bool,
    /// Time limit for each request to the engine.
    pub timeout: Duration,
}

impl DockerSettings {
    /// Default settings: the running program as the agent, in the node's own image.
    pub fn new(host: impl Into<String>, container: impl Into<String>, dirs: Vec<String>) -> Self {
        Self {
            host: host.into(),
            container: container.into(),
            dirs,
            extra_dirs: Vec::new(),
            socket_on_engine: None,
            agent_binary: kbo_disk::system::running_program().into(),
            agent_args: vec!["agent".into()],
            helper_image: None,
            planned: None,
            make_volumes: false,
            freezes: false,
            yields: false,
            is_companion: false,
            stays_up: false,
            timeout: Duration::from_secs(60),
        }
    }
}

/// Connects to a node through a helper container.
#[derive(Clone)]
pub struct DockerCarrier {
    settings: DockerSettings,
    helpers: Helpers,
    ways: Ways,
    looks_inside: bool,
    /// Whether the helper mounts all places where a companion may have the state of Streams applications.
    sees_state: bool,
    /// Whether it also mounts the parents of the node's mounts.
    sees_parents: bool,
    /// The program, if the current attempt mounts it.
    mounted: Option<LocalProgram>,
}

impl DockerCarrier {
    /// Creates a carrier. It does nothing before [`Carrier::open`].
    pub fn new(settings: DockerSettings) -> Self {
        Self {
            sees_state: settings.is_companion,
            sees_parents: !settings.is_companion,
            settings,
            helpers: Helpers::default(),
            ways: Ways::default(),
            looks_inside: true,
            mounted: None,
        }
    }

    fn error(&self, doing: &str, error: &bollard::errors::Error) -> NodeError {
        engine::explain(&self.settings.host, doing, error)
    }

    /// Inspects the node's container. If it does not exist, derives the result from its definition.
    async fn inspect(&self, docker: &Docker) -> Result<Node, NodeError> {
        let name = &self.settings.container;
        let error = match containers::inspect(docker, name).await {
            Ok(node) => return Ok(Node::Found(Box::new(node))),
            Err(error) => error,
        };
        match (error, &self.settings.planned) {
            (bollard::errors::Error::DockerResponseServerError { status_code: 404, .. }, Some(body)) => {
                let planned = planned::inspected(docker, &self.settings, body).await?;
                Ok(Node::Planned(Box::new(planned)))
            }
            (bollard::errors::Error::DockerResponseServerError { status_code: 404, .. }, None) => {
                let text = format!("{}: there is no container {name}", self.describe());
                let hint = "check the container's name (docker ps -a) and the engine ([docker] host). \
                            kbo run creates the container from [defaults.container], or from a backup with --from";
                Err(NodeError::new(NodeErrorKind::State, text)
                    .hint(hint)
                    .caused_by(Cause::NoContainer))
            }
            (error, _) => Err(self.error(&format!("inspect container {name}"), &error)),
        }
    }

    fn layout(&self, dirs: &[String], node: &ContainerInspectResponse) -> Result<Layout, NodeError> {
        Layout::of(
            &self.settings.container,
            dirs,
            node.mounts.as_deref().unwrap_or_default(),
        )
    }

    /// The directories that are in a mount.
    fn placed(&self, dirs: &[String], node: &ContainerInspectResponse) -> Vec<String> {
        let is_placed = |dir: &&String| self.layout(std::slice::from_ref(*dir), node).is_ok();
        dirs.iter().filter(is_placed).cloned().collect()
    }

    /// The program for the engine's machine, and the engine's version.
    async fn program_for(&self, docker: &Docker, program: PathBuf) -> Result<(AgentBinary, SystemVersion), NodeError> {
        let version = docker
            .version()
            .await
            .map_err(|error| self.error("get its version", &error))?;
        let machine = version.arch.clone();
        let choosing = tokio::task::spawn_blocking(move || {
            let binary = AgentBinary::of(&program)?;
            let fitting = machine.map_or(Ok(None), |machine| binary.substitute(&machine))?;
            fitting.map_or(Ok(binary), |fitting| AgentBinary::of(&fitting.path))
        });
        let chosen = choosing
            .await
            .map_err(|error| NodeError::new(NodeErrorKind::Agent, error.to_string()))?;
        let binary = chosen.map_err(|error| NodeError {
            message: format!("{}: {}", self.describe(), error.message),
            ..error
        })?;
        Ok((binary, version))
    }

    /// Removes helpers of this node that are not running. A running one may still have to undo an interrupted run.
    async fn sweep(&self, docker: &Docker) {
        let labels = vec![
            format!("{HELPER_LABEL}=1"),
            format!("{NODE_LABEL}={}", self.settings.container),
        ];
        self.sweep_labelled(docker, labels).await;
    }

    async fn sweep_labelled(&self, docker: &Docker, labels: Vec<String>) {
        let found = match containers::list(docker, &labels).await {
            Ok(found) => found,
            Err(error) => return tracing::debug!(%error, "cannot list helper containers"),
        };
        let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
        for helper in found {
            let created = Duration::from_secs(helper.created.try_into().unwrap_or_default());
            let is_abandoned = match helper.state.as_str() {
                "created" | "configured" | "initialized" => now.saturating_sub(created) >= STALE,
                "exited" | "dead" | "stopped" => true,
                _ => false,
            };
            if is_abandoned {
                let id = helper.id;
                tracing::info!(
                    id,
                    node = self.settings.container,
                    "removing an abandoned helper container"
                );
                self.remove(docker, &id).await;
            }
        }
    }

    async fn remove(&self, docker: &Docker, id: &str) {
        if let Err(error) = containers::discard(docker, id).await {
            tracing::debug!(id, %error, "helper container not removed");
        }
    }

    /// Creates the helper with the program in it. Returns the helper's id.
    async fn create(
        &self,
        docker: &Docker,
        node: &ContainerInspectResponse,
        layout: &Layout,
        binary: &AgentBinary,
        offer: Option<&Offer>,
    ) -> Result<String, NodeError> {
        let mut refused = None;
        let sockets = self.ways.sockets().clone();
        for (at, socket) in sockets.iter().enumerate() {
            match self.create_with(docker, node, layout, binary, offer, socket).await {
                Err(error) if error.message.replace(&self.settings.host, "").contains(socket) => {
                    tracing::debug!(socket, %error, "not the engine's socket");
                    refused = Some(error);
                }
                done => return done.inspect(|_| *self.ways.sockets() = sockets[at..].to_vec()),
            }
        }
        Err(refused.unwrap_or_else(|| NodeError::new(NodeErrorKind::Engine, "the engine has no socket")))
    }

    async fn create_with(
        &self,
        docker: &Docker,
        node: &ContainerInspectResponse,
        layout: &Layout,
        binary: &AgentBinary,
        offer: Option<&Offer>,
        socket: &str,
    ) -> Result<String, NodeError> {
        // If the container restarts all the same, the agent has to enter its new network.
        let network = match self.settings.stays_up && self.mounted.is_some() && self.looks_inside {
            true => helper::Network::shared_with(node),
            false => helper::Network::of(node).usable_for(&self.settings),
        };
        let mut body = helper::body(&self.settings, node, layout, &network, socket)?;
        if self.looks_inside {
            helper::let_look_inside(&mut body);
        }
        let mounts = body.host_config.get_or_insert_default().mounts.get_or_insert_default();
        mounts.extend(self.mounted.as_ref().map(LocalProgram::mount));
        body.env.get_or_insert_default().extend(offer.map(Offer::variable));
        let created = helper::create(docker, &self.settings, node, body)
            .await
            .map_err(|error| self.error("create a helper container", &error))?;
        for warning in &created.warnings {
            tracing::debug!(warning, "helper container");
        }
        let prepared = async {
            for name in &network.others {
                let request = NetworkConnectRequest {
                    container: created.id.clone(),
                    endpoint_config: Some(EndpointSettings::default()),
                };
                if let Err(error) = docker.connect_network(name, request).await {
                    tracing::debug!(network = name, %error, "the helper is not in all of the node's networks");
                }
            }
            match &self.mounted {
                Some(program) => program.confirm(docker, &created.id).await,
                None => self.upload(docker, &created.id, binary, true).await,
            }
        };
        let prepared = prepared.await;
        if prepared.is_err() {
            self.remove(docker, &created.id).await;
        }
        prepared.map(|()| created.id)
    }

    /// Copies the program into a container that has not been started.
    async fn upload(&self, docker: &Docker, id: &str, binary: &AgentBinary, is_alone: bool) -> Result<(), NodeError> {
        /// Each has its buffers, and more do not make the engine faster.
        static UPLOADS: Semaphore = Semaphore::const_new(3);
        let _turn = UPLOADS.acquire().await;
        let options = UploadToContainerOptions {
            path: "/".into(),
            ..Default::default()
        };
        let program = program::archive(binary, is_alone).map_err(|error| {
            NodeError::new(
                NodeErrorKind::Agent,
                format!("the agent's program cannot be read: {error}"),
            )
        })?;
        docker
            .upload_to_container(id, Some(options), bollard::body_try_stream(program))
            .await
            .map_err(|error| self.error("copy the agent's program into the helper container", &error))
    }

    /// Attaches to the helper before starting it, so that no output is lost.
    async fn start(&self, docker: &Docker, id: &str) -> Result<AgentPipe, NodeError> {
        let options = AttachContainerOptions {
            stream: true,
            stdin: true,
            stdout: true,
            stderr: true,
            ..Default::default()
        };
        let attached = docker
            .attach_container(id, Some(options))
            .await
            .map_err(|error| self.error("attach to the helper container", &error))?;
        let pipe = attach::pipe(attached, Some((docker.clone(), id.to_owned())));
        docker
            .start_container(id, None::<StartContainerOptions>)
            .await
            .map_err(|error| {
                let error = self.error("start the helper container", &error);
                match error.hint {
                    Some(_) => error,
                    None => error.hint("check the engine's log, and whether it can run a container with these mounts"),
                }
            })?;
        Ok(pipe)
    }
}

/// See [`needs_shelter`].
fn has_own_start(node: &ContainerInspectResponse) -> bool {
    let config = node.config.clone().unwrap_or_default();
    let command = [config.entrypoint, config.cmd].map(Option::unwrap_or_default).concat();
    let targets = node
        .mounts
        .iter()
        .flatten()
        .filter_map(|mount| mount.destination.clone());
    needs_shelter(&config.user.unwrap_or_default(), &command, &Vec::from_iter(targets))
}

/// The node's container: inspected, or as its definition will create it.
enum Node {
    Found(Box<ContainerInspectResponse>),
    Planned(Box<ContainerInspectResponse>),
}

#[async_trait]
impl Carrier for DockerCarrier {
    async fn open(&self) -> Result<AgentPipe, NodeError> {
        let (mut carrier, mut may_mount) = (self.clone(), true);
        loop {
            let error = match carrier.open_helper(may_mount).await {
                // Only the words of the engine tell what it does not allow.
                Err(error) if error.kind == NodeErrorKind::Engine => error,
                opened => return opened,
            };
            let names = |words: &[&str]| words.iter().any(|word| error.message.to_lowercase().contains(word));
            if carrier.settings.yields && names(&["cpu"]) {
                // A rootless engine may have been given the freezer, but not the cpu controller.
                carrier.settings.yields = false;
            } else if carrier.mounted.take().is_some() {
                may_mount = false;
            } else if carrier.looks_inside && names(&["pid", "cap", "proc", "authorization", "forbidden"]) {
                carrier.looks_inside = false;
            } else if carrier.sees_state {
                // The source of a mount may be gone.
                carrier.sees_state = false;
            } else if carrier.sees_parents && names(&["mount", "authorization", "forbidden", "denied"]) {
                carrier.sees_parents = false;
            } else {
                return Err(error);
            }
            tracing::debug!(%error, "trying a helper that asks less of the engine");
        }
    }

    async fn closed(&self) {
        self.helpers.gone().await;
    }

    fn take_another_way(&self, failures: usize, error: NodeError) -> Result<(), NodeError> {
        self.ways.rotate(failures, &self.describe(), error)
    }

    fn describe(&self) -> String {
        format!("docker {}", self.settings.host)
    }
}

impl DockerCarrier {
    async fn open_helper(&mut self, may_mount: bool) -> Result<AgentPipe, NodeError> {
        let docker = engine::connect(&self.settings).await?;
        let program = self.program_for(&docker, self.settings.agent_binary.clone());
        let (program, node) = tokio::join!(program, self.inspect(&docker));
        let ((binary, version), node) = (program?, node?);
        if self.ways.sockets().is_empty() {
            let found = match &self.settings.socket_on_engine {
                Some(socket) => vec![socket.clone()],
                None => sockets::on_its_machine(&docker, &version, &self.settings.host).await,
            };
            *self.ways.sockets() = found;
        }
        self.mounted = match &node {
            Node::Found(node) if may_mount => LocalProgram::of(&binary, node),
            _ => None,
        };
        let layout = match &node {
            Node::Found(node) => {
                let mut dirs = self.settings.dirs.clone();
                dirs.extend(self.placed(&self.settings.extra_dirs, node));
                let needs_layer = self.sees_state || self.placed(&dirs, node) != dirs;
                let upper = if needs_layer {
                    layer::upper(&docker, node).await
                } else {
                    None
                };
                let mut layout = self.layout_with_layer(&dirs, node, upper.clone())?;
                if self.sees_state {
                    layout.add_state(node.mounts.as_deref().unwrap_or_default(), upper);
                } else if self.sees_parents {
                    // A volume outlives its container, and so may the data that are kept beside it.
                    let upper = upper.filter(|_| has_own_start(node));
                    layout.add_parents(node.mounts.as_deref().unwrap_or_default(), upper);
                }
                layout
            }
            // Skip directories that do not exist yet. They have no contents.
            Node::Planned(node) => {
                let dirs = [&self.settings.dirs[..], &self.settings.extra_dirs].concat();
                let mut layout = self.layout(&self.placed(&dirs, node), node)?;
                if self.sees_parents {
                    layout.add_parents(node.mounts.as_deref().unwrap_or_default(), None);
                }
                layout
            }
        };
        let (carrier, engine) = (self.clone(), docker.clone());
        let starting = async move { carrier.start_helper(docker, node, layout, binary).await };
        self.helpers.attend(engine, starting).await
    }

    /// Directories without a volume are in the container's writable layer. The agent checks them, and finds a tmpfs by itself.
    fn layout_with_layer(
        &self,
        dirs: &[String],
        node: &ContainerInspectResponse,
        upper: Option<String>,
    ) -> Result<Layout, NodeError> {
        let placed = self.placed(dirs, node);
        if let Some(upper) = upper.filter(|_| placed != dirs) {
            let mut mounts = node.mounts.clone().unwrap_or_default();
            mounts.retain(mounts::has_directory);
            mounts.push(MountPoint {
                source: Some(upper),
                destination: Some("/".into()),
                ..Default::default()
            });
            return Layout::of(&self.settings.container, dirs, &mounts);
        }
        let mut layout = self.layout(&placed, node)?;
        let others = dirs.iter().filter(|dir| !placed.contains(dir));
        layout
            .paths
            .extend(others.map(|dir| (dir.clone(), format!("/kbo/unmounted{dir}"))));
        Ok(layout)
    }

    /// Returns the helper's id with its pipe.
    async fn start_helper(
        &self,
        docker: Docker,
        node: Node,
        mut layout: Layout,
        binary: AgentBinary,
    ) -> Result<(String, AgentPipe), NodeError> {
        let is_planned = matches!(node, Node::Planned(_));
        let (Node::Found(mut node) | Node::Planned(mut node)) = node;
        self.sweep(&docker).await;
        let may_be_here = self.looks_inside && self.settings.host.starts_with("unix://");
        let offer = may_be_here.then(Offer::new).and_then(Result::ok);
        let id = loop {
            match self.create(&docker, &node, &layout, &binary, offer.as_ref()).await {
                // Only the engine can tell that a directory of its machine does not exist yet.
                Err(error) if is_planned && planned::forget_missing(&mut node, &layout, &error) => {
                    let dirs: Vec<String> = layout.paths.into_iter().map(|(dir, _)| dir).collect();
                    layout = self.layout(&self.placed(&dirs, &node), &node)?;
                }
                created => break created?,
            }
        };
        let pipe = self.start(&docker, &id).await;
        if pipe.is_err() {
            self.remove(&docker, &id).await;
        }
        let mut pipe = match offer {
            Some(offer) => offer.beside(pipe?),
            None => pipe?,
        };
        tracing::debug!(container = self.settings.container, helper = id, "agent started");
        pipe.engine_paths = layout.engine_paths();
        pipe.paths = layout.paths;
        pipe.engine_socket = Some(SOCKET_IN_HELPER.to_owned());
        Ok((id, pipe))
    }
}
